//! The clients that run during the faults: one publisher for each protocol, and one consumer, which
//! alternates between the text protocol and HTTP.
//!
//! Each client has one operation in flight and pauses after it, so the load is light. After any
//! failure, a client connects to another node at once. A publisher picks a random route for each
//! operation, so its connection uses all shards.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::history::{History, Outcome, Source, body};
use super::layout::Layout;
use super::publisher::{PATIENCE, Protocol, Publisher};
use super::session::{Session, with_session};
use crate::broker::site::{ADMIN, Addresses};
use crate::client::Message;
use crate::http::Http;
use crate::random::Random;

const PUBLISH_PAUSE: Duration = Duration::from_millis(50);
const CONSUME_PAUSE: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Shared {
    nodes: Vec<Addresses>,
    layout: Layout,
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
    pub(super) fn new(nodes: Vec<Addresses>, shards: u16) -> Self {
        let (allowed, is_stopped) = (AtomicU32::new(u32::MAX), AtomicBool::new(false));
        let (layout, history) = (Layout::new(shards), Mutex::default());
        let shared = Arc::new(Shared { nodes, layout, history, allowed, is_stopped });
        Self { shared, threads: Vec::new() }
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.shared.layout
    }

    /// Declares the topics, queues and schedules.
    pub(super) fn declare(&self) -> Result<()> {
        for commands in self.layout().declarations().chunks(10) {
            with_session(&self.shared.nodes, |session| {
                Ok(commands.iter().try_for_each(|command| session.call(command).map(drop))?)
            })?;
        }
        Ok(())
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

    /// Returns the time by which every shard had confirmed an operation sent after `since`, once
    /// that has happened and there are `count` such confirms.
    pub(super) fn resumed(&self, since: Instant, count: usize) -> Option<Instant> {
        let history = self.history();
        let is_enough = history.answers(since, Outcome::Confirmed).len() >= count;
        history.confirmed_by(since, self.layout().all_shards()).filter(|_| is_enough)
    }

    /// Records deliveries from a queue of the route with this index.
    pub(super) fn received(&self, source: Source, route: usize, messages: &[Message]) {
        self.shared.received(source, route, messages);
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

    fn received(&self, source: Source, route: usize, messages: &[Message]) {
        let mut history = self.history();
        for message in messages {
            let id = message.handle.map_or(0, |handle| handle.id.seq);
            history.check_route(route, &message.body);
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

    fn publish(&self, protocol: Protocol, mut random: Random) {
        let mut choices = Random::new(random.number());
        let mut routes: Vec<_> = self.layout.routes.iter().enumerate().collect();
        routes.retain(|(_, route)| protocol.parts() == 1 || !route.is_split());
        self.visit(random, |node| {
            let mut publisher = Publisher::connect(protocol, &self.nodes[node])?;
            while self.may_use(node) {
                let (index, route) = routes[choices.index(routes.len())];
                let operation = self.history().begin(protocol.name(), protocol.parts());
                self.history().set_route(operation, index, route.shards);
                let bodies: Vec<_> = (0..protocol.parts()).map(|it| body(operation, it)).collect();
                let outcome = publisher.publish(route, &bodies);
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
            let mut http = self.nodes[node].http(ADMIN)?;
            http.set_timeout(PATIENCE)?;
            while self.may_use(node) {
                let mut messages = Vec::new();
                for (index, route) in self.layout.routes.iter().enumerate() {
                    let more = session.get(&route.live, 256)?;
                    self.received(Source::Live, index, &more);
                    messages.extend(more);
                }
                // The delay lets faults find unacked messages.
                sleep(CONSUME_PAUSE);
                session.ack(&messages)?;
                for message in &messages {
                    self.history().acked(&message.body);
                }
                self.claim(&mut http)?;
            }
            Ok(())
        });
    }

    /// Claims and acks some messages of each route.
    fn claim(&self, http: &mut Http) -> Result<()> {
        for (index, route) in self.layout.routes.iter().enumerate() {
            let queue = format!("POST /v1/queues/{}", route.live.replace('/', "%2F"));
            let mut call = |action: &str, body: String| -> Result<Value> {
                let response = http.call(&format!("{queue}/{action}"), body)?;
                ensure!(response.status == 200, "{}", response.body);
                Ok(serde_json::from_str(&response.body)?)
            };
            let claimed = call("claim?lease=2s", String::new())?;
            let message = &claimed["messages"][0];
            let Some(body) = message["payload"].as_str().map(str::as_bytes) else { continue };
            self.history().check_route(index, body);
            self.history().received(Source::Live, 0, body);
            if call("settle", json!({"ack": [message["id"]]}).to_string())?["settled"] == 1 {
                self.history().acked(body);
            }
        }
        Ok(())
    }
}
