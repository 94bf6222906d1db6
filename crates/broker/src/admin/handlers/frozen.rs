//! Dispatches [`AdminRequest`], which gains no further operations.

use super::{Quota, exchanges, messages, monitoring, objects, queues, schedules};
use crate::admin::push::{PushReply, PushRequest};
use crate::admin::request::{AdminAnswer, AdminRequest};
use crate::delivery::partition::Boxed;
use crate::error::Refused;
use crate::session::Session;
use courant_engine::Refusal;

impl Session {
    /// Runs an administrative request and waits until its changes are committed.
    ///
    /// [`Self::execute`] offers these operations and more.
    pub async fn admin(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        run(self, request).await
    }
}

/// Hides the type of the future, so that other crates do not compile all handlers again.
fn run<'a>(
    session: &'a mut Session,
    request: AdminRequest<'a>,
) -> Boxed<'a, Result<AdminAnswer, Refused>> {
    let quota = match request {
        AdminRequest::DeclareQueue("", _) => Quota::Home,
        AdminRequest::DeclareExchange(name, _)
        | AdminRequest::DeclareQueue(name, _)
        | AdminRequest::DeclareSubscriber(name, ..)
        | AdminRequest::SetSchedule(name, _) => Quota::OwnerOf(name),
        AdminRequest::Bind(_, what, _) | AdminRequest::Fork(what, ..) => {
            Quota::OwnerOf(what.name())
        }
        AdminRequest::SetPush(..) => Quota::Named,
        _ => Quota::Home,
    };
    Box::pin(async move {
        match run_topology(session, request).await {
            Ok(answer) => Ok(answer),
            Err(refused) => Err(quota.explain(session, refused).await),
        }
    })
}

/// Runs the requests that change the topology, and passes the others on.
async fn run_topology(
    session: &mut Session,
    request: AdminRequest<'_>,
) -> Result<AdminAnswer, Refused> {
    match request {
        AdminRequest::DeclareNamespace(name) => objects::declare_namespace(session, name).await?,
        AdminRequest::DeclareExchange(name, options) => {
            exchanges::declare(session, name, options).await?;
        }
        AdminRequest::DeclareQueue(name, settings) => {
            let declared = queues::declare(session, name, &settings).await?;
            if name.is_empty() {
                return Ok(AdminAnswer::Named(declared));
            }
        }
        AdminRequest::ChangeQueue(name, changes) => queues::change(session, name, changes).await?,
        AdminRequest::DeclareSubscriber(topic, name, settings) => {
            queues::declare_subscriber(session, topic, name, &settings).await?;
        }
        AdminRequest::Delete { what, if_empty, if_unused } => {
            objects::delete(session, what, if_empty, if_unused).await?;
        }
        AdminRequest::Bind(from, to, rule) => {
            exchanges::set_binding(session, from, to, &rule, true).await?;
        }
        AdminRequest::Unbind(from, to, rule) => {
            exchanges::set_binding(session, from, to, &rule, false).await?;
        }
        AdminRequest::SetSchedule(name, change) => session.set_schedule(name, &change).await?,
        AdminRequest::RunSchedule(name) => session.run_schedule(name).await?,
        AdminRequest::EndSchedule(name) => schedules::delete(session, name).await?,
        other => return Box::pin(run_other(session, other)).await,
    }
    Ok(AdminAnswer::Done)
}

/// Runs the requests that read, and those that act on messages or push subscriptions.
async fn run_other(
    session: &mut Session,
    request: AdminRequest<'_>,
) -> Result<AdminAnswer, Refused> {
    Ok(match request {
        AdminRequest::Check(what) => {
            objects::check(session, what).await?.map_or(AdminAnswer::Done, AdminAnswer::Counts)
        }
        AdminRequest::Show(what) => AdminAnswer::Shown(objects::show(session, what).await?.into()),
        AdminRequest::List(wanted) => AdminAnswer::Listed(session.list_all(&wanted).await?),
        AdminRequest::Stats => AdminAnswer::Stats(session.merged_stats().await?.complete()?.into()),
        AdminRequest::Overview(sort, count) => {
            let merged = Box::pin(session.merged_overview(sort, count)).await?;
            let (overview, top) = merged.complete()?;
            AdminAnswer::Overview(Box::new(overview), top)
        }
        AdminRequest::Explain(queue, message) => {
            AdminAnswer::Explained(monitoring::explain_queue(session, queue, message).await?)
        }
        AdminRequest::ExplainPublishing(to) => {
            AdminAnswer::Explained(monitoring::explain_publishing(session, to).await?)
        }
        AdminRequest::Purge(queue) => AdminAnswer::Purged(messages::purge(session, queue).await?),
        AdminRequest::Cancel(queue, ids) => messages::remove(session, queue, &ids).await?,
        AdminRequest::Move(queue, ids, to) => messages::move_to(session, queue, &ids, to).await?,
        AdminRequest::Redrive(wanted) => Box::pin(session.run_redrive(&wanted)).await?,
        AdminRequest::Rewind(what, since) => {
            AdminAnswer::Messages(messages::rewind(session, what, since, false).await?)
        }
        AdminRequest::PreviewRewind(what, since) => {
            AdminAnswer::Messages(messages::rewind(session, what, since, true).await?)
        }
        AdminRequest::Fork(what, since, name) => {
            AdminAnswer::Messages(messages::fork(session, what, since, name).await?)
        }
        other => Box::pin(run_push(session, other)).await?,
    })
}

async fn run_push(
    session: &mut Session,
    request: AdminRequest<'_>,
) -> Result<AdminAnswer, Refused> {
    let request = match request {
        AdminRequest::SetPush(name, change) => PushRequest::Set(name, change),
        AdminRequest::ShowPush(name) => PushRequest::Show(name),
        AdminRequest::ListPushes(after, count) => PushRequest::List(after.map(Into::into), count),
        AdminRequest::TestPush(name) => PushRequest::Test(name),
        AdminRequest::RotatePush(name) => PushRequest::Rotate(name),
        AdminRequest::DeletePush(name) => PushRequest::Delete(name),
        _ => return Err(Refused::about(Refusal::NotSupported, "this admin request")),
    };
    Ok(match session.run_push(request).await? {
        PushReply::Done => AdminAnswer::Done,
        PushReply::Push { report, is_new, .. } => AdminAnswer::Push(report, is_new),
        PushReply::Pushes(reports, next) => AdminAnswer::Pushes(reports, next),
        PushReply::Response(response) => AdminAnswer::PushResponse(response),
    })
}
