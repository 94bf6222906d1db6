//! The history of a dead letter, stored in headers that every protocol can carry.

use crate::clock::WallTime;
use crate::message::amqp_extension::AmqpExtension;
use crate::message::destination::Target;
use crate::message::envelope::{self, Envelope};
use courant_engine::{Cause, Header, Leaving, Name, Properties, Value};
use serde::{Deserialize, Serialize};

pub(crate) const QUEUE: &str = "dead-letter-queue";
const CAUSE: &str = "dead-letter-cause";
const ERROR: &str = "dead-letter-error";
const ATTEMPTS: &str = "dead-letter-attempts";
const TIME: &str = "dead-letter-time";
pub(crate) const EXCHANGE: &str = "dead-letter-exchange";
pub(crate) const KEY: &str = "dead-letter-key";
const HOPS: &str = "dead-letter-hops";
/// The headers that the broker adds to a dead letter.
pub const DEAD_LETTER_HEADERS: [&str; 8] =
    [QUEUE, CAUSE, ERROR, ATTEMPTS, TIME, EXCHANGE, KEY, HOPS];
/// The most entries of a dead letter's history. The first death is always among them.
const HOPS_MAX: usize = 64;

/// The details of a dead-lettering that are not in the message itself.
pub(crate) struct Death {
    /// The queue that dead-letters the message.
    pub(crate) queue: Name,
    /// The destination of the dead letter.
    pub(crate) to: Target,
    /// Whether the destination is the queue's automatic dead-letter queue.
    pub(crate) is_own: bool,
    /// Whether it goes to the destinations that have capacity, instead of waiting for all.
    pub(crate) skips_full: bool,
    pub(crate) time: WallTime,
}

/// The most recent entry of a dead letter's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastDeath {
    /// The queue that dead-lettered the message.
    pub(crate) queue: String,
    /// The name of the cause.
    pub(crate) cause: String,
    /// The reason that the last consumer gave, which may be empty.
    pub(crate) error: String,
    pub(crate) time_ms: u64,
}

impl LastDeath {
    /// Returns `None` if the body is not a dead letter.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let mut headers = Vec::new();
        let letter = Letter::read(body, &mut headers)?;
        let text = |name| letter.text(name).unwrap_or_default().to_owned();
        let time_ms = if let Some(Value::Time(ms)) = letter.header(TIME) { ms } else { 0 };
        let queue = letter.text(QUEUE)?.to_owned();
        Some(Self { queue, cause: text(CAUSE), error: text(ERROR), time_ms })
    }
}

/// An entry of the history: all deaths in one queue with one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hop {
    /// The queue in which the message was dead-lettered.
    pub queue: String,
    /// The name of the cause.
    pub cause: String,
    /// The number of deaths.
    pub count: u64,
    /// The time of the first of them, in milliseconds since 1970.
    pub time: u64,
    /// Where the message had been published to.
    pub exchange: String,
    /// The routing key with which it had been published.
    pub key: String,
    /// The routing keys of its `CC` header.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cc: Vec<String>,
    /// The exchange before the latest death, if it is not `exchange`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exchange: Option<String>,
}

impl Hop {
    fn is_caused_by_consumer(&self) -> bool {
        [Cause::Rejected, Cause::MaxAttempts].iter().any(|cause| cause.as_str() == self.cause)
    }
}

/// A decoded message that is about to be moved.
pub(crate) struct Letter<'a> {
    pub(crate) envelope: Envelope<'a>,
    pub(crate) properties: Properties<'a>,
}

impl<'a> Letter<'a> {
    /// Decodes a body, using `headers` as a buffer. Returns `None` if it is not a valid message.
    pub(crate) fn read(body: &'a [u8], headers: &'a mut Vec<Header<'a>>) -> Option<Self> {
        let envelope = envelope::decode(body)?;
        let mut properties = envelope::decode_properties(envelope.properties, headers);
        // The deadline and delay applied only to the old queue.
        properties.deadline_ms = None;
        // A time in the past tells the AMQP adapter that `x-delay` has been applied.
        let has_delay = properties.headers.iter().any(|it| it.name == AmqpExtension::DELAY_HEADER);
        properties.deliver_at_ms = properties.deliver_at_ms.filter(|_| has_delay).map(|_| 0);
        Some(Self { envelope, properties })
    }

