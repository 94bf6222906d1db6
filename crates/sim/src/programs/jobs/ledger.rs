//! What the clients have seen of each job, and the rules that this history must keep.

use std::collections::{BTreeMap, BTreeSet};

use super::script::{ATTEMPTS, Fate, Job, Script};
use crate::client::{Delivery, field};
use crate::plan::Feature;
use crate::rules::{Exception, PATIENCE_MS, Rule};
use crate::trace;
use crate::world::World;
use crate::world::faults::FaultKind;

/// The largest difference between the engine times of two leaders.
const CLOCK_TOLERANCE_MS: u64 = 50;
/// The longest time in which both sides notice that a connection has ended, without faults.
const NOTICE_MS_MAX: u64 = 200;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Publish {
    #[default]
    Unknown,
    /// With the message ID, if the protocol has one.
    Confirmed(Option<String>),
    Rejected,
}

/// What a worker has done with a delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Response {
    #[default]
    None,
    /// It has nacked the job, or let its lease expire.
    Failed,
    /// It has returned the job without a failure, because the output was rejected.
    Postponed,
    Rejected,
    Acked,
    /// The broker has confirmed that the ack is on disk.
    Committed,
}

#[derive(Debug, Clone)]
pub(super) struct Attempt {
    /// The number of the consumer's connection.
    pub(super) connection: usize,
    pub(super) delivery: Delivery,
    pub(super) response: Response,
    pub(super) responded_at_ms: u64,
}

#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) job: Job,
    pub(super) producer: usize,
    pub(super) publish: Publish,
    pub(super) sent_at_ms: u64,
    pub(super) attempts: Vec<Attempt>,
    /// Whether a purge or a cancel can have removed it.
    pub(super) may_be_canceled: bool,
}

/// The times of one connection of a consumer.
#[derive(Debug)]
pub(super) struct Lifetime {
    pub(super) opened_at_ms: u64,
    /// The time at which the client has seen it end without a clean close.
    pub(super) broken_at_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// In the order of their publishes.
    pub(super) jobs: Vec<History>,
    pub(super) connections: Vec<Lifetime>,
    /// The deliveries of each output. Its body is the job's name, a dot and a number.
    pub(super) outputs: BTreeMap<String, Vec<Attempt>>,
    /// The outputs that have been committed together with their acks, on one shard.
    pub(super) atomic_outputs: BTreeSet<String>,
    /// The time until which a purge can remove new jobs.
    pub(super) purges_until_ms: u64,
}

/// What the queues hold after all work is done.
pub(super) struct Remains {
    pub(super) dead: Vec<Delivery>,
    /// `None` if the queue retains nothing.
    pub(super) retained: Option<Vec<Delivery>>,
    pub(super) statuses: BTreeMap<String, String>,
}

fn fail(rule: Rule, name: &str, problem: &str) -> ! {
    trace::fail(rule, &format!("{name} {problem}"))
}

impl History {
    fn option(&self, key: &str) -> Option<u64> {
        field(&self.job.options, key)?.parse().ok()
    }

    fn has(&self, responses: &[Response]) -> bool {
        self.attempts.iter().any(|it| responses.contains(&it.response))
    }

    fn is_acked(&self) -> bool {
        self.has(&[Response::Acked, Response::Committed])
    }

    fn may_expire_or_overflow(&self, script: &Script) -> bool {
        self.option("ttl").is_some()
            || script.ever_sets("message_ttl")
            || script.ever_sets("drop-oldest")
    }

    /// A job that was about to leave the queue returns if its broker ends first.
    fn may_return(&self, world: &World, script: &Script) -> bool {
        self.may_expire_or_overflow(script)
            && world.incidents.has_any_since(self.sent_at_ms, FaultKind::ends_brokers)
    }
}

impl Ledger {
    pub(super) fn job(&mut self, name: &str) -> &mut History {
        let found = self.jobs.iter_mut().find(|it| it.job.name == name);
        found.unwrap_or_else(|| fail(Rule::Safety, name, "was never published"))
    }

    pub(super) fn check(&self, world: &World, script: &Script, remains: &Remains) {
        for history in &self.jobs {
            self.check_repeats(&history.job.name, &history.attempts);
            self.check_timing(world, script, history);
            self.check_end(world, script, history, remains);
        }
        for (body, attempts) in &self.outputs {
            self.check_repeats(body, attempts);
        }
    }

    /// Every delivery but one needs a reason, and a flag.
    fn check_repeats(&self, name: &str, attempts: &[Attempt]) {
        // A snooze takes a delivery back.
        if attempts
            .iter()
            .filter(|it| !it.delivery.is_flagged && it.response != Response::Postponed)
            .count()
            > 1
        {
            fail(Rule::Safety, name, "was delivered again without a flag");
        }
        let may_return = |it: &&Attempt| match it.response {
            Response::Failed | Response::Postponed => true,
            Response::Committed => false,
            _ => self.is_broken(it),
        };
        if attempts.len() > 1 + attempts.iter().filter(may_return).count() {
            fail(
                Rule::Safety,
                name,
                "was delivered again, although its consumer had not returned it",
            );
        }
    }

