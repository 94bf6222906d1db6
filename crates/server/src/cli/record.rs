//! Flattens the broker's answers into items, which the commands print as tables or JSON.
//!
//! Scripts depend on the names and the order of the fields, and on which of them are omitted.

use courant::{POLICIES, PolicyValue};
use courant_wire::admin::{
    Answer, Applied, Binding, Consumer, Exchange, Finding, Message, Overview, Page, Policy, Queue,
    Rates, Schedule, Session, Settings, Worker,
};
use courant_wire::envelope::{Envelope, HeaderValue};
use serde_json::Value;

use crate::cli::item::Item;

/// Returns the items of a list, or `None` for any other answer.
pub(crate) fn page(answer: Answer) -> Option<Page<Item>> {
    fn each<T>(page: Page<T>, item: impl Fn(&T) -> Item) -> Page<Item> {
        Page { items: page.items.iter().map(item).collect(), next: page.next }
    }
    Some(match answer {
        Answer::Queues(page) => each(page, |it| queue(Item::new("queue", &it.name), it)),
        Answer::Exchanges(page) => each(page, |it| exchange(Item::new("exchange", &it.name), it)),
        Answer::Bindings(page) => each(page, binding),
        Answer::Subscriptions(page) => each(page, consumer),
        Answer::Sessions(page) => each(page, session),
        Answer::Workers(page) => each(page, worker),
        Answer::Namespaces(page) => each(page, |it| Item::new("namespace", &it.name)),
        Answer::Schedules(page) => each(page, schedule),
        Answer::Policies(page) => each(page, policy),
        Answer::Messages(page) => each(page, message),
        _ => return None,
    })
}

/// Returns the counters, or a queue or exchange without its name. Other answers yield `None`.
pub(crate) fn object(answer: &Answer) -> Option<Item> {
    let item = Item::default();
    match answer {
        Answer::Queue(it) => Some(queue(item, it)),
        Answer::Exchange(it) => Some(exchange(item, it)),
        Answer::Stats { counters } => {
            Some(counters.iter().fold(item, |item, (name, value)| item.with(name, value)))
        }
        _ => None,
    }
}

pub(crate) fn finding(Finding { sentence, command }: &Finding) -> Item {
    Item::new("sentence", sentence).with_text("command", command)
}

/// Returns the totals, the problems, the stuck queues and the top queues.
pub(crate) fn overview(it: &Overview) -> Vec<Item> {
    let sums = Item::new("since", it.started)
        .with("queues", it.queues)
        .with("ready", it.ready)
        .with("delayed", it.delayed)
        .with("open", it.open)
        .with("bytes", it.bytes)
        .with("subscriptions", it.consumers)
        .with("dead_letters", it.dead_letters);
    let (oldest, disk, memory) = (it.oldest.as_ref(), it.disk.as_ref(), it.memory.as_ref());
    let sums = rates(sums, it.rates)
        .with_all("oldest", oldest.map(|oldest| oldest.since))
        .with_all("oldest_queue", oldest.map(|oldest| &oldest.queue))
        .with_all("connections", it.connections)
        .with_all("log_bytes", disk.map(|disk| disk.log))
        .with_all("free_bytes", disk.map(|disk| disk.free))
        .with_all("memory_bytes", memory.map(|memory| memory.used))
        .with_all("memory_max_bytes", memory.map(|memory| memory.limit));
    let problems = it.problems.iter().map(|problem| Item::new("problem", problem));
    let stuck = it.stuck.iter().map(|stuck| {
        let item = Item::new("stuck", &stuck.queue).with("sentence", &stuck.sentence);
        item.with_text("command", &stuck.command)
    });
    let top = it.top.iter().map(|queue| {
        let item = Item::new("queue", &queue.name)
            .with("ready", queue.ready)
            .with_count("delayed", queue.delayed)
            .with("open", queue.open)
            .with("bytes", queue.bytes)
            .with("subscriptions", queue.subscriptions);
        rates(item, queue.rates).with_all("oldest", queue.oldest)
    });
    [sums].into_iter().chain(problems).chain(stuck).chain(top).collect()
}

