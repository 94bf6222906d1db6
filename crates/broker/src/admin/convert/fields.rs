//! Flattens each object of the admin model into a list of typed fields.
//!
//! The text protocol writes these lists as lines, and the CLI prints them as tables or JSON.
//! Scripts depend on the names, types and order of the fields, and on which of them are omitted.

use super::object;
use crate::admin::connections::Listening;
use crate::admin::list::Item;
use crate::admin::overview::View;
use crate::admin::router::merged::Entry;
use courant_engine::{ExchangeKind, HeaderFilter, POLICIES, Policy, PolicyForm, PolicyValue};
use courant_wire::admin::{
    Answer, Applied, Binding, Consumer, Exchange, Finding, Message, Overview, Page,
    Policy as PolicyObject, Queue, Rates, Schedule, Session, Settings, Worker,
};
use courant_wire::envelope::{Envelope, HeaderValue};
use courant_wire::text::{HeaderForm, Line};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt::Display;
use std::ops::Range;

use super::properties::value_out;
use Kind::{Bytes, Count, Duration, Flag, Text, Time, TimeAsText, Token};
use courant_wire::property::{Form, Scalar, TABLE};

/// The type of a field. Some numbers are `Text`, because the CLI's JSON has them as strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Any bytes.
    Text,
    /// Text that the text protocol does not escape.
    Token,
    /// `NAME=VALUE`, with the type of the value and the length of the name.
    Header(HeaderForm, usize),
    /// `yes` or `no`.
    Flag,
    /// A number of things.
    Count,
    /// A size in bytes.
    Bytes,
    /// A duration in milliseconds.
    Duration,
    /// A time in Unix milliseconds.
    Time,
    /// A time that the CLI's JSON has as a string.
    TimeAsText,
}

impl From<&Policy> for Kind {
    fn from(setting: &Policy) -> Self {
        match setting.form {
            PolicyForm::YesNo => Flag,
            PolicyForm::Count => Count,
            PolicyForm::Bytes => Bytes,
            PolicyForm::Milliseconds => Duration,
            PolicyForm::Word(_) | PolicyForm::Text => Text,
        }
    }
}

/// One field of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// The name, which can occur more than once in a list.
    pub key: String,
    /// The type.
    pub kind: Kind,
    /// The value as unescaped text, which need not be UTF-8.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}

/// The fields of one object, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Record(pub Vec<Field>);

impl Record {
    /// Returns a record with one text field.
    pub fn new(key: &str, text: &str) -> Self {
        Self::default().with(key, Text, text)
    }

    /// Appends a field.
    pub fn with(self, key: &str, kind: Kind, value: impl Display) -> Self {
        self.bytes(key, kind, Some(value.to_string().as_bytes()))
    }

    /// Appends a field for each value, if there are any.
    pub fn all(self, key: &str, kind: Kind, values: impl IntoIterator<Item: Display>) -> Self {
        values.into_iter().fold(self, |record, value| record.with(key, kind, value))
    }

    /// Appends the fields to a line of the text protocol.
    pub fn write<'o>(&self, line: Line<'o>) -> Line<'o> {
        self.0.iter().fold(line, |line, Field { key, kind, value }| match *kind {
            Token => line.token(key, value),
            Kind::Header(form, name) => line.typed_header(form, &value[..name], &value[name + 1..]),
            _ => line.text(key, value),
        })
    }

    fn bytes(mut self, key: &str, kind: Kind, value: Option<&[u8]>) -> Self {
        self.0.extend(value.map(|it| Field { key: key.to_owned(), kind, value: it.to_vec() }));
        self
    }

    fn nonempty(self, key: &str, text: &str) -> Self {
        self.all(key, Text, (!text.is_empty()).then_some(text))
    }

    fn nonzero(self, key: &str, kind: Kind, number: u64) -> Self {
        self.all(key, kind, (number > 0).then_some(number))
    }

    fn flag(self, key: &str, is_set: bool) -> Self {
        self.all(key, Flag, is_set.then_some("yes"))
    }

    fn header(self, name: &str, value: &HeaderValue) -> Self {
        let (form, value) = match value {
            HeaderValue::Null => (HeaderForm::Null, Vec::new()),
            HeaderValue::Bool(flag) => (HeaderForm::Bool, yes_no(*flag).into()),
            HeaderValue::Int(number) => (HeaderForm::Int, number.to_string().into()),
            HeaderValue::Float(number) => (HeaderForm::Text, number.to_string().into()),
            HeaderValue::Text(text) => (HeaderForm::Text, text.clone().into()),
            HeaderValue::Bytes(bytes) => (HeaderForm::Text, bytes.clone()),
            HeaderValue::Time(ms) => (HeaderForm::Text, ms.to_string().into()),
        };
        let pair = [name.as_bytes(), b"=", &value].concat();
        self.bytes(form.key(), Kind::Header(form, name.len()), Some(&pair))
    }

    /// Restores the bytes of a field that the model has converted to UTF-8.
    fn exact(mut self, key: &str, value: &[u8]) -> Self {
        if let Some(field) = self.0.iter_mut().find(|field| field.key == key) {
            field.value = value.to_vec();
        }
        self
    }
}

