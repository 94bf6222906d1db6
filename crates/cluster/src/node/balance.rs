//! Spreads the replicas and the leaders of the shards over the nodes.
//!
//! The leader of shard 0 compares the placement with its goal (`placement/`), and moves one replica
//! at a time:
//!
//! 1. It asks a node to create an empty replica, which joins the shard's group as a learner.
//! 2. The shard's leader makes that a voter when it has caught up.
//! 3. The shard now has one voter too many, which is removed. If that is the leader, another voter
//!    takes over first.
//! 4. The node of the removed voter notices that, and deletes the replica.

use super::core::Core;
use super::member::Member;
use super::members::{self, LAG_MAX};
use super::placement::{Action, Condition, Host, Layout, Replica, Shard, Step};
use super::view::View;
use super::{reach, replicas, status, watch};
use crate::clock;
use crate::error::ClusterError;
use crate::net::messages::{Hello, Method, Number, Seat};
use courant::cluster::PlacementStatus;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// The interval between plans while steps are pending.
const POLL: Duration = Duration::from_millis(100);
/// The interval between plans while the placement is balanced.
const BALANCED_POLL: Duration = Duration::from_millis(500);
/// The pause in balancing after a leader has not taken over, because each attempt ends a term.
const BACKOFF: Duration = Duration::from_secs(30);

/// Takes the planned steps while this node leads shard 0.
pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    loop {
        // A member that has lost entries is replaced while the node runs.
        let first = core.joined().await;
        let (mut stable, mut calm_since) = (None, clock::now());
        while first.is_leading() && core.is_sharded() && !core.is_stopping() {
            let layout = survey(&core, &View::of(&core));
            let is_led = layout.shards.iter().all(|shard| shard.leader.is_some());
            let state = Some((layout.nodes.clone(), is_led));
            if stable != state {
                (stable, calm_since) = (state, calm_since.max(clock::now()));
            }
            let plan = layout.plan(calm_since.elapsed());
            core.is_placed.fetch_or(plan.is_balanced, Ordering::Relaxed);
            if !plan.steps.is_empty() && !take_steps(&core, &plan.steps, calm_since.elapsed()).await
            {
                calm_since = clock::now() + BACKOFF;
            }
            if !plan.is_balanced {
                watch::greet_due(&core, watch::SHORT_GREETING_INTERVAL);
            }
            sleep(if plan.is_balanced { BALANCED_POLL } else { POLL }).await;
        }
        sleep(POLL).await;
    }
}

/// Takes those steps that fresh reports still call for. Returns false if a transfer has failed.
async fn take_steps(core: &Arc<Core>, steps: &[Step], calm: Duration) -> bool {
    watch::greet_all(core).await;
    let confirmed = survey(core, &View::of(core)).plan(calm).steps;
    let taken = confirmed.iter().filter(|step| steps.contains(step)).map(|step| take(core, step));
    !join_all(taken).await.contains(&false)
}

/// Takes one step. Returns false if a leader has agreed to a transfer that did not happen.
async fn take(core: &Arc<Core>, step: &Step) -> bool {
    let shard = step.shard;
    let request = async {
        match step.action {
            Action::Add => add(core, step).await,
            Action::Remove(id) => members::ask_leader(core, shard, Method::Remove, id).await,
            Action::Lead(id) => members::ask_leader(core, shard, Method::Lead, id).await,
        }
    };
    let result = timeout(core.timers().leader_wait(), request).await;
    tracing::debug!(?step, ?result, "took a step toward a balanced placement");
    // The next plan must not rely on reports from before the step.
    let wait = async {
        while matches!(result, Ok(Ok(()))) && !is_done(core, step) {
            watch::greet_due(core, POLL / 2);
            sleep(POLL / 4).await;
        }
    };
    timeout(core.timers().leader_wait(), wait).await.is_ok()
        || !matches!(step.action, Action::Lead(_))
}

/// Returns true if the reports show the result of a step.
fn is_done(core: &Core, step: &Step) -> bool {
    let (view, shard) = (View::of(core), step.shard);
    match step.action {
        Action::Add => view.node(&step.address).is_some_and(|node| node.report(shard).is_some()),
        Action::Remove(id) => view.seats(shard).iter().all(|seat| seat.node != id),
        Action::Lead(id) if members::is_held(core) => {
            view.shard(shard).is_some_and(|it| it.node == id && it.leading.is_some())
        }
        Action::Lead(id) => status::serving_leader(core, shard) == Some(id),
    }
}

