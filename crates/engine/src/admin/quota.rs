//! Checks requests against the quotas of namespaces and users.

use crate::engine::Engine;
use crate::id::SessionId;
use crate::limits::TOPOLOGY_MEMORY;
use crate::name::{ExchangeId, NamespaceId};
use crate::queue::Queue;
use crate::refusal::Refusal;
use crate::state::quota::{LimitReader, Quotas, Usage};

/// About the memory of a queue without messages, and of an exchange or a binding with a pattern.
const QUEUE_BYTES: u64 = 2 << 10;
const BINDING_BYTES: u64 = 1_536;

impl Engine {
    /// Puts a queue there that is not there yet.
    pub(crate) fn add_queue(&mut self, mut queue: Queue) {
        let own = queue.own_settings();
        self.durable.has_written_format |= own.needs_written_format();
        let applied = self.durable.applied(&queue, own);
        if applied.settings != *own {
            queue.set_policies(own.clone(), applied.settings);
        }
        self.volatile.usage.queues.add(&queue.namespace);
        self.queues.insert(queue);
    }

    /// Puts other quotas in the place of those there are.
    pub fn set_quotas(&mut self, quotas: Quotas) {
        self.volatile.usage.quotas = quotas;
    }

    /// Limits the estimated memory of queues, exchanges and bindings to `allowed_bytes`, or to what
    /// they take now plus `free_bytes` if that is more. While no memory is free, the limit stays
    /// where it is. Returns true if they have reached the previous limit or the new one.
    pub fn limit_topology(&mut self, allowed_bytes: u64, free_bytes: u64) -> bool {
        let (was_full, bytes) = (self.check_memory(0).is_err(), self.topology_bytes());
        let usage = &mut self.volatile.usage;
        let is_fixed = free_bytes == 0 && usage.has_no_free_memory;
        let max =
            if is_fixed { usage.topology_bytes_max } else { bytes.saturating_add(free_bytes) };
        usage.topology_bytes_max = allowed_bytes.max(max);
        usage.has_no_free_memory = free_bytes == 0;
        was_full || self.check_memory(0).is_err()
    }

    fn topology_bytes(&self) -> u64 {
        let bindings = self.durable.bindings.total() + self.volatile.bindings.total();
        self.queues.all.len() as u64 * QUEUE_BYTES
            + (self.durable.exchanges.len() + bindings) as u64 * BINDING_BYTES
    }

    fn check_memory(&self, slack_bytes: u64) -> Result<(), Refusal> {
        let bytes_max = self.volatile.usage.topology_bytes_max.saturating_add(slack_bytes);
        (self.topology_bytes() < bytes_max).then_some(()).ok_or(Refusal::NamespaceQuota)
    }

    /// Lets namespaces have their own `max-connections` and `max-queues`. The function gets the
    /// metadata of a namespace and the name of a limit.
    pub fn set_limit_reader(&mut self, read: LimitReader) {
        self.volatile.usage.read_limit = Some(read);
    }

    /// Returns the limit `name` from the metadata of a namespace, or `usize::MAX` if it has none.
    pub(crate) fn own_limit(&self, namespace: NamespaceId, name: &str) -> usize {
        let metadata =
            self.durable.namespaces.get(&namespace).and_then(|it| it.state.metadata.as_deref());
        metadata
            .zip(self.volatile.usage.read_limit)
            .and_then(|(it, read)| read(it, name))
            .unwrap_or(usize::MAX)
    }

    /// What the namespace of a session may not have more of, in words: `queues`, `bindings`.
    pub fn used_up(&self, session: SessionId) -> Option<String> {
        let namespace = self.volatile.sessions.get(session.0)?.namespace;
        if self.check_memory(0).is_err() {
            return Some(TOPOLOGY_MEMORY.to_owned());
        }
        let all = [
            ("queues", self.room_for_queue(namespace)),
            ("exchanges", self.room_for_exchange(namespace)),
            ("bindings", self.room_for_binding(namespace)),
        ];
        let used_up: Vec<_> =
            all.iter().filter(|(_, room)| room.is_err()).map(|(what, _)| *what).collect();
        (!used_up.is_empty()).then(|| used_up.join(" and "))
    }

    /// Returns true if one queue more may be in a namespace.
    pub(crate) fn room_for_queue(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        self.check_memory(0)?;
        self.check_queue_quota(namespace)
    }

    /// Like [`Self::room_for_queue`], without the limit on memory.
    pub(crate) fn check_queue_quota(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        let Usage { quotas, queues, .. } = &self.volatile.usage;
        let (there, pending) = (queues.of(&namespace), &self.volatile.pending.queues);
        let own = self.own_limit(namespace, "max-queues");
        within(quotas.queues_per_namespace_max.min(own), there, pending.len(), || {
            pending.keys().filter(|(space, _)| *space == namespace).count()
        })
    }

    /// Returns true if one exchange more may be in a namespace.
    pub(crate) fn room_for_exchange(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        self.check_memory(0)?;
        let max = self.volatile.usage.quotas.exchanges_per_namespace_max;
        let Some(space) = self.durable.namespaces.get(&namespace) else { return Ok(()) };
        let pending = &self.volatile.pending.exchanges;
        // Copies do not count.
        within(max, 0, space.exchanges.len() + pending.len(), || {
            let new = pending.keys().filter(|(of, _)| *of == namespace).map(|(_, name)| name);
            let names = space.exchanges.keys().chain(new);
            names.filter(|name| self.owns_name(namespace, name.as_str())).count()
        })
    }

    /// Returns true if one binding more may be in a namespace.
    pub(crate) fn room_for_binding(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        // A subscriber's queue that has just been accepted must also get its binding.
        self.check_memory(QUEUE_BYTES)?;
        let max = self.volatile.usage.quotas.bindings_per_namespace_max;
        let (durable, volatile) = (&self.durable.bindings, &self.volatile.bindings);
        let there = durable.count_in(namespace) + volatile.count_in(namespace);
        let pending = &self.volatile.pending.bindings;
        let is_here = |exchange: &ExchangeId| {
            self.durable.exchanges.get(exchange).is_some_and(|there| there.namespace == namespace)
        };
        within(max, there, pending.len(), || {
            let made = pending.iter().filter(|(_, (is_bound, _))| *is_bound);
            let here = made.filter(|((exchange, ..), _)| is_here(exchange));
            here.filter(|((exchange, to, key), _)| !durable.has(*exchange, key, *to)).count()
        })
    }
}

/// Returns true if one more is allowed. What is in flight is counted, by `count`, only where the
/// most that it can be would matter.
fn within(
    max: usize,
    there: usize,
    pending_most: usize,
    count: impl Fn() -> usize,
) -> Result<(), Refusal> {
    if there + pending_most < max || there + count() < max {
        Ok(())
    } else {
        Err(Refusal::NamespaceQuota)
    }
}
