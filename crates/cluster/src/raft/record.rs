//! The serialized forms of Raft's values, as Protocol Buffers.
//!
//! The Raft log and the RPCs both use them, so neither format depends on openraft's version. Field
//! numbers are never reused.

use super::types::{self, LeaderId, Payload};
use bytes::Bytes;
use openraft::{BasicNode, EntryPayload};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The number of earlier terms that a checkpoint describes.
const TERMS_MAX: usize = 150;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LogId {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(fixed64, tag = "2")]
    leader: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        Self::new(LeaderId { term: id.term, node_id: id.leader }, id.index)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Vote {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(fixed64, tag = "2")]
    leader: u64,
    #[prost(bool, tag = "3")]
    committed: bool,
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        let LeaderId { term, node_id } = vote.leader_id;
        Self { term, leader: node_id, committed: vote.committed }
    }
}

impl From<Vote> for types::Vote {
    fn from(Vote { term, leader, committed }: Vote) -> Self {
        Self { leader_id: LeaderId { term, node_id: leader }, committed }
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Voters {
    #[prost(fixed64, repeated, tag = "1")]
    ids: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Membership {
    /// One set of voters, or two during a change.
    #[prost(message, repeated, tag = "1")]
    configs: Vec<Voters>,
    #[prost(btree_map = "fixed64, string", tag = "2")]
    addresses: BTreeMap<u64, String>,
}

impl From<&types::Membership> for Membership {
    fn from(membership: &types::Membership) -> Self {
        let voters = |ids: &BTreeSet<u64>| Voters { ids: ids.iter().copied().collect() };
        Self {
            configs: membership.get_joint_config().iter().map(voters).collect(),
            addresses: membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
        }
    }
}

impl From<Membership> for types::Membership {
    fn from(Membership { configs, addresses }: Membership) -> Self {
        let configs = configs.into_iter().map(|voters| voters.ids.into_iter().collect()).collect();
        let nodes = addresses.into_iter().map(|(id, addr)| (id, BasicNode { addr }));
        // Only the empty membership of a new node is invalid.
        Self::new(configs, nodes.collect::<BTreeMap<_, _>>()).unwrap_or_default()
    }
}

/// A log entry. One without a batch or a membership is blank.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Entry {
    #[prost(message, required, tag = "1")]
    pub(crate) id: LogId,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) batch: Option<Bytes>,
    #[prost(message, optional, boxed, tag = "3")]
    pub(crate) membership: Option<Box<Membership>>,
}

impl From<types::Entry> for Entry {
    fn from(entry: types::Entry) -> Self {
        let (batch, membership) = match entry.payload {
            EntryPayload::Blank => (None, None),
            EntryPayload::Normal(Payload(batch)) => (Some(batch), None),
            EntryPayload::Membership(it) => (None, Some(Box::new((&it).into()))),
        };
        Self { id: entry.log_id.into(), batch, membership }
    }
}

impl From<Entry> for types::Entry {
    fn from(Entry { id, batch, membership }: Entry) -> Self {
        let payload = match (batch, membership) {
            (Some(batch), _) => EntryPayload::Normal(Payload(batch)),
            (None, Some(membership)) => EntryPayload::Membership((*membership).into()),
            (None, None) => EntryPayload::Blank,
        };
        Self { log_id: id.into(), payload }
    }
}

/// A position in the Raft log up to which the write-ahead log has all records.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Checkpoint {
    #[prost(message, optional, tag = "1")]
    pub(crate) applied: Option<LogId>,
    #[prost(message, optional, tag = "2")]
    pub(crate) membership_id: Option<LogId>,
    #[prost(message, required, tag = "3")]
    pub(crate) membership: Membership,
    /// The write-ahead log has at least the records up to this one.
    #[prost(uint64, tag = "4")]
    pub(crate) last_seq: u64,
    /// Whether the last batch up to here marked the clean end of a term.
    #[prost(bool, tag = "5")]
    pub(crate) is_clean: bool,
    /// The last entry of each recent term before that of `applied`, oldest first.
    #[prost(message, repeated, tag = "6")]
    pub(crate) term_ends: Vec<LogId>,
}

