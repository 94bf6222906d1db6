//! The model of the network: ordered streams with a random latency, which stall and break.
//!
//! As with gRPC, all streams between two nodes share a connection, which breaks when its pings
//! have not been answered for two to three seconds.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use courant::cluster::Tunnel;
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;

use crate::host::{below, now_ms, sleep_ms};

/// The chunks that wait at each end of a stream between nodes.
pub(super) const CHUNKS: usize = 4;
const PING_TIMEOUT_MS: u64 = 2_000;
const PING_INTERVAL_MS: u64 = 1_000;

/// The connection between two nodes.
#[derive(Debug, Default)]
pub(super) struct Connection {
    /// The number of faults that cut just this link.
    pub(super) cuts: AtomicU32,
    is_stalled: watch::Sender<bool>,
    /// The time at which a stalled connection breaks.
    breaks_at_ms: Mutex<Option<u64>>,
    breaks: watch::Sender<u64>,
}

impl Connection {
    /// Sets whether data can pass, and breaks the connection if it has not for too long.
    pub(super) fn update(&self, is_stalled: bool) {
        self.is_stalled.send_if_modified(|it| std::mem::replace(it, is_stalled) != is_stalled);
        let mut breaks_at_ms = self.breaks_at_ms.lock();
        if !is_stalled {
            *breaks_at_ms = None;
        } else if breaks_at_ms.take_if(|it| *it <= now_ms()).is_some() {
            self.reset();
        } else {
            breaks_at_ms
                .get_or_insert_with(|| now_ms() + PING_TIMEOUT_MS + below(PING_INTERVAL_MS));
        }
    }

    pub(super) fn reset(&self) {
        self.breaks.send_modify(|count| *count += 1);
    }

    /// Waits for the next break after this call.
    pub(super) fn broken(&self) -> impl Future<Output = ()> + use<> {
        let mut breaks = self.breaks.subscribe();
        async move { drop(breaks.changed().await) }
    }

    pub(super) async fn passable(&self) {
        drop(self.is_stalled.subscribe().wait_for(|it| !*it).await);
    }
}

/// The way from one end of a stream to the other.
#[derive(Clone, Copy)]
pub(super) struct Path {
    pub(super) latency_ms_max: u64,
    /// `None` for a client's stream.
    pub(super) connection: Option<&'static Connection>,
    /// While this is set, responses are lost.
    pub(super) loses_responses: Option<&'static AtomicBool>,
    /// The most chunks that wait at the near end.
    pub(super) chunks: usize,
}

/// The number of chunks that have been sent. Faults use it to strike between two of them.
static SENT: AtomicU64 = AtomicU64::new(0);

pub(super) fn sent_chunks() -> u64 {
    SENT.load(Relaxed)
}

impl Path {
    /// Returns the near end of a stream whose far end is `far`. It breaks when `broken` is ready.
    pub(super) fn extend(
        self,
        far: Tunnel,
        broken: impl Future<Output = ()> + Send + 'static,
    ) -> Tunnel {
        let ((requests, up), (down, responses)) = (channel(self.chunks), channel(self.chunks));
        tokio::spawn(async move {
            let upward = Self { loses_responses: None, ..self }.carry(up, far.requests);
            tokio::select! {
                biased;
                () = broken => {}
                _ = async { tokio::join!(upward, self.carry(far.responses, down)) } => {}
            }
        });
        Tunnel { requests, responses }
    }

    async fn carry(self, mut from: Receiver<Bytes>, to: Sender<Bytes>) {
        let mut has_lost = false;
        loop {
            let first = tokio::select! {
                biased;
                first = from.recv() => first,
                () = to.closed() => return,
            };
            self.travel().await;
            let Some(first) = first else { return };
            let mut bytes = Vec::from(first);
            while let Ok(more) = from.try_recv() {
                bytes.extend_from_slice(&more);
            }
            SENT.fetch_add(1, Relaxed);
            let mut rest = Bytes::from(bytes);
            while !rest.is_empty() {
                // A stream that has lost a part cannot deliver a later one.
                has_lost |= self.loses_responses.is_some_and(|it| it.load(Relaxed));
                let is_split = self.latency_ms_max > 0 && below(8) == 0;
                let count = if is_split { 1 + below(rest.len() as u64) } else { u64::MAX };
                let part = rest.split_to(rest.len().min(count.try_into().unwrap_or(usize::MAX)));
                if !has_lost && to.send(part).await.is_err() {
                    return;
                }
                if !rest.is_empty() {
                    self.travel().await;
                }
            }
        }
    }

    pub(super) async fn travel(self) {
        sleep_ms(below(self.latency_ms_max + 1)).await;
        if let Some(connection) = self.connection {
            connection.passable().await;
        }
    }
}
