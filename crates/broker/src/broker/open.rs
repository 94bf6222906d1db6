//! Starts a broker: opens the write-ahead log, recovers the state and starts the background jobs.

use super::{Broker, Inner, Opened};
use crate::clock::{Clock, Keeper, Stopwatch};
use crate::delivery::client_info::Client;
use crate::delivery::partition::Partition;
use crate::error::OpenError;
use crate::jobs::Jobs;
use crate::limits::SHARD;
use crate::log::recovery::{self, Replayed};
use crate::log::skip;
use crate::memory::budget::Budget;
use crate::options::Options;
use crate::persistent::Persistent;
use crate::platform::tasks;
use crate::schedule;
use crate::shard::Shard;
use crate::shard::local_log::LocalLog;
use crate::shard::phase::Phase;
use crate::sharding::topology::{namespaces, table};
use crate::stats::history::History;
use courant_engine::limits::SEQ_BLOCK;
use courant_engine::partition::shard_of_seq;
use courant_engine::{Engine, Principal, Record, Refusal};
use courant_storage::{
    CLUSTER_DIRECTORY, Disk, Memory, MemoryOptions, Progress, RealDisk, Recovered, Store, Urgency,
    Wal, WalOptions,
};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// How long the schedules of owners wait for [`Broker::set_access`] after a start. Until that call,
/// they could run with the wrong permissions. An embedding program may never make it.
const USERS_WAIT_MS: u64 = 5000;

/// The interval between progress messages during recovery.
const PROGRESS_MS: u64 = 1_000;

/// Reads a limit from the metadata of a namespace. As in `RabbitMQ`, a negative value is no limit.
fn limit_in(metadata: &str, name: &str) -> Option<usize> {
    let metadata: serde_json::Value = serde_json::from_str(metadata).ok()?;
    metadata["limits"][name].as_u64()?.try_into().ok()
}

/// The state with which a broker starts.
pub(crate) struct Resumed {
    pub(crate) engine: Engine,
    pub(crate) history: History,
    pub(crate) replayed: Replayed,
    pub(crate) clock: Clock,
    /// Whether the previous term has recorded all its deliveries.
    pub(crate) was_clean: bool,
    pub(crate) log: Option<Recovered>,
    /// Measures the duration of the start.
    pub(crate) watch: Stopwatch,
    /// Set if the broker is one of several shards.
    pub(crate) partition: Option<Partition>,
}

/// Returns the block of numbers for a new term. `next` follows the last block that was used, and
/// `shard` is set if the store is one of several shards.
fn block_of_term(next: u64, shard: Option<u16>) -> Result<u64, OpenError> {
    if next == 1 {
        return skip::first_block(shard).map_err(OpenError::Folder);
    }
    let end = next.saturating_add(1).saturating_mul(SEQ_BLOCK);
    if shard.is_some_and(|it| shard_of_seq(end) != it) { Err(OpenError::Numbers) } else { Ok(next) }
}

