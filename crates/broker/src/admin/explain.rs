//! Explains why messages are not delivered. It examines a queue or a message and
//! returns findings, each with a suggested command.

use crate::admin::connections::{Listening, SubscriptionReport};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Operation;
use courant_engine::internal::role::{QueueRole, results_queue};
use courant_engine::{
    BindTo, Cause, DeadLetters, ListedQueue, MessageId, MessageState, Overflow, QueueCounts,
    Refusal, Seen, dead_letter_queue,
};
use serde::{Deserialize, Serialize};

/// The most messages or consumers that are examined.
pub(super) const LOOKED_AT_MAX: usize = 100;
/// The most clients that one finding names.
const NAMED_MAX: usize = 3;

/// One finding of an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A human-readable description.
    pub sentence: String,
    /// A command that fixes the problem or shows more detail, or empty if there is none.
    pub command: String,
}

impl Finding {
    pub(super) fn new(sentence: impl Into<String>, command: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), command: command.into() }
    }
}

/// Returns `kind:name` as a shell argument, with the namespace unless that is the default.
fn typed(kind: &str, name: &str, namespace: &str) -> String {
    let argument = quoted(&format!("{kind}:{name}"));
    if namespace == "/" {
        argument
    } else {
        format!("{argument} --namespace={}", quoted(namespace))
    }
}

/// Quotes a name for a shell, with the percent escapes that the CLI reads.
pub(super) fn quoted(name: &str) -> String {
    if name.chars().all(|c| c.is_alphanumeric() || "-_./:".contains(c)) {
        return name.to_owned();
    }
    format!("'{}'", name.replace('%', "%25").replace('\'', "%27"))
}

