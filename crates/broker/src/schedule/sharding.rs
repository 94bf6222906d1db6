//! Schedules in a cluster with several shards.
//!
//! A schedule is stored on the shard that owns its name. A run is written to the other shards
//! first, with its due time as the deduplication key, and is recorded here last.

use crate::delivery::partition::Partition;
use crate::error::Refused;
use crate::jobs::sharding::parcel::{Address, CALL_TIME_MAX, is_unroutable, owner_of};
use crate::message::destination::{Destination, Target};
use crate::platform::threads;
use crate::schedule::{Definition, message_of, outgoing};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::embedded::EmbeddedSession;
use crate::session::local::ShardSession;
use crate::session::local::transaction::{Run, With};
use crate::shard::Shard;
use crate::sharding::messages::keyed::Sent;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Name, NamespaceId, Publish, Refusal};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The most concurrent runs whose destinations are on the same other shard.
const RUNS_PER_SHARD_MAX: usize = 32;

/// Checks on its owner that a destination exists.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeDestination {
    to: Address,
}

impl Call for ProbeDestination {
    const NAME: &'static str = "probe_destination_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.probe_destination(&self.to)
    }
}

impl Session {
    /// Publishes a schedule's message on the other shards, and then here together with its run.
    async fn run_across(
        &mut self,
        (definition, body): (&Definition, &[u8]),
        run: Run,
        sent: &mut Sent,
    ) -> Result<(), Refusal> {
        // A run on request covers no due time, and is never a duplicate.
        let (key, due_ms) = match run.done_ms {
            0 => (String::new(), run.ran_ms),
            due_ms => (format!("schedule {due_ms} {}", run.name), due_ms),
        };
        let to = self.destination(definition.to());
        let (mut headers, times) = (Vec::new(), (due_ms, self.now_ms()));
        let (properties, payload) = message_of(body, definition, times, &mut headers);
        let message = outgoing(to, &properties, payload);
        let way = self.router.way_of(&message).await?;
        self.publish_beyond((message, &way), key.as_bytes(), sent).await?;
        let message = self.local_mut().own_part(&message, &way);
        let is_local = match self.local().local_route(&message) {
            Ok(route) => route.is_some(),
            Err(refusal) if is_unroutable(refusal) && !sent.shards.is_empty() => false,
            Err(refusal) if is_unroutable(refusal) => return Err(sent.missing.unwrap_or(refusal)),
            Err(refusal) => return Err(refusal),
        };
        if !is_local
            && !sent.is_routed
            && definition.kind == "exchange"
            && definition.name != ALL_TOPICS
        {
            self.local().reporter.dropped("unroutable", &definition.name, 1);
        }
        self.publish_locally(true);
        let batch = if is_local { std::slice::from_ref(&message) } else { &[] };
        self.local_mut()
            .publish_with(batch, With::Run(run))
            .await
            .map_err(|error| error.refusal)?;
        self.published().await
    }

    async fn run_due(
        &mut self,
        (definition, template): (&Definition, u64),
        run: Run,
        sent: &mut Sent,
    ) -> Result<(), Refusal> {
        // The schedule can have changed while this run waited for its turn.
        let current =
            self.local().schedule(run.name.as_str())?.filter(|(_, it)| it.template == template);
        let (_, schedule) = current.ok_or(Refusal::NoSuchSchedule)?;
        let body = self.local().template_of(&schedule).await?;
        self.run_across((definition, &body), run, sent).await
    }
}

impl ShardSession {
    /// Fails if the destination does not exist or this session may not publish to it.
    pub(crate) async fn look_at(&self, to: Destination<'_>) -> Result<(), Refused> {
        let address = Address::from(Target::from(to).publish(b""));
        let mut found = self.probe_destination(&address);
        if let Some(partition) = self.shard.partition.get()
            && found != Err(Refusal::NotAllowed)
        {
            let namespace = &self.reporter.party.namespace;
            let owner = owner_of(partition, namespace, address.destination());
            if owner != self.here() {
                let probe = ProbeDestination { to: address }.request();
                found =
                    Box::pin(partition.call_repeatable(owner, namespace, probe)).await.flatten();
            }
        }
        found.map_err(|refusal| Refused::about(refusal, to.name()))
    }