fn rates(item: Item, Rates { published, delivered, settled }: Rates) -> Item {
    let all = [("published", published), ("delivered", delivered), ("settled", settled)];
    all.into_iter().fold(item, |item, (name, rate)| item.with(name, format!("{rate:.1}")))
}

fn queue(item: Item, queue: &Queue) -> Item {
    let mut item = item
        .with("ready", queue.ready)
        .with_count("delayed", queue.delayed)
        .with("open", queue.open)
        .with("bytes", queue.bytes)
        .with("subscriptions", queue.subscriptions);
    for setting in POLICIES {
        let default = setting.usual().map(|value| setting.text(&value));
        let value = queue.policies.get(setting.name).map(setting_text);
        item = item.with_all(setting.name, value.filter(|value| Some(value) != default.as_ref()));
    }
    item = item
        .with_count("retained", queue.retained)
        .with_count("retained_bytes", queue.retained_bytes)
        .with_all("owner", queue.owner.as_ref());
    for (cause, count) in queue.left.iter() {
        item = item.with(&format!("left_{}", cause.replace('-', "_")), count);
    }
    queue.applied.iter().fold(item, |item, it| applied(item, it, &queue.policies))
}

/// Adds the names of a queue's policies, and the settings that they change.
fn applied(item: Item, applied: &Applied, own: &Settings) -> Item {
    let mut item = item
        .with_all("policy", applied.policy.as_ref())
        .with_all("operator_policy", applied.operator_policy.as_ref());
    for setting in POLICIES {
        let (value, source) =
            (applied.settings.get(setting.name), applied.sources.get(setting.name));
        // A limit from a policy can also change the default of `overflow`.
        if source.is_some() || value != own.get(setting.name) {
            let key = format!("{}.{}", source.map_or("policy", String::as_str), setting.name);
            let unset = || setting.text(&PolicyValue::Number(0));
            item = item.with(&key, value.map_or_else(unset, setting_text));
        }
    }
    item
}

