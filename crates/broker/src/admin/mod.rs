//! Administrative operations, whose request and response types are in `request.rs`.
//!
//! This file dispatches the requests. Declarations are in `declare.rs`, and lists in `list.rs`.
//!
//! In a sharded cluster, a request runs on the session's home shard, and each of its steps goes to
//! the shard that owns the name. Error messages are therefore the same from every home.

pub(crate) mod browse;
pub(crate) mod catalog;
pub(crate) mod connections;
mod declare;
pub(crate) mod definition;
pub(crate) mod explain;
pub(crate) mod explain_components;
pub(crate) mod explain_publishing;
mod explain_push;
mod list;
pub(crate) mod merged;
pub(crate) mod metrics;
pub(crate) mod moving;
pub(crate) mod overview;
pub(crate) mod purge;
mod push;
pub(crate) mod push_shards;
pub(crate) mod redrive;
mod request;
pub(crate) mod rewind;
pub(crate) mod route_preview;
pub(crate) mod routed;
pub(crate) mod shared;

pub use list::{Collection, Item, ListRequest, Page};
pub use request::{AdminAnswer, AdminRequest, BindingRule, Resource};

use crate::error::Refused;
use crate::message::destination::Destination;
use crate::options::partition::Boxed;
use crate::session::Session;
use crate::session::subscriber::subscriber_queue;
use courant_engine::{MessageId, Refusal, Topology};

impl Session {
    /// Runs an administrative request and waits until its changes are committed.
    pub async fn admin(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        let internal = self.internal_name(&request).await;
        let names_its_quota = matches!(request, AdminRequest::SetPush(..));
        let subject = request.quota_subject();
        let done = self
            .carry_out_boxed(match (request, &internal) {
                (AdminRequest::Show(_), Some(name)) => AdminRequest::Show(Resource::Queue(name)),
                (AdminRequest::Explain(_, id), Some(name)) => AdminRequest::Explain(name, id),
                (AdminRequest::ChangeQueue(_, changes), Some(name)) => {
                    AdminRequest::ChangeQueue(name, changes)
                }
                (request, _) => request,
            })
            .await;
        let refused = match done {
            Ok(answer) => return Ok(answer),
            Err(refused) => refused,
        };
        Err(match (refused.refusal, subject) {
            (Refusal::NamespaceQuota, _) if names_its_quota => refused,
            (Refusal::NamespaceQuota, Some(name)) => {
                let used_up = self.routed().used_up(name).await;
                Refused::about(refused.refusal, used_up.as_deref().unwrap_or("names"))
            }
            _ => self.with_details(refused),
        })
    }

    /// Names the quota or the permission that an error is about. This also reports a denial.
    fn with_details(&self, refused: Refused) -> Refused {
        match refused.refusal {
            Refusal::NamespaceQuota => {
                let used_up = self.used_up();
                Refused::about(refused.refusal, used_up.as_deref().unwrap_or("names"))
            }
            Refusal::NotAllowed => {
                Refused { sentence: self.reporter.denial().unwrap_or(refused.sentence), ..refused }
            }
            _ => refused,
        }
    }

    /// Returns the queue of an MQTT session that a request names by its former name, `mqtt/ID`.
    async fn internal_name(&mut self, request: &AdminRequest<'_>) -> Option<String> {
        let (AdminRequest::Show(Resource::Queue(name))
        | AdminRequest::Explain(name, _)
        | AdminRequest::ChangeQueue(name, _)) = *request
        else {
            return None;
        };
        let internal =
            format!("{}{}", courant_engine::internal::SESSION, name.strip_prefix("mqtt/")?);
        let is_missing = matches!(self.routed().queue(name).await, Err(Refusal::NoSuchQueue));
        (is_missing && self.routed().queue(&internal).await.is_ok()).then_some(internal)
    }

