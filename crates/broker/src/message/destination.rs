//! The destination of a message, in borrowed and owned forms.

use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Publish, Refusal};

pub use courant_engine::Publish as Destination;

/// Describes an error that is about one of the queues behind a topic or an exchange, or returns
/// `None` for any other error. The queue is not named, because the publisher may not be allowed to
/// know it.
pub(crate) fn bound_queue_problem(to: Publish<'_>, refusal: Refusal) -> Option<String> {
    let queue = || match to {
        Publish::Topic(name) => Some(format!("a queue bound to topic {name}")),
        Publish::Exchange(ALL_TOPICS, key) => {
            Some(format!("a queue bound to topic {}", String::from_utf8_lossy(key)))
        }
        Publish::Exchange("", _) | Publish::Queue(_) => None,
        Publish::Exchange(name, _) => Some(format!("a queue bound to exchange {name}")),
    };
    match refusal {
        Refusal::QueueFull => Some(format!("{} is full", queue()?)),
        Refusal::MessageTooLargeForQueue => {
            Some(format!("the message is too large for {}", queue()?))
        }
        _ => None,
    }
}

/// An owned destination.
pub(crate) enum Target {
    Queue(String),
    Topic(String),
    /// An exchange, and optionally a routing key that replaces the message's own.
    Exchange(String, Option<Vec<u8>>),
}

impl From<Destination<'_>> for Target {
    fn from(to: Destination<'_>) -> Self {
        match to {
            Destination::Queue(name) => Self::Queue(name.to_owned()),
            Destination::Topic(name) => Self::Topic(name.to_owned()),
            Destination::Exchange(name, key) => {
                Self::Exchange(name.to_owned(), (!key.is_empty()).then(|| key.to_vec()))
            }
        }
    }
}

impl Target {
    /// Parses the `dead_letter` setting, which was validated when it was set.
    pub(crate) fn parse(place: &str, key: Option<&str>) -> Self {
        match place.split_once(':') {
            Some(("topic", name)) => Self::Topic(name.to_owned()),
            Some(("exchange", name)) => {
                Self::Exchange(name.to_owned(), key.map(|key| key.as_bytes().to_vec()))
            }
            Some((_, name)) => Self::Queue(name.to_owned()),
            None => Self::Queue(place.to_owned()),
        }
    }

    /// Returns the destination in the engine's form, for a message whose key is `own_key`.
    pub(crate) fn publish<'a>(&'a self, own_key: &'a [u8]) -> Publish<'a> {
        match self {
            Self::Queue(name) => Publish::Queue(name),
            Self::Topic(name) => Publish::Topic(name),
            Self::Exchange(name, key) => {
                let key = key.as_deref().unwrap_or(own_key);
                match std::str::from_utf8(key) {
                    // The default exchange leads to the queue of that name.
                    Ok(queue) if name.is_empty() => Publish::Queue(queue),
                    _ => Publish::Exchange(name, key),
                }
            }
        }
    }
}

/// Returns the exchange and routing key of a message published to `to`.
pub(crate) fn name_of(to: Publish<'_>) -> (&[u8], &[u8]) {
    match to {
        Publish::Queue(name) => (b"", name.as_bytes()),
        Publish::Topic(name) => (name.as_bytes(), b""),
        Publish::Exchange(name, key) => (name.as_bytes(), key),
    }
}
