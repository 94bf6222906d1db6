//! Reports the published messages that the broker did not accept.

use super::ShardSession;
use super::publish::{DestinationId, Outgoing, Published};
use super::route_cache::CachedRoute;
use super::transaction::TransactionError;
use crate::error::Refused;
use crate::message::destination::bound_queue_problem;
use courant_engine::{Denial, Refusal};

/// The errors for published messages that `explain` counts. Alarms and denials have other reports.
const REPORTED_ERRORS: [Refusal; 9] = [
    Refusal::QueueFull,
    Refusal::NoSuchQueue,
    Refusal::NoSuchTopic,
    Refusal::NoSuchExchange,
    Refusal::MessageTooLarge,
    Refusal::MessageTooLargeForQueue,
    Refusal::TooManyTargets,
    Refusal::BadDeliveryTime,
    Refusal::NamespaceQuota,
];

impl ShardSession {
    /// Returns the error text for a published message that was rejected.
    pub(crate) fn rejection(&self, to: DestinationId, refusal: Refusal) -> Refused {
        self.reporter.last.take();
        let route = self.known.get(to.0 as usize);
        match route.and_then(|route| route.denial.as_ref()) {
            Some(denial) if refusal == Refusal::NotAllowed => {
                Refused { refusal, sentence: self.reporter.describe(denial) }
            }
            _ => self.bound_queue_rejection(to, refusal).unwrap_or_else(|| {
                Refused::about(refusal, route.map_or("", |route| route.object()))
            }),
        }
    }

    /// Returns the error text for a message that was published to a topic or an exchange and
    /// exceeded a limit of a bound queue, or `None` for any other error.
    pub(crate) fn bound_queue_rejection(
        &self,
        to: DestinationId,
        refusal: Refusal,
    ) -> Option<Refused> {
        let problem = bound_queue_problem(self.known.get(to.0 as usize)?.publish(), refusal)?;
        Some(Refused { refusal, sentence: format!("{problem}; {}", refusal.remedy()) })
    }

    /// Returns the error text for a transaction with these messages.
    pub(crate) fn commit_rejection(
        &self,
        messages: &[Outgoing<'_>],
        error: TransactionError,
    ) -> Refused {
        let TransactionError { place, refusal } = error;
        match messages.get(place) {
            _ if refusal == Refusal::CrossShard => {
                let Refused { sentence, .. } = Refused::about(refusal, "the transaction");
                let option = "or set cluster.split_commits, which commits the messages first and \
                              the acks afterward";
                Refused::new(refusal, format!("{}, {option}", sentence.trim_end_matches('.')))
            }
            Some(&Outgoing { to, .. }) => self
                .bound_queue_rejection(to, refusal)
                .unwrap_or_else(|| Refused::about(refusal, self.name_of(to))),
            None => refusal.into(),
        }
    }

    /// Counts and logs a rejected message whose publisher cannot be told, because the protocol has
    /// no reply for it.
    pub(crate) fn drop_rejected(&self, to: DestinationId, refusal: Refusal) {
        if refusal != Refusal::NotAllowed {
            let object = self.known.get(to.0 as usize).map_or("", |route| route.object());
            self.reporter.dropped(refusal.name(), object, 1);
        }
    }

    /// Returns true unless the destination is denied.
    pub(crate) fn may_publish_to(&self, to: DestinationId) -> bool {
        let resolve =
            |route: &CachedRoute| self.shard.lock().engine.resolve(self.id, route.publish());
        self.known
            .get(to.0 as usize)
            .is_some_and(|route| resolve(route) != Err(Refusal::NotAllowed))
    }

    /// Counts and logs the denied messages of a batch.
    #[cold]
    pub(crate) fn report_denials(
        &self,
        batch: &[Outgoing<'_>],
        outcomes: &[Result<Published, Refusal>],
    ) {
        let denied = batch.iter().zip(outcomes).filter(|(_, it)| **it == Err(Refusal::NotAllowed));
        let denied: Vec<_> = denied.map(|(message, _)| message.to).collect();
        // In reverse, so that the first one stays behind for the error text.
        for run in denied.chunk_by(PartialEq::eq).rev() {
            if let Some(route) = self.known.get(run[0].0 as usize)
                && route.route == Err(Refusal::NotAllowed)
                && let Some(denial) = &route.denial
            {
                self.reporter.count(denial, run.len() as u64);
                self.reporter.last.set(Denial { is_reported: true, ..Denial::clone(denial) });
            }
        }
    }

    /// Keeps the rejected messages of a batch for `explain`.
    #[cold]
    pub(crate) fn report_rejections(
        &self,
        batch: &[Outgoing<'_>],
        outcomes: &[Result<Published, Refusal>],
    ) {
        let all =
            batch.iter().zip(outcomes).filter_map(|(it, result)| Some((it.to, result.err()?)));
        let all: Vec<_> = all.filter(|(_, refusal)| REPORTED_ERRORS.contains(refusal)).collect();
        for run in all.chunk_by(PartialEq::eq) {
            let (to, refusal) = run[0];
            let object = self.known.get(to.0 as usize).map_or("", |route| route.object());
            self.reporter.rejected(refusal, object, run.len() as u64, self.now_ms());
        }
    }

    /// Finds the permission that another shard has missed, and has already reported.
    #[cold]
    pub(crate) fn recall_denial(&mut self, to: DestinationId) {
        let Some(known) = self.known.get_mut(to.0 as usize) else { return };
        known.refresh(&self.shard.lock().engine, self.id);
        if let Some(denial) = known.denial.as_deref() {
            self.reporter.last.set(Denial { is_reported: true, ..denial.clone() });
        }
    }
}
