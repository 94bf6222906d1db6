//! Converts the broker's objects to those of [`courant_wire::admin`].

use super::properties::all_delivered;
use super::settings;
use crate::admin::browse::BrowsedMessage;
use crate::admin::connections::{ChannelReport, Listening, SessionReport, SubscriptionReport};
use crate::admin::overview::{FoundQueue, Overview, Stuck, View};
use crate::admin::router::merged::Details;
use crate::jobs::report::WorkerReport;
use crate::jobs::sample::Rates;
use crate::schedule::{ScheduleMessage, ScheduleReport};
use courant_engine::exchange::Target;
use courant_engine::{
    AppliedPolicies, ExchangeKind, Header, HeaderFilter, ListedBinding, ListedExchange,
    ListedQueue, MessageId, MessageState, Operation, Operations, PolicyRule, Properties,
    QueueCounts, SessionId, Settling, Value,
};
use courant_wire::Handle;
use courant_wire::admin as model;
use courant_wire::envelope::Envelope;
use serde_json::{Value as Json, json};
use std::ops::Range;

/// Converts a queue. `view` has the user's permissions.
pub fn queue(name: String, queue: &ListedQueue, details: Details, view: &View) -> model::Queue {
    let (counts, activity) = (&queue.counts, details.activity.unwrap_or_default());
    model::Queue {
        may: permissions(view.operations(&name)),
        name,
        ready: counts.ready,
        delayed: counts.delayed,
        open: counts.leased,
        bytes: counts.bytes,
        retained: counts.retained,
        retained_bytes: counts.retained_bytes,
        subscriptions: counts.subscriptions,
        owner: queue.owner.map(session_id),
        policies: settings::of(&queue.policies),
        applied: details.applied.and_then(|it| applied(*it)),
        left: counts.left.iter().map(|(cause, count)| (cause.as_str().to_owned(), count)).collect(),
        oldest: activity.oldest_ms,
        rates: rates(activity.rates),
    }
}

pub(crate) fn counts(of: &QueueCounts) -> model::Counts {
    let mut counts = model::Counts::default();
    (counts.ready, counts.delayed, counts.open) = (of.ready, of.delayed, of.leased);
    (counts.bytes, counts.subscriptions) = (of.bytes, of.subscriptions);
    counts
}

fn applied(applied: AppliedPolicies) -> Option<model::Applied> {
    let [policy, operator_policy] =
        [applied.policy, applied.operator_policy].map(|rule| Some(rule?.name.clone()));
    let sources = applied.sources.into_iter().map(|(setting, rule)| {
        let source = if rule.is_operator { "operator_policy" } else { "policy" };
        (setting.to_owned(), source.to_owned())
    });
    (policy.is_some() || operator_policy.is_some()).then(|| model::Applied {
        policy,
        operator_policy,
        settings: settings::of(&applied.settings),
        sources: sources.collect(),
    })
}

/// Converts an exchange. `view` has the user's permissions.
pub(crate) fn exchange(
    name: String,
    exchange: &ListedExchange,
    Details { extras, policy, .. }: Details,
    view: &View,
) -> model::Exchange {
    model::Exchange {
        may: permissions(view.operations(&name)),
        name,
        kind: exchange.spec.kind.as_str().to_owned(),
        internal: exchange.spec.is_internal,
        auto_delete: exchange.spec.auto_delete,
        alternate: exchange.alternate.as_ref().map(ToString::to_string),
        bindings: exchange.bindings,
        policy: policy.as_ref().map(|rule| rule.name.clone()),
        policy_alternate: policy.and_then(|rule| rule.alternate.clone()),
        delayed: extras.is_delayed,
        hash_header: extras.hash_header,
        hash_property: extras.hash_property,
    }
}

/// Converts a binding.
pub fn binding(binding: &ListedBinding) -> model::Binding {
    let kind = match binding.target {
        Target::Queue(_) => "queue",
        Target::Exchange(_) => "exchange",
    };
    let mut rule = model::Rule::default();
    match binding.kind {
        ExchangeKind::Headers => {
            if let Some(HeaderFilter { mode, headers }) = HeaderFilter::decode(&binding.key) {
                let entry = |it: &Header<'_>| (it.name.to_owned(), header_value(&it.value));
                rule.headers = Some(headers.iter().map(entry).collect());
                rule.mode = Some(mode.as_str().to_owned());
            }
        }
        ExchangeKind::Hash => rule.weight = text(&binding.key).parse().ok(),
        _ => rule.key = Some(text(&binding.key)).filter(|key| !key.is_empty()),
    }
    let (from, to) = (binding.exchange.to_string(), format!("{kind}:{}", binding.to));
    model::Binding { from, to, rule }
}

