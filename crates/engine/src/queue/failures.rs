//! The failures of a queue since the broker started, from which it is diagnosed.

use super::chunks::Next;
use super::{Overflow, Queue};
use crate::delivery::{Cause, Outcome, ReturnCause};
use crate::effect::Dropped;
use crate::internal::role::QueueRole;

/// The most bytes of a consumer's reason that are kept.
pub(crate) const REASON_BYTES_MAX: usize = 200;
/// The longest pause between two returns of a message that is in a loop.
const LOOP_PAUSE_MS_MAX: u64 = 120_000;
/// The longest way of a dead letter back to its queue, if it is in a loop.
const CIRCLE_MS_MAX: u64 = 360_000;
/// How long duplicates count as recent.
const KEY_PAUSE_MS: u64 = 600_000;

/// Running totals, and the details of the latest failures.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    /// The failed attempts, including rejects.
    pub attempts: u64,
    /// Those of them whose lease has expired.
    pub timeouts: u64,
    /// Those of them that came after the latest ack.
    pub in_a_row: u64,
    /// The queue's number of acks when `in_a_row` was counted.
    acked: u64,
    /// The messages that failed, expired or overflowed, and reached no other queue.
    pub discarded: u64,
    /// Those of them that nobody meant to discard.
    pub lost: u64,
    /// Why the latest lost message has left the queue.
    pub loss_cause: Option<Cause>,
    /// The deliveries of messages that had been delivered before.
    pub redelivered: u64,
    /// The start of the reason for the latest nack or reject. It can be empty.
    pub reason: String,
    /// The message that has been returned most often of late.
    pub repeated: Option<Repeated>,
    /// The message that has been dead-lettered most often of late, under its first seq.
    pub circling: Option<Repeated>,
    /// The latest duplicates, if they are recent.
    pub duplicates: Option<Duplicates>,
}

/// Consecutive duplicates of one message.
#[derive(Debug, Clone, Copy)]
pub struct Duplicates {
    /// The seq of that message.
    pub seq: u64,
    /// The number of those whose payload differed from that of the previous one.
    pub count: u64,
    checksum: u32,
    at_ms: u64,
    /// Whether the last two were duplicates of the same message.
    is_running: bool,
}

/// A message that consumers return again and again.
#[derive(Debug, Clone, Copy)]
pub struct Repeated {
    /// Its sequence number.
    pub seq: u64,
    /// The number of its returns without a long pause.
    pub returns: u64,
    /// The cause of the latest one.
    pub cause: ReturnCause,
    at_ms: u64,
}