    fn header(&self, name: &str) -> Option<Value<'a>> {
        Some(self.properties.headers.iter().find(|header| header.name == name)?.value)
    }

    fn text(&self, name: &str) -> Option<&'a str> {
        if let Value::Text(text) = self.header(name)? { Some(text) } else { None }
    }

    /// Returns the headers, except for the dead-letter history.
    pub(crate) fn own_headers(&self) -> impl Iterator<Item = Header<'a>> {
        let headers = self.properties.headers.iter().copied();
        headers.filter(|header| !DEAD_LETTER_HEADERS.contains(&header.name))
    }

    /// Returns the last queue that dead-lettered it, and its original exchange and key.
    pub(crate) fn past(&self) -> Option<(&'a str, &'a str, &'a str)> {
        let text = |name| self.text(name).unwrap_or_default();
        Some((self.text(QUEUE)?, text(EXCHANGE), text(KEY)))
    }

    /// Returns the history with this death added.
    pub(crate) fn note(&self, leaving: &Leaving, death: &Death, error: &str) -> Note {
        let mut hops: Vec<Hop> =
            self.text(HOPS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let (queue, cause) = (death.queue.to_string(), leaving.cause.as_str().to_owned());
        let known = hops.iter().position(|hop| hop.queue == queue && hop.cause == cause);
        let words = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let (exchange, key) = (words(self.envelope.exchange), words(self.envelope.key));
        let first = self.past().map(|(_, exchange, key)| (exchange.to_owned(), key.to_owned()));
        let origin = first.unwrap_or_else(|| (exchange.clone(), key.clone()));
        let hop = if let Some(at) = known {
            let hop = hops.remove(at);
            let last_exchange = Some(exchange).filter(|it| *it != hop.exchange);
            Hop { count: hop.count.saturating_add(1), last_exchange, ..hop }
        } else {
            let fields = AmqpExtension::of(&self.properties).fields();
            let cc = fields.filter(|(tag, _)| *tag == AmqpExtension::COPY_KEY);
            let cc = cc.map(|(_, key)| words(key)).collect();
            let time = death.time.0;
            Hop { queue, cause, count: 1, time, exchange, key, cc, last_exchange: None }
        };
        hops.insert(0, hop);
        if hops.len() > HOPS_MAX {
            hops.drain(HOPS_MAX - 1..hops.len() - 1);
        }
        let all = serde_json::to_string(&hops).unwrap_or_default();
        let (attempts, time_ms) = (leaving.attempts.failed.into(), death.time.0);
        Note { hops, all, origin, attempts, error: error.to_owned(), time_ms }
    }
}

/// The history of a dead letter.
pub(crate) struct Note {
    /// The entries, newest first.
    hops: Vec<Hop>,
    all: String,
    /// The original exchange and routing key.
    origin: (String, String),
    attempts: i64,
    error: String,
    time_ms: u64,
}

impl Note {
    /// The headers of the dead letter.
    pub(crate) fn headers<'a>(&'a self, letter: &Letter<'a>) -> Vec<Header<'a>> {
        let mut headers: Vec<_> = letter.own_headers().collect();
        let mut add = |name, value| headers.push(Header { name, value });
        if let Some(hop) = self.hops.first() {
            add(QUEUE, Value::Text(&hop.queue));
            add(CAUSE, Value::Text(&hop.cause));
        }
        if !self.error.is_empty() {
            add(ERROR, Value::Text(&self.error));
        }
        add(ATTEMPTS, Value::Int(self.attempts));
        add(TIME, Value::Time(self.time_ms));
        add(EXCHANGE, Value::Text(&self.origin.0));
        add(KEY, Value::Text(&self.origin.1));
        add(HOPS, Value::Text(&self.all));
        headers
    }

    /// Adds the headers that AMQP consumers will see, so that a headers exchange can match them.
    pub(crate) fn add_amqp_headers<'a>(&'a self, headers: &mut Vec<Header<'a>>) {
        const FIRST: [&str; 3] =
            ["x-first-death-exchange", "x-first-death-queue", "x-first-death-reason"];
        const LAST: [&str; 3] =
            ["x-last-death-exchange", "x-last-death-queue", "x-last-death-reason"];
        headers.retain(|header| !LAST.contains(&header.name));
        let first = self.hops.iter().rev().min_by_key(|hop| hop.time);
        for (names, hop) in [(FIRST, first), (LAST, self.hops.first())] {
            let Some(hop) = hop else { continue };
            let values = [&hop.exchange, &hop.queue, AmqpExtension::death_reason(&hop.cause)];
            for (name, text) in names.into_iter().zip(values) {
                if !headers.iter().any(|header| header.name == name) {
                    headers.push(Header { name, value: Value::Text(text) });
                }
            }
        }
    }

    /// Returns how often consumers have caused this death in this queue.
    pub(crate) fn repeats(&self) -> u64 {
        self.hops.first().filter(|hop| hop.is_caused_by_consumer()).map_or(0, |hop| hop.count)
    }

    /// Returns the queues that the dead letter must not enter, to prevent a cycle. These are the
    /// queues that it has passed through since a consumer last handled it.
    pub(crate) fn barred(&self) -> Vec<&str> {
        let since = self.hops.iter().take_while(|hop| !hop.is_caused_by_consumer());
        since.map(|hop| &*hop.queue).collect()
    }
}