    fn check_timing(&self, world: &World, script: &Script, history: &History) {
        let (name, Some(first)) = (&history.job.name, history.attempts.first()) else { return };
        if history.publish == Publish::Rejected {
            fail(Rule::Safety, name, "was delivered, although its publish had been rejected");
        }
        if let Some(delay_ms) = history.option("delay") {
            trace::reach(Feature::Delays);
            let is_early =
                first.delivery.at_ms + CLOCK_TOLERANCE_MS < history.sent_at_ms + delay_ms;
            if is_early && !world.incidents.has_any_since(0, |it| it == FaultKind::ClockStep) {
                fail(Rule::Safety, name, "was delivered before the end of its delay");
            }
            return;
        }
        let key = history.option("ordering");
        let priority =
            |it: &History| it.option("priority").filter(|_| it.option("ordering").is_none());
        let is_ahead = |it: &&History| {
            it.producer == history.producer
                && matches!(it.publish, Publish::Confirmed(_))
                && it.option("delay").is_none()
        };
        for earlier in self.jobs.iter().take_while(|it| it.job.name != *name).filter(is_ahead) {
            if key.is_some() && earlier.option("ordering") == key {
                self.check_key_order(world, script, earlier, history);
            }
            let Some(other) =
                earlier.attempts.first().filter(|it| it.connection == first.connection)
            else {
                continue;
            };
            let is_overtaken =
                other.delivery.at_ms > first.delivery.at_ms && !other.delivery.is_flagged;
            if is_overtaken
                && earlier.option("ordering").is_none()
                && !earlier.may_return(world, script)
                && !self.may_have_been_held(world, earlier, other, first)
            {
                if priority(history) <= priority(earlier) {
                    fail(Rule::Safety, name, &format!("has overtaken {}", earlier.job.name));
                }
                trace::reach(Feature::Priorities);
            }
        }
    }

    fn is_broken(&self, attempt: &Attempt) -> bool {
        self.connections[attempt.connection].broken_at_ms.is_some()
    }

    /// Returns true if another connection can have held a job while `overtaking` was delivered, and
    /// broke or lost its leader before the job's `late` delivery. A job that was never sent
    /// returns without a flag.
    fn may_have_been_held(
        &self,
        world: &World,
        job: &History,
        late: &Attempt,
        overtaking: &Attempt,
    ) -> bool {
        let has_faults = world.incidents.has_any_since(job.sent_at_ms, |_| true);
        let notice_ms = if has_faults { PATIENCE_MS } else { NOTICE_MS_MAX };
        let period = job.sent_at_ms.saturating_sub(notice_ms)..=late.delivery.at_ms + notice_ms;
        let waiting = job.sent_at_ms..=late.delivery.at_ms;
        let has_new_leader = world.incidents.has_any_within(waiting, FaultKind::ends_brokers);
        self.connections.iter().enumerate().any(|(number, it)| {
            number != late.connection
                && it.opened_at_ms <= overtaking.delivery.at_ms
                && (has_new_leader || it.broken_at_ms.is_some_and(|ms| period.contains(&ms)))
        })
    }

    /// A job is not delivered while an earlier one with its key is in the queue.
    fn check_key_order(&self, world: &World, script: &Script, earlier: &History, later: &History) {
        trace::reach(Feature::OrderingKeys);
        let Some(first) = later.attempts.iter().find(|it| !self.is_broken(it)) else {
            return;
        };
        let is_done = |it: &Attempt| {
            it.response != Response::None && it.responded_at_ms <= first.delivery.at_ms
        };
        let may_be_gone = earlier.may_be_canceled || earlier.may_expire_or_overflow(script);
        let is_late = |it: &&Attempt| it.delivery.at_ms > first.delivery.at_ms;
        let comes_again = earlier.attempts.iter().filter(is_late).any(|it| !self.is_broken(it));
        // An ack frees the key before it is committed, and can then be lost with its node.
        let is_lost_ack = |it: &Attempt| {
            is_done(it)
                && it.response == Response::Acked
                && self.is_broken(it)
                && world.incidents.has_any_since(it.responded_at_ms, FaultKind::ends_brokers)
        };
        // So does dropping a job, which is then marked when it arrives.
        let dropped_ms = first.delivery.at_ms.saturating_sub(NOTICE_MS_MAX);
        let follows_crash = |it: &Attempt| {
            let period = dropped_ms..=it.delivery.at_ms;
            it.delivery.is_flagged
                && world.incidents.has_any_within(period, FaultKind::ends_brokers)
        };
        let is_lost_drop = earlier.may_expire_or_overflow(script)
            && earlier.attempts.iter().find(is_late).is_some_and(follows_crash);
        let is_excused =
            earlier.may_be_canceled || is_lost_drop || earlier.attempts.iter().any(is_lost_ack);
        if !may_be_gone && !earlier.attempts.iter().any(is_done) || comes_again && !is_excused {
            fail(
                Rule::Safety,
                &later.job.name,
                &format!("has overtaken {}, which has its key", earlier.job.name),
            );
        }
    }

