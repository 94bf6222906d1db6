//! The requests with which a shard reads from the others. They run with the user's permissions.

use super::entry::Entry;
use super::figures::{OverviewPart, StatsPart, StoredTotals};
use super::lists::{PartRequest, SentPart};
use super::usage::LinkUsage;
use crate::admin::list::Item;
use crate::admin::overview::{Find, FoundQueue, History, SortBy};
use crate::jobs::sample::Row;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{Refusal, SessionId};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// Returns a shard's part of a page.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListPart {
    pub(crate) part: PartRequest,
}

impl Call for ListPart {
    const NAME: &'static str = "list_part_at";
    type Reply = Result<SentPart, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { part } = self;
        let mut page = session.list_part(&part)?;
        page.entries.retain(|entry| !matches!(entry.item, Item::Message(_) | Item::Policy(_)));
        Ok((page.entries, page.next))
    }
}

/// Returns the queues of a shard that have one of these names.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadQueueEntries {
    pub(crate) names: Vec<String>,
}

impl Call for ReadQueueEntries {
    const NAME: &'static str = "queue_entries_at";
    type Reply = Result<Vec<Entry>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.queue_entries(&self.names)
    }
}

/// Describes the links that these connections have to a shard.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadLinkUsage {
    pub(crate) connections: HashSet<SessionId>,
}

impl Call for ReadLinkUsage {
    const NAME: &'static str = "link_usage_at";
    type Reply = Vec<LinkUsage>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.link_usage(&self.connections)
    }
}

/// Returns a shard's counters.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadStats;

impl Call for ReadStats {
    const NAME: &'static str = "stats_at";
    type Reply = Result<StatsPart, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.stats_part()
    }
}

/// Returns a shard's overview and its highest queues.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadOverview {
    pub(crate) sort: SortBy,
    pub(crate) count: usize,
}

impl Call for ReadOverview {
    const NAME: &'static str = "overview_at";
    type Reply = Result<OverviewPart, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { sort, count } = self;
        let own = Box::pin(session.own_overview(sort, count)).await;
        own.and_then(|(overview, top)| session.overview_part(overview, top))
    }
}

/// Returns the first matching queues of a shard, and the number of all its matches.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindQueues<'a> {
    pub(crate) search: &'a str,
    pub(crate) sort: SortBy,
    pub(crate) descending: bool,
    pub(crate) count: usize,
}

impl Call for FindQueues<'_> {
    const NAME: &'static str = "find_at";
    type Reply = Result<(Vec<FoundQueue>, usize), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { search, sort, descending, count } = self;
        session.view().map(|view| view.find(&Find { search, sort, descending, skip: 0, count }))
    }
}

/// Returns the acks, the failed attempts and the redeliveries per minute of a shard's queues.
#[derive(Serialize, Deserialize)]
pub(crate) struct CountOutcomes;

impl Call for CountOutcomes {
    const NAME: &'static str = "outcomes_at";
    type Reply = Result<[u64; 3], Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        Ok(session.view()?.rows().map(Row::recent).fold([0; 3], |sums, it| {
            let counts = [it.acked, it.failed, it.redelivered];
            std::array::from_fn(|at| sums[at] + counts[at] * 60_000 / it.ms.max(1))
        }))
    }
}

/// Returns a shard's history.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadHistory;

impl Call for ReadHistory {
    const NAME: &'static str = "history_at";
    type Reply = Result<History, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.history()
    }
}

/// Returns the history of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadQueueHistory<'a> {
    pub(crate) queue: &'a str,
}

impl Call for ReadQueueHistory<'_> {
    const NAME: &'static str = "queue_history_at";
    type Reply = Result<History, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.history_of(self.queue)
    }
}

/// Counts the connections that each of these users has on a shard.
#[derive(Serialize, Deserialize)]
pub(crate) struct CountConnections {
    pub(crate) users: Vec<String>,
}

impl Call for CountConnections {
    const NAME: &'static str = "connections_at";
    type Reply = Result<Vec<usize>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.connections_of(&self.users)
    }
}

/// Returns the totals of a shard's queues.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadTotals;

impl Call for ReadTotals {
    const NAME: &'static str = "totals_at";
    type Reply = Result<StoredTotals, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.stored_totals()
    }
}
