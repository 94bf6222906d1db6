//! Resumes a stored session, and handles subscriptions that cannot run.
//!
//! A stored subscription that cannot be resumed, mostly for lack of a permission, is suspended. It
//! keeps its binding and its messages, and is tried again every second.

use courant::persistent::Progress;
use courant::{ALL_TOPICS, Cause, Operation, Refusal, Tag};
use courant_wire::mqtt::{PacketKind, reason, reply};

use super::filters::Path;
use super::handler::Handler;
use super::problem::Problem;
use super::subscribe::{Way, uses_queue};
use super::topic::{QUEUE, Wanted, pattern};
use super::{share, sys};

impl Handler {
    /// Restarts the stored subscriptions and deliveries. `out` receives the PUBREL packets.
    pub(super) async fn resume(&mut self, out: &mut Vec<u8>) -> Result<(), Refusal> {
        self.deliveries.lock().is_persistent = true;
        for (packet_id, record) in self.state.take_unreleased() {
            self.unreleased.entry(packet_id).or_default().push(record);
        }
        self.have_queue().await?;
        let stored: Vec<_> =
            self.state.subscriptions().map(|(it, wanted)| (it.to_owned(), wanted)).collect();
        for (filter, wanted) in stored {
            let Err(refusal) = self.resubscribe(&filter, wanted).await else { continue };
            let (client_id, reason) = (self.client_id.clone(), self.explain(&filter, refusal).text);
            tracing::warn!(%client_id, filter, reason, "subscription suspended");
            self.subscriptions.insert(filter.as_str().into(), (Way::Suspended, wanted));
            self.deliveries.lock().has_suspended = true;
            self.update_split();
            // A filter that was partly permitted has used the queue even at `QoS` 0.
            let qos = wanted.qos.max((refusal == Refusal::NotAllowed).into());
            if uses_queue(&filter, Wanted { qos, ..wanted }) {
                self.deliveries.lock().filters.insert(&filter, wanted, Path::Withheld);
                self.merge_overlapping(&filter).await;
            }
        }
        // The permissions may have changed. A consumer has to get in even if the disk is full.
        let _ = self.unbind(None).await;
        for stored in self.state.take_deliveries() {
            if matches!(stored.progress, Progress::Released) {
                let what = (PacketKind::PubRel, stored.sent.packet_id);
                reply::answer(out, self.agreed.version, what, reason::SUCCESS);
            }
            let way = self.subscriptions.get(&*stored.sent.shared).map(|(way, _)| *way);
            self.deliveries.lock().restore(stored, way == Some(Way::Suspended));
        }
        // A shard that has failed meanwhile has closed the session.
        self.session.outbox().refusal().map_or(Ok(()), Err)
    }

    /// Starts a stored subscription, unless that would stop the client's other subscriptions.
    async fn resubscribe(&mut self, text: &str, wanted: Wanted) -> Result<(), Refusal> {
        if text.strip_prefix(QUEUE).is_some_and(|it| self.session.would_await_leader(it)) {
            return Err(Refusal::NoLeader);
        }
        self.want(text, wanted).await
    }

    /// Tries to restart the suspended subscriptions.
    pub(super) async fn retry_suspended(&mut self) {
        let all = self.subscriptions.iter().filter(|(_, (way, _))| *way == Way::Suspended);
        let all: Vec<_> = all.map(|(filter, (_, wanted))| (filter.clone(), *wanted)).collect();
        self.deliveries.lock().has_suspended = !all.is_empty();
        for (filter, wanted) in all {
            if self.resubscribe(&filter, wanted).await.is_ok() {
                tracing::info!(client_id = %self.client_id, %filter, "subscription resumed");
            }
        }
        self.settle();
        self.session.begin_deliveries();
    }

    /// Explains why a subscription has failed, and counts a denial.
    pub(super) fn explain(&self, filter: &str, refusal: Refusal) -> Problem {
        let problem = Problem::about(refusal, filter.strip_prefix(QUEUE).unwrap_or(filter));
        let (reporter, user) = (self.session.reporter(), &self.principal.name);
        let text = match refusal {
            Refusal::NotAllowed if filter.starts_with(sys::PREFIX) => {
                reporter.denied(Operation::Consume, filter);
                format!(
                    "cannot consume from topic {filter:?}: user {user:?} lacks the consume \
                     permission. Give the user a role whose consume patterns include {}.",
                    sys::EXCHANGE
                )
            }
            Refusal::NotAllowed => return Problem::denied(reporter),
            Refusal::CrossShard => {
                "the Receive Maximum is lower than the number of shards that this client would \
                 consume from; raise it, or give the queues a common prefix"
                    .to_owned()
            }
            Refusal::BadBinding => "a topic filter can have at most 256 levels".to_owned(),
            _ => return problem.with_quota_advice(),
        };
        Problem { text, ..problem }
    }

    /// Explains why the broker has canceled a subscription.
    pub(super) fn explain_cancellation(&self, tag: Tag, cause: Cause) -> Problem {
        if cause == Cause::NotAllowed {
            // A failed check leaves the details for the text.
            let is_denied = |text: &str| self.check_permission(text) == Err(Refusal::NotAllowed);
            let (mut active, mut suspended) =
                (self.subscriptions.iter(), self.subscriptions.keys());
            let denied = active.find(|(text, (way, _))| *way != Way::Suspended && is_denied(text));
            let denied =
                denied.map(|(text, _)| text).or_else(|| suspended.find(|it| is_denied(it)));
            return self.explain(denied.map_or("", |text| text), Refusal::NotAllowed);
        }
        let found = self.subscriptions.iter().find(|(_, (way, _))| way.has_tag(tag));
        let what = match found {
            Some((text, (Way::Shared(_), _))) => format!("the queue of subscription {text:?}"),
            Some((text, _)) => format!("the exchange of subscription {text:?}"),
            None => format!("the session's queue {:?}", self.state.queue()),
        };
        let text = format!("{what} was deleted; connect and subscribe again");
        Problem { reason: reason::ADMINISTRATIVE, text, refusal: Refusal::NoSuchQueue }
    }

    fn check_permission(&self, text: &str) -> Result<(), Refusal> {
        let may_consume = |it: &str| self.session.queue_policies(it, Operation::Consume).map(drop);
        if let Some(queue) = text.strip_prefix(QUEUE) {
            return may_consume(queue);
        }
        if text.starts_with(sys::PREFIX) {
            return self.session.allow_hearing(sys::EXCHANGE, b"");
        }
        let filter = share::split(text).map_or(text, |(_, filter)| filter);
        self.session.allow_hearing(ALL_TOPICS, &pattern(filter).0)?;
        self.door.group_of(text).map_or(Ok(()), |queue| may_consume(&queue))
    }
}
