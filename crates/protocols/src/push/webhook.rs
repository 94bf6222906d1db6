//! Consumes a queue and sends its messages to an endpoint.
//!
//! One task drives the session and all requests of a webhook, so the responses that arrive together
//! are acknowledged together. The session's prefetch limit follows the number of requests that may
//! run. A message that cannot be sent therefore stays in the queue, and not in this task.

use super::connection::Connection;
use super::dialer::NO_SOCKET;
use super::endpoint::Endpoint;
use super::flow::Flow;
use super::inbox::{Attempt, Delivery, Inbox};
use super::outcome::{Outcome, Reply};
use super::pace::retry_delay;
use super::pool::Pool;
use super::target::Target;
use super::task::{Plan, Problem, RETRY_EVERY, Task};
use crate::clock;
use crate::net::descriptors::Descriptor;
use courant::limits::{CREDIT_MAX, VISIBILITY_MS_MAX};
use courant::push::{PushState, TIMEOUT_MS_MAX};
use courant::{Broker, Refusal, Selector, Session, SubscribeOptions, Subscribed, Tag, Verdict};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const TAG: Tag = 0;
/// Every request has a timeout, and the session ends with its task, so a lease never has to expire.
const LEASE_MS: u64 = VISIBILITY_MS_MAX;
const _: () = assert!(LEASE_MS >= 10 * TIMEOUT_MS_MAX);
/// How often a webhook with messages or connections checks them, if nothing else happens.
const TICK: Duration = Duration::from_millis(100);
/// The time that running requests get when their subscription restarts with another definition.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(1);
/// The wait after a 410 response if the subscription could not be paused.
const GONE_WAIT: Duration = Duration::from_secs(10);
const GONE: &str = "the endpoint responded with 410 Gone";
/// The maximum number of messages that are remembered as needing a new connection.
const STALE_MAX: usize = 4096;

/// Delivers the messages of a webhook until the task is stopped.
pub(super) async fn run(mut task: Task) {
    let mut was_paused = task.plan.push.paused;
    while let Some(target) = task.ready().await {
        let mut webhook = match Webhook::subscribe(&task.broker, &task.plan, &target).await {
            Ok(webhook) => webhook,
            Err(refusal) => {
                task.reporter.problem(Problem::of(refusal, &task.broker, &task.plan.push));
                task.sleep(RETRY_EVERY).await;
                continue;
            }
        };
        if was_paused {
            webhook.flow.suspects.resumed();
        }
        task.reporter.active();
        webhook.deliver(&mut task, &target).await;
        webhook.unsubscribe();
        let mut wait = TICK;
        was_paused = webhook.flow.is_gone || task.plan.push.paused;
        if webhook.flow.is_gone {
            // The pause arrives as a new plan, which ends the wait.
            wait = RETRY_EVERY;
            if let Err(refusal) = task.broker.pause_push(&webhook.endpoint.push, GONE).await {
                wait = GONE_WAIT;
                let text = format!("{GONE}, but pausing failed: {}", refusal.summary());
                task.reporter.problem(Problem(PushState::Unreachable, text));
            }
        }
        let plan = task.plan.clone();
        webhook.finish(&mut task).await;
        let is_unchanged = plan.push == webhook.endpoint.push && task.plan.is_like(&plan);
        drop(webhook);
        task.reporter.status.set_load(0, 0);
        if is_unchanged {
            task.sleep(wait).await;
        }
    }
}

/// A request that has ended.
struct Finished {
    attempt: Attempt,
    is_suspect: bool,
    started: Instant,
    /// The version of the definition under which it was sent.
    endpoint: Arc<Endpoint>,
    reply: Reply,
    connection: Option<(Connection, Descriptor)>,
}

