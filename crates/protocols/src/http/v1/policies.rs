//! Policies, which apply settings to all queues and exchanges whose names match a pattern.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::problem::{Problem, not_found};
use crate::http::schema;
use crate::http::v1::reply::{Page, Reply, run};
use crate::http::v1::settings::Policies;
use axum::Json as Answer;
use courant::Refusal;
use courant::convert::object;
use courant_wire::admin::{self as model, Policy, Request};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

/// Selects between the two sets of policies.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Which {
    /// Selects the operator policy with this name. An operator policy applies in addition to the
    /// ordinary one, and overrides it.
    operator: bool,
}

/// The definition of a policy.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPolicy {
    /// A regular expression that is searched for in the names of queues and exchanges.
    pattern: String,
    #[schema(schema_with = schema::some_text)]
    apply_to: Option<String>,
    /// If several policies match, the one with the highest priority applies.
    #[serde(default)]
    priority: i32,
    /// The settings for queues. `durable`, `auto_delete`, `queue_type` and `max_priority` are not
    /// allowed.
    #[serde(default)]
    settings: Policies,
    #[schema(schema_with = schema::some_text)]
    alternate: Option<String>,
}

/// Returns the error for a policy that does not exist.
pub(crate) fn no_such_policy(name: &str, is_operator: bool) -> Problem {
    not_found(if is_operator { "operator policy" } else { "policy" }, name)
}

/// List policies
///
/// The ordinary policies come first, and then the operator policies. There is only one page.
#[utoipa::path(get, path = "/v1/policies", responses((status = 200, body = Page<Policy>)))]
pub(crate) async fn list_policies(caller: Caller) -> Result<Answer<Page<Policy>>, Problem> {
    let items =
        caller.session().await?.policies()?.iter().map(|rule| object::policy(rule)).collect();
    Ok(Answer(Page::new(items, None)))
}

/// Get a policy
#[utoipa::path(
    get, path = "/v1/policies/{policy}", params(Which), responses((status = 200, body = Policy))
)]
pub(crate) async fn policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
) -> Result<Answer<Policy>, Problem> {
    let all = caller.session().await?.policies()?;
    let rule = all.iter().find(|rule| rule.name == name && rule.is_operator == operator);
    rule.map(|rule| Answer(object::policy(rule))).ok_or_else(|| no_such_policy(&name, operator))
}

/// Create or replace a policy
///
/// The policy applies to existing queues and exchanges, and to those that are declared later. This
/// requires the `configure` permission for the whole namespace.
#[utoipa::path(put, path = "/v1/policies/{policy}", params(Which), request_body = NewPolicy)]
pub(crate) async fn set_policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
    Json(body): Json<NewPolicy>,
) -> Reply {
    let NewPolicy { pattern, apply_to, priority, settings, alternate } = body;
    let settings = settings.checked()?;
    let new = model::NewPolicy { name, pattern, operator, apply_to, priority, settings, alternate };
    run(&caller, Request::SetPolicy(new)).await
}

/// Delete a policy
#[utoipa::path(delete, path = "/v1/policies/{policy}", params(Which))]
pub(crate) async fn delete_policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
) -> Reply {
    run(&caller, Request::DeletePolicy { name: name.clone(), operator }).await.map_err(|it| {
        if it.number == Refusal::BadPolicy.number() { no_such_policy(&name, operator) } else { it }
    })
}
