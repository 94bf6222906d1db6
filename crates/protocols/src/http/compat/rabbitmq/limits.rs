//! The limits of virtual hosts, which are stored in their metadata.

use axum::http::StatusCode;
use courant::{Operation, Refusal, Session};
use serde_json::{Value, json};

use super::fields::Fields;
use super::listing::{Listing, Scope};
use super::{Reply, Status};
use crate::amqp::vhost::{self, LIMITS};
use crate::http::caller::Caller;
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;

pub(super) async fn list(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for name in scope.vhosts(&caller).await? {
        let limits = vhost::metadata(&caller.session_in(&name)?).remove(LIMITS);
        found.extend(limits.map(|limits| json!({"vhost": name, "value": limits})));
    }
    listing.values(found)
}

pub(super) async fn put(caller: Caller, Path(limit): Names, fields: Fields) -> Status {
    let value =
        fields.integer("value")?.ok_or_else(|| Problem::bad("the field \"value\" is missing"));
    set(&caller, limit, Some(value?)).await
}

pub(super) async fn delete(caller: Caller, Path(limit): Names) -> Status {
    set(&caller, limit, None).await
}

/// Sets the limits in the field `key` of an entry of a definitions file.
pub(super) async fn import(caller: &Caller, vhost: &str, entry: &Fields, key: &str) -> Status {
    let limits = Fields(entry.object(key)?);
    for limit in limits.0.keys() {
        set(caller, (vhost.to_owned(), limit.clone()), limits.integer(limit)?).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Checks that the caller's permissions are not confined to the virtual host that a limit is for.
pub(super) fn permit(session: &Session) -> Result<(), Problem> {
    let user = session.principal()?;
    if user.may_everywhere(Operation::Configure) {
        return Ok(());
    }
    session.reporter().denied(Operation::Configure, "limits");
    let detail = format!(
        "cannot change the limits of a virtual host: user {:?} lacks the configure permission for \
         all namespaces. Ask an administrator",
        user.name
    );
    Err(Problem::new(Refusal::NotAllowed, detail))
}

async fn set(caller: &Caller, (name, limit): (String, String), value: Option<i64>) -> Status {
    let mut session = caller.session_in(&name)?;
    permit(&session)?;
    if !["max-connections", "max-queues"].contains(&&*limit) {
        return Err(Problem::bad("the limit must be max-connections or max-queues"));
    }
    let update = |old: Option<&str>| {
        let mut all = crate::amqp::arguments::parsed(old);
        let mut limits =
            all.remove(LIMITS).and_then(|it| it.as_object().cloned()).unwrap_or_default();
        limits.remove(&limit);
        limits.extend(value.map(|value| (limit, value.into())));
        all.extend((!limits.is_empty()).then(|| (LIMITS.to_owned(), limits.into())));
        (!all.is_empty()).then(|| Value::Object(all).to_string())
    };
    session.declare_namespace_with(&name, update).await?;
    Ok(StatusCode::NO_CONTENT)
}