/// A subscription to the queue, with its requests.
struct Webhook {
    /// This is dropped before the session, so that no request outlives its lease.
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    session: Session,
    inbox: Inbox,
    endpoint: Arc<Endpoint>,
    flow: Flow,
    /// The number of running requests whose messages are suspects.
    retrying: u32,
    /// The prefetch limit that the session has.
    credit: u32,
    waiting: VecDeque<Delivery>,
    pool: Pool,
    acks: Vec<(Selector, Verdict)>,
    /// All other verdicts, with their reasons.
    returns: Vec<(Selector, Verdict, String)>,
    results: Vec<Result<u32, Refusal>>,
    /// The sequence numbers of the messages whose reused connection closed without a response.
    stale: HashSet<u64>,
}

impl Webhook {
    async fn subscribe(broker: &Broker, plan: &Plan, target: &Target) -> Result<Self, Refusal> {
        let (push, inbox) = (&plan.push, Inbox::default());
        inbox.push.send_replace(Arc::new(push.clone()));
        let mut session = broker.attach_push(push, inbox.outlet(Broker::push_client(push)))?;
        session.set_credit(Some(0), None);
        let options = SubscribeOptions {
            credit: CREDIT_MAX,
            visibility_ms: Some(LEASE_MS),
            ..SubscribeOptions::default()
        };
        // Unlike `Queue`, this lets an auto-delete queue survive a pause or a new definition.
        let queue = Subscribed::Claim(push.queue.as_deref().unwrap_or_default());
        session.subscribe(queue, TAG, options).await?;
        Ok(Self {
            running: FuturesUnordered::new(),
            session,
            inbox,
            endpoint: Arc::new(Endpoint::new(push, target, &plan.settings.dialer)),
            flow: Flow::new(push.concurrency, push.rate, clock::now()),
            retrying: 0,
            credit: 0,
            waiting: VecDeque::new(),
            pool: Pool::new(&push.namespace),
            acks: Vec::new(),
            returns: Vec::new(),
            results: Vec::new(),
            stale: HashSet::new(),
        })
    }

