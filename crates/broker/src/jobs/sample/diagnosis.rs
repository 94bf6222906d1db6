//! Diagnoses a queue from its symptoms. `explain`, the overview and the metrics all use
//! [`Row::troubles`], and `docs/operations/troubleshooting.md` lists its rules.
//!
//! Work is either lost or late. Most troubles name a cause, and [`Trouble::Late`] remains for work
//! that is late without one.

use super::Row;
use super::trend::{Outcomes, backlog};
use courant_engine::{Duplicates, QueueContents, Repeated, Unbound};
use strum::IntoStaticStr;

const MINUTE_MS: u64 = 60_000;
/// The number of dead letters that makes a batch.
const DEAD_LETTERS_MIN: u64 = 10;
/// The number of acks after which a queue's usual job duration counts as known.
const KNOWN_ACKS_MIN: u64 = 20;
/// How long ready messages may wait while none is delivered. It is just under one round.
const WAIT_MS_MAX: u64 = 9_000;
/// The number of returns that makes a loop.
const LOOP_RETURNS_MIN: u64 = 10;
/// The number of deaths that makes one. Applications retry that way, a limited number of times.
const CIRCLES_MIN: u64 = 12;
/// The number of ready or unacked messages that counts as large.
const MANY: u64 = 100;

/// A reason why a queue needs attention, in the order in which the overview ranks queues. Shards
/// exchange these ranks, so a new order can misplace a queue during a rolling upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Trouble {
    Discarding,
    Full,
    Unbound,
    Unreachable,
    Looping,
    TimingOut,
    Failing,
    NotAcking,
    Blocked,
    Growing,
    Late,
    DeadLetters,
    NoDeadLetterDestination,
    Paused,
    NoConsumers,
}

impl Trouble {
    pub(crate) fn is_about_consumers(self) -> bool {
        !matches!(
            self,
            Self::Paused
                | Self::Full
                | Self::NoDeadLetterDestination
                | Self::Discarding
                | Self::DeadLetters
                | Self::Unbound
        )
    }

