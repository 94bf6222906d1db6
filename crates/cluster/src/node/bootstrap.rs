//! Makes a node a member: resumes an existing member, creates the cluster, or joins it.
//!
//! A cluster is created only if *all* configured peers respond and none of them is a member, so a
//! node that has lost its data never starts a second cluster. The founder creates the groups of all
//! shards at once, and `growth.rs` creates later ones. None of them runs before the identity of
//! shard 0 has been written, so a founder that crashes earlier can start over.

use super::core::Core;
use super::peers::Peer;
use super::replicas;
use crate::bugs::Bug;
use crate::error::ClusterError;
use crate::files::identity::{Identity, Place, random_id, show};
use crate::files::{Paths, remove_directory, shards};
use crate::net::messages::Hello;
use crate::options::{ClusterOptions, Difference};
use crate::raft::log::RaftLog;
use crate::raft::record::Checkpoint;
use courant::tasks::blocking;
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(50);

/// The next step of a node that is not a member.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Wait(String),
    /// The configuration has to change first.
    Misconfigured(String),
    Create,
    Join {
        cluster: u64,
        member: String,
    },
}

/// Starts Raft for each shard whose directory belongs to a member with an intact Raft log.
pub(super) async fn resume(core: Arc<Core>) -> Result<(), ClusterError> {
    let Some(identity) = Identity::read(&core.paths(0))? else {
        let Core { has_data, data, options, .. } = &*core;
        return if *has_data { shards::check_founder(data, options.shards) } else { Ok(()) };
    };
    let cluster = identity.cluster;
    if identity.joined.is_none() && !core.has_data && forget_if_empty(&core, &identity).await? {
        return Ok(());
    }
    let stored = shards::shard_count(&core.data)?.max(identity.place.shards);
    core.shard_count.send_replace(stored);
    check(&core, &identity, cluster, 0)?;
    let mut identities = vec![identity];
    for shard in core.shards().skip(1) {
        if let Some(identity) = Identity::read(&core.paths(shard))? {
            check(&core, &identity, cluster, shard)?;
            identities.push(identity);
        }
    }
    let resumed: Vec<_> = identities.into_iter().map(|it| resume_member(&core, it)).collect();
    try_join_all(resumed).await.map(drop)
}

/// Checks that the identity in a shard's directory matches the configuration.
fn check(core: &Core, identity: &Identity, cluster: u64, shard: u16) -> Result<(), ClusterError> {
    check_address(core, identity)?;
    identity.check_place(&core.paths(shard), cluster, shard)?;
    // The configuration can predate added shards. The identity of a single shard has no replicas.
    let (shards, Place { replicas, .. }) =
        (core.shards().end.min(core.options.shards), identity.place);
    let replicas = if replicas == 0 { core.options.replicas } else { replicas };
    match core.options.difference(shards.into(), replicas.into()) {
        Some(Difference { key, theirs, ours }) => {
            Err(ClusterError::LayoutChanged { key, stored: theirs, configured: ours })
        }
        None => Ok(()),
    }
}

fn check_address(core: &Core, identity: &Identity) -> Result<(), ClusterError> {
    if identity.address == core.options.address {
        return Ok(());
    }
    let (stored, configured) = (identity.address.clone(), core.options.address.clone());
    Err(ClusterError::AddressChanged { stored, configured })
}

/// Deletes the identity of a node that never received anything, so that it can join any cluster.
async fn forget_if_empty(core: &Core, identity: &Identity) -> Result<bool, ClusterError> {
    check_address(core, identity)?;
    let Ok(log) = replicas::open_log(core, 0).await else { return Ok(false) };
    let (is_empty, path) = (log.last_id().is_none(), core.paths(0).raft());
    blocking(move || {
        log.close();
        if is_empty {
            remove_directory(&path).map_err(ClusterError::file("remove", &path))?;
        }
        Ok(is_empty)
    })
    .await
}