fn setting_text(value: &Value) -> String {
    match value {
        Value::Bool(is_so) => yes_no(*is_so).to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn exchange(item: Item, it: &Exchange) -> Item {
    item.with("kind", &it.kind)
        .with("bindings", it.bindings)
        .with_flag("internal", it.internal)
        .with_flag("auto_delete", it.auto_delete)
        .with_all("alternate", it.alternate.as_ref())
        .with_flag("delayed", it.delayed)
        .with_all("hash_header", it.hash_header.as_ref())
        .with_all("hash_property", it.hash_property.as_ref())
        .with_all("policy", it.policy.as_ref())
        .with_all(
            "policy.alternate",
            it.policy_alternate.as_ref().filter(|_| it.alternate.is_none()),
        )
}

fn binding(Binding { from, to, rule }: &Binding) -> Item {
    let (kind, name) = to.split_once(':').unwrap_or_default();
    let item = Item::new("from", from)
        .with(kind, name)
        .with_all("key", rule.key.as_ref())
        .with_all("weight", rule.weight)
        .with_all("match", rule.mode.as_ref());
    let headers = rule.headers.iter().flat_map(|headers| &headers.0);
    headers.fold(item, |item, (name, value)| {
        let value = serde_json::from_value(value.clone()).unwrap_or(HeaderValue::Null);
        header(item, name, &value)
    })
}

/// Adds a header, under a key that gives its type.
fn header(item: Item, name: &str, value: &HeaderValue) -> Item {
    let (key, value) = match value {
        HeaderValue::Null => ("hn", String::new()),
        HeaderValue::Bool(is_so) => ("hb", yes_no(*is_so).to_owned()),
        HeaderValue::Int(number) => ("hi", number.to_string()),
        HeaderValue::Float(number) => ("h", number.to_string()),
        HeaderValue::Text(text) => ("h", text.clone()),
        HeaderValue::Bytes(bytes) => ("h", String::from_utf8_lossy(bytes).into_owned()),
        HeaderValue::Time(ms) => ("h", ms.to_string()),
    };
    item.with(key, format!("{name}={value}"))
}

fn session(it: &Session) -> Item {
    Item::new("session", &it.id)
        .with("door", &it.door)
        .with_text("user", &it.user)
        .with_all("source", it.source.as_ref())
        .with("since", it.since)
        .with("subscriptions", it.subscriptions)
        .with("open", it.open)
        .with_all("open_bytes", it.open_bytes)
        .with("held_bytes", it.held_bytes)
        .with_flag("stalled", it.stalled)
        .with_count("dropped", it.dropped)
        .with_text("client_id", &it.client_id)
}

fn consumer(it: &Consumer) -> Item {
    let (kind, name) = it.to.split_once(':').unwrap_or_default();
    let item = Item::new("session", &it.session).with_all("sub_id", it.sub_id.as_ref());
    let item = match it.credit {
        None => item.with("mode", "live").with(kind, name),
        Some(credit) => item
            .with("mode", if kind == "queue" { "queue" } else { "session" })
            .with(kind, name)
            .with("credit", credit)
            .with("open", it.open)
            .with_all("open_bytes", it.open_bytes)
            .with_all("credit_bytes", it.credit_bytes)
            .with_all("ack", it.auto.then_some("auto")),
    };
    item.with_flag("stalled", it.stalled)
        .with_count("dropped", it.dropped)
        .with_text("key", &it.key)
        .with_text("client_id", &it.client_id)
}

fn worker(it: &Worker) -> Item {
    let item = Item::new("worker", it.id).with("kind", &it.kind).with("queue", &it.queue);
    item.with("done", it.done).with("ready", it.ready)
}

fn schedule(it: &Schedule) -> Item {
    let item = Item::new("schedule", &it.name)
        .with_text("cron", &it.cron)
        .with_text("zone", &it.zone)
        .with_text("about", &it.about)
        .with_text("to", &it.to)
        .with_text("key", &it.key)
        .with("missed", &it.missed)
        .with_all("owner", it.owner.as_ref())
        .with_flag("paused", it.paused)
        .with_all("ttl", it.ttl_ms)
        .with_all("ran", it.ran)
        .with_all("next", &it.next)
        .with_all("problem", it.problem.as_ref());
    it.message.iter().fold(item, |item, message| envelope(item, message, it.bytes.unwrap_or(0)))
}

fn policy(it: &Policy) -> Item {
    let item = Item::new("policy", &it.name)
        .with("pattern", &it.pattern)
        .with("apply_to", &it.apply_to)
        .with("priority", it.priority)
        .with_flag("operator", it.operator);
    let settings = it.settings.iter();
    settings
        .fold(item, |item, (name, value)| item.with(name, setting_text(value)))
        .with_all("alternate", it.alternate.as_ref())
        .with_all("definition", it.definition.as_ref())
}

fn message(it: &Message) -> Item {
    let item = Item::new("msg_id", &it.id)
        .with("state", &it.state)
        .with_all("until", it.until)
        .with_all("session", it.session.as_ref())
        .with_count("deliveries", it.deliveries.into())
        .with_count("failed", it.failed.into())
        .with_text("reason", &it.reason)
        .with_text("user", &it.user)
        .with_text("client_id", &it.client_id)
        .with_text("exchange", &it.exchange)
        .with_text("key", &it.key);
    envelope(item, &it.message, it.bytes)
}

/// Adds the properties of a message, the size of its payload, and the part that was received.
fn envelope(item: Item, it: &Envelope, bytes: u64) -> Item {
    let mut item = it
        .headers
        .iter()
        .fold(item, |item, (name, value)| header(item, name, value))
        .with_all("content_type", it.content_type.as_ref())
        .with_all("content_encoding", it.content_encoding.as_ref())
        .with_all("correlation_id", it.correlation_id.as_deref().map(String::from_utf8_lossy))
        .with_all("reply_to", it.reply_to.as_ref())
        .with_all("app_id", it.app_id.as_ref())
        .with_all("user_id", it.user_id.as_ref())
        .with_all("ordering", it.ordering_key.as_deref().map(String::from_utf8_lossy))
        .with_all("dedup", it.dedup_key.as_deref().map(String::from_utf8_lossy))
        .with_all("priority", it.priority)
        .with_all("timestamp", it.timestamp)
        .with("bytes", bytes)
        .with("payload", String::from_utf8_lossy(&it.payload));
    item.payload.clone_from(&it.payload);
    item
}

fn yes_no(is_so: bool) -> &'static str {
    if is_so { "yes" } else { "no" }
}
