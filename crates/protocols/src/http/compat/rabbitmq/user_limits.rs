//! The limits of users, which are stored among their tags.

use axum::http::{Method, StatusCode};
use courant::access::tags::{MAX_CHANNELS, MAX_CONNECTIONS, limit_of, limit_tag};
use courant_wire::admin::{NewUser, Request};
use serde_json::{Map, Value, json};

use super::fields::Fields;
use super::listing::Listing;
use super::{Reply, Status, connections, users};
use crate::amqp::permission::role_name;
use crate::http::caller::Caller;
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;

/// Returns the limits among the tags of a user.
pub(super) fn among(tags: Option<&[String]>) -> Map<String, Value> {
    let limits = tags.into_iter().flatten().filter_map(|tag| limit_of(tag));
    limits.map(|(name, value)| (name.to_owned(), value.into())).collect()
}

/// Sets or removes one limit among the tags of a user.
pub(super) fn update(
    tags: &mut Vec<String>,
    limit: &str,
    value: Option<i64>,
) -> Result<(), Problem> {
    if ![MAX_CONNECTIONS, MAX_CHANNELS].contains(&limit) {
        return Err(Problem::bad("the limit of a user must be max-connections or max-channels"));
    }
    tags.retain(|tag| limit_of(tag).is_none_or(|it| it.0 != limit));
    tags.extend(value.map(|value| limit_tag(limit, value)));
    Ok(())
}

fn render(user: &str, tags: Option<&[String]>) -> Option<Value> {
    let limits = among(tags);
    (!limits.is_empty()).then(|| json!({"user": user, "value": limits}))
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    let all = users::users(&caller).await?;
    listing.values(all.iter().filter_map(|it| render(&it.name, it.tags.as_deref())).collect())
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Reply {
    connections::permit(&caller, &Method::GET, &name, "")?;
    let tags = match caller.tagged().filter(|_| name == caller.user()) {
        Some(own) => own.tags,
        None => match users::user(&caller, &name).await {
            Err(problem) if problem.status() == StatusCode::NOT_FOUND => None,
            user => user?.tags,
        },
    };
    listing.values(render(&name, tags.as_deref()).into_iter().collect())
}

pub(super) async fn put(caller: Caller, Path(limit): Names, fields: Fields) -> Status {
    let value =
        fields.integer("value")?.ok_or_else(|| Problem::bad("the field \"value\" is missing"));
    set(&caller, limit, Some(value?)).await
}

pub(super) async fn delete(caller: Caller, Path(limit): Names) -> Status {
    set(&caller, limit, None).await
}

async fn set(caller: &Caller, (name, limit): (String, String), value: Option<i64>) -> Status {
    let (old, mut new) = (users::user(caller, &name).await?, NewUser::new(&name));
    let has_permissions = old.roles.iter().any(|role| role.starts_with(&role_name(&name, "")));
    // A user who has never had tags could use this API, and a limit must not end that.
    let initial = || has_permissions.then(|| "policymaker".to_owned()).into_iter().collect();
    new.tags = old.tags.or_else(|| value.is_some().then(initial));
    new.tags.iter_mut().try_for_each(|tags| update(tags, &limit, value))?;
    users::ask(caller, Request::SetUser(new.into())).await.map(|_| StatusCode::NO_CONTENT)
}
