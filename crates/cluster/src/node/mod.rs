//! A running node.
//!
//! [`Node`] starts and stops these tasks, which share one [`Core`](core::Core):
//!
//! | File | Task |
//! | --- | --- |
//! | `bootstrap.rs` | Creates or joins the cluster, and starts Raft |
//! | `watch.rs` | Follows Raft's state, greets the other nodes, and checks clocks and disks |
//! | `leader.rs` | Runs a broker during each leadership term |
//! | `members.rs` | Adds, promotes, replaces and removes members |
//! | `upkeep.rs` | Writes checkpoints and purges the Raft log |
//! | `repair.rs` | Fetches copies of the data and of single messages from other nodes |
//! | `service.rs` | Answers the RPCs of other nodes |
//!
//! `forward.rs` connects clients to the leader, and `status.rs` reports on the cluster.

mod bootstrap;
mod core;
mod forward;
mod leader;
mod members;
mod peers;
mod repair;
mod service;
mod status;
mod upkeep;
mod watch;

use self::core::Core;
use crate::error::ClusterError;
use crate::net::channel::{Channels, Runtimes};
use crate::net::server;
use crate::net::tls::Tls;
use crate::options::ClusterOptions;
use crate::sync::{blocking, lock};
use courant::Refused;
use courant::cluster::{Boxed, Cluster, ClusterStatus, Frontend, Origin, Route};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The longest wait for the transfer of leadership at shutdown.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(3);
/// The longest wait for each later step of the shutdown.
const STEP_TIME_MAX: Duration = Duration::from_secs(1);

/// A node of a cluster.
pub struct Node {
    core: Arc<Core>,
    leading: Option<JoinHandle<()>>,
    /// Dropping this ends the Raft thread.
    _thread: oneshot::Sender<()>,
}

impl Node {
    /// Opens the cluster port and, if it belongs to a member, the data directory. A node that is
    /// not a member yet changes nothing before [`Self::serve`]. Requires a tokio runtime.
    pub async fn start(
        options: ClusterOptions,
        data: &Path,
        broker: courant::Options,
    ) -> Result<Self, ClusterError> {
        let runtime =
            Builder::new_current_thread().enable_all().thread_name("courant-apply").build();
        let runtime = runtime.map_err(ClusterError::failed)?;
        let runtimes = Runtimes { raft: runtime.handle().clone(), clients: Handle::current() };
        let (thread, ended) = oneshot::channel();
        let run = move || {
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        };
        let builder = std::thread::Builder::new().name("courant-raft".to_owned());
        builder.spawn(run).map_err(ClusterError::failed)?;
        let (address, tls) =
            (options.listen, Tls::new(&options.secret).map_err(ClusterError::failed)?);
        let channels = Channels::new(tls.clone(), runtimes.clone());
        let core = Arc::new(Core::new(options, data, broker, runtimes.clone(), channels));
        let listener =
            server::bind(address).map_err(|cause| ClusterError::Listen { address, cause })?;
        let resumed = runtimes.raft.spawn(bootstrap::resume(Arc::clone(&core)));
        resumed.await.map_err(ClusterError::failed)??;
        let service = Arc::clone(&core) as Arc<dyn server::Service>;
        runtimes.raft.spawn(server::run(listener, tls, runtimes.clone(), service));
        Ok(Self { core, leading: None, _thread: thread })
    }

    /// Takes part in the cluster, and passes the broker of each leadership term to `frontend`.
    pub fn serve(&mut self, frontend: Arc<dyn Frontend>) {
        let core = &self.core;
        let _ = core.frontend.set(Arc::clone(&frontend));
        let raft = &core.runtimes.raft;
        core.spawn(raft, watch::run(Arc::clone(core)));
        core.spawn(raft, bootstrap::run(Arc::clone(core)));
        core.spawn(raft, members::run(Arc::clone(core)));
        core.spawn(raft, upkeep::run(Arc::clone(core)));
        core.spawn(raft, repair::run(Arc::clone(core)));
        let leading = leader::run(Arc::clone(core), frontend);
        self.leading = Some(core.spawn(&core.runtimes.clients, leading));
    }

    /// Returns the interface for the listeners.
    pub fn cluster(&self) -> Arc<dyn Cluster> {
        Arc::new(Interface(Arc::clone(&self.core)))
    }

    /// Sets a description of the users and roles, whose digest the nodes compare.
    pub fn set_users(&self, description: &str) {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, description.as_bytes());
        *lock(&self.core.users) = digest.as_ref().to_vec();
    }

    /// Waits until the node cannot continue, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.core.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await.map(|cause| cause.clone());
        failed.ok().flatten().unwrap_or_default()
    }

    /// Transfers the leadership if this node has it, and runs for no further term.
    pub async fn step_down(&mut self) {
        self.core.stopping.send_replace(true);
        if let Some(member) = self.core.member() {
            member.raft.runtime_config().elect(false);
        }
        if let Some(leading) = self.leading.take() {
            let _ = timeout(HANDOVER_TIME_MAX, leading).await;
        }
    }

    /// Leaves the cluster's work to the other nodes, and closes the data directory.
    pub async fn stop(mut self) {
        self.step_down().await;
        let Some(member) = self.core.member() else { return };
        let _ = timeout(STEP_TIME_MAX, member.raft.shutdown()).await;
        let _ = timeout(STEP_TIME_MAX, member.machine.checkpoint()).await;
        let (machine, log) = (Arc::clone(&member.machine), member.log.clone());
        blocking(move || {
            drop(machine.close());
            log.close();
        })
        .await;
    }
}

/// The node as the listeners see it.
struct Interface(Arc<Core>);

impl Cluster for Interface {
    fn connect<'a>(&'a self, origin: &'a Origin) -> Boxed<'a, Result<Route, Refused>> {
        Box::pin(forward::connect(&self.0, origin))
    }

    fn status(&self) -> ClusterStatus {
        status::report(&self.0)
    }

    fn unready(&self) -> Option<String> {
        status::unready(&self.0)
    }

    fn failure(&self) -> Option<String> {
        self.0.failure.borrow().clone()
    }

    fn lead<'a>(&'a self, node: &'a str) -> Boxed<'a, Result<(), Refused>> {
        Box::pin(members::request_lead(&self.0, node))
    }

    fn remove<'a>(&'a self, node: &'a str) -> Boxed<'a, Result<(), Refused>> {
        Box::pin(members::request_removal(&self.0, node))
    }
}
