//! `Broker`, the handle that applications and protocol adapters use to start sessions.

use crate::access::{self, Access, Authenticator, Credentials, Revoked};
use crate::admin::metrics::Metrics;
use crate::alarm::{Alarm, AlarmSet};
use crate::clock::{Clock, Clocks, Stopwatch};
use crate::delivery::client_info::Client;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Outlet;
use crate::embedded::EmbeddedSession;
use crate::error::{CloseError, OpenError};
use crate::jobs::Jobs;
use crate::jobs::report::WorkerReport;
use crate::limits::SHARD;
use crate::log::recovery::{self, Replayed};
use crate::log::snapshot;
use crate::memory::budget::{Budget, Share};
use crate::options::Options;
use crate::options::quota::Limits;
use crate::persistent::Persistent;
use crate::schedule;
use crate::session::Session;
use crate::shard::Shard;
use crate::shard::local_log::LocalLog;
use crate::shard::tracer::Tracer;
use crate::span::Span;
use crate::stats::StatsSnapshot;
use crate::stats::losses::{Loss, Reporter};
use crate::threads;
use courant_engine::Presence;
use courant_engine::internal::is_internal;
use courant_engine::{Engine, Name, Principal, QueueCounts, Record, Refusal, SessionId};
use courant_storage::{
    Disk, Memory, MemoryOptions, Progress, Purpose, RealDisk, Recovered, Store, Urgency, Wal,
    WalOptions,
};
use std::net::IpAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::runtime::Handle;

/// The interval between progress messages during recovery.
const PROGRESS_MS: u64 = 1_000;

/// The result of recovery at startup.
#[derive(Debug, Clone, Default)]
pub struct Opened {
    /// The number of records that were replayed.
    pub records: u64,
    /// The number of messages among the replayed records.
    pub messages: u64,
    /// The number of ready messages in all queues.
    pub ready: u64,
    /// Whether recovery started from a snapshot and replayed only the records after it.
    pub has_snapshot: bool,
    /// The duration of recovery, in milliseconds.
    pub ms: u64,
    /// The term of this run of the broker.
    pub term: u64,
    /// The recovery report of the write-ahead log (WAL), or `None` for an in-memory broker.
    pub log: Option<Recovered>,
}

/// A description of a user, without credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserReport {
    /// The user's name.
    pub name: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// The number of connections that the user has open.
    pub connections: usize,
}

struct Inner {
    shard: Arc<Shard>,
    jobs: Arc<Jobs>,
    budget: Arc<Budget>,
    authenticator: Authenticator,
    persistent: Persistent,
    /// In seconds since 1970, or 0 without a certificate.
    certificate_expiry_s: std::sync::atomic::AtomicU64,
    limits: Mutex<Limits>,
    options: Options,
    opened: Opened,
    /// The runtime for the tasks of all sessions, including those started on a thread without one.
    runtime: Handle,
}

/// A handle to a running broker. It is cheap to clone.
#[derive(Clone)]
pub struct Broker {
    inner: Arc<Inner>,
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker").field("opened", &self.inner.opened).finish_non_exhaustive()
    }
}

impl Broker {
    /// Opens a data directory and recovers its contents. The directory is created if it is missing.
    ///
    /// # Errors
    /// Fails if another process is using the directory, if its format is newer than this version,
    /// if its data is corrupt, or if the calling thread has no tokio runtime. The error message
    /// explains how to proceed.
    pub async fn open(path: impl AsRef<Path>, options: Options) -> Result<Self, OpenError> {
        let path = path.as_ref().to_owned();
        let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let open = move || {
            let _context = runtime.enter();
            let disk = RealDisk::new(path).map_err(OpenError::Folder)?;
            Self::open_disk(Arc::new(disk), options)
        };
        threads::blocking(open).await
    }