/// Formats a count with the singular or plural noun.
pub(super) fn plural(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Formats a duration in a unit that suits it.
pub(super) fn duration(ms: u64) -> String {
    let seconds = ms.div_ceil(1000);
    match seconds {
        0..=119 => plural(seconds, "second", "seconds"),
        120..=7199 => format!("{} minutes", (seconds + 30) / 60),
        7200..=172_799 => format!("{} hours", (seconds + 1800) / 3600),
        _ => format!("{} days", (seconds + 43_200) / 86_400),
    }
}

impl Session {
    /// Describes the state of a queue and anything that blocks its messages, consumers or
    /// publishers.
    pub async fn explain_queue(&mut self, name: &str) -> Result<Vec<Finding>, Refusal> {
        self.router.call(ExplainQueue { name }).await?
    }

    /// Describes the state of a message in a queue. Fails if the queue does not contain it.
    pub async fn explain_message(
        &mut self,
        queue: &str,
        id: MessageId,
    ) -> Result<Vec<Finding>, Refusal> {
        self.router.call(ExplainMessage { queue, id }).await?
    }
}

impl ShardSession {
    /// Returns the arguments that name a resource of this session's namespace in a command.
    pub(super) fn typed(&self, kind: &str, name: &str) -> String {
        let owner = self.shard.lock().engine.owner_of(self.id);
        typed(kind, name, owner.as_ref().map_or("/", |(_, namespace)| namespace.as_str()))
    }

    /// Returns a command or a text that reveals a queue's messages, if the user may read them.
    pub(super) fn if_readable(&self, queue: &str, command: String) -> String {
        let found = self.shard.lock().engine.queue_of(self.id, Operation::Consume, queue);
        if found == Err(Refusal::NotAllowed) { String::new() } else { command }
    }

    /// Returns a finding if the queue is full.
    pub(crate) fn explain_full(&self, name: &str, queue: &ListedQueue) -> Option<Finding> {
        let place = self.typed("queue", name);
        let state = self.shard.lock();
        let id = state.engine.queue_of(self.id, Operation::Inspect, name);
        let is_out_of_memory = id.is_ok_and(|id| state.transient.full.contains(&id));
        let is_full_of_dead_letters = id.is_ok_and(|id| state.engine.is_full_of_dead_letters(id));
        drop(state);
        if is_full_of_dead_letters {
            let sentence = format!(
                "Queue {name} accepts no messages, because its dead letters wait for a full \
                 destination and have reached the operator policy's limit. Redrive or purge them."
            );
            let command = self.if_readable(name, format!("courant dlq ls {place}"));
            return Some(Finding::new(sentence, command));
        }
        if is_out_of_memory {
            let sentence = format!(
                "Queue {name} is not durable and has used up its share of memory, so its \
                 publishers are blocked."
            );
            let command = self.if_readable(name, format!("courant peek {place}"));
            return Some(Finding::new(sentence, command));
        }
        let mut finding = full(name, &place, queue)?;
        // The lower limit applies, so raising the queue's own would not help. An AMQP client could
        // not declare the queue again with its old limit.
        if queue.policies.follows_rabbitmq()
            || ["max_length", "max_bytes"].iter().any(|it| self.source_of(name, it).is_some())
        {
            finding.command = format!("courant show {place}");
        }
        Some(finding)
    }

    /// Like [`Session::queue`], with the settings that are in effect.
    pub(crate) fn effective_queue(&self, name: &str) -> Result<ListedQueue, Refusal> {
        let (queue, policies) = (self.queue(name)?, self.applied_policies(name)?.settings);
        Ok(ListedQueue { options: policies.options, policies, ..queue })
    }

    /// Returns the name of the policy from which a queue has a setting.
    pub(crate) fn source_of(&self, queue: &str, setting: &str) -> Option<String> {
        Some(self.applied_policies(queue).ok()?.sources.get(setting)?.name.clone())
    }

    /// Returns true if a queue of this shard holds the stored results of jobs.
    pub(crate) fn stores_results(&self, name: &str) -> bool {
        let sample = || self.shard.lock().engine.sample_queue(self.id, name);
        QueueRole::of_name(name) == QueueRole::Results
            && sample().is_ok_and(|it| it.role == QueueRole::Results)
    }

    /// Returns a finding if the queue for a queue's results is full.
    fn explain_results(&self, name: &str) -> Option<Finding> {
        let results = Some(results_queue(name)).filter(|it| self.stores_results(it))?;
        let queue = self.effective_queue(&results).ok()?;
        let full = self.explain_full(&results, &queue)?;
        let sentence = format!("Jobs cannot store their results. {}", full.sentence);
        (queue.policies.overflow != Overflow::DropOldest)
            .then(|| Finding::new(sentence, full.command))
    }

    /// Names the consumers that hold a queue's unacked messages.
    fn explain_unacked(&self, name: &str, count: u64) -> Option<Finding> {
        let of = Some(BindTo::Queue(name));
        let (mut holders, next) = self.subscriptions(of, None, LOOKED_AT_MAX).ok()?;
        holders.retain(|it| matches!(&it.listening, Listening::Queue(queue) if queue.open > 0));
        let mut names: Vec<_> = holders.iter().take(NAMED_MAX).map(client_name).collect();
        if holders.len() > NAMED_MAX || next.is_some() {
            names.push("other consumers".to_owned());
        }
        let messages = if count == 1 { "The unacked message is" } else { "Unacked messages are" };
        if names.is_empty() {
            let sentence = format!("{messages} held by a client that is not subscribed.");
            return Some(Finding::new(sentence, ""));
        }
        let command = format!("courant ls consumers {}", self.typed("queue", name));
        Some(Finding::new(format!("{messages} held by {}.", names.join(", ")), command))
    }

    /// Returns the reason why the queue delivers nothing, if there is one.
    pub(crate) async fn explain_deliveries(
        &mut self,
        name: &str,
        queue: &ListedQueue,
    ) -> Option<Finding> {
        let (counts, place) = (&queue.counts, self.typed("queue", name));
        let states = self.if_readable(name, format!("courant peek {place} --verbose"));
        if let Some(finding) = self.explain_stop(name, queue) {
            return Some(finding);
        }
        if counts.ready == 0 && counts.delayed > 0 {
            let now_ms = self.now_ms();
            let waiting = self.look(name).await;
            let times = waiting.iter().filter_map(|message| match message.state {
                MessageState::Delayed(due_ms) => Some(due_ms.saturating_sub(now_ms)),
                _ => None,
            });
            // The time is unknown if the user may not browse the queue.
            let next = times.min().map(|ms| format!(" The next one is due in {}.", duration(ms)));
            let all = if counts.leased > 0 { "All other" } else { "All" };
            let sentence = format!("{all} messages are delayed.{}", next.unwrap_or_default());
            return Some(Finding::new(sentence, states));
        }
        let sampled = self.current_row(name).ok()?.queue;
        if counts.ready == 0 || counts.subscriptions == 0 && sampled.is_polled {
            return None;
        }
        if sampled.role == QueueRole::Results {
            let sentence = "The messages are stored results of jobs, which need no consumer.";
            return Some(Finding::new(sentence, ""));
        }
        if counts.subscriptions == 0 && sampled.waits_by_design {
            let sentence =
                "The queue has no consumers. Its messages are dead-lettered when they expire.";
            return Some(Finding::new(sentence, ""));
        }
        if counts.subscriptions == 0 {
            let sentence = "No messages are delivered because the queue has no consumers.";
            let command = self.if_readable(name, format!("courant peek {place}"));
            return Some(Finding::new(sentence, command));
        }
        let (consumers, _) =
            self.subscriptions(Some(BindTo::Queue(name)), None, LOOKED_AT_MAX).ok()?;
        let sentence = if consumers.iter().all(SubscriptionReport::is_busy) {
            "All consumers have reached their prefetch limit. They are either still processing \
             their messages or not acknowledging them."
        } else if queue.policies.single_active && consumers.iter().any(SubscriptionReport::is_busy)
        {
            "The single active consumer has reached its prefetch limit. A standby gets messages \
             only after that consumer disconnects."
        } else if consumers.iter().all(|consumer| consumer.is_stalled) {
            "The consumers are not reading from their connections."
        } else if let Some(sentence) = self.explain_memory_limit(name, &consumers) {
            return Some(Finding::new(sentence, states));
        } else {
            let waiting = self.look(name).await;
            let has_ready = waiting.iter().any(|message| message.state == MessageState::Ready);
            let mut sentence =
                format!("The next messages are blocked. Each is {}.", held_up(queue));
            if self.shard.lock().engine.has_canceled_key_holder(sampled.id) {
                sentence.push_str(" A consumer still holds a canceled one, and has not responded.");
            }
            return (!has_ready && !waiting.is_empty()).then(|| Finding::new(sentence, states));
        };
        Some(Finding::new(sentence, format!("courant ls consumers {place}")))
    }

    /// Returns a finding if the queue is paused or is being purged.
    fn explain_stop(&self, name: &str, queue: &ListedQueue) -> Option<Finding> {
        let place = self.typed("queue", name);
        if let Some(policy) = self.source_of(name, "paused").filter(|_| queue.policies.paused) {
            let sentence = format!(
                "No messages are delivered because the policy {policy:?} pauses the queue."
            );
            return Some(Finding::new(sentence, format!("courant show {place}")));
        }
        if queue.policies.paused {
            let sentence = "No messages are delivered because the queue is paused.";
            return Some(Finding::new(sentence, format!("courant resume {place}")));
        }
        let engine = &self.shard.lock().engine;
        let id = engine.sample_queue(self.id, name).ok()?.id;
        let sentence = "No messages are delivered until the purge of the queue has ended.";
        engine.is_purging(id).then(|| Finding::new(sentence, format!("courant show {place}")))
    }

    /// Returns a sentence if the queue has no memory for another delivery or ordering key.
    fn explain_memory_limit(&self, name: &str, consumers: &[SubscriptionReport]) -> Option<String> {
        let engine = &self.shard.lock().engine;
        let id = engine.sample_queue(self.id, name).ok()?.id;
        let is_limited = |consumer: &SubscriptionReport| match &consumer.listening {
            Listening::Queue(it) => !consumer.is_busy() && engine.is_at_lease_limit(id, it.open),
            Listening::Live(..) => false,
        };
        if consumers.iter().any(is_limited) {
            let sentence = "Consumers get fewer messages than their prefetch allows, because the \
                broker has no memory for more unacked ones. Lower the prefetch of those that hold \
                many, or raise limits.memory_max_bytes.";
            return Some(sentence.to_owned());
        }
        let keys = engine.keys_at_limit(id)?;
        Some(format!(
            "Deliveries wait because {keys} ordering keys have a message that is unacked or waits \
             for a retry, and there is no memory for more keys. Fix the failing consumers, or \
             raise limits.memory_max_bytes."
        ))
    }

    /// Describes the dead letters that are still in their queue.
    fn explain_unmoved(&self, place: &str, count: u64) -> Finding {
        let letters = plural(count, "dead letter", "dead letters");
        let (reason, command) = if self.shard.is_disk_short() {
            let reason = "They cannot move while the disk is full. Free some disk space. To \
                discard them instead, set the queue's dead-letter to none.";
            (reason, "courant health".to_owned())
        } else {
            let reason = "They move in the background, and wait while their destination is full.";
            (reason, format!("courant show {place}"))
        };
        let held = format!("The queue still holds {letters}, which its counts do not include.");
        Finding::new(format!("{held} {reason}"), command)
    }

    /// Describes the messages that a queue has dead-lettered, and those that it has discarded.
    fn explain_dead(&self, name: &str, to: DeadLetters<'_>) -> Result<Vec<Finding>, Refusal> {
        let (place, mut all) = (self.typed("queue", name), Vec::new());
        let sampled = self.current_row(name)?.queue;
        let (left, discarded) = (sampled.counts.left, sampled.failures.discarded);
        let causes = [Cause::MaxAttempts, Cause::Rejected, Cause::Expired, Cause::Overflow];
        let unmoved = self.shard.lock().engine.unmoved_dead_letters(sampled.id);
        let dead = causes.map(|it| left.of(it)).iter().sum::<u64>();
        let dead = dead.saturating_sub(discarded + unmoved);
        all.extend((unmoved > 0).then(|| self.explain_unmoved(&place, unmoved)));
        let since_start = |verb, count| {
            let messages = plural(count, "message", "messages");
            format!("Since the broker started, the queue has {verb} {messages}")
        };
        if discarded > 0 {
            let sentence = since_start("discarded", discarded) + " without an ack.";
            all.push(Finding::new(sentence, format!("courant show {place}")));
        }
        let kept = self.inspect(&dead_letter_queue(name)).map_or(0, |it| it.ready);
        let sentence = if dead > 0 && to != DeadLetters::None {
            since_start("dead-lettered", dead) + "."
        } else {
            let kept = plural(kept, "failed message", "failed messages");
            format!("Its dead-letter queue holds {kept}.")
        };
        let is_routed = kept == 0 && matches!(to, DeadLetters::To(it) if !it.starts_with("queue:"));
        let verb = if is_routed { "show" } else { "dlq ls" };
        let command = self.if_readable(name, format!("courant {verb} {place}"));
        all.extend((dead + kept > 0).then(|| Finding::new(sentence, command)));
        Ok(all)
    }

    /// Returns the first messages of a queue, or none if this session may not browse it.
    pub(super) async fn look(&mut self, queue: &str) -> Vec<Seen> {
        let part = self.see(queue, (0, LOOKED_AT_MAX), false).await;
        part.map_or_default(|it| it.messages)
    }

    pub(super) fn explain_alarms(&self) -> Option<Finding> {
        if let Some(problem) = self.shard.store.problem() {
            let problem = problem.trim_end_matches('.');
            let sentence = format!("No messages are confirmed, and publishers wait: {problem}.");
            return Some(Finding::new(sentence, "courant health"));
        }
        let Some(refusal) = self.shard.alarms.refusal() else {
            let sentence = format!("The broker is not ready: {}.", self.shard.progress_problem()?);
            return Some(Finding::new(sentence, "courant health"));
        };
        let (summary, problem) = (refusal.summary(), self.shard.memory_problem());
        let sentence = format!("An alarm is raised: {summary}. The broker reports that {problem}.");
        Some(Finding::new(sentence, "courant stats"))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ExplainQueue<'a> {
    name: &'a str,
}

impl Call for ExplainQueue<'_> {
    const NAME: &'static str = "explain_queue_at";
    type Reply = Result<Vec<Finding>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name } = self;
        let queue = match session.effective_queue(name) {
            Err(Refusal::NoSuchQueue) => {
                let mut notes = session.explain_pushes(name).await;
                notes.extend(session.component_notes(name).await.unwrap_or_default());
                return if notes.is_empty() { Err(Refusal::NoSuchQueue) } else { Ok(notes) };
            }
            found => found?,
        };
        let QueueCounts { ready, delayed, leased, subscriptions, .. } = queue.counts;
        let messages = plural(ready, "ready message", "ready messages");
        let consumers = plural(subscriptions.into(), "consumer", "consumers");
        let sentence = format!(
            "The queue has {messages}, {delayed} delayed, {leased} unacked, and {consumers}."
        );
        let mut findings = Vec::from_iter(session.explain_alarms());
        findings.extend(session.explain_troubles(name).await?);
        findings.push(Finding::new(sentence, ""));
        findings.extend(session.explain_unbound(&session.current_row(name)?));
        findings.extend(session.explain_results(name));
        findings.extend(session.explain_pushes(name).await);
        if leased > 0 {
            findings.extend(session.explain_unacked(name, leased));
        }
        findings.extend(session.explain_deliveries(name, &queue).await);
        findings.extend(session.explain_dead(name, queue.policies.dead_letters())?);
        findings.extend(session.explain_full(name, &queue));
        findings.extend(explain_retained(&queue.counts));
        findings.extend(session.explain_components(name).await);
        // The troubles can include some of the later findings.
        let mut seen = Vec::<String>::new();
        findings.retain(|Finding { sentence, .. }| {
            let is_new = !seen.iter().any(|it| it.starts_with(sentence));
            seen.push(sentence.clone());
            is_new
        });
        Ok(findings)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ExplainMessage<'a> {
    queue: &'a str,
    id: MessageId,
}

