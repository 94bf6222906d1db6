//! A cluster in one process, without Raft. Its leader can change at any frame or log entry.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use courant::cluster::{
    Boxed, ClusterClock, Home, Homes, Missing, Partition, Peers, Proposer, Replica, Shards,
    SharedLayout, TransientQueues, Tunnel,
};
use courant::{Broker, Options, Refused};
use courant_storage::sim::SimDisk;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// The ways in which a term ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Nothing more is committed, sent or received.
    Crash,
    Transfer,
}

#[derive(Default)]
pub(super) struct Cluster {
    state: Mutex<State>,
    leader: watch::Sender<Option<Arc<Term>>>,
    /// Whether the node with this ID reaches no leader.
    is_cut_off: [AtomicBool; 2],
    supervisor: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct State {
    log: Vec<Bytes>,
    /// The coming faults, each with the number of steps before it.
    faults: VecDeque<(u64, Fault)>,
    steps: u64,
    is_stopping: bool,
}

struct Term {
    cluster: Weak<Cluster>,
    replica: Mutex<Replica>,
    end: watch::Sender<Option<Fault>>,
    served: watch::Sender<Option<(Broker, Arc<Homes>)>>,
}

impl Term {
    /// Counts a step, and runs `then` unless the leader has crashed.
    fn step(&self, then: impl FnOnce(&mut State)) -> bool {
        let Some(cluster) = self.cluster.upgrade() else { return false };
        let state = &mut *cluster.state.lock().unwrap();
        state.steps += 1;
        match state.faults.front_mut() {
            _ if self.has_crashed() => {}
            Some((0, fault)) => {
                self.end.send_replace(Some(*fault));
                state.faults.pop_front();
            }
            Some((steps, _)) => *steps -= 1,
            None => {}
        }
        (!self.has_crashed()).then(|| then(state)).is_some()
    }

    fn has_crashed(&self) -> bool {
        *self.end.borrow() == Some(Fault::Crash)
    }

    /// Passes bytes on, one frame per step.
    async fn carry(self: Arc<Self>, mut from: mpsc::Receiver<Bytes>, to: mpsc::Sender<Bytes>) {
        let (mut end, mut bytes) = (self.end.subscribe(), BytesMut::new());
        let size = |bytes: &[u8]| Some(5 + u32::from_le_bytes(*bytes.get(1..)?.first_chunk()?));
        let pass = async {
            while let Some(chunk) = from.recv().await {
                bytes.extend_from_slice(&chunk);
                while let Some(size) = size(&bytes).filter(|it| *it as usize <= bytes.len()) {
                    let frame = bytes.split_to(size as usize).freeze();
                    if !self.step(|_| {}) || to.send(frame).await.is_err() {
                        return;
                    }
                }
            }
        };
        tokio::select! {
            () = pass => {}
            () = async { drop(end.wait_for(|it| *it == Some(Fault::Crash)).await) } => {}
        }
    }
}

impl Proposer for Term {
    fn propose(&self, entry: Bytes) -> bool {
        // A leader can crash before its entry is committed, or before it learns of that.
        self.step(|state| state.log.push(entry.clone()))
            && self.step(|_| {})
            && self.replica.lock().unwrap().apply(&entry).is_ok()
    }
}

struct NoPeers;

impl Peers for NoPeers {
    fn read_body(&self, _: u64) -> Result<Vec<u8>, Missing> {
        Err(Missing::Everywhere)
    }

    fn note_repair(&self) {}

    fn report_corruption(&self, cause: &str) {
        panic!("{cause}");
    }

    fn is_disk_low(&self) -> bool {
        false
    }
}

struct Node(Arc<Cluster>, u64);

impl Shards for Node {
    fn connect(&self, _: u16) -> Boxed<'_, Result<Tunnel, Refused>> {
        unreachable!("a home uses only its stream")
    }

