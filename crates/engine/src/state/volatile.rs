//! The state of this process, other than the queues: sessions, subscriptions, prefetch counts,
//! leases, and changes that are admitted but not yet applied.
//!
//! It is empty after every start. Anything that must survive a restart is written as a record.

use crate::collections::slab::Slab;
use crate::delivery::Lease;
use crate::exchange::bindings::Bindings;
use crate::exchange::generations::Generations;
use crate::exchange::{ExchangeSpec, Key, Target};
pub use crate::id::SessionId;
use crate::id::{SubscriptionId, WorkerId};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::partition::Layout;
use crate::queue::QueuePolicies;
use crate::queue::chunks::Chunks;
use crate::queue::leases::Leases;
use crate::state::dedup::LooseKeys;
use crate::state::quota::Usage;
use crate::state::routing_table::{RoutingItem, RoutingTable};
use crate::state::session::Session;
use crate::state::subscription::Subscription;
use crate::state::task::Worker;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// What is left of a long durable queue that is gone: to be dropped where nobody waits.
#[derive(Debug)]
pub struct Remains {
    pub(crate) _chunks: Chunks,
}

#[derive(Debug, Default)]
pub(crate) struct VolatileState {
    pub(crate) next_seq: u64,
    pub(crate) transient_names: BTreeMap<(NamespaceId, Name), QueueId>,
    /// Bindings of transient queues.
    pub(crate) bindings: Bindings,
    pub(crate) next_transient: u32,
    pub(crate) sessions: Slab<Session>,
    pub(crate) subscriptions: Slab<Subscription>,
    pub(crate) leases: Leases,
    /// This run's lease for each one that a client has from an earlier leader.
    pub(crate) restored_leases: BTreeMap<crate::delivery::Lease, crate::delivery::Lease>,
    /// The queue and the ordering key, or 0, of each open delivery whose message was canceled.
    pub(crate) canceled: BTreeMap<Lease, (QueueId, u64)>,
    /// The jobs that workers have reported since the last dispatch.
    pub(crate) reported_jobs: BTreeSet<(SubscriptionId, u64)>,
    /// The sessions that wait for a suspect or hold one.
    pub(crate) isolating: Vec<crate::collections::slab::Key>,
    /// The sessions of workers that have not responded since a lease timed out.
    pub(crate) unresponsive: BTreeSet<crate::collections::slab::Key>,
    /// Watched deliveries that ended, until somebody takes them.
    pub(crate) closed: Vec<Closed>,
    /// At most one entry per subscription: when its oldest delivery may be due.
    pub(crate) alarms: BTreeSet<(u64, SubscriptionId)>,
    /// The time that the last step was told.
    pub(crate) now_ms: u64,
    /// Full queues that block a publisher, with the size of its message and the start of its wait.
    pub(crate) held: Vec<(QueueId, u32, u64)>,
    /// For each full queue, the size of the smallest output that waits, and the waiting sessions.
    pub(crate) waiting_outputs: BTreeMap<QueueId, (u32, BTreeSet<SessionId>)>,
    /// For each queue, the queues that its jobs have found full, and until when that counts.
    pub(crate) output_targets: BTreeMap<QueueId, BTreeMap<QueueId, u64>>,
    /// The chunks that may have dead letters from before the opening, the oldest last.
    pub(crate) unmoved: Vec<(QueueId, u64)>,
    /// Queues that go because nobody uses them any more, and why: their subscribers are told.
    pub(crate) marked: Vec<QueueId>,
    /// Queues whose [`crate::Definition::Consumed`] is yet to be written.
    pub(crate) consumed: BTreeSet<QueueId>,
    /// Revoked bindings of logged queues, whose records are yet to be written.
    pub(crate) revoked: Vec<(ExchangeId, Key, QueueId)>,
    /// Work that is done in steps.
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    /// Transient messages of long queues that are gone: their bodies are freed in steps.
    pub(crate) remains: Vec<Chunks>,
    /// The same of durable queues, to be given back to the allocator without the shard's lock.
    pub(crate) durable_remains: Vec<Remains>,
    /// Workers with nothing left to do, whose record is to be written.
    pub(crate) ended: Vec<WorkerId>,
    /// The broker ends: durable queues that go with their last subscription stay.
    pub(crate) is_closing: bool,
    /// No queue expires before this time.
    pub(crate) keeps_unused_until_ms: u64,
    /// The drain of the whole broker, which applies to claims and to new sessions.
    pub(crate) drain: crate::state::session::Drain,
    /// How many names for queues this opening has given.
    pub(crate) names_given: u64,
    /// Messages whose body is known to be damaged.
    pub(crate) corrupt: BTreeSet<u64>,
    /// Admitted, in the log, not applied yet.
    pub(crate) pending: Pending,
    /// Exchanges whose last binding went and that go with it.
    pub(crate) unused_exchanges: BTreeSet<ExchangeId>,
    /// The exchanges from which a durable queue has lost its binding since the start.
    pub(crate) deserted: BTreeSet<ExchangeId>,
    /// The filters of the last MQTT sessions that have ended after real work, and those times.
    pub(crate) departed: VecDeque<(ExchangeId, Key, u64)>,
    /// What namespaces and users take up.
    pub(crate) usage: Usage,
    /// Deduplication keys that no record says anything of.
    pub(crate) keys: LooseKeys,
    /// What kept routes hang on.
    pub(crate) routes: Generations,
    /// The number of this shard and the layout at its start, if there are several shards.
    pub(crate) partition: Option<(u16, Arc<Layout>)>,
    pub(crate) routing_table: RoutingTable,
    /// The items that may differ from the routing table, if this shard reports to it.
    pub(crate) unreported: Option<BTreeSet<RoutingItem>>,
    /// The exchanges that have live subscribers, or recently had some. Only shards keep this.
    pub(crate) subscribed: BTreeSet<ExchangeId>,
    /// Set while every job is delivered twice. It has the messages that await their second ack.
    pub(crate) acked_once: Option<BTreeSet<(QueueId, u64)>>,
}

