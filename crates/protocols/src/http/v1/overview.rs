//! The data of the dashboard's overview: the current user, the broker's status, and the last hour.

use crate::http::caller::Caller;
use crate::http::input::{Path, Query};
use crate::http::problem::Problem;
use crate::http::v1::reply::{Reply, run};
use axum::Json as Answer;
use courant::convert::object::{permissions, tenths};
use courant::{Operation, Point, Session, UserReport};
use courant_wire::admin::{Overview, Request};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The current user.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Me {
    /// The user's name, or empty if the broker has no users.
    user: String,
    /// Whether the broker has users and therefore requires a login.
    login: bool,
    /// The namespace that the permissions below apply to.
    namespace: String,
    /// The namespaces that the user may access.
    namespaces: Vec<String>,
    /// The permissions that the user has on at least one name in this namespace: `publish`,
    /// `consume`, `configure` and `inspect`.
    may: Vec<String>,
    /// The permissions that the user has on every name in this namespace.
    may_all: Vec<&'static str>,
    /// Whether the user may inspect everything in all namespaces.
    sees_all: bool,
    /// Whether the user may change users and roles.
    admin: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Entry {
    /// If the user has no permission in the requested namespace, describe one of the user's own
    /// namespaces instead of failing.
    #[serde(default)]
    any_namespace: bool,
}

/// Get the current user and their permissions
#[utoipa::path(
    get, path = "/v1/me", tag = "overview", params(Entry), responses((status = 200, body = Me))
)]
pub(crate) async fn me(caller: Caller, Query(entry): Query<Entry>) -> Result<Answer<Me>, Problem> {
    let caller = if entry.any_namespace { caller.in_own_namespace() } else { caller };
    let session = caller.session().await?;
    let view = session.view()?;
    let on_all = |one: &Operation| caller.principal().may_with_all(*one, caller.namespace());
    let may_all = Operation::ALL.into_iter().filter(on_all).map(Operation::as_str).collect();
    Ok(Answer(Me {
        user: caller.user().to_owned(),
        login: caller.connection.gate.broker.has_credentials(),
        namespace: caller.namespace().to_owned(),
        namespaces: namespaces(&session)?,
        may: permissions(view.operations_on_any()),
        may_all,
        admin: caller.is_admin(),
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
    /// The user's name.
    name: String,
    /// The names of the user's roles.
    roles: Vec<String>,
    /// The number of open connections.
    sessions: usize,
}

/// All users.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Users {
    /// The users, sorted by name.
    items: Vec<User>,
    /// The shards of a cluster that did not respond, so that their connections are not counted. It
    /// is absent if all responded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_shards: Vec<u16>,
}

/// List users
///
/// Requires the inspect permission for everything in all namespaces.
#[utoipa::path(get, path = "/v1/users", tag = "overview", responses((status = 200, body = Users)))]
pub(crate) async fn users(caller: Caller) -> Result<Answer<Users>, Problem> {
    let (session, failed) = (caller.session().await?, |refusal| Problem::about(refusal, "users"));
    session.view().and_then(|view| view.allow_everywhere()).map_err(failed)?;
    let users = caller.connection.gate.broker.users();
    let counts = session.merged_connections(users.iter().map(|it| it.name.clone()).collect()).await;
    let counts = counts.map_err(failed)?;
    let missing_shards = counts.missing_shards();
    let user =
        |(user, sessions): (UserReport, _)| User { name: user.name, roles: user.roles, sessions };
    Ok(Answer(Users {
        items: users.into_iter().zip(counts.value).map(user).collect(),
        missing_shards,
    }))
}

/// Get the broker's status
///
/// Queue figures are up to ten seconds old.
#[utoipa::path(get, path = "/v1/overview", responses((status = 200, body = Overview)))]
pub(crate) async fn overview(caller: Caller) -> Reply {
    let request = Request::Overview { sort: Some("name".to_owned()), count: Some(0) };
    run(&caller, Request::Partial { request: Box::new(request) }).await
}

/// Get the broker's counters
///
/// Returns the counters by name. They start at zero when the broker starts. In a cluster with
/// several shards, they are the sums of all shards, and the request fails if one does not respond.
#[utoipa::path(
    get, path = "/v1/stats", tag = "overview",
    responses((status = 200, body = BTreeMap<String, u64>))
)]
pub(crate) async fn stats(caller: Caller) -> Reply {
    run(&caller, Request::Stats).await
}

/// Samples of the last hour, oldest first. All lists have the same length, and contain null where
/// no sample was taken.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct History {
    /// The interval between samples, in milliseconds.
    step: u64,
    /// The time of the last sample, in milliseconds since 1970.
    end: u64,
    /// The publish rate, per second.
    published: Vec<Option<f64>>,
    /// The delivery rate, per second.
    delivered: Vec<Option<f64>>,
    /// The rate of acks, nacks and rejects, per second.
    settled: Vec<Option<f64>>,
    /// The number of ready messages.
    waiting: Vec<Option<u64>>,
    /// The total size of all messages, in bytes.
    bytes: Vec<Option<u64>>,
    /// The shards of a cluster that did not respond, so that the sums leave them out. It is
    /// absent if all responded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_shards: Vec<u16>,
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
            missing_shards: Vec::new(),
        }
    }
}

/// Get the broker's history for the last hour
#[utoipa::path(
    get, path = "/v1/history", tag = "overview", responses((status = 200, body = History))
)]
pub(crate) async fn history(caller: Caller) -> Result<Answer<History>, Problem> {
    let merged = caller.session().await?.merged_history().await?;
    Ok(Answer(History { missing_shards: merged.missing_shards(), ..merged.value.into() }))
}

/// Get a queue's history for the last hour
#[utoipa::path(get, path = "/v1/queues/{queue}/history", responses((status = 200, body = History)))]
pub(crate) async fn history_of_queue(
    caller: Caller,
    Path(queue): Path<String>,
) -> Result<Answer<History>, Problem> {
    let history = caller.session().await?.queue_history(&queue).await;
    Ok(Answer(history.map_err(|refusal| Problem::about(refusal, &queue))?.into()))
}
