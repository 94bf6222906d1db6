//! One shard's part of a batch, and the combination of the outcomes on several shards.

use super::ShardSession;
use super::publish::{DestinationId, Outgoing, Published, REFUSED_PAUSE};
use super::publish_mode::PartialDelivery;
use super::way::{Outcome, Share, Wait, Way};
use courant_engine::Refusal;

impl Outcome {
    /// Returns true for any error but a missing name, which another shard may have.
    pub(crate) fn is_rejected(self) -> bool {
        use Refusal::{NoSuchExchange, NoSuchQueue, NoSuchTopic};
        !matches!(self.result, Ok(_) | Err(NoSuchQueue | NoSuchTopic | NoSuchExchange))
    }

    /// Combines the outcomes on two shards into what one shard would have reported. The ID and the
    /// error of `self` take precedence.
    pub(crate) fn and(self, other: Self, rule: PartialDelivery) -> Self {
        use Refusal::{MessageTooLargeForQueue, QueueFull};
        let is_partial = self.is_partial || other.is_partial;
        match (self.result, other.result) {
            (Ok(one), Ok(next)) => Self { result: Ok(combine(one, next)), is_partial },
            (_, Err(_)) if !other.is_rejected() => self,
            (Err(_), _) if !self.is_rejected() => other,
            (Ok(published), Err(refusal)) | (Err(refusal), Ok(published))
                if rule.tolerates(refusal) && !published.is_unroutable =>
            {
                Self { result: Ok(published), is_partial: true }
            }
            // A full queue may be tolerated later, so it must not hide another error.
            (Err(QueueFull | MessageTooLargeForQueue), Err(next))
                if !matches!(next, QueueFull | MessageTooLargeForQueue)
                    || next == QueueFull && rule.is_resent() =>
            {
                other
            }
            (Err(_), _) => self,
            (_, Err(_)) => other,
        }
    }
}

pub(crate) fn combine(one: Published, next: Published) -> Published {
    let is_new = |it: Published| !it.is_duplicate && it.queues > 0;
    // A consumer should find the ID, so prefer one that is in a queue.
    let (main, rest) = if one.queues == 0 && next.queues > 0 { (next, one) } else { (one, next) };
    Published {
        id: main.id.or(rest.id),
        level: one.level.max(next.level),
        queues: one.queues.saturating_add(next.queues),
        is_unroutable: one.is_unroutable && next.is_unroutable,
        after: one.after.or(next.after),
        is_duplicate: (one.is_duplicate || next.is_duplicate) && !is_new(one) && !is_new(next),
    }
}

impl ShardSession {
    /// Notes what this shard has of the next messages for a destination.
    pub(super) fn set_share(&mut self, to: DestinationId, share: Share) {
        if let Some(known) = self.known.get_mut(to.0 as usize) {
            known.share = share;
            self.buffers.has_shares |= share != Share::Whole;
        }
    }

    /// Returns a message as this shard has to publish it.
    pub(crate) fn own_part<'a>(&mut self, message: &Outgoing<'a>, way: &Way) -> Outgoing<'a> {
        let (here, mut to) = (self.here(), message.to);
        if let Some(plan) = &way.plan {
            to = self.known.planned(to, here, plan.part(here));
        }
        self.set_share(to, way.share(here));
        Outgoing { to, ..*message }
    }

    /// Returns how many accepted messages of a batch another shard counts as published.
    #[cold]
    pub(crate) fn counted_elsewhere(
        &self,
        batch: &[Outgoing<'_>],
        outcomes: &[Result<Published, Refusal>],
    ) -> usize {
        let share = |to: DestinationId| self.known.get(to.0 as usize).map(|known| known.share);
        let each = batch.iter().zip(outcomes);
        each.filter(|(it, outcome)| outcome.is_ok() && share(it.to) == Some(Share::Further)).count()
    }

    /// Publishes messages on this shard, and adds the outcomes that are final. The other messages
    /// have to be offered again after [`Self::wait_here`].
    pub(crate) fn publish_part(
        &mut self,
        batch: &[Outgoing<'_>],
        wants_ids: bool,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Wait> {
        let _ = self.publish_online(batch, wants_ids);
        let found = &self.buffers.outcomes;
        let count = self.final_count(found);
        let outcome = |(index, result): (usize, &Result<Published, Refusal>)| Outcome {
            result: *result,
            is_partial: self.is_partial(index),
        };
        outcomes.extend(found[..count].iter().enumerate().map(outcome));
        match count {
            _ if count == batch.len() => Ok(()),
            _ if count < found.len() => Err(Wait::Alarm),
            _ => Err(Wait::Capacity),
        }
    }

    /// Like [`Self::publish_part`], for the messages of a link's batch that have no outcome yet.
    /// Those after an error that closes the publisher's channel or connection get the same error.
    pub(crate) fn publish_rest(
        &mut self,
        batch: &[Outgoing<'_>],
        wants_ids: bool,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Wait> {
        let stop = |session: &Self, all: &[Outcome]| {
            all.last().copied().filter(|it| it.result.is_err_and(|it| session.voids_rest(it)))
        };
        let mut published = Ok(());
        if outcomes.len() < batch.len() && stop(self, outcomes).is_none() {
            published = self.publish_part(&batch[outcomes.len()..], wants_ids, outcomes);
        }
        let Some(error) = stop(self, outcomes) else { return published };
        outcomes.resize(batch.len(), error);
        Ok(())
    }

    /// Waits until this shard may take more of its part.
    pub(crate) async fn wait_here(&self, wait: Wait) {
        match wait {
            Wait::Alarm => tokio::time::sleep(REFUSED_PAUSE).await,
            Wait::Capacity => self.room_here().await,
            Wait::Commit => drop(self.outbox.committed(self.last_ticket).await),
        }
    }
}