    /// Opens a broker on any `Disk` implementation. Requires a tokio runtime.
    ///
    /// This blocks on disk I/O, so do not call it on a thread that serves connections.
    pub fn open_disk(disk: Arc<dyn Disk>, options: Options) -> Result<Self, OpenError> {
        let wal = WalOptions {
            segment_bytes: options.segment_bytes,
            in_flight_bytes_max: options.in_flight_bytes_max,
            cache_bytes_max: options.cache_bytes_max,
            ..WalOptions::default()
        };
        #[cfg(feature = "testing")]
        let wal = options.testing.choose(wal);
        let (watch, mut told_ms) = (Stopwatch::start(), 0);
        let (wal, recovered) = Wal::open_watched(Arc::clone(&disk), wal, &mut |progress| {
            if watch.passed_ms() >= told_ms + PROGRESS_MS {
                told_ms = watch.passed_ms();
                let Progress { walked_bytes, of_bytes } = progress;
                tracing::info!(walked_bytes, of_bytes, "looking through the log");
            }
        })?;
        let store: Arc<dyn Store> = Arc::new(wal);
        Self::begin(&store, Some((disk, recovered)), options)
    }

    /// Creates a broker that keeps all data in memory until it is closed. Requires a tokio runtime.
    pub fn in_memory(options: Options) -> Result<Self, OpenError> {
        let bounds = MemoryOptions {
            in_flight_bytes_max: options.in_flight_bytes_max,
            ..MemoryOptions::default()
        };
        let store: Arc<dyn Store> = Arc::new(Memory::bounded(bounds));
        Self::begin(&store, None, options)
    }

    fn begin(
        store: &Arc<dyn Store>,
        on_disk: Option<(Arc<dyn Disk>, Recovered)>,
        options: Options,
    ) -> Result<Self, OpenError> {
        let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let watch = Stopwatch::start();
        let (disk, log) = on_disk.unzip();
        #[cfg_attr(not(feature = "testing"), expect(unused_mut, reason = "for the switch"))]
        let (mut engine, replayed) = recovery::replay(&**store, SHARD, options.chunk_bytes_max)?;
        let opening = engine.opening();
        let first = Shard::first_seq(&opening).ok_or(OpenError::Numbers)?;
        #[cfg(feature = "testing")]
        let (opening, first) = options.testing.opening(&mut engine).unwrap_or((opening, first));
        let clocks = Clocks::of_machine();
        #[cfg(feature = "testing")]
        let clocks = options.testing.clocks.unwrap_or(clocks);
        let clock = Clock::start(clocks, disk, replayed.last_stamp_ms);
        let shard =
            Arc::new(Shard::new(SHARD, engine, replayed.last_seq, Arc::clone(store), clock));
        {
            let mut state = shard.lock();
            state.transient.bytes_max = options.transient_bytes_max;
            state.engine.set_quotas(options.limits.quotas());
        }
        #[cfg(feature = "testing")]
        {
            shard.lock().defect = options.testing.defect;
        }
        store.start(LocalLog::new(&shard))?;
        let ticket = shard.begin_term(&opening, first).map_err(|_| OpenError::Begin)?;
        shard.await_applied(ticket).map_err(|_| OpenError::Begin)?;
        if log.as_ref().is_some_and(|log| !log.clean) {
            let cut_short = Record::CutShort { below: first };
            let logged = shard.log(&mut shard.lock(), &cut_short);
            let applied = logged.and_then(|ticket| shard.await_applied(ticket));
            applied.map_err(|_| OpenError::Begin)?;
        }
        shard.park_rotten(log.as_ref().map_or(&[], |log| &log.rotten_bodies[..]));
        shard.migrate_mqtt_state().map_err(|_| OpenError::Begin)?;
        let queues = shard.lock().engine.queues();
        let ready = queues
            .iter()
            .filter(|(name, ..)| !courant_engine::internal::holds_records(name.as_str()))
            .map(|(_, _, counts)| counts.ready)
            .sum();
        let term = shard.term.load(std::sync::atomic::Ordering::Relaxed);
        let Replayed { records, messages, has_snapshot, .. } = replayed;
        let ms = watch.passed_ms();
        let opened = Opened { records, messages, ready, has_snapshot, ms, term, log };
        Self::run(shard, &replayed, options, opened, runtime)
    }

