//! The protocol-independent consumer state of a connection: subscriptions, GET and acknowledgments.

use crate::refusal::Refused;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::{
    ALL_TOPICS, ConfirmLevel, Message, Refusal, Selector, Session, Settling, SubscribeOptions,
    Subscribed, Tag, Ticket, Verdict,
};
use courant_wire::text::DestinationKind;
use std::ops::Range;
use std::sync::Arc;

/// A connection as a consumer.
#[derive(Debug)]
pub(crate) struct Consumer {
    /// Whether a synced ack was written to a full disk, so that [`Consumer::pause`] is due.
    pub(crate) must_pause: bool,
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

    /// Each with its reason.
    fn said(&self) -> Vec<(Selector, Verdict, &str)> {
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
        Self { subscriptions, next_tag: 0, settled: Vec::new(), must_pause: false }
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

    /// Applies a batch of verdicts, and returns the commit that the replies wait for. The results
    /// are in [`Consumer::settled`]. Verdicts for other shards count as successful.
    pub(crate) fn settle(
        &mut self,
        session: &mut Session,
        verdicts: &Verdicts,
        is_synced: bool,
    ) -> Option<(Ticket, ConfirmLevel)> {
        self.settled.clear();
        if verdicts.reasons.is_empty() {
            session.settle(&verdicts.all, &mut self.settled);
        } else {
            session.settle_with_reason(&verdicts.said(), &mut self.settled);
        }
        if is_synced { self.sync(session) } else { None }
    }

    /// Like [`Consumer::settle`], but waits for the results of other shards.
    pub(crate) async fn settle_checked(
        &mut self,
        session: &mut Session,
        verdicts: &Verdicts,
        is_synced: bool,
    ) -> Option<(Ticket, ConfirmLevel)> {
        self.settled.clear();
        session.settle_checked(&verdicts.said(), &mut self.settled).await;
        if is_synced { self.sync(session) } else { None }
    }

    fn sync(&mut self, session: &mut Session) -> Option<(Ticket, ConfirmLevel)> {
        self.must_pause = session.must_pace_settles();
        match session.settles_synced() {
            Ok(ticket) => Some((ticket, ConfirmLevel::Committed)),
            Err(refusal) => {
                self.settled.fill(Err(refusal));
                None
            }
        }
    }

    /// Waits before the next command is read, if a full disk requires it. Returns true if so.
    pub(crate) async fn pause(&mut self, session: &Session) -> bool {
        let must_pause = std::mem::take(&mut self.must_pause);
        if must_pause {
            session.pace_settles().await;
        }
        must_pause
    }
}

/// Takes up to so many messages that are ready from a queue, and writes them; fewer where they are
/// large. Returns how many they were.
pub(crate) async fn get(
    (session, replies): (&mut Session, &mut Vec<u8>),
    (kind, queue): (DestinationKind, &str),
    (count_max, settling): (u32, Settling),
    mut write: impl FnMut(&mut Vec<u8>, &Message<'_>),
) -> Result<u32, Refused> {
    if kind != DestinationKind::Queue {
        return Err(Refused::with_text(Refusal::NotSupported, "GET applies only to queues"));
    }
    let mut count = 0;
    // More than waits for a client is not taken for it.
    while count < count_max && replies.len() < courant::limits::OUTBOX_BYTES_MAX {
        match session.claim(queue, settling, None).await {
            Ok(claimed) => {
                let Some(message) = claimed.message() else { continue };
                write(replies, &message);
                count += 1;
            }
            // What was taken is sent; what is wrong shows with the next GET.
            Err(_) if count > 0 => break,
            Err(refusal) => return Err(Refused::about(refusal, queue)),
        }
    }
    Ok(count)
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
        _ => Err(Refused::at(kind, Refusal::NoSuchExchange, name)),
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
            let quota = session.routed().used_up(name).await;
            Refused::about(refusal, quota.as_deref().unwrap_or("names"))
        }
        refusal => Refused::at(kind, refusal, name),
    }
}
