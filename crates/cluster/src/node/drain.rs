//! Lets consumers finish their jobs before the node stops.
//!
//! The node first hands over its shards, and then drains only its own clients. They get no new job,
//! which might not finish in time. The node keeps a shard while any other consumer whose connection
//! would close holds a job there. Such consumers take turns, so that the slow ones stop no others.

use super::core::Core;
use super::member::Member;
use super::{fitness, leader, status};
use crate::clock;
use crate::net::messages::{Hello, Method, Number};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest time for which all consumers are paused.
const PAUSE_MAX: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(25);

/// Lets another node lead the shard of a member, unless that would repeat a job.
pub(super) async fn hand_over(core: &Core, member: Arc<Member>) {
    let Some(broker) = member.role.serving.borrow().clone() else { return };
    let successor = leader::best_successor(core, &member).await;
    if successor.is_some() && broker.prepare_hand_over() {
        member.role.successor.send_replace(successor);
        while status::serving_leader(core, member.shard).is_none_or(|id| id == member.id) {
            sleep(POLL).await;
            super::watch::greet_members(core, &member).await;
        }
    }
}

/// Returns once the consumers are paused and hold no job. `unacked` has the latest count of each
/// shard, which stays while the shard has no leader.
pub(super) async fn run(core: &Core, unacked: &mut [Option<u64>]) {
    while timeout(PAUSE_MAX, finish(core, true, unacked)).await.is_err() {
        finish(core, false, unacked).await;
    }
}

async fn finish(core: &Core, pauses_all: bool, unacked: &mut [Option<u64>]) {
    loop {
        let counts = join_all(core.used_shards().map(|shard| step(core, shard, pauses_all))).await;
        unacked.iter_mut().zip(counts).for_each(|(last, count)| *last = count.or(*last));
        // A shard that has not responded yet may get a leader while another node keeps running.
        // Nodes that are shutting down too can only finish a transfer that they have just begun.
        let start = core.condition.drain_start.get().copied();
        let is_early = clock::is_within(start, core.timers().leader_wait());
        let stays = |it: &Arc<Hello>| {
            it.impairment.as_deref() != Some(fitness::SHUTTING_DOWN) || is_early && !it.is_stopping
        };
        let may_elect = core.peers.online().iter().any(stays);
        if unacked.iter().all(|count| count.map_or(!may_elect, |it| it == 0)) {
            return;
        }
        sleep(POLL).await;
    }
}

async fn step(core: &Core, shard: u16, pauses_all: bool) -> Option<u64> {
    if let Some(broker) = core.member(shard).and_then(|it| it.role.serving.borrow().clone()) {
        return Some(broker.drain_step_of_leader(core.run, pauses_all));
    }
    let leader = core.client(core.peers.member(core.leader(shard)?)?.node)?;
    let count: Number = leader.call(Method::Drain, Number { value: core.run }).await.ok()?;
    Some(count.value)
}

/// Returns once no other node is draining its consumers, whose acks need a majority.
pub(super) async fn await_peers(core: &Core) {
    let is_draining = |it: &Arc<Hello>| {
        it.impairment.as_deref() == Some(fitness::SHUTTING_DOWN)
            && !it.is_drained
            && !it.is_stopping
    };
    loop {
        super::watch::greet_all(core).await;
        if !core.peers.online().iter().any(is_draining) {
            return;
        }
        sleep(POLL).await;
    }
}