impl Call for ExplainMessage<'_> {
    const NAME: &'static str = "explain_message_at";
    type Reply = Result<Vec<Finding>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, id } = self;
        let (found, _) = session.browse_more(queue, id.seq.saturating_sub(1), 1, true).await?;
        let place = session.typed("queue", queue);
        let message = found.into_iter().find(|message| message.id == id);
        let message = message.ok_or(Refusal::NoSuchMessage)?;
        let mut findings: Vec<_> = published_by(message.publisher()).into_iter().collect();
        if message.deliveries > 0 {
            let times = plural(message.deliveries.into(), "time", "times");
            let failed = plural(message.failed.into(), "failed attempt", "failed attempts");
            let mut sentence = format!("The message was delivered {times}, with {failed}.");
            if !message.reason.is_empty() {
                sentence.push_str(" Last failure reason: ");
                sentence.push_str(&message.reason);
            }
            findings.push(Finding::new(sentence, ""));
        }
        findings.push(match message.state {
            MessageState::Delayed(due_ms) => {
                let time = duration(due_ms.saturating_sub(session.now().wall().0));
                Finding::new(format!("The message is delayed. It is due in {time}."), "")
            }
            MessageState::Blocked => {
                let sentence =
                    format!("The message is {}.", held_up(&session.effective_queue(queue)?));
                Finding::new(sentence, format!("courant peek {place} --verbose"))
            }
            MessageState::Retained => {
                Finding::new("The message was acknowledged, and the queue retains it.", "")
            }
            MessageState::Delivered(channel) => {
                let of = Some(BindTo::Queue(queue));
                let consumers = session.subscriptions(of, None, LOOKED_AT_MAX)?.0;
                let connection = session.shard.lock().engine.connection_of(channel);
                let mut holder = consumers.iter().filter(|it| it.session == connection);
                let client = holder.next().map_or_else(|| "a client".to_owned(), client_name);
                Finding::new(
                    format!("The message was delivered to {client} and is still unacked."),
                    format!("courant ls consumers {place}"),
                )
            }
            MessageState::Leaving => Finding::new(
                "The message is about to leave the queue. Either it was acknowledged or rejected, \
                 or it is waiting for capacity at its dead-letter destination.",
                format!("courant dlq ls {place}"),
            ),
            _ => {
                findings.push(Finding::new("The message is ready for delivery.", ""));
                findings.extend(ExplainQueue { name: queue }.run(session).await?);
                return Ok(findings);
            }
        });
        Ok(findings)
    }
}