/// Adds the counts that a queue, a sample of it and the result of a check all have.
macro_rules! counts {
    ($record:expr, $it:expr) => {
        $record
            .with("ready", Count, $it.ready)
            .nonzero("delayed", Count, $it.delayed)
            .with("open", Count, $it.open)
            .with("bytes", Bytes, $it.bytes)
            .with("subscriptions", Count, $it.subscriptions)
    };
}

/// Returns the items of a list, or `None` for any other answer.
pub fn page(answer: Answer) -> Option<Page<Record>> {
    fn each<T>(page: Page<T>, record: impl Fn(&T) -> Record) -> Page<Record> {
        Page { items: page.items.iter().map(record).collect(), next: page.next }
    }
    Some(match answer {
        Answer::Queues(page) => each(page, |it| queue(Record::new("queue", &it.name), it, differs)),
        Answer::Exchanges(page) => each(page, |it| exchange(Record::new("exchange", &it.name), it)),
        Answer::Bindings(page) => each(page, binding),
        Answer::Subscriptions(page) => each(page, consumer),
        Answer::Sessions(page) => each(page, session),
        Answer::Workers(page) => each(page, worker),
        Answer::Namespaces(page) => each(page, |it| Record::new("namespace", &it.name)),
        Answer::Schedules(page) => each(page, schedule),
        Answer::Policies(page) => each(page, policy),
        Answer::Messages(page) => each(page, message),
        _ => return None,
    })
}

/// Returns counts, counters, or a queue or exchange without its name. Other answers yield `None`.
pub fn single(answer: &Answer) -> Option<Record> {
    let record = Record::default();
    match answer {
        Answer::Queue(it) => Some(queue(record, it, differs)),
        Answer::Exchange(it) => Some(exchange(record, it)),
        Answer::Counts(it) => Some(counts!(record, it)),
        Answer::Stats { counters } => {
            Some(counters.iter().fold(record, |all, (name, value)| all.with(name, Count, value)))
        }
        _ => None,
    }
}

/// Returns the fields of a listed object, with the part `part` of a message's payload.
///
/// Unlike an [`Answer`], an entry has the keys that are not UTF-8, and the settings that were
/// declared with their default values. The text protocol shows both.
pub(crate) fn entry(Entry { item, details }: Entry, view: &View, part: Range<usize>) -> Record {
    match item {
        Item::Queue(name, it) => {
            let is_declared = |setting: &Policy, _: &str| setting.declared(&it.policies).is_some();
            let record = Record::new("queue", &name);
            queue(record, &object::queue(name, &it, details, view), is_declared)
        }
        Item::Exchange(name, it) => {
            exchange(Record::new("exchange", &name), &object::exchange(name, &it, details, view))
        }
        Item::Binding(it) => {
            let mut converted = object::binding(&it);
            converted.rule.headers = None;
            let filter = (it.kind == ExchangeKind::Headers).then(|| HeaderFilter::decode(&it.key));
            let headers = filter.flatten().into_iter().flat_map(|filter| filter.headers);
            headers.fold(binding(&converted).exact("key", &it.key), |record, header| {
                record.header(header.name, &value_out(header.value).into())
            })
        }
        Item::Subscription(it) => {
            let key = match &it.listening {
                Listening::Live(_, key, _) => &key[..],
                Listening::Queue(listed) => listed.source.as_ref().map_or(&[][..], |it| &it.1[..]),
            };
            let name = it.name.as_deref().unwrap_or_default();
            consumer(&object::consumer(&it)).exact("key", key).exact("sub_id", name)
        }
        Item::Message(it) => message(&object::message(&it, part)).exact("key", it.key()),
        Item::Session(it) => session(&object::session(&it, &[])),
        Item::Worker(it) => worker(&object::worker(it)),
        Item::Namespace(name) => Record::new("namespace", &name),
        Item::Schedule(it) => schedule(&object::schedule(*it)),
        Item::Policy(it) => policy(&object::policy(&it)),
    }
}

/// Returns the fields of a finding.
pub fn finding(Finding { sentence, command }: &Finding) -> Record {
    Record::new("sentence", sentence).nonempty("command", command)
}

