//! The outbox of a session, which buffers the data for its client.
//!
//! An outbox has two locks. Any thread can push to the *inbox* (`pending.rs`), often under the
//! shard's lock, so only descriptors and bytes are moved there. The flushing thread holds the
//! *pipe* (`encoder.rs`) and no other lock while it encodes through the adapter's [`Outlet`] and
//! writes to the socket. A thread that finds the pipe locked returns immediately, because the
//! holder checks the inbox again before it finishes.
//!
//! Ordering: items are sent in the order in which they were pushed, and replies in request order. A
//! reply that waits for a commit delays later replies, but not deliveries. A delivery whose body
//! must be read from disk keeps its position, and later deliveries wait for it.
//!
//! Backpressure applies when the buffered bytes, including bodies still on disk, reach the outbox's
//! share of the budget (`budget.rs`). The engine then marks the session as stalled and pauses its
//! deliveries. Adapters stop reading commands once replies pile up too. Publishers of live messages
//! wait briefly, after which the messages are dropped and counted (`live.rs`).

mod ack_order;
mod alarms;
pub(crate) mod carrier;
mod flush;
mod gate;
pub(crate) mod linked;
mod live;
mod replies;

pub(crate) use live::{Dropped, LiveWait};

use crate::clock::EngineTime;
use crate::delivery::body::{Placed, Source};
use crate::delivery::client_info::Client;
use crate::delivery::encoder::Pipe;
use crate::delivery::outlet::{Outlet, Tag};
use crate::delivery::pending::{Inbox, Item};
use crate::error::Refused;
use crate::limits::OUTBOX_BYTES_MIN;
use crate::memory::budget::Share;
use crate::stats::alarm::Alarms;
use crate::stats::losses::Reporter;
use courant_engine::{Cause, QueueId, Refusal, SessionId};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use tokio::sync::Notify;

/// The callbacks of an outbox. The shard implements them.
pub(crate) trait Owner: Send + Sync {
    /// Resumes deliveries to a session whose client has caught up.
    fn resume(&self, session: SessionId);

    /// Schedules a disk read for the outbox's pending deliveries. Returns false after shutdown.
    fn read_bodies(&self, outbox: &Arc<Outbox>) -> bool;

    /// Returns how long publishers wait for a live subscriber that lags.
    fn live_wait(&self) -> LiveWait<'_>;

    /// Counts a client that was disconnected because it stopped reading.
    fn count_slow_client(&self);
}

/// Receives the new permissions of a session, under the shard's lock.
type OnPermissions = Box<dyn Fn(Arc<courant_engine::Principal>) + Send + Sync>;

