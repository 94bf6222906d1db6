//! Assigns names to the shards of a cluster.
//!
//! The assignment decides where stored data is found, so it must never change.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most shards in a cluster.
pub const SHARDS_MAX: u16 = 16;

/// The most bytes of a name that decide its shard.
const PREFIX_BYTES_MAX: usize = 128;
/// The position of the shard in a sequence number.
const SEQ_SHIFT: u32 = 56;
/// The prefixes of generated queue names. AMQP replaces the first with the second.
const GENERATED: [&str; 2] = ["$q.", "amq.gen-"];

/// Returns the shard, out of `count`, that owns a queue, topic or exchange in a cluster that has
/// never added shards.
///
/// Only the part before the first `/` counts, so a topic shares a shard with its subscribers and a
/// queue with its dead letters. Shard 0 has `amq.topic`, the names whose first part has a `*`
/// or `#` segment, and MQTT's state.
pub fn shard_of(namespace: &str, name: &str, count: u16) -> u16 {
    Layout::new(count).owner(namespace, name)
}

/// Returns the hash of a name's prefix, or `None` if the name always belongs to shard 0.
pub(crate) fn prefix_hash(namespace: &str, name: &str) -> Option<u64> {
    let prefix = name.split('/').next().unwrap_or(name);
    let is_pattern = prefix.split('.').any(|segment| matches!(segment, "*" | "#"));
    if is_pattern || matches!(prefix, "mqtt" | "$mqtt" | "amq.topic") {
        return None;
    }
    let prefix = GENERATED.iter().find_map(|it| prefix.strip_prefix(it)).unwrap_or(prefix);
    let bytes = namespace.bytes().chain([0]).chain(prefix.bytes().take(PREFIX_BYTES_MAX));
    // FNV-1a.
    Some(bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    }))
}

/// The number of shards of a cluster, and the shard of each name. The default is an unknown layout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The number of shards that own names.
    pub count: u16,
    /// That number once the shards that are being added are complete.
    pub wanted: u16,
    /// The number of shards with which the cluster was created.
    pub first_count: u16,
    /// Whether no name can be created that would move to a new shard.
    pub is_frozen: bool,
    /// The shard of each prefix that was in use when shards were added, by the prefix's hash.
    pub pins: BTreeMap<u64, u16>,
}

impl Layout {
    /// Returns the layout of a new cluster.
    pub fn new(count: u16) -> Self {
        Self { count, wanted: count, first_count: count, ..Self::default() }
    }

    /// Returns the shard that owns a name.
    pub fn owner(&self, namespace: &str, name: &str) -> u16 {
        let prefix = (self.count > 1).then(|| prefix_hash(namespace, name)).flatten();
        prefix.map_or(0, |it| self.choose(it, self.count))
    }

    /// Chooses by rendezvous hashing, so a larger count moves a prefix only to a new shard.
    pub(crate) fn choose(&self, prefix: u64, count: u16) -> u16 {
        let hashed = || (0..count).max_by_key(|shard| mix(prefix ^ mix(u64::from(*shard) + 1)));
        self.pins.get(&prefix).copied().or_else(hashed).unwrap_or(0)
    }

    /// Returns a value that increases with each step of adding shards.
    pub fn stage(&self) -> (u16, bool, bool) {
        (self.count, self.wanted > self.count, self.is_frozen)
    }
}

/// The finalizer of `SplitMix64`.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Returns the shard that has assigned a sequence number.
pub fn shard_of_seq(seq: u64) -> u16 {
    (seq >> SEQ_SHIFT) as u16
}

/// Returns the lowest sequence number of a shard.
pub fn first_seq(shard: u16) -> u64 {
    u64::from(shard) << SEQ_SHIFT
}

/// A set of shards, with one bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShardSet(pub u16);

impl FromIterator<u16> for ShardSet {
    fn from_iter<I: IntoIterator<Item = u16>>(shards: I) -> Self {
        shards.into_iter().fold(Self::NONE, Self::with)
    }
}

impl ShardSet {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// Returns the set of one shard.
    pub fn of(shard: u16) -> Self {
        Self(1u16.checked_shl(shard.into()).unwrap_or(0))
    }

    /// Returns the shards from 0 to `count` − 1.
    pub fn all(count: u16) -> Self {
        Self(Self::of(count).0.wrapping_sub(1))
    }

    /// Returns true if the set has this shard.
    pub fn has(self, shard: u16) -> bool {
        self.0 & Self::of(shard).0 != 0
    }

    /// Returns the set with this shard added.
    #[must_use]
    pub fn with(self, shard: u16) -> Self {
        self.union(Self::of(shard))
    }

    /// Returns the set with this shard removed.
    #[must_use]
    pub fn without(self, shard: u16) -> Self {
        Self(self.0 & !Self::of(shard).0)
    }

    /// Returns the shards that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Adds the shards of another set.
    pub fn add(&mut self, other: Self) {
        self.0 |= other.0;
    }

    /// Returns true if the set has no shard.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the number of shards.
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Returns the shards in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u16> + Clone + Send {
        let mut left = self;
        std::iter::from_fn(move || {
            let shard = u16::try_from(left.0.trailing_zeros()).ok().filter(|_| !left.is_empty())?;
            left = left.without(shard);
            Some(shard)
        })
    }
}
