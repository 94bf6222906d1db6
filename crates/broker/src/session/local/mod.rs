//! The part of a session that acts on one shard.

pub(crate) mod backpressure;
pub(crate) mod batch;
pub(crate) mod capacity;
pub(crate) mod claim;
pub(crate) mod dedup;
pub(crate) mod first_use;
pub(crate) mod grant;
pub(crate) mod in_flight;
pub(crate) mod live;
pub(crate) mod outcome_log;
pub(crate) mod output;
pub(crate) mod part;
pub(crate) mod publish;
pub(crate) mod publish_batch;
pub(crate) mod publish_message;
pub mod publish_mode;
pub(crate) mod receive;
pub(crate) mod rejection;
pub(crate) mod restore;
pub(crate) mod resumable;
pub(crate) mod retry;
pub(crate) mod route_cache;
pub(crate) mod settle;
mod sharding;
pub(crate) mod span;
pub(crate) mod subscribe;
pub(crate) mod transaction;
pub(crate) mod user;
pub(crate) mod way;

use crate::delivery::link::{Ending, Stake};
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Tag;
use crate::jobs::Jobs;
use crate::memory::account::Account;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::{Destination, Target};
use crate::message::envelope;
use crate::shard::phase::Phase;
use crate::shard::state::State;
use crate::shard::{Shard, Touched, flush};
use crate::stats::losses::Reporter;
use backpressure::Hold;
use courant_engine::{
    BindTo, Effects, Engine, ExchangeKind, ExchangeOptions, QueuePolicies, Refusal, SessionId,
    SubscriptionId,
};
use courant_storage::Ticket;
use in_flight::Flight;
use publish::{DestinationId, PublishBuffers};
use publish_mode::PublishMode;
use route_cache::{CachedRoute, Destinations};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use subscribe::Held;
use tokio::sync::futures::Notified;

/// The longest wait for a queue chunk to be loaded.
pub(crate) const PAGE_PATIENCE: Duration = Duration::from_secs(10);

/// Waits until the shard has loaded a queue chunk.
pub(crate) async fn page_loaded(loaded: Notified<'_>) -> Result<(), Refusal> {
    tokio::time::timeout(PAGE_PATIENCE, loaded).await.map_err(|_| Refusal::BodyUnreadable)
}

/// What a session has on one shard. It has no links, so its operations stay there.
pub(crate) struct ShardSession {
    pub(crate) shard: Arc<Shard>,
    /// Keeps the background jobs running while this session exists.
    pub(crate) jobs: Arc<Jobs>,
    pub(crate) id: SessionId,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) reporter: Reporter,
    pub(crate) known: Destinations,
    pub(crate) held: HashMap<Tag, Held>,
    /// The subscriptions that have not yet been confirmed to the client.
    pub(crate) begun: Vec<SubscriptionId>,
    pub(crate) last_ticket: Ticket,
    pub(crate) mode: PublishMode,
    pub(crate) buffers: PublishBuffers,
    pub(crate) touched: Touched,
    pub(crate) in_flight_bytes_max: usize,
    /// The session's uncommitted batches.
    pub(crate) flight: Flight,
    /// The ticket that must be committed before the session can publish more.
    pub(crate) waits_for: Option<Ticket>,
    /// The memory account of the session's namespace.
    pub(crate) account: Arc<Account>,
    /// Whether the session has published anything.
    pub(crate) is_publisher: bool,
    /// The number of runs of messages whose topic had no subscriber.
    unheard: u32,
    /// The wait for queue capacity, if a message is blocked.
    pub(crate) hold: Option<Hold>,
    /// Set if the session's publishes and acks arrive in one stream.
    pub(crate) confirms: Option<output::Confirms>,
    /// The stake of the current publish, as it is sent on links or has been received on one.
    pub(crate) linked_stake: Stake,
    /// The queues of the jobs that wait for the current publish, as the client has named them.
    pub(crate) job_queues: Vec<Box<[u8]>>,
    /// The session that holds the jobs, if this one only publishes their output.
    pub(crate) acts_for: Option<SessionId>,
    /// Whether its batches can be parts of larger ones, whose rest other shards admit.
    pub(crate) publishes_parts: bool,
    /// Set if the session serves the link of a node's home.
    pub(crate) resumable: Option<Box<resumable::Resumable>>,
    pub(crate) is_open: bool,
}

