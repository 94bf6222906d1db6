//! Users and their permissions. They are defined in the configuration, so they are read-only here.

use axum::Json;
use axum::http::StatusCode;
use courant::{Operation, Principal, Refusal};
use serde_json::{Value, json};

use super::error::not_found;
use super::listing::{Listing, Scope};
use super::{Answer, Reply};
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::Problem;

fn tags(user: &Principal) -> &'static [&'static str] {
    if Operation::ALL.into_iter().all(|operation| user.may_everywhere(operation)) {
        &["administrator", "monitoring"]
    } else {
        &["monitoring"]
    }
}

pub(super) async fn whoami(caller: Caller) -> Json<Value> {
    Json(json!({"name": caller.user(), "tags": tags(caller.principal())}))
}

/// Returns all users, which requires `inspect` on everything in all namespaces.
fn users(caller: &Caller) -> Result<Vec<std::sync::Arc<Principal>>, Problem> {
    let session = caller.any_session()?.map_or_else(|| caller.session(), Ok)?;
    session.view()?.allow_everywhere().map_err(|refusal| Problem::about(refusal, "users"))?;
    let broker = &caller.connection.gate.broker;
    Ok(broker.users().iter().filter_map(|user| broker.principal(&user.name)).collect())
}

fn user(caller: &Caller, name: &str) -> Result<std::sync::Arc<Principal>, Problem> {
    let found = users(caller)?.into_iter().find(|user| user.name == name);
    found.ok_or_else(|| not_found("user", name))
}

fn render(user: &Principal) -> Value {
    json!({"name": user.name, "tags": tags(user), "limits": {}, "password_hash": "",
           "hashing_algorithm": "rabbit_password_hashing_sha256"})
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    listing.items(users(&caller)?, |user| &user.name, |user| render(user))
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Answer {
    Ok(Json(listing.select(render(&*user(&caller, &name)?))))
}

/// Rejects a change of users or permissions.
pub(super) async fn reject(_: Caller) -> Problem {
    let detail = "users and permissions cannot be changed through the API. Edit [[users]] and \
                  [[roles]] in the configuration file, and send the broker SIGHUP. `courant import \
                  rabbitmq FILE --users users.toml` converts those of a definitions file";
    Problem::new(Refusal::NotSupported, detail.to_owned()).with(StatusCode::BAD_REQUEST)
}

fn permission(user: &Principal, vhost: &str) -> Option<Value> {
    let regex = |operation| {
        let grants = user.grants.iter().filter(|grant| {
            grant.operations.has(operation)
                && grant.namespace.as_ref().is_none_or(|only| only.as_str() == vhost)
        });
        regex(&grants.map(|grant| grant.pattern.to_string()).collect::<Vec<_>>())
    };
    user.may_enter(vhost).then(|| {
        json!({"user": user.name, "vhost": vhost, "configure": regex(Operation::Configure),
               "write": regex(Operation::Publish), "read": regex(Operation::Consume)})
    })
}

/// Translates the patterns of a permission to one regular expression.
fn regex(patterns: &[String]) -> String {
    if patterns.iter().any(|pattern| pattern == "#") {
        return ".*".to_owned();
    }
    let (mut expressions, mut names) = (Vec::new(), Vec::new());
    for pattern in patterns.iter().map(|it| it.strip_prefix("$exchange:").unwrap_or(it)) {
        match (pattern.strip_prefix("$regex:"), pattern.strip_prefix("$queue:")) {
            (Some(expression), _) => expressions.push(expression.to_owned()),
            // `RabbitMQ` can permit publishing to all queues, but not to some of them.
            (_, Some(queues)) => names.extend((queues == "#").then(|| r"amq\.default".to_owned())),
            _ => names.push(alternative(pattern)),
        }
    }
    expressions.extend((!names.is_empty()).then(|| format!("^({})$", names.join("|"))));
    expressions.join("|")
}

fn alternative(pattern: &str) -> String {
    let (mut regex, mut separator) = (String::new(), "");
    for segment in pattern.split('.') {
        match (segment, separator) {
            ("#", "") if pattern == "#" => regex.push_str(".*"),
            ("#", "") => regex.push_str(r"(.*\.)?"),
            ("#", _) => regex.push_str(r"(\..*)?"),
            _ => {
                regex.push_str(separator);
                regex.push_str(&fancy_regex::escape(segment).replace(r"\*", "[^.]*"));
                separator = r"\.";
            }
        }
    }
    regex
}

pub(super) async fn list_permissions(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let (users, mut found) = (users(&caller)?, Vec::new());
    for vhost in scope.vhosts(&caller).await? {
        caller.session_in(&vhost)?;
        found.extend(users.iter().filter_map(|user| permission(user, &vhost)));
    }
    listing.values(found)
}

pub(super) async fn permissions_of(caller: Caller, Path(name): Path<String>, it: Listing) -> Reply {
    let user = user(&caller, &name)?;
    let vhosts = Scope(None).vhosts(&caller).await?;
    it.values(vhosts.iter().filter_map(|vhost| permission(&user, vhost)).collect())
}

pub(super) async fn show_permission(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Answer {
    let user = user(&caller, &name)?;
    caller.session_in(&vhost)?;
    permission(&user, &vhost).map(Json).ok_or_else(|| not_found("the permission of user", &name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_expression_matches_the_same_names_as_its_pattern() {
        for pattern in ["a", "a.#", "#.b", "a.#.b", "*.b", "a*", "a+b"] {
            let regex = fancy_regex::Regex::new(&regex(&[pattern.to_owned()])).unwrap();
            for name in ["a", "b", "ab", "a.b", "a.c.b", "c.b", "a.c", "a+b", "aab"] {
                let expected = courant::Pattern::new(pattern).unwrap().matches(name);
                assert_eq!(regex.is_match(name).unwrap(), expected, "{pattern} {name}");
            }
        }
    }
}
