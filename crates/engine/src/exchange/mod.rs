//! Exchanges, which route messages and do not store them.
//!
//! A binding connects an exchange to a queue or to another exchange. The meaning of its key depends
//! on the exchange type ([`bindable`]). `table.rs` holds the bindings of one exchange, with an
//! index for each type (`trie.rs`, `headers.rs`, `hash.rs`). `bindings.rs` indexes all bindings by
//! source and by destination, and `generations.rs` invalidates cached routes. Routing across
//! exchanges is in `publish/route.rs`.

pub(crate) mod bindings;
pub mod generations;
pub mod hash;
pub mod headers;
mod table;
pub(crate) mod tally;
mod trie;

use crate::limits::{NAME_BYTES_MAX, TOPIC_BYTES_MAX, TOPIC_LEVELS_MAX};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::partition::ShardSet;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use strum::{IntoStaticStr, VariantArray};
pub use table::Table;
pub use trie::has_wildcard;
pub(crate) use trie::{Step, steps};

/// The exchange that carries all topics of a namespace, with the topic's name as the routing key.
/// It is created on first use, which needs no permission.
pub const ALL_TOPICS: &str = "amq.topic";

/// The names for which [`provided`] returns a type.
pub const PROVIDED: [&str; 5] =
    [ALL_TOPICS, "amq.direct", "amq.fanout", "amq.headers", "amq.match"];

/// Returns the type of a predeclared exchange, which exists in every namespace. Like
/// [`ALL_TOPICS`], it is created on first use, which needs no permission.
pub fn provided(name: &str) -> Option<ExchangeKind> {
    match name {
        ALL_TOPICS => Some(ExchangeKind::Topic),
        "amq.direct" => Some(ExchangeKind::Direct),
        "amq.fanout" => Some(ExchangeKind::Fanout),
        "amq.headers" | "amq.match" => Some(ExchangeKind::Headers),
        _ => None,
    }
}

/// The tags of options in records. A tag is never reassigned.
const INTERNAL: u8 = 1;
const AUTO_DELETE: u8 = 2;
const ALTERNATE: u8 = 3;

/// The type of an exchange, which determines how it routes. The numbers are part of the storage
/// format.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub enum ExchangeKind {
    /// Routes to the bindings whose key equals the routing key.
    Direct = 1,
    /// Routes to every binding. A Courant topic is an exchange of this type.
    Fanout = 2,
    /// Routes to the bindings whose pattern matches the routing key.
    Topic = 3,
    /// Routes to the bindings whose filter matches the message's headers.
    Headers = 4,
    /// Routes to one binding, chosen by a hash of the routing key in proportion to the weights.
    Hash = 5,
}

impl ExchangeKind {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the variant with this name.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| it.as_str() == word)
    }

    /// Returns the variant with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| *it as u8 == number)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// The options with which a client declares an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeOptions<'a> {
    /// The exchange type.
    pub kind: ExchangeKind,
    /// Whether it accepts messages only from other exchanges.
    pub is_internal: bool,
    /// Whether it is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// The exchange that receives the messages that match no binding. It must already exist.
    pub alternate: Option<&'a str>,
}

impl ExchangeOptions<'_> {
    /// Returns the default options for an exchange type.
    pub fn of(kind: ExchangeKind) -> Self {
        Self { kind, is_internal: false, auto_delete: false, alternate: None }
    }
}

/// The options of an exchange as records store them, with IDs instead of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExchangeSpec {
    /// The exchange type.
    pub kind: ExchangeKind,
    /// Whether it accepts messages only from other exchanges.
    pub is_internal: bool,
    /// Whether it is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// The exchange that receives the messages that match no binding. It may have been deleted.
    pub alternate: Option<ExchangeId>,
}

impl ExchangeSpec {
    /// Returns the default options for an exchange type.
    pub fn of(kind: ExchangeKind) -> Self {
        Self { kind, is_internal: false, auto_delete: false, alternate: None }
    }

    pub(crate) fn is_topic(&self) -> bool {
        self.kind == ExchangeKind::Fanout && !self.is_internal
    }

    /// Returns the options as records store them: tags and values, in ascending order of tag.
    pub fn tags(&self) -> impl Iterator<Item = (u8, u64)> {
        [
            (INTERNAL, self.is_internal.then_some(1)),
            (AUTO_DELETE, self.auto_delete.then_some(1)),
            (ALTERNATE, self.alternate.map(|id| u64::from(id.0))),
        ]
        .into_iter()
        .filter_map(|(tag, value)| Some((tag, value?)))
    }

    /// Builds options from tags and values. Returns `None` if a tag is unknown or out of order, or
    /// a value is invalid.
    pub fn from_tags(
        kind: ExchangeKind,
        tags: impl IntoIterator<Item = (u8, u64)>,
    ) -> Option<Self> {
        let mut spec = Self::of(kind);
        let mut last = 0;
        for (tag, value) in tags {
            if tag <= last {
                return None;
            }
            last = tag;
            match tag {
                INTERNAL if value == 1 => spec.is_internal = true,
                AUTO_DELETE if value == 1 => spec.auto_delete = true,
                ALTERNATE => spec.alternate = Some(ExchangeId(u32::try_from(value).ok()?)),
                _ => return None,
            }
        }
        Some(spec)
    }