    fn connect_home(&self, _: u16) -> Boxed<'_, Result<Tunnel, Refused>> {
        Box::pin(async {
            // The second node is slower, so that the leader has to wait for it.
            tokio::time::sleep(Duration::from_millis(5 * self.1)).await;
            loop {
                let term = self.0.leader.borrow().clone().filter(|_| self.0.is_running(self.1));
                let served = term.as_ref().and_then(|it| it.served.borrow().clone());
                if let Some((term, (_, homes))) = term.zip(served) {
                    let (up, down, leader) = (mpsc::channel(4), mpsc::channel(4), homes.accept());
                    tokio::spawn(Arc::clone(&term).carry(up.1, leader.requests));
                    tokio::spawn(term.carry(leader.responses, down.0));
                    return Ok(Tunnel { requests: up.0, responses: down.1 });
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
    }

    fn node(&self) -> u64 {
        self.1
    }
}

impl Cluster {
    /// Starts a cluster, and the homes of its two nodes.
    pub(super) async fn start() -> (Arc<Self>, [Home; 2]) {
        let this = Arc::<Self>::default();
        *this.supervisor.lock().unwrap() = Some(tokio::spawn(Arc::clone(&this).lead()));
        let node = |id| Arc::new(Node(Arc::clone(&this), id));
        let partition = |id| Partition::of_home(SharedLayout::new(1), node(id));
        let home = |id| Home::start(Options::default(), TransientQueues::Replicated, partition(id));
        let homes = [0, 1].map(|id| home(id).unwrap());
        for home in &homes {
            assert_eq!(home.is_usable().await, Ok(true));
        }
        (this, homes)
    }

    /// Sets the coming faults, and returns the number of steps since the last call.
    pub(super) fn plan(&self, faults: &[(u64, Fault)]) -> u64 {
        let mut state = self.state.lock().unwrap();
        state.faults = faults.iter().copied().collect();
        std::mem::take(&mut state.steps)
    }

    pub(super) fn set_cut_off(&self, node: usize, is_cut_off: bool) {
        self.is_cut_off[node].store(is_cut_off, Ordering::SeqCst);
    }

    fn is_running(&self, node: u64) -> bool {
        !self.is_cut_off[usize::try_from(node).unwrap()].load(Ordering::SeqCst)
    }

    /// Returns the broker of the current term, if that has started and not ended.
    pub(super) fn broker(&self) -> Option<Broker> {
        let term = self.leader.borrow().clone().filter(|it| it.end.borrow().is_none())?;
        term.served.borrow().as_ref().map(|(broker, _)| broker.clone())
    }

    pub(super) async fn stop(&self) {
        self.state.lock().unwrap().is_stopping = true;
        self.leader.borrow().as_ref().map(|it| it.end.send_replace(Some(Fault::Crash)));
        let supervisor = self.supervisor.lock().unwrap().take();
        supervisor.unwrap().await.unwrap();
    }

    /// Runs one term after another, each on a new node that first applies the log.
    async fn lead(self: Arc<Self>) {
        let mut was_clean = true;
        loop {
            let (term, broker) = tokio::task::block_in_place(|| self.promote(was_clean));
            self.leader.send_replace(Some(Arc::clone(&term)));
            let is_stopping = self.state.lock().unwrap().is_stopping;
            was_clean = false;
            if let Some(broker) = broker {
                let (homes, mut end) = (Homes::new(broker.clone()), term.end.subscribe());
                term.served.send_replace(Some((broker.clone(), Arc::clone(&homes))));
                let mut crash = end.clone();
                let serve = async {
                    homes.resume(&|node| self.is_running(node)).await;
                    drop(end.wait_for(Option::is_some).await);
                };
                let is_crash = |it: &Option<Fault>| is_stopping || *it == Some(Fault::Crash);
                tokio::select! {
                    () = serve => {}
                    () = async { drop(crash.wait_for(is_crash).await) } => {}
                }
                term.served.send_replace(None);
                if !term.has_crashed() {
                    was_clean = broker.hand_over().await && !term.has_crashed();
                }
                let _ = broker.close().await;
            }
            if is_stopping {
                return drop(self.leader.send_replace(None));
            }
        }
    }

    fn promote(self: &Arc<Self>, was_clean: bool) -> (Arc<Term>, Option<Broker>) {
        let (disk, options) = (SimDisk::new().mount(), Options::default());
        let clock = Arc::new(ClusterClock::new(&options));
        let mut replica = Replica::open(disk, options, Arc::new(NoPeers)).unwrap();
        self.state.lock().unwrap().log.iter().for_each(|entry| replica.apply(entry).unwrap());
        let (cluster, replica, (end, served)) =
            (Arc::downgrade(self), Mutex::new(replica), Default::default());
        let term = Arc::new(Term { cluster, replica, end, served });
        let promotion = term.replica.lock().unwrap().promote(term.clone(), clock, was_clean);
        (term, promotion.unwrap().start().ok())
    }
}
