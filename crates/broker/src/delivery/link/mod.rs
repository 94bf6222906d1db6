//! The home's end of a link, which drives a session on the leader of another shard.
//!
//! A link opens in the background, and buffers its requests meanwhile. The other end
//! (`cluster/link/`) handles them in order. The link of a shard never reconnects: when it breaks,
//! its requests have unknown outcomes, so it closes the session of its client. The link of a node's
//! home continues at the next leader.
//!
//! - `frame.rs` has the frames, and `hello.rs` the first of them.
//! - `call.rs` sends calls, and `arguments.rs` encodes them.
//! - `events.rs` passes deliveries and notifications on to the client's outbox.
//! - `stream.rs` carries the links of a node's home, and `journal.rs` has the state of each.
//! - `line.rs` continues such a stream after a break.
//! - `roster.rs` lets a leader check that the homes are still there.
//! - `held.rs` holds the deliveries for which a client has no room.

pub(crate) mod arguments;
mod call;
mod events;
pub(crate) mod frame;
pub(crate) mod held;
mod hello;
pub(crate) mod journal;
pub(crate) mod line;
pub(crate) mod roster;
#[cfg(test)]
pub(crate) mod sample;
#[cfg(test)]
pub(crate) mod signature;
pub(crate) mod stream;

pub(crate) use call::{Repeats, Reply, Request, decode, decode_reply, encode};
pub(crate) use hello::{Hello, Permissions};

use crate::clock::Clocks;
use crate::delivery::joint::Part;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::{LiveFormat, Tag};
use crate::delivery::partition::Partition;
use crate::error::Refused;
use crate::platform::tasks;
use bytes::Bytes;
use courant_engine::{Handle, Refusal, Selector, Verdict};
use frame::{Reader, Writer, barrier, put, put_field, request};
use journal::{Journal, Retire};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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

/// What depends on a publish. See `session/local/output.rs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stake {
    /// Its connection has no earlier unacked delivery.
    #[default]
    Nothing = 0,
    /// It may be the output of a job. The client sees an error before it acks that job.
    Job = 1,
    /// Like `UnguardedJob`, from a subscriber that may only be sending unrelated messages.
    PossibleJob = 2,
    /// It may be the output of a job that the client acks without waiting for a confirm.
    UnguardedJob = 3,
}

impl Stake {
    pub(crate) fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Nothing,
            1 => Self::Job,
            2 => Self::PossibleJob,
            _ => Self::UnguardedJob,
        }
    }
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
    /// Set for the link of a node's home, which does not use its own writer.
    journal: Option<Box<Journal>>,
    held: Option<Box<held::Held>>,
    /// Whether the client is still in its handshake, which reports a failure itself.
    is_quiet: bool,
    /// The stake that the other end has been told.
    stake: Stake,
    job_queues: Vec<Box<[u8]>>,
    /// The ID in the last `BLOCKED` event, unless the journal keeps it.
    blocked: u64,
    is_ended: bool,
    /// Whether the session has ended with [`Ending::Leave`], so that its link may stay for long.
    has_left: bool,
    failure: Option<Refusal>,
}

impl State {
    /// Returns true if a request is still on its way, or its reply has not been taken.
    fn is_waiting(&self) -> bool {
        let journal = self.journal.as_ref().filter(|_| self.failure.is_none() && !self.is_ended);
        journal.is_some_and(|it| it.has_requests() || !self.replies.is_empty())
    }
}

