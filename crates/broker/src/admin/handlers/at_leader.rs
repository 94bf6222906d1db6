//! Runs the admin requests of a home's session on the leader of shard 0.

use super::lists::{list_fields, object_fields};
use crate::admin::convert;
use crate::admin::convert::fields::Record;
use crate::delivery::link::Repeats;
use crate::error::Refused;
use crate::session::Session;
use crate::sharding::admin::merged::Merged;
use courant_engine::Refusal;
use courant_wire::admin::{Answer, Collection, List, Page, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;

crate::delivery::link::calls! {
    /// Runs a request. It and its answer are JSON.
    async fn execute_at(session, request: &str) -> Result<String, Refused> {
        let request = from_json(request)?;
        let (mut is_repeated, mut repeats) = (session.may_be_repeated(), Repeats::start());
        if is_repeated && !is_repeatable(&request)? {
            return Err(Refusal::LeaderChanged.into());
        }
        let is_gone = |it: Refusal| match request {
            // A missing policy has no error of its own.
            Request::DeletePolicy { .. } => it == Refusal::BadPolicy,
            _ => is_removal(&request) && it.name().starts_with("no-such-"),
        };
        loop {
            let mut twin = twin_with_links(session)?.filter(|_| !is_nameless(&request));
            let answer = twin.as_mut().unwrap_or(session).execute(&request).await;
            match answer.as_ref().map_err(|it| it.refusal) {
                Err(it) if is_repeated && is_gone(it) => return to_json(&Answer::Done),
                // The links of a twin do not survive a leader change on another shard.
                Err(Refusal::LeaderChanged) if twin.is_some() && is_repeatable(&request)? => {
                    if !repeats.try_again().await {
                        return to_json(&answer?);
                    }
                }
                _ => return to_json(&answer?),
            }
            is_repeated = true;
        }
    }

    pub(super) async fn list_fields_at(session, list: &str, part_bytes: usize)
        -> Result<Merged<Page<Record>>, Refused>
    {
        let mut twin = twin_with_links(session)?;
        list_fields(twin.as_mut().unwrap_or(session), &from_json(list)?, part_bytes).await
    }

    pub(super) async fn object_fields_at(session, target: &str) -> Result<Record, Refused> {
        object_fields(twin_with_links(session)?.as_mut().unwrap_or(session), target).await
    }
}

/// Returns true if the home runs a request by itself, and calls the owners of its names. Only those
/// links can use the connection's exclusive queues, and they also survive a leader change.
pub(super) fn is_routed_by_home(session: &Session, request: &Request) -> bool {
    use Request as R;
    session.shards().len() > 1
        && !is_nameless(request)
        && !matches!(request, R::Explain { target, .. } if target.is_empty())
        && matches!(
            request,
            R::DeclareQueue { .. }
                | R::ChangeQueue { .. }
                | R::DeclareTopic { .. }
                | R::DeclareExchange(_)
                | R::DeclareSubscriber { .. }
                | R::Delete { .. }
                | R::Bind { .. }
                | R::Unbind { .. }
                | R::Check(_)
                | R::Purge { .. }
                | R::Remove { .. }
                | R::Move { .. }
                | R::Explain { .. }
                | R::List(List { what: Collection::Messages, .. })
        )
}

/// Returns true for the declaration of a queue that shard 0 has to name, and then owns.
fn is_nameless(request: &Request) -> bool {
    matches!(request, Request::DeclareQueue { name, .. } if name.is_empty())
}

/// Returns a session of the same user that can reach the other shards, if there are any.
fn twin_with_links(session: &Session) -> Result<Option<Session>, Refusal> {
    session.is_sharded().then(|| session.detached()).transpose()
}

/// Returns true if the request removes something, which a second run then does not find.
fn is_removal(request: &Request) -> bool {
    use Request as R;
    matches!(
        request,
        R::Delete { .. }
            | R::Unbind { .. }
            | R::DeleteSchedule { .. }
            | R::DeletePolicy { .. }
            | R::DeleteUser { .. }
            | R::DeleteToken { .. }
            | R::DeleteRole { .. }
    )
}

/// Returns true if a second run of the request can do no harm.
fn is_repeatable(request: &Request) -> Result<bool, Refused> {
    use Request as R;
    Ok(match request {
        // A first queue would stay under a name that nobody knows, unless it ends with its owner.
        R::DeclareQueue { name, settings } if name.is_empty() => {
            convert::settings::read(settings)?.exclusive
        }
        R::DeclareQueue { .. }
        | R::ChangeQueue { .. }
        | R::DeclareTopic { .. }
        | R::DeclareExchange(_)
        | R::DeclareExchangeWith(_)
        | R::DeclareSubscriber { .. }
        | R::DeclareNamespace { .. }
        | R::Bind { .. }
        | R::SetPolicy(_)
        | R::SetSchedule(_)
        | R::Purge { .. }
        | R::Check(_)
        | R::Show { .. }
        | R::List(_)
        | R::Stats
        | R::Overview { .. }
        | R::Explain { .. }
        | R::Outcomes
        | R::Find(_)
        | R::MessageStatus { .. }
        | R::Partial { .. }
        | R::ShowPush { .. }
        | R::ListPushes { .. } => true,
        // The first run may have created a token that nobody knows.
        R::CreateToken(_) => false,
        _ => is_removal(request) || super::users::serves(request),
    })
}

pub(super) fn to_json(value: &impl Serialize) -> Result<String, Refused> {
    serde_json::to_string(value).map_err(|it| Refused::bad_option(it.to_string()))
}

fn from_json<T: DeserializeOwned>(json: &str) -> Result<T, Refused> {
    serde_json::from_str(json).map_err(|it| Refused::bad_option(it.to_string()))
}

pub(super) async fn execute(session: &mut Session, request: &Request) -> Result<Answer, Refused> {
    from_json(&session.execute_at(0, &to_json(request)?).await??)
}
