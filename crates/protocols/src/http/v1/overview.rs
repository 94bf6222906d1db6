//! The data of the dashboard's overview: the current user, the broker's status, and the last hour.

use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::{Problem, Refusals};
use crate::http::v1::browse::Found;
use axum::Json as Answer;
use courant::{Operation, Operations, Point, Session, UserReport};
use serde::Serialize;
use utoipa::ToSchema;

/// Names of all operations in a set.
pub(crate) fn words(operations: Operations) -> Vec<&'static str> {
    let permitted = Operation::ALL.into_iter().filter(|one| operations.has(*one));
    permitted.map(Operation::as_str).collect()
}

/// Who asks.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Me {
    /// The user's name; empty as long as there are no users.
    user: String,
    /// Whether there are users, so that one has to log in.
    login: bool,
    /// The namespace that the request is about.
    namespace: String,
    /// All that the user may enter.
    namespaces: Vec<String>,
    /// What the user may do with at least something there: `publish`, `consume`, `configure`,
    /// `inspect`.
    may: Vec<&'static str>,
    /// Whether they may inspect everything in all namespaces.
    sees_all: bool,
}

/// Say who asks, and what they may do
#[utoipa::path(
    get, path = "/v1/me", tag = "overview",
    responses((status = 200, body = Me), (status = "default", response = Refusals))
)]
pub(crate) async fn me(caller: Caller) -> Result<Answer<Me>, Problem> {
    let session = caller.session()?;
    let view = session.view()?;
    Ok(Answer(Me {
        user: caller.user().to_owned(),
        login: caller.connection.gate.broker.has_credentials(),
        namespace: caller.namespace().to_owned(),
        namespaces: namespaces(&session)?,
        may: words(view.operations_on_any()),
        sees_all: view.allow_everywhere().is_ok(),
    }))
}

fn namespaces(session: &Session) -> Result<Vec<String>, Problem> {
    let (mut names, mut after) = (Vec::new(), None::<courant::Name>);
    loop {
        let part = session.namespaces(after.as_ref().map(courant::Name::as_str), 1000)?;
        names.extend(part.items.iter().map(|(name, ())| name.to_string()));
        after = part.more;
        if after.is_none() {
            return Ok(names);
        }
    }
}

/// A user.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct User {
    /// The name.
    name: String,
    /// Names of roles.
    roles: Vec<String>,
    /// How many connections there are at the moment.
    sessions: usize,
}

/// All users.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Users {
    /// In order of their names.
    items: Vec<User>,
}

/// List users, for who may inspect everything in all namespaces
#[utoipa::path(
    get, path = "/v1/users", tag = "lists",
    responses((status = 200, body = Users), (status = "default", response = Refusals))
)]
pub(crate) async fn users(caller: Caller) -> Result<Answer<Users>, Problem> {
    let allowed = caller.session()?.view()?.allow_everywhere();
    allowed.map_err(|refusal| Problem::about(refusal, "users"))?;
    let users = caller.connection.gate.broker.users().into_iter();
    let user =
        |user: UserReport| User { name: user.name, roles: user.roles, sessions: user.connections };
    Ok(Answer(Users { items: users.map(user).collect() }))
}

/// Messages a second.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
pub(crate) struct Rates {
    /// Published.
    published: f64,
    /// Delivered.
    delivered: f64,
    /// Settled.
    settled: f64,
}

impl From<courant::Rates> for Rates {
    fn from(courant::Rates { published, delivered, settled }: courant::Rates) -> Self {
        let [published, delivered, settled] = [published, delivered, settled].map(tenths);
        Self { published, delivered, settled }
    }
}

/// Nobody wants to know it better.
fn tenths(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

/// The queue with the message that has waited longest.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Oldest {
    /// Its name.
    queue: String,
    /// Since when, in milliseconds since 1970.
    since: u64,
}

/// The disk, in bytes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Disk {
    /// What the log takes.
    log: u64,
    /// What is free.
    free: u64,
    /// All that there is.
    capacity: u64,
}

/// The memory, in bytes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Memory {
    /// What the broker takes.
    used: u64,
    /// Above that publishers have to wait.
    limit: u64,
}

/// A queue that does not move.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Stuck {
    /// Its name.
    queue: String,
    #[serde(flatten)]
    found: Found,
}

