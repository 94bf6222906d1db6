//! The fields that describe an object, both in the ITEM of a LIST and in the OK of a STATS.

use crate::native::admin::fields;
use crate::native::{option, policy};
use courant::convert::object::session_id;
use courant::{
    BrowsedMessage, ExchangeKind, Finding, FoundQueue, HeaderFilter, Item, ListedBinding,
    ListedExchange, ListedQueue, Listening, MessageState, Overview, QueueCounts, QueuePolicies,
    Rates, SessionReport, Settling, SubscriptionReport, Target, WorkerReport,
};
use courant_wire::text::{Key, Line};
use courant_wire::{Handle, MessageId};

/// The most bytes of a payload that a list shows.
const PAYLOAD_MAX: usize = 1024;
/// The most bytes of a payload that a list with `offset:` shows. Escaping can triple them.
const PART_BYTES_MAX: usize = 32 * 1024;

/// Writes an item of a list.
pub(crate) fn listed<'o>(line: Line<'o>, item: &Item) -> Line<'o> {
    let line = match item {
        Item::Namespace(name) => line.text("namespace", name.as_bytes()),
        Item::Exchange(name, _) => line.text("exchange", name.as_bytes()),
        Item::Queue(name, _) => line.text("queue", name.as_bytes()),
        _ => line,
    };
    shown(line, item)
}

/// Writes an item without its name, which the client already knows.
pub(crate) fn shown<'o>(line: Line<'o>, item: &Item) -> Line<'o> {
    match item {
        Item::Exchange(_, exchange) => self::exchange(line, exchange),
        Item::Queue(_, queue) => self::queue(line, queue),
        Item::Policy(rule) => policy::report(line, rule),
        Item::Binding(binding) => self::binding(line, binding),
        Item::Subscription(report) => subscription(line, report),
        Item::Session(report) => session(line, report),
        Item::Worker(report) => worker(line, report),
        Item::Message(message) => self::message(line, message, None),
        Item::Schedule(report) => crate::native::schedule::report(line, report),
        _ => line,
    }
}

/// Writes a queue: its counts, its non-default settings, and the counts of removed messages.
fn queue<'o>(line: Line<'o>, queue: &ListedQueue) -> Line<'o> {
    let mut line = policies(counts(line, &queue.counts), &queue.policies);
    let kept =
        [("retained", queue.counts.retained), ("retained_bytes", queue.counts.retained_bytes)];
    for (name, count) in kept.into_iter().filter(|(_, count)| *count > 0) {
        line = line.number(name, count);
    }
    if let Some(owner) = queue.owner {
        line = line.token("owner", session_id(owner).as_bytes());
    }
    for (cause, count) in queue.counts.left.iter() {
        let key = format!("left_{}", cause.as_str().replace('-', "_"));
        line = line.number(&key, count);
    }
    line
}

/// Writes a queued message: its state, its properties and a part of its payload.
pub(crate) fn message<'o>(
    line: Line<'o>,
    message: &BrowsedMessage,
    offset: Option<usize>,
) -> Line<'o> {
    let id = MessageId { shard: message.id.shard, seq: message.id.seq };
    let id = Handle { id, lease: None }.to_string();
    let mut line = line.token("msg_id", id.as_bytes());
    line = line.token("state", message.state.as_str().as_bytes());
    match message.state {
        MessageState::Delayed(until_ms) => line = line.number("until", until_ms),
        MessageState::Delivered(session) => {
            line = line.token("session", session_id(session).as_bytes());
        }
        _ => {}
    }
    let counts = [("deliveries", message.deliveries), ("failed", message.failed)];
    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        line = line.number(name, u64::from(count));
    }
    let (user, client_id) = message.publisher();
    let texts = [
        ("reason", message.reason.as_bytes()),
        ("user", user.as_bytes()),
        ("client_id", client_id.as_bytes()),
        ("exchange", message.exchange()),
        ("key", message.key()),
    ];
    for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        line = line.text(name, text);
    }
    let mut headers = Vec::new();
    line = option::properties(line, &message.properties(&mut headers));
    payload(line, message.payload(), offset)
}

