//! Sends a follower's counts to the leader of a cluster, and its batches if it has no home.
//!
//! A frame is a kind, a 32-bit big-endian length and a payload: PUB commands, or the follower's
//! counts as JSON. The leader responds with one byte for each frame, once its messages are
//! committed, and ignores other kinds. A batch without a response is counted as dropped.

use super::counters::{Cause, Counters, Counts};
use super::publish::Publisher;
use super::receive::Batch;
use super::{PROTOCOL, Shared};
use crate::clock;
use axum::body::Bytes;
use courant::cluster::{Cluster, Origin, Route, Tunnel};
use courant::tasks;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

const COMMANDS: u8 = 1;
const COUNTS: u8 = 2;
const HEAD_BYTES: usize = 5;
/// No frame is larger.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// The most frames that wait for the leader's response.
const UNANSWERED_MAX: usize = 1024;
/// The most chunks of a tunnel that the leader publishes before it waits for their commit.
const CHUNKS_MAX: usize = 128;
/// The interval at which counts move to the leader.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// After a failed attempt to reach the leader, batches are dropped for this long.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The follower's side.
pub(super) struct Forwarder {
    cluster: Arc<dyn Cluster>,
    counters: Arc<Counters>,
    link: Option<Link>,
    report_at: Instant,
    connect_at: Instant,
}

struct Link {
    tunnel: Tunnel,
    counters: Arc<Counters>,
    /// The frames that the leader has not responded to.
    unanswered: VecDeque<Sent>,
}

enum Sent {
    Messages(u64),
    Counts(Counts),
}

impl Forwarder {
    pub(super) fn new(cluster: Arc<dyn Cluster>, shared: &Shared) -> Self {
        let (counters, now) = (Arc::clone(&shared.counters), clock::now());
        Self { cluster, counters, link: None, report_at: now, connect_at: now }
    }

    /// Returns false if the batch was not sent, because no other node is the leader.
    pub(super) async fn send(&mut self, batch: &Batch) -> bool {
        let link = self.send_frame(COMMANDS, &batch.commands).await;
        link.map(|link| link.unanswered.push_back(Sent::Messages(batch.messages))).is_some()
    }

    /// Waits until there is work besides batches, and returns true if it is time for
    /// [`Self::report`]. The future can be dropped without losing anything.
    pub(super) async fn is_report_due(this: Option<&mut Self>) -> bool {
        let Some(this) = this else { return std::future::pending().await };
        let is_open = tokio::select! {
            () = tokio::time::sleep_until(this.report_at) => return true,
            is_open = Link::next_response(this.link.as_mut()) => is_open,
        };
        if !is_open {
            this.link = None;
        }
        false
    }

    /// Closes the tunnel to the leader.
    pub(super) fn disconnect(&mut self) {
        self.link = None;
    }

    /// Moves this node's counts to the leader.
    pub(super) async fn report(&mut self) {
        if let Some(counts) = self.counters.take() {
            match self.send_frame(COUNTS, &serde_json::to_vec(&counts).unwrap_or_default()).await {
                Some(link) => link.unanswered.push_back(Sent::Counts(counts)),
                None => self.counters.add(counts),
            }
        }
        self.report_at = clock::ahead(REPORT_EVERY);
    }

    /// Returns the link on which the frame was sent.
    async fn send_frame(&mut self, kind: u8, payload: &[u8]) -> Option<&mut Link> {
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
        let frame = Bytes::from([&[kind][..], &length, payload].concat());
        if let Some(link) = &mut self.link
            && link.send(frame.clone()).await
        {
            return self.link.as_mut();
        }
        self.link = None;
        self.link = self.connect().await;
        let link = self.link.as_mut()?;
        link.send(frame).await.then_some(link)
    }

    async fn connect(&mut self) -> Option<Link> {
        if clock::now() < self.connect_at {
            return None;
        }
        let (protocol, source) = (PROTOCOL.to_owned(), Ipv4Addr::LOCALHOST.into());
        let origin = Origin { protocol, source, is_tls: false, certified: None };
        let Ok(Route::Remote(tunnel)) = self.cluster.connect(None, &origin).await else {
            self.connect_at = clock::ahead(RETRY_AFTER);
            return None;
        };
        Some(Link { tunnel, counters: Arc::clone(&self.counters), unanswered: VecDeque::new() })
    }
}

impl Link {
    /// Returns false if the tunnel has closed.
    async fn next_response(this: Option<&mut Self>) -> bool {
        let Some(this) = this else { return std::future::pending().await };
        let Some(bytes) = this.tunnel.responses.recv().await else { return false };
        this.unanswered.drain(..bytes.len().min(this.unanswered.len()));
        true
    }

    /// Reads responses while it waits, because the leader may be waiting to send them.
    async fn send(&mut self, frame: Bytes) -> bool {
        let requests = self.tunnel.requests.clone();
        loop {
            let has_room = self.unanswered.len() < UNANSWERED_MAX;
            tokio::select! {
                biased;
                is_open = Self::next_response(Some(self)) => if !is_open {
                    return false;
                },
                slot = requests.reserve(), if has_room => {
                    return slot.map(|slot| slot.send(frame)).is_ok();
                }
            }
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let detail = || "The previous leader may have published some of them.".to_owned();
        for sent in self.unanswered.drain(..) {
            match sent {
                Sent::Messages(count) => self.counters.dropped(Cause::NoLeader, count, detail),
                Sent::Counts(counts) => self.counters.add(counts),
            }
        }
    }
}

/// The leader's side. The tunnel closes when the leader's term ends.
pub(super) fn accept(shared: &Arc<Shared>) -> Option<Tunnel> {
    let mut brokers = shared.broker.subscribe();
    let (publisher, counters) = (Publisher::current(shared, true)?, Arc::clone(&shared.counters));
    let ((requests, incoming), (outgoing, responses)) =
        (mpsc::channel(CHUNKS_MAX), mpsc::channel(2));
    tasks::spawn(async move {
        tokio::select! {
            _ = brokers.changed() => {}
            () = serve(publisher, &counters, incoming, outgoing) => {}
        }
    });
    Some(Tunnel { requests, responses })
}

async fn serve(
    mut publisher: Publisher,
    counters: &Counters,
    mut incoming: mpsc::Receiver<Bytes>,
    outgoing: mpsc::Sender<Bytes>,
) {
    let (mut input, mut chunks) = (Vec::new(), Vec::new());
    while input.len() <= FRAME_BYTES_MAX && incoming.recv_many(&mut chunks, CHUNKS_MAX).await > 0 {
        for chunk in chunks.drain(..) {
            input.extend_from_slice(&chunk);
        }
        let (mut rest, mut kinds, mut counts) = (&input[..], Vec::new(), Vec::new());
        while let Some((kind, payload, after)) = split_frame(rest) {
            match kind {
                COMMANDS => publisher.publish(payload).await,
                COUNTS => counts.extend(serde_json::from_slice::<Counts>(payload)),
                _ => {}
            }
            kinds.push(kind);
            rest = after;
        }
        input.drain(..input.len() - rest.len());
        if !publisher.all_commits().await
            || !kinds.is_empty() && outgoing.send(Bytes::from(kinds)).await.is_err()
        {
            return;
        }
        for counts in counts {
            counters.add(counts);
        }
    }
}

fn split_frame(input: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[kind, length @ ..], rest) = input.split_first_chunk::<HEAD_BYTES>()?;
    let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(length) as usize)?;
    Some((kind, payload, rest))
}
