//! Lists queues, with optional searching and sorting.

use crate::http::caller::Caller;
use crate::http::input::Query;
use crate::http::problem::Problem;
use crate::http::v1::reply::{Page, Reply, list_page, no_page};
use axum::Json;
use axum::response::IntoResponse as _;
use courant::convert::{input, object};
use courant::{Find, Item, SortBy};
use courant_wire::admin::{Collection, List, Queue};
use serde::Deserialize;
use std::collections::HashMap;
use utoipa::{IntoParams, ToSchema};

/// The page, filter and order of a list of queues.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Listing {
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of queues.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    count: Option<usize>,
    /// Only queues whose name contains this text, ignoring case.
    search: Option<String>,
    /// The sort key.
    #[param(inline)]
    sort: Option<Sort>,
    /// Sort in descending order.
    #[serde(default)]
    descending: bool,
    /// Include the internal queues, which hold MQTT state. Searching and sorting leave them out.
    #[serde(default)]
    internal: bool,
}

/// A sort key for queues.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sort {
    /// The name.
    Name,
    /// The number of ready messages.
    Ready,
    /// The number of unacked messages.
    Unacked,
    /// The original name of `unacked`.
    Open,
    /// The total size of the messages.
    Bytes,
    /// The age of the oldest ready message.
    Oldest,
    /// The publish rate.
    Published,
    /// The delivery rate.
    Delivered,
}

impl From<Sort> for SortBy {
    fn from(sort: Sort) -> Self {
        match sort {
            Sort::Name => Self::Name,
            Sort::Ready => Self::Ready,
            Sort::Unacked | Sort::Open => Self::Open,
            Sort::Bytes => Self::Bytes,
            Sort::Oldest => Self::Oldest,
            Sort::Published => Self::Published,
            Sort::Delivered => Self::Delivered,
        }
    }
}

/// List queues
///
/// With `search`, `sort` or `descending`, the counts are up to ten seconds old, and a queue whose
/// rank changes between requests can appear on two pages.
#[utoipa::path(
    get, path = "/v1/queues", params(Listing), responses((status = 200, body = Page<Queue>))
)]
pub(crate) async fn list_queues(caller: Caller, Query(search): Query<Listing>) -> Reply {
    if search.search.is_some() || search.sort.is_some() || search.descending {
        return Ok(Json(find_queues(&caller, &search).await?).into_response());
    }
    let (what, Listing { after, count, internal, .. }) = (Collection::Queues, search);
    list_page(&caller, List { what, after, count, internal, ..List::default() }).await
}

async fn find_queues(caller: &Caller, wanted: &Listing) -> Result<Page<Queue>, Problem> {
    let count = input::count(wanted.count)?.unwrap_or(100);
    let skip = wanted.after.as_deref().map(str::parse).transpose();
    let skip: usize = skip.map_err(|_| no_page())?.unwrap_or(0);
    let session = caller.session().await?;
    let find = Find {
        search: wanted.search.as_deref().unwrap_or_default(),
        sort: wanted.sort.map_or_default(SortBy::from),
        descending: wanted.descending,
        skip,
        count,
    };
    let ranked = session.merged_find(&find).await?;
    let (found, total) = &ranked.value;
    let counts: HashMap<_, _> = found.iter().map(|it| (it.name.as_str(), it.counts)).collect();
    // This skips a queue that has been deleted.
    let queues =
        session.merged_queues(found.iter().map(|it| it.name.to_string()).collect()).await?;
    let missing_shards = ranked.missing.union(queues.missing).iter().collect();
    let view = session.view()?;
    let items = queues.value.into_iter().filter_map(|entry| {
        // Report the counts that were used for sorting.
        let Item::Queue(name, mut queue) = entry.item else { return None };
        queue.counts = *counts.get(name.as_str())?;
        Some(object::queue(name, &queue, entry.details, &view))
    });
    let after = skip.saturating_add(found.len());
    let next = (after < *total).then(|| after.to_string());
    Ok(Page { items: items.collect(), next, total: Some(*total), missing_shards })
}
