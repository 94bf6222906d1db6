//! Commands, replies and deliveries, in the words of the text protocol.

use std::collections::{BTreeMap, VecDeque};

/// A line of the text protocol. The last word of a PUB is its body instead of the body's size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Command<'a>(pub(crate) &'a str);

impl<'a> Command<'a> {
    pub(crate) fn verb(self) -> &'a str {
        self.0.split(' ').next().unwrap_or_default()
    }

    /// Returns the type and the name of the destination with this index.
    pub(crate) fn destination(self, index: usize) -> (&'a str, &'a str) {
        self.0.split(' ').nth(1 + index).and_then(|it| it.split_once(':')).unwrap_or_default()
    }

    pub(crate) fn option(self, key: &str) -> Option<&'a str> {
        field(self.0, key)
    }

    pub(crate) fn is_set(self, key: &str) -> bool {
        self.option(key) == Some("yes")
    }

    pub(crate) fn body(self) -> &'a str {
        self.0.rsplit(' ').next().unwrap_or_default()
    }
}

/// Returns the value of the first `key:value` word with this key.
pub(crate) fn field<'a>(words: &'a str, key: &str) -> Option<&'a str> {
    words.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix(':'))
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Reply {
    /// The name of the error, or the code of an AMQP error.
    pub(crate) error: Option<String>,
    pub(crate) fields: String,
    pub(crate) items: Vec<String>,
    /// The messages of a GET.
    pub(crate) messages: Vec<Delivery>,
}

impl Reply {
    pub(super) fn ok(fields: String) -> Self {
        Self { fields, ..Self::default() }
    }

    pub(super) fn error(name: &str) -> Self {
        Self { error: Some(name.to_owned()), ..Self::default() }
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.error.is_none()
    }

    /// Returns true if a fault has kept the request from completing, so that it may have taken
    /// effect, at least in part.
    pub(crate) fn is_interrupted(&self) -> bool {
        let names = ["no-leader", "leader-changed", "closing", "shard-unavailable"];
        self.error.as_deref().is_some_and(|it| names.contains(&it))
            || self.field("missing_shards").is_some()
    }

    /// Returns true if an alarm has rejected a publish, perhaps only on some shards.
    pub(crate) fn is_alarm(&self) -> bool {
        self.error.as_deref().is_some_and(|it| ["memory-alarm", "disk-full"].contains(&it))
    }

    pub(crate) fn field(&self, key: &str) -> Option<&str> {
        field(&self.fields, key)
    }

    /// Returns a count, which is 0 if the reply omits it.
    pub(crate) fn number(&self, key: &str) -> u64 {
        self.field(key).and_then(|it| it.parse().ok()).unwrap_or(0)
    }
}

impl std::fmt::Display for Reply {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.error {
            Some(name) => write!(out, "ERR {name}")?,
            None => write!(out, "OK")?,
        }
        let words = [&self.fields].into_iter().chain(self.messages.iter().map(|it| &it.body));
        words.filter(|it| !it.is_empty()).try_for_each(|it| write!(out, " {it}"))?;
        self.items.iter().try_for_each(|it| write!(out, "; {it}"))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Delivery {
    pub(crate) subscription: String,
    pub(crate) handle: String,
    pub(crate) body: String,
    /// Whether the broker has said that the message was, or may have been, delivered before.
    pub(crate) is_flagged: bool,
    /// All fields, if the text protocol has delivered it.
    pub(crate) fields: String,
    pub(crate) at_ms: u64,
}

/// What a dialect has decoded, and what it wants to send.
#[derive(Debug, Default)]
pub(super) struct Exchanged {
    pub(super) output: Vec<u8>,
    pub(super) replies: BTreeMap<u64, Reply>,
    pub(super) deliveries: VecDeque<Delivery>,
    /// The frames that are neither replies nor deliveries.
    pub(super) notes: Vec<String>,
    /// Whether the server has announced the end of the connection.
    pub(super) is_closed: bool,
}

/// A protocol in which a client can express commands.
pub(super) trait Dialect {
    /// Encodes a command. With an ID, it gets exactly one reply, unless the connection ends.
    fn encode(&mut self, id: Option<u64>, command: Command<'_>, out: &mut Exchanged);

    /// Decodes the first frame, and returns its size if it is complete.
    fn decode(&mut self, input: &[u8], out: &mut Exchanged) -> Option<usize>;
}
