//! One run of a cluster node: its home, its listeners and its members, wired as in the server.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use courant::cluster::{
    Boxed, Cluster, ClusterClock, ClusterStatus, Frontend, Home, Layout, Logins, Origin, Partition,
    Route, SharedLayout, TransientQueues, Tunnel,
};
use courant::{Access, Broker, EngineTime, Refusal, Refused};
use courant_protocols::cluster::{Listeners, PipedListeners};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::links::Links;
use super::member::Member;
use super::{GRACE, NODES, Server, World};
use crate::host::{Process, below, now_ms, sleep_ms};

/// The largest difference between wall clocks that count as agreeing.
const SKEW_MS_MAX: u64 = 60_000;
/// The longest wait for transfers, and then for the jobs of the node's consumers.
const DRAIN: Duration = Duration::from_secs(3);

pub(super) struct Node {
    pub(super) world: &'static World,
    pub(super) index: usize,
    pub(super) process: &'static Process,
    pub(super) clock: Arc<ClusterClock>,
    layout: SharedLayout,
    members: OnceLock<Vec<Member>>,
    front: OnceLock<Front>,
    /// The process of each other node that has last responded, and the time of that.
    seen: Mutex<[(Option<u64>, u64); NODES]>,
    is_draining: AtomicBool,
    stepping_down: watch::Sender<bool>,
}

struct Front {
    logins: Arc<Logins>,
    home: Home,
    listeners: Listeners,
}

impl Node {
    /// Creates a node. Call it on a thread of its process.
    pub(super) fn new(world: &'static World, index: usize) -> &'static Self {
        let (members, front, is_draining, stepping_down) = Default::default();
        let node: &'static Self = Box::leak(Box::new(Self {
            world,
            index,
            process: Process::current(),
            clock: Arc::new(ClusterClock::new(&world.options())),
            layout: SharedLayout::new(world.shards),
            members,
            front,
            seen: Mutex::new([(None, now_ms()); NODES]),
            is_draining,
            stepping_down,
        }));
        node.members.get_or_init(|| (0..world.shards).map(|it| Member::new(node, it)).collect());
        let logins = Arc::new(Logins::start(node.partition(None)));
        logins.set_access(Access::default());
        let home = Home::start(world.options(), TransientQueues::Replicated, node.partition(None));
        let home = home.expect("a home needs only a runtime");
        logins.lend_to(home.broker());
        let mut listeners = Listeners::new(Arc::new(NoForwarding), Arc::clone(&logins));
        listeners.set_home(home.clone());
        node.front.get_or_init(|| Front { logins, home, listeners });
        node
    }

    /// Serves clients until `stop` is ready, and then stops as the server does on SIGTERM.
    pub(super) async fn run(&'static self, stop: impl Future<Output = ()>) {
        let listeners = PipedListeners::of_node(&self.front().listeners).await;
        self.server().set_listeners(listeners.expect("the default options are valid"));
        let members: Vec<_> =
            self.members().iter().map(|it| self.process.spawn(it.run())).collect();
        stop.await;
        self.is_draining.store(true, Relaxed);
        let _ = timeout(DRAIN, join_all(self.members().iter().map(|it| self.hand_over(it)))).await;
        let _ = timeout(DRAIN, self.drain()).await;
        let step_down = async {
            self.front().home.close().await;
            self.stepping_down.send_replace(true);
            let _ = timeout(DRAIN, join_all(members)).await;
        };
        tokio::join!(self.server().stop_listeners(GRACE), step_down);
    }

    async fn hand_over(&self, member: &Member) {
        let (broker, successor) = (member.serving.borrow().clone(), self.draw_successor());
        if successor.is_some() && broker.is_some_and(|it| it.prepare_hand_over()) {
            member.successor.send_replace(successor);
            drop(member.leading.subscribe().wait_for(Option::is_none).await);
        }
    }

    /// Waits until the node's own consumers hold no job.
    async fn drain(&self) {
        let unacked = |shard| {
            let (leader, broker) = self.world.leader(shard)?;
            let is_reached =
                leader.index == self.index || self.world.can_talk(self.index, leader.index);
            is_reached.then(|| leader.process.enter(|| broker.drain_step(Some(self.process.id))))
        };
        while (0..self.world.shards).filter_map(unacked).sum::<u64>() > 0 {
            sleep_ms(25).await;
        }
    }

    pub(super) fn server(&self) -> &'static Server {
        &self.world.servers[self.index]
    }

    pub(super) fn members(&self) -> &[Member] {
        self.members.get().expect("`new` has set the members")
    }

    pub(super) fn member(&self, shard: u16) -> &Member {
        &self.members()[usize::from(shard)]
    }

    fn front(&self) -> &Front {
        self.front.get().expect("`new` has set the front")
    }

    pub(super) fn home(&self) -> &Home {
        &self.front().home
    }

    /// Returns the way to the leaders, for the broker of a shard or else for the home.
    pub(super) fn partition(&'static self, shard: Option<u16>) -> Partition {
        let (layout, links) = (self.layout.clone(), Arc::new(Links(self)));
        match shard {
            Some(shard) => Partition::new(shard, layout, links),
            None => Partition::of_home(layout, links),
        }
    }

    pub(super) fn is_stepping_down(&self) -> bool {
        *self.stepping_down.borrow()
    }

    pub(super) async fn stepping_down(&self) {
        drop(self.stepping_down.subscribe().wait_for(|it| *it).await);
    }

    /// Returns how long no node has heard from a process, or `None` if it is known to have stopped.
    pub(super) fn silence(&self, process: u64) -> Option<Duration> {
        if process == self.process.id {
            return Some(Duration::ZERO);
        }
        let (seen, world) = (*self.seen.lock(), self.world);
        let wanted = seen.iter().any(|it| it.0 == Some(process)).then_some(process);
        let silence = |index: usize| {
            let node = world.nodes().find(|it| it.index == index);
            let is_stopping =
                world.can_talk(self.index, index) && node.is_some_and(Self::is_stepping_down);
            let is_relayed = node.is_some_and(|it| it.process.id == process)
                && (0..NODES).any(|it| world.can_talk(self.index, it) && world.can_talk(it, index));
            let ms = if is_relayed { 0 } else { now_ms() - seen[index].1 };
            (!is_stopping && !world.is_refused(self.index, index)).then_some(ms)
        };
        let others = (0..NODES).filter(|it| *it != self.index && seen[*it].0 == wanted);
        others.filter_map(silence).min().map(Duration::from_millis)
    }

    /// Returns another node that could lead.
    pub(super) fn draw_successor(&self) -> Option<usize> {
        let is_fit =
            |it: &&Self| self.world.can_talk(self.index, it.index) && !it.is_draining.load(Relaxed);
        let others: Vec<_> = self.world.nodes().filter(is_fit).map(|it| it.index).collect();
        others.get(usize::try_from(below(others.len() as u64)).ok()?).copied()
    }

    /// Exchanges greetings, from which a node learns who is online, and what their clocks show.
    pub(super) fn greet(&'static self) {
        for other in self.world.nodes().filter(|it| self.world.can_talk(self.index, it.index)) {
            self.seen.lock()[other.index] = (Some(other.process.id), now_ms());
            for leader in other.members().iter().filter(|it| it.serving.borrow().is_some()) {
                let Some(handle) = leader.handle.lock().clone() else { continue };
                let engine_ms = other.process.enter(|| handle.engine_ms());
                let own = self.member(leader.shard);
                self.process.enter(|| {
                    self.clock.note_shard(leader.shard, EngineTime(engine_ms), true);
                    let handle =
                        own.handle.lock().clone().filter(|_| own.leading.borrow().is_none());
                    handle.inspect(|it| it.adopt_time(engine_ms));
                });
            }
        }
        let all: Vec<_> = self.world.servers.iter().map(|it| it.machine.wall_ms()).collect();
        let is_agreed =
            |ms: &u64| all.iter().filter(|it| it.abs_diff(*ms) <= SKEW_MS_MAX).count() > 1;
        let agreed_ms = std::iter::once(all[self.index]).chain(all.iter().copied()).find(is_agreed);
        self.process.enter(|| self.clock.agree(agreed_ms));
    }
}

