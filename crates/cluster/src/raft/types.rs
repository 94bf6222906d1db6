//! The types and the timing that openraft is configured with.

use super::runtime::Patient;
use crate::clock::ms;
use bytes::Bytes;
use openraft::type_config::alias;
use std::time::Duration;

/// Returns how long Raft accepts entries without a response from a majority.
pub(crate) fn lease(election_timeout: Duration) -> Duration {
    election_timeout * 5 / 4
}

/// A batch of the broker's records. An empty one marks the clean end of a leadership term.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{} bytes", _0.len())]
pub(crate) struct Payload(pub(crate) Bytes);

openraft::declare_raft_types!(pub(crate) Types: D = Payload, R = (), AsyncRuntime = Patient);

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<Payload, Membership>>;
pub(crate) type Membership = openraft::Membership<u64, openraft::BasicNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Metrics = openraft::RaftMetrics<Types>;

/// Returns the number of entries up to and including a log ID.
pub(crate) fn count(log_id: Option<&LogId>) -> u64 {
    log_id.map_or(0, |id| id.index + 1)
}

/// Returns openraft's configuration.
pub(crate) fn config(election_timeout: Duration) -> openraft::Config {
    openraft::Config {
        cluster_name: "courant".to_owned(),
        heartbeat_interval: ms(election_timeout / 4),
        election_timeout_min: ms(election_timeout * 3 / 4),
        election_timeout_max: ms(lease(election_timeout)),
        enable_pre_vote: Some(true),
        // A restarted leader may not know all that is committed.
        enable_leader_restore: Some(false),
        // A follower that was restored from an old disk image must not crash the leader.
        // `node/watch.rs` detects such a member.
        allow_log_reversion: Some(true),
        // `node/upkeep.rs` decides when to write checkpoints and purge the log.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        // A new leader finds each follower's position by a binary search, and every step reads this
        // many entries from disk.
        max_payload_entries: 16,
        broadcast_submitted_on_append: Some(true),
        state_machine_channel_size: Some(1 << 16),
        backoff: Some("20ms 40ms ...500ms".to_owned()),
        ..openraft::Config::default()
    }
}
