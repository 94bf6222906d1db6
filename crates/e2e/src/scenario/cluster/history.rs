//! Records what clients sent, were told and received, and checks that against the guarantees.
//!
//! Every operation publishes one message, or several in a transaction, and is never retried. Each
//! message goes to two queues. One is consumed during the faults, and the other only at the end, so
//! that an early delivery cannot hide a loss. An operation without a definite response may or may
//! not have happened. A publish that spans shards is not atomic, so after an error it may be in
//! some of its queues.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::random::mix;

/// Occurs in every body.
pub(super) const MARKER: &str = "/payload/";

/// The time between two runs of the schedule.
const RUN_INTERVAL_MS: u64 = 1000;

/// What the publisher was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Confirmed,
    Rejected,
    /// A publish that spans shards failed, and some shards may have stored it.
    Partial,
    Unknown,
}

/// Where and when a message was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The queue that is consumed during the faults.
    Live,
    /// The same queue, after the last fault.
    LiveRest,
    /// The queue that is consumed only after the last fault.
    Kept,
}

/// A guarantee that was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Lost,
    RejectedButDelivered,
    Torn,
    Duplicated,
    AckLost,
    Corrupt,
    Misrouted,
    RunTwice,
    RunMissed,
    RunEarly,
    HashesDiffer,
    TermForgotten,
}

impl Kind {
    pub(super) const ALL: [(Self, &'static str); 12] = [
        (Self::Lost, "confirmed but lost"),
        (Self::RejectedButDelivered, "rejected but delivered"),
        (Self::Torn, "torn transactions"),
        (Self::Duplicated, "stored twice"),
        (Self::AckLost, "redelivered after a synced ack"),
        (Self::Corrupt, "corrupt or unknown messages"),
        (Self::Misrouted, "messages in the wrong queue"),
        (Self::RunTwice, "schedule runs repeated"),
        (Self::RunMissed, "schedule runs missed"),
        (Self::RunEarly, "schedule runs too early"),
        (Self::HashesDiffer, "state hashes that differ"),
        (Self::TermForgotten, "terms forgotten in a restart"),
    ];
}

/// One instance of a broken guarantee.
#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) kind: Kind,
    pub(super) detail: String,
}

#[derive(Clone, Debug, Default)]
struct Part {
    /// The IDs under which the kept queue delivered the message.
    kept: BTreeSet<u64>,
    is_delivered_live: bool,
    is_acked: bool,
}

#[derive(Debug)]
struct Operation {
    publisher: &'static str,
    /// The index of the route.
    route: usize,
    /// One bit for each shard that a confirm waits for.
    shards: u16,
    outcome: Outcome,
    sent: Instant,
    answered: Instant,
    parts: Vec<Part>,
}

/// The history of one cluster.
#[derive(Debug, Default)]
pub(super) struct History {
    operations: Vec<Operation>,
    violations: Vec<Violation>,
}

/// Returns the body of one message of an operation.
pub(super) fn body(operation: usize, part: usize) -> String {
    let filler = mix(operation as u64 * 8 + part as u64);
    format!("{operation}/{part}{MARKER}{}", format!("{filler:016x}").repeat(12))
}