    /// Hides the type of the future, so that other crates do not compile all handlers again.
    fn carry_out_boxed<'a>(
        &'a mut self,
        request: AdminRequest<'a>,
    ) -> Boxed<'a, Result<AdminAnswer, Refused>> {
        Box::pin(self.carry_out(request))
    }

    async fn carry_out(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::Check(what) => return self.check(what).await,
            AdminRequest::Delete { what, if_empty, if_unused } => {
                self.delete(what, if_empty, if_unused).await.map_err(|it| Refused::at(what, it))?;
            }
            AdminRequest::Bind(from, to, rule) => self.bind((from, to), &rule, true).await?,
            AdminRequest::Unbind(from, to, rule) => self.bind((from, to), &rule, false).await?,
            AdminRequest::Purge(queue) => {
                let purged = self.purge(queue).await.map_err(|it| Refused::about(it, queue))?;
                return Ok(AdminAnswer::Purged(purged));
            }
            AdminRequest::Cancel(queue, messages) => {
                let results = self.cancel_messages(queue, &messages).await;
                return self.moved(queue, &messages, results).await;
            }
            AdminRequest::Move(queue, messages, to) => {
                let results = self.move_messages(queue, &messages, to).await;
                return self.moved(queue, &messages, results).await;
            }
            AdminRequest::Explain(queue, message) => {
                let found = match message {
                    Some(id) => self.explain_message(queue, id).await,
                    None => self.explain_queue(queue).await,
                };
                let found = found.map_err(|refusal| Refused::about(refusal, queue))?;
                return Ok(AdminAnswer::Explained(found));
            }
            AdminRequest::ExplainPublishing(to) => {
                let (Destination::Queue(name)
                | Destination::Topic(name)
                | Destination::Exchange(name, _)) = to;
                let found = self.routed().explain_publishing(to).await;
                let found = found.map_err(|refusal| Refused::about(refusal, name))?;
                return Ok(AdminAnswer::Explained(found));
            }
            AdminRequest::Show(what) => return self.show(what).await,
            AdminRequest::Redrive(wanted) => return Box::pin(self.run_redrive(&wanted)).await,
            AdminRequest::List(wanted) => {
                return self.list_all(&wanted).await.map(AdminAnswer::Listed);
            }
            AdminRequest::Stats => {
                return Ok(AdminAnswer::Stats(Box::new(self.stats_all().await?)));
            }
            AdminRequest::Overview(sort, count) => {
                return self.overview_with_queues(sort, count).await;
            }
            request @ (AdminRequest::Rewind(..)
            | AdminRequest::PreviewRewind(..)
            | AdminRequest::Fork(..)
            | AdminRequest::SetSchedule(..)
            | AdminRequest::RunSchedule(_)
            | AdminRequest::EndSchedule(_)) => return self.carry_out_of_memory(request).await,
            request @ (AdminRequest::SetPush(..)
            | AdminRequest::ShowPush(_)
            | AdminRequest::ListPushes(..)
            | AdminRequest::TestPush(_)
            | AdminRequest::RotatePush(_)
            | AdminRequest::DeletePush(_)) => return Box::pin(self.carry_out_push(request)).await,
            declaration => return self.declare(declaration).await,
        }
        Ok(AdminAnswer::Done)
    }

    async fn delete(
        &mut self,
        what: Resource<'_>,
        if_empty: bool,
        if_unused: bool,
    ) -> Result<(), Refusal> {
        match what {
            Resource::Subscriber(topic, name) => {
                self.delete_subscriber(topic, name, (if_empty, if_unused)).await
            }
            Resource::Queue(name) => {
                self.change(Topology::DeleteQueue { name, if_empty, if_unused }).await
            }
            Resource::Topic(name) | Resource::Exchange(name) => {
                self.change(Topology::DeleteExchange { name, if_unused }).await
            }
        }
    }

    /// Runs the requests for rewinds, forks and schedules.
    async fn carry_out_of_memory(
        &mut self,
        request: AdminRequest<'_>,
    ) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::Rewind(what, since) => {
                let rewound = self.rewind(&what.queue_name()?, since).await;
                let count = rewound.map_err(|refusal| Refused::at(what, refusal))?;
                return Ok(AdminAnswer::Messages(count));
            }
            AdminRequest::PreviewRewind(what, since) => {
                let counted = self.preview_rewind(&what.queue_name()?, since).await;
                let count = counted.map_err(|refusal| Refused::at(what, refusal))?;
                return Ok(AdminAnswer::Messages(count));
            }
            AdminRequest::Fork(what, since, name) => {
                let forked = self.fork(&what.queue_name()?, since, name).await;
                let count = forked.map_err(|refusal| match refusal {
                    Refusal::QueueExists | Refusal::BadName | Refusal::ReservedName => {
                        Refused::about(refusal, name)
                    }
                    Refusal::CrossShard => {
                        Refused::about(refusal, &format!("{} and its fork {name}", what.name()))
                    }
                    refusal => Refused::at(what, refusal),
                })?;
                return Ok(AdminAnswer::Messages(count));
            }
            AdminRequest::SetSchedule(name, change) => self.set_schedule(name, &change).await?,
            AdminRequest::RunSchedule(name) => self.run_schedule(name).await?,
            AdminRequest::EndSchedule(name) => {
                let ended = self.end_schedule(name).await;
                ended.map_err(|refusal| Refused::about(refusal, name))?;
            }
            _ => {}
        }
        Ok(AdminAnswer::Done)
    }

    /// Waits until the moves are on disk, and reports the messages that were not moved.
    async fn moved(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        results: Result<Vec<Result<(), Refusal>>, Refusal>,
    ) -> Result<AdminAnswer, Refused> {
        let results = results.map_err(|refusal| Refused::about(refusal, queue))?;
        let synced = self.sync_settles().await;
        synced.map_err(|refusal| Refused::about(refusal, queue))?;
        let failed = messages.iter().zip(&results).filter_map(|(id, it)| Some((*id, it.err()?)));
        let failed: Vec<_> = failed.collect();
        Ok(AdminAnswer::Moved((results.len() - failed.len()) as u64, failed))
    }

    async fn check(&mut self, what: Resource<'_>) -> Result<AdminAnswer, Refused> {
        let counts = match what {
            Resource::Queue(name) => self.routed().inspect(name).await,
            Resource::Subscriber(topic, name) => {
                match self.routed().inspect(&subscriber_queue(topic, name)).await {
                    Err(Refusal::NoSuchQueue) => Err(Refusal::NoSuchSubscriber),
                    counts => counts,
                }
            }
            Resource::Topic(name) | Resource::Exchange(name) => {
                let found = self.routed().inspect_exchange(name).await;
                found.map_err(|refusal| Refused::at(what, refusal))?;
                return Ok(AdminAnswer::Done);
            }
        };
        counts.map(AdminAnswer::Counts).map_err(|refusal| Refused::at(what, refusal))
    }

    async fn show(&mut self, what: Resource<'_>) -> Result<AdminAnswer, Refused> {
        let shown = match what {
            Resource::Queue(name) => {
                let found = self.routed().queue(name).await;
                found.map(|queue| Item::Queue(name.to_owned(), Box::new(queue)))
            }
            Resource::Subscriber(topic, name) => {
                let queue = subscriber_queue(topic, name);
                let found = self.routed().queue(&queue).await;
                match found {
                    Err(Refusal::NoSuchQueue) => Err(Refusal::NoSuchSubscriber),
                    found => found.map(|found| Item::Queue(queue, Box::new(found))),
                }
            }
            Resource::Topic(name) | Resource::Exchange(name) => {
                let found = self.routed().exchange(name).await;
                found.map(|exchange| Item::Exchange(name.to_owned(), exchange))
            }
        };
        let shown = shown.map_err(|refusal| Refused::at(what, refusal))?;
        Ok(AdminAnswer::Shown(Box::new(shown)))
    }
}