/// Converts the value of a header to plain JSON.
pub fn header_value(value: &Value<'_>) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(is_so) => json!(is_so),
        Value::Int(number) => json!(number),
        Value::Float(number) => json!(number),
        Value::Text(text) => json!(**text),
        Value::Bytes(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Time(ms) => json!(ms),
    }
}

/// Converts a connection.
pub(crate) fn session(report: &SessionReport, channels: &[ChannelReport]) -> model::Session {
    let SessionReport { listed, client, .. } = report;
    let channel = |report: &ChannelReport| {
        let ChannelReport { number, consumers, unacked, published, settled, .. } = *report;
        model::Channel { number, consumers, unacked, published, settled }
    };
    model::Session {
        id: session_id(listed.id),
        door: client.door.to_owned(),
        user: listed.user.clone(),
        source: client.source.map(|source| source.to_string()),
        client_id: client.id.to_string(),
        since: report.since_ms,
        subscriptions: u64::from(listed.subscriptions) + u64::from(report.lives),
        open: listed.open,
        held_bytes: report.bytes,
        stalled: report.is_stalled,
        dropped: report.dropped,
        published: report.published,
        settled: report.settled,
        channels: channels.iter().map(channel).collect(),
        open_bytes: Some(listed.open_bytes),
    }
}

/// Converts a subscription.
pub(crate) fn consumer(report: &SubscriptionReport) -> model::Consumer {
    let common = model::Consumer {
        session: session_id(report.session),
        stalled: report.is_stalled,
        client_id: report.client_id.to_string(),
        door: report.door.to_owned(),
        sub_id: report.name.as_deref().map(text),
        ..model::Consumer::default()
    };
    match &report.listening {
        Listening::Live(exchange, key, dropped) => {
            let (to, key) = (format!("exchange:{exchange}"), text(key));
            model::Consumer { to, key, auto: true, dropped: *dropped, ..common }
        }
        Listening::Queue(listed) => {
            let (to, key) = match &listed.source {
                Some((exchange, key)) => (format!("exchange:{exchange}"), text(key)),
                None => (format!("queue:{}", listed.queue), String::new()),
            };
            model::Consumer {
                to,
                key,
                credit: Some(listed.credit),
                open: listed.open,
                auto: listed.settling == Settling::Auto,
                settled: Some(listed.settled),
                oldest: listed.open_since_ms,
                open_bytes: Some(listed.open_bytes),
                credit_bytes: listed.credit_bytes,
                ..common
            }
        }
    }
}

/// Converts a background job.
pub(crate) fn worker(report: WorkerReport) -> model::Worker {
    let WorkerReport { id, kind, queue, done, ready, .. } = report;
    model::Worker { id: u64::from(id), kind: kind.to_owned(), queue, done, ready }
}

/// Converts a schedule, without its message.
pub(crate) fn schedule(report: ScheduleReport) -> model::Schedule {
    model::Schedule {
        missed: report.missed.as_str().to_owned(),
        name: report.name,
        cron: report.cron,
        about: report.about,
        zone: report.zone,
        paused: report.paused,
        to: report.to,
        key: report.key,
        ttl_ms: report.ttl_ms,
        next: report.next_ms,
        ran: report.ran_ms,
        problem: report.problem,
        owner: report.owner,
        bytes: None,
        message: None,
    }
}

/// Converts a schedule and its message, with a part of the payload.
pub(crate) fn schedule_with(
    report: ScheduleReport,
    message: &ScheduleMessage,
    part: Range<usize>,
) -> model::Schedule {
    model::Schedule {
        bytes: Some(message.payload().len() as u64),
        message: Some(envelope(&message.properties(&mut Vec::new()), message.payload(), part)),
        ..schedule(report)
    }
}

