//! Adds up the counters, overviews and histories of all shards.

use super::Merged;
use crate::admin::overview::{
    Find, FoundQueue, History, Memory, Overview, PROBLEMS, STUCK_MAX, SortBy, Stuck, Volume,
};
use crate::admin::router::merged::calls::{
    CountConnections, FindQueues, ReadHistory, ReadOverview, ReadQueueHistory, ReadStats,
    ReadTotals,
};
use crate::delivery::link::Request;
use crate::delivery::partition::Boxed;
use crate::error::Refused;
use crate::memory::parts;
use crate::session::Session;
use crate::session::call::Call as _;
use crate::session::local::ShardSession;
use crate::stats::StatsSnapshot;
use crate::stats::alarm::Alarm;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use courant_engine::internal::is_internal;
use courant_storage::platform::{Host, host};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

const INCOMPLETE: &str =
    "a shard does not respond, so the figures are incomplete: check courant cluster status";
const UNKNOWN_PROBLEM: &str = "a shard has a problem: check /readyz on each node";

/// Tells the shards of one node apart from those of the others.
fn process_id() -> u64 {
    static RANDOM: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0_u8));
    host().map_or_else(|| *RANDOM, Host::process_id)
}

/// The messages in the queues of all namespaces, without the internal queues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredTotals {
    /// The number of ready, delayed and unacked messages.
    pub messages: u64,
    /// Their total size, in bytes.
    pub bytes: u64,
}

/// One shard's counters, and the process that they come from.
pub(crate) type StatsPart = (Box<StatsSnapshot>, u64);

/// One shard's overview.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OverviewPart {
    /// The overview, without its problems and stuck queues.
    sums: Overview,
    problems: Vec<String>,
    /// The stuck queues, each with its urgency.
    stuck: Vec<(u64, Stuck)>,
    top: Vec<FoundQueue>,
}