/// Returns the totals, the problems, the stuck queues and the top queues.
pub fn overview(it: &Overview) -> Vec<Record> {
    let totals = Record::default()
        .with("since", Time, it.started)
        .with("queues", Count, it.queues)
        .with("ready", Count, it.ready)
        .with("delayed", Count, it.delayed)
        .with("open", Count, it.open)
        .with("bytes", Bytes, it.bytes)
        .with("subscriptions", Count, it.consumers)
        .with("dead_letters", Count, it.dead_letters);
    let (oldest, disk, memory) = (it.oldest.as_ref(), it.disk.as_ref(), it.memory.as_ref());
    let totals = rates(totals, it.rates)
        .all("oldest", Time, oldest.map(|oldest| oldest.since))
        .all("oldest_queue", Text, oldest.map(|oldest| &oldest.queue))
        .all("connections", Count, it.connections)
        .all("log_bytes", Bytes, disk.map(|disk| disk.log))
        .all("free_bytes", Bytes, disk.map(|disk| disk.free))
        .all("memory_bytes", Bytes, memory.map(|memory| memory.used))
        .all("memory_max_bytes", Bytes, memory.map(|memory| memory.limit));
    let problems = it.problems.iter().map(|problem| Record::new("problem", problem));
    let stuck = it.stuck.iter().map(|stuck| {
        let record = Record::new("stuck", &stuck.queue).with("sentence", Text, &stuck.sentence);
        record.nonempty("command", &stuck.command)
    });
    let top = it.top.iter().map(|queue| {
        let record = counts!(Record::new("queue", &queue.name), queue);
        rates(record, queue.rates).all("oldest", Time, queue.oldest)
    });
    [totals].into_iter().chain(problems).chain(stuck).chain(top).collect()
}

fn rates(record: Record, Rates { published, delivered, settled }: Rates) -> Record {
    let all = [("published", published), ("delivered", delivered), ("settled", settled)];
    all.into_iter().fold(record, |all, (name, rate)| all.with(name, Text, format!("{rate:.1}")))
}

/// Returns true if the value of a setting is not its default.
fn differs(setting: &Policy, value: &str) -> bool {
    setting.usual().is_none_or(|default| setting.text(&default) != value)
}

/// Adds a queue, with those of its own settings that `is_shown` selects.
fn queue(record: Record, it: &Queue, is_shown: impl Fn(&Policy, &str) -> bool) -> Record {
    let mut record = counts!(record, it);
    for setting in POLICIES {
        let value = it.policies.get(setting.name).map(setting_text);
        record = record.all(setting.name, setting.into(), value.filter(|it| is_shown(setting, it)));
    }
    record = record
        .nonzero("retained", Count, it.retained)
        .nonzero("retained_bytes", Bytes, it.retained_bytes)
        .all("owner", Text, &it.owner);
    for (cause, count) in it.left.iter() {
        record = record.with(&format!("left_{}", cause.replace('-', "_")), Count, count);
    }
    it.applied.iter().fold(record, |record, policies| applied(record, policies, &it.policies))
}

/// Adds the names of a queue's policies, and the settings that they change.
fn applied(record: Record, it: &Applied, own: &Settings) -> Record {
    let mut record =
        record.all("policy", Text, &it.policy).all("operator_policy", Text, &it.operator_policy);
    for setting in POLICIES {
        let (value, source) = (it.settings.get(setting.name), it.sources.get(setting.name));
        // A limit from a policy can also change the default of `overflow`.
        if source.is_some() || value != own.get(setting.name) {
            let key = format!("{}.{}", source.map_or("policy", String::as_str), setting.name);
            let unset = || setting.text(&PolicyValue::Number(0));
            record = record.with(&key, setting.into(), value.map_or_else(unset, setting_text));
        }
    }
    record
}

