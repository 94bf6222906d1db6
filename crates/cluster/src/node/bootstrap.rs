//! Makes a node a member: resumes an existing member, creates the cluster, or joins it.
//!
//! A cluster is created only if *all* configured peers respond and none of them is a member, so a
//! node that has lost its data never starts a second cluster.

use super::core::{Core, Member};
use super::peers::Peer;
use super::repair::Link;
use crate::bugs::Bug;
use crate::error::ClusterError;
use crate::files::identity::{Identity, random_id, show};
use crate::files::{self, remove_directory};
use crate::net::messages::{Hello, Join, Method, Number};
use crate::net::replication::Network;
use crate::net::wire::Target;
use crate::options::ClusterOptions;
use crate::raft::log::RaftLog;
use crate::raft::machine::{Machine, StateMachine};
use crate::raft::record::Checkpoint;
use crate::raft::{Raft, types};
use crate::sync::{blocking, lock};
use courant::cluster::Replica;
use openraft::BasicNode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(50);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Starts Raft if the directory belongs to a member whose Raft log is intact.
pub(super) async fn resume(core: Arc<Core>) -> Result<(), ClusterError> {
    let Some(identity) = Identity::read(&core.paths)? else { return Ok(()) };
    if identity.address != core.options.address {
        let (stored, configured) = (identity.address, core.options.address.clone());
        return Err(ClusterError::AddressChanged { stored, configured });
    }
    let cause = match open_log(&core).await {
        // A node that never received anything is still free to join any cluster.
        Ok(log) if identity.joined.is_none() && !core.has_data && log.last_id().is_none() => {
            let path = core.paths.raft();
            return blocking(move || {
                log.close();
                remove_directory(&path).map_err(ClusterError::file("remove", &path))
            })
            .await;
        }
        Ok(log) if log.state().node == identity.node => return start(&core, identity, log).await,
        Ok(log) => {
            blocking(move || log.close()).await;
            "it is missing or belongs to another member".to_owned()
        }
        Err(ClusterError::CorruptLog(cause)) => cause,
        Err(error) => return Err(error),
    };
    tracing::error!(cause, "the Raft log is corrupt, so this node will join again with a new ID");
    Ok(())
}

/// Runs until the node is a member.
pub(super) async fn run(core: Arc<Core>) -> Result<(), ClusterError> {
    if core.member().is_none() {
        match Identity::read(&core.paths)? {
            Some(old) => rejoin(&core, old.cluster).await?,
            None => discover(&core).await?,
        }
    }
    let member = core.joined().await;
    while lock(&member.identity).joined.is_none() {
        match ask_to_join(&core, member).await {
            Ok(index) => update(&core, member, |identity| identity.joined = Some(index)).await?,
            Err(reason) => {
                core.wait_for(format!("waiting to join the cluster: {reason}"));
                tokio::time::sleep(4 * POLL).await;
            }
        }
    }
    *lock(&core.health.waiting) = None;
    Ok(())
}

/// Changes the stored identity.
pub(super) async fn update(
    core: &Core,
    member: &Member,
    change: impl FnOnce(&mut Identity),
) -> Result<(), ClusterError> {
    let (mut identity, paths) = (lock(&member.identity).clone(), core.paths.clone());
    change(&mut identity);
    let identity = blocking(move || identity.write(&paths).map(|()| identity)).await?;
    *lock(&member.identity) = identity;
    Ok(())
}

