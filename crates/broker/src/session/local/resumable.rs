//! The leader's session for a home's link, which continues at the next leader.
//!
//! Each change of its subscriptions is described to the home together with the reply to its
//! request. The home therefore has either the new state or the request.

use super::ShardSession;
use super::outcome_log::{self, OutcomeLog, home_record};
use super::way::Outcome;
use crate::delivery::link::encode;
use crate::delivery::link::frame::{Fields, event, put};
use crate::delivery::link::journal::Holder;
use crate::delivery::outlet::Tag;
use courant_engine::{
    Delivery, Handle, Handled, HomeChange, Lease, Operation, QueueId, Record, Refusal, Selector,
    Settling, SubscribeOptions, Verdict,
};
use courant_storage::{Ticket, Urgency};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::HashMap;

#[derive(Debug, Default)]
pub(crate) struct Resumable {
    pub(crate) home: u64,
    pub(crate) link: u64,
    /// The link of the connection's first session, which owns its exclusive queues.
    pub(crate) first_link: u64,
    /// The ID of the running request.
    pub(crate) request: u64,
    /// The last request that an earlier leader may have started.
    pub(crate) seen_up_to: u64,
    /// The last request of which an earlier leader has stored anything.
    pub(crate) stored: Option<Handled>,
    /// The session's part of the engine's restored leases, so that its acks need no further lock.
    pub(crate) leases: HashMap<Lease, Lease>,
    pub(crate) subscriptions: HashMap<Tag, Description>,
    /// The queues that a closing session had subscriptions to at an earlier leader.
    pub(crate) left_queues: Vec<QueueId>,
    /// The frames that accompany the next reply.
    pub(crate) events: Vec<u8>,
}

/// The type of a `Subscribed`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) enum Source {
    #[default]
    Queue,
    Claim,
    Topic,
    Durable,
    Live,
    Copies,
}

/// All that is needed to start a subscription again.
#[derive(Debug, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Description {
    pub(crate) source: Source,
    /// The name of the source, the key, and the name of a durable subscriber.
    pub(crate) names: (String, ByteBuf, String),
    /// The name that the client has given it.
    pub(crate) label: Option<ByteBuf>,
    /// The arguments that the client has given it, as a JSON object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) arguments: Option<std::sync::Arc<str>>,
    pub(crate) options: SubscribeOptions,
    /// `None` for a live subscription.
    pub(crate) queue: Option<QueueId>,
    pub(crate) priority: i32,
    pub(crate) is_acked_by_node: bool,
    pub(crate) is_exclusive: bool,
    pub(crate) is_worker: bool,
    pub(crate) is_stream: bool,
    pub(crate) is_delivering: bool,
    /// Higher for a subscription that began later, whichever leader it had.
    #[serde(default)]
    pub(crate) order: u64,
}

impl Description {
    pub(crate) fn put(&self, tag: Tag, out: &mut Vec<u8>) {
        put(out, event::SUBSCRIPTION, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            let queue = self.queue.unwrap_or(QueueId(0));
            Holder::put(out, queue, self.options.visibility_ms, self.is_acked_by_node);
            out.extend(encode(self).unwrap_or_default());
        });
    }
}

impl Resumable {
    /// Returns the record that the connection owns an exclusive queue.
    pub(crate) fn owns(&self, queue: QueueId) -> Record<'static> {
        home_record(self.home, HomeChange::Owns(self.first_link, queue))
    }
}

impl ShardSession {
    /// Returns true if an earlier leader may have run the running request.
    pub(crate) fn may_be_repeated(&self) -> bool {
        self.resumable.as_ref().is_some_and(|it| it.request <= it.seen_up_to)
    }

    /// Adds an event for the home, if the session is resumable.
    pub(crate) fn tell_home(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
        if let Some(resumable) = &mut self.resumable {
            put(&mut resumable.events, kind, write);
        }
    }

    /// Changes the description of one subscription, or of all. `change` returns false to skip one.
    pub(crate) fn describe_again(
        &mut self,
        tag: Option<Tag>,
        change: impl Fn(&mut Description) -> bool,
    ) {
        let Some(Resumable { subscriptions, events, .. }) = self.resumable.as_deref_mut() else {
            return;
        };
        let mut update = |(tag, description): (&Tag, &mut Description)| {
            if change(description) {
                description.put(*tag, events);
            }
        };
        match tag {
            Some(tag) => subscriptions.get_mut(&tag).into_iter().for_each(|it| update((&tag, it))),
            None => subscriptions.iter_mut().for_each(update),
        }
    }

