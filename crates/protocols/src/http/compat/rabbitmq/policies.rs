//! Policies and operator policies.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use courant::{PolicyRule, Session};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope};
use super::{Answer, Reply, Status, translate};
use crate::http::caller::Caller;
use crate::http::erased::erased;
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;
use crate::http::v1::policies::no_such_policy;

/// The component of the parameter that holds an operator policy in a definitions file.
pub(super) const OPERATOR_POLICY: &str = "operator_policy";

pub(super) fn routes() -> Router {
    routes_at::<false>("/api/policies").merge(routes_at::<true>("/api/operator-policies"))
}

/// `OPERATOR` tells a route whether it serves the operator policies.
fn routes_at<const OPERATOR: bool>(path: &str) -> Router {
    let policy = get(erased!(show::<OPERATOR>))
        .put(erased!(declare::<OPERATOR>))
        .delete(erased!(delete::<OPERATOR>));
    Router::new()
        .route(path, get(erased!(list::<OPERATOR>)))
        .route(&format!("{path}/{{vhost}}"), get(erased!(list::<OPERATOR>)))
        .route(&format!("{path}/{{vhost}}/{{policy}}"), policy)
}

fn value(rule: &PolicyRule) -> Value {
    json!({
        "pattern": rule.pattern,
        "apply-to": rule.apply_to.as_str(),
        "priority": rule.priority,
        "definition": translate::policy_definition(rule),
    })
}

fn render(vhost: &str, rule: &PolicyRule) -> Value {
    let mut object = value(rule);
    (object["vhost"], object["name"]) = (json!(vhost), json!(rule.name));
    object
}

/// Returns the policies of a namespace, or none if the caller may not inspect all of it.
fn visible(caller: &Caller, vhost: &str) -> Result<Vec<Arc<PolicyRule>>, Problem> {
    if !caller.may_inspect_all(vhost) {
        return Ok(Vec::new());
    }
    Ok(caller.session_in(vhost)?.policies()?)
}

/// Returns the `parameters` and the `policies` of a definitions file.
pub(super) fn definitions(caller: &Caller, vhost: &str) -> Result<[Vec<Value>; 2], Problem> {
    let (mut parameters, mut policies) = (Vec::new(), Vec::new());
    for rule in visible(caller, vhost)? {
        if rule.is_operator {
            parameters.push(json!({"component": OPERATOR_POLICY, "vhost": vhost,
                                   "name": rule.name, "value": value(&rule)}));
        } else {
            policies.push(render(vhost, &rule));
        }
    }
    Ok([parameters, policies])
}

async fn list<const OPERATOR: bool>(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for vhost in scope.vhosts(&caller).await? {
        let rules = match scope.0 {
            Some(_) => caller.session_in(&vhost)?.policies()?,
            None => visible(&caller, &vhost)?,
        };
        let rules = rules.iter().filter(|rule| rule.is_operator == OPERATOR);
        found.extend(rules.map(|rule| render(&vhost, rule)));
    }
    listing.values(found)
}

async fn show<const OPERATOR: bool>(caller: Caller, Path((vhost, name)): Names) -> Answer {
    let rules = caller.session_in(&vhost)?.policies()?;
    let rule = rules.iter().find(|rule| rule.name == name && rule.is_operator == OPERATOR);
    rule.map(|rule| Json(render(&vhost, rule))).ok_or_else(|| no_such_policy(&name, OPERATOR))
}

/// Creates or replaces a policy.
pub(super) async fn set(
    session: &mut Session,
    name: &str,
    is_operator: bool,
    fields: &Fields,
) -> Result<(), Problem> {
    let mut rule = PolicyRule::new(name, fields.required("pattern")?);
    rule.is_operator = is_operator;
    rule.priority = fields.integer("priority")?.unwrap_or(0);
    rule.apply_to = courant::convert::input::apply_to(
        fields.text("apply-to")?.filter(|word| !word.is_empty()),
    )?;
    let ignored = translate::define_policy(&mut rule, &fields.object("definition")?)?;
    session.set_policy(rule).await?;
    if !ignored.is_empty() {
        tracing::warn!(policy = name, keys = ignored.join(","), "these policy keys have no effect");
    }
    Ok(())
}

async fn declare<const OPERATOR: bool>(
    caller: Caller,
    Path((vhost, name)): Names,
    fields: Fields,
) -> Status {
    let rules = visible(&caller, &vhost)?;
    let exists = rules.iter().any(|rule| rule.name == name && rule.is_operator == OPERATOR);
    set(&mut caller.session_in(&vhost)?, &name, OPERATOR, &fields).await?;
    Ok(declared(!exists))
}

async fn delete<const OPERATOR: bool>(caller: Caller, Path((vhost, name)): Names) -> Status {
    let existed = caller.session_in(&vhost)?.delete_policy(&name, OPERATOR).await?;
    existed.then_some(StatusCode::NO_CONTENT).ok_or_else(|| no_such_policy(&name, OPERATOR))
}