impl Checkpoint {
    pub(crate) fn meta(&self) -> types::SnapshotMeta {
        let (id, membership) = (self.membership_id.map(Into::into), self.membership.clone().into());
        types::SnapshotMeta {
            last_log_id: self.applied.map(Into::into),
            last_membership: types::StoredMembership::new(id, membership),
        }
    }

    pub(crate) fn of(meta: &types::SnapshotMeta, term_ends: Vec<LogId>) -> Self {
        Self {
            term_ends,
            applied: meta.last_log_id.map(Into::into),
            membership_id: meta.last_membership.log_id().map(Into::into),
            membership: meta.last_membership.membership().into(),
            ..Self::default()
        }
    }

    /// Returns the number of entries that it covers.
    pub(crate) fn count(&self) -> u64 {
        self.applied.map_or(0, |id| id.index + 1)
    }

    /// Moves to the next entry.
    pub(crate) fn advance(&mut self, next: LogId) {
        let last = self.applied.replace(next);
        self.term_ends.extend(last.filter(|it| (it.term, it.leader) != (next.term, next.leader)));
        if self.term_ends.len() > TERMS_MAX {
            self.term_ends.remove(0);
        }
    }

    /// Returns true if the entries up to here rule out this one, or if its term has been forgotten.
    pub(crate) fn lacks(&self, id: types::LogId) -> bool {
        let ends = self.term_ends.iter().chain(&self.applied).map(|it| types::LogId::from(*it));
        match ends.enumerate().find(|(_, end)| end.index >= id.index) {
            // An earlier release has recorded no terms.
            Some((0, end)) if self.term_ends.len() < TERMS_MAX && end.index > id.index => end < id,
            Some((_, end)) => end.leader_id != id.leader_id,
            None => self.applied.is_some_and(|last| id < last.into()),
        }
    }
}

/// The last known state of another member.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Witnessed {
    /// The run of the other member's node.
    #[prost(fixed64, tag = "1")]
    pub(crate) run: u64,
    /// The number of entries that it must have in any later run.
    #[prost(uint64, tag = "2")]
    pub(crate) synced: u64,
    /// Whether it has restarted with fewer.
    #[prost(bool, tag = "3")]
    pub(crate) is_reverted: bool,
}

/// Everything that the Raft log stores besides its entries.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct State {
    /// The member that the log belongs to.
    #[prost(fixed64, tag = "1")]
    pub(crate) node: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) vote: Option<Vote>,
    #[prost(message, optional, tag = "3")]
    pub(crate) purged: Option<LogId>,
    /// `None` until the node has a copy of the data.
    #[prost(message, optional, tag = "4")]
    pub(crate) checkpoint: Option<Checkpoint>,
    #[prost(btree_map = "fixed64, message", tag = "5")]
    pub(crate) others: BTreeMap<u64, Witnessed>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_tells_which_entries_led_to_it() {
        let id = |term, index| LogId { term, leader: 1, index };
        let mut position = Checkpoint::default();
        for (index, term) in (10..).zip([2, 2, 4, 4, 6, 6]) {
            position.advance(id(term, index));
        }
        for (term, index) in [(1, 3), (2, 11), (4, 12), (4, 13), (6, 15), (6, 16), (7, 16)] {
            assert!(!position.lacks(id(term, index).into()), "{term} {index}");
        }
        for (term, index) in [(1, 11), (3, 11), (2, 12), (5, 13), (4, 14), (7, 15), (4, 16)] {
            assert!(position.lacks(id(term, index).into()), "{term} {index}");
        }
        for number in 16..16 + TERMS_MAX as u64 {
            position.advance(id(number, number));
        }
        assert!(position.lacks(id(2, 11).into()));
    }
}