    /// Tells the home about a claimed message, which has these options.
    pub(crate) fn describe_claim(
        &mut self,
        queue: &str,
        delivery: &Delivery,
        (settling, visibility_ms): (Settling, Option<u64>),
    ) {
        let found = self.shard.lock().engine.queue_of(self.id, Operation::Consume, queue);
        let Ok(queue) = found else { return };
        self.tell_home(event::CLAIMED, |out| {
            Holder::put(out, queue, visibility_ms, settling == Settling::Auto);
            out.extend_from_slice(&delivery.seq.to_le_bytes());
            out.extend_from_slice(&delivery.lease.0.to_le_bytes());
            out.extend_from_slice(&delivery.attempt.to_le_bytes());
        });
    }

    /// Tells the homes that hold deliveries about a verdict from another session. The log shows the
    /// next leader every other verdict.
    pub(crate) fn tell_holders(
        &self,
        queue: QueueId,
        messages: impl Iterator<Item = (u64, Option<Lease>)>,
        verdict: Verdict,
    ) {
        if !matches!(verdict, Verdict::Extend(_) | Verdict::Snooze(_)) {
            return;
        }
        let state = self.shard.lock();
        let handles = state.engine.open_handles(queue, messages).into_iter();
        let holder =
            |it: Handle| Some((state.outbox_of(state.engine.session_holding(it)?)?, it.seq));
        let holders: Vec<_> = handles.filter_map(holder).collect();
        drop(state);
        for (outbox, seq) in holders {
            if outbox.linked.get().is_some_and(|it| it.is_resumable) {
                let mut frame = Vec::new();
                let contents = encode(&(seq, verdict)).unwrap_or_default();
                put(&mut frame, event::VERDICT, |out| out.extend(contents));
                outbox.notice(&frame);
                outbox.flush();
            }
        }
    }

    /// Returns the number that an earlier leader has stored as the result of the running request.
    pub(crate) fn stored_number(&self) -> Option<u64> {
        let it = self.resumable.as_ref()?;
        let stored = it.stored.as_ref().filter(|stored| stored.request == it.request)?;
        Fields(&stored.outcomes).u64()
    }

    /// Returns the record that stores such a result, if the session is resumable.
    pub(crate) fn record_of_number(&self, number: u64) -> Option<Record<'static>> {
        let Resumable { home, link, request, .. } = **self.resumable.as_ref()?;
        let handled = Handled { request, outcomes: number.to_le_bytes().to_vec() };
        Some(home_record(home, HomeChange::Handled { link, at: 0, handled }))
    }

    /// Translates a lease of this session, which the client may have from an earlier leader.
    pub(crate) fn current_lease(&self, lease: Lease) -> Lease {
        let leases = self.resumable.as_ref().map(|it| &it.leases).filter(|it| !it.is_empty());
        leases.and_then(|it| it.get(&lease)).copied().unwrap_or(lease)
    }

    /// Like [`Self::current_lease`], for the lease in a selector.
    pub(crate) fn current_selector(&self, mut selector: Selector) -> Selector {
        if let Selector::One(handle) | Selector::UpTo(handle) = &mut selector {
            handle.lease = self.current_lease(handle.lease);
        }
        selector
    }

    /// Starts to log the outcomes of the running request, which has this many messages. Also
    /// returns those so far, if an earlier leader has stored any part of it.
    pub(crate) fn begin_outcome_log(
        &self,
        count: usize,
    ) -> (Option<Box<OutcomeLog>>, Option<Vec<Outcome>>) {
        let Some(it) = &self.resumable else { return (None, None) };
        let stored = it.stored.as_ref().filter(|stored| stored.request == it.request);
        let outcomes = stored.map(|stored| outcome_log::decode(&stored.outcomes, count));
        let mut outcome_log = Box::<OutcomeLog>::default();
        (outcome_log.home, outcome_log.link, outcome_log.request) = (it.home, it.link, it.request);
        outcome_log.logged_bytes = stored.map_or(0, |stored| stored.outcomes.len());
        outcome_log.logged = outcomes.as_ref().map_or(0, Vec::len);
        outcome_log.skips_live = self.may_be_repeated();
        (Some(outcome_log), outcomes)
    }

    /// Returns a ticket that covers all acks on this shard so far. On a full disk, where acks are
    /// written rarely, it covers none.
    pub(crate) async fn settles_queued(&mut self, urgency: Urgency) -> Ticket {
        let logged = self.retry_append(|it| {
            let mut state = it.shard.lock_intact()?;
            if state.settle_pace.is_disk_full {
                return Err(Refusal::DiskFull);
            }
            let ticket = it.shard.log_settles(&mut state, urgency)?;
            state.wait(ticket, &it.outbox);
            Ok(ticket)
        });
        logged.await.unwrap_or_default()
    }
}
