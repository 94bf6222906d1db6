//! Delivers ready messages, round robin, to the subscriptions that have prefetch capacity.
//!
//! A queue that has both a ready message and an available consumer is *dirty*. A step visits the
//! dirty queues in turn. Within a queue, each subscription gets up to [`TURN_MESSAGES_MAX`]
//! messages and then moves to the back of the line, so shares differ by at most one turn.

use crate::collections::slab::{Key, Slab};
use crate::consume::isolation::{WAIT_MS_MAX, unacked};
use crate::delivery::{Cause, Lease};
use crate::effect::{Delivery, DeliveryRun, Effects};
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::limits::{STEP_BYTES_MAX, STEP_MESSAGES_MAX, TURN_MESSAGES_MAX};
use crate::name::QueueId;
use crate::queue::consumers::Turn;
use crate::queue::leases::Leases;
use crate::queue::{Need, Queue, Taken};
use crate::state::session::{Isolation, Session};
use crate::state::subscription::{Settling, Subscription};
use crate::state::volatile::VolatileState;
use std::collections::BTreeSet;

impl Engine {
    /// Hands over what is ready, at most [`STEP_MESSAGES_MAX`] messages and no more once
    /// [`STEP_BYTES_MAX`] bytes are handed over. Returns true if there is more to do.
    pub fn dispatch(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        self.dispatch_with(now_ms, effects, &mut |_, _, _| false)
    }

    /// Works like [`Self::dispatch`]. A durable auto-ack delivery gets a lease if `needs_read`
    /// returns true for its session, seq and size, and the caller must then call
    /// [`Self::begin_read`]. If a message needs no read, newer small ones need none either.
    pub fn dispatch_with(
        &mut self,
        now_ms: u64,
        effects: &mut Effects,
        needs_read: &mut dyn FnMut(SessionId, u64, u32) -> bool,
    ) -> bool {
        self.volatile.now_ms = self.volatile.now_ms.max(now_ms);
        if !self.volatile.reported_jobs.is_empty() {
            self.return_reserved(now_ms, effects);
        }
        let mut left = Budget { messages: STEP_MESSAGES_MAX, bytes: STEP_BYTES_MAX };
        while !left.is_spent() {
            let Some(id) = self.queues.lists.dirty.pop_front() else { break };
            self.serve(id, now_ms, &mut left, needs_read, effects);
        }
        if !self.volatile.isolating.is_empty() {
            self.end_isolations(now_ms, effects);
        }
        self.dirty() > 0
    }

    /// How many messages consumers hold.
    pub fn open_deliveries(&self) -> usize {
        self.volatile.leases.open_count()
    }

    /// How many queues have something to hand over.
    pub fn dirty(&self) -> usize {
        self.queues.lists.dirty.len()
    }

    /// Hands over messages of one queue.
    fn serve(
        &mut self,
        id: QueueId,
        now_ms: u64,
        left: &mut Budget,
        needs_read: &mut dyn FnMut(SessionId, u64, u32) -> bool,
        effects: &mut Effects,
    ) {
        let is_purging = self.is_purging(id);
        let VolatileState { sessions, subscriptions, leases, alarms, isolating, .. } =
            &mut self.volatile;
        let suspect_below = self.durable.suspect_below;
        let reads = Reads { needs_read, in_memory: None };
        let mut hands =
            Hands { left, sessions, subscriptions, leases, alarms, now_ms, suspect_below, reads };
        let Some(queue) = self.queues.all.get_mut(&id) else { return };
        queue.filed &= !(Need::Turn as u8);
        if queue.policies.paused || is_purging || queue.has_many_unwritten_reasons() {
            return;
        }
        while !hands.left.is_spent() {
            let Some(turn) = queue.consumers.pop() else { break };
            let expired = effects.left_by(Cause::Expired);
            let is_empty = if queue.has_isolated() {
                hands.give_one(queue, turn, isolating, effects)
            } else {
                hands.give_turn(queue, turn, effects)
            };
            // What was found to be over costs the step as much as what was handed over.
            hands.left.skip(effects.left_by(Cause::Expired) - expired);
            if is_empty {
                break;
            }
        }
        queue.expire_head(now_ms, effects);
        if hands.left.is_spent() {
            queue.needs(Need::Turn);
        }
        self.queues.lists.file(queue);
    }
}

/// What a step may still hand over.
struct Budget {
    messages: usize,
    bytes: u64,
}

impl Budget {
    fn is_spent(&self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    fn skip(&mut self, messages: u64) {
        let messages = usize::try_from(messages).unwrap_or(usize::MAX);
        self.messages = self.messages.saturating_sub(messages);
    }

    fn spend(&mut self, bytes: u32) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(u64::from(bytes));
    }
}

/// The parts of the floor that a turn needs beside its queue.
struct Hands<'a> {
    left: &'a mut Budget,
    sessions: &'a mut Slab<Session>,
    subscriptions: &'a mut Slab<Subscription>,
    leases: &'a mut Leases,
    alarms: &'a mut BTreeSet<(u64, SubscriptionId)>,
    now_ms: u64,
    /// Durable messages below may have been handed over before.
    suspect_below: u64,
    reads: Reads<'a>,
}