impl SubscriptionReport {
    /// Returns true if the subscription has reached its prefetch limit.
    fn is_busy(&self) -> bool {
        let Listening::Queue(queue) = &self.listening else { return false };
        queue.open >= queue.credit || queue.credit_bytes.is_some_and(|max| queue.open_bytes >= max)
    }
}

/// Names the client of a subscription.
fn client_name(consumer: &SubscriptionReport) -> String {
    let protocol = consumer.door;
    match &*consumer.client_id {
        "" => format!("an unnamed client ({protocol})"),
        id => format!("client {id:?} ({protocol})"),
    }
}

/// Describes why otherwise ready messages are blocked by their keys.
pub(super) fn held_up(queue: &ListedQueue) -> &'static str {
    if queue.policies.fair_share {
        "waiting because its key has reached the key_concurrency or key_rate limit"
    } else {
        "waiting for an earlier message with the same ordering key to be acknowledged"
    }
}

/// Returns a finding about a queue's retained messages.
fn explain_retained(counts: &QueueCounts) -> Option<Finding> {
    let QueueCounts { retained, retained_bytes, .. } = *counts;
    let messages = plural(retained, "acknowledged message", "acknowledged messages");
    let bytes = plural(retained_bytes, "byte", "bytes");
    let sentence = || format!("The queue retains {messages} ({bytes}) for replay.");
    (retained > 0).then(|| Finding::new(sentence(), ""))
}

