//! The limits of users, which are stored among their tags.

use std::collections::BTreeMap;

use axum::http::{Method, StatusCode};
use courant::access::tags::{MAX_CHANNELS, MAX_CONNECTIONS, TagsAndLimits};
use courant_wire::admin::{NewUser, Request, User};
use serde_json::{Value, json};

use super::fields::Fields;
use super::listing::Listing;
use super::{Reply, Status, connections, users};
use crate::http::caller::Caller;
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;

type Limits = BTreeMap<String, i64>;

fn limits_of(user: &User) -> Limits {
    TagsAndLimits::parse(user.tags.as_deref()).limits
}

/// Sets or removes one limit.
pub(super) fn update(limits: &mut Limits, limit: &str, value: Option<i64>) -> Result<(), Problem> {
    if ![MAX_CONNECTIONS, MAX_CHANNELS].contains(&limit) {
        return Err(Problem::bad("the limit of a user must be max-connections or max-channels"));
    }
    limits.remove(limit);
    limits.extend(value.map(|value| (limit.to_owned(), value)));
    Ok(())
}

fn render(user: &str, limits: &Limits) -> Option<Value> {
    (!limits.is_empty()).then(|| json!({"user": user, "value": limits}))
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    let all = users::users(&caller).await?;
    listing.values(all.iter().filter_map(|it| render(&it.name, &limits_of(it))).collect())
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Reply {
    connections::permit(&caller, &Method::GET, &name, "")?;
    let limits = match caller.tagged().filter(|_| name == caller.user()) {
        Some(own) => own.limits,
        None => match users::user(&caller, &name).await {
            Err(problem) if problem.status() == StatusCode::NOT_FOUND => Limits::new(),
            user => limits_of(&user?),
        },
    };
    listing.values(render(&name, &limits).into_iter().collect())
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
    let mut entries = TagsAndLimits::parse(old.tags.as_deref());
    update(&mut entries.limits, &limit, value)?;
    new.tags = (entries.limits != limits_of(&old)).then(|| entries.into_stored());
    users::ask(caller, Request::SetUser(new.into())).await.map(|_| StatusCode::NO_CONTENT)
}