/// Buffers the replies and deliveries for one client.
#[derive(derive_more::Debug)]
#[debug("Outbox {{ pressure: {:?}, .. }}", self.pressure())]
pub struct Outbox {
    inbox: Mutex<Inbox>,
    pipe: Mutex<Pipe>,
    /// The bytes in the inbox. A delivery counts with the size of its body.
    queued: AtomicUsize,
    /// Bytes that the outlet holds.
    held: AtomicUsize,
    /// The part of those bytes that waits for memory, and so takes none.
    gated: AtomicUsize,
    /// The number of live runs that wait for memory.
    gated_runs: AtomicUsize,
    /// Changes whenever the client acks, nacks, rejects or extends, or a retried write succeeds.
    progress: AtomicU64,
    /// The outbox that counts the progress of all channels of a connection.
    connection: OnceLock<Arc<Outbox>>,
    ack_order: ack_order::AckOrder,
    share: Share,
    /// Whether anything has been pushed since the inbox was last drained.
    is_dirty: AtomicBool,
    is_stalled: AtomicBool,
    /// The time when the client started to lag, or 0 if it is not lagging.
    lags_since_ms: AtomicU64,
    /// The part of its last wait that the client did not need.
    saved_wait_ms: AtomicU64,
    /// Whether a thread is currently resuming deliveries.
    is_resuming: AtomicBool,
    is_closed: AtomicBool,
    is_closed_by_admin: AtomicBool,
    /// Whether the node is about to close the connection.
    is_leaving: AtomicBool,
    /// Whether nothing more can be written to the client.
    is_gone: AtomicBool,
    /// Whether the session outlives a failed write.
    stays_open: AtomicBool,
    /// Whether the client is notified of alarms.
    is_publisher: AtomicBool,
    /// Whether the client has been notified of an alarm but not of its end. Changed under the
    /// inbox's lock.
    is_blocked: AtomicBool,
    /// Its client waits for a non-durable queue that has used up its share of memory.
    is_waiting_for_memory: AtomicBool,
    pub(crate) reporter: std::sync::OnceLock<Reporter>,
    pub(crate) on_permissions: OnceLock<OnPermissions>,
    /// The queue of an MQTT client, which delivers its messages in place of live subscriptions.
    pub(crate) mqtt_queue: OnceLock<QueueId>,
    alarms: Arc<Alarms>,
    news: Notify,
    /// Notified when the client disconnects or is closed. Separate from `news`, which fires on
    /// every commit.
    ended: Notify,
    /// Whether a task is waiting for the outbox to drain.
    has_waiters: AtomicBool,
    runtime: tokio::runtime::Handle,
    owner: OnceLock<(Weak<dyn Owner>, SessionId)>,
    pub(crate) client: Client,
    carrier: OnceLock<Arc<carrier::Carrier>>,
    /// Set if the session serves a link.
    pub(crate) linked: OnceLock<Box<linked::Linked>>,
    /// The channel number, or 0 if the session is not a channel.
    pub(crate) channel: u16,
    /// The value of [`Outlet::handshake`].
    pub(crate) handshake: Option<Arc<str>>,
    /// The session's start time.
    pub(crate) since: EngineTime,
    /// The number of live subscriptions.
    lives: AtomicU32,
    /// The number of live messages that were dropped.
    dropped: AtomicU64,
    /// Messages that its client published, and that it settled.
    published: AtomicU64,
    settled: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic while holding it was reported by the thread that panicked.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Outbox {
    pub(crate) fn new(
        outlet: Box<dyn Outlet>,
        alarms: Arc<Alarms>,
        share: Share,
        since_ms: u64,
    ) -> Arc<Self> {
        let (client, channel) = (outlet.client(), outlet.channel());
        Arc::new(Self {
            handshake: outlet.handshake(),
            inbox: Mutex::default(),
            pipe: Mutex::new(Pipe { outlet, ..Pipe::default() }),
            queued: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            gated: AtomicUsize::new(0),
            gated_runs: AtomicUsize::new(0),
            progress: AtomicU64::new(0),
            connection: OnceLock::new(),
            ack_order: ack_order::AckOrder::default(),
            share,
            is_dirty: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            lags_since_ms: AtomicU64::new(0),
            saved_wait_ms: AtomicU64::new(0),
            is_resuming: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            is_closed_by_admin: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            is_gone: AtomicBool::new(false),
            stays_open: AtomicBool::new(false),
            is_publisher: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            is_waiting_for_memory: AtomicBool::new(false),
            reporter: std::sync::OnceLock::new(),
            on_permissions: OnceLock::new(),
            mqtt_queue: OnceLock::new(),
            alarms,
            news: Notify::new(),
            ended: Notify::new(),
            has_waiters: AtomicBool::new(false),
            runtime: tokio::runtime::Handle::current(),
            owner: OnceLock::new(),
            client,
            carrier: OnceLock::new(),
            linked: OnceLock::new(),
            channel,
            since: EngineTime(since_ms),
            lives: AtomicU32::new(0),
            dropped: AtomicU64::new(0),
            published: AtomicU64::new(0),
            settled: AtomicU64::new(0),
        })
    }

    pub(crate) fn belongs_to(&self, owner: Weak<dyn Owner>, session: SessionId) {
        let _ = self.owner.set((owner, session));
    }

    /// Returns the owner, unless it has been dropped.
    fn owner(&self) -> Option<Arc<dyn Owner>> {
        self.owner.get()?.0.upgrade()
    }

    /// Returns the session's ID, once it has been assigned.
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.owner.get().map(|(_, session)| *session)
    }

    /// Counts the messages that the client has published and settled.
    pub(crate) fn note_done(&self, published: u64, settled: u64) {
        self.published.fetch_add(published, Ordering::Relaxed);
        self.settled.fetch_add(settled, Ordering::Relaxed);
    }

    /// Makes this outbox a channel of a connection, so that an ack on any channel keeps all open.
    #[doc(hidden)]
    pub fn set_connection(&self, connection: &Arc<Self>) {
        let _ = self.connection.set(Arc::clone(connection));
    }

    /// Returns the outbox of the session's connection, which is this one unless it is a channel.
    #[inline]
    fn connection(&self) -> &Self {
        self.connection.get().map_or(self, |it| it)
    }

    fn progress(&self) -> &AtomicU64 {
        &self.connection().progress
    }

    /// Notes that the client is working on its deliveries, even if it is not reading.
    pub(crate) fn note_progress(&self) {
        self.progress().fetch_add(1, Ordering::Relaxed);
    }

    /// Messages that its client published, and that it settled.
    #[doc(hidden)]
    pub fn done(&self) -> (u64, u64) {
        (self.published.load(Ordering::Relaxed), self.settled.load(Ordering::Relaxed))
    }

    fn mark(&self) {
        self.is_dirty.store(true, Ordering::SeqCst);
    }

    /// Returns the number of bytes buffered for the client.
    pub fn pressure(&self) -> usize {
        self.queued.load(Ordering::SeqCst) + self.held.load(Ordering::SeqCst)
    }

    /// Returns the bytes buffered for all lagging clients.
    pub(crate) fn held_by_all(&self) -> usize {
        self.share.held_by_all()
    }

    /// Returns an empty share of the budget for another outbox of the same namespace.
    pub(crate) fn new_share(&self) -> Share {
        self.share.sibling()
    }

