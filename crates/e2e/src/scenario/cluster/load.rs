//! The clients that run during the faults: one publisher for each protocol, and one consumer.
//!
//! Each client has one operation in flight and pauses after it, so the load is light. After any
//! failure, a client connects to another node at once.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use anyhow::Result;

use super::history::{History, Outcome, Source, body};
use super::publisher::{PATIENCE, Protocol, Publisher, TOPIC};
use super::session::Session;
use crate::broker::site::Addresses;
use crate::client::Message;
use crate::random::Random;

/// The queue that is consumed during the faults.
pub(super) const LIVE: &str = "live";
/// The queue that is consumed only at the end.
pub(super) const KEPT: &str = "kept";
/// The name of the schedule, and of the queue that it publishes to.
pub(super) const TICKS: &str = "ticks";

const PUBLISH_PAUSE: Duration = Duration::from_millis(50);
const CONSUME_PAUSE: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

/// Declares the topic, its queues, and a schedule that runs every second.
///
/// The kept messages expire after six hours, so a day of clock skew must not affect them.
pub(super) fn declare(session: &mut Session) -> Result<()> {
    for command in [
        format!("DECLARE topic:{TOPIC}"),
        format!("DECLARE queue:{LIVE}"),
        format!("DECLARE queue:{KEPT} message_ttl:21600000"),
        format!("DECLARE queue:{TICKS}"),
        format!("BIND exchange:{TOPIC} queue:{LIVE}"),
        format!("BIND exchange:{TOPIC} queue:{KEPT}"),
        format!("DECLARE schedule:{TICKS} cron:*%20*%20*%20*%20*%20* to:queue:{TICKS} missed:all"),
    ] {
        session.call(&command)?;
    }
    Ok(())
}

#[derive(Debug)]
struct Shared {
    nodes: Vec<Addresses>,
    history: Mutex<History>,
    /// One bit for each node that clients may use.
    allowed: AtomicU32,
    is_stopped: AtomicBool,
}

/// The running clients. They stop when this is dropped.
#[derive(Debug)]
pub(super) struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Prepares the clients without starting them.
    pub(super) fn new(nodes: Vec<Addresses>) -> Self {
        let (allowed, is_stopped) = (AtomicU32::new(u32::MAX), AtomicBool::new(false));
        let shared = Arc::new(Shared { nodes, history: Mutex::default(), allowed, is_stopped });
        Self { shared, threads: Vec::new() }
    }

    pub(super) fn start(&mut self, seed: u64) {
        for (index, protocol) in (1..).zip(Protocol::ALL) {
            let (shared, random) = (Arc::clone(&self.shared), Random::part(seed, index));
            self.threads.push(std::thread::spawn(move || shared.publish(protocol, random)));
        }
        let (shared, random) = (Arc::clone(&self.shared), Random::part(seed, 0));
        self.threads.push(std::thread::spawn(move || shared.consume(random)));
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.shared.history()
    }

    /// Records deliveries.
    pub(super) fn received(&self, source: Source, messages: &[Message]) {
        self.shared.received(source, messages);
    }

    /// Moves all clients to these nodes.
    pub(super) fn use_only(&self, nodes: &[usize]) {
        let bits = nodes.iter().fold(0_u32, |bits, node| bits | (1_u32 << *node));
        self.shared.allowed.store(bits, Ordering::SeqCst);
    }

    pub(super) fn use_all(&self) {
        self.shared.allowed.store(u32::MAX, Ordering::SeqCst);
    }

    pub(super) fn stop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn received(&self, source: Source, messages: &[Message]) {
        let mut history = self.history();
        for message in messages {
            let id = message.handle.map_or(0, |handle| handle.id.seq);
            history.received(source, id, &message.body);
        }
    }

    fn may_use(&self, node: usize) -> bool {
        let is_allowed = self.allowed.load(Ordering::SeqCst) & (1 << node) != 0;
        is_allowed && !self.is_stopped.load(Ordering::SeqCst)
    }

    /// Calls `work` with one node after another, until the load stops.
    fn visit(&self, mut random: Random, mut work: impl FnMut(usize) -> Result<()>) {
        let mut node = random.index(self.nodes.len());
        while !self.is_stopped.load(Ordering::SeqCst) {
            if self.may_use(node) {
                let _ = work(node);
                sleep(RECONNECT_PAUSE);
            }
            node = (node + 1 + random.index(self.nodes.len() - 1)) % self.nodes.len();
        }
    }

    fn publish(&self, protocol: Protocol, random: Random) {
        self.visit(random, |node| {
            let mut publisher = Publisher::connect(protocol, &self.nodes[node])?;
            while self.may_use(node) {
                let operation = self.history().begin(protocol.name(), protocol.parts());
                let bodies: Vec<_> = (0..protocol.parts()).map(|it| body(operation, it)).collect();
                let outcome = publisher.publish(&bodies);
                self.history().end(operation, outcome);
                if outcome != Outcome::Confirmed {
                    break;
                }
                sleep(PUBLISH_PAUSE);
            }
            Ok(())
        });
    }

    fn consume(&self, random: Random) {
        self.visit(random, |node| {
            let mut session = Session::open(self.nodes[node].native, PATIENCE)?;
            while self.may_use(node) {
                let messages = session.get(LIVE, 256)?;
                self.received(Source::Live, &messages);
                // The delay lets faults find unacked messages.
                sleep(CONSUME_PAUSE);
                session.ack(&messages)?;
                for message in &messages {
                    self.history().acked(&message.body);
                }
            }
            Ok(())
        });
    }
}
