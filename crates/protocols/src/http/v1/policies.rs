//! Policies, which apply settings to all queues and exchanges whose names match a pattern.

use axum::Json as Answer;
use axum::http::StatusCode;
use courant::{ApplyTo, PolicyRule, Refusal};
use courant_wire::admin as model;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::resources::Page;
use crate::http::v1::view::{self, Policies as Settings};

/// Selects between the two sets of policies.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Which {
    /// Selects the operator policy with this name. An operator policy applies in addition to the
    /// ordinary one, and overrides it.
    #[param(required = false)]
    operator: bool,
}

/// The definition of a policy.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPolicy {
    /// A regular expression that is searched for in the names of queues and exchanges.
    pattern: String,
    #[schema(schema_with = schema::some_text, required = false)]
    apply_to: Option<String>,
    /// If several policies match, the one with the highest priority applies.
    #[serde(default)]
    #[schema(required = false)]
    priority: i32,
    /// The settings for queues. `durable`, `auto_delete`, `queue_type` and `max_priority` are not
    /// allowed.
    #[serde(default)]
    #[schema(required = false)]
    settings: Settings,
    #[schema(schema_with = schema::some_text, required = false)]
    alternate: Option<String>,
}

/// A policy, which applies settings to the queues and exchanges whose names match a pattern.
#[derive(Debug, Serialize, ToSchema)]
#[allow(dead_code, reason = "it only describes the admin model's type for OpenAPI")]
pub(crate) struct Policy {
    /// The name of the policy.
    name: String,
    /// Whether it is an operator policy.
    operator: bool,
    /// The regular expression that is searched for in the names of queues and exchanges.
    pattern: String,
    /// The objects that it applies to.
    apply_to: &'static str,
    /// If several policies match, the one with the highest priority applies.
    priority: i32,
    /// The settings for queues.
    #[schema(value_type = std::collections::BTreeMap<String, serde_json::Value>)]
    settings: Settings,
    /// The alternate exchange for exchanges that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    alternate: Option<String>,
}

/// Returns the error for a policy that does not exist.
pub(crate) fn no_such_policy(name: &str, is_operator: bool) -> Problem {
    let kind = if is_operator { "operator policy" } else { "policy" };
    Problem::new(Refusal::BadName, format!("{kind} {name:?} does not exist"))
        .with(StatusCode::NOT_FOUND)
}

/// List policies
///
/// The ordinary policies come first, and then the operator policies. There is only one page.
#[utoipa::path(
    get, path = "/v1/policies", tag = "policies",
    responses((status = 200, body = Page<Policy>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_policies(caller: Caller) -> Result<Answer<Page<model::Policy>>, Problem> {
    let items = caller.session()?.policies()?.iter().map(|rule| view::policy(rule)).collect();
    Ok(Answer(Page::new(items, None)))
}

/// Get a policy
#[utoipa::path(
    get, path = "/v1/policies/{policy}", tag = "policies",
    params(("policy" = String, Path, description = "Name of the policy"), Which),
    responses((status = 200, body = Policy), (status = "default", response = Refusals))
)]
pub(crate) async fn policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
) -> Result<Answer<model::Policy>, Problem> {
    let all = caller.session()?.policies()?;
    let rule = all.iter().find(|rule| rule.name == name && rule.is_operator == operator);
    rule.map(|rule| Answer(view::policy(rule))).ok_or_else(|| no_such_policy(&name, operator))
}

/// Create or replace a policy
///
/// The policy applies to existing queues and exchanges, and to those that are declared later. This
/// requires the `configure` permission for the whole namespace.
#[utoipa::path(
    put, path = "/v1/policies/{policy}", tag = "policies",
    params(("policy" = String, Path, description = "Name of the policy"), Which),
    request_body = NewPolicy,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn set_policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
    Json(new): Json<NewPolicy>,
) -> Result<StatusCode, Problem> {
    let mut rule = PolicyRule::new(&name, &new.pattern);
    (rule.is_operator, rule.priority, rule.alternate) = (operator, new.priority, new.alternate);
    rule.apply_to = apply_to(new.apply_to.as_deref())?;
    let settings = new.settings.changes()?.into_iter();
    rule.settings = settings.filter_map(|(setting, value)| Some((setting, value?))).collect();
    caller.session()?.set_policy(rule).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Reads the objects that a policy applies to.
pub(crate) fn apply_to(word: Option<&str>) -> Result<ApplyTo, Problem> {
    Ok(courant::convert::input::apply_to(word)?)
}

/// Delete a policy
#[utoipa::path(
    delete, path = "/v1/policies/{policy}", tag = "policies",
    params(("policy" = String, Path, description = "Name of the policy"), Which),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_policy(
    caller: Caller,
    Path(name): Path<String>,
    Query(Which { operator }): Query<Which>,
) -> Result<StatusCode, Problem> {
    let existed = caller.session()?.delete_policy(&name, operator).await?;
    existed.then_some(StatusCode::NO_CONTENT).ok_or_else(|| no_such_policy(&name, operator))
}