impl Session {
    /// Combines this shard's value with the responses of the other shards, if there are any.
    async fn merge<T: DeserializeOwned + Send + 'static>(
        &self,
        own: T,
        request: Request<Result<T, Refusal>>,
    ) -> Merged<Vec<(u16, T)>> {
        Merged::of_checked(Some((self.here(), own)), self.router.gather(request).await)
    }

    /// Returns the sums of the counters. An alarm has its earliest start, and the free disk space
    /// is the lowest of any shard. Requires the inspect permission for the whole namespace.
    pub async fn merged_stats(&self) -> Result<Merged<StatsSnapshot>, Refused> {
        let stats = self.stats_of_shards().await;
        stats.map_err(|refusal| self.local().with_details(Refused::about(refusal, "STATS")))
    }

    fn stats_of_shards(&self) -> Boxed<'_, Result<Merged<StatsSnapshot>, Refusal>> {
        Box::pin(async move {
            Ok(self.merge(self.local().stats_part()?, ReadStats.request()).await.map(|parts| {
                let (mut sums, mut processes) = (StatsSnapshot::default(), HashSet::new());
                for (_, (mut stats, process)) in parts {
                    if !processes.insert(process) {
                        (stats.cpu_us, stats.memory_bytes) = (0, 0);
                    }
                    sums.add(&stats);
                }
                sums
            }))
        })
    }

    /// Returns the active alarms, each with its shard. It requires the same permission as
    /// [`Self::merged_stats`].
    pub(crate) async fn merged_alarms(&self) -> Result<Merged<Vec<(u16, Alarm)>>, Refusal> {
        let parts = self.merge(self.local().stats_part()?, ReadStats.request()).await;
        Ok(parts.map(|parts| {
            let mut alarms = Vec::new();
            for (shard, (stats, _)) in parts {
                alarms.extend((stats.memory_alarm_since > 0).then_some((shard, Alarm::Memory)));
                alarms.extend((stats.disk_alarm_since > 0).then_some((shard, Alarm::Disk)));
            }
            alarms
        }))
    }

    /// Returns an overview and up to `count` queues, highest first by the sort key.
    ///
    /// The memory and the free disk space are those of the shard that is closest to its limit.
    pub async fn merged_overview(
        &mut self,
        sort: SortBy,
        count: usize,
    ) -> Result<Merged<(Overview, Vec<FoundQueue>)>, Refused> {
        let about = |refusal| Refused::about(refusal, "overview");
        let (overview, top) = self.local_mut().own_overview(sort, count).await.map_err(about)?;
        if !self.is_sharded() {
            return Ok(Merged::whole((overview, top)));
        }
        let own = self.local().overview_part(overview, top).map_err(about)?;
        let mut merged =
            self.merge(own, ReadOverview { sort, count }.request()).await.map(|parts| {
                let (overview, mut top) = sum_overviews(parts);
                sort_queues(&mut top, sort, sort != SortBy::Name);
                top.truncate(count);
                (Overview { now_ms: self.now().wall().0, ..overview }, top)
            });
        if !merged.missing.is_empty() {
            merged.value.0.problems.push(INCOMPLETE);
        }
        Ok(merged)
    }

    /// Like [`View::find`](crate::View::find), for the queues of all shards.
    pub async fn merged_find(
        &self,
        find: &Find<'_>,
    ) -> Result<Merged<(Vec<FoundQueue>, usize)>, Refusal> {
        let view = self.view()?;
        if !self.is_sharded() {
            return Ok(Merged::whole(view.find(find)));
        }
        // Any shard may have all queues up to the end of the page.
        let count = find.skip.saturating_add(find.count);
        let own = view.find(&Find { skip: 0, count, ..*find });
        let request =
            FindQueues { search: find.search, sort: find.sort, descending: find.descending, count }
                .request();
        Ok(self.merge(own, request).await.map(|parts| {
            let total = parts.iter().map(|(_, (_, total))| total).sum();
            let mut all: Vec<_> = parts.into_iter().flat_map(|(_, (found, _))| found).collect();
            sort_queues(&mut all, find.sort, find.descending);
            (all.into_iter().skip(find.skip).take(find.count).collect(), total)
        }))
    }

    /// Like [`Self::history`], with the sums of all shards. A shard's history starts with the term
    /// of its leader.
    pub async fn merged_history(&self) -> Result<Merged<History>, Refusal> {
        let mut sums = self.history()?;
        Ok(Merged::of_checked(None, self.router.gather(ReadHistory.request()).await).map(|parts| {
            // The latest points of all shards are less than one step apart.
            for (_, history) in parts {
                sums.end_ms = sums.end_ms.max(history.end_ms);
                for (sum, point) in sums.points.iter_mut().rev().zip(history.points.iter().rev()) {
                    if let Some(point) = point {
                        *sum.get_or_insert_default() += *point;
                    }
                }
            }
            sums
        }))
    }

    /// Like [`Self::history_of`], for a queue on any shard.
    pub async fn queue_history(&mut self, queue: &str) -> Result<History, Refusal> {
        self.router.call(ReadQueueHistory { queue }).await?
    }

    /// Returns the number of connections of each of these users, in all namespaces. Requires the
    /// inspect permission for everything.
    pub async fn merged_connections(
        &self,
        users: Vec<String>,
    ) -> Result<Merged<Vec<usize>>, Refusal> {
        let mut sums = self.local().connections_of(&users)?;
        Ok(Merged::of_checked(None, self.router.gather(CountConnections { users }.request()).await)
            .map(|parts| {
                for (_, counts) in parts {
                    sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
                }
                sums
            }))
    }

    /// Returns the totals of all queues. Requires the inspect permission for everything.
    pub async fn merged_totals(&self) -> Result<Merged<StoredTotals>, Refusal> {
        Ok(self.merge(self.local().stored_totals()?, ReadTotals.request()).await.map(|parts| {
            StoredTotals {
                messages: parts.iter().map(|(_, it)| it.messages).sum(),
                bytes: parts.iter().map(|(_, it)| it.bytes).sum(),
            }
        }))
    }
}

impl ShardSession {
    pub(super) fn stats_part(&self) -> Result<StatsPart, Refusal> {
        Ok((Box::new(self.stats()?), process_id()))
    }

    pub(super) async fn own_overview(
        &mut self,
        sort: SortBy,
        count: usize,
    ) -> Result<(Overview, Vec<FoundQueue>), Refusal> {
        let overview = self.overview().await?;
        if count == 0 {
            return Ok((overview, Vec::new()));
        }
        let descending = sort != SortBy::Name;
        Ok((
            overview,
            self.current_view()?.find(&Find { sort, descending, count, ..Find::default() }).0,
        ))
    }