    /// Starts the background jobs.
    fn run(
        shard: Arc<Shard>,
        replayed: &Replayed,
        options: Options,
        opened: Opened,
        runtime: Handle,
    ) -> Result<Self, OpenError> {
        shard.is_mended.store(replayed.is_mended, std::sync::atomic::Ordering::Release);
        shard.set_limits(&options.limits);
        let budget = Budget::new(options.outboxes_bytes_max);
        let jobs = Jobs::start(&shard, &budget, replayed, &options)?;
        let authenticator = Authenticator::new().map_err(|_| OpenError::Randomness)?;
        let limits = Mutex::new(options.limits);
        // A strong reference to the broker in any of its parts would keep it alive forever.
        let inner = Arc::new_cyclic(|weak: &Weak<Inner>| {
            let weak = weak.clone();
            let persistent = Persistent::new(
                &shard,
                Box::new(move |name| {
                    let broker = Self { inner: weak.upgrade().ok_or(Refusal::Closing)? };
                    broker.internal_session(
                        "/",
                        &Arc::new(Principal::unrestricted(name)),
                        Client::default(),
                    )
                }),
            );
            Inner {
                shard,
                jobs,
                budget,
                authenticator,
                persistent,
                certificate_expiry_s: 0.into(),
                limits,
                options,
                opened,
                runtime,
            }
        });
        let weak = Arc::downgrade(&inner);
        let open_session = move |namespace: &str, owner: Option<(&str, &str)>| {
            let broker = Self { inner: weak.upgrade()? };
            let client = Client {
                id: owner.map_or("", |(_, id)| id).into(),
                door: "schedule",
                ..Client::default()
            };
            let principal = match owner {
                Some((user, _)) => broker.principal(user).ok_or(Refusal::AccessRevoked),
                None => Ok(Arc::new(Principal::unrestricted(schedule::PUBLISHER))),
            };
            Some(principal.and_then(|it| broker.internal_session(namespace, &it, client)))
        };
        let scheduler = inner.jobs.spawn("courant-schedules", move |shard, shutdown| {
            schedule::run(shard, shutdown, &open_session);
        })?;
        inner.shard.scheduler.register(scheduler);
        Ok(Self { inner })
    }

    #[cfg(feature = "testing")]
    pub(crate) fn shard(&self) -> &Arc<Shard> {
        &self.inner.shard
    }

    #[cfg(feature = "testing")]
    pub(crate) fn keep_up(&self) -> bool {
        if self.inner.options.testing.defect == Some(crate::options::testing::Defect::ChunkBitLost)
        {
            crate::options::testing::lose_bits(&mut self.inner.shard.lock().engine);
        }
        crate::jobs::lock(&self.inner.jobs.compaction).force()
    }

    #[cfg(feature = "testing")]
    pub(crate) fn sample(&self) {
        crate::jobs::lock(&self.inner.jobs.sampler).round();
    }

    /// Returns the result of recovery at startup.
    pub fn opened(&self) -> &Opened {
        &self.inner.opened
    }

    /// Authenticates a client that connects from `source`.
    ///
    /// The address has only two effects. It is used to throttle failed logins, and remote clients
    /// are denied while no credentials are configured.
    pub async fn login(
        &self,
        credentials: &Credentials<'_>,
        source: IpAddr,
    ) -> Result<Arc<Principal>, Refusal> {
        let clock = &self.inner.shard.clock;
        self.inner.authenticator.login(credentials, source, || clock.now_ms()).await
    }

    /// Returns a user's permissions without a login, or `None` if the user no longer exists.
    pub fn principal(&self, user: &str) -> Option<Arc<Principal>> {
        self.inner.authenticator.access().principal(user)
    }