    /// Returns the protocol name of the first option that differs.
    pub fn differing(&self, other: &Self) -> Option<&'static str> {
        let options = [
            ("kind", self.kind != other.kind),
            ("internal", self.is_internal != other.is_internal),
            ("auto_delete", self.auto_delete != other.auto_delete),
            ("alternate", self.alternate != other.alternate),
        ];
        options.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }
}

/// The destination of a binding, by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindTo<'a> {
    /// A queue.
    Queue(&'a str),
    /// An exchange.
    Exchange(&'a str),
}

impl<'a> BindTo<'a> {
    /// Returns the name of the queue or exchange.
    pub fn name(self) -> &'a str {
        let (Self::Queue(name) | Self::Exchange(name)) = self;
        name
    }
}

/// The destination of a binding, by ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Target {
    /// A queue.
    Queue(QueueId),
    /// An exchange.
    Exchange(ExchangeId),
}

/// The key of a binding.
pub type Key = Arc<[u8]>;

/// A type that can be the destination of a binding.
pub trait Endpoint: Copy + Ord {
    /// Returns a number that is unique to this destination.
    fn number(self) -> u64;
}

impl Endpoint for Target {
    fn number(self) -> u64 {
        match self {
            Self::Queue(QueueId(id)) => u64::from(id),
            Self::Exchange(ExchangeId(id)) => 1 << 32 | u64::from(id),
        }
    }
}

impl Endpoint for u32 {
    fn number(self) -> u64 {
        u64::from(self)
    }
}

/// Returns true if `key` is a valid binding key for an exchange type.
///
/// A direct exchange takes a routing key, a fanout exchange any key, and a topic exchange a
/// pattern. A hash exchange takes a decimal weight from 1 to [`hash::WEIGHT_MAX`] (empty means 1),
/// and a headers exchange takes an encoded [`HeaderFilter`](headers::HeaderFilter).
pub fn bindable(kind: ExchangeKind, key: &[u8]) -> bool {
    match kind {
        ExchangeKind::Direct | ExchangeKind::Fanout => key.len() <= NAME_BYTES_MAX,
        ExchangeKind::Topic => {
            key.len() <= TOPIC_BYTES_MAX
                && key.split(|byte| *byte == b'.').count() <= TOPIC_LEVELS_MAX
        }
        ExchangeKind::Hash => hash::weight(key).is_some(),
        ExchangeKind::Headers => headers::HeaderFilter::decode(key).is_some(),
    }
}

/// An exchange as records describe it.
#[derive(Debug)]
pub struct Exchange {
    pub(crate) id: ExchangeId,
    pub(crate) namespace: NamespaceId,
    pub(crate) name: Name,
    pub(crate) spec: ExchangeSpec,
    pub(crate) extras: ExchangeExtras,
    /// The alternate exchange that its extras or a policy name. It need not exist.
    pub(crate) named_alternate: Option<Name>,
    /// The shards that may have bindings from it.
    pub(crate) listeners: ShardSet,
}

/// The options of an exchange that only AMQP has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExchangeExtras {
    /// The declared `durable` flag. Every exchange survives a restart regardless.
    pub durable: Option<bool>,
    /// Whether a delayed message is routed only when it is due.
    pub is_delayed: bool,
    /// The name of the alternate exchange, which need not exist.
    pub alternate: Option<Name>,
    /// The header that a hash exchange uses instead of the routing key.
    pub hash_header: Option<String>,
    /// The property that it uses instead: `message_id`, `correlation_id` or `timestamp`.
    pub hash_property: Option<String>,
    /// The declared arguments that have no effect, as a JSON object.
    #[serde(default)]
    pub arguments: Option<String>,
}

impl ExchangeExtras {
    pub(crate) fn reads_properties(&self, kind: ExchangeKind) -> bool {
        kind == ExchangeKind::Headers || self.hash_header.is_some() || self.hash_property.is_some()
    }
}

impl Exchange {
    pub(crate) fn new(
        id: ExchangeId,
        namespace: NamespaceId,
        name: Name,
        spec: ExchangeSpec,
    ) -> Self {
        let (extras, listeners) = (ExchangeExtras::default(), ShardSet::NONE);
        Self { id, namespace, name, spec, extras, named_alternate: None, listeners }
    }

    /// Returns true if the route of a message depends on more than its routing key.
    pub(crate) fn reads_properties(&self) -> bool {
        self.extras.reads_properties(self.spec.kind)
    }

    /// Returns true if it is the one that all topics stand on, and not another of that name.
    pub(crate) fn has_all_topics(&self) -> bool {
        self.name.as_str() == ALL_TOPICS && self.spec == ExchangeSpec::of(ExchangeKind::Topic)
    }

    /// Returns true if clients can publish to it as a topic.
    pub(crate) fn is_topic(&self) -> bool {
        self.spec.is_topic()
    }
}