/// Finds the auto-ack deliveries that have to wait for a read.
struct Reads<'a> {
    needs_read: &'a mut dyn FnMut(SessionId, u64, u32) -> bool,
    /// The last session and seq that needed none.
    in_memory: Option<(SessionId, u64)>,
}

impl Reads<'_> {
    #[inline]
    fn is_needed(&mut self, queue: QueueId, subscription: &Subscription, taken: &Taken) -> bool {
        let (session, seq) = (SessionId(subscription.session), taken.seq);
        if !queue.is_durable()
            || self.in_memory.is_some_and(|it| it.0 == session && it.1 <= seq)
                && u64::from(taken.size) <= STEP_BYTES_MAX
        {
            return false;
        }
        self.in_memory = (!(self.needs_read)(session, seq, taken.size)).then_some((session, seq));
        self.in_memory.is_none()
    }
}

impl Hands<'_> {
    /// Like [`Self::give_turn`], for a queue with messages that have to be delivered alone.
    #[cold]
    #[inline(never)]
    fn give_one(
        &mut self,
        queue: &mut Queue,
        turn: Turn,
        isolating: &mut Vec<Key>,
        effects: &mut Effects,
    ) -> bool {
        let Some(next) = queue.next(self.now_ms, effects) else {
            queue.consumers.push_front(turn);
            return true;
        };
        let (id, delivered) = (turn.0, effects.deliveries.len());
        let subscription = self.subscriptions.get_mut(id.0);
        let subscription = subscription.filter(|it| it.runs_jobs && queue.is_isolated(next.seq));
        let key = subscription.as_ref().map(|it| it.session);
        let has_waited = subscription.is_some_and(|it| std::mem::take(&mut it.has_waited));
        let mut pause_if_busy = |hands: &mut Self, reason| {
            if let Some(session) = key.and_then(|key| hands.sessions.get_mut(key))
                && session.isolation.is_none()
                && unacked(session, hands.subscriptions) > 0
            {
                session.isolation = Some(reason);
                isolating.extend(key);
            }
        };
        if !has_waited {
            let until_ms = self.now_ms.saturating_add(WAIT_MS_MAX);
            pause_if_busy(self, Isolation::Waiting { subscription: id, until_ms });
        }
        let is_empty = self.give_turn(queue, turn, effects);
        if let Some(delivery) = effects.deliveries.get(delivered) {
            pause_if_busy(self, Isolation::Running(delivery.lease));
        }
        is_empty
    }

    /// Gives one subscription its turn. Returns true if the queue has no message left.
    #[expect(clippy::inline_always, reason = "on the way of every message")]
    #[inline(always)]
    fn give_turn(&mut self, queue: &mut Queue, turn: Turn, effects: &mut Effects) -> bool {
        let (id, _) = turn;
        let Some(subscription) = self.subscriptions.get_mut(id.0) else { return false };
        let allowed = self.leases.allow_turn(id, subscription.credit.messages, queue.leased);
        let may_have = allowed > 0 && queue.may_serve(id) && !self.leases.is_full();
        let session = self.sessions.get_mut(subscription.session);
        let Some(session) = session.filter(|who| may_have && who.accepts(subscription)) else {
            subscription.has_turn = false;
            return false;
        };
        let start = u32::try_from(effects.deliveries.len()).unwrap_or(u32::MAX);
        let (mut got, mut acked, mut bytes) = (0, 0, 0);
        let is_manual = subscription.settling == Settling::Manual;
        let max = room(subscription, session).min(turn_size(queue)).min(allowed);
        let has_any_size = is_manual && subscription.has_any_size(session);
        let deadline_ms = self.now_ms.saturating_add(subscription.visibility_ms);
        let queue_id = queue.id;
        let to = (queue_id, id, deadline_ms);
        let suspect_below = self.suspect_below.max(queue.stored.suspect_below);
        let delivery = |taken: &Taken, lease| delivery(taken, (queue_id, lease), suspect_below);
        let end = loop {
            if got >= max || self.left.is_spent() || self.leases.is_full() {
                break End::Turn;
            }
            if has_any_size {
                let now = self.left.messages.min(self.leases.room());
                let max = max.min(got + u32::try_from(now).unwrap_or(TURN_MESSAGES_MAX));
                let is_empty = queue.take_run(|taken| {
                    bytes += u64::from(taken.size);
                    let lease = self.leases.open(&mut subscription.open, taken, to);
                    effects.deliveries.push(delivery(&taken, lease));
                    self.left.spend(taken.size);
                    got += 1;
                    got < max && self.left.bytes > 0
                });
                if is_empty || got >= max || self.left.is_spent() {
                    break if is_empty { End::Empty } else { End::Turn };
                }
            }
            let Some(taken) = queue.next(self.now_ms, effects) else { break End::Empty };
            if is_manual && let Some(end) = misfit((subscription, session), (got, bytes), &taken) {
                break end;
            }
            queue.take(&taken, self.now_ms, &mut effects.wanted);
            let lease = if is_manual || self.reads.is_needed(queue_id, subscription, &taken) {
                if subscription.is_stream || !is_manual {
                    queue.free_key(&taken);
                }
                bytes += u64::from(taken.size);
                self.leases.open(&mut subscription.open, taken, to)
            } else {
                queue.settle(taken, Cause::Acked, effects);
                acked += 1;
                Lease::NONE
            };
            effects.deliveries.push(delivery(&taken, lease));
            self.left.spend(taken.size);
            got += 1;
        };
        if got > 0 {
            note_given(queue, (subscription, session), (got - acked, bytes), acked);
            if got > acked {
                subscription.set_alarm(id, deadline_ms, self.alarms);
            }
            let (session, queue, end) = (subscription.session, queue.id, start + got);
            extend_runs(effects, DeliveryRun { session, subscription: id, queue, start, end });
        }
        end_turn(queue, (turn, subscription, session), end, got > 0);
        end == End::Empty
    }
}

