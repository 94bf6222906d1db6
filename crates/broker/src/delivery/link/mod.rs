//! The home's end of a link, which drives a session on the leader of another shard.
//!
//! A link opens in the background, and buffers its requests meanwhile. The other end
//! (`cluster/link/`) handles them in order. A link never reconnects: when it breaks, its requests
//! have unknown outcomes, so it closes the session of its client.
//!
//! - `frame.rs` has the frames, and `hello.rs` the first of them.
//! - `call.rs` defines remote methods.
//! - `events.rs` passes deliveries and notifications on to the client's outbox.

mod call;
mod events;
pub(crate) mod frame;
mod hello;

pub(crate) use call::{Handler, Reply, Request, calls, decode, decode_reply, encode};
pub(crate) use hello::{Hello, Permissions};

use crate::clock::Clocks;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::{LiveFormat, Tag};
use crate::error::Refused;
use crate::options::partition::Partition;
use bytes::Bytes;
use courant_engine::Refusal;
use frame::{Reader, Writer, put_field, request};
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The interval in which at most one client of an unavailable shard is logged.
const LOG_INTERVAL_MS: u64 = 10_000;

/// How the session at the other end of a link ends. These match the methods of `Session`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Close = 0,
    CloseLost = 1,
    Leave = 2,
    /// The other end treats this like a broken link.
    Interrupted = 3,
}

/// A session on another shard. Dropping the link closes it.
pub(crate) struct Link(Arc<Shared>);

/// The state that a link shares with its task.
struct Shared {
    shard: u16,
    /// The outbox of the client, if the link has one.
    outbox: Option<Arc<Outbox>>,
    writer: Writer,
    state: Mutex<State>,
    /// Notified of each reply, and when the link has broken.
    news: Notify,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// The requests that are being waited for, and the replies that have arrived.
    replies: Vec<(u64, Option<Bytes>)>,
    /// The formats of the client's live subscriptions.
    formats: HashMap<Tag, Arc<dyn LiveFormat>>,
    is_ended: bool,
    failure: Option<Refusal>,
}

impl Link {
    /// Opens a link without a client. This can be called on any thread.
    pub(crate) fn open(partition: &Partition, shard: u16, hello: Hello) -> Self {
        Self::open_for(partition, shard, hello, None)
    }

    /// Opens a link whose deliveries and failure go to `outbox`.
    #[expect(clippy::needless_pass_by_value, reason = "callers build it for this link")]
    pub(crate) fn open_for(
        partition: &Partition,
        shard: u16,
        hello: Hello,
        outbox: Option<Arc<Outbox>>,
    ) -> Self {
        let (writer, state, news) = Default::default();
        let shared = Arc::new(Shared { shard, outbox, writer, state, news });
        shared.writer.frame(request::HELLO, |out| out.extend(encode(&hello).unwrap_or_default()));
        let (shards, running) = (Arc::clone(&partition.shards), Running(Arc::clone(&shared)));
        partition.runtime.spawn(async move {
            let shared = &running.0;
            match shards.connect(shard).await {
                Ok(tunnel) => {
                    let events = events::run(shared, Reader::new(tunnel.responses));
                    let requests = async {
                        shared.writer.run(tunnel.requests).await;
                        std::future::pending::<()>().await;
                    };
                    tokio::select! { biased; () = requests => {}, () = events => {} }
                }
                Err(refused) => shared.fail_to_connect(refused),
            }
        });
        Self(shared)
    }

    /// Returns true if the link has failed or ended.
    pub(crate) fn is_broken(&self) -> bool {
        self.0.lock().failure.is_some()
    }

    /// Calls a method. The request is sent at once, and dropping the future cancels it.
    pub(crate) fn call<R: DeserializeOwned>(
        &self,
        request: Request<R>,
    ) -> impl Future<Output = Result<R, Refusal>> + Send + use<R> {
        let Request { name, arguments, .. } = request;
        let reply = self.call_encoded(name, arguments.as_deref());
        async move { decode_reply(&reply.await?) }
    }

    /// Like [`Self::call`], without decoding the reply. It takes the fields of a [`Request`].
    fn call_encoded(
        &self,
        name: &str,
        arguments: Option<&[u8]>,
    ) -> impl Future<Output = Result<Bytes, Refusal>> + Send + use<> {
        let pending = arguments.map(|arguments| self.start_call(name, arguments));
        async move {
            let pending = pending.ok_or(Refusal::NotSupported)?;
            pending.ready().await;
            pending.take().unwrap_or(Err(Refusal::LeaderChanged))
        }
    }

    /// Sends a call, whose encoded reply can be collected later.
    pub(crate) fn start_call(&self, name: &str, arguments: &[u8]) -> Pending {
        self.start(request::CALL, |out| {
            put_field(out, name.as_bytes());
            out.extend_from_slice(arguments);
        })
    }

    /// Calls a method without waiting for its result.
    pub(crate) fn notify<R>(&self, request: &Request<R>) {
        self.send(request::CALL, |out| {
            out.extend_from_slice(&0_u64.to_le_bytes());
            put_field(out, request.name.as_bytes());
            out.extend_from_slice(request.arguments.as_deref().unwrap_or_default());
        });
    }

    /// Sends a frame that has no reply.
    pub(crate) fn send(&self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
        self.0.writer.frame(kind, write);
    }