fn setting_text(value: &Value) -> String {
    match value {
        Value::Bool(flag) => yes_no(*flag).to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn exchange(record: Record, it: &Exchange) -> Record {
    let policy_alternate = it.policy_alternate.as_ref().filter(|_| it.alternate.is_none());
    record
        .with("kind", Text, &it.kind)
        .with("bindings", Count, it.bindings)
        .flag("internal", it.internal)
        .flag("auto_delete", it.auto_delete)
        .all("alternate", Text, &it.alternate)
        .flag("delayed", it.delayed)
        .all("hash_header", Text, &it.hash_header)
        .all("hash_property", Text, &it.hash_property)
        .all("policy", Text, &it.policy)
        .all("policy.alternate", Text, policy_alternate)
}

fn binding(Binding { from, to, rule }: &Binding) -> Record {
    let (kind, name) = to.split_once(':').unwrap_or_default();
    let record = Record::new("from", from)
        .with(kind, Text, name)
        .all("key", Text, &rule.key)
        .all("weight", Count, rule.weight)
        .all("match", Text, &rule.mode);
    rule.headers.iter().flat_map(|headers| &headers.0).fold(record, |record, (name, value)| {
        record.header(name, &serde_json::from_value(value.clone()).unwrap_or(HeaderValue::Null))
    })
}

fn session(it: &Session) -> Record {
    Record::new("session", &it.id)
        .with("door", Text, &it.door)
        .nonempty("user", &it.user)
        .all("source", Text, &it.source)
        .with("since", Time, it.since)
        .with("subscriptions", Count, it.subscriptions)
        .with("open", Count, it.open)
        .all("open_bytes", Bytes, it.open_bytes)
        .with("held_bytes", Bytes, it.held_bytes)
        .flag("stalled", it.stalled)
        .nonzero("dropped", Count, it.dropped)
        .nonempty("client_id", &it.client_id)
}

fn consumer(it: &Consumer) -> Record {
    let (kind, name) = it.to.split_once(':').unwrap_or_default();
    let record = Record::new("session", &it.session).all("sub_id", Token, &it.sub_id);
    let record = match it.credit {
        None => record.with("mode", Text, "live").with(kind, Text, name),
        Some(credit) => record
            .with("mode", Text, if kind == "queue" { "queue" } else { "session" })
            .with(kind, Text, name)
            .with("credit", Count, credit)
            .with("open", Count, it.open)
            .all("open_bytes", Bytes, it.open_bytes)
            .all("credit_bytes", Bytes, it.credit_bytes)
            .all("ack", Text, it.auto.then_some("auto")),
    };
    record
        .flag("stalled", it.stalled)
        .nonzero("dropped", Count, it.dropped)
        .nonempty("key", &it.key)
        .nonempty("client_id", &it.client_id)
}

fn worker(it: &Worker) -> Record {
    Record::new("worker", &it.id.to_string())
        .with("kind", Text, &it.kind)
        .with("queue", Text, &it.queue)
        .with("done", Count, it.done)
        .with("ready", Count, it.ready)
}

pub(crate) fn schedule(it: &Schedule) -> Record {
    let record = Record::new("schedule", &it.name)
        .nonempty("cron", &it.cron)
        .nonempty("zone", &it.zone)
        .nonempty("about", &it.about)
        .nonempty("to", &it.to)
        .nonempty("key", &it.key)
        .with("missed", Text, &it.missed)
        .all("owner", Text, &it.owner)
        .flag("paused", it.paused)
        .all("ttl", Text, it.ttl_ms)
        .all("ran", Time, it.ran)
        .all("next", Time, &it.next)
        .all("problem", Text, &it.problem);
    it.message.iter().fold(record, |all, message| envelope(all, message, it.bytes.unwrap_or(0)))
}

fn policy(it: &PolicyObject) -> Record {
    let mut record = Record::new("policy", &it.name)
        .with("pattern", Text, &it.pattern)
        .with("apply_to", Text, &it.apply_to)
        .with("priority", Text, it.priority)
        .flag("operator", it.operator);
    for (name, value) in it.settings.iter() {
        record =
            record.with(name, Policy::find(name).map_or(Text, Kind::from), setting_text(value));
    }
    record.all("alternate", Text, &it.alternate).all("definition", Text, &it.definition)
}

fn message(it: &Message) -> Record {
    let record = Record::new("msg_id", &it.id)
        .with("state", Text, &it.state)
        .all("until", TimeAsText, it.until)
        .all("session", Text, &it.session)
        .nonzero("deliveries", Text, it.deliveries.into())
        .nonzero("failed", Text, it.failed.into())
        .nonempty("reason", &it.reason)
        .nonempty("user", &it.user)
        .nonempty("client_id", &it.client_id)
        .nonempty("exchange", &it.exchange)
        .nonempty("key", &it.key);
    envelope(record, &it.message, it.bytes)
}

/// Adds the properties of a message, the size of its payload, and the part that `it` has.
fn envelope(record: Record, it: &Envelope, bytes: u64) -> Record {
    let mut record = it.headers.iter().fold(record, |all, (name, value)| all.header(name, value));
    for row in TABLE {
        record = match it.properties().find(|it| it.tag() == row.tag).and_then(Scalar::of) {
            Some(Scalar::Bytes(bytes)) => record.bytes(row.text, Text, Some(bytes)),
            Some(Scalar::Number(ms)) if row.form == Form::Time => {
                record.with(row.text, TimeAsText, ms)
            }
            Some(Scalar::Number(number)) => record.with(row.text, Text, number),
            None => record,
        };
    }
    record.with("bytes", Bytes, bytes).bytes("payload", Text, Some(&it.payload))
}

fn yes_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}
