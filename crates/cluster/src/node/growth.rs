//! Adds shards. The layout on shard 0 has the wanted number, and its leader takes these steps:
//!
//! 1. It founds the Raft groups of the new shards, which `balance.rs` gives their replicas.
//! 2. It freezes the layout on all shards, which report the prefixes that have to stay with them.
//! 3. It commits the new layout on shard 0, and waits until all nodes have fetched it.
//! 4. It stores that layout on the other shards, the new ones last. They can then create names.
//!
//! Each step can be repeated, so a new leader of shard 0 starts again from the stored layout.

use super::core::Core;
use super::view::View;
use super::{bootstrap, forward, members, replicas, status};
use crate::clock;
use crate::error::ClusterError;
use crate::files::identity::Identity;
use crate::files::shards::set_shard_count;
use crate::net::messages::{Hello, Method};
use crate::net::wire::Target;
use courant::Refusal;
use courant::cluster::Layout;
use courant::tasks::blocking;
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) const UNFINISHED: &str =
    "shards are still being added, which needs all nodes; start or replace any that is offline";
const POLL: Duration = Duration::from_millis(100);

/// Keeps the node's layout equal to that of shard 0.
pub(super) async fn follow(core: Arc<Core>) -> Result<(), ClusterError> {
    let partition = forward::partition(&core, None);
    loop {
        match partition.next_layout().await {
            Ok(layout) => adopt(&core, layout).await?,
            Err(_) => sleep(POLL).await,
        }
    }
}

/// Uses the layout that shard 0 has stored, if it has one.
pub(super) async fn adopt(core: &Core, stored: Option<Arc<Layout>>) -> Result<(), ClusterError> {
    let layout = stored.unwrap_or_else(|| Arc::new(Layout::new(core.shards().end)));
    let _alone = core.adopting.lock().await;
    if layout.wanted > core.shards().end {
        let (data, count) = (core.data.clone(), layout.wanted);
        blocking(move || set_shard_count(&data, count)).await?;
        core.shard_count.send_replace(count);
    }
    core.layout.offer(layout);
    Ok(())
}

/// Takes the steps while this node leads shard 0.
pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    let mut completed = 0;
    loop {
        sleep(POLL).await;
        let layout = core.layout.get();
        let result = if !core.member(0).is_some_and(|it| it.is_serving()) {
            Ok(())
        } else if layout.count > layout.first_count.max(completed) {
            open(&core, &layout).await.map(|()| completed = layout.count)
        } else if layout.count < layout.wanted {
            if let Err(error) = found_groups(&core, &layout).await {
                tracing::error!(%error, "cannot create a new shard");
                sleep(50 * POLL).await;
            }
            core.is_founding.store(false, Ordering::SeqCst);
            switch(&core, &layout).await
        } else {
            Ok(())
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot take the next step in adding shards yet");
        }
    }
}

/// Returns a new report from every member of shard 0, including this one.
pub(super) async fn fresh_reports(core: &Core) -> Result<Vec<Hello>, String> {
    let membership = core.member(0).ok_or("this node is not a member")?.membership();
    let greetings = membership.nodes().map(|(_, node)| async {
        let client = core.channels.to(&node.addr, Target::default());
        let hello = timeout(core.timers().leader_wait(), client.call(Method::Hello, ())).await;
        hello.ok().and_then(Result::ok).ok_or_else(|| format!("{} did not respond", node.addr))
    });
    try_join_all(greetings).await
}

/// Creates the groups that no node has. A node announces that before it asks all the others, so of
/// two nodes that both try, at least one notices the other.
async fn found_groups(core: &Arc<Core>, layout: &Layout) -> Result<(), ClusterError> {
    for shard in (layout.count..layout.wanted).filter(|it| View::of(core).shard(*it).is_none()) {
        let _directory = core.slot(shard).directory.lock().await;
        core.is_founding.store(true, Ordering::SeqCst);
        let agrees = |it: &Hello| {
            let is_rival = it.is_founding && it.run != core.run;
            it.shards >= layout.wanted.into() && !is_rival && it.report(shard).is_none()
        };
        if fresh_reports(core).await.is_ok_and(|all| all.iter().all(agrees)) {
            tracing::info!(shard, "creating a new shard");
            let own = Arc::clone(core);
            let checkpoint = blocking(move || bootstrap::first_checkpoint(&own, shard)).await?;
            let identity = Identity::of_founder(core.cluster(), &core.current_options(), shard, 1)?;
            let log = replicas::create(core, &identity, Some(checkpoint)).await?;
            replicas::start(core, identity, log).await?;
        }
    }
    Ok(())
}

/// Takes steps 2 and 3 once all shards work. Until then, no declaration has to wait.
async fn switch(core: &Arc<Core>, layout: &Layout) -> Result<(), Refusal> {
    let view = View::of(core);
    let is_ready = |shard| {
        let voters = view.seats(shard).iter().filter(|it| it.is_voter).count();
        status::serving_leader(core, shard).is_some() && voters >= members::replicas_needed(core)
    };
    (0..layout.wanted).all(is_ready).then_some(()).ok_or(Refusal::NoLeader)?;
    let frozen = Arc::new(Layout { is_frozen: true, ..layout.clone() });
    let mut next = Layout { count: layout.wanted, is_frozen: false, ..layout.clone() };
    let partition = forward::partition(core, None);
    // The new shards are first, because they have to copy the namespaces and policies.
    for shard in (0..layout.wanted).rev() {
        let prefixes = partition.store_layout(shard, Arc::clone(&frozen)).await?;
        next.pins.extend(prefixes.into_iter().map(|prefix| (prefix, shard)));
    }
    partition.store_layout(0, Arc::new(next)).await?;
    tracing::info!(shards = layout.wanted, "added shards");
    Ok(())
}

/// Takes step 4. Before that, a node could look for a new name on its previous shard.
pub(super) async fn open(core: &Arc<Core>, layout: &Arc<Layout>) -> Result<(), Refusal> {
    let start = clock::now();
    // After this time, a node that cannot reach shard 0 has closed its connections.
    while start.elapsed() < core.timers().patience() + core.timers().offline() {
        let has_layout = |it: &Hello| it.layout_count >= layout.count.into();
        if fresh_reports(core).await.is_ok_and(|all| all.iter().all(has_layout)) {
            break;
        }
        sleep(POLL).await;
    }
    for shard in 1..layout.count {
        forward::partition(core, None).store_layout(shard, Arc::clone(layout)).await?;
    }
    Ok(())
}