/// Writes the size of a payload, and either its start or the part that begins at `offset`.
pub(crate) fn payload<'o>(line: Line<'o>, payload: &[u8], offset: Option<usize>) -> Line<'o> {
    let rest = payload.get(offset.unwrap_or(0)..).unwrap_or_default();
    let bytes_max = if offset.is_some() { PART_BYTES_MAX } else { PAYLOAD_MAX };
    line.number("bytes", payload.len() as u64).text("payload", &rest[..rest.len().min(bytes_max)])
}

/// Writes a finding and its suggested command.
pub(crate) fn finding<'o>(line: Line<'o>, finding: &Finding) -> Line<'o> {
    let line = line.text("sentence", finding.sentence.as_bytes());
    match finding.command.as_str() {
        "" => line,
        command => line.text("command", command.as_bytes()),
    }
}

/// Returns the items of an overview: the totals, the problems, the stuck queues and some queues.
pub(crate) fn overview(overview: &Overview, queues: &[FoundQueue]) -> Vec<Vec<u8>> {
    let mut items = vec![fields(|line| sums(line, overview))];
    let problems = overview.problems.iter();
    items.extend(problems.map(|one| fields(|line| line.text("problem", one.as_bytes()))));
    items.extend(overview.stuck.iter().map(|stuck| {
        fields(|line| finding(line.text("stuck", stuck.queue.as_bytes()), &stuck.finding))
    }));
    items.extend(queues.iter().map(|queue| {
        fields(|line| {
            let line = line.text("queue", queue.name.as_str().as_bytes());
            let line = rates(counts(line, &queue.counts), &queue.rates);
            queue.oldest_ms.into_iter().fold(line, |line, ms| line.number("oldest", ms))
        })
    }));
    items
}

fn sums<'o>(line: Line<'o>, overview: &Overview) -> Line<'o> {
    let line = line
        .number("since", overview.started_ms)
        .number("queues", overview.queues)
        .number("ready", overview.ready)
        .number("delayed", overview.delayed)
        .number("open", overview.open)
        .number("bytes", overview.bytes)
        .number("subscriptions", overview.consumers)
        .number("dead_letters", overview.dead_letters);
    let mut line = rates(line, &overview.rates);
    if let Some((queue, since_ms)) = &overview.oldest {
        line = line.number("oldest", *since_ms).text("oldest_queue", queue.as_bytes());
    }
    if let Some(connections) = overview.connections {
        line = line.number("connections", connections);
    }
    if let Some(disk) = &overview.disk {
        line = line.number("log_bytes", disk.log_bytes).number("free_bytes", disk.free_bytes);
    }
    match &overview.memory {
        Some(memory) => line
            .number("memory_bytes", memory.used_bytes)
            .number("memory_max_bytes", memory.max_bytes),
        None => line,
    }
}

/// Writes rates in messages per second, with one decimal place.
fn rates<'o>(line: Line<'o>, rates: &Rates) -> Line<'o> {
    let all = [
        ("published", rates.published),
        ("delivered", rates.delivered),
        ("settled", rates.settled),
    ];
    all.into_iter()
        .fold(line, |line, (name, rate)| line.token(name, format!("{rate:.1}").as_bytes()))
}

/// Writes the message and consumer counts of a queue.
pub(crate) fn counts<'o>(line: Line<'o>, counts: &QueueCounts) -> Line<'o> {
    let line = line.number("ready", counts.ready);
    let line = if counts.delayed > 0 { line.number("delayed", counts.delayed) } else { line };
    line.number("open", counts.leased)
        .number("bytes", counts.bytes)
        .number("subscriptions", u64::from(counts.subscriptions))
}

/// Writes an exchange or topic: its type, the number of its outgoing bindings, and its options.
fn exchange<'o>(line: Line<'o>, exchange: &ListedExchange) -> Line<'o> {
    let mut line = line
        .token("kind", exchange.spec.kind.as_str().as_bytes())
        .number("bindings", exchange.bindings);
    for (key, is_set) in
        [(Key::Internal, exchange.spec.is_internal), (Key::AutoDelete, exchange.spec.auto_delete)]
    {
        if is_set {
            line = line.yes_no(key.name(), true);
        }
    }
    match &exchange.alternate {
        Some(alternate) => line.text("alternate", alternate.as_str().as_bytes()),
        None => line,
    }
}