/// Counts deliveries: as open, or as over where nobody settles them.
#[inline]
fn note_given(
    queue: &mut Queue,
    (subscription, session): (&mut Subscription, &mut Session),
    (got, bytes): (u32, u64),
    acked: u32,
) {
    queue.totals.delivered += u64::from(got + acked);
    subscription.settled += u64::from(acked);
    queue.leased += u64::from(got);
    queue.leased_bytes += bytes;
    subscription.credit.open(got, bytes);
    if subscription.is_counted() {
        session.credit.open(got, bytes);
    }
}

/// Gives the turn to who keeps it, and to the end of the line.
fn end_turn(
    queue: &mut Queue,
    (turn, subscription, session): (Turn, &mut Subscription, &mut Session),
    end: End,
    has_got: bool,
) {
    if end == End::NoCredit || !subscription.has_credit() {
        subscription.has_turn = false;
    } else if end == End::Starved || subscription.is_without_room(session) {
        subscription.has_turn = false;
        session.starve(turn.0, subscription);
    } else if end == End::Empty && !has_got {
        // Without a message the turn is kept: the next one is its.
        queue.consumers.push_front(turn);
    } else {
        queue.consumers.push(turn);
    }
}

/// Why a turn is over.
#[derive(Clone, Copy, PartialEq)]
enum End {
    /// It got its share, or the step is over.
    Turn,
    /// The queue has nothing left.
    Empty,
    /// The subscription has no room for the next one.
    NoCredit,
    /// Its session has none.
    Starved,
}

/// Returns the most messages of one turn. Classic and quorum queues share a short backlog one
/// message at a time, so that no worker stays idle while another one has several tasks.
#[inline]
fn turn_size(queue: &Queue) -> u32 {
    if queue.has_isolated() {
        return 1;
    }
    if queue.consumers.is_idle() || !queue.policies.follows_rabbitmq() {
        return TURN_MESSAGES_MAX;
    }
    let two_rounds = 2 * u64::from(TURN_MESSAGES_MAX) * (queue.consumers.waiting() as u64 + 1);
    if queue.limited_load().0 < two_rounds { 1 } else { TURN_MESSAGES_MAX }
}

/// How many messages a subscription may get in its turn.
#[inline]
fn room(subscription: &Subscription, session: &Session) -> u32 {
    if !subscription.has_credit() || subscription.is_without_room(session) {
        return 0;
    }
    let mut max = TURN_MESSAGES_MAX;
    if subscription.settling == Settling::Manual {
        max = max.min(subscription.credit.room());
        if subscription.is_counted() {
            max = max.min(session.credit.room());
        }
    }
    max
}

/// Why a message is too large behind those that are about to be opened; `None` if it fits.
#[inline]
fn misfit(
    (subscription, session): (&Subscription, &Session),
    opened: (u32, u64),
    taken: &Taken,
) -> Option<End> {
    if !subscription.credit.fits(opened, taken.size) {
        return Some(End::NoCredit);
    }
    let is_starved = subscription.is_counted() && !session.credit.fits(opened, taken.size);
    is_starved.then_some(End::Starved)
}

/// What is said of a message that is handed over.
#[inline]
pub(crate) fn delivery(
    taken: &Taken,
    (queue, lease): (QueueId, Lease),
    suspect_below: u64,
) -> Delivery {
    let durable = queue.is_durable();
    Delivery {
        seq: taken.seq,
        lease,
        size: taken.size,
        attempt: taken.attempts.deliveries.saturating_add(1),
        is_suspect: durable && taken.seq < suspect_below,
        durable,
    }
}

/// Adds a run, or lengthens the last one when it is for the same subscription.
fn extend_runs(effects: &mut Effects, run: DeliveryRun) {
    if let Some(last) = effects.runs.last_mut()
        && last.subscription == run.subscription
        && last.end == run.start
    {
        last.end = run.end;
    } else {
        effects.runs.push(run);
    }
}
