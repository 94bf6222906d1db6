//! What this node reports about itself, and the combined reports of all nodes that are online.

use super::core::Core;
use super::member::Member;
use super::{fitness, formats, members, reach};
use crate::net::messages::{Hello, Leading, Report, Seat};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Describes this node to another one.
pub(super) fn hello(core: &Core) -> Hello {
    // This is read first, so that a new group is either being founded or among the reports.
    let is_founding = core.is_founding.load(Ordering::SeqCst);
    let mut reports: Vec<_> = core.members().map(|member| report(core, &member)).collect();
    let first = reports.first().filter(|report| report.shard == 0).cloned().unwrap_or_default();
    let is_repairing = reports.iter().any(|report| report.is_repairing);
    reports.retain(|_| core.is_sharded());
    let users = core.users.lock().clone();
    let settings = core.settings.lock().clone();
    let reverted = core.members().flat_map(|member| {
        let (others, term) = (member.log.with_others(|it| it.clone()), member.last_term());
        others.into_iter().filter(|(_, it)| it.is_reverted).map(move |(id, _)| (id, term))
    });
    let space = core.members().find_map(|member| *member.health.space.lock());
    Hello {
        address: core.options.address.clone(),
        cluster: core.cluster(),
        node: first.node,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        format: courant_storage::FORMAT_VERSION,
        peers: core.options.peers.clone(),
        has_data: core.has_data,
        wall_ms: core.clock.local_ms(),
        engine_ms: first.engine_ms,
        applied: first.applied,
        leader: core.leader(0).and_then(|id| core.address_of(id)).unwrap_or_default(),
        leading: first.leading,
        users,
        is_disk_low: core.members().any(|member| member.is_disk_low()),
        is_repairing,
        free_bytes: space.map(|it| it.available),
        capacity_bytes: space.map(|it| it.available + it.used),
        memory_bytes: courant::memory::resident_bytes(),
        is_stopping: core.is_stopping(),
        shards: core.shards().end.into(),
        layout_count: core.layout.get().count.into(),
        is_founding,
        replicas: core.options.replicas.into(),
        reports,
        replica_moves: core.counts.replica_moves.load(Ordering::Relaxed),
        impairment: fitness::impairment(core).map(str::to_owned),
        sync_ms: fitness::sync_ms(core),
        is_open: core.condition.is_open.load(Ordering::Relaxed),
        settings,
        run: core.run,
        started: core.members().map(|it| (it.id, it.started)).collect(),
        synced: core
            .members()
            .map(|it| (it.id, it.machine.synced.load(Ordering::Relaxed)))
            .collect(),
        reverted: reverted.collect(),
        has_diverged: core.condition.has_diverged.load(Ordering::Relaxed),
        reached: reach::reached(core),
        cut_off: core.peers.cut_off(),
        is_drained: core.condition.is_drained.load(Ordering::Relaxed),
        common_format: formats::common(core),
    }
}

fn report(core: &Core, member: &Member) -> Report {
    let leading = member.is_leading().then(|| Leading {
        is_serving: member.is_serving(),
        // This is read first, so the list of members is at least as new.
        membership_index: member
            .metrics(|it| it.committed_membership_config.log_id().map_or(0, |id| id.index)),
        lags: member.lags(),
        is_forming: members::is_forming(core, member),
    });
    let membership = member.membership();
    let seats = membership.nodes().map(|(id, node)| Seat {
        node: *id,
        address: node.addr.clone(),
        is_voter: membership.voter_ids().any(|voter| voter == *id),
    });
    Report {
        shard: member.shard.into(),
        node: member.id,
        term: member.metrics(|metrics| metrics.current_term),
        applied: member.machine.applied(),
        engine_ms: member.machine.handle().map_or(0, |it| it.engine_ms()),
        is_repairing: member.is_corrupt(),
        leading,
        seats: seats.collect(),
    }
}

/// The latest reports of the nodes that are online, including this one.
pub(super) struct View(pub(super) Vec<Arc<Hello>>);

impl View {
    pub(super) fn of(core: &Core) -> Self {
        let mut nodes = core.peers.online();
        nodes.push(Arc::new(hello(core).completed()));
        Self(nodes)
    }

    pub(super) fn node(&self, address: &str) -> Option<&Hello> {
        self.0.iter().map(Arc::as_ref).find(|hello| hello.address == address)
    }

    /// Returns the most authoritative report on a shard, which is the leader's if there is one.
    pub(super) fn shard(&self, shard: u16) -> Option<&Report> {
        let reports = self.0.iter().filter_map(|hello| hello.report(shard));
        reports.max_by_key(|report| (report.leading.is_some(), report.term, report.applied))
    }

    /// Returns the members of a shard, as far as they are known.
    pub(super) fn seats(&self, shard: u16) -> &[Seat] {
        self.shard(shard).map_or_default(|report| &report.seats[..])
    }

    /// Returns the report of a member if it is online.
    pub(super) fn member(&self, seat: &Seat) -> Option<&Report> {
        self.node(&seat.address)?.reports.iter().find(|report| report.node == seat.node)
    }

    /// Returns the number of entries that a member lacks, if its shard has a leader.
    pub(super) fn lag(&self, shard: u16, seat: &Seat) -> Option<u64> {
        self.shard(shard)?.leading.as_ref()?.lags.get(&seat.node).copied()
    }
}
