//! The engine, which admits requests and applies records.
//!
//! A message passes through [`Engine::resolve`] and then [`Engine::admit`], which assigns its
//! sequence number. The broker writes a [`Record::Published`] and, after the commit, calls
//! [`Engine::apply`] and [`Engine::dispatch`]. Transient queues receive the message immediately,
//! through [`Engine::place`].
//!
//! One append to the WAL survives a crash entirely or not at all, so related records are appended
//! together.

use crate::access::Principal;
use crate::conditions::Conditions;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::exchange::{Table, Target};
use crate::id::SessionId;
use crate::limits::{CHUNK_ENTRIES, MESSAGE_BYTES_MAX, SEQ_BLOCK};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::chunk::states::StateSet;
use crate::queue::page::LoadError;
use crate::queue::{Queue, QueuePolicies};
use crate::record::{Record, SeqRange, Targets};
use crate::refusal::Refusal;
use crate::state::denial::LastDenial;
use crate::state::durable::DurableState;
use crate::state::queues::Queues;
pub use crate::state::route::{Publish, Route};
use crate::state::routing_table::RoutingItem;
use crate::state::session::Presence;
use crate::state::session::Session;
use crate::state::snapshots::Snapshots;
use crate::state::task::{Task, Worker};
use crate::state::volatile::{Remains, VolatileState};
use foldhash::fast::FixedState;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

/// The state of one shard.
#[derive(Debug, Default)]
pub struct Engine {
    pub(crate) durable: DurableState,
    pub(crate) queues: Queues,
    pub(crate) volatile: VolatileState,
    pub(crate) snapshots: Snapshots,
}

impl Engine {
    /// The term of the last opening.
    pub fn term(&self) -> u64 {
        self.durable.term
    }

    /// A number that is equal where equal records were applied, whatever else happened. For an
    /// engine whose chunks are all in memory; 0 if one is not.
    pub fn hash(&self) -> u64 {
        self.hash_with(|page, _| Err(page)).unwrap_or(0)
    }

    /// The same, with the pages of cold chunks from `load`.
    pub fn hash_with<E>(
        &self,
        mut load: impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
    ) -> Result<u64, LoadError<E>> {
        let mut hasher = FixedState::default().build_hasher();
        self.durable.hash_into(&mut hasher);
        for queue in self.queues.durable() {
            (queue.id, queue.namespace, &queue.name, queue.stored.chunks.sums.returned)
                .hash(&mut hasher);
            queue.each_chunk(&mut load, &mut |base, chunk| {
                for item in chunk.history.pasts() {
                    (base + u64::from(item.delta), item.past).hash(&mut hasher);
                }
            })?;
            queue.policies.durable.hash(&mut hasher);
            queue.each_chunk(&mut load, &mut |base, chunk| {
                chunk.each_resident(&StateSet::RETAINED, |_, row| {
                    (base + u64::from(chunk.columns().rows[row].delta)).hash(&mut hasher);
                });
            })?;
            if queue.stored.suspect_below > 0 {
                queue.stored.suspect_below.hash(&mut hasher);
            }
            for (tag, value) in queue.own_settings().tags() {
                (tag, format!("{value:?}")).hash(&mut hasher);
            }
            self.each_of(queue.id, &mut load, &mut |seq, size, has| {
                (seq, size).hash(&mut hasher);
                (has.deadline_ms, has.not_before_ms, has.key, has.priority).hash(&mut hasher);
            })?;
        }
        Ok(hasher.finish())
    }

