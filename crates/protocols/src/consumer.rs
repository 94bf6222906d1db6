//! The protocol-independent consumer state of a connection: subscriptions and acknowledgments.

use crate::refusal::about_destination;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::{
    ALL_TOPICS, Refusal, Refused, Selector, Session, SubscribeOptions, Subscribed, Tag, Verdict,
};
use courant_wire::text::DestinationKind;
use std::ops::Range;
use std::sync::Arc;

/// A connection as a consumer.
#[derive(Debug)]
pub(crate) struct Consumer {
    subscriptions: Arc<Subscriptions>,
    next_tag: Tag,
    /// Results of the last batch of settles.
    pub(crate) settled: Vec<Result<u32, Refusal>>,
}

/// What becomes of deliveries, and why.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    pub(crate) all: Vec<(Selector, Verdict)>,
    /// Reasons, each for a part of them.
    reasons: Vec<(Range<usize>, String)>,
}

impl Verdicts {
    /// Notes the reason of those from there on.
    pub(crate) fn explain(&mut self, from: usize, reason: String) {
        if !reason.is_empty() {
            self.reasons.push((from..self.all.len(), reason));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.all.clear();
        self.reasons.clear();
    }

    /// Returns each verdict with its reason.
    pub(crate) fn with_reasons(&self) -> Vec<(Selector, Verdict, &str)> {
        let reason = |index| {
            let at = self.reasons.partition_point(|(places, _)| places.end <= index);
            let found = self.reasons.get(at).filter(|(places, _)| places.contains(&index));
            found.map_or("", |(_, reason)| reason)
        };
        let each = self.all.iter().enumerate();
        each.map(|(index, (selector, verdict))| (*selector, *verdict, reason(index))).collect()
    }
}

impl Consumer {
    pub(crate) fn new(subscriptions: Arc<Subscriptions>) -> Self {
        Self { subscriptions, next_tag: 0, settled: Vec::new() }
    }

    /// Lets the session forget the subscriptions that the broker ended.
    pub(crate) fn forget_ended(&self, session: &mut Session) {
        for tag in self.subscriptions.take_ended() {
            session.forget(tag);
        }
    }

    /// Refuses an id that another subscription has.
    pub(crate) fn check_unused(&self, sub_id: &[u8]) -> Result<(), Refused> {
        if self.subscriptions.tag(sub_id).is_none() {
            return Ok(());
        }
        Err(Refused::about(Refusal::SubscriptionExists, &String::from_utf8_lossy(sub_id)))
    }

    /// An id that no subscription has.
    pub(crate) fn unused_id(&self) -> String {
        let mut number = u64::from(self.next_tag) + 1;
        loop {
            let sub_id = format!("s{number}");
            if self.subscriptions.tag(sub_id.as_bytes()).is_none() {
                return sub_id;
            }
            number += 1;
        }
    }

    pub(crate) async fn subscribe(
        &mut self,
        session: &mut Session,
        subscription: Arc<Subscription>,
        to: Subscribed<'_>,
        (options, priority): (SubscribeOptions, i32),
    ) -> Result<(), Refusal> {
        let tag = self.next_tag;
        self.next_tag = tag.wrapping_add(1);
        self.subscriptions.add(tag, subscription);
        let subscribed = session.prepare_subscription(to, tag, options).await;
        if subscribed.is_err() {
            self.subscriptions.remove(tag);
        } else if priority != 0 {
            session.set_priority(tag, priority)?;
        }
        subscribed
    }

    /// Applies [`Session::mark_worker`] to a new subscription.
    pub(crate) fn mark_worker(&self, session: &mut Session, sub_id: &[u8]) {
        if let Some(tag) = self.subscriptions.tag(sub_id) {
            session.mark_worker(tag);
        }
    }

    pub(crate) fn unsubscribe(&self, session: &mut Session, sub_id: &[u8]) -> Result<(), Refused> {
        let tag = self.with_tag(sub_id, |tag| session.unsubscribe(tag))?;
        self.subscriptions.leave(tag);
        Ok(())
    }

    /// Lets `more` messages be open for a subscription.
    pub(crate) fn credit(
        &self,
        session: &mut Session,
        sub_id: &[u8],
        more: u32,
    ) -> Result<(), Refused> {
        self.with_tag(sub_id, |tag| session.credit(tag, more)).map(|_| ())
    }

    /// Makes a subscription the exclusive consumer of its queue.
    pub(crate) async fn become_exclusive(
        &self,
        session: &mut Session,
        sub_id: &[u8],
    ) -> Result<(), Refusal> {
        let tag = self.subscriptions.tag(sub_id).ok_or(Refusal::NoSuchSubscription)?;
        session.become_exclusive(tag).await
    }

    fn with_tag(
        &self,
        sub_id: &[u8],
        run: impl FnOnce(Tag) -> Result<(), Refusal>,
    ) -> Result<Tag, Refused> {
        let tag = self.subscriptions.tag(sub_id).ok_or(Refusal::NoSuchSubscription);
        tag.and_then(|tag| run(tag).map(|()| tag))
            .map_err(|refusal| Refused::about(refusal, &String::from_utf8_lossy(sub_id)))
    }

    /// Applies a batch of verdicts. The results are in [`Consumer::settled`], where those for other
    /// shards count as successful.
    pub(crate) fn settle(&mut self, session: &mut Session, verdicts: &Verdicts) {
        self.settled.clear();
        if verdicts.reasons.is_empty() {
            session.settle(&verdicts.all, &mut self.settled);
        } else {
            session.settle_with_reason(&verdicts.with_reasons(), &mut self.settled);
        }
    }
}

/// What a subscription listens to, as refusals name it: who asks for a pattern of topics listens at
/// `amq.topic`. An exchange has no patterns.
pub(crate) async fn listened_to<'a>(
    session: &mut Session,
    (kind, name): (DestinationKind, &'a str),
    key: &[u8],
) -> Result<&'a str, Refused> {
    if kind == DestinationKind::Queue
        || !key.is_empty()
        || !session.routed().is_topic_pattern(name).await
    {
        return Ok(name);
    }
    match kind {
        DestinationKind::Topic => Ok(ALL_TOPICS),
        _ => Err(about_destination(Refusal::NoSuchExchange, kind, name)),
    }
}

/// Why nothing is listened to; of a quota that is used up, which.
pub(crate) async fn refused(
    session: &mut Session,
    refusal: Refusal,
    (kind, name): (DestinationKind, &str),
) -> Refused {
    match refusal {
        Refusal::NamespaceQuota => {
            Refused::of_quota(session.routed().used_up(name).await.as_deref())
        }
        refusal => about_destination(refusal, kind, name),
    }
}