    /// Returns the name that the protocols and logs use.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Row {
    /// Returns the troubles of the queue, each cause before its effects.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> + use<> {
        let Self { queue, trend, .. } = self;
        // Nobody is expected to consume dead letters or stored results.
        let is_archive = match queue.role.contents() {
            QueueContents::Work | QueueContents::DeadLetters => self.is_dead,
            QueueContents::Results | QueueContents::Records => true,
        };
        let counts = &queue.counts;
        let has_consumers = counts.subscriptions > 0 || queue.is_polled;
        let is_waiting = queue.oldest.is_some() && trend.undelivered_ms() > WAIT_MS_MAX;
        let is_between_visits = counts.subscriptions == 0 && self.expects_visit();
        let is_meant_to_flow = !queue.is_paused && !queue.waits_by_design && !is_between_visits;
        let is_neglected = is_waiting && is_meant_to_flow;
        let failure = self.failure();
        // A loop can also be the reason why the consumers are gone.
        let is_looping = failure == Some(Trouble::Looping);
        let is_blocked = is_neglected && counts.subscriptions > 0 && counts.leased == 0;
        // More consumers would not help beside one that hangs.
        let can_flow = has_consumers && !queue.is_paused && failure != Some(Trouble::NotAcking);
        let is_growing = can_flow && self.is_growing();
        let has_cause = failure.is_some() || is_blocked || is_growing;
        let is_late = has_consumers && is_meant_to_flow && !has_cause && self.is_late();
        let has_dead_letters = self.is_dead
            && !has_consumers
            && !queue.waits_by_design
            && counts.ready.min(self.lately().published) >= DEAD_LETTERS_MIN;
        let is_unbound = match queue.unbound {
            Some(Unbound::BindingLost) => true,
            Some(Unbound::TopicDeleted) => has_consumers && counts.bytes == 0,
            Some(Unbound::NameOnly) | None => has_consumers && self.has_lost_bindings(),
        };
        let is_losing = self.losses().is_some() || self.constant_key().is_some();
        let all = [
            is_unbound.then_some(Trouble::Unbound),
            (is_waiting && queue.is_paused).then_some(Trouble::Paused),
            (self.is_unreachable && counts.bytes > 0).then_some(Trouble::Unreachable),
            is_looping.then_some(Trouble::Looping),
            (is_neglected && !has_consumers && !is_archive).then_some(Trouble::NoConsumers),
            failure.filter(|_| !is_looping),
            is_blocked.then_some(Trouble::Blocked),
            is_growing.then_some(Trouble::Growing),
            is_late.then_some(Trouble::Late),
            queue.is_full.then_some(Trouble::Full),
            queue.lacks_dead_letter_destination.then_some(Trouble::NoDeadLetterDestination),
            (is_losing && !is_archive).then_some(Trouble::Discarding),
            has_dead_letters.then_some(Trouble::DeadLetters),
        ];
        all.into_iter().flatten()
    }

    /// Returns true if a flow of messages has ended with the removal of the last binding.
    pub(crate) fn has_lost_bindings(&self) -> bool {
        self.queue.totals.published >= KNOWN_ACKS_MIN && self.trend.unbound_ms() >= MINUTE_MS
    }

    /// Returns the outcomes of a period in which too many messages were discarded.
    pub(crate) fn losses(&self) -> Option<Outcomes> {
        let is_lossy = |it: &Outcomes| it.discarded >= 5 && it.discarded * 10 >= it.acked;
        [self.lately(), self.recent()].into_iter().find(is_lossy)
    }

    fn is_growing(&self) -> bool {
        backlog(&self.queue) >= MANY && self.trend.growing_rounds >= 3
            || self.trend.rising_low().is_some_and(|low| low >= MANY)
    }

    fn is_late(&self) -> bool {
        // The age alone proves nothing while consumers work through a burst, by 0.5% per minute.
        let minutes = (self.lately().ms / MINUTE_MS).clamp(10, 20);
        let is_shrinking = backlog(&self.queue) * 200 < self.trend.peak() * (200 - minutes);
        let is_old = self.wait_ms() >= (15 * MINUTE_MS).max(10 * self.trend.usual_ms);
        self.is_passed_over()
            || self.is_only_postponed()
            || self.has_longer_delays()
            || is_old && !is_shrinking
    }

    /// Returns true if consumers keep taking several messages, and finish none.
    pub(crate) fn is_only_postponed(&self) -> bool {
        let (counts, Outcomes { ms, delivered, acked, .. }) = (&self.queue.counts, self.lately());
        let present = counts.ready + counts.delayed + counts.leased;
        ms >= 10 * MINUTE_MS && acked == 0 && present >= 5 && delivered >= 3 * present
    }

    /// Returns true if a steady flow has stopped, because all new messages are delayed.
    pub(crate) fn has_longer_delays(&self) -> bool {
        let (counts, trend) = (&self.queue.counts, &self.trend);
        trend.delivering_rounds >= 15
            && (15 * MINUTE_MS..120 * MINUTE_MS).contains(&trend.idle_ms())
            && counts.ready + counts.leased == 0
            && counts.delayed >= 20 + 5 * trend.delayed_then
            && self.lately().published >= 10
    }

    /// Returns the message whose deduplication key keeps discarding different ones.
    pub(crate) fn constant_key(&self) -> Option<Duplicates> {
        self.queue.failures.duplicates.filter(|it| it.count >= 20)
    }

    /// Returns true if one consumer finishes nothing, while others do.
    pub(crate) fn has_hung_consumer(&self) -> bool {
        let minutes = if self.queue.holder.is_some_and(|it| it.is_full) { 5 } else { 30 };
        self.lately().acked >= KNOWN_ACKS_MIN
            && self.trend.unfinished_ms() < self.trend.held_ms()
            && self.trend.held_ms() >= (minutes * MINUTE_MS).max(10 * self.trend.usual_ms)
    }

    /// Returns the message that keeps coming back from the dead letters.
    pub(crate) fn circling(&self) -> Option<Repeated> {
        self.queue.failures.circling.filter(|it| it.returns >= CIRCLES_MIN)
    }

    /// Returns true if the oldest message stays where it is, while consumers finish later ones.
    pub(crate) fn is_passed_over(&self) -> bool {
        self.queue.oldest.is_some()
            && self.recent().acked > 0
            && self.trend.undelivered_ms() < self.trend.unadvanced_ms()
            && self.trend.unadvanced_ms() >= (2 * MINUTE_MS).max(3 * self.trend.usual_ms)
    }

    /// Returns how long consumers may hold messages without finishing one.
    fn patience_ms(&self) -> u64 {
        let Self { queue, trend, .. } = self;
        let minutes = match (queue.has_long_jobs, queue.counts.leased) {
            (true, _) if queue.counts.ready == 0 => 60,
            (true, _) if queue.totals.acked < KNOWN_ACKS_MIN => 8,
            (false, MANY..) => 1,
            _ => 2,
        };
        (minutes * MINUTE_MS).max(3 * trend.usual_ms)
    }

    /// Returns the way in which deliveries go wrong, if they do.
    fn failure(&self) -> Option<Trouble> {
        let (queue, Outcomes { acked, failed, timeouts, .. }) = (&self.queue, self.recent());
        let is_failing = if acked == 0 {
            // With a long retry delay, earlier failures matter until something succeeds.
            timeouts > 0 || queue.failures.in_a_row >= 3 && (failed > 0 || queue.returned > 1)
        } else {
            failed >= 10.max(acked / 3)
        };
        // If many messages fail, the one that fails most often is not the cause.
        let is_loop = |it: Repeated| {
            it.returns >= LOOP_RETURNS_MIN
                && (!is_failing || it.returns * 2 >= failed && timeouts * 2 <= failed)
        };
        if queue.failures.repeated.is_some_and(is_loop) || self.circling().is_some() {
            Some(Trouble::Looping)
        } else if is_failing {
            Some(if timeouts * 2 > failed { Trouble::TimingOut } else { Trouble::Failing })
        } else {
            // A claim has no subscription, and ends with the lease that its consumer has chosen.
            let is_held = queue.counts.leased > 0 && queue.counts.subscriptions > 0;
            let are_all_hung = is_held && self.trend.unfinished_ms() >= self.patience_ms();
            (are_all_hung || self.has_hung_consumer()).then_some(Trouble::NotAcking)
        }
    }

    /// Returns the key by which the overview orders stuck queues, the highest first.
    pub(crate) fn urgency(&self) -> Option<u64> {
        let rank = self.troubles().map(|it| u64::from(u8::MAX - it as u8)).max()?;
        Some(rank << 56 | self.queue.counts.ready)
    }
}