    /// The record that begins this opening: a new term and a block of numbers that nobody used.
    /// Nothing is admitted before it was applied.
    pub fn opening(&self) -> Record<'static> {
        Record::Opened {
            term: self.durable.term.saturating_add(1),
            block: self.durable.block.saturating_add(1),
        }
    }

    /// The record that reserves the next block of numbers, when the current one runs low.
    pub fn reservation(&mut self) -> Option<Record<'static>> {
        let wanted = self.durable.block.saturating_add(1);
        let left = first_of(wanted).saturating_sub(self.volatile.next_seq);
        if left > SEQ_BLOCK / 2 || self.volatile.pending.block == wanted {
            return None;
        }
        self.volatile.pending.block = wanted;
        Some(Record::BlockReserved { block: wanted })
    }

    /// The record of [`Self::reservation`] was not written: it is to be given again.
    pub fn forget_reservation(&mut self) {
        self.volatile.pending.block = 0;
    }

    /// Begins a session, unless it is one too many of its namespace or user.
    pub fn attach(
        &mut self,
        namespace: &str,
        principal: Arc<Principal>,
    ) -> Result<SessionId, Refusal> {
        self.attach_as(namespace, principal, Presence::Connection)
    }

    /// Like [`Self::attach`], for a session that need not be a client's connection.
    pub fn attach_as(
        &mut self,
        namespace: &str,
        principal: Arc<Principal>,
        presence: Presence,
    ) -> Result<SessionId, Refusal> {
        let id = self.durable.namespace_names.get(namespace).copied();
        // Shards copy the state of a deleted namespace through internal sessions.
        let id = id.filter(|id| presence == Presence::Internal || !self.durable.is_deleted(*id));
        let id = id.ok_or(Refusal::NoSuchNamespace)?;
        let space = self.durable.namespaces.get(&id).ok_or(Refusal::NoSuchNamespace)?;
        let connections = self.volatile.usage.connections.of(&id);
        if presence == Presence::Connection && connections >= self.own_limit(id, "max-connections")
        {
            return Err(Refusal::TooManySessions);
        }
        let session = Session::new((id, space.name.clone()), principal, (presence, None));
        self.volatile.add_session(session)
    }

    /// Starts a session of a home, whose engine has no namespaces and only checks permissions.
    #[doc(hidden)]
    pub fn attach_at_home(
        &mut self,
        namespace: &str,
        principal: Arc<Principal>,
    ) -> Result<SessionId, Refusal> {
        let name = Name::new(namespace.as_bytes()).map_err(|_| Refusal::NoSuchNamespace)?;
        let place = (Presence::Internal, None);
        self.volatile.add_session(Session::new((NamespaceId::DEFAULT, name), principal, place))
    }

    /// Begins another session of the same connection: what it has open, its credit and its end are
    /// its own, the exclusive queues are those of both.
    pub fn attach_beside(&mut self, first: SessionId) -> Result<SessionId, Refusal> {
        let there = self.volatile.sessions.get(first.0).ok_or(Refusal::Closing)?;
        let namespace = (there.namespace, there.namespace_name.clone());
        let session =
            Session::new(namespace, Arc::clone(&there.principal), (there.presence, Some(first.0)));
        self.volatile.add_session(session)
    }

    /// Stops counting a connection and its channels toward the limits of its user and namespace.
    pub fn exempt_from_limits(&mut self, first: SessionId) {
        let channels = self.volatile.sessions.get(first.0).map(|it| it.channels.clone());
        for key in channels.into_iter().flatten().chain([first.0]) {
            if let Some(session) = self.volatile.sessions.get_mut(key) {
                self.volatile.usage.exempt(session);
            }
        }
    }

    /// Returns the place where the failed permission checks of a session leave their details.
    pub fn last_denial(&self, session: SessionId) -> LastDenial {
        self.volatile.sessions.get(session.0).map_or_default(|who| who.last_denial.clone())
    }

    /// Lets a session do anything with what has that name, or begins with it and `/`.
    pub fn grant_prefix(&mut self, session: SessionId, name: &str) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.own_name = Some(name.into());
        }
    }

    /// Lets a session do anything with the queues that have exactly these names.
    pub fn grant_queues(&mut self, session: SessionId, names: &[&str]) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.own_queues = names.iter().map(|name| Box::from(*name)).collect();
        }
    }

    /// The name of a session's user, and its namespace.
    pub fn owner_of(&self, session: SessionId) -> Option<(String, Name)> {
        let who = self.volatile.sessions.get(session.0)?;
        Some((who.principal.name.clone(), who.namespace_name.clone()))
    }

    /// Admits one message and gives it its number. The route must be current.
    pub fn admit(&mut self, size: u32) -> Result<u64, Refusal> {
        if size > MESSAGE_BYTES_MAX {
            return Err(Refusal::MessageTooLarge);
        }
        let seq = self.volatile.next_seq;
        if seq >= first_of(self.durable.block.saturating_add(1)) {
            return Err(Refusal::TooManyInFlight);
        }
        self.volatile.next_seq = seq + 1;
        Ok(seq)
    }

    /// Notes that an admitted message is on its way into durable queues (as they stand in a
    /// record), so that nobody takes them for empty.
    pub fn note_in_flight(&mut self, size: u32, targets: &[u8]) {
        let (whole, _) = targets.as_chunks::<4>();
        for id in whole {
            if let Some(queue) = self.queues.all.get_mut(&QueueId(u32::from_le_bytes(*id))) {
                queue.note_in_flight(size);
            }
        }
    }

    /// A message that was noted so is not on its way.
    pub fn forget_in_flight(&mut self, size: u32, targets: &[u8]) {
        let (whole, _) = targets.as_chunks::<4>();
        for id in whole {
            if let Some(queue) = self.queues.all.get_mut(&QueueId(u32::from_le_bytes(*id))) {
                queue.arrived(size);
            }
        }
    }

    /// Gives a record that is not a message its number, so that all records of a lane rise.
    pub fn number(&mut self) -> u64 {
        let seq = self.volatile.next_seq;
        self.volatile.next_seq += 1;
        seq
    }

    /// Puts a message that was just admitted into transient queues. Says how many it reached: the
    /// caller keeps its body until as many numbers came back in [`Effects::freed`].
    pub fn place(
        &mut self,
        seq: u64,
        size: u32,
        conditions: Conditions,
        targets: &[QueueId],
    ) -> u32 {
        let place = |id: &QueueId| {
            self.queues.edit(*id, |queue| queue.append(seq, size, &conditions)).map_or(0, |()| 1)
        };
        targets.iter().map(place).sum()
    }

    /// Applies a record that is committed. Total: it never refuses.
    pub fn apply(&mut self, record: &Record<'_>, effects: &mut Effects) {
        let has_changed = match *record {
            Record::Published { seq, size, ref conditions, targets, origin, .. } => {
                // What is moved leaves its old queue with the same record, or nothing happens.
                let comes = origin.is_none_or(|from| {
                    self.remove((from.queue, from.cause), &[(from.seq, from.seq)])
                });
                let has_arrived = if conditions.first_seq == 0 || self.indexes_first_seq(seq) {
                    self.arrive((seq, size, comes), conditions, targets)
                } else {
                    self.arrive_unindexed((seq, size, comes), conditions, targets)
                };
                has_arrived || origin.is_some() && comes
            }
            Record::Settled { queue, cause, ranges } => self.remove((queue, cause), ranges),
            Record::Acked { each } => {
                for (queue, seq) in each.iter() {
                    let is_there = self.remove((queue, Cause::Acked), &[(seq, seq)]);
                    effects.noops += u64::from(!is_there);
                }
                return;
            }
            Record::Returned { queue, messages, note, .. } => {
                self.queues.edit(queue, |queue| queue.note_returned(messages, note)) > Some(0)
            }
            Record::QueueChanged { id, ref policies } => self.set_policies(id, policies),
            Record::QueueRenamed { id, ref name } => self.rename_queue(id, name),
            Record::QueueDeleted { id } => self.apply_queue_deleted(id, effects),
            Record::Rewound { queue, first, below } => {
                self.queues.edit(queue, |queue| queue.rewind(first, below)) > Some(0)
            }
            Record::Forked { from, to, first } => self.fork((from, to), first),
            _ => self.apply_other(record, effects),
        };
        effects.noops += u64::from(!has_changed);
    }

    /// Puts a message into the durable queues that are there.
    #[inline]
    fn arrive(
        &mut self,
        (seq, size, comes): (u64, u32, bool),
        conditions: &Conditions,
        targets: Targets<'_>,
    ) -> bool {
        self.volatile.next_seq = self.volatile.next_seq.max(seq.saturating_add(1));
        let is_new = comes && seq > self.durable.last_seq;
        self.durable.last_seq = self.durable.last_seq.max(seq);
        let (mut has_changed, may_repeat) = (false, targets.iter().len() > 1);
        for target in targets.iter() {
            self.queues.edit(target, |queue| {
                queue.arrived(size.saturating_sub(conditions.head_bytes));
                // Total also for a record that names a queue twice: it gets one.
                if is_new && !(may_repeat && queue.stored.chunks.newest() == Some(seq)) {
                    queue.append(seq, size, conditions);
                    has_changed = true;
                }
            });
        }
        has_changed
    }

    #[cold]
    fn arrive_unindexed(
        &mut self,
        message: (u64, u32, bool),
        conditions: &Conditions,
        targets: Targets<'_>,
    ) -> bool {
        self.arrive(message, &Conditions { first_seq: 0, ..*conditions }, targets)
    }

    /// Takes messages out that were settled, or notes that they were where the queue keeps them.
    #[inline]
    fn remove(&mut self, (id, cause): (QueueId, Cause), ranges: &[SeqRange]) -> bool {
        self.queues.edit(id, |queue| queue.remove(ranges, cause)) > Some(0)
    }

    fn fork(&mut self, (from, to): (QueueId, QueueId), first: u64) -> bool {
        let has_any = self.queues.fork((from, to), first);
        // The snapshot that is being written may replace pages of the source that the fork needs.
        if let Some(fork) = self.queues.get(to).filter(|_| !self.snapshots.fresh.is_empty()) {
            let pages = fork.stored.chunks.places.iter().map(|place| place.chunk.page);
            let pages = pages.filter(|page| page.number != 0);
            self.snapshots.unfinished.extend(pages.map(|page| (page.number, page.bytes())));
        }
        has_any
    }

    /// Shows the number, size and conditions of every live message of a durable queue, in order.
    /// The pages of entries that are not in memory come from `load`.
    pub fn each_of<E>(
        &self,
        queue: QueueId,
        load: &mut impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
        see: &mut dyn FnMut(u64, u32, Conditions),
    ) -> Result<(), LoadError<E>> {
        let Some(queue) = self.queues.get(queue) else { return Ok(()) };
        queue.each_chunk(load, &mut |base, chunk| chunk.show(base, see))
    }

    fn rename_queue(&mut self, id: QueueId, name: &Name) -> bool {
        let Some(queue) = self.queues.all.get_mut(&id) else { return false };
        let Some(space) = self.durable.namespaces.get_mut(&queue.namespace) else { return false };
        if space.queues.contains_key(name) {
            return false;
        }
        space.queues.remove(&queue.name);
        space.queues.insert(name.clone(), id);
        queue.name = name.clone();
        self.forget_routes();
        true
    }

    fn apply_queue_deleted(&mut self, id: QueueId, effects: &mut Effects) -> bool {
        self.volatile.pending.gone_queues.remove(&id);
        // What goes takes its bindings with it: routes that used them have to be found again.
        self.queue_changed(id);
        let loose = self.durable.bindings.leading_to(Target::Queue(id));
        let loose: Vec<_> = loose.map(|(exchange, _)| exchange).collect();
        let Some(queue) = self.take_queue(id, effects) else { return false };
        self.durable.delete_queue(id, queue.namespace, &queue.name);
        self.follow_owner(queue.namespace, &queue.name);
        if queue.stored.chunks.alive() > CHUNK_ENTRIES as u64 {
            self.volatile.durable_remains.push(Remains { _chunks: queue.stored.chunks });
        }
        for exchange in loose {
            if queue.policies.durable && !queue.policies.auto_delete {
                self.desert(exchange);
            }
            self.lost_binding(exchange);
        }
        true
    }

    fn apply_other(&mut self, record: &Record<'_>, effects: &mut Effects) -> bool {
        let loose = self.loosen(record, effects);
        if let Record::Defined(definition) = record {
            self.note_push_use(definition);
        }
        let Self { durable, queues, .. } = self;
        let has_changed = durable.apply(record, |id| queues.all.contains_key(&id));
        match *record {
            Record::Opened { term, block } => {
                self.apply_policies();
                self.volatile.leases.begin_term(term);
                // The first number of the block is this record's own.
                let next = first_of(block).saturating_add(1);
                self.volatile.next_seq = self.volatile.next_seq.max(next);
                self.queues.edit_all(Queue::forget_arrivals);
                self.find_unmoved();
            }
            Record::WorkerBegun { id, kind, queue, below } if has_changed => {
                self.volatile.workers.insert(id, Worker::new(Task { kind, queue, below }));
            }
            Record::WorkerEnded { id } => {
                self.volatile.workers.remove(&id);
            }
            Record::KeyUsed { ref key, .. } => self.volatile.keys.arrived(key),
            Record::Defined(ref definition) => self.follow_definition(definition),
            _ => self.follow_topology(record, has_changed, effects),
        }
        for exchange in loose {
            self.lost_binding(exchange);
        }
        has_changed
    }

    /// An exchange that goes takes its bindings with it. Says from which exchanges they lead.
    fn loosen(&mut self, record: &Record<'_>, effects: &mut Effects) -> Vec<ExchangeId> {
        let Record::ExchangeDeleted { id } = *record else { return Vec::new() };
        self.exchange_changed(id);
        self.cancel_subscribers(id, effects);
        // The exchanges whose alternate it was have changed too.
        self.volatile.unreported.take_if(|_| self.durable.alternates.contains_key(&id));
        if let Some(queue) = self.holding_queue(id) {
            self.mark_deleted(queue);
        }
        let bound = self.durable.bindings.of(id).into_iter().flat_map(Table::iter);
        for queue in self.session_queues_among(id, bound.map(|(_, target)| target)) {
            self.mark_deleted(queue);
        }
        let leading = self.durable.bindings.leading_to(Target::Exchange(id));
        leading.map(|(exchange, _)| exchange).collect()
    }

    /// Returns the queues among `bound` that exist only for a subscription to an exchange.
    fn session_queues_among(
        &self,
        exchange: ExchangeId,
        bound: impl Iterator<Item = Target>,
    ) -> Vec<QueueId> {
        let queues = bound.filter_map(|target| match target {
            Target::Queue(id) => self.queues.get(id),
            Target::Exchange(_) => None,
        });
        queues.filter(|queue| queue.source == Some(exchange)).map(|queue| queue.id).collect()
    }

    fn follow_binding(&mut self, exchange: ExchangeId, target: Target, key: &[u8]) {
        self.volatile.pending.arrived(exchange, target, key);
        self.binding_changed(exchange, key);
        self.lost_binding(exchange);
    }

    /// Brings the floor in line with a change of topology that was just applied.
    fn follow_topology(&mut self, record: &Record<'_>, has_changed: bool, effects: &mut Effects) {
        match *record {
            Record::NamespaceDeclared { name, .. } => {
                self.volatile.pending.namespaces.remove(name);
            }
            Record::Bound { exchange, queue, key } | Record::Unbound { exchange, queue, key } => {
                let is_durable = self.queues.get(queue).is_some_and(|it| it.policies.durable);
                if is_durable && matches!(record, Record::Unbound { .. }) {
                    self.desert(exchange);
                }
                self.follow_binding(exchange, Target::Queue(queue), key);
            }
            Record::ExchangeBound { from, to, key } | Record::ExchangeUnbound { from, to, key } => {
                self.follow_binding(from, Target::Exchange(to), key);
            }
            Record::QueueDeclared { id, namespace, ref name, ref policies } => {
                let key = (namespace, name.clone());
                if self.volatile.pending.queues.get(&key).is_some_and(|(pending, _)| *pending == id)
                {
                    self.volatile.pending.queues.remove(&key);
                }
                let owner = self.volatile.pending.owners.remove(&id);
                if !has_changed {
                    return;
                }
                self.volatile.routes.raise_name(namespace, name.as_str());
                let policies = QueuePolicies::clone(policies);
                let mut queue = Queue::new(id, namespace, name.clone(), policies);
                queue.owner = owner;
                self.add_queue(queue);
                self.follow_owner(namespace, name);
            }
            Record::ExchangeDeclared { id, namespace, name, .. } => {
                self.mark_unreported(RoutingItem::Exchange(id));
                self.exchange_appeared(namespace, name);
                let Ok(name) = Name::new(name.as_bytes()) else { return };
                let key = (namespace, name);
                let pending = &mut self.volatile.pending.exchanges;
                if pending.get(&key).is_some_and(|(pending, _)| *pending == id) {
                    pending.remove(&key);
                }
            }
            Record::ExchangeDeleted { id } => {
                self.volatile.pending.gone_exchanges.remove(&id);
                self.volatile.deserted.remove(&id);
                let bindings = self.volatile.bindings.forget_exchange(id);
                let bound = bindings.iter().flat_map(Table::iter).map(|(_, target)| target);
                for queue in self.session_queues_among(id, bound) {
                    self.delete_transient(queue, effects);
                }
            }
            _ => {}
        }
    }

    /// Frees the memory that grows in an engine that applies records but never dispatches. Nothing
    /// may be dispatched afterward until a [`Record::Opened`] has been applied.
    pub fn forget_waiting(&mut self) {
        self.queues.edit_all(Queue::forget_arrivals);
    }

    /// What is left of long queues that are gone. Dropping it takes a while: not under a lock.
    pub fn take_remains(&mut self) -> Vec<Remains> {
        std::mem::take(&mut self.volatile.durable_remains)
    }
}

/// The first number of a block. No log holds a block that does not fit; applying must not care.
fn first_of(block: u64) -> u64 {
    block.saturating_mul(SEQ_BLOCK)
}