/// Returns the operation and the part that a body names.
fn parse(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut words = std::str::from_utf8(bytes).ok()?.split('/');
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

impl History {
    /// Records an operation before it is sent, and returns its number.
    pub(super) fn begin(&mut self, publisher: &'static str, parts: usize) -> usize {
        let now = Instant::now();
        self.operations.push(Operation {
            publisher,
            route: 0,
            shards: 1,
            outcome: Outcome::Unknown,
            sent: now,
            answered: now,
            parts: vec![Part::default(); parts],
        });
        self.operations.len() - 1
    }

    pub(super) fn set_route(&mut self, operation: usize, route: usize, shards: u16) {
        let operation = &mut self.operations[operation];
        (operation.route, operation.shards) = (route, shards);
    }

    pub(super) fn end(&mut self, operation: usize, outcome: Outcome) {
        let operation = &mut self.operations[operation];
        (operation.outcome, operation.answered) = (outcome, Instant::now());
    }

    /// Records a delivery of the message with this ID.
    pub(super) fn received(&mut self, source: Source, id: u64, bytes: &[u8]) {
        let Some(part) = self.part(bytes) else {
            return self.report(Kind::Corrupt, bytes.escape_ascii().to_string());
        };
        if source == Source::Kept {
            part.kept.insert(id);
            return;
        }
        part.is_delivered_live = true;
        // During the faults, a deposed leader may deliver once more.
        if source == Source::LiveRest && part.is_acked {
            self.report(Kind::AckLost, format!("message {id}"));
        }
    }

    /// Checks that a message from a queue of this route was published to it.
    pub(super) fn check_route(&mut self, route: usize, bytes: &[u8]) {
        let Some((number, _)) = parse(bytes) else { return };
        if let Some(sent_to) = self.operations.get(number).map(|it| it.route)
            && sent_to != route
        {
            self.report(Kind::Misrouted, format!("operation {number}: {route}, not {sent_to}"));
        }
    }

    /// Records that the broker confirmed an ack in the live queue as synced.
    pub(super) fn acked(&mut self, bytes: &[u8]) {
        if let Some(part) = self.part(bytes) {
            part.is_acked = true;
        }
    }

    pub(super) fn report(&mut self, kind: Kind, detail: String) {
        self.violations.push(Violation { kind, detail });
    }

    /// Checks the due times of all schedule runs. None may be later than `latest_ms`.
    pub(super) fn check_runs(&mut self, mut due_ms: Vec<u64>, latest_ms: u64) {
        due_ms.sort_unstable();
        for (earlier, later) in due_ms.iter().zip(due_ms.iter().skip(1)) {
            if earlier == later {
                self.report(Kind::RunTwice, format!("due at {later}"));
            } else if later - earlier > RUN_INTERVAL_MS {
                self.report(Kind::RunMissed, format!("between {earlier} and {later}"));
            }
        }
        if let Some(last) = due_ms.last().filter(|last| **last > latest_ms) {
            self.report(Kind::RunEarly, format!("due at {last}, which is after {latest_ms}"));
        }
    }

    /// Checks the state hashes of all replicas of a shard.
    pub(super) fn check_hashes(&mut self, shard: u16, hashes: &[String]) {
        if hashes.iter().any(|hash| *hash != hashes[0]) {
            self.report(Kind::HashesDiffer, format!("shard {shard}: {}", hashes.join(", ")));
        }
    }

    /// Checks every operation. Both queues must have been drained.
    pub(super) fn check_operations(&mut self) {
        for (number, operation) in self.operations.iter().enumerate() {
            let Operation { publisher, route, outcome, parts, .. } = operation;
            let kept = parts.iter().filter(|part| !part.kept.is_empty()).count();
            let live = parts.iter().filter(|part| part.is_delivered_live).count();
            let checks = [
                (Kind::Lost, *outcome == Outcome::Confirmed && kept.min(live) < parts.len()),
                (Kind::RejectedButDelivered, *outcome == Outcome::Rejected && kept + live > 0),
                (Kind::Torn, kept > 0 && kept.min(live) < parts.len() && parts.len() > 1),
                (Kind::Duplicated, parts.iter().any(|part| part.kept.len() > 1)),
            ];
            for (kind, _) in checks.into_iter().filter(|(_, is_broken)| *is_broken) {
                let age = operation.sent.duration_since(self.operations[0].sent);
                let detail = format!(
                    "operation {number} ({publisher}, route {route}, at {age:.3?}): {outcome:?}, \
                     {kept} of {} messages kept, {live} delivered live",
                    parts.len()
                );
                self.violations.push(Violation { kind, detail });
            }
        }
    }

    pub(super) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the number of operations with this outcome, of one publisher or of all.
    pub(super) fn count(&self, publisher: Option<&str>, outcome: Outcome) -> u64 {
        let matching = self.operations.iter().filter(|it| it.outcome == outcome);
        matching.filter(|it| publisher.is_none_or(|name| name == it.publisher)).count() as u64
    }

    /// Returns the times at which the operations sent after `since` got this outcome.
    pub(super) fn answers(&self, since: Instant, outcome: Outcome) -> Vec<Instant> {
        let recent = self.operations.iter().rev().take_while(|it| it.sent >= since);
        recent.filter(|it| it.outcome == outcome).map(|it| it.answered).collect()
    }

    /// Returns when each of these shards had confirmed an operation sent after `since`.
    pub(super) fn confirmed_by(&self, since: Instant, mut shards: u16) -> Option<Instant> {
        let recent = self.operations.iter().rev().take_while(|it| it.sent >= since);
        let mut confirmed: Vec<_> = recent.filter(|it| it.outcome == Outcome::Confirmed).collect();
        confirmed.sort_by_key(|it| it.answered);
        confirmed.into_iter().find_map(|operation| {
            shards &= !operation.shards;
            (shards == 0).then_some(operation.answered)
        })
    }

    /// Returns the longest time without a confirm that a publisher has seen since `since`.
    pub(super) fn longest_pause(&self, publisher: &str, since: Instant) -> Duration {
        let confirmed = self.operations.iter().filter(|it| it.outcome == Outcome::Confirmed);
        let own = confirmed.filter(|it| it.publisher == publisher && it.answered >= since);
        let (mut last, mut longest) = (since, Duration::ZERO);
        for time in own.map(|it| it.answered).chain([Instant::now()]) {
            longest = longest.max(time - last);
            last = time;
        }
        longest
    }

    fn part(&mut self, bytes: &[u8]) -> Option<&mut Part> {
        let (operation, part) = parse(bytes)?;
        let found = self.operations.get_mut(operation)?.parts.get_mut(part)?;
        (body(operation, part).as_bytes() == bytes).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Confirmed, Partial, Rejected, Unknown};
    use super::Source::{Kept, Live, LiveRest};
    use super::*;

    fn kinds(history: &History) -> Vec<Kind> {
        history.violations().iter().map(|violation| violation.kind).collect()
    }

    /// Checks one operation. Each delivery has its source, part and message ID.
    fn verdict(outcome: Outcome, parts: usize, deliveries: &[(Source, usize, u64)]) -> Vec<Kind> {
        let mut history = History::default();
        let operation = history.begin("test", parts);
        history.end(operation, outcome);
        for (source, part, id) in deliveries {
            history.received(*source, *id, body(operation, *part).as_bytes());
        }
        history.check_operations();
        kinds(&history)
    }

    #[test]
    fn a_confirmed_message_must_reach_both_queues() {
        assert_eq!(verdict(Confirmed, 1, &[(Live, 0, 1), (LiveRest, 0, 1), (Kept, 0, 1)]), []);
        assert_eq!(verdict(Confirmed, 1, &[(Live, 0, 1)]), [Kind::Lost]);
        assert_eq!(verdict(Confirmed, 1, &[(Kept, 0, 1)]), [Kind::Lost]);
    }

    #[test]
    fn a_rejected_message_must_reach_no_queue() {
        assert_eq!(verdict(Rejected, 1, &[]), []);
        assert_eq!(verdict(Rejected, 1, &[(Live, 0, 1)]), [Kind::RejectedButDelivered]);
        assert_eq!(verdict(Rejected, 1, &[(Kept, 0, 1)]), [Kind::RejectedButDelivered]);
    }

    #[test]
    fn a_failure_across_shards_may_reach_some_queues_once() {
        assert_eq!(verdict(Partial, 1, &[]), []);
        assert_eq!(verdict(Partial, 1, &[(Live, 0, 1)]), []);
        assert_eq!(verdict(Partial, 1, &[(Kept, 0, 1), (Kept, 0, 2)]), [Kind::Duplicated]);
    }

    #[test]
    fn a_message_belongs_to_its_route_and_confirms_to_their_shards() {
        let (mut history, since) = (History::default(), Instant::now());
        let operation = history.begin("test", 1);
        history.set_route(operation, 4, 0b101);
        history.end(operation, Confirmed);
        assert!(history.confirmed_by(since, 0b101).is_some());
        assert!(history.confirmed_by(since, 0b111).is_none());
        history.check_route(4, body(operation, 0).as_bytes());
        history.check_route(5, body(operation, 0).as_bytes());
        assert_eq!(kinds(&history), [Kind::Misrouted]);
    }

    #[test]
    fn an_unknown_outcome_allows_all_or_nothing() {
        let all = [(Live, 0, 1), (Live, 1, 2), (Kept, 0, 1), (Kept, 1, 2)];
        assert_eq!(verdict(Unknown, 2, &[]), []);
        assert_eq!(verdict(Unknown, 2, &all), []);
        assert_eq!(verdict(Unknown, 2, &all[..3]), [Kind::Torn]);
        assert_eq!(verdict(Unknown, 2, &all[1..]), [Kind::Torn]);
    }

    #[test]
    fn a_second_id_is_a_duplicate_but_a_redelivery_is_not() {
        assert_eq!(verdict(Unknown, 1, &[(Kept, 0, 1), (Kept, 0, 1)]), []);
        assert_eq!(verdict(Unknown, 1, &[(Kept, 0, 1), (Kept, 0, 2)]), [Kind::Duplicated]);
    }

    #[test]
    fn changed_bodies_and_lost_acks_are_found() {
        let mut history = History::default();
        let sent = body(history.begin("test", 1), 0);
        history.acked(sent.as_bytes());
        history.received(Live, 1, sent.as_bytes());
        history.received(LiveRest, 1, sent.as_bytes());
        history.received(Kept, 1, sent.replace("load", "loan").as_bytes());
        history.received(Kept, 2, body(1, 0).as_bytes());
        assert_eq!(kinds(&history), [Kind::AckLost, Kind::Corrupt, Kind::Corrupt]);
    }

    #[test]
    fn each_due_time_has_one_run_and_hashes_are_equal() {
        let mut history = History::default();
        history.check_runs(vec![2000, 1000, 3000], 3000);
        history.check_hashes(0, &["a".into(), "a".into()]);
        assert_eq!(kinds(&history), []);
        history.check_runs(vec![1000, 2000, 1000, 4000], 3000);
        history.check_hashes(0, &["a".into(), "a".into(), "b".into()]);
        let expected = [Kind::RunTwice, Kind::RunMissed, Kind::RunEarly, Kind::HashesDiffer];
        assert_eq!(kinds(&history), expected);
    }
}
