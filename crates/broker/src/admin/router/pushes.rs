//! Push subscriptions in a cluster with several shards.
//!
//! A subscription is stored and runs on the shard that owns its name. It consumes a queue of
//! another shard over a link, like any other client.

use crate::admin::push::{PAGE_MAX, PushReply, PushRequest, failed, note_missing_queue};
use crate::admin::router::merged::{Merged, merge_by_name};
use crate::error::Refused;
use crate::push::{PushReport, Secret};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use courant_engine::partition::ShardSet;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::Duration;

/// The longest wait for the shard of a subscription's queue.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(crate) struct ServePush<'a> {
    #[serde(borrow)]
    wanted: PushRequest<'a>,
}

impl Call for ServePush<'_> {
    const NAME: &'static str = "push_at";
    type Reply = Result<PushReply, Refused>;

    fn place(&self) -> Place<'_> {
        match self.wanted {
            PushRequest::List(..) => Place::Chosen,
            PushRequest::Set(name, _)
            | PushRequest::Show(name)
            | PushRequest::Test(name)
            | PushRequest::Rotate(name)
            | PushRequest::Delete(name) => Place::OwnerOf(name),
        }
    }

    fn repeat(&self) -> Repeat {
        match self.wanted {
            PushRequest::List(..) | PushRequest::Show(_) => Repeat::ReadOnly,
            PushRequest::Set(..)
            | PushRequest::Test(_)
            | PushRequest::Rotate(_)
            | PushRequest::Delete(_) => Repeat::Fail,
        }
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.serve_push(self.wanted).await
    }
}

/// Returns one shard's subscriptions of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListQueuePushes<'a> {
    queue: &'a str,
}

impl Call for ListQueuePushes<'_> {
    const NAME: &'static str = "pushes_of_at";
    type Reply = Vec<PushReport>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.pushes_of(self.queue)
    }
}

/// Checks that a subscription of another shard can consume a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckPushQueue<'a> {
    queue: &'a str,
}

impl Call for CheckPushQueue<'_> {
    const NAME: &'static str = "check_push_queue_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue } = self;
        {
            let state = session.shard.lock();
            let (_, namespace, _) =
                state.engine.principal_of(session.id).ok_or(Refusal::Closing)?;
            state.engine.check_push_queue(namespace, queue)?;
        }
        // The queue's shard does not know about a paused subscription, and would let it expire.
        let expires = session.effective_queue(queue)?.policies.expires_ms.is_some();
        if expires { Err(Refusal::CrossShard) } else { Ok(()) }
    }
}

impl Session {
    /// Sends a request to the shard that owns its subscription, or to all shards for a list.
    pub(crate) async fn run_push(&mut self, wanted: PushRequest<'_>) -> Result<PushReply, Refused> {
        let name = match wanted {
            _ if !self.is_sharded() => return self.local_mut().serve_push(wanted).await,
            PushRequest::List(after, count) => {
                return self.merge_pushes(after.as_deref(), count).await;
            }
            PushRequest::Set(name, _)
            | PushRequest::Show(name)
            | PushRequest::Test(name)
            | PushRequest::Rotate(name)
            | PushRequest::Delete(name) => name,
        };
        let reply = self.router.call(ServePush { wanted }).await;
        let mut reply = reply.map_err(|refusal| Refused::about(refusal, name))??;
        if let PushReply::Push { report, secret, .. } = &mut reply {
            report.secret = secret.as_deref().and_then(Secret::parse);
            self.local().note_missing_queues(std::slice::from_mut(&mut **report)).await;
        }
        Ok(reply)
    }