    /// Sends messages until the subscription ends, or a change requires another session.
    async fn deliver(&mut self, task: &mut Task, target: &Target) {
        let mut tick_at = clock::ahead(TICK);
        let mut timer = pin!(sleep_until(tick_at));
        while self.inbox.take(&mut self.waiting) && !self.flow.is_gone {
            let (now, was_starved) = (clock::now(), self.pool.is_starved);
            if now >= tick_at {
                tick_at = now + TICK;
                self.pool.tick(now);
            }
            self.advance(task, now);
            match (was_starved, self.pool.is_starved) {
                (false, true) => {
                    task.reporter.problem(Problem(PushState::Starting, NO_SOCKET.to_owned()));
                }
                (true, false) if !self.flow.pace.is_blocked(now) => task.reporter.active(),
                _ => {}
            }
            let is_busy = !self.running.is_empty()
                || !self.pool.idle.is_empty()
                || self.pool.is_starved
                || self.session.outbox().pressure() > 0;
            let wake_at =
                is_busy.then_some(tick_at).into_iter().chain(self.flow.pace.wake_at(now)).min();
            if let Some(wake_at) = wake_at.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(wake_at);
            }
            tokio::select! {
                biased;
                () = task.changed() => if !self.update(task, target) { return },
                Some(finished) = self.running.next() => self.collect(task, finished),
                () = self.inbox.news() => {}
                () = timer.as_mut(), if wake_at.is_some() => {}
            }
        }
    }

    /// Applies a new plan. Returns false if this session cannot continue under it.
    fn update(&mut self, task: &mut Task, target: &Target) -> bool {
        let (old, Plan { push, settings }) = (&self.endpoint.push, &task.plan);
        let is_same = (&old.queue, &old.url, &old.owner, &old.client_id)
            == (&push.queue, &push.url, &push.owner, &push.client_id);
        if !is_same || !task.is_wanted() || task.check().is_err() {
            return false;
        }
        if old != push || !Arc::ptr_eq(&self.endpoint.dialer, &settings.dialer) {
            self.endpoint = Arc::new(Endpoint::new(push, target, &settings.dialer));
            self.flow = Flow::new(push.concurrency, push.rate, clock::now());
            self.inbox.push.send_replace(Arc::new(push.clone()));
            // New connections are checked against the new allowlist.
            self.pool.idle.clear();
            task.reporter.active();
        }
        true
    }

    /// Starts the permitted requests, and passes verdicts and the prefetch limit to the broker.
    fn advance(&mut self, task: &Task, now: Instant) {
        let paced = self.flow.slots(self.running_count(), self.retrying, now);
        let mut slots = paced.min(self.pool.capacity());
        if slots > 0 && !self.waiting.is_empty() {
            let now_ms = task.broker.wall_clock_ms();
            while slots > 0
                && let Some(delivery) = self.waiting.pop_front()
            {
                slots -= u32::from(self.start(delivery, now, now_ms));
            }
        }
        let (running, prefetch) = (self.running_count(), self.flow.pace.prefetch(now));
        if prefetch == 0 {
            self.return_waiting();
        }
        let credit = running + slots + prefetch;
        // A lower limit must be in place before verdicts free their slots.
        if std::mem::replace(&mut self.credit, credit) != credit {
            self.session.set_credit(Some(credit), None);
        }
        // While enough messages wait, acks accumulate, so that the next ones are read in one batch.
        if self.waiting.len() <= prefetch as usize / 2 || !self.returns.is_empty() {
            self.settle();
        }
        let outbox = self.session.outbox();
        if outbox.pressure() > 0 {
            // This updates the outbox's count of buffered bytes, which may resume deliveries.
            outbox.flush();
        }
        task.reporter.status.set_load(running, self.flow.pace.window());
    }

    fn running_count(&self) -> u32 {
        u32::try_from(self.running.len()).unwrap_or(u32::MAX)
    }

    /// Starts a request, or else returns the message to the queue and returns false.
    fn start(&mut self, delivery: Delivery, started: Instant, now_ms: u64) -> bool {
        let (attempt, endpoint) = (delivery.attempt, Arc::clone(&self.endpoint));
        let Flow { pace, suspects, .. } = &mut self.flow;
        let is_suspect = suspects.contains(attempt);
        if is_suspect && let Some(delay) = suspects.delay(self.retrying, pace, started) {
            self.snooze(attempt, delay);
            return false;
        }
        let Some((pooled, counted)) = self.pool.take() else {
            self.snooze(attempt, Duration::ZERO);
            return false;
        };
        // On a new connection, a second loss cannot be blamed on an idle timeout.
        let needs_new = !self.stale.is_empty() && self.stale.remove(&attempt.handle.seq);
        let pooled = pooled.filter(|_| !needs_new);
        self.flow.pace.started(started);
        self.retrying += u32::from(is_suspect);
        self.running.push(Box::pin(async move {
            let (reply, connection) =
                endpoint.post(pooled, delivery, needs_new || is_suspect, now_ms).await;
            let connection = connection.map(|it| (it, counted));
            Finished { attempt, is_suspect, started, endpoint, reply, connection }
        }));
        true
    }

    /// Handles a request that has ended, and all others that have.
    fn collect(&mut self, task: &mut Task, first: Finished) {
        let (now, now_ms) = (clock::now(), task.broker.wall_clock_ms());
        let mut next = Some(first);
        while let Some(finished) = next {
            let Finished { attempt, is_suspect, started, endpoint, mut reply, connection } =
                finished;
            self.retrying -= u32::from(is_suspect);
            let retry_after =
                if let Outcome::Throttled(wait) = reply.outcome { wait } else { None };
            let mut excused = None;
            if Arc::ptr_eq(&endpoint, &self.endpoint) {
                self.pool.idle.extend(connection.map(|(it, counted)| (it, counted, now)));
                let has_others = !self.running.is_empty();
                excused = self.flow.finished(attempt, &mut reply.outcome, started..now, has_others);
                self.report(task, &reply.outcome, now);
            }
            self.decide(attempt, &reply, excused, retry_after.map_or(0, millis));
            if reply.outcome != Outcome::Stale {
                task.reporter.status.record(reply.into_response(now_ms, now - started));
            }
            next = self.running.next().now_or_never().flatten();
        }
    }

    /// Updates the state of the subscription after a reply.
    fn report(&self, task: &mut Task, outcome: &Outcome, now: Instant) {
        match outcome {
            Outcome::NotConnected(error) => task.reporter.problem(error.clone().into()),
            Outcome::Stale => {}
            _ if !self.flow.pace.is_blocked(now) => task.reporter.active(),
            Outcome::Throttled(wait) => {
                let time = wait.map_or_default(|it| format!(" for {} s", it.as_secs()));
                let text = format!("the endpoint asked the broker to wait{time}");
                task.reporter.problem(Problem(PushState::Throttled, text));
            }
            _ => {}
        }
    }

    /// Chooses the verdict for a message. An `excused` one waits that long and uses no attempt.
    /// Any other failed one waits for at least `delay_ms_min`.
    fn decide(
        &mut self,
        attempt: Attempt,
        reply: &Reply,
        excused: Option<Duration>,
        delay_ms_min: u64,
    ) {
        let selector = Selector::One(attempt.handle);
        match reply.outcome {
            Outcome::Delivered => self.acks.push((selector, Verdict::Ack)),
            Outcome::Rejected => {
                self.returns.push((selector, Verdict::DEAD_LETTER, reply.reason()));
            }
            Outcome::Failed if excused.is_none() => {
                let delay_ms = millis(retry_delay(attempt.number.into())).max(delay_ms_min);
                let mut nack = [(selector, Verdict::NackFor(delay_ms))];
                self.session.prefer_retry_delay(&mut nack);
                if let Verdict::NackFor(ms) = &mut nack[0].1 {
                    *ms = delay_ms_min.max(*ms);
                }
                self.returns.push((selector, nack[0].1, reply.reason()));
            }
            Outcome::Failed | Outcome::Throttled(_) | Outcome::Gone | Outcome::NotConnected(_) => {
                self.snooze(attempt, excused.unwrap_or_default());
            }
            Outcome::Stale => {
                if self.stale.len() >= STALE_MAX {
                    self.stale.clear();
                }
                self.stale.insert(attempt.handle.seq);
                self.snooze(attempt, Duration::ZERO);
            }
        }
    }

    /// Returns the messages that have not been sent to the queue.
    fn return_waiting(&mut self) {
        while let Some(delivery) = self.waiting.pop_front() {
            self.snooze(delivery.attempt, Duration::ZERO);
        }
    }

    /// Returns a message to the queue without counting an attempt.
    fn snooze(&mut self, attempt: Attempt, delay: Duration) {
        let verdict = Verdict::Snooze(millis(delay));
        self.returns.push((Selector::One(attempt.handle), verdict, String::new()));
    }

    /// Passes the verdicts to the broker. One fails only if its message is gone or requeued.
    fn settle(&mut self) {
        if !self.acks.is_empty() {
            self.session.settle(&self.acks, &mut self.results);
            self.acks.clear();
        }
        if !self.returns.is_empty() {
            let returns: Vec<_> = self.returns.iter().map(|(a, b, c)| (*a, *b, &c[..])).collect();
            self.session.settle_with_reason(&returns, &mut self.results);
            self.returns.clear();
        }
        self.results.clear();
    }

    fn unsubscribe(&mut self) {
        // The broker may have ended the subscription already.
        let _ = self.session.unsubscribe(TAG);
        self.inbox.take(&mut self.waiting);
        self.return_waiting();
        self.settle();
    }

    /// Waits for the running requests. If the subscription is to continue in a new session, this
    /// waits only briefly, and the messages of the remaining requests are redelivered.
    async fn finish(&mut self, task: &mut Task) {
        let deadline = clock::ahead(HANDOVER_TIME_MAX);
        while !self.running.is_empty() {
            task.reporter.status.set_load(self.running_count(), 0);
            let is_wanted = task.is_wanted();
            tokio::select! {
                Some(finished) = self.running.next() => self.collect(task, finished),
                () = task.changed() => {}
                () = sleep_until(deadline), if is_wanted => break,
            }
            self.unsubscribe();
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
