//! Paginated lists of resources (see `crates/engine/src/admin/list.rs`). Sessions and subscriptions
//! are listed in `connections.rs`. In a cluster with several shards, these methods cover only the
//! session's own shard, and `merged/` covers all of them.

use crate::jobs::report::WorkerReport;
use crate::session::Session;
use crate::stats::StatsSnapshot;
use courant_engine::{
    BindTo, BindingPlace, ListedBinding, ListedExchange, ListedQueue, Operation, Part, Refusal,
    WorkerId,
};

impl Session {
    /// Lists the queues whose names follow `after`, sorted by name. Returns at most `count`, and
    /// never more than 1,000.
    pub fn queues(&self, after: Option<&str>, count: usize) -> Result<Part<ListedQueue>, Refusal> {
        self.shard.lock().engine.list_queues(self.id, after, count)
    }

    /// Returns one queue in the same form as [`Session::queues`].
    pub fn queue(&self, name: &str) -> Result<ListedQueue, Refusal> {
        self.shard.lock().engine.list_queue(self.id, name)
    }

    /// Lists the namespaces that the user can access, paginated like [`Session::queues`].
    pub fn namespaces(&self, after: Option<&str>, count: usize) -> Result<Part<()>, Refusal> {
        self.shard.lock().engine.list_namespaces(self.id, after, count)
    }

    /// Lists bindings by exchange name, paginated like [`Session::queues`]. `of` restricts the list
    /// to one queue or exchange.
    pub fn bindings(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<&BindingPlace>,
        count: usize,
    ) -> Result<(Vec<ListedBinding>, Option<BindingPlace>), Refusal> {
        self.shard.lock().engine.list_bindings(self.id, of, after, count)
    }

    /// Lists exchanges and topics, paginated like [`Session::queues`].
    pub fn exchanges(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedExchange>, Refusal> {
        self.shard.lock().engine.list_exchanges(self.id, after, count)
    }

    /// Returns one exchange or topic in the same form as [`Session::exchanges`].
    pub fn exchange(&self, name: &str) -> Result<ListedExchange, Refusal> {
        self.shard.lock().engine.list_exchange(self.id, name)
    }

    /// Lists the background operations on the queues that the session may inspect, sorted by ID and
    /// paginated like [`Session::queues`]. Also returns the `after` value for the next page.
    pub fn workers(
        &self,
        after: Option<u32>,
        count: usize,
    ) -> Result<(Vec<WorkerReport>, Option<u32>), Refusal> {
        let view = self.view()?;
        let behind = after.map(WorkerId);
        let (found, more) = self.shard.lock().engine.list_workers(self.id, behind, count)?;
        let mut found: Vec<_> = found.into_iter().map(WorkerReport::from).collect();
        if more.is_some() {
            return Ok((found, more.map(|id| id.0)));
        }
        // Redrive IDs are above all IDs of the engine's workers.
        let redrives = self.jobs.redrives.after(after).into_iter();
        found.extend(redrives.filter(|it| view.sees_in(&it.namespace, &it.queue)));
        let is_cut = found.len() > count.max(1);
        found.truncate(count.max(1));
        let last = found.last().map(|last| last.id);
        Ok((found, last.filter(|_| is_cut)))
    }

    /// Returns the broker's counters. Requires the inspect permission for the whole namespace.
    pub fn stats(&self) -> Result<StatsSnapshot, Refusal> {
        self.shard.lock().engine.allow_all(self.id, Operation::Inspect)?;
        Ok(self.shard.stats.snapshot())
    }
}
