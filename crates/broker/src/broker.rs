//! The handle that programs and doors hold.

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

/// An opening says how far it has come so often.
const PROGRESS_MS: u64 = 1_000;

/// What an opening found.
#[derive(Debug, Clone, Default)]
pub struct Opened {
    /// Records that were applied.
    pub records: u64,
    /// Messages among them.
    pub messages: u64,
    /// Messages that wait in queues.
    pub ready: u64,
    /// Whether it began with a snapshot, so that only records behind it were applied.
    pub has_snapshot: bool,
    /// How long it took.
    pub ms: u64,
    /// The term that began.
    pub term: u64,
    /// What the log says of its files; `None` for a broker in memory.
    pub log: Option<Recovered>,
}

/// A user, without any secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserReport {
    /// The name.
    pub name: String,
    /// Names of roles.
    pub roles: Vec<String>,
    /// How many connections there are at the moment.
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
    /// Where the tasks of sessions run, also of those that begin on a thread without a runtime.
    runtime: Handle,
}

/// A broker: a cheap handle.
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
    /// Opens a folder, making it if it does not exist, and recovers what is in it.
    ///
    /// # Errors
    /// A second process on the folder, a newer format and rot are refused, with what to do; and a
    /// thread without a tokio runtime.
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

    /// Opens a log on any disk, within a tokio runtime. Waits for it: not for a network thread.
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

    /// A broker that forgets everything when it is closed; to be made within a tokio runtime.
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

    /// What the opening found.
    pub fn opened(&self) -> &Opened {
        &self.inner.opened
    }

    /// Finds out who somebody is that came from there; the network decides nothing but how often
    /// it may be wrong, and that nobody comes from elsewhere as long as no credential exists.
    pub async fn login(
        &self,
        credentials: &Credentials<'_>,
        source: IpAddr,
    ) -> Result<Arc<Principal>, Refusal> {
        let clock = &self.inner.shard.clock;
        self.inner.authenticator.login(credentials, source, || clock.now_ms()).await
    }

    /// What a user may do who is not there; `None` if there is no such user any more.
    pub fn principal(&self, user: &str) -> Option<Arc<Principal>> {
        self.inner.authenticator.access().principal(user)
    }

    /// Returns true if anybody may be asked for a credential.
    pub fn has_credentials(&self) -> bool {
        !self.inner.authenticator.access().is_empty()
    }

    /// Everybody who may come in, by name.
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

    /// Puts other users and roles in the place of those there are. When it returns, no session
    /// does anything any more that its user may not do now, and those whose credential is gone
    /// are being closed.
    pub fn set_access(&self, access: Access) -> Revoked {
        access::set(&self.inner.authenticator, &self.inner.shard, access)
    }

    /// Caps and quotas as they are now.
    pub fn limits(&self) -> Limits {
        *self.inner.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts other caps and quotas in the place of those there are. What exists stays, also where
    /// it is more than they allow; what comes next is refused then.
    pub fn set_limits(&self, limits: Limits) {
        let mut there = self.inner.limits.lock().unwrap_or_else(PoisonError::into_inner);
        *there = limits;
        self.inner.shard.lock().engine.set_quotas(limits.quotas());
        self.inner.shard.set_limits(&limits);
    }

    /// How long publishers wait for a live subscriber that lags, from now on;
    /// [`LIVE_WAIT_MS`](crate::limits::LIVE_WAIT_MS) unless it is set. With zero they never wait,
    /// and what is too much for it is dropped at once.
    pub fn set_live_wait(&self, wait: std::time::Duration) {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let shard = &self.inner.shard;
        shard.live_wait_ms.store(wait_ms, std::sync::atomic::Ordering::Relaxed);
    }

    /// Begins a session for a door. Whoever lost its credential since it logged in is refused.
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

    /// Begins another session of the same connection. What it has open, its credit, the order of
    /// its replies and its end are its own; the exclusive queues are those of both, and go with the
    /// first.
    pub fn attach_beside(
        &self,
        first: &Session,
        outlet: Box<dyn Outlet>,
    ) -> Result<Session, Refusal> {
        self.let_in(outlet, |engine| engine.attach_beside(first.id))
    }

    /// Begins a session that is let in with the shard's lock held.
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

    /// Begins a session in this process, in the namespace `/`, without restrictions.
    pub fn session(&self, name: &str) -> Result<EmbeddedSession, Refusal> {
        self.session_as("/", &Arc::new(Principal::unrestricted(name)))
    }

    /// Begins a session in this process for somebody.
    pub fn session_as(
        &self,
        namespace: &str,
        principal: &Arc<Principal>,
    ) -> Result<EmbeddedSession, Refusal> {
        EmbeddedSession::begin(Client::default(), |outlet| {
            self.attach(namespace, principal, outlet)
        })
    }

    /// Counters since the opening.
    pub fn stats(&self) -> StatsSnapshot {
        self.inner.shard.stats.snapshot()
    }

    /// Work that goes on in steps, such as emptying a long queue.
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

    /// Gathers the figures for monitoring. With many queues this is slow, so do not call it on a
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

    /// What is wrong with the broker, and what to do about it; nothing while it takes messages.
    pub fn problems(&self) -> Vec<&'static str> {
        self.inner.shard.problems()
    }

    /// Alarms that are on.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.inner.shard.alarms.on().without(AlarmSet::default())
    }

    /// Returns true if new messages are refused because the broker ends.
    pub fn is_closing(&self) -> bool {
        self.inner.shard.lock().is_closing
    }

    /// A hash of everything that the log determines, to compare a replay with. Reads the parts of
    /// queues that are not in memory: not for a network thread.
    pub fn ledger_hash(&self) -> u64 {
        let shard = &self.inner.shard;
        snapshot::hash(&shard.lock().engine, &*shard.store, SHARD)
    }

    /// From now on makes [spans](crate::span) of messages with a sampled trace context, and sends
    /// each here when it ends. What is not taken in time is dropped, and counted as
    /// `spans_dropped`. A second call takes the place of the first.
    pub fn record_spans(&self) -> tokio::sync::mpsc::Receiver<Span> {
        let (ended, spans) = tokio::sync::mpsc::channel(crate::limits::SPANS_MAX);
        self.inner.shard.lock().tracer = Some(Tracer::new(ended));
        self.inner.shard.is_tracing.store(true, std::sync::atomic::Ordering::Relaxed);
        spans
    }

    /// Counts spans that were taken and could not be passed on.
    pub fn note_spans_dropped(&self, count: u64) {
        crate::stats::Stats::add(&self.inner.shard.stats.spans_dropped, count);
    }

    /// Hands out no more messages of queues, and waits until consumers have settled what they hold,
    /// at most so long. Returns how many messages are still open. What is left to do is to close.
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

    /// Refuses new messages and waits until those in flight are confirmed, at most so long.
    pub async fn drain(&self, patience: std::time::Duration) {
        let shard = &self.inner.shard;
        shard.lock().is_closing = true;
        let pause = || tokio::time::sleep(std::time::Duration::from_millis(1));
        let drained = async {
            // Where there is no room for even this, there will be once what waits is written.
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

    /// Ends all sessions: their clients are told that the broker closes.
    pub fn end_sessions(&self) {
        self.inner.shard.close_sessions(Refusal::Closing);
    }

    /// Bytes that wait for clients that read slowly; what waits for others is not counted.
    pub fn outboxes_bytes(&self) -> usize {
        self.inner.budget.held()
    }

    /// Returns true if messages for durable queues are refused because the disk is full.
    pub fn is_full(&self) -> bool {
        self.inner.shard.store.usage().is_full
    }

    /// Returns true if the log failed: nothing is confirmed any more.
    pub fn is_poisoned(&self) -> bool {
        self.inner.shard.is_poisoned.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Waits until the broker has stopped by itself: its disk failed, its data directory was
    /// removed, or a thread panicked while changing its state. Then call [`Self::close`], which
    /// returns the reason.
    pub async fn failed(&self) {
        loop {
            let mut told = pin!(self.inner.shard.room.notified());
            // From here on no notice is missed.
            told.as_mut().enable();
            if self.is_poisoned() {
                return;
            }
            told.await;
        }
    }

    /// Ends all sessions, writes and seals the log. Later publishes are refused.
    ///
    /// # Errors
    /// If the log could not be sealed; what was confirmed is safe all the same.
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