    pub(super) fn overview_part(
        &self,
        mut sums: Overview,
        top: Vec<FoundQueue>,
    ) -> Result<OverviewPart, Refusal> {
        let view = self.view()?;
        let problems = sums.problems.drain(..).map(str::to_owned).collect();
        let stuck = sums.stuck.drain(..).map(|stuck| (view.urgency(&stuck.queue), stuck)).collect();
        Ok(OverviewPart { sums, problems, stuck, top })
    }

    pub(super) fn connections_of(&self, users: &[String]) -> Result<Vec<usize>, Refusal> {
        self.view()?.allow_everywhere()?;
        let state = self.shard.lock();
        Ok(users.iter().map(|user| state.engine.connections_of(user)).collect())
    }

    pub(super) fn stored_totals(&self) -> Result<StoredTotals, Refusal> {
        self.view()?.allow_everywhere()?;
        let (state, mut totals) = (self.shard.lock(), StoredTotals::default());
        for (_, _, counts) in
            state.engine.each_queue().filter(|(name, ..)| !is_internal(name.as_str()))
        {
            totals.messages += counts.ready + counts.delayed + counts.leased;
            totals.bytes += counts.bytes;
        }
        Ok(totals)
    }
}

/// Sorts queues as [`View::find`](crate::View::find) does.
fn sort_queues(queues: &mut [FoundQueue], sort: SortBy, descending: bool) {
    queues.order_by(|left, right| left.name.cmp(&right.name));
    let rank = |queue: &FoundQueue| sort.rank(&queue.counts, &queue.rates, queue.oldest_ms);
    match (sort, descending) {
        (SortBy::Name, true) => queues.reverse(),
        (_, true) => queues.order_by_key(|queue| Reverse(rank(queue))),
        (_, false) => queues.order_by_key(rank),
    }
}

fn sum_overviews(parts: Vec<(u16, OverviewPart)>) -> (Overview, Vec<FoundQueue>) {
    let (mut all, mut stuck, mut top) = (Overview::default(), Vec::new(), Vec::new());
    for (_, part) in parts {
        add_overview(&mut all, part.sums);
        for problem in part.problems {
            let known =
                PROBLEMS.into_iter().chain(parts::problems()).find(|known| *known == problem);
            let problem = known.unwrap_or(UNKNOWN_PROBLEM);
            if !all.problems.contains(&problem) {
                all.problems.push(problem);
            }
        }
        stuck.extend(part.stuck);
        top.extend(part.top);
    }
    stuck.order_by(|left, right| (right.0, &left.1.queue).cmp(&(left.0, &right.1.queue)));
    all.stuck = stuck.into_iter().take(STUCK_MAX).map(|(_, stuck)| stuck).collect();
    (all, top)
}

fn add_overview(all: &mut Overview, more: Overview) {
    let started = [all.started_ms, more.started_ms].into_iter().filter(|ms| *ms > 0).min();
    all.started_ms = started.unwrap_or(0);
    all.queues += more.queues;
    all.consumers += more.consumers;
    all.ready += more.ready;
    all.delayed += more.delayed;
    all.open += more.open;
    all.bytes += more.bytes;
    all.dead_letters += more.dead_letters;
    all.rates += more.rates;
    all.connections = all.connections.into_iter().chain(more.connections).reduce(|a, b| a + b);
    all.oldest = all.oldest.take().into_iter().chain(more.oldest).min_by_key(|(_, ms)| *ms);
    all.disk = all.disk.into_iter().chain(more.disk).reduce(|left, right| {
        let is_left_fuller = left.capacity_bytes > 0 && left.free_bytes <= right.free_bytes;
        let fuller = if is_left_fuller || right.capacity_bytes == 0 { left } else { right };
        Volume { log_bytes: left.log_bytes + right.log_bytes, ..fuller }
    });
    let free = |memory: &Memory| i128::from(memory.max_bytes) - i128::from(memory.used_bytes);
    all.memory = all.memory.into_iter().chain(more.memory).min_by_key(free);
}