    /// A job ends in exactly one way, and that way has a reason.
    fn check_end(&self, world: &World, script: &Script, history: &History, remains: &Remains) {
        let name = &history.job.name;
        let dead: Vec<_> = remains.dead.iter().filter(|it| it.body == *name).collect();
        let outputs: Vec<_> =
            self.outputs.keys().filter(|it| it.split('.').next() == Some(name)).collect();
        let may_vanish = history.may_be_canceled || history.may_expire_or_overflow(script);
        let is_confirmed = matches!(history.publish, Publish::Confirmed(_));
        let has = |setting| script.settings.iter().any(|it| it.starts_with(setting));
        let keeps_dead = has("max_attempts") || has("dead_letter");
        let may_be_discarded = !keeps_dead && history.has(&[Response::Rejected]);
        let is_also_acked =
            !dead.is_empty() && history.has(&[Response::Committed]) && !history.may_be_canceled;
        let has_returned = is_also_acked
            && script.dead[..2] != script.queue[..2]
            && world.incidents.has_any_since(history.sent_at_ms, FaultKind::ends_brokers);
        if dead.len() > 1 || is_also_acked && !has_returned {
            fail(Rule::Safety, name, "has ended twice");
        }
        if let Some(letter) = dead.first() {
            let cause =
                letter.fields.split(' ').find_map(|it| it.strip_prefix("h:dead-letter-cause="));
            let has_reason = match cause.unwrap_or_default() {
                "expired" | "overflow" => history.may_expire_or_overflow(script),
                "rejected" => history.has(&[Response::Rejected]),
                // A broken connection can hide attempts.
                _ => {
                    (history.job.fate != Fate::Succeeds || history.has(&[Response::Failed]))
                        && (history.attempts.len() >= ATTEMPTS
                            || self.connections.iter().any(|it| it.broken_at_ms.is_some()))
                }
            };
            if !has_reason {
                fail(
                    Rule::Accounting,
                    name,
                    &format!("is healthy, but was dead-lettered as {cause:?}"),
                );
            }
            trace::reach(if cause == Some("expired") {
                Feature::Ttls
            } else {
                Feature::DeadLetters
            });
        } else if (is_confirmed || !history.attempts.is_empty()) && !may_be_discarded {
            let may_vanish =
                history.may_be_canceled || may_vanish && (!keeps_dead || history.is_acked());
            if !may_vanish && !history.is_acked() {
                fail(Rule::Accounting, name, "is lost");
            }
            let is_done = history.has(&[Response::Committed])
                || !history.may_be_canceled && !history.may_expire_or_overflow(script);
            if is_done && outputs.is_empty() {
                fail(Rule::Accounting, name, "was acked, but has no output");
            }
        }
        if outputs.iter().filter(|it| self.atomic_outputs.contains(**it)).count() > 1 {
            fail(Rule::Safety, name, "was committed twice");
        }
        if has_returned {
            return trace::excuse(Exception::DeadLetterReturns);
        }
        Self::check_records(
            world,
            history,
            remains,
            !dead.is_empty(),
            may_vanish || may_be_discarded,
        );
    }

    /// The status of a job and the retained messages agree with its end.
    fn check_records(
        world: &World,
        history: &History,
        remains: &Remains,
        is_dead: bool,
        may_vanish: bool,
    ) {
        let name = &history.job.name;
        let is_done = history.is_acked() && !is_dead && !may_vanish;
        if let Some(retained) = &remains.retained {
            let count = retained.iter().filter(|it| it.body == *name).count();
            if count > history.is_acked().into() || count < is_done.into() {
                fail(Rule::Accounting, name, &format!("is retained {count} times"));
            }
        }
        let Some(status) = remains.statuses.get(name) else { return };
        let is_right = match status.as_str() {
            // The history is only in memory.
            "unknown" => !is_dead && world.incidents.has_any_since(0, FaultKind::ends_brokers),
            "acked" => history.is_acked() && !is_dead,
            "canceled" => history.may_be_canceled && !is_dead,
            "discarded" => may_vanish && !is_dead,
            // An expired message in a queue of another name counts as ready.
            "dead" | "ready" => is_dead,
            _ => false,
        };
        if !is_right {
            fail(Rule::Accounting, name, &format!("has the wrong status {status}"));
        }
    }
}
