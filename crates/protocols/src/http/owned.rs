//! Finds what stops when users are deleted or disabled.
//!
//! The search precedes the change, because callers can delete themselves. It never prevents the
//! change, because revoking access must work while a shard is down.

use std::collections::HashSet;
use std::time::Duration;

use courant::{Refusal, Session};
use courant_wire::admin::{Answer, Collection, List, Page, Request};

use super::caller::Caller;
use super::problem::Problem;
use super::warning::Warning;

/// The longest time by which the search delays a revocation.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const ADVICE: &str = "Choose another user with `courant schedule set --owner`, `courant push set \
                      --owner` or the listener's anonymous_user";

/// Names the schedules, push subscriptions and listeners that depend on these users.
pub(super) async fn warning(caller: &Caller, users: &[String]) -> Warning {
    if !caller.is_admin() {
        return Warning(None);
    }
    let cause = match tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(find(caller, users))).await {
        Ok(Ok(found)) => return Warning::list("stopped along with the user", &found, ADVICE),
        Ok(Err(problem)) => problem.detail,
        Err(_) => "the search timed out".to_owned(),
    };
    Warning(Some(format!(
        "cannot list the schedules and push subscriptions that stop without the user: {cause}. \
         Check their owners with `courant schedule ls` and `courant push ls`"
    )))
}

async fn find(caller: &Caller, users: &[String]) -> Result<Vec<String>, Problem> {
    let (mut session, mut found) = (caller.session().await?, Vec::new());
    for name in users {
        let request = Request::ShowUser { name: name.clone() };
        if let Ok(Answer::User(user)) = session.execute(&request).await {
            found.extend(user.anonymous_on.iter().map(|it| format!("anonymous {it} logins")));
        }
    }
    let users: HashSet<_> = users.iter().collect();
    let list = |what, after| Request::List(List { what, after, ..List::default() });
    for (namespace, _) in all(&mut session, |it| list(Collection::Namespaces, it)).await? {
        let mut session = caller.session_in(&namespace)?;
        let schedules = all(&mut session, |it| list(Collection::Schedules, it)).await?;
        let pushes = all(&mut session, |after| Request::ListPushes { after, count: None }).await?;
        for (noun, items) in [("schedule", schedules), ("push subscription", pushes)] {
            let owned =
                items.iter().filter(|it| it.1.as_ref().is_some_and(|it| users.contains(it)));
            found.extend(
                owned.map(|(name, _)| format!("{noun} {name:?} in namespace {namespace:?}")),
            );
        }
    }
    Ok(found)
}

/// Returns the name and the owner of each item of a list.
async fn all(
    session: &mut Session,
    request: impl Fn(Option<String>) -> Request,
) -> Result<Vec<(String, Option<String>)>, Problem> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        after = match session.execute(&request(after)).await? {
            Answer::Namespaces(Page { items, next }) => {
                found.extend(items.into_iter().map(|it| (it.name, None)));
                next
            }
            Answer::Schedules(Page { items, next }) => {
                found.extend(items.into_iter().map(|it| (it.name, it.owner)));
                next
            }
            Answer::Pushes(Page { items, next }) => {
                found.extend(items.into_iter().map(|it| (it.name, it.owner)));
                next
            }
            _ => return Err(Refusal::NotSupported.into()),
        };
        tokio::task::yield_now().await;
        if after.is_none() {
            return Ok(found);
        }
    }
}
