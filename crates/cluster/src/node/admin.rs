//! The requests of administrators, which change the leader, the members or the number of shards.

use super::core::Core;
use super::member::Member;
use super::members::{self, ask_leader};
use super::view::View;
use super::{fitness, forward, growth, status, watch};
use crate::clock::{self, Instant};
use crate::files::identity::show;
use crate::net::messages::{Hello, Method};
use crate::options::normalize;
use courant::cluster::{Layout, SHARDS_MAX};
use courant::{Refusal, Refused};
use openraft::BasicNode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// The storage format that added shards need.
const LAYOUT_FORMAT: u32 = 13;
const POLL: Duration = Duration::from_millis(50);
/// The longest wait for new shards while all nodes are online. The CLI waits for a minute.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(45);
const STILL_GROWING: &str = "shards are still being added; repeat the request to wait for them";
const IDS_USED_UP: &str =
    "restores have left too few message IDs for several shards, so move to a new cluster";

/// Returns the longest wait for the result of a request.
fn request_timeout(core: &Core) -> Duration {
    core.timers().patience() + core.timers().leader_wait()
}

/// Returns the member with this address or ID.
fn resolve(member: &Member, name: &str) -> Result<u64, Refused> {
    let (membership, address) = (member.membership(), normalize(name).ok());
    let is_named = |(id, node): &(&u64, &BasicNode)| {
        Some(&node.addr) == address.as_ref() || show(**id).eq_ignore_ascii_case(name.trim())
    };
    match membership.nodes().filter(is_named).map(|(id, _)| *id).collect::<Vec<_>>()[..] {
        [id] => Ok(id),
        [] => Err(Refused::about(Refusal::NoSuchNode, &format!("{name:?}"))),
        _ => Err(conflict(
            "two members have this address while one replaces the other, so use an ID",
        )),
    }
}

fn conflict(reason: &str) -> Refused {
    Refused::about(Refusal::ClusterConflict, reason)
}

/// Repeats `step` until it reports that the request is done.
async fn repeat<F>(core: &Core, member: &Member, step: impl Fn() -> F) -> Result<(), Refused>
where
    F: Future<Output = Result<bool, Status>>,
{
    if fitness::lacks_users(core) {
        return Err(conflict(&format!("this node {}", fitness::NO_USERS)));
    }
    let start = clock::now();
    while start.elapsed() < request_timeout(core) {
        let done = timeout(core.timers().leader_wait(), step()).await;
        watch::greet_members(core, member).await;
        match done {
            Ok(Ok(true)) => return Ok(()),
            Ok(Err(status)) if status.code() == Code::Aborted => {
                return Err(conflict(status.message()));
            }
            _ => sleep(POLL).await,
        }
    }
    Err(status::serving_leader(core, 0)
        .map_or_else(|| status::no_leader(core, 0), |_| conflict("the change timed out")))
}

/// Makes a node the leader of shard 0, and waits until it accepts clients.
pub(super) async fn lead(core: &Core, name: &str) -> Result<(), Refused> {
    let member = core.member(0).ok_or_else(|| status::no_leader(core, 0))?;
    let id = resolve(&member, name)?;
    let step = || async move {
        if status::serving_leader(core, 0) == Some(id) {
            return Ok(true);
        }
        ask_leader(core, 0, Method::Lead, id).await.map(|()| false)
    };
    repeat(core, &member, step).await
}

/// Removes a node from shard 0, and waits until its other replicas have been moved. If it is the
/// leader, another node takes over first.
pub(super) async fn remove(core: &Core, name: &str) -> Result<(), Refused> {
    let start = clock::now();
    let member = &*core.member(0).ok_or_else(|| status::no_leader(core, 0))?;
    if let Some(address) = normalize(name).ok().filter(|it| replicas_left(core, it) > 0) {
        return drained(core, &address, start).await;
    }
    // The node could return with a new Raft group that another node has created again meanwhile.
    if core.shards().skip(core.used_shards().len()).any(|it| core.leader(it).is_none()) {
        return Err(conflict(growth::UNFINISHED));
    }
    let id = resolve(member, name)?;
    let address = core.address_of(id).unwrap_or_default();
    let step = || async move {
        if core.leader(0) != Some(id) {
            return ask_leader(core, 0, Method::Remove, id).await.map(|()| true);
        }
        let own = Some(member.id).filter(|own| *own != id && member.voters().contains(own));
        let successor = own.or_else(|| members::successors(core, member, id).first().copied());
        let successor =
            successor.ok_or_else(|| Status::aborted("no other member can take over"))?;
        ask_leader(core, 0, Method::Lead, successor).await.map(|()| false)
    };
    repeat(core, member, step).await?;
    if !core.is_sharded() {
        return Ok(());
    }
    // The report of a busy leader may still list the node.
    let is_listed = || View::of(core).seats(0).iter().any(|seat| seat.node == id);
    while is_listed() {
        if start.elapsed() >= request_timeout(core) {
            return Err(conflict("the change timed out"));
        }
        sleep(POLL).await;
    }
    drained(core, &address, start).await
}