impl ShardSession {
    pub(crate) fn new(
        shard: Arc<Shard>,
        jobs: Arc<Jobs>,
        id: SessionId,
        reporter: Reporter,
        outbox: Arc<Outbox>,
        account: Arc<Account>,
        in_flight_bytes_max: usize,
    ) -> Self {
        let publisher = envelope::publisher(&reporter.party.user, &outbox.client().id);
        let known = Destinations::new(Arc::clone(&shard.memory.routes), publisher);
        Self {
            shard,
            jobs,
            id,
            outbox,
            reporter,
            known,
            held: HashMap::new(),
            begun: Vec::new(),
            last_ticket: Ticket::default(),
            mode: PublishMode::default(),
            buffers: PublishBuffers::default(),
            touched: Touched::new(),
            in_flight_bytes_max,
            flight: Flight::default(),
            waits_for: None,
            account,
            is_publisher: false,
            unheard: 0,
            hold: None,
            confirms: None,
            linked_stake: Stake::Nothing,
            job_queues: Vec::new(),
            acts_for: None,
            publishes_parts: false,
            resumable: None,
            is_open: true,
        }
    }

    /// Returns the ID by which a batch refers to a destination.
    pub(crate) fn destination(&mut self, to: Destination<'_>) -> DestinationId {
        self.known.number(to)
    }

    /// Like `destination`, for messages with several routing keys.
    pub(crate) fn destination_with_keys(
        &mut self,
        exchange: &str,
        keys: &[&[u8]],
    ) -> DestinationId {
        self.known.several(exchange, keys)
    }

    /// Like `destination`, for messages that also enter `queue` as part of the same WAL record.
    pub(crate) fn destination_and_queue(
        &mut self,
        exchange: (&str, &[u8]),
        queue: &str,
    ) -> DestinationId {
        self.known.beside(exchange, queue)
    }

    /// Returns the name of a destination's queue, topic or exchange.
    pub(crate) fn name_of(&self, to: DestinationId) -> &str {
        self.known.get(to.0 as usize).map_or("", CachedRoute::name)
    }

    /// Checks that the session is permitted to publish to a destination, even one without
    /// recipients.
    pub(crate) fn may_publish(&self, to: Destination<'_>) -> Result<(), Refusal> {
        let to = Target::from(to);
        match self.shard.lock().engine.resolve(self.id, to.publish(b"")) {
            Err(Refusal::NotAllowed) => Err(Refusal::NotAllowed),
            _ => Ok(()),
        }
    }

    /// Evicts some cached destinations if there are too many.
    pub(crate) fn forget_destinations(&mut self) -> bool {
        self.known.forget_some()
    }

    /// Returns a description of the quota that the namespace has exhausted, if any.
    pub(crate) fn used_up(&self) -> Option<String> {
        self.shard.lock().engine.used_up(self.id)
    }