/// From, to, and the key.
type Binding = (ExchangeId, Target, Box<[u8]>);

/// Changes of topology that are in flight.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) queues: BTreeMap<(NamespaceId, Name), (QueueId, QueuePolicies)>,
    pub(crate) exchanges: BTreeMap<(NamespaceId, Name), (ExchangeId, ExchangeSpec)>,
    pub(crate) namespaces: BTreeMap<Name, NamespaceId>,
    /// Bindings that are about to be made (true) or ended, and how many records about each are
    /// in flight.
    pub(crate) bindings: BTreeMap<Binding, (bool, u32)>,
    /// The sessions that own the exclusive ones among those queues.
    pub(crate) owners: BTreeMap<QueueId, crate::collections::slab::Key>,
    pub(crate) gone_queues: BTreeSet<QueueId>,
    pub(crate) gone_exchanges: BTreeSet<ExchangeId>,
    pub(crate) next_queue: u32,
    pub(crate) next_worker: u32,
    pub(crate) next_exchange: u32,
    pub(crate) next_namespace: u32,
    pub(crate) block: u64,
}

impl Pending {
    /// Notes that a record about a binding is in flight.
    pub(crate) fn will_be_bound(
        &mut self,
        (exchange, to, key): (ExchangeId, Target, &[u8]),
        is_bound: bool,
    ) {
        let pending = self.bindings.entry((exchange, to, key.into())).or_default();
        *pending = (is_bound, pending.1 + 1);
    }

    /// Returns true if the last record in flight about a binding makes it; `None` if there is none.
    pub(crate) fn is_bound(
        &self,
        (exchange, to, key): (ExchangeId, Target, &[u8]),
    ) -> Option<bool> {
        if self.bindings.is_empty() {
            return None;
        }
        self.bindings.get(&(exchange, to, key.into())).map(|(is_bound, _)| *is_bound)
    }

    /// Returns true if a record in flight makes a binding from an exchange.
    pub(crate) fn will_have_bindings(&self, exchange: ExchangeId) -> bool {
        let first = (exchange, Target::Queue(QueueId(0)), Box::default());
        let from = self.bindings.range(first..).take_while(|((from, ..), _)| *from == exchange);
        from.into_iter().any(|(_, (is_bound, _))| *is_bound)
    }

    /// Notes that a record about a binding is in flight no more.
    pub(crate) fn arrived(&mut self, exchange: ExchangeId, to: Target, key: &[u8]) {
        if self.bindings.is_empty() {
            return;
        }
        let key = (exchange, to, key.into());
        if let Some((_, in_flight)) = self.bindings.get_mut(&key) {
            *in_flight -= 1;
            if *in_flight == 0 {
                self.bindings.remove(&key);
            }
        }
    }
}

/// How a watched delivery ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closed {
    /// The delivery.
    pub lease: Lease,
    /// The word of its [`Cause`](crate::Cause) or [`ReturnCause`](crate::ReturnCause).
    pub outcome: &'static str,
    /// Whether its consumer could not handle the message.
    pub is_failure: bool,
    /// What the consumer said; mostly nothing.
    pub text: String,
}