/// Returns a finding that names the publisher, if it is known.
fn published_by((user, client_id): (&str, &str)) -> Option<Finding> {
    let names = [("user", user), ("client", client_id)].into_iter();
    let names = names.filter(|(_, name)| !name.is_empty());
    let names: Vec<_> = names.map(|(kind, name)| format!("{kind} {name}")).collect();
    let sentence = || format!("The message was published by {}.", names.join(", "));
    (!names.is_empty()).then(|| Finding::new(sentence(), ""))
}

/// Returns a finding if a queue has reached its length or size limit.
fn full(name: &str, place: &str, queue: &ListedQueue) -> Option<Finding> {
    let (counts, policies) = (&queue.counts, &queue.policies);
    let others = if policies.follows_rabbitmq() { 0 } else { counts.delayed + counts.leased };
    let count = counts.ready + others;
    let (policy, held, most) = match (policies.max_length, policies.max_bytes) {
        (Some(most), _) if count >= most => ("max-length", count, most),
        (_, Some(most)) if counts.bytes >= most => ("max-bytes", counts.bytes, most),
        _ => return None,
    };
    let then = match policies.overflow {
        Overflow::Block => "Publishers are blocked",
        Overflow::DropOldest => "Each new message displaces the oldest one",
        Overflow::Reject => "New messages are rejected",
    };
    let sentence = format!("Queue {name} is full ({held} of {most}, set by {policy}). {then}.");
    let command = format!("courant set {place} {policy}={}", most.saturating_mul(2));
    Some(Finding::new(sentence, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_names_in_commands() {
        assert_eq!(typed("queue", "orders/dead", "/"), "queue:orders/dead");
        assert_eq!(typed("queue", "a b", "/"), "'queue:a b'");
        assert_eq!(typed("queue", "$(x)'%", "/"), "'queue:$(x)%27%25'");
        assert_eq!(typed("queue", "a", "my shop"), "queue:a --namespace='my shop'");
    }
}