    /// Returns true if the outbox is over its limit, so callers should hold back whatever can wait.
    pub fn is_congested(&self) -> bool {
        let pressure = self.pressure();
        self.share.is_above(pressure)
    }

    /// Returns false while the client has to read its replies before it sends more commands.
    /// Deliveries alone never block commands, because those include the acks.
    pub fn accepts_commands(&self) -> bool {
        !self.waits_for_client() || {
            let inbox = lock(&self.inbox);
            inbox.unread_bytes + inbox.queue.bytes.len() + inbox.span_bytes.len()
                <= OUTBOX_BYTES_MIN
        }
    }

    /// Returns true if the client has disconnected or the session has been closed.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns true if nothing more can be written to the client.
    #[doc(hidden)]
    pub fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    /// Waits until the client has caught up with a congested outbox, or the outbox is closed.
    pub async fn drained(&self) {
        self.flushed_until(|| !self.waits_for_client() || self.is_closed()).await;
    }

    /// Waits for a condition that a flush or the end of the session can fulfill.
    async fn flushed_until(&self, is_done: impl Fn() -> bool) {
        loop {
            let news = self.news.notified();
            self.has_waiters.store(true, Ordering::SeqCst);
            if is_done() {
                return;
            }
            news.await;
        }
    }

    /// Waits until the client disconnects or the session is closed.
    pub async fn closed(&self) {
        let ended = self.ended.notified();
        if !self.is_closed() {
            ended.await;
        }
    }

    /// Waits until all buffered data has been written or the client has disconnected.
    pub async fn emptied(&self) {
        self.flushed_until(|| self.pressure() == 0 || self.is_gone()).await;
    }

    /// Adds bytes that are not a reply to a request, such as pings.
    pub fn notice(&self, bytes: &[u8]) {
        let mut inbox = lock(&self.inbox);
        self.queued.fetch_add(bytes.len(), Ordering::Relaxed);
        inbox.push_bytes(bytes);
        drop(inbox);
        self.mark();
    }

    /// Adds deliveries. If the session is ending, they stay unacked and are requeued with its
    /// others. Called with the shard's lock held.
    pub(crate) fn deliver(&self, tag: Tag, source: Source, run: &[Placed]) {
        self.note_deliveries(run);
        let bytes: usize = run.iter().map(|placed| placed.delivery.size as usize).sum();
        let mut inbox = lock(&self.inbox);
        if inbox.failed.is_some() {
            return;
        }
        self.queued.fetch_add(bytes, Ordering::SeqCst);
        inbox.queue.deliveries.extend(run);
        inbox.queue.items.push_back(Item::Run(tag, source, run.len()));
        drop(inbox);
        self.share.count(|| self.buffered_bytes());
        self.mark();
    }

    pub(crate) fn cancel(&self, tag: Tag, cause: Cause) {
        // A client that is being closed restores its subscriptions if it can reconnect.
        if self.refusal().is_none() {
            lock(&self.inbox).queue.items.push_back(Item::Cancelled(tag, cause));
        }
        self.mark();
    }

    pub(crate) fn cancel_job(&self, tag: Tag, seq: u64) {
        lock(&self.inbox).queue.items.push_back(Item::JobCanceled(tag, seq));
        self.mark();
    }

    /// Returns the error that ended the session, if any.
    pub fn refusal(&self) -> Option<Refusal> {
        lock(&self.inbox).failed
    }

    /// Returns true if the session has ended and lost its permissions. A command that then fails
    /// may succeed after the next login, so its error would mislead the client.
    #[doc(hidden)]
    pub fn is_revoked(&self) -> bool {
        self.is_closed()
            && matches!(self.refusal(), Some(Refusal::AccessRevoked | Refusal::PermissionsChanged))
    }

    /// Returns the description of the client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Ends the session with an error, which is sent after the data that has already been added.
    /// Returns false if the session had already ended.
    pub fn close(&self, refusal: Refusal) -> bool {
        self.close_with(refusal, Item::Refused(refusal))
    }

    /// Like [`Self::close`], with a message that is more specific than the catalog's.
    pub fn close_because(&self, refused: Refused) {
        self.close_with(refused.refusal, Item::Explained(Box::new(refused)));
    }

    /// Like [`Self::close`], at the request of an administrator.
    #[doc(hidden)]
    pub fn close_by_admin(&self) {
        self.close_with(Refusal::Closing, Item::ClosedByAdmin);
    }

    /// Returns true if an administrator ended the session. Its error is then [`Refusal::Closing`],
    /// although the broker keeps running.
    pub fn is_closed_by_admin(&self) -> bool {
        self.is_closed_by_admin.load(Ordering::Acquire)
    }

    fn close_with(&self, refusal: Refusal, last: Item) -> bool {
        let mut inbox = lock(&self.inbox);
        let is_first = inbox.failed.is_none();
        if is_first {
            inbox.failed = Some(refusal);
            self.is_closed_by_admin.store(matches!(last, Item::ClosedByAdmin), Ordering::Release);
            inbox.queue.items.push_back(last);
        }
        drop(inbox);
        self.mark();
        self.close_silently();
        is_first
    }
}
