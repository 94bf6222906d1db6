//! Paginated lists of resources (see `crates/engine/src/admin/list.rs`). Sessions and subscriptions
//! are listed in `connections.rs`. In a cluster with several shards, these methods cover only the
//! session's own shard, and `merged/` covers all of them.

use crate::jobs::report::WorkerReport;
use crate::session::Session;
use crate::session::local::ShardSession;
use crate::stats::StatsSnapshot;
use courant_engine::{
    BindTo, BindingPlace, Engine, ListedBinding, ListedExchange, ListedQueue, Name, Operation,
    Part, Refusal, WorkerId,
};

/// The items of one step through objects that the user may not inspect.
const SKIP_COUNT: usize = 1000;

impl Session {
    /// Lists the queues whose names follow `after`, sorted by name. Returns at most `count`, and
    /// never more than 1,000.
    pub fn queues(&self, after: Option<&str>, count: usize) -> Result<Part<ListedQueue>, Refusal> {
        self.local().queues(after, count)
    }

    /// Lists the namespaces that the user can access, paginated like [`Session::queues`].
    pub fn namespaces(&self, after: Option<&str>, count: usize) -> Result<Part<()>, Refusal> {
        self.local().namespaces(after, count)
    }

    /// Lists bindings by exchange name, paginated like [`Session::queues`]. `of` restricts the list
    /// to one queue or exchange.
    pub fn bindings(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<&BindingPlace>,
        count: usize,
    ) -> Result<(Vec<ListedBinding>, Option<BindingPlace>), Refusal> {
        self.local().bindings(of, after, count)
    }

    /// Lists exchanges and topics, paginated like [`Session::queues`].
    pub fn exchanges(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedExchange>, Refusal> {
        self.local().exchanges(after, count)
    }

    /// Returns one exchange or topic in the same form as [`Session::exchanges`].
    pub fn exchange(&self, name: &str) -> Result<ListedExchange, Refusal> {
        self.local().exchange(name)
    }

    /// Lists the background operations on the queues that the session may inspect, sorted by ID and
    /// paginated like [`Session::queues`]. Also returns the `after` value for the next page.
    pub fn workers(
        &self,
        after: Option<u32>,
        count: usize,
    ) -> Result<(Vec<WorkerReport>, Option<u32>), Refusal> {
        self.local().workers(after, count)
    }

    /// Returns the broker's counters. Requires the inspect permission for the whole namespace.
    pub fn stats(&self) -> Result<StatsSnapshot, Refusal> {
        self.local().stats()
    }
}

impl ShardSession {
    /// Lists the queues whose names follow `after`, sorted by name.
    pub(crate) fn queues(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedQueue>, Refusal> {
        self.by_name(after, count, |engine, after, count| engine.list_queues(self.id, after, count))
    }

    pub(crate) fn namespaces(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<()>, Refusal> {
        self.shard.lock().engine.list_namespaces(self.id, after, count)
    }

    pub(crate) fn bindings(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<&BindingPlace>,
        count: usize,
    ) -> Result<(Vec<ListedBinding>, Option<BindingPlace>), Refusal> {
        self.bindings_from(of, (after, false), count)
    }

    /// Like [`Session::bindings`], with the start of [`Engine::list_bindings_from`].
    pub(crate) fn bindings_from(
        &self,
        of: Option<BindTo<'_>>,
        start: (Option<&BindingPlace>, bool),
        count: usize,
    ) -> Result<(Vec<ListedBinding>, Option<BindingPlace>), Refusal> {
        let list = |engine: &Engine, cursor: Option<&BindingPlace>, count| {
            let start = cursor.map_or(start, |cursor| (Some(cursor), false));
            engine.list_bindings_from(self.id, of, start, count)
        };
        self.visible_page(count, list, |binding| BindingPlace {
            exchange: binding.exchange.clone(),
            at: Some((binding.key.clone(), binding.target)),
        })
    }

    pub(crate) fn exchanges(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedExchange>, Refusal> {
        let list = |engine: &Engine, after: Option<&str>, count| {
            engine.list_exchanges(self.id, after, count)
        };
        self.by_name(after, count, list)
    }

    pub(crate) fn exchange(&self, name: &str) -> Result<ListedExchange, Refusal> {
        self.shard.lock().engine.list_exchange(self.id, name)
    }

    pub(crate) fn workers(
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

    /// Returns the broker's counters.
    pub(crate) fn stats(&self) -> Result<StatsSnapshot, Refusal> {
        self.shard.lock().engine.allow_all(self.id, Operation::Inspect)?;
        Ok(self.shard.stats.snapshot())
    }

    /// Runs [`Self::visible_page`] on a list that is sorted by name.
    pub(super) fn by_name<T>(
        &self,
        after: Option<&str>,
        count: usize,
        list: impl Fn(&Engine, Option<&str>, usize) -> Result<Part<T>, Refusal>,
    ) -> Result<Part<T>, Refusal> {
        let list = |engine: &Engine, cursor: Option<&Name>, count| {
            list(engine, cursor.map(Name::as_str).or(after), count).map(|it| (it.items, it.more))
        };
        let (items, more) = self.visible_page(count, list, |(name, _)| name.clone())?;
        Ok(Part { items, more })
    }

    /// Returns a page whose cursor reveals no object that the user may not inspect.
    ///
    /// The engine's cursor is the last object that it has examined. For a user with limited
    /// permissions, this continues until it has an item, and makes the last item the cursor. `list`
    /// starts where the caller wants if it gets no cursor. The lock is released after each step.
    fn visible_page<T, C>(
        &self,
        count: usize,
        list: impl Fn(&Engine, Option<&C>, usize) -> Result<(Vec<T>, Option<C>), Refusal>,
        cursor_of: impl Fn(&T) -> C,
    ) -> Result<(Vec<T>, Option<C>), Refusal> {
        let (mut items, mut cursor) = list(&self.shard.lock().engine, None, count)?;
        if cursor.is_none() || self.view()?.sees_all() {
            return Ok((items, cursor));
        }
        while items.is_empty() && cursor.is_some() {
            (items, cursor) = list(&self.shard.lock().engine, cursor.as_ref(), SKIP_COUNT)?;
        }
        let has_more = cursor.is_some() || items.len() > count.max(1);
        items.truncate(count.max(1));
        let cursor = items.last().filter(|_| has_more).map(cursor_of);
        Ok((items, cursor))
    }
}