    /// Sends a frame that begins with a new ID, and expects a reply.
    pub(crate) fn start(&self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Pending {
        let id = self.0.next_id();
        self.0.lock().replies.push((id, None));
        self.send(kind, |out| {
            out.extend_from_slice(&id.to_le_bytes());
            write(out);
        });
        Pending { shared: Arc::clone(&self.0), id, is_call: kind == request::CALL }
    }

    /// Asks the other end to report when it has handled all requests so far, and, with `is_synced`,
    /// committed their acks. Returns the ID of that report.
    pub(crate) fn barrier(&self, is_synced: bool) -> u64 {
        let id = self.0.next_id();
        self.send(request::BARRIER, |out| {
            out.extend_from_slice(&id.to_le_bytes());
            out.push(is_synced.into());
        });
        id
    }

    /// Sets or removes the format of a live subscription.
    pub(crate) fn set_format(&self, tag: Tag, format: Option<Arc<dyn LiveFormat>>) {
        let formats = &mut self.0.lock().formats;
        drop(match format {
            Some(format) => formats.insert(tag, format),
            None => formats.remove(&tag),
        });
    }

    /// Ends the session at the other end, after all earlier requests.
    pub(crate) fn end(&self, ending: Ending) {
        if !std::mem::replace(&mut self.0.lock().is_ended, true) {
            self.send(request::END, |out| out.push(ending as u8));
            self.0.writer.close();
        }
    }

    /// Waits until the link has failed, or the other end has closed after [`Self::end`].
    pub(crate) async fn ended(&self) {
        self.0.wait_until(|state| state.failure.is_some()).await;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.end(Ending::Close);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_id(&self) -> u64 {
        let mut state = self.lock();
        state.last_id += 1;
        state.last_id
    }

    async fn wait_until(&self, is_done: impl Fn(&State) -> bool) {
        loop {
            let news = self.news.notified();
            if is_done(&self.lock()) {
                return;
            }
            news.await;
        }
    }

    /// Breaks a link that has found no leader. Not every protocol passes the message to its client,
    /// so it is also logged.
    fn fail_to_connect(&self, Refused { refusal, sentence }: Refused) {
        static LOGGED: AtomicU64 = AtomicU64::new(0);
        if self.outbox.is_some() {
            let interval = (Clocks::of_machine().wall_ms)() / LOG_INTERVAL_MS;
            if LOGGED.swap(interval, Ordering::Relaxed) != interval {
                let (shard, cause) = (self.shard, sentence.as_str());
                tracing::warn!(shard, cause, "a client's request needs an unavailable shard");
            }
        }
        self.fail_with(refusal, Some(sentence), false);
    }

    /// Breaks the link, and closes the client's session unless that has ended the link.
    fn fail(&self, refusal: Refusal, is_by_admin: bool) {
        self.fail_with(refusal, None, is_by_admin);
    }

    fn fail_with(&self, refusal: Refusal, mut sentence: Option<String>, is_by_admin: bool) {
        let mut state = self.lock();
        if state.failure.is_some() {
            return;
        }
        let refusal = match refusal {
            Refusal::Closing => Refusal::LeaderChanged,
            // The home has the namespace, so its creation is waiting for an unavailable shard.
            Refusal::NoSuchNamespace if self.outbox.is_some() => {
                sentence = Some(format!(
                    "the namespace does not exist on shard {} yet; check courant cluster status, \
                     and declare the namespace again",
                    self.shard
                ));
                Refusal::NoLeader
            }
            refusal => refusal,
        };
        state.failure = Some(refusal);
        let outbox = self.outbox.as_ref().filter(|_| !state.is_ended);
        drop(state);
        self.writer.close();
        if let Some(outbox) = outbox {
            if is_by_admin {
                outbox.close_by_admin();
            } else if let Some(sentence) = sentence {
                outbox.close_because(Refused { refusal, sentence });
            } else {
                outbox.close(refusal);
            }
            outbox.flush();
        }
        self.news.notify_waiters();
    }
}

/// Breaks the link when its task ends in any way.
struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fail(Refusal::LeaderChanged, false);
    }
}

/// A request that has been sent.
pub(crate) struct Pending {
    shared: Arc<Shared>,
    id: u64,
    is_call: bool,
}

impl Pending {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Waits until [`Self::take`] has a result.
    pub(crate) async fn ready(&self) {
        let is_open = |state: &State| state.replies.iter().any(|it| *it == (self.id, None));
        self.shared.wait_until(|state| state.failure.is_some() || !is_open(state)).await;
    }

    /// Returns the reply or the link's failure, or `None` if there is neither yet.
    pub(crate) fn take(&self) -> Option<Result<Bytes, Refusal>> {
        let state = self.shared.lock();
        let found = state.replies.iter().find(|(id, _)| *id == self.id);
        found.and_then(|(_, reply)| reply.clone()).map(Ok).or(state.failure.map(Err))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        let at = state.replies.iter().position(|(id, _)| *id == self.id);
        let is_open = at.is_some_and(|at| state.replies.swap_remove(at).1.is_none());
        drop(state);
        if is_open && self.is_call {
            let id = self.id.to_le_bytes();
            self.shared.writer.frame(request::CANCEL, |out| out.extend_from_slice(&id));
        }
    }
}
