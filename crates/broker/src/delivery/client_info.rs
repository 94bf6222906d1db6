//! The details that a protocol adapter reports about its client, for lists and log messages.

use crate::delivery::outlet::Tag;
use crate::stats::losses::Party;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// The protocols of clients. Metrics use the name as a label, so the set is fixed.
const PROTOCOLS: [&str; 14] = [
    "amqp",
    "binary",
    "embedded",
    "grpc",
    "http",
    "mqtt",
    "outbox",
    "push",
    "schedule",
    "sse",
    "text",
    "udp",
    "webhook",
    "websocket",
];

/// Returns the constant for the name of a protocol that another shard has sent.
pub(crate) fn protocol_name(name: &str) -> &'static str {
    PROTOCOLS.into_iter().find(|known| *known == name).unwrap_or("link")
}

/// The names of the subscriptions of a client whose home is another shard.
#[derive(Default)]
pub(crate) struct LinkedNames(Mutex<HashMap<Tag, LinkedName>>);

struct LinkedName {
    name: Box<[u8]>,
    arguments: Option<Arc<str>>,
}

impl LinkedNames {
    pub(crate) fn set(&self, tag: Tag, name: Option<&[u8]>) {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        drop(match name {
            Some(name) => names.insert(tag, LinkedName { name: name.into(), arguments: None }),
            None => names.remove(&tag),
        });
    }

    pub(crate) fn set_arguments(&self, tag: Tag, arguments: Option<Arc<str>>) {
        if let Some(it) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&tag) {
            it.arguments = arguments;
        }
    }
}

impl SubscriptionNames for LinkedNames {
    fn name_of(&self, tag: Tag) -> Option<Box<[u8]>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&tag).map(|it| it.name.clone())
    }

    fn arguments_of(&self, tag: Tag) -> Option<Arc<str>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&tag)?.arguments.clone()
    }
}

/// A description of a session's client.
#[derive(Clone, derive_more::Debug, smart_default::SmartDefault)]
pub struct Client {
    /// The client ID, or empty if the client did not send one.
    pub id: Box<str>,
    /// The name of the client's protocol.
    #[default("embedded")]
    pub door: &'static str,
    /// The client's IP address, or `None` for an in-process session.
    pub source: Option<IpAddr>,
    /// Looks up the names that the client gave its subscriptions.
    #[debug(skip)]
    #[default(Arc::new(NoNames))]
    pub names: Arc<dyn SubscriptionNames>,
}

/// Maps subscription tags to the names that a client chose.
pub trait SubscriptionNames: Send + Sync {
    /// Returns the name of a subscription. This must not block.
    fn name_of(&self, tag: Tag) -> Option<Box<[u8]>>;

    /// Returns the arguments of a subscription as a JSON object. This must not block.
    fn arguments_of(&self, _tag: Tag) -> Option<Arc<str>> {
        None
    }
}

/// The lookup for a client that does not name its subscriptions.
struct NoNames;

impl SubscriptionNames for NoNames {
    fn name_of(&self, _: Tag) -> Option<Box<[u8]>> {
        None
    }
}

impl Client {
    /// Describes this client for the reports of drops and denials.
    pub(crate) fn party(&self, user: &str, namespace: &str) -> Party {
        Party {
            user: user.to_owned(),
            credential: String::new(),
            namespace: namespace.to_owned(),
            protocol: self.door,
            client_id: self.id.clone(),
            source: self.source,
        }
    }
}