impl Frontend for Node {
    fn prepare(&self, _: u16, broker: &Broker) {
        self.front().logins.lend_to(broker);
    }

    fn start(&self, shard: u16, broker: Broker) -> Boxed<'_, ()> {
        Box::pin(self.front().listeners.start(shard, broker))
    }

    fn stop(&self, shard: u16) {
        self.front().listeners.stop(shard);
    }

    fn accept(&self, _: u16, _: Origin) -> Option<Tunnel> {
        None
    }
}

/// The listeners ask the cluster only for HTTP and for forwarded connections, which are not
/// simulated.
struct NoForwarding;

fn unsupported<T: Send + 'static>() -> Boxed<'static, Result<T, Refused>> {
    Box::pin(async { Err(Refusal::NotSupported.into()) })
}

impl Cluster for NoForwarding {
    fn shards(&self) -> u16 {
        unreachable!("only HTTP asks for the shards")
    }

    fn layout(&self) -> Boxed<'_, Result<Arc<Layout>, Refused>> {
        unsupported()
    }

    fn connect<'a>(&'a self, _: Option<u16>, _: &'a Origin) -> Boxed<'a, Result<Route, Refused>> {
        unsupported()
    }

    fn status(&self) -> ClusterStatus {
        unreachable!("only HTTP asks for the status")
    }

    fn unready(&self) -> Option<String> {
        None
    }

    fn failure(&self) -> Option<String> {
        None
    }

    fn lead<'a>(&'a self, _: &'a str) -> Boxed<'a, Result<(), Refused>> {
        unsupported()
    }

    fn remove<'a>(&'a self, _: &'a str) -> Boxed<'a, Result<(), Refused>> {
        unsupported()
    }

    fn add_shards(&self, _: u16) -> Boxed<'_, Result<(), Refused>> {
        unsupported()
    }
}