    async fn merge_pushes(
        &mut self,
        after: Option<&str>,
        count: usize,
    ) -> Result<PushReply, Refused> {
        let count = count.clamp(1, PAGE_MAX);
        let wanted = || PushRequest::List(after.map(str::to_owned), count);
        let mut replies = self.router.gather(ServePush { wanted: wanted() }.request()).await;
        replies.push((self.here(), Ok(self.local_mut().serve_push(wanted()).await)));
        let mut parts = Merged::whole(Vec::new());
        for (shard, reply) in replies {
            match reply {
                Ok(Ok(PushReply::Pushes(reports, next))) => {
                    let named = reports.into_iter().map(|report| (report.name.clone(), report));
                    parts.value.push((named.collect::<Vec<_>>(), next));
                }
                Ok(Err(refused)) => return Err(refused),
                Ok(Ok(_)) => parts.note(shard, Refusal::NotSupported),
                Err(cause) => parts.note(shard, cause),
            }
        }
        let (merged, next) = merge_by_name(parts.complete()?, count);
        let mut reports: Vec<_> = merged.into_iter().map(|(_, report)| report).collect();
        self.local().note_missing_queues(&mut reports).await;
        Ok(PushReply::Pushes(reports, next))
    }
}

impl ShardSession {
    /// Adds the subscriptions of a queue that other shards store. Returns the shards that have not
    /// responded. The session of a link does not reach other shards by itself.
    pub(crate) async fn add_remote_pushes_of(
        &self,
        queue: &str,
        pushes: &mut Vec<PushReport>,
    ) -> ShardSet {
        if !self.is_sharded() {
            return ShardSet::NONE;
        }
        let Ok(asking) = self.detached() else { return self.shards().without(self.here()) };
        let mut missing = ShardSet::NONE;
        for (shard, found) in asking.router.gather(ListQueuePushes { queue }.request()).await {
            match found {
                Ok(found) => pushes.extend(found),
                Err(_) => missing = missing.with(shard),
            }
        }
        pushes.order_by(|one, other| one.name.cmp(&other.name));
        self.note_missing_queues(pushes).await;
        missing
    }

    /// Completes the reports of the paused subscriptions whose queues are on another shard.
    async fn note_missing_queues(&self, reports: &mut [PushReport]) {
        let Some(partition) = self.shard.partition.get() else { return };
        let owner = |name: &str| partition.owner(&self.reporter.party.namespace, name);
        let (mut known, mut down) = (HashMap::new(), ShardSet::NONE);
        for report in reports.iter_mut().filter(|report| report.paused) {
            let Some(queue) = report.queue.clone() else { continue };
            let shard = owner(&queue);
            if shard == owner(&report.name) || down.has(shard) {
                continue;
            }
            let result = match known.get(&queue) {
                Some(result) => *result,
                None => self.probe_push_queue(&queue).await,
            };
            match result {
                Err(Refusal::NoSuchQueue) => note_missing_queue(report),
                Err(Refusal::NoLeader) => down = down.with(shard),
                _ => {}
            }
            known.insert(queue, result);
        }
    }

    /// Returns a subscription's queue if this shard can check it by itself.
    pub(in crate::admin) fn local_push_queue<'a>(&self, queue: Option<&'a str>) -> Option<&'a str> {
        queue.filter(|it| self.is_own(it))
    }

    /// Checks the queue of a subscription, if it belongs to another shard.
    pub(crate) async fn check_remote_push_queue(
        &self,
        name: &str,
        queue: &str,
    ) -> Result<(), Refused> {
        if self.is_own(queue) {
            return Ok(());
        }
        match self.probe_push_queue(queue).await {
            Err(refusal @ Refusal::CrossShard) => {
                let problem = format!(
                    "queue {queue:?} has the expires setting and is on another shard, so it could \
                     expire while the subscription is paused. Name the subscription \
                     \"{queue}/NAME\", which keeps it on the queue's shard"
                );
                Err(failed(refusal, "set", name, &problem))
            }
            checked => checked.map_err(|refusal| Refused::about(refusal, queue)),
        }
    }

    async fn probe_push_queue(&self, queue: &str) -> Result<(), Refusal> {
        let Some(partition) = self.shard.partition.get() else { return Ok(()) };
        let namespace = &self.reporter.party.namespace;
        let probe = CheckPushQueue { queue }.request();
        let call = partition.call_repeatable(partition.owner(namespace, queue), namespace, probe);
        tokio::time::timeout(PROBE_TIME_MAX, call).await.unwrap_or(Err(Refusal::NoLeader))?
    }
}