impl Link {
    /// Opens a link whose deliveries and failure go to `outbox`. This can be called on any thread.
    pub(crate) fn open(
        partition: &Partition,
        shard: u16,
        hello: &Hello,
        outbox: Option<Arc<Outbox>>,
    ) -> Self {
        let shared = Shared::new(shard, outbox);
        shared.writer.frame(request::HELLO, |out| out.extend(encode(hello).unwrap_or_default()));
        let (shards, running) = (Arc::clone(&partition.shards), Running(Arc::clone(&shared)));
        tasks::spawn_on(&partition.runtime, async move {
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
        self.0.state.lock().failure.is_some()
    }

    /// Returns true if the shard has no leader, but the session needs nothing from it. Operations
    /// on all links skip such a link, so that a stopped shard does not delay them.
    pub(crate) fn is_dormant(&self) -> bool {
        self.0.is_dormant()
    }

    /// Applies the session's settings, without waiting.
    pub(crate) fn configure(&self, request: &Request<()>) {
        if self.0.with_journal(|journal| journal.configure(request.clone())).is_none() {
            self.notify(request);
        }
    }

    /// Returns true if the link of a node's home has a delivery whose end is not committed.
    pub(crate) fn has_unacked(&self) -> bool {
        self.0.with_journal(|journal| journal.has_unacked()) == Some(true)
    }

    /// Returns true if the client may hold an unacked delivery for which `counts` is true. The link
    /// of a shard does not know its deliveries.
    pub(crate) fn may_hold_job(&self, counts: impl FnMut(Handle) -> bool) -> bool {
        self.0.with_journal(|journal| journal.jobs().any(counts)) != Some(false)
    }

    /// Tells the other end what depends on the client's publishes.
    pub(crate) fn set_stake(&self, stake: Stake, job_queues: &[Box<[u8]>]) {
        let state = &mut *self.0.state.lock();
        if state.stake == stake && state.job_queues == job_queues {
            return;
        }
        (state.stake, state.job_queues) = (stake, job_queues.to_vec());
        let mut frame = Vec::new();
        put(&mut frame, request::STAKE, |out| {
            out.extend((stake as u64).to_le_bytes());
            for name in job_queues {
                put_field(out, name);
            }
        });
        match &mut state.journal {
            Some(journal) => {
                journal.send_once(&frame);
                journal.stake = frame;
            }
            None => self.0.writer.append(|out| out.extend(frame)),
        }
    }

    /// Keeps the client's leases from expiring for a moment.
    pub(crate) fn keep_leases(&self) {
        self.0.signal(request::KEEP_LEASES, 0);
    }

    /// Frees the client's place in the connection limits of the shard.
    pub(crate) fn exempt_from_limits(&self) {
        self.0.signal(request::EXEMPT, 0);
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
        async move { pending.ok_or(Refusal::NotSupported)?.reply().await }
    }

    /// Sends a call, whose encoded reply can be collected later.
    pub(crate) fn start_call(&self, name: &str, arguments: &[u8]) -> Pending {
        self.start(request::CALL, |out| put_call(out, name, arguments))
    }

    /// Calls a method without waiting for its result.
    pub(crate) fn notify<R>(&self, request: &Request<R>) {
        self.send_call(request, Retire::Answered, false);
    }

    /// Calls a method that applies verdicts, which end these deliveries. A caller that wants the
    /// reply gets it from the result.
    pub(crate) fn settle<R>(
        &self,
        request: &Request<R>,
        ended: Vec<Selector>,
        wants_reply: bool,
    ) -> Option<Pending> {
        let id = self.send_call(request, Retire::Committed(ended), wants_reply);
        wants_reply.then(|| Pending { shared: Arc::clone(&self.0), id, is_call: false })
    }

    fn send_call<R>(&self, call: &Request<R>, retire: Retire, wants_reply: bool) -> u64 {
        let state = &mut *self.0.state.lock();
        // A journal needs the reply in order to forget the request.
        let has_id = wants_reply || state.journal.is_some();
        let id = self.0.send(state, request::CALL, retire, |out, id| {
            call.put(out, if has_id { id } else { 0 });
        });
        state.replies.extend(wants_reply.then_some((id, None)));
        id
    }

    /// Acknowledges deliveries.
    pub(crate) fn acknowledge(&self, handles: impl Iterator<Item = Handle> + Clone) {
        self.0.acknowledge(&mut self.0.state.lock(), handles);
    }

    /// Notes a verdict that is about to be sent. Returns the selector that it should have, in case
    /// it is sent again.
    pub(crate) fn note_verdict(&self, selector: Selector, verdict: Verdict) -> Selector {
        let note = |journal: &mut Journal| {
            let selector = journal.with_lease(selector);
            journal.note_verdict(selector, verdict);
            selector
        };
        self.0.with_journal(note).unwrap_or(selector)
    }

    /// Notes that the end of these deliveries has been committed.
    pub(crate) fn forget(&self, ended: &[Selector]) {
        let state = &mut *self.0.state.lock();
        state.journal.iter_mut().for_each(|journal| journal.forget(ended));
        state.note_usage();
    }

    /// Sends a frame that begins with a new ID, and expects a reply.
    pub(crate) fn start(&self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Pending {
        let state = &mut *self.0.state.lock();
        let id = self.0.send(state, kind, Retire::Answered, |out, id| {
            out.extend_from_slice(&id.to_le_bytes());
            write(out);
        });
        state.replies.push((id, None));
        Pending { shared: Arc::clone(&self.0), id, is_call: kind == request::CALL }
    }

    /// Asks the other end to report when it has handled all requests so far, and, with `is_synced`,
    /// committed their acks. Returns the part that this report completes.
    pub(crate) fn barrier(&self, is_synced: bool) -> Part {
        let point = if is_synced { barrier::COMMITTED } else { barrier::HANDLED };
        let id = self.0.barrier(&mut self.0.state.lock(), point);
        Part { shard: self.0.shard, is_publish: false, id }
    }

    /// Ends the handshake of the client, so that later failures go to its outbox.
    pub(crate) fn end_handshake(&self) -> Result<(), Refusal> {
        let mut state = self.0.state.lock();
        state.is_quiet = false;
        state.failure.map_or(Ok(()), Err)
    }

    /// Sets or removes the format of a live subscription.
    pub(crate) fn set_format(&self, tag: Tag, format: Option<Arc<dyn LiveFormat>>) {
        let formats = &mut self.0.state.lock().formats;
        drop(match format {
            Some(format) => formats.insert(tag, format),
            None => formats.remove(&tag),
        });
    }

    /// Ends the session at the other end, after all earlier requests.
    pub(crate) fn end(&self, ending: Ending) {
        let state = &mut *self.0.state.lock();
        if !std::mem::replace(&mut state.is_ended, true) {
            state.has_left = ending == Ending::Leave;
            self.0.send(state, request::END, Retire::Answered, |out, _| out.push(ending as u8));
            self.0.writer.close();
        }
    }

    /// Waits after [`Self::end`] until the other end holds nothing, or the link has failed.
    pub(crate) async fn released(&self) {
        if self.0.shard == 0 || self.0.with_journal(|journal| journal.is_idle()) != Some(true) {
            self.0.wait_until(|state| state.failure.is_some()).await;
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.end(Ending::Close);
    }
}

/// Appends the contents of a [`request::ACKS`] frame.
pub(crate) fn put_handles(out: &mut Vec<u8>, handles: impl Iterator<Item = Handle>) {
    for Handle { seq, lease } in handles {
        out.extend_from_slice(&seq.to_le_bytes());
        out.extend_from_slice(&lease.0.to_le_bytes());
    }
}

fn put_call(out: &mut Vec<u8>, name: &str, arguments: &[u8]) {
    put_field(out, name.as_bytes());
    out.extend_from_slice(arguments);
}

impl Shared {
    fn new(shard: u16, outbox: Option<Arc<Outbox>>) -> Arc<Self> {
        let (writer, state, news) = Default::default();
        Arc::new(Self { shard, outbox, writer, state, news })
    }

    fn with_journal<T>(&self, work: impl FnOnce(&mut Journal) -> T) -> Option<T> {
        self.state.lock().journal.as_deref_mut().map(work)
    }

    fn is_dormant(&self) -> bool {
        // Shard 0 holds the connection itself.
        self.shard > 0 && self.with_journal(|it| !it.is_connected() && it.is_idle()) == Some(true)
    }

    /// Sends a request, and returns its ID. `write` gets that ID too.
    fn send(
        &self,
        state: &mut State,
        kind: u8,
        retire: Retire,
        write: impl FnOnce(&mut Vec<u8>, u64),
    ) -> u64 {
        state.last_id += 1;
        let (id, is_settling) = (state.last_id, matches!(retire, Retire::Committed(_)));
        let Some(journal) = &mut state.journal else {
            self.writer.frame(kind, |out| write(out, id));
            return id;
        };
        let mut frame = Vec::with_capacity(64);
        put(&mut frame, kind, |out| write(out, id));
        if let (Some(held), Retire::Committed(ended)) = (&state.held, &retire) {
            journal.note_ended(ended);
            held.news.notify_one();
        }
        journal.send(id, retire, frame);
        if is_settling {
            self.follow_acks(state);
        }
        id
    }

    /// Sends a frame with one number, which the next leader does not need.
    fn signal(&self, kind: u8, number: u64) {
        let mut frame = Vec::new();
        put(&mut frame, kind, |out| out.extend_from_slice(&number.to_le_bytes()));
        if self.with_journal(|journal| journal.send_once(&frame)).is_none() {
            self.writer.append(|out| out.extend(frame));
        }
    }

    fn barrier(&self, state: &mut State, point: u8) -> u64 {
        let retire = Retire::Barrier { is_synced: point != barrier::HANDLED };
        self.send(state, request::BARRIER, retire, |out, id| {
            out.extend_from_slice(&id.to_le_bytes());
            out.push(point);
        })
    }

    /// Asks for a report on the commit of the acks in the journal, unless one is on its way.
    fn follow_acks(&self, state: &mut State) {
        if !state.is_ended && state.journal.as_ref().is_some_and(|it| it.needs_barrier()) {
            self.barrier(state, barrier::COMMITTED_SOON);
        }
    }

    fn acknowledge(&self, state: &mut State, handles: impl Iterator<Item = Handle> + Clone) {
        let ended = handles.clone().filter(|_| state.journal.is_some()).map(Selector::One);
        let retire = Retire::Committed(ended.collect());
        self.send(state, request::ACKS, retire, |out, _| put_handles(out, handles));
    }

    async fn wait_until(&self, is_done: impl Fn(&State) -> bool) {
        loop {
            let news = self.news.notified();
            if is_done(&self.state.lock()) {
                return;
            }
            news.await;
        }
    }

    /// Breaks a link that has found no leader. Not every protocol passes the message to its client,
    /// so it is also logged.
    fn fail_to_connect(&self, refused: Refused) {
        static LOGGED: AtomicU64 = AtomicU64::new(0);
        if self.outbox.is_some() {
            let interval = (Clocks::of_machine().wall_ms)() / LOG_INTERVAL_MS;
            if LOGGED.swap(interval, Ordering::Relaxed) != interval {
                let (shard, cause) = (self.shard, refused.sentence.as_str());
                tracing::warn!(shard, cause, "a client's request needs an unavailable shard");
            }
        }
        self.fail_because(refused);
    }

    fn fail_because(&self, Refused { refusal, sentence }: Refused) {
        self.fail_with(refusal, Some(sentence), false);
    }

    /// Breaks the link, and closes the client's session unless that has ended the link.
    fn fail(&self, refusal: Refusal, is_by_admin: bool) {
        self.fail_with(refusal, None, is_by_admin);
    }

    fn fail_with(&self, refusal: Refusal, mut sentence: Option<String>, is_by_admin: bool) {
        let mut state = self.state.lock();
        if state.failure.is_some() {
            return;
        }
        let is_admitting = self.shard == 0 && state.journal.is_some();
        let refusal = match refusal {
            Refusal::Closing => Refusal::LeaderChanged,
            // The home has the namespace, so its creation is waiting for an unavailable shard.
            Refusal::NoSuchNamespace if self.outbox.is_some() && !is_admitting => {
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
        let outbox = self.outbox.as_ref().filter(|_| !state.is_ended && !state.is_quiet);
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

    /// Returns true if the leader has reported that this publish waits for capacity.
    pub(crate) fn is_blocked(&self) -> bool {
        let state = self.shared.state.lock();
        state.journal.as_ref().map_or(state.blocked, |journal| journal.blocked) == self.id
    }

    /// Waits until [`Self::take`] has a result.
    pub(crate) async fn ready(&self) {
        let is_open = |state: &State| state.replies.iter().any(|it| *it == (self.id, None));
        self.shared.wait_until(|state| state.failure.is_some() || !is_open(state)).await;
    }

    /// Waits for the reply or the link's failure.
    pub(crate) async fn reply(self) -> Result<Bytes, Refusal> {
        self.ready().await;
        self.take().unwrap_or(Err(Refusal::LeaderChanged))
    }

    /// Returns the reply or the link's failure, or `None` if there is neither yet.
    pub(crate) fn take(&self) -> Option<Result<Bytes, Refusal>> {
        let state = self.shared.state.lock();
        let found = state.replies.iter().find(|(id, _)| *id == self.id);
        found.and_then(|(_, reply)| reply.clone()).map(Ok).or(state.failure.map(Err))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        let at = state.replies.iter().position(|(id, _)| *id == self.id);
        let is_open = at.is_some_and(|at| state.replies.swap_remove(at).1.is_none());
        drop(state);
        if is_open && self.is_call {
            self.shared.with_journal(|journal| journal.retire(self.id));
            self.shared.signal(request::CANCEL, self.id);
        }
    }
}
