//! A machine with lasting disks, on which a standalone broker or a cluster node runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use courant::cluster::Tunnel;
use courant::tasks::blocking;
use courant::{Access, Broker};
use courant_protocols::cluster::PipedListeners;
use courant_storage::Disk;
use courant_storage::sim::SimDisk;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::disk::{Directory, Volume};
use super::node::Node;
use super::{GRACE, World};
use crate::host::{Machine, Process, below};
use crate::rules::Rule;
use crate::trace;

/// How long a stopping standalone broker waits for its consumers.
const DRAIN: Duration = Duration::from_secs(3);

pub(super) struct Server {
    pub(super) name: String,
    pub(super) machine: &'static Machine,
    pub(super) volume: Volume,
    /// One for each shard.
    disks: Vec<SimDisk>,
    /// The number of faults that cut the machine off from the other nodes.
    pub(super) isolations: AtomicU32,
    /// Whether the machine has no power, so that it does not even refuse connections.
    pub(super) is_off: AtomicBool,
    pub(super) running: Mutex<Option<Running>>,
    listeners: Mutex<Option<PipedListeners>>,
}

/// The current process of a server.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) process: &'static Process,
    pub(super) node: Option<&'static Node>,
    pub(super) standalone: Option<Broker>,
    /// Set to ask for a clean stop.
    pub(super) stop: watch::Sender<bool>,
}

impl Server {
    pub(super) fn new(name: String, shards: u16) -> Self {
        let disks = (0..shards.max(1)).map(|_| SimDisk::new()).collect();
        let (volume, isolations, is_off, running, listeners) = Default::default();
        let machine = Machine::new();
        Self { name, machine, volume, disks, isolations, is_off, running, listeners }
    }

    pub(super) fn mount(&'static self, shard: u16) -> Arc<dyn Disk> {
        Arc::new(Directory(self.disks[usize::from(shard)].mount(), &self.volume))
    }

    pub(super) fn process(&self) -> Option<&'static Process> {
        self.running.lock().as_ref().map(|it| it.process)
    }

    /// Starts the process of the server with this index.
    pub(super) fn start(&'static self, world: &'static World, index: usize) {
        let process = Process::start(&self.name, self.machine, world.timing.jitter);
        self.is_off.store(false, Relaxed);
        let (stop, mut stopped) = watch::channel(false);
        *self.running.lock() = Some(Running { process, node: None, standalone: None, stop });
        process.spawn(async move {
            let stopped = async { drop(stopped.wait_for(|it| *it).await) };
            if world.shards == 0 {
                self.run_standalone(world, stopped).await;
            } else {
                let node = blocking(move || Node::new(world, index)).await;
                self.running.lock().iter_mut().for_each(|it| it.node = Some(node));
                node.run(stopped).await;
            }
            world.kill(index, false);
        });
    }

    async fn run_standalone(&'static self, world: &World, stop: impl Future<Output = ()>) {
        let fail = |error: &dyn std::fmt::Display| -> ! {
            trace::fail(Rule::Safety, &format!("{} has failed: {error}", self.name))
        };
        let options = world.options();
        let opened = blocking(move || Broker::open_disk(self.mount(0), options)).await;
        let broker = opened.unwrap_or_else(|error| fail(&error));
        broker.set_access(Access::default());
        let listeners = PipedListeners::standalone(&broker).await;
        self.set_listeners(listeners.expect("the default options are valid"));
        self.running.lock().iter_mut().for_each(|it| it.standalone = Some(broker.clone()));
        tokio::select! {
            () = stop => {}
            () = broker.failed() => fail(&"its broker has stopped"),
        }
        broker.finish_deliveries(DRAIN).await;
        self.stop_listeners(GRACE).await;
        broker.close().await.unwrap_or_else(|error| fail(&error));
    }

    pub(super) fn set_listeners(&self, listeners: PipedListeners) {
        *self.listeners.lock() = Some(listeners);
    }

    pub(super) async fn stop_listeners(&self, grace: Duration) {
        let listeners = self.listeners.lock().take();
        if let Some(listeners) = listeners {
            listeners.stop(grace).await;
        }
    }

    /// Ends the process without running any of its code. A power cut also loses unsynced data.
    pub(super) fn kill(&self, is_power_cut: bool) {
        self.process().inspect(|it| it.kill());
        self.is_off.store(is_power_cut, Relaxed);
        std::mem::forget((self.running.lock().take(), self.listeners.lock().take()));
        for disk in &self.disks {
            if is_power_cut { disk.crash(below(u64::MAX)) } else { disk.kill() }
        }
    }

    /// Accepts a client, unless the process is not listening.
    pub(super) fn accept(&self, protocol: &str) -> Option<(Tunnel, &'static Process)> {
        let process = self.process()?;
        process.enter(|| Some((self.listeners.lock().as_ref()?.connect(protocol)?, process)))
    }
}
