//! The recipients of one message on all shards.
//!
//! A plan travels with its message. If each shard consulted its own copy of the routing table, two
//! of them could disagree during a change, and a hash exchange or an alternate would lose messages.

use crate::name::Name;
use crate::partition::ShardSet;
use crate::refusal::Refusal;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;

/// A queue, which gets the message only if its name still has the checksum.
pub(crate) const QUEUE: u8 = 0;
/// A delayed exchange that holds the message.
pub(crate) const DELAY: u8 = 1;
/// An exchange whose shard matches its subscribers against the routing key.
pub(crate) const BY_KEY: u8 = 2;
/// Like [`BY_KEY`], against the name of the topic.
pub(crate) const BY_TOPIC: u8 = 3;

/// Whether the destination is an undeclared topic, or the error. Links send the index.
pub(crate) const RESULTS: [Result<bool, Refusal>; 6] = [
    Ok(false),
    Ok(true),
    Err(Refusal::NoSuchExchange),
    Err(Refusal::NoSuchTopic),
    Err(Refusal::ExchangeInternal),
    Err(Refusal::TooManyTargets),
];

/// The result of routing a message with the routing table.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Plan {
    /// An index into [`RESULTS`].
    pub(crate) result: u8,
    /// The recipients on each shard. Each is its type (u8), its ID (u32) and a checksum (u32).
    pub(crate) recipients: BTreeMap<u16, ByteBuf>,
    /// The exchanges on the route, each with [`BY_KEY`] or [`BY_TOPIC`].
    #[serde(skip)]
    pub(crate) through: Vec<(Name, u8)>,
    /// Whether a message with other properties can have other recipients.
    #[serde(skip)]
    pub reads_properties: bool,
}

impl Plan {
    /// Creates a plan from the result of [`Self::part`].
    pub fn from_part(shard: u16, (result, recipients): (u8, &[u8])) -> Self {
        Self { result, recipients: [(shard, ByteBuf::from(recipients))].into(), ..Self::default() }
    }

    /// Returns all that one shard needs to know, in the form that links send.
    pub fn part(&self, shard: u16) -> (u8, &[u8]) {
        (self.result, self.recipients.get(&shard).map_or(&[], |it| it))
    }

    /// Returns the shards that have recipients.
    pub fn shards(&self) -> ShardSet {
        self.recipients.keys().copied().collect()
    }

    /// Returns the shards that are known to have a queue for the message. The others only have
    /// subscribers, whose keys they match by themselves.
    pub fn certain_shards(&self) -> ShardSet {
        let is_certain = |shard: &u16| self.on(*shard).any(|it| matches!(it.0, QUEUE | DELAY));
        self.recipients.keys().copied().filter(is_certain).collect()
    }

    /// Returns true if this plan has recipients, and not the same ones as `other`.
    pub fn has_other_recipients(&self, other: &Self) -> bool {
        !self.recipients.is_empty() && self.recipients != other.recipients
    }

    pub(crate) fn add(&mut self, shard: u16, (kind, id, checksum): (u8, u32, u32)) {
        let bytes = [kind].into_iter().chain(id.to_le_bytes()).chain(checksum.to_le_bytes());
        self.recipients.entry(shard).or_default().extend(bytes);
    }

    pub(crate) fn on(&self, shard: u16) -> impl Iterator<Item = (u8, u32, u32)> {
        let number = |bytes: &[u8]| bytes.try_into().map_or(0, u32::from_le_bytes);
        let all = self.part(shard).1.as_chunks::<9>().0.iter();
        all.map(move |it| (it[0], number(&it[1..5]), number(&it[5..])))
    }
}