    pub(crate) fn difference(&self, name: &str, policies: &QueuePolicies) -> Option<&'static str> {
        self.shard.lock().engine.queue_difference(self.id, name, policies)
    }

    /// Returns the type of an exchange, or `None` if it does not exist or the session is not
    /// permitted to bind it to `to`.
    pub(crate) fn exchange_kind(&self, exchange: &str, to: BindTo<'_>) -> Option<ExchangeKind> {
        self.shard.lock().engine.kind_of(self.id, exchange, to)
    }

    /// Returns the protocol key of the first option in which an existing exchange differs.
    pub(crate) fn exchange_difference(
        &self,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        self.shard.lock().engine.exchange_difference(self.id, name, options)
    }

    /// Returns the present moment, which converts between the time of day and engine time.
    pub(crate) fn now(&self) -> crate::clock::Now {
        self.shard.clock.now()
    }

    /// Returns the engine time, to which the deadline and the delivery time in a message's
    /// properties refer.
    pub(crate) fn now_ms(&self) -> u64 {
        self.shard.clock.now_ms()
    }

    /// Calls the engine through [`Shard::update`].
    pub(crate) fn step<T>(
        &mut self,
        run: impl FnOnce(&mut Engine, &mut courant_engine::Effects) -> T,
    ) -> Result<T, Refusal> {
        let step = |state: &mut State| run(&mut state.engine, &mut state.effects);
        self.shard.update_with(&mut self.touched, step)
    }

    /// Waits until a ticket of this session is committed.
    pub(crate) async fn committed(&self, ticket: Ticket) -> Result<ConfirmLevel, Refusal> {
        self.outbox.committed(ticket).await.map(|()| ConfirmLevel::Committed)
    }

    /// Waits until all messages that this session published are committed and visible to consumers.
    pub(crate) async fn published(&self) -> Result<(), Refusal> {
        self.outbox.committed(self.last_ticket).await
    }

    /// Stops counting the connection toward the limits of its user and namespace.
    pub(crate) fn exempt_from_limits(&self) {
        self.shard.lock().engine.exempt_from_limits(self.id);
    }

    /// Returns true if the loss of the connection counts as a crash of its consumers.
    pub(crate) fn has_crashed(&self) -> bool {
        self.is_open && self.outbox.refusal().is_none() && !self.outbox.is_cut_off()
    }

    /// Tells the engine how the session ends, which decides what becomes of its deliveries.
    pub(crate) fn prepare_end(&mut self, ending: Ending) {
        let id = self.id;
        match ending {
            Ending::Close => {}
            Ending::CloseLost => _ = self.step(|engine, effects| engine.lose(id, effects)),
            Ending::Leave => _ = self.step(|engine, _| engine.leave_open(id)),
            Ending::Interrupted => self.shard.lock().engine.excuse(id),
        }
    }

    /// Releases the subscriptions, unacked deliveries and exclusive queues.
    pub(crate) fn release(&mut self) {
        self.is_open = false;
        self.shard.users.copies.send_if_modified(|all| all.remove(&self.id).is_some());
        for (_, held) in self.held.drain() {
            match held {
                Held::Live(id) => self.shard.router.remove(id),
                Held::Copies(queue, id) => self.shard.router.remove_copies(queue, id),
                Held::Queue(..) => {}
            }
        }
        let mut touched = Touched::new();
        let mut more = true;
        while more {
            let Ok(mut guard) = self.shard.lock_intact() else { return };
            let state = &mut *guard;
            for queue in self.resumable.iter_mut().flat_map(|it| it.left_queues.drain(..)) {
                state.engine.end_unused(self.id, queue);
            }
            more = state.engine.detach(self.id, &mut state.effects);
            if !more {
                state.leave(self.id);
            }
            self.shard.dispatch(state, &mut touched);
        }
        flush(&touched);
    }

    /// Repeats a step until it has a result. The step returns `None` if it has requested a queue
    /// chunk that is not in memory.
    pub(crate) async fn step_with_pages<T>(
        &mut self,
        mut step: impl FnMut(&mut Engine, &mut Effects) -> Result<Option<T>, Refusal>,
    ) -> Result<T, Refusal> {
        let shard = Arc::clone(&self.shard);
        let deadline = tokio::time::Instant::now() + PAGE_PATIENCE;
        loop {
            let loaded = shard.loaded.notified();
            if let Some(done) = self.step(&mut step)?? {
                return Ok(done);
            }
            // A closed broker loads no page.
            if shard.phase() == Phase::Ended {
                return Err(shard.closing_error());
            }
            tokio::time::timeout_at(deadline, loaded).await.map_err(|_| Refusal::BodyUnreadable)?;
        }
    }
}