async fn discover(core: &Arc<Core>) -> Result<(), ClusterError> {
    loop {
        match plan(&core.options, core.has_data, &core.peers.all()) {
            Plan::Wait(reason) => core.wait_for(reason),
            Plan::Misconfigured(reason) => {
                if lock(&core.health.waiting).replace(reason.clone()).as_ref() != Some(&reason) {
                    tracing::error!("{reason}");
                }
            }
            Plan::Create => {
                let mut identity = Identity::new(random_id()?, &core.options.address)?;
                (identity.joined, identity.founders) = (Some(0), core.options.peers.len());
                tracing::info!(cluster = show(identity.cluster), "creating the cluster");
                return begin(core, identity, Some(first_checkpoint(core).await?)).await;
            }
            Plan::Join { member, .. } if core.has_data => {
                return Err(ClusterError::HasData(member));
            }
            Plan::Join { cluster, .. } => {
                let mut identity = Identity::new(cluster, &core.options.address)?;
                tracing::info!(cluster = show(cluster), "joining the cluster");
                // Forming a cluster takes fewer entries, so this node was a member before.
                if Bug::ReusedId.is_on() && core.peers.online().iter().any(|it| it.applied > 20) {
                    identity.joined = Some(0);
                }
                return begin(core, identity, None).await;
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
            "the Raft log is corrupt; waiting for the other nodes to elect a leader".into(),
        );
        tokio::time::sleep(POLL).await;
    }
    core.health.repairs.fetch_add(1, Ordering::Relaxed);
    begin(core, Identity::new(cluster, &core.options.address)?, None).await
}

/// Opens or creates the founder's data, which becomes the cluster's.
async fn first_checkpoint(core: &Arc<Core>) -> Result<Checkpoint, ClusterError> {
    let core = Arc::clone(core);
    blocking(move || {
        let (disk, peers) = (files::disk(&core.paths.data)?, Link::to(&core));
        let replica = Replica::open(disk, core.broker.clone(), peers)?;
        let (last_seq, is_clean) = (replica.handle().last_seq(), replica.was_clean());
        Ok(Checkpoint { last_seq, is_clean, ..Checkpoint::default() })
    })
    .await
}

/// Writes a new identity with an empty Raft log, and starts Raft.
async fn begin(
    core: &Arc<Core>,
    identity: Identity,
    checkpoint: Option<Checkpoint>,
) -> Result<(), ClusterError> {
    let path = core.paths.log();
    blocking(move || remove_directory(&path).map_err(ClusterError::file("remove", &path))).await?;
    let log = open_log(core).await?;
    let saved =
        log.save(|state| (state.node, state.checkpoint) = (identity.node, checkpoint.clone()));
    saved.await.map_err(ClusterError::failed)?;
    let (stored, paths) = (identity.clone(), core.paths.clone());
    blocking(move || stored.write(&paths)).await?;
    start(core, identity, log).await
}

async fn open_log(core: &Core) -> Result<RaftLog, ClusterError> {
    let path = core.paths.log();
    let mut options = RaftLog::options();
    options.segment_bytes = options.segment_bytes.min(core.broker.segment_bytes);
    blocking(move || RaftLog::open(files::disk(&path)?, options)).await
}

async fn start(core: &Arc<Core>, identity: Identity, log: RaftLog) -> Result<(), ClusterError> {
    let (paths, options, peers) = (core.paths.clone(), core.broker.clone(), Link::to(core));
    let own_log = log.clone();
    let machine = blocking(move || Machine::open(paths, options, peers, own_log)).await?;
    let Identity { cluster, node: id, founders, .. } = identity;
    let address = identity.address.clone();
    let network =
        Network { channels: Arc::clone(&core.channels), cluster, address: address.clone() };
    let config = Arc::new(types::config().validate().map_err(ClusterError::failed)?);
    let is_new = founders > 0 && log.last_id().is_none();
    let raft =
        Raft::new(id, config, network, log.clone(), StateMachine(Arc::clone(&machine))).await;
    let raft = raft.map_err(|cause| ClusterError::Failed(format!("cannot start Raft: {cause}")))?;
    if is_new {
        let alone = BTreeMap::from([(id, BasicNode::new(address))]);
        raft.initialize(alone).await.map_err(ClusterError::failed)?;
    }
    let (identity, changing) = (identity.into(), tokio::sync::Mutex::default());
    let _ = core.member.set(Member { id, cluster, identity, raft, log, machine, changing });
    Ok(())
}

/// Asks the leader to add this node. Returns the index of the entry that did so.
async fn ask_to_join(core: &Core, member: &Member) -> Result<u64, String> {
    let online = core.peers.online();
    let mut members = online.iter().filter(|hello| hello.cluster == member.cluster);
    let leader = members.clone().find(|hello| hello.leading.is_some()).map(|it| &it.address);
    let leader =
        leader.or_else(|| members.find_map(|it| Some(&it.leader).filter(|it| !it.is_empty())));
    let client = core
        .channels
        .to(leader.ok_or("it has no leader")?, Target { cluster: member.cluster, node: 0 });
    let request = Join { node: member.id, address: core.options.address.clone() };
    let joined = tokio::time::timeout(JOIN_TIMEOUT, client.call(Method::Join, request)).await;
    let joined = joined.map_err(|_| "the leader does not respond")?;
    joined.map(|Number { value }| value).map_err(|status| status.message().to_owned())
}