    fn probe_destination(&self, to: &Address) -> Result<(), Refusal> {
        let state = self.shard.lock();
        let has_listeners = || !state.engine.listeners(self.id, to.destination()).is_empty();
        match state.engine.resolve(self.id, to.destination()) {
            Err(refusal) if is_unroutable(refusal) && has_listeners() => Ok(()),
            found => found.map(drop),
        }
    }

    /// Returns the owner of a schedule's destination, unless that is a queue of this shard.
    pub(crate) fn remote_shard_for(&self, definition: &Definition) -> Option<u16> {
        let (partition, target) = (self.shard.partition.get()?, Target::from(definition.to()));
        let to = target.publish(b"");
        let owner = owner_of(partition, &self.reporter.party.namespace, to);
        (owner != self.here() || !matches!(to, Publish::Queue(_))).then_some(owner)
    }

    /// Runs a schedule on request. The session of a link does not reach other shards by itself.
    pub(crate) async fn run_now(
        &mut self,
        definition: &Definition,
        body: &[u8],
        run: Run,
    ) -> Result<(), Refusal> {
        if !self.is_sharded() {
            return self.run_alone(definition, body, run).await;
        }
        self.may_publish(definition.to())?;
        Box::pin(self.detached()?.run_across((definition, body), run, &mut Sent::default())).await
    }
}

pub(crate) type Key = (NamespaceId, Name);

/// The result of a run.
pub(crate) struct Finished {
    pub(crate) key: Key,
    pub(crate) done_ms: u64,
    pub(crate) sent: Sent,
    pub(crate) result: Result<(), Refusal>,
}

/// The runs that wait for other shards, at most one per schedule. They are tasks, so that an
/// unavailable shard delays no other schedule. Dropping this value cancels them.
pub(crate) struct Runs {
    partition: Partition,
    running: HashSet<Key>,
    turns: HashMap<u16, Arc<Semaphore>>,
    tasks: JoinSet<()>,
    finished: Arc<Mutex<Vec<Finished>>>,
}

impl Runs {
    /// Returns `None` if there is no other shard.
    pub(crate) fn of(shard: &Shard) -> Option<Self> {
        Some(Self {
            partition: shard.partition.get()?.clone(),
            running: HashSet::new(),
            turns: HashMap::new(),
            tasks: JoinSet::new(),
            finished: Arc::default(),
        })
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.running.contains(key)
    }

    pub(crate) fn next_finished(&mut self) -> Option<Finished> {
        while self.tasks.try_join_next().is_some() {}
        let finished = self.finished.lock().pop()?;
        self.running.remove(&finished.key);
        Some(finished)
    }

    /// Starts a run that involves the shard `remote`. Its end wakes the calling thread.
    pub(crate) fn start(
        &mut self,
        (mut session, remote): (EmbeddedSession, u16),
        (definition, template): (&Definition, u64),
        run: Run,
        mut sent: Sent,
    ) {
        let (key, done_ms) = ((run.namespace, run.name.clone()), run.done_ms);
        self.running.insert(key.clone());
        let new = || Arc::new(Semaphore::new(RUNS_PER_SHARD_MAX));
        let turns = Arc::clone(self.turns.entry(remote).or_insert_with(new));
        let (definition, finished) = (definition.clone(), Arc::clone(&self.finished));
        let scheduler = threads::current();
        let task = async move {
            let _turn = turns.acquire().await;
            let running = session.session().run_due((&definition, template), run, &mut sent);
            let result = tokio::time::timeout(CALL_TIME_MAX, running).await;
            let result = result.unwrap_or(Err(Refusal::NoLeader));
            finished.lock().push(Finished { key, done_ms, sent, result });
            scheduler.unpark();
        };
        self.tasks.spawn_on(task, &self.partition.runtime);
    }
}