/// How the broker is doing. What is said of queues is about those that the user may look at.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Overview {
    /// The version that runs.
    version: &'static str,
    /// When it was started, in milliseconds since 1970.
    started: u64,
    /// What time it is there, in milliseconds since 1970.
    now: u64,
    /// `ok`, or `failing`.
    status: &'static str,
    /// What is wrong, and what to do about it.
    problems: Vec<&'static str>,
    /// Queues.
    queues: u64,
    /// Connections; null for users who may not look at everything in the namespace.
    connections: Option<u64>,
    /// Consumers of queues.
    consumers: u64,
    /// Messages that wait for a consumer.
    ready: u64,
    /// Messages that wait for their time.
    delayed: u64,
    /// Messages that are delivered and not settled.
    open: u64,
    /// Bytes of all messages.
    bytes: u64,
    /// The message that has waited longest for a consumer.
    oldest: Option<Oldest>,
    /// Messages a second.
    rates: Rates,
    /// Messages in queues of dead letters.
    dead_letters: u64,
    /// Null as `connections` is.
    disk: Option<Disk>,
    /// Null as `connections` is.
    memory: Option<Memory>,
    /// At most ten queues that do not move, the fullest first.
    stuck: Vec<Stuck>,
}

impl From<courant::Overview> for Overview {
    fn from(it: courant::Overview) -> Self {
        let stuck = it.stuck.into_iter();
        Self {
            version: env!("CARGO_PKG_VERSION"),
            started: it.started_ms,
            now: it.now_ms,
            status: if it.problems.is_empty() { "ok" } else { "failing" },
            problems: it.problems,
            queues: it.queues,
            connections: it.connections,
            consumers: it.consumers,
            ready: it.ready,
            delayed: it.delayed,
            open: it.open,
            bytes: it.bytes,
            oldest: it.oldest.map(|(queue, since)| Oldest { queue, since }),
            rates: it.rates.into(),
            dead_letters: it.dead_letters,
            disk: it.disk.map(|disk| Disk {
                log: disk.log_bytes,
                free: disk.free_bytes,
                capacity: disk.capacity_bytes,
            }),
            memory: it
                .memory
                .map(|memory| Memory { used: memory.used_bytes, limit: memory.max_bytes }),
            stuck: stuck
                .map(|courant::Stuck { queue, finding }| Stuck { queue, found: finding.into() })
                .collect(),
        }
    }
}

/// Say how the broker is doing
///
/// Numbers of queues are at most ten seconds old.
#[utoipa::path(
    get, path = "/v1/overview", tag = "overview",
    responses((status = 200, body = Overview), (status = "default", response = Refusals))
)]
pub(crate) async fn overview(caller: Caller) -> Result<Answer<Overview>, Problem> {
    Ok(Answer(caller.session()?.overview().await?.into()))
}

/// The last hour. All lists have the same length, the oldest first, with null where nothing was
/// noted yet.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct History {
    /// From one number to the next, in milliseconds.
    step: u64,
    /// When the last numbers were noted, in milliseconds since 1970.
    end: u64,
    /// Messages published a second.
    published: Vec<Option<f64>>,
    /// Messages delivered a second.
    delivered: Vec<Option<f64>>,
    /// Messages settled a second.
    settled: Vec<Option<f64>>,
    /// Messages that waited for a consumer.
    waiting: Vec<Option<u64>>,
    /// Bytes of all messages.
    bytes: Vec<Option<u64>>,
}

impl From<courant::History> for History {
    fn from(courant::History { step_ms, end_ms, points }: courant::History) -> Self {
        let seconds = f64::from(u32::try_from(step_ms).unwrap_or(u32::MAX)) / 1000.0;
        let rates = |of: fn(&Point) -> u64| {
            let rate = |point: &Point| {
                tenths(f64::from(u32::try_from(of(point)).unwrap_or(u32::MAX)) / seconds)
            };
            points.iter().map(|point| point.as_ref().map(rate)).collect()
        };
        let counts =
            |of: fn(&Point) -> u64| points.iter().map(|point| point.as_ref().map(of)).collect();
        Self {
            step: step_ms,
            end: end_ms,
            published: rates(|point| point.published),
            delivered: rates(|point| point.delivered),
            settled: rates(|point| point.settled),
            waiting: counts(|point| point.waiting),
            bytes: counts(|point| point.bytes),
        }
    }
}

/// Show the last hour of the whole broker
#[utoipa::path(
    get, path = "/v1/history", tag = "overview",
    responses((status = 200, body = History), (status = "default", response = Refusals))
)]
pub(crate) async fn history(caller: Caller) -> Result<Answer<History>, Problem> {
    Ok(Answer(caller.session()?.history()?.into()))
}

/// Show the last hour of a queue
#[utoipa::path(
    get, path = "/v1/queues/{queue}/history", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = History), (status = "default", response = Refusals))
)]
pub(crate) async fn history_of_queue(
    caller: Caller,
    Path(queue): Path<String>,
) -> Result<Answer<History>, Problem> {
    let history = caller.session()?.history_of(&queue);
    Ok(Answer(history.map_err(|refusal| Problem::about(refusal, &queue))?.into()))
}