impl Queue {
    /// Counts a delivery that is about to end without an ack.
    pub(crate) fn note_unhandled(&mut self, seq: u64, outcome: Outcome, reason: &str, now_ms: u64) {
        let cause = match outcome {
            Outcome::Ready(ReturnCause::Snoozed) | Outcome::Leased => return,
            Outcome::Ready(cause) => cause,
            Outcome::Gone(_) => ReturnCause::Nacked,
        };
        let deliveries = |seq| self.past_of(seq).attempts.deliveries;
        let first = Repeated { seq, returns: 1, cause, at_ms: now_ms };
        let repeated = match self.repeated(now_ms) {
            Some(it) if it.seq == seq => Repeated { returns: it.returns + 1, ..first },
            Some(it) if deliveries(it.seq) > deliveries(seq) => it,
            _ => first,
        };
        let in_a_row = self.failures_in_a_row() + u64::from(cause.is_failure());
        let failures = self.failures.get_or_insert_default();
        (failures.in_a_row, failures.acked) = (in_a_row, self.totals.acked);
        failures.repeated = Some(repeated);
        failures.attempts += u64::from(cause.is_failure());
        failures.timeouts += u64::from(cause == ReturnCause::TimedOut);
        if cause == ReturnCause::Nacked {
            reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].clone_into(&mut failures.reason);
        }
    }

    /// Notes that consumers have sent a message to the dead letters this many times.
    pub(crate) fn note_circling(&mut self, seq: u64, returns: u64, now_ms: u64) {
        if self.circling(now_ms).is_none_or(|it| it.returns <= returns) {
            let it = Repeated { seq, returns, cause: ReturnCause::Nacked, at_ms: now_ms };
            self.failures.get_or_insert_default().circling = Some(it);
        }
    }

    pub(crate) fn note_duplicate(&mut self, seq: u64, checksum: u32, at_ms: u64) {
        let last = &mut self.failures.get_or_insert_default().duplicates;
        // After the key's window, the run continues with the message that has the key next.
        let run = last.filter(|it| it.seq == seq || it.is_running && it.count >= 5);
        let run = run.filter(|it| it.at_ms + KEY_PAUSE_MS > at_ms);
        let count = run.map_or(0, |it| it.count + u64::from(it.checksum != checksum));
        let is_running = run.is_some_and(|it| it.seq == seq);
        *last = Some(Duplicates { seq, count, checksum, at_ms, is_running });
    }

    fn circling(&self, now_ms: u64) -> Option<Repeated> {
        let it = self.failures.as_ref()?.circling?;
        (now_ms.saturating_sub(it.at_ms) <= CIRCLE_MS_MAX).then_some(it)
    }

    #[cold]
    pub(crate) fn note_discarded(&mut self, cause: Cause) {
        // Replacing the latest value is no loss, and neither is the expiry of an MQTT message.
        let is_intended = match cause {
            Cause::Overflow => {
                (self.policies.max_length, self.policies.overflow)
                    == (Some(1), Overflow::DropOldest)
            }
            Cause::Expired => QueueRole::of_name(self.name.as_str()) == QueueRole::MqttSession,
            _ => false,
        };
        let failures = self.failures.get_or_insert_default();
        failures.discarded += 1;
        if !is_intended {
            (failures.lost, failures.loss_cause) = (failures.lost + 1, Some(cause));
        }
    }

    /// Returns the repeated message, unless it has left the queue or has stopped returning.
    fn repeated(&self, now_ms: u64) -> Option<Repeated> {
        let it = self.failures.as_ref()?.repeated?;
        let is_recent = now_ms.saturating_sub(it.at_ms) <= LOOP_PAUSE_MS_MAX;
        let is_there = self.past_of(it.seq).attempts.deliveries > 0
            || matches!(self.stored.chunks.find_free(it.seq), Next::Cold(_));
        (is_recent && is_there).then_some(it)
    }

    fn failures_in_a_row(&self) -> u64 {
        self.failures
            .as_ref()
            .filter(|it| it.acked == self.totals.acked)
            .map_or(0, |it| it.in_a_row)
    }

    pub(crate) fn failures(&self, now_ms: u64) -> Failures {
        let all = self.failures.as_deref().cloned().unwrap_or_default();
        let (repeated, circling) = (self.repeated(now_ms), self.circling(now_ms));
        let duplicates = all.duplicates.filter(|it| it.at_ms + KEY_PAUSE_MS > now_ms);
        Failures { repeated, circling, duplicates, in_a_row: self.failures_in_a_row(), ..all }
    }

    /// Returns the work that is lost if the queue expires now, unless that is only a few messages.
    pub(crate) fn lost_by_expiry(&self) -> Option<Dropped> {
        let (namespace, count) = (self.namespace, self.present());
        let is_work = count >= 10 && self.policies.durable;
        is_work.then(|| Dropped {
            namespace,
            queue: self.name.clone(),
            cause: Cause::Unused,
            count,
        })
    }

    /// Returns about how many of its messages have been delivered and returned.
    pub(crate) fn returned(&self) -> usize {
        let recorded = usize::try_from(self.stored.chunks.sums.returned).unwrap_or(usize::MAX);
        self.unrecorded.len().max(recorded)
    }

    /// Returns true if its messages leave only by expiring, which is a way to delay them.
    pub(crate) fn only_expires(&self) -> bool {
        let has_ttl = self.policies.message_ttl_ms.is_some() || !self.deadlines.is_unused();
        has_ttl && self.policies.max_attempts.is_none() && self.totals.settled == 0
    }
}