async fn resume_member(core: &Arc<Core>, identity: Identity) -> Result<(), ClusterError> {
    let shard = identity.place.shard;
    if Identity::path(&Paths::aside(&core.data, shard, identity.node)).exists() {
        return replicas::set_aside(core, shard, identity.node).await;
    }
    let cause = match replicas::open_log(core, shard).await {
        Ok(log) if log.state().node == identity.node => {
            return replicas::start(core, identity, log).await;
        }
        Ok(log) => {
            blocking(move || log.close()).await;
            "it is missing or belongs to another member".to_owned()
        }
        Err(ClusterError::CorruptLog(cause)) => cause,
        Err(error) => return Err(error),
    };
    tracing::error!(
        shard = core.label(shard),
        cause,
        "the Raft log is corrupt, so this node will join again with a new ID"
    );
    Ok(())
}

/// Gives the node a member of shard 0 whenever it has none.
pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    loop {
        if core.member(0).is_none() {
            let _directory = core.slot(0).directory.lock().await;
            match Identity::read(&core.paths(0))? {
                Some(old) => rejoin(&core, old.cluster).await?,
                None => discover(&core).await?,
            }
        }
        tokio::time::sleep(10 * POLL).await;
    }
}

async fn discover(core: &Arc<Core>) -> Result<(), ClusterError> {
    loop {
        match plan(&core.options, core.has_data, &core.peers.all()) {
            Plan::Wait(reason) => core.wait_for(reason),
            Plan::Misconfigured(reason) => {
                if core.waiting.lock().replace(reason.clone()).as_ref() != Some(&reason) {
                    tracing::error!("{reason}");
                }
            }
            Plan::Create => return found(core).await,
            Plan::Join { member, .. } if core.has_data => {
                return Err(ClusterError::HasData(member));
            }
            Plan::Join { cluster, .. } => {
                let members = core.peers.online().into_iter().filter(|it| it.cluster == cluster);
                let count = members.filter_map(|it| u16::try_from(it.shards).ok()).max();
                core.shard_count.send_replace(count.unwrap_or(0).max(core.options.shards));
                let mut identity = Identity::new(cluster, &core.current_options(), 0)?;
                tracing::info!(cluster = show(cluster), "joining the cluster");
                // Forming a cluster takes fewer entries, so this node was a member before.
                if Bug::ReusedId.is_on() && core.peers.online().iter().any(|it| it.applied > 20) {
                    identity.joined = Some(0);
                }
                return begin(core, identity).await;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Decides what a node that is not a member does next.
fn plan(options: &ClusterOptions, has_data: bool, peers: &BTreeMap<String, Peer>) -> Plan {
    let others = options.peers.iter().filter(|address| **address != options.address);
    let hello_of = |address: &String| peers.get(address).and_then(Peer::online).map(Arc::as_ref);
    let online: Vec<&Hello> = others.clone().filter_map(hello_of).collect();
    let mut members = online.iter().filter(|hello| hello.cluster != 0);
    if let Some(first) = members.next() {
        return match members.find(|hello| hello.cluster != first.cluster) {
            Some(other) => Plan::Misconfigured(format!(
                "cannot join: {} belongs to another cluster than {}. Correct cluster.peers",
                other.address, first.address
            )),
            None if has_data && online.iter().all(|hello| hello.applied == 0) => {
                Plan::Misconfigured(format!(
                    "cannot create the cluster: {} has no data, but is waiting to join an earlier \
                     cluster. Restart that node",
                    first.address
                ))
            }
            None => Plan::Join { cluster: first.cluster, member: first.address.clone() },
        };
    }
    if let Some(other) = online.iter().find(|hello| hello.peers != options.peers) {
        return Plan::Misconfigured(format!(
            "cannot create the cluster: cluster.peers is {} here, but {} on {}. Use the same list \
             on all nodes",
            options.peers.join(","),
            other.peers.join(","),
            other.address
        ));
    }
    let missing: Vec<_> = others.filter(|it| hello_of(it).is_none()).map(String::as_str).collect();
    if !missing.is_empty() {
        return Plan::Wait(format!("waiting for {} to form the cluster", missing.join(", ")));
    }
    let with_data = online.iter().filter(|hello| hello.has_data).map(|hello| &hello.address[..]);
    let mut with_data: Vec<_> = with_data.chain(has_data.then_some(&options.address[..])).collect();
    with_data.sort_unstable();
    if with_data.len() > 1 {
        return Plan::Misconfigured(format!(
            "cannot create the cluster: {} all have standalone data, but only one node can. Start \
             the others with empty data directories",
            with_data.join(", ")
        ));
    }
    match with_data.first().copied().or(options.peers.first().map(String::as_str)) {
        Some(founder) if founder != options.address => {
            Plan::Wait(format!("waiting for {founder} to create the cluster"))
        }
        _ => Plan::Create,
    }
}

/// Replaces a member that has lost its Raft log. That needs a leader, which proves that the other
/// members have all committed entries. The write-ahead log stays until a copy has arrived.
async fn rejoin(core: &Arc<Core>, cluster: u64) -> Result<(), ClusterError> {
    let is_leader = |hello: &Arc<Hello>| hello.cluster == cluster && hello.leading.is_some();
    while !core.peers.online().iter().any(is_leader) {
        core.wait_for(
            "the Raft log is corrupt or outdated; waiting for the other nodes to elect a leader"
                .into(),
        );
        tokio::time::sleep(POLL).await;
    }
    core.counts.repairs.fetch_add(1, Ordering::Relaxed);
    begin(core, Identity::new(cluster, &core.current_options(), 0)?).await
}

/// Starts a new member of shard 0, which then asks the leader to add it.
async fn begin(core: &Arc<Core>, identity: Identity) -> Result<(), ClusterError> {
    let (data, count) = (core.data.clone(), core.shards().end);
    blocking(move || shards::set_shard_count(&data, count)).await?;
    let log = replicas::create(core, &identity, None).await?;
    replicas::start(core, identity, log).await
}

/// Creates the cluster, with this node as the only member of every shard.
async fn found(core: &Arc<Core>) -> Result<(), ClusterError> {
    let (cluster, own) = (random_id()?, Arc::clone(core));
    tracing::info!(cluster = show(cluster), "creating the cluster");
    let checkpoints = blocking(move || first_checkpoints(&own)).await?;
    let mut created: Vec<(Identity, RaftLog)> = Vec::new();
    for (shard, checkpoint) in core.shards().zip(checkpoints).rev() {
        let identity =
            Identity::of_founder(cluster, &core.options, shard, core.options.peers.len())?;
        let log = replicas::create(core, &identity, Some(checkpoint)).await?;
        created.push((identity, log));
    }
    for (identity, log) in created {
        replicas::start(core, identity, log).await?;
    }
    Ok(())
}

/// Opens or creates the founder's data, which becomes the cluster's. Blocks on disk I/O.
fn first_checkpoints(core: &Arc<Core>) -> Result<Vec<Checkpoint>, ClusterError> {
    if core.is_sharded() && !core.has_data {
        shards::set_creating(&core.data, true)?;
    }
    shards::set_shard_count(&core.data, core.options.shards)?;
    let checkpoints =
        core.shards().map(|it| first_checkpoint(core, it)).collect::<Result<_, _>>()?;
    shards::set_creating(&core.data, false)?;
    Ok(checkpoints)
}

/// Opens or creates the data with which a shard's Raft group starts. Blocks on disk I/O.
pub(super) fn first_checkpoint(core: &Arc<Core>, shard: u16) -> Result<Checkpoint, ClusterError> {
    let replica = replicas::setup(core, shard, Arc::default()).open()?;
    let (last_seq, is_clean) = (replica.handle().last_seq(), replica.was_clean());
    Ok(Checkpoint { last_seq, is_clean, ..Checkpoint::default() })
}
