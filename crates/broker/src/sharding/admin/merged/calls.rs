//! The requests with which a shard reads from the others. They run with the user's permissions.

use super::entry::Entry;
use super::figures::{OverviewPart, StatsPart, StoredTotals};
use super::lists::{PartRequest, SentPart};
use super::usage::LinkUsage;
use crate::admin::list::Item;
use crate::admin::overview::{Find, FoundQueue, History, SortBy};
use crate::session::Session;
use courant_engine::{Refusal, SessionId};
use std::collections::HashSet;

crate::delivery::link::calls! {
    /// Returns a shard's part of a page.
    pub(crate) async fn list_part_at(session, part: PartRequest) -> Result<SentPart, Refusal> {
        let mut page = session.list_part(&part)?;
        page.entries.retain(|entry| !matches!(entry.item, Item::Message(_) | Item::Policy(_)));
        Ok((page.entries, page.next))
    }

    /// Returns the queues of a shard that have one of these names.
    pub(crate) async fn queue_entries_at(
        session,
        names: Vec<String>
    ) -> Result<Vec<Entry>, Refusal> {
        session.queue_entries(&names)
    }

    /// Describes the links that these connections have to a shard.
    pub(crate) async fn link_usage_at(session, connections: HashSet<SessionId>) -> Vec<LinkUsage> {
        session.link_usage(&connections)
    }

    /// Returns a shard's counters.
    pub(crate) async fn stats_at(session) -> Result<StatsPart, Refusal> = stats_part;

    /// Returns a shard's overview and its highest queues.
    pub(crate) async fn overview_at(
        session,
        sort: SortBy,
        count: usize
    ) -> Result<OverviewPart, Refusal> {
        let own = Box::pin(session.own_overview(sort, count)).await;
        own.and_then(|(overview, top)| session.overview_part(overview, top))
    }

    /// Returns the first matching queues of a shard, and the number of all its matches.
    pub(crate) async fn find_at(
        session,
        search: &str,
        sort: SortBy,
        descending: bool,
        count: usize
    ) -> Result<(Vec<FoundQueue>, usize), Refusal> {
        session.view().map(|view| view.find(&Find { search, sort, descending, skip: 0, count }))
    }

    /// Returns the acks, the failed attempts and the redeliveries per minute of a shard's queues.
    pub(crate) async fn outcomes_at(session) -> Result<[u64; 3], Refusal> {
        Ok(session.view()?.rows().map(|row| row.recent()).fold([0; 3], |sums, it| {
            let counts = [it.acked, it.failed, it.redelivered];
            std::array::from_fn(|at| sums[at] + counts[at] * 60_000 / it.ms.max(1))
        }))
    }

    /// Returns a shard's history.
    pub(crate) async fn history_at(session) -> Result<History, Refusal> = history;

    /// Returns the history of a queue.
    pub(crate) async fn queue_history_at(session, queue: &str) -> Result<History, Refusal>
        = history_of;

    /// Counts the connections that each of these users has on a shard.
    pub(crate) async fn connections_at(session, users: Vec<String>) -> Result<Vec<usize>, Refusal> {
        session.connections_of(&users)
    }

    /// Returns the totals of a shard's queues.
    pub(crate) async fn totals_at(session) -> Result<StoredTotals, Refusal> = stored_totals;

    /// Closes a connection whose home is a shard.
    pub(crate) async fn close_connection_at(session, id: &str) -> Result<bool, Refusal>
        = close_connection;
}