/// Makes shard 0 record a larger number of shards, and waits until they can be used.
pub(super) async fn add_shards(core: &Arc<Core>, count: u16) -> Result<(), Refused> {
    let (start, mut all_online) = (clock::now(), clock::now());
    let mut may_wait = || {
        if status::report(core).nodes.iter().all(|it| it.online) {
            all_online = clock::now();
        }
        start.elapsed() < GROWTH_TIMEOUT && all_online.elapsed() < core.timers().patience()
    };
    // On a busy machine, a node can respond late, and a leader can change.
    let layout = loop {
        match request_shards(core, count).await {
            Err(Unmet::ForNow(_)) if may_wait() => sleep(POLL).await,
            Err(Unmet::ForNow(error) | Unmet::Final(error)) => return Err(error),
            Ok(layout) => break layout,
        }
    };
    let added = async {
        core.layout.wait_for(count - 1).await;
        while count > layout.first_count && growth::open(core, &core.layout.get()).await.is_err() {
            sleep(POLL).await;
        }
    };
    let mut added = std::pin::pin!(added);
    while timeout(core.timers().leader_wait(), added.as_mut()).await.is_err() {
        if !may_wait() {
            let is_slow = start.elapsed() >= GROWTH_TIMEOUT;
            return Err(conflict(if is_slow { STILL_GROWING } else { growth::UNFINISHED }));
        }
    }
    Ok(())
}

/// Why a request was not met.
enum Unmet {
    ForNow(Refused),
    Final(Refused),
}

/// Stores the wanted number of shards, and returns the layout that preceded it.
async fn request_shards(core: &Arc<Core>, count: u16) -> Result<Arc<Layout>, Unmet> {
    let layout = forward::layout(core).await.map_err(Unmet::ForNow)?;
    let reject = |reason: &str| Err(Unmet::Final(conflict(reason)));
    if layout.wanted != count && layout.count < layout.wanted {
        return reject(growth::UNFINISHED);
    } else if !(layout.count..=SHARDS_MAX).contains(&count) {
        let range = format!("from {} to {SHARDS_MAX}", layout.count);
        return reject(&format!("shards cannot be removed, so the number must be {range}"));
    } else if layout.wanted >= count {
        return Ok(layout);
    }
    let differs =
        |it: &Hello| it.format < LAYOUT_FORMAT || it.replicas != u32::from(core.options.replicas);
    let reports = growth::fresh_reports(core).await.map_err(|it| Unmet::ForNow(conflict(&it)))?;
    if let Some(Hello { address, .. }) = reports.into_iter().find(differs) {
        return reject(&format!("{address} has an older version or another cluster.replicas"));
    }
    let wanted = Arc::new(Layout { wanted: count, ..Layout::clone(&layout) });
    match forward::partition(core, None).store_layout(0, wanted).await {
        Ok(_) => Ok(layout),
        Err(Refusal::ClusterConflict) => reject(IDS_USED_UP),
        Err(refusal) => Err(Unmet::ForNow(refusal.into())),
    }
}

/// Returns the number of replicas at an address that no longer belongs to a member of shard 0.
fn replicas_left(core: &Core, address: &str) -> usize {
    let view = View::of(core);
    let is_there = |shard: &u16| view.seats(*shard).iter().any(|seat| seat.address == address);
    if is_there(&0) { 0 } else { core.shards().filter(is_there).count() }
}

/// Waits until the replicas of a node that has been removed are on other nodes.
async fn drained(core: &Core, address: &str, start: Instant) -> Result<(), Refused> {
    while replicas_left(core, address) > 0 {
        if start.elapsed() >= request_timeout(core) {
            return Err(conflict(&format!(
                "{address} was removed, but its replicas are still being moved. If it is running, \
                 leave it running until it stops by itself"
            )));
        }
        sleep(POLL).await;
        watch::greet_all(core).await;
    }
    Ok(())
}