/// Writes a binding: its source, its target and its rule.
fn binding<'o>(line: Line<'o>, binding: &ListedBinding) -> Line<'o> {
    let word = match binding.target {
        Target::Queue(_) => "queue",
        Target::Exchange(_) => "exchange",
    };
    let line = line
        .text("from", binding.exchange.as_str().as_bytes())
        .text(word, binding.to.as_str().as_bytes());
    said_of(line, binding)
}

/// Writes a connection, with the totals of its channels.
fn session<'o>(line: Line<'o>, report: &SessionReport) -> Line<'o> {
    let SessionReport { listed, client, .. } = report;
    let mut line = line
        .token("session", session_id(listed.id).as_bytes())
        .token("door", client.door.as_bytes());
    // The name is empty if the broker has no users.
    if !listed.user.is_empty() {
        line = line.text("user", listed.user.as_bytes());
    }
    if let Some(source) = client.source {
        line = line.text("source", source.to_string().as_bytes());
    }
    line = line
        .number("since", report.since_ms)
        .number("subscriptions", u64::from(listed.subscriptions) + u64::from(report.lives))
        .number("open", listed.open)
        .number("open_bytes", listed.open_bytes)
        .number("held_bytes", report.bytes);
    line = slowness(line, report.is_stalled, report.dropped);
    if client.id.is_empty() { line } else { line.text("client_id", client.id.as_bytes()) }
}

/// Writes a subscription: its owner, its source and its unacked messages.
fn subscription<'o>(line: Line<'o>, report: &SubscriptionReport) -> Line<'o> {
    let mut line = line.token("session", session_id(report.session).as_bytes());
    if let Some(name) = &report.name {
        line = line.token("sub_id", name);
    }
    let key = match &report.listening {
        Listening::Live(exchange, key, dropped) => {
            line = line.token("mode", b"live").text("exchange", exchange.as_str().as_bytes());
            line = slowness(line, report.is_stalled, *dropped);
            &key[..]
        }
        Listening::Queue(listed) => {
            let (mode, kind, name, key) = match &listed.source {
                Some((exchange, key)) => ("session", "exchange", exchange, &key[..]),
                None => ("queue", "queue", &listed.queue, &b""[..]),
            };
            line = line
                .token("mode", mode.as_bytes())
                .text(kind, name.as_str().as_bytes())
                .number("credit", u64::from(listed.credit))
                .number("open", u64::from(listed.open))
                .number("open_bytes", listed.open_bytes);
            if let Some(bytes) = listed.credit_bytes {
                line = line.number("credit_bytes", bytes);
            }
            if listed.settling == Settling::Auto {
                line = line.token("ack", b"auto");
            }
            line = slowness(line, report.is_stalled, 0);
            key
        }
    };
    if !key.is_empty() {
        line = line.text("key", key);
    }
    let id = report.client_id.as_bytes();
    if id.is_empty() { line } else { line.text("client_id", id) }
}

/// Writes whether a client is stalled, and the number of messages that were dropped for it.
fn slowness(mut line: Line<'_>, is_stalled: bool, dropped: u64) -> Line<'_> {
    if is_stalled {
        line = line.yes_no("stalled", true);
    }
    if dropped > 0 { line.number("dropped", dropped) } else { line }
}

/// Writes a background job and its progress.
fn worker<'o>(line: Line<'o>, worker: &WorkerReport) -> Line<'o> {
    line.number("worker", u64::from(worker.id))
        .token("kind", worker.kind.as_bytes())
        .text("queue", worker.queue.as_bytes())
        .number("done", worker.done)
        .number("ready", worker.ready)
}

/// Writes the rule of a binding as options of BIND.
fn said_of<'o>(mut line: Line<'o>, binding: &ListedBinding) -> Line<'o> {
    match binding.kind {
        ExchangeKind::Headers => match HeaderFilter::decode(&binding.key) {
            Some(filter) => {
                line = line.token("match", filter.mode.as_str().as_bytes());
                option::headers(line, &filter.headers)
            }
            None => line,
        },
        ExchangeKind::Hash if !binding.key.is_empty() => line.token("weight", &binding.key),
        _ if binding.key.is_empty() => line,
        _ => line.text("key", &binding.key),
    }
}

/// Writes the declared settings of a queue as options of DECLARE.
fn policies<'o>(line: Line<'o>, policies: &QueuePolicies) -> Line<'o> {
    policies
        .declared()
        .fold(line, |line, (policy, value)| line.text(policy.name, policy.text(&value).as_bytes()))
}
