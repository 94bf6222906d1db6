//! Routes that group dead letters by cause and redrive them.

use crate::http::caller::Caller;
use crate::http::input::Json;
use crate::http::message::Id;
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::resources::ask;
use axum::Json as Answer;
use courant::{AdminRequest, Chosen, Died, MessageId, Resource};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Dead letters that lie in one queue and died of the same.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Group {
    /// The queue that holds them.
    queue: String,
    /// Where they died: `queue:NAME`.
    from: String,
    /// The cause: `rejected`, `max-attempts`, `expired` or `overflow`.
    cause: String,
    /// What the last consumer said; may be empty.
    error: String,
    /// How many there are.
    messages: u64,
    /// When the first died, in milliseconds since 1970.
    oldest: u64,
    /// When the last did.
    newest: u64,
}

/// All groups.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Groups {
    /// In order of their queues.
    groups: Vec<Group>,
    /// Whether these are all: no more than 10,000 messages are looked at.
    is_complete: bool,
}

/// Group dead letters by what they died of
#[utoipa::path(
    get, path = "/v1/dead-letters", tag = "messages",
    responses((status = 200, body = Groups), (status = "default", response = Refusals))
)]
pub(crate) async fn groups(caller: Caller) -> Result<Answer<Groups>, Problem> {
    let (groups, is_complete) = caller.session()?.dead_letters().await?;
    let group = |group: courant::DeadGroup| Group {
        queue: group.queue,
        from: format!("queue:{}", group.from),
        cause: group.cause,
        error: group.error,
        messages: group.messages,
        oldest: group.oldest_ms,
        newest: group.newest_ms,
    };
    Ok(Answer(Groups { groups: groups.into_iter().map(group).collect(), is_complete }))
}

/// The highest rate, in messages a second.
const RATE_MAX: u32 = 1_000_000;

/// Which dead letters are sent back, and how fast.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Redrive {
    /// The queue that holds them.
    #[schema(schema_with = schema::name)]
    queue: String,
    /// Only those that died of this.
    #[serde(default)]
    cause: Option<String>,
    /// Only those of which the last consumer said this.
    #[serde(default)]
    error: Option<String>,
    /// Only those that died there: `queue:NAME`.
    #[serde(default)]
    #[schema(schema_with = schema::some_died_in, required = false)]
    from: Option<String>,
    /// Only these.
    #[serde(default)]
    #[schema(schema_with = schema::some_ids, required = false)]
    ids: Option<Vec<Id>>,
    /// At most so many a second.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 1_000_000)]
    rate: Option<u32>,
    /// Only say what would happen.
    #[serde(default)]
    #[schema(required = false)]
    dry_run: bool,
}

/// Reads where a message died: `queue:NAME`.
pub(crate) fn died_in(from: Option<&str>) -> Result<Option<&str>, Problem> {
    let Some(from) = from else { return Ok(None) };
    let name = from.strip_prefix("queue:");
    name.map(Some).ok_or_else(|| Problem::bad("from is queue:NAME"))
}

/// How many go where.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Going {
    /// `queue:NAME`.
    to: String,
    /// How many.
    messages: u64,
}

/// What happens, or would.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Redriven {
    /// How many dead letters that is.
    messages: usize,
    /// Where they go.
    to: Vec<Going>,
    /// The number under which `/v1/workers` shows how far it is, until it is done; none if nothing
    /// is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    worker: Option<u32>,
}

/// Send dead letters back into the queue that they died in
///
/// It goes on when the answer was given, and ends with the broker: what was not sent by then stays.
#[utoipa::path(
    post, path = "/v1/dead-letters/redrive", tag = "messages",
    request_body = Redrive,
    responses((status = 200, body = Redriven), (status = "default", response = Refusals))
)]
pub(crate) async fn redrive(
    caller: Caller,
    Json(wanted): Json<Redrive>,
) -> Result<Answer<Redriven>, Problem> {
    if wanted.rate.is_some_and(|rate| !(1..=RATE_MAX).contains(&rate)) {
        return Err(Problem::bad("rate is a number from 1 to 1000000"));
    }
    let Redrive { queue, cause, error, from, ids, rate, dry_run } = &wanted;
    let (cause, error) = (cause.as_deref(), error.as_deref());
    let died = Died { queue: died_in(from.as_deref())?, cause, error };
    let ids = ids.as_ref().map(|ids| ids.iter().map(|id| id.parts().0).collect::<Vec<MessageId>>());
    // Also where none are chosen.
    ask(&caller, AdminRequest::Check(Resource::Queue(queue))).await?;
    let mut session = caller.session()?;
    let refused = |refusal| Problem::about(refusal, queue);
    let chosen = session.choose_dead_letters(queue, &died, ids.as_deref()).await;
    let Chosen { messages, to } = chosen.map_err(refused)?;
    let going = |(name, messages)| Going { to: format!("queue:{name}"), messages };
    let (count, to) = (messages.len(), to.into_iter().map(going).collect());
    let worker = if *dry_run || messages.is_empty() {
        None
    } else {
        Some(session.redrive(queue, messages, *rate).map_err(refused)?)
    };
    Ok(Answer(Redriven { messages: count, to, worker }))
}
