//! Runs a webhook's [`Flow`] against a simulated queue, endpoint and clock.

use super::allowlist::DialError;
use super::flow::Flow;
use super::inbox::Attempt;
use super::outcome::Outcome;
use super::pace::retry_delay;
use courant::{Handle, Lease};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_ATTEMPTS: u16 = 3;
const OK: (Outcome, Duration) = (Outcome::Delivered, MS);

thread_local!(static RANDOM: Cell<u64> = const { Cell::new(1) });

/// Replaces the source of jitter.
pub(super) fn random() -> u32 {
    RANDOM.set(RANDOM.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    u32::try_from(RANDOM.get() >> 32).unwrap()
}

fn each_seed(test: impl Fn()) {
    for seed in 1..=5 {
        eprintln!("seed {seed}");
        RANDOM.set(seed);
        test();
    }
}

/// A request as the endpoint sees it.
#[derive(Clone, Copy)]
struct Request {
    seq: u64,
    at: Duration,
    /// The number of running requests, including this one.
    load: u32,
}

struct Running {
    attempt: Attempt,
    is_suspect: bool,
    started: Instant,
    ends: Instant,
    outcome: Outcome,
}

struct World {
    flow: Flow,
    start: Instant,
    now: Instant,
    ready: BTreeSet<u64>,
    delayed: BTreeSet<(Instant, u64)>,
    running: Vec<Running>,
    /// The failed attempts of each message.
    failures: Vec<u16>,
    requests: Vec<Request>,
    delivered: Vec<u64>,
    dead: usize,
}

impl World {
    fn new(concurrency: u32, messages: usize) -> Self {
        let now = crate::clock::now();
        Self {
            flow: Flow::new(concurrency, None, now),
            start: now,
            now,
            ready: (0..messages as u64).collect(),
            delayed: BTreeSet::new(),
            running: Vec::new(),
            failures: vec![0; messages],
            requests: Vec::new(),
            delivered: Vec::new(),
            dead: 0,
        }
    }

    fn attempts_used(&self) -> u16 {
        self.failures.iter().sum()
    }

    /// Runs for some time, or until the webhook is paused.
    fn run(&mut self, time: Duration, mut endpoint: impl FnMut(Request) -> (Outcome, Duration)) {
        let end = self.now + time;
        while self.now < end && !self.flow.is_gone {
            while let Some(index) = self.running.iter().position(|it| it.ends <= self.now) {
                let request = self.running.remove(index);
                self.finish(request);
            }
            while self.delayed.first().is_some_and(|it| it.0 <= self.now) {
                self.ready.extend(self.delayed.pop_first().map(|it| it.1));
            }
            self.send(&mut endpoint);
            let ends = self.running.iter().map(|it| it.ends);
            let wakes = ends.chain(self.flow.pace.wake_at(self.now));
            let wakes = wakes.chain(self.delayed.first().map(|it| it.0));
            self.now = wakes.fold(end.min(self.now + MS * 100), Instant::min);
        }
    }

    fn send(&mut self, endpoint: &mut impl FnMut(Request) -> (Outcome, Duration)) {
        let (now, flow) = (self.now, &mut self.flow);
        let mut load = u32::try_from(self.running.len()).unwrap();
        let mut retrying = self.running.iter().map(|it| u32::from(it.is_suspect)).sum();
        let limit = load + flow.slots(load, retrying, now);
        while load < limit
            && let Some(seq) = self.ready.pop_first()
        {
            let number = self.failures[usize::try_from(seq).unwrap()] + 1;
            let attempt = Attempt { handle: Handle { seq, lease: Lease::NONE }, number };
            let is_suspect = flow.suspects.contains(attempt);
            if is_suspect && let Some(delay) = flow.suspects.delay(retrying, &flow.pace, now) {
                self.delayed.insert((now + delay, seq));
                continue;
            }
            flow.pace.started(now);
            (load, retrying) = (load + 1, retrying + u32::from(is_suspect));
            let request = Request { seq, at: now - self.start, load };
            let (outcome, took) = endpoint(request);
            self.requests.push(request);
            let ends = now + took;
            self.running.push(Running { attempt, is_suspect, started: now, ends, outcome });
        }
    }

    fn finish(&mut self, Running { attempt, started, mut outcome, .. }: Running) {
        let (seq, now, has_others) = (attempt.handle.seq, self.now, !self.running.is_empty());
        if let Some(delay) = self.flow.finished(attempt, &mut outcome, started..now, has_others) {
            self.delayed.insert((now + delay, seq));
        } else if outcome == Outcome::Delivered {
            self.delivered.push(seq);
        } else {
            assert_eq!(outcome, Outcome::Failed);
            self.failures[usize::try_from(seq).unwrap()] += 1;
            if attempt.number == MAX_ATTEMPTS {
                self.dead += 1;
            } else {
                self.delayed.insert((now + retry_delay(attempt.number.into()), seq));
            }
        }
    }
}

/// Returns an endpoint that accepts all but the first `count` messages.
fn bad_first(count: u64, outcome: &Outcome) -> impl Fn(Request) -> (Outcome, Duration) {
    move |it| if it.seq < count { (outcome.clone(), MS) } else { OK }
}

#[test]
fn slow_messages_do_not_block_a_webhook_after_an_outage() {
    let refused = Outcome::NotConnected(DialError::Unreachable(String::new()));
    each_seed(|| {
        for outcome in [refused.clone(), Outcome::Failed, Outcome::Throttled(None)] {
            let mut world = World::new(8, 5000);
            world.run(MINUTE, |_| (outcome.clone(), MS));
            let mut slow = 0..3;
            world.run(TIMEOUT / 2, |_| slow.next().map_or(OK, |_| (Outcome::Failed, TIMEOUT)));
            assert!(world.delivered.len() >= 100, "{outcome:?}: {}", world.delivered.len());
        }
    });
}

#[test]
fn an_overloaded_endpoint_gets_less_load() {
    each_seed(|| {
        for (capacity, failure_time) in [(0, TIMEOUT), (1, TIMEOUT), (4, TIMEOUT), (4, MS)] {
            let mut world = World::new(32, 5000);
            world.run(MINUTE * 20, |it| {
                let is_over = it.load > capacity;
                if is_over { (Outcome::Failed, failure_time) } else { (OK.0, SECOND * 5) }
            });
            let late = world.requests.iter().filter(|it| it.at > MINUTE * 5);
            let peak = late.map(|it| it.load).max().unwrap();
            assert!(peak <= 2 * capacity + 4, "{peak} for {capacity}, {failure_time:?}");
            assert!(world.delivered.len() >= 10 * capacity as usize, "{capacity}");
        }
    });
}

#[test]
fn messages_that_are_always_throttled_let_the_others_pass_and_then_use_attempts() {
    each_seed(|| {
        for (concurrency, wait) in [(8, None), (1, None), (8, Some(SECOND))] {
            let (mut world, outcome) = (World::new(concurrency, 130), Outcome::Throttled(wait));
            world.run(SECOND * 10, bad_first(30, &outcome));
            assert_eq!(world.delivered.len(), 100, "{concurrency}, {wait:?}");
            world.run(MINUTE, bad_first(30, &outcome));
            assert_eq!(world.dead, 30, "{concurrency}, {wait:?}");
        }
    });
}

#[test]
fn an_endpoint_that_limits_everything_gets_its_waits_and_costs_no_attempt() {
    each_seed(|| {
        for (messages, wait) in [(1, None), (200, None), (200, Some(SECOND * 5))] {
            let mut world = World::new(32, messages + 10);
            world.run(
                MINUTE * 20,
                |it| {
                    if it.seq < 10 { OK } else { (Outcome::Throttled(wait), MS) }
                },
            );
            assert_eq!(world.attempts_used(), 0, "{messages}, {wait:?}");
            let late: Vec<_> = world.requests.iter().filter(|it| it.at > MINUTE).collect();
            assert!(late.len() > 1 && late.iter().all(|it| it.load <= 8));
            for pair in late.windows(2) {
                let gap = pair[1].at.saturating_sub(pair[0].at);
                assert!(gap <= MS || gap >= wait.unwrap_or(MS * 250), "{gap:?}, {wait:?}");
            }
            world.run(MINUTE, |_| OK);
            assert_eq!(world.delivered.len(), messages + 10);
        }
    });
}

#[test]
fn a_quota_costs_no_attempt_and_starves_no_message() {
    each_seed(|| {
        for (quota, period_s, wait) in [(1, 1, None), (20, 10, None), (20, 10, Some(SECOND))] {
            let (mut world, mut used) = (World::new(8, 3000), (0, 0));
            world.run(MINUTE * 5, |it| {
                let period = it.at.as_secs() / period_s;
                used = (period, if used.0 == period { used.1 + 1 } else { 1 });
                if used.1 <= quota { OK } else { (Outcome::Throttled(wait), MS) }
            });
            assert_eq!(world.attempts_used(), 0, "{quota}, {wait:?}");
            assert!(world.delivered.len() as u64 >= quota * 150 / period_s, "{quota}, {wait:?}");
            assert!((0..50).all(|seq| world.delivered.contains(&seq)), "{quota}, {wait:?}");
        }
    });
}

#[test]
fn an_outage_with_error_responses_uses_few_attempts() {
    each_seed(|| {
        for (concurrency, messages) in [(1, 20), (8, 200), (64, 5000)] {
            let mut world = World::new(concurrency, messages);
            world.run(MINUTE, |_| (Outcome::Failed, MS));
            assert!(world.attempts_used() <= 15, "{} of {messages}", world.attempts_used());
            let late = world.requests.iter().filter(|it| it.at > SECOND * 50).count();
            assert!(late <= 500, "{late} requests in 10 s");
            world.run(MINUTE * 2, |_| OK);
            assert_eq!(world.delivered.len() + world.dead, messages);
            assert!(world.dead <= 1, "{} of {messages}", world.dead);
        }
    });
}

#[test]
fn failing_messages_that_resemble_an_outage_let_the_others_pass_and_are_dead_lettered() {
    each_seed(|| {
        for concurrency in [1, 8] {
            let mut world = World::new(concurrency, 400);
            world.run(SECOND * 10, bad_first(300, &Outcome::Failed));
            assert_eq!(world.delivered.len(), 100);
            let mut world = World::new(concurrency, 12);
            world.run(MINUTE * 6, |_| (Outcome::Failed, MS));
            assert_eq!(world.dead, 12);
        }
    });
}

#[test]
fn a_resume_gets_past_messages_that_are_gone_unless_all_are() {
    each_seed(|| {
        for (concurrency, bad, took) in [(8, 32, MS), (8, 1000, MS * 100), (1, 40, SECOND * 2)] {
            for good in [0, 20] {
                let mut world = World::new(concurrency, bad + good);
                world.flow.suspects.resumed();
                world.run(MINUTE * 10, |it| {
                    (if it.seq < bad as u64 { Outcome::Gone } else { Outcome::Delivered }, took)
                });
                let result = (world.flow.is_gone, world.delivered.len());
                assert_eq!(result, (good == 0, good), "{concurrency}, {bad}");
                assert!(good > 0 || world.attempts_used() == 0);
            }
        }
    });
}