/// Opens the write-ahead log, and logs the progress of a long scan.
pub(crate) fn open_wal(
    disk: &Arc<dyn Disk>,
    options: WalOptions,
) -> Result<(Wal, Recovered), OpenError> {
    let (watch, mut told_ms) = (Stopwatch::start(), 0);
    Ok(Wal::open_watched(Arc::clone(disk), options, &mut |progress| {
        if watch.passed_ms() >= told_ms + PROGRESS_MS {
            told_ms = watch.passed_ms();
            let Progress { walked_bytes, of_bytes } = progress;
            tracing::info!(
                scanned_bytes = walked_bytes,
                total_bytes = of_bytes,
                "scanning the write-ahead log"
            );
        }
    })?)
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
        tasks::blocking(open).await
    }

    /// Opens a broker on any `Disk` implementation. Requires a tokio runtime.
    ///
    /// This blocks on disk I/O, so do not call it on a thread that serves connections.
    pub fn open_disk(disk: Arc<dyn Disk>, options: Options) -> Result<Self, OpenError> {
        if disk.list().is_ok_and(|names| names.iter().any(|name| name == CLUSTER_DIRECTORY)) {
            return Err(OpenError::ClusterMember);
        }
        let (wal, recovered) = open_wal(&disk, options.wal())?;
        let store: Arc<dyn Store> = Arc::new(wal);
        Self::begin(&store, Some(disk), Some(recovered), None, options)
    }

    /// Creates a broker that keeps all data in memory until it is closed. Requires a tokio runtime.
    pub fn in_memory(options: Options) -> Result<Self, OpenError> {
        Self::shard_in_memory(options, None)
    }

    pub(crate) fn shard_in_memory(
        options: Options,
        partition: Option<Partition>,
    ) -> Result<Self, OpenError> {
        let bounds = MemoryOptions {
            in_flight_bytes_max: options.in_flight_bytes_max,
            ..MemoryOptions::default()
        };
        let store: Arc<dyn Store> = Arc::new(Memory::bounded(bounds));
        Self::begin(&store, None, None, partition, options)
    }

    /// Recovers a store that has been opened. Without a `disk`, the store keeps the clock itself.
    pub(super) fn begin(
        store: &Arc<dyn Store>,
        disk: Option<Arc<dyn Disk>>,
        log: Option<Recovered>,
        partition: Option<Partition>,
        options: Options,
    ) -> Result<Self, OpenError> {
        Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let watch = Stopwatch::start();
        let (engine, history, replayed) =
            recovery::recover(&**store, SHARD, options.chunk_bytes_max, true)?;
        let keeper = disk.map_or_else(|| Keeper::Store(Arc::clone(store)), Keeper::Disk);
        let clock = Clock::start(options.clocks(), keeper, replayed.last_stamp_ms);
        let was_clean = log.as_ref().is_none_or(|log| log.clean);
        let resumed =
            Resumed { engine, history, replayed, clock, was_clean, log, watch, partition };
        Self::resume(store, resumed, options)
    }

    /// Starts a new term with the state that recovery or a follower has built.
    pub(crate) fn resume(
        store: &Arc<dyn Store>,
        resumed: Resumed,
        options: Options,
    ) -> Result<Self, OpenError> {
        let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let Resumed { mut engine, history, replayed, clock, was_clean, log, watch, partition } =
            resumed;
        engine.begin_reservations(clock.now_ms());
        let mut opening = engine.opening();
        if let Record::Opened { block, .. } = &mut opening {
            *block = block_of_term(*block, partition.as_ref().map(|it| it.shard))?;
        }
        let first = Shard::first_seq(&opening).ok_or(OpenError::Numbers)?;
        #[cfg(feature = "testing")]
        let (opening, first) = options.testing.opening(&mut engine).unwrap_or((opening, first));
        let shard = Arc::new(Shard::new(
            SHARD,
            (engine, history),
            replayed.last_seq,
            Arc::clone(store),
            clock,
        ));
        if let Some(partition) = partition {
            shard.lock().engine.set_partition(partition.shard, partition.layout.get());
            let _ = shard.partition.set(Partition { runtime: runtime.clone(), ..partition });
        }
        {
            let mut state = shard.lock();
            state.transient.bytes_max = options.transient_bytes_max;
            state.engine.set_quotas(options.limits.quotas());
            state.engine.set_limit_reader(limit_in);
            if shard.is_replicated() && !state.engine.homes().is_empty() {
                state.is_resuming = true;
                shard.phase.send_replace(Phase::Resuming);
            }
        }
        #[cfg(feature = "testing")]
        {
            shard.lock().defect = options.testing.defect;
        }
        store.start(Arc::new(LocalLog { shard: Arc::downgrade(&shard) }))?;
        let ticket = shard.begin_term(&opening, first).map_err(|_| OpenError::Begin)?;
        shard.await_applied(ticket).map_err(|_| OpenError::Begin)?;
        if !was_clean {
            let cut_short = Record::CutShort { below: first };
            let logged = shard.log(&mut shard.lock(), &cut_short);
            let applied = logged.and_then(|ticket| shard.await_applied(ticket));
            applied.map_err(|_| OpenError::Begin)?;
        }
        if shard.phase() != Phase::Resuming && shard.lock().engine.end_abandoned_queues(false) {
            let logged = shard.log_settles(&mut shard.lock(), Urgency::Now);
            let applied = logged.and_then(|ticket| shard.await_applied(ticket));
            applied.map_err(|_| OpenError::Begin)?;
        }
        shard.park_rotten(log.as_ref().map_or(&[], |log| &log.rotten_bodies[..]));
        shard.migrate_mqtt_state().map_err(|_| OpenError::Begin)?;
        let ready = shard
            .lock()
            .engine
            .each_queue()
            .filter(|(name, ..)| !courant_engine::internal::holds_records(name.as_str()))
            .map(|(_, _, counts)| counts.ready)
            .sum();
        let term = shard.term.load(std::sync::atomic::Ordering::Relaxed);
        let Replayed { records, messages, has_snapshot, .. } = replayed;
        let ms = watch.passed_ms();
        let opened = Opened { records, messages, ready, has_snapshot, ms, term, log };
        Self::run(shard, &replayed, options, opened, runtime)
    }

    /// Starts the background jobs. All parts get weak references to the broker, because a strong
    /// one would keep it alive forever.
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
        let user_changes = shard.users.changes.subscribe();
        tasks::spawn_on(&runtime, Shard::follow_users(Arc::downgrade(&shard), user_changes));
        shard.join_authenticator();
        let limits = Mutex::new(options.limits);
        let inner = Arc::new_cyclic(|weak: &Weak<Inner>| {
            let weak = weak.clone();
            let persistent = Persistent::new(
                &shard,
                Box::new(move |namespace, name| {
                    let broker = Self { inner: weak.upgrade().ok_or(Refusal::Closing)? };
                    broker.internal_session(
                        namespace,
                        &Arc::new(Principal::unrestricted(name)),
                        Client::default(),
                    )
                }),
            );
            Inner {
                shard,
                jobs,
                budget,
                persistent: Arc::new(persistent),
                connections: super::cluster::Connections::default(),
                certificate_expiry_s: 0.into(),
                limits,
                options,
                opened,
                runtime,
            }
        });
        let _ = inner.shard.mqtt_state.set(Arc::downgrade(&inner.persistent) as Weak<Persistent>);
        let (weak, started) = (Arc::downgrade(&inner), Stopwatch::start());
        let open_session = move |namespace: &str, owner: Option<(&str, &str)>| {
            let broker = Self { inner: weak.upgrade()? };
            let client = Client {
                id: owner.map_or("", |(_, id)| id).into(),
                door: "schedule",
                ..Client::default()
            };
            let awaits_users =
                !broker.authenticator().has_configuration() && started.passed_ms() < USERS_WAIT_MS;
            let principal = match owner {
                Some(_) if awaits_users => Err(Refusal::LoginUnavailable),
                Some((user, _)) => broker.principal_of_owner(user),
                None => Ok(Arc::new(Principal::unrestricted(schedule::PUBLISHER))),
            };
            Some(principal.and_then(|it| broker.internal_session(namespace, &it, client)))
        };
        let scheduler = inner.jobs.spawn("courant-schedules", move |shard, shutdown| {
            schedule::thread::run(shard, shutdown, &open_session);
        })?;
        inner.shard.scheduler.register(scheduler);
        namespaces::start(&inner.shard);
        table::start(&inner.shard);
        Ok(Self { inner })
    }
}