    /// Returns true if any credentials are configured.
    pub fn has_credentials(&self) -> bool {
        !self.inner.authenticator.access().is_empty()
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> Vec<UserReport> {
        let access = self.inner.authenticator.access();
        let state = self.inner.shard.lock();
        let report = |(name, roles): (&String, &Vec<String>)| UserReport {
            name: name.clone(),
            roles: roles.clone(),
            connections: state.engine.connections_of(name),
        };
        access.users().map(report).collect()
    }

    /// Replaces all users and roles.
    ///
    /// When this returns, every session is subject to its user's new permissions, and sessions
    /// whose credential was removed are being closed.
    pub fn set_access(&self, access: Access) -> Revoked {
        access::set(&self.inner.authenticator, &self.inner.shard, access)
    }

    /// Returns the current limits and quotas.
    pub fn limits(&self) -> Limits {
        *self.inner.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the limits and quotas. Existing resources are kept even if they exceed the new
    /// limits, in which case further ones are rejected.
    pub fn set_limits(&self, limits: Limits) {
        let mut there = self.inner.limits.lock().unwrap_or_else(PoisonError::into_inner);
        *there = limits;
        self.inner.shard.lock().engine.set_quotas(limits.quotas());
        self.inner.shard.set_limits(&limits);
    }

    /// Sets how long publishers wait for a lagging live subscriber.
    ///
    /// The default is [`LIVE_WAIT_MS`](crate::limits::LIVE_WAIT_MS). With zero, publishers never
    /// wait, and messages that the subscriber has no capacity for are dropped immediately.
    pub fn set_live_wait(&self, wait: std::time::Duration) {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let shard = &self.inner.shard;
        shard.live_wait_ms.store(wait_ms, std::sync::atomic::Ordering::Relaxed);
    }

    /// Starts a session for a protocol adapter. Fails if the principal's credential has been
    /// revoked since the login.
    pub fn attach(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.attach_as(namespace, principal, outlet, Presence::Connection)
    }

    /// Like [`Self::attach`], for a session that serves single requests, as in HTTP. It counts
    /// toward the session limits but is not listed as a connection.
    pub fn attach_for_request(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.attach_as(namespace, principal, outlet, Presence::Request)
    }

    /// Starts a session in which the broker acts for a client that is not connected, for example to
    /// publish its will. The user's current permissions apply, but the session limits do not.
    pub fn internal_session(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        client: Client,
    ) -> Result<EmbeddedSession, Refusal> {
        EmbeddedSession::begin(client, |outlet| {
            self.attach_as(namespace, principal, outlet, Presence::Internal)
        })
    }

    fn attach_as(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
        outlet: Box<dyn Outlet>,
        presence: Presence,
    ) -> Result<Session, Refusal> {
        let client = outlet.client();
        self.let_in(outlet, |engine| {
            let current = self.inner.authenticator.access().current(principal);
            let principal = current.ok_or(Refusal::AccessRevoked)?.of_client(&client.id);
            if !principal.may_enter(namespace) {
                let loss = Loss::Denied { protocol: client.door, permission: "any" };
                self.inner.shard.losses.note(
                    loss,
                    &client.party(&principal.name, namespace),
                    namespace,
                    1,
                );
                return Err(Refusal::NotAllowed);
            }
            engine.attach_as(namespace, principal, presence)
        })
    }

    /// Returns the MQTT state that outlives connections.
    pub fn persistent(&self) -> &Persistent {
        &self.inner.persistent
    }

    /// Starts another session on the same connection as `first`, such as an AMQP channel.
    ///
    /// The new session has its own unacked deliveries, prefetch limit and reply order, and it can
    /// be closed separately. Exclusive queues are shared, and are deleted when `first` ends.
    pub fn attach_beside(
        &self,
        first: &Session,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.let_in(outlet, |engine| engine.attach_beside(first.id))
    }

    /// Starts a session. `attach` admits it while the shard's lock is held.
    fn let_in(
        &self,
        outlet: Box<dyn Outlet>,
        attach: impl FnOnce(&mut Engine) -> Result<SessionId, Refusal>,
    ) -> Result<Session, Refusal> {
        let _context = self.inner.runtime.enter();
        let shard = &self.inner.shard;
        let now_ms = shard.clock.now_ms();
        let (id, reporter, outbox, account) = {
            let mut state = shard.lock_intact()?;
            let id = attach(&mut state.engine)?;
            let (user, namespace) = state.engine.owner_of(id).ok_or(Refusal::Closing)?;
            let account = state.accounts.of(namespace.as_str());
            let share = Share::new(&self.inner.budget, Arc::clone(&account));
            let outbox = Outbox::new(SHARD, outlet, Arc::clone(&shard.alarms), share, now_ms);
            outbox.belongs_to(Arc::downgrade(shard) as Weak<Shard>, id);
            state.join(id, Arc::clone(&outbox));
            let party = Arc::new(outbox.client().party(&user, namespace.as_str()));
            let reporter = Reporter {
                losses: Arc::clone(&shard.losses),
                party,
                last: state.engine.last_denial(id),
            };
            let _ = outbox.reporter.set(reporter.clone());
            (id, reporter, outbox, account)
        };
        let max = self.inner.options.in_flight_bytes_max;
        let jobs = Arc::clone(&self.inner.jobs);
        Ok(Session::new(Arc::clone(shard), jobs, id, reporter, outbox, account, max))
    }

    /// Starts an in-process session with all permissions in the namespace `/`.
    pub fn session(&self, name: &str) -> Result<EmbeddedSession, Refusal> {
        self.session_as("/", &Arc::new(Principal::unrestricted(name)))
    }

    /// Starts an in-process session in `namespace` with the permissions of `principal`.
    pub fn session_as(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
    ) -> Result<EmbeddedSession, Refusal> {
        EmbeddedSession::begin(Client::default(), |outlet| {
            self.attach(namespace, principal, outlet)
        })
    }

    /// Returns the broker's counters since startup.
    pub fn stats(&self) -> StatsSnapshot {
        self.inner.shard.stats.snapshot()
    }

    /// Returns the background operations in progress, such as the purge of a long queue.
    pub fn workers(&self) -> Vec<WorkerReport> {
        let purges = self.inner.shard.lock().engine.workers().into_iter().map(WorkerReport::from);
        purges.chain(self.inner.jobs.redrives.after(None)).collect()
    }

    /// Returns every queue except the internal ones, with its counts.
    pub fn queues(&self) -> Vec<(String, QueueCounts)> {
        let all = self.inner.shard.lock().engine.queues();
        let visible = all.into_iter().filter(|(name, ..)| !is_internal(name.as_str()));
        visible.map(|(name, _, counts)| (name.to_string(), counts)).collect()
    }

    /// Like [`Self::queues`], with the namespace of each queue.
    pub fn all_queues(&self) -> Vec<(Name, Name, QueueCounts)> {
        let mut all = self.inner.shard.lock().engine.all_queues();
        all.retain(|(_, name, _)| !is_internal(name.as_str()));
        all
    }

    /// Collects the metrics for monitoring. With many queues this is slow, so do not call it on a
    /// thread that serves connections.
    pub fn metrics(&self) -> Metrics {
        Metrics::gather(&self.inner.shard, &self.inner.jobs.samples.last())
    }

    /// Records when the certificate of the listeners expires, in seconds since 1970, for the
    /// metrics.
    pub fn set_certificate_expiry(&self, expires_s: Option<u64>) {
        self.inner
            .certificate_expiry_s
            .store(expires_s.unwrap_or(0), std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the time that was passed to [`Self::set_certificate_expiry`].
    pub fn certificate_expiry(&self) -> Option<u64> {
        Some(self.inner.certificate_expiry_s.load(std::sync::atomic::Ordering::Relaxed))
            .filter(|it| *it > 0)
    }

    /// Returns the broker's current problems, each with a suggested fix. The list is empty while
    /// the broker accepts messages.
    pub fn problems(&self) -> Vec<&'static str> {
        self.inner.shard.problems()
    }

    /// Returns the active alarms.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.inner.shard.alarms.on().without(AlarmSet::default())
    }

    /// Returns true if new messages are rejected because the broker is shutting down.
    pub fn is_closing(&self) -> bool {
        self.inner.shard.lock().is_closing
    }

    /// Returns a hash of the durable state, for comparison with a replay of the WAL.
    ///
    /// This reads the parts of queues that are not in memory, so do not call it on a thread that
    /// serves connections.
    pub fn ledger_hash(&self) -> u64 {
        let shard = &self.inner.shard;
        snapshot::hash(&shard.lock().engine, &*shard.store, SHARD)
    }

    /// Starts recording [spans](crate::span) for messages with a sampled trace context.
    ///
    /// Each span is sent to the returned channel when it ends. If the channel is full, the span is
    /// dropped and counted in `spans_dropped`. A second call replaces the first channel.
    pub fn record_spans(&self) -> tokio::sync::mpsc::Receiver<Span> {
        let (ended, spans) = tokio::sync::mpsc::channel(crate::limits::SPANS_MAX);
        self.inner.shard.lock().tracer = Some(Tracer::new(ended));
        self.inner.shard.is_tracing.store(true, std::sync::atomic::Ordering::Relaxed);
        spans
    }

    /// Counts spans that were received from the channel but could not be exported.
    pub fn note_spans_dropped(&self, count: u64) {
        crate::stats::Stats::add(&self.inner.shard.stats.spans_dropped, count);
    }

    /// Stops deliveries from queues and waits up to `patience` for consumers to ack, nack or reject
    /// their messages.
    ///
    /// Returns the number of messages that are still unacked. Deliveries do not resume, so close
    /// the broker afterward.
    pub async fn finish_deliveries(&self, patience: std::time::Duration) -> usize {
        let shard = &self.inner.shard;
        let open = || shard.lock().engine.open_deliveries();
        shard.lock().engine.begin_drain();
        let settled = async {
            while open() > 0 {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        };
        let _ = tokio::time::timeout(patience, settled).await;
        open()
    }

    /// Rejects new messages and waits up to `patience` until those in flight are confirmed.
    pub async fn drain(&self, patience: std::time::Duration) {
        let shard = &self.inner.shard;
        shard.lock().is_closing = true;
        let pause = || tokio::time::sleep(std::time::Duration::from_millis(1));
        let drained = async {
            // If even an empty append does not fit, it will once pending data has been written.
            let ticket = loop {
                match shard.append(Urgency::Now, Purpose::Upkeep, &mut |_| {}) {
                    Ok(ticket) => break ticket,
                    Err(Refusal::TooManyInFlight | Refusal::DiskFull) => pause().await,
                    Err(_) => return,
                }
            };
            while shard.lock().applied < ticket {
                pause().await;
            }
        };
        let _ = tokio::time::timeout(patience, drained).await;
    }

    /// Closes all sessions and notifies their clients that the broker is shutting down.
    pub fn end_sessions(&self) {
        self.inner.shard.close_sessions(Refusal::Closing);
    }

    /// Returns the number of bytes buffered for slow clients. Other clients are not included.
    pub fn outboxes_bytes(&self) -> usize {
        self.inner.budget.held()
    }

    /// Returns true if messages for durable queues are rejected because the disk is full.
    pub fn is_full(&self) -> bool {
        self.inner.shard.store.usage().is_full
    }

    /// Returns true if the WAL has failed, after which no more messages are confirmed.
    pub fn is_poisoned(&self) -> bool {
        self.inner.shard.is_poisoned.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Waits until the broker has stopped by itself: its disk failed, its data directory was
    /// removed, or a thread panicked while changing its state. Then call [`Self::close`], which
    /// returns the reason.
    pub async fn failed(&self) {
        loop {
            let mut told = pin!(self.inner.shard.room.notified());
            // From here on, no notification is missed.
            told.as_mut().enable();
            if self.is_poisoned() {
                return;
            }
            told.await;
        }
    }

    /// Closes all sessions, then flushes and seals the WAL. Later publishes are rejected.
    ///
    /// # Errors
    /// Fails if the WAL cannot be sealed. Confirmed messages are safe even then.
    pub async fn close(&self) -> Result<(), CloseError> {
        let inner = Arc::clone(&self.inner);
        let close = move || {
            inner.shard.close_sessions(Refusal::Closing);
            if let Ok(mut state) = inner.shard.lock_intact() {
                inner.shard.flush_settles(&mut state);
            }
            inner.jobs.stop();
            inner.shard.store.close()
        };
        let closing = {
            let _context = self.inner.runtime.enter();
            threads::blocking(close)
        };
        Ok(closing.await?)
    }
}