/// Converts a policy.
pub fn policy(rule: &PolicyRule) -> model::Policy {
    model::Policy {
        name: rule.name.clone(),
        operator: rule.is_operator,
        pattern: rule.pattern.clone(),
        apply_to: rule.apply_to.as_str().to_owned(),
        priority: rule.priority,
        settings: rule.settings.iter().map(|(it, value)| settings::entry(it, value)).collect(),
        alternate: rule.alternate.clone(),
        definition: rule.rabbitmq_definition.clone(),
    }
}

/// Converts a queued message, with a part of its payload.
pub(crate) fn message(message: &BrowsedMessage, part: Range<usize>) -> model::Message {
    let (until, session) = match message.state {
        MessageState::Delayed(until_ms) => (Some(until_ms), None),
        MessageState::Delivered(session) => (None, Some(session_id(session))),
        _ => (None, None),
    };
    let (user, client_id) = message.publisher();
    model::Message {
        id: message_id(message.id),
        state: message.state.as_str().to_owned(),
        until,
        enqueued: None,
        session,
        deliveries: message.deliveries,
        failed: message.failed,
        reason: message.reason.clone(),
        user: user.to_owned(),
        client_id: client_id.to_owned(),
        exchange: text(message.exchange()),
        key: text(message.key()),
        bytes: message.payload().len() as u64,
        message: envelope(&message.properties(&mut Vec::new()), message.payload(), part),
    }
}

fn envelope(properties: &Properties<'_>, payload: &[u8], part: Range<usize>) -> Envelope {
    let payload = payload.get(part.start..part.end.min(payload.len())).unwrap_or_default();
    let mut envelope = Envelope { payload: payload.to_vec(), ..Envelope::default() };
    all_delivered(properties).for_each(|property| envelope.set(property));
    envelope
}

/// Converts an overview and its top queues.
pub(crate) fn overview(it: Overview, top: &[FoundQueue]) -> model::Overview {
    let stuck = |Stuck { queue, finding }| model::Stuck {
        queue,
        sentence: finding.sentence,
        command: finding.command,
    };
    model::Overview {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started: it.started_ms,
        now: it.now_ms,
        status: if it.problems.is_empty() { "ok" } else { "failing" }.to_owned(),
        problems: it.problems.into_iter().map(str::to_owned).collect(),
        queues: it.queues,
        connections: it.connections,
        consumers: it.consumers,
        ready: it.ready,
        delayed: it.delayed,
        open: it.open,
        bytes: it.bytes,
        oldest: it.oldest.map(|(queue, since)| model::Oldest { queue, since }),
        rates: rates(it.rates),
        dead_letters: it.dead_letters,
        disk: it.disk.map(|disk| model::Disk {
            log: disk.log_bytes,
            free: disk.free_bytes,
            capacity: disk.capacity_bytes,
        }),
        memory: it.memory.map(|it| model::Memory { used: it.used_bytes, limit: it.max_bytes }),
        stuck: it.stuck.into_iter().map(stuck).collect(),
        top: top.iter().map(sample).collect(),
    }
}

fn sample(queue: &FoundQueue) -> model::QueueSample {
    model::QueueSample {
        name: queue.name.to_string(),
        ready: queue.counts.ready,
        delayed: queue.counts.delayed,
        open: queue.counts.leased,
        bytes: queue.counts.bytes,
        subscriptions: queue.counts.subscriptions,
        oldest: queue.oldest_ms,
        rates: rates(queue.rates),
    }
}

fn rates(Rates { published, delivered, settled }: Rates) -> model::Rates {
    let [published, delivered, settled] = [published, delivered, settled].map(tenths);
    model::Rates { published, delivered, settled }
}

/// Rounds a rate to one decimal place.
pub fn tenths(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

/// Returns the names of the operations in a set.
pub fn permissions(operations: Operations) -> Vec<String> {
    let permitted = Operation::ALL.into_iter().filter(|one| operations.has(*one));
    permitted.map(|one| one.as_str().to_owned()).collect()
}

/// Returns the ID of a session, which consists of its slot and the slot's generation.
pub(crate) fn session_id(id: SessionId) -> String {
    format!("{}.{}", id.0.index, id.0.generation)
}

pub(crate) fn message_id(MessageId { shard, seq }: MessageId) -> String {
    Handle { id: courant_wire::MessageId { shard, seq }, lease: None }.to_string()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