/// Asks a node to create a replica.
async fn add(core: &Arc<Core>, step: &Step) -> Result<(), Status> {
    let value = u64::from(step.shard);
    if step.address == core.options.address {
        return replicas::host(core, value).await;
    }
    let node = core.peers.online().iter().find(|it| it.address == step.address).map(|it| it.node);
    let client = node.and_then(|node| core.client(node));
    let client = client.ok_or_else(|| Status::unavailable("the node is offline"))?;
    client.call(Method::Host, Number { value }).await
}

/// Returns the placement that the reports describe.
fn survey(core: &Core, view: &View) -> Layout {
    let first = view.shard(0).and_then(|report| report.leading.as_ref());
    let is_forming = first.is_some_and(|leading| leading.is_forming);
    let seats = view.seats(0).iter().filter(|seat| seat.is_voter || is_forming);
    let addresses: BTreeSet<&String> = if is_forming {
        core.options.peers.iter().collect()
    } else {
        seats.clone().map(|seat| &seat.address).collect()
    };
    let host = |address: &String| {
        let is_available = |it: &Hello| {
            let has_room = !it.is_disk_low || is_forming;
            has_room
                && !it.is_stopping
                && it.impairment.is_none()
                && !reach::is_cut(core, address)
                && seats.clone().any(|seat| seat.node == it.node)
        };
        let hello = view.node(address);
        Host {
            address: address.clone(),
            is_available: hello.is_some_and(is_available),
            is_stopping: hello.is_some_and(|hello| hello.is_stopping),
        }
    };
    let shard = |shard: u16| {
        let replica = |seat: &Seat| Replica {
            id: seat.node,
            address: seat.address.clone(),
            is_voter: seat.is_voter,
            condition: condition(view, shard, seat),
        };
        let leader = view.shard(shard).filter(|it| it.leading.is_some()).map(|it| it.node);
        Shard { leader, replicas: view.seats(shard).iter().map(replica).collect() }
    };
    Layout {
        nodes: addresses.into_iter().map(host).collect(),
        shards: core.shards().map(shard).collect(),
        replicas: core.options.replicas.into(),
        is_forming,
    }
}

fn condition(view: &View, shard: u16, seat: &Seat) -> Condition {
    match view.member(seat) {
        None if view.node(&seat.address).is_some() => Condition::Lost,
        None => Condition::Offline,
        Some(report) if report.is_repairing => Condition::Repairing,
        Some(_) if view.lag(shard, seat).is_none_or(|lag| lag > LAG_MAX) => Condition::Behind,
        Some(_) => Condition::Current,
    }
}

/// Returns the voter that should take over from this member because its node is stopping.
pub(super) fn successor(core: &Core, member: &Member) -> Option<u64> {
    if !(core.is_sharded() && core.is_shutting_down()) {
        return None;
    }
    let mut layout = survey(core, &View::of(core));
    layout.nodes.iter_mut().for_each(|it| it.is_stopping |= it.address == core.options.address);
    layout.leader_of(member.shard)
}

/// Describes the placement, which any node can do.
pub(super) fn status(core: &Core, view: &View) -> PlacementStatus {
    let layout = survey(core, view);
    let plan = layout.plan(Duration::MAX);
    let copying = layout.numbered().skip(1).find_map(|(shard, it)| {
        Some(Step { shard, address: it.learners().next()?.address.clone(), action: Action::Add })
    });
    let describe = |Step { shard, address, action }| match action {
        Action::Add => format!("copying shard {shard} to {address}"),
        Action::Remove(_) => format!("removing shard {shard} from {address}"),
        Action::Lead(_) => format!("making {address} the leader of shard {shard}"),
    };
    let is_served = core.shards().all(|shard| status::serving_leader(core, shard).is_some());
    let mut status = PlacementStatus::default();
    status.replicas = core.options.replicas;
    status.balanced = plan.is_balanced && is_served;
    status.moving = copying.or(plan.steps.into_iter().next()).map(describe);
    status.replica_moves = view.0.iter().map(|hello| hello.replica_moves).sum();
    status
}
