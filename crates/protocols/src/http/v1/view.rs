//! The JSON representations of queues, exchanges, bindings and related objects.

use crate::http::input::{some_whole, whole};
pub(crate) use crate::http::message::Waiting;
use crate::http::problem::Problem;
use crate::http::schema;
use crate::http::v1::overview::{Rates, words};
use courant::{
    BadValue, BindingRule, ExchangeKind, Header, HeaderFilter, HeaderMode, Item, ListedBinding,
    ListedExchange, ListedQueue, Listening, POLICIES, Policy, PolicyForm, PolicyValue,
    QueuePolicies, SessionId, SessionReport, Settling, SubscriptionReport, Target, Value, View,
    WorkerReport,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// Policies of a queue by their names; those that are left out are as usual.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Policies(Map<String, Json>);

/// What ends with a connection cannot be made over HTTP, whose connections mean nothing.
const EXCLUSIVE: &str = "exclusive";

impl PartialSchema for Policies {
    fn schema() -> RefOr<Schema> {
        let taken = POLICIES.iter().filter(|policy| policy.name != EXCLUSIVE);
        let policies = taken.fold(ObjectBuilder::new(), |object, policy| {
            let (min, max) = policy.range;
            let one = ObjectBuilder::new().description(Some(policy.about));
            // Null stands for the usual value.
            let or_null = |kind| SchemaType::from_iter([kind, Type::Null]);
            let one = match policy.form {
                PolicyForm::YesNo => one.schema_type(or_null(Type::Boolean)),
                PolicyForm::Word(words) => {
                    let words = words.iter().map(|(word, _)| Some(*word)).chain([None]);
                    one.schema_type(or_null(Type::String)).enum_values(Some(words))
                }
                PolicyForm::Text if policy.name == "dead_letter" => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::DEAD_LETTER))
                }
                PolicyForm::Text if policy.name == "key_weights" => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::KEY_WEIGHTS))
                }
                PolicyForm::Text => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::SHORT))
                }
                PolicyForm::Count | PolicyForm::Bytes | PolicyForm::Milliseconds => {
                    one.schema_type(or_null(Type::Integer)).minimum(Some(min)).maximum(Some(max))
                }
            };
            object.property(policy.name, one)
        });
        policies.additional_properties(Some(AdditionalProperties::FreeForm(false))).build().into()
    }
}

impl ToSchema for Policies {}

impl Policies {
    /// Returns all settings of a queue.
    fn of(policies: &QueuePolicies) -> Self {
        Self::with(POLICIES.iter().filter_map(|policy| Some((policy, policy.get(policies)?))))
    }

    /// Returns the given settings.
    pub(crate) fn with(values: impl Iterator<Item = (&'static Policy, PolicyValue)>) -> Self {
        let entry = |(policy, value): (&Policy, PolicyValue)| {
            let value = match (policy.form, &value) {
                (PolicyForm::YesNo, value) => Json::Bool(*value == PolicyValue::Number(1)),
                (PolicyForm::Word(_), value) => Json::String(policy.text(value)),
                (_, PolicyValue::Number(number)) => json!(number),
                (_, PolicyValue::Text(text)) => json!(**text),
            };
            (policy.name.to_owned(), value)
        };
        Self(values.map(entry).collect())
    }

    /// What they stand for.
    pub(crate) fn read(&self) -> Result<QueuePolicies, Problem> {
        let mut policies = QueuePolicies::default();
        for (policy, value) in self.changes()? {
            if let Some(value) = value {
                // It was looked at.
                let _ = policy.set(&mut policies, value);
            }
        }
        if policies.exclusive {
            let detail = "an exclusive queue ends with its connection, which a request does not \
                          have: use another protocol, or a queue that is not exclusive";
            return Err(Problem::new(courant::Refusal::NotSupported, detail.to_owned()));
        }
        Ok(policies)
    }

    /// Each policy with its value; `None` for null, which stands for the usual one.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, Problem> {
        let mut changes = Vec::new();
        for (name, value) in &self.0 {
            let policy = Policy::find(name).ok_or_else(|| {
                let names = POLICIES.iter().map(|policy| policy.name).collect::<Vec<_>>();
                let names = names.join(", ");
                Problem::bad(format!("a queue has no policy {name:?}; it has {names}"))
            })?;
            let read = match (policy.form, value) {
                (_, Json::Null) => {
                    changes.push((policy, None));
                    continue;
                }
                (PolicyForm::YesNo, Json::Bool(is_so)) => Ok(PolicyValue::Number((*is_so).into())),
                (form, Json::String(text)) => policy
                    .parse(text)
                    .or_else(|why| with_unit(form, text).map(PolicyValue::Number).ok_or(why)),
                (PolicyForm::YesNo | PolicyForm::Word(_) | PolicyForm::Text, _) => {
                    Err(BadValue::Form)
                }
                (_, Json::Number(number)) => {
                    whole(number).map(PolicyValue::Number).ok_or(BadValue::Form)
                }
                _ => Err(BadValue::Form),
            };
            let read = read.and_then(|value| {
                policy.set(&mut QueuePolicies::default(), value.clone())?;
                Ok(value)
            });
            let value = read.map_err(|why| {
                let detail = format!("{name}: {value} is not valid: {name} takes {}", policy.takes);
                match why {
                    BadValue::Form => Problem::bad(detail),
                    BadValue::Range => Problem::new(courant::Refusal::BadPolicy, detail),
                }
            })?;
            changes.push((policy, Some(value)));
        }
        Ok(changes)
    }
}

/// Reads a duration such as `10s` or a size such as `64 MiB`.
fn with_unit(form: PolicyForm, text: &str) -> Option<u64> {
    match form {
        PolicyForm::Milliseconds => {
            u64::try_from(courant_wire::quantity::duration(text)?.as_millis()).ok()
        }
        PolicyForm::Bytes => courant_wire::quantity::bytes(text),
        _ => None,
    }
}

/// A policy and its new value; `None` for the usual one.
type Change = (&'static Policy, Option<PolicyValue>);

/// A queue.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Queue {
    /// Its name.
    pub(crate) name: String,
    /// Messages that wait for a consumer.
    pub(crate) ready: u64,
    /// Messages that wait for their time.
    pub(crate) delayed: u64,
    /// Messages that are delivered and not settled.
    pub(crate) open: u64,
    /// Bytes of all of them.
    pub(crate) bytes: u64,
    /// Messages that were handled and that it keeps.
    pub(crate) retained: u64,
    /// Bytes of those.
    pub(crate) retained_bytes: u64,
    /// Consumers.
    pub(crate) subscriptions: u32,
    /// Its own settings, as they were declared or changed.
    #[schema(value_type = BTreeMap<String, Json>)]
    pub(crate) policies: Policies,
    /// The policies that match it. It is absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) applied: Option<Applied>,
    /// What left it otherwise than by being handled, by cause.
    pub(crate) left: BTreeMap<String, u64>,
    /// Since when a message waits for a consumer, in milliseconds since 1970.
    pub(crate) oldest: Option<u64>,
    /// Messages a second.
    pub(crate) rates: Rates,
    /// What the user may do with it: `publish`, `consume`, `configure`, `inspect`.
    pub(crate) may: Vec<&'static str>,
}

/// The effect of policies on a queue.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Applied {
    /// The name of the matching policy.
    policy: Option<String>,
    /// The name of the matching operator policy.
    operator_policy: Option<String>,
    /// All settings that are in effect.
    #[schema(value_type = BTreeMap<String, Json>)]
    settings: Policies,
    /// The source of each setting that is not the queue's own: `policy` or `operator_policy`.
    #[schema(value_type = BTreeMap<String, String>)]
    sources: BTreeMap<&'static str, &'static str>,
}

impl Applied {
    fn new(applied: courant::AppliedPolicies) -> Option<Self> {
        let [policy, operator_policy] =
            [applied.policy, applied.operator_policy].map(|rule| Some(rule?.name.clone()));
        let sources = applied.sources.into_iter().map(|(setting, rule)| {
            (setting, if rule.is_operator { "operator_policy" } else { "policy" })
        });
        (policy.is_some() || operator_policy.is_some()).then(|| Self {
            policy,
            operator_policy,
            settings: Policies::of(&applied.settings),
            sources: sources.collect(),
        })
    }
}

impl Queue {
    pub(crate) fn new(name: String, queue: &ListedQueue) -> Self {
        let counts = &queue.counts;
        let left = counts.left.iter().map(|(cause, count)| (cause.as_str().to_owned(), count));
        Self {
            name,
            ready: counts.ready,
            delayed: counts.delayed,
            open: counts.leased,
            bytes: counts.bytes,
            retained: counts.retained,
            retained_bytes: counts.retained_bytes,
            subscriptions: counts.subscriptions,
            policies: Policies::of(&queue.policies),
            applied: None,
            left: left.collect(),
            oldest: None,
            rates: Rates::default(),
            may: Vec::new(),
        }
    }

    /// Adds the policies, the sampled figures and the user's permissions.
    pub(crate) fn seen_in(mut self, session: &courant::Session, view: &View) -> Self {
        self.applied = session.applied_policies(&self.name).ok().and_then(Applied::new);
        if let Some(found) = view.queue(&self.name) {
            (self.oldest, self.rates) = (found.oldest_ms, found.rates.into());
        }
        self.may = words(view.operations(&self.name));
        self
    }
}

/// How an exchange routes.
#[derive(Debug, Clone, Copy, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// To the queues whose key is that of the message.
    #[default]
    Direct,
    /// To all.
    Fanout,
    /// To those whose pattern matches the key.
    Topic,
    /// To those whose headers match.
    Headers,
    /// To one of them, always the same for a key.
    Hash,
}

impl From<Kind> for ExchangeKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Direct => Self::Direct,
            Kind::Fanout => Self::Fanout,
            Kind::Topic => Self::Topic,
            Kind::Headers => Self::Headers,
            Kind::Hash => Self::Hash,
        }
    }
}

/// An exchange or topic.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Exchange {
    /// Its name.
    pub(crate) name: String,
    /// How it routes; a topic is one of kind `fanout`.
    pub(crate) kind: &'static str,
    /// Whether only other exchanges can send to it.
    pub(crate) internal: bool,
    /// Whether it goes with its last binding.
    pub(crate) auto_delete: bool,
    /// Where messages go that find no other way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alternate: Option<String>,
    /// How many bindings lead from it.
    pub(crate) bindings: u64,
    /// The name of the policy that matches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    /// The alternate exchange of that policy. It applies if `alternate` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy_alternate: Option<String>,
}

impl Exchange {
    pub(crate) fn new(name: String, exchange: &ListedExchange) -> Self {
        Self {
            name,
            kind: exchange.spec.kind.as_str(),
            internal: exchange.spec.is_internal,
            auto_delete: exchange.spec.auto_delete,
            alternate: exchange.alternate.as_ref().map(ToString::to_string),
            bindings: exchange.bindings,
            policy: None,
            policy_alternate: None,
        }
    }

    /// Adds the policy that matches the exchange.
    pub(crate) fn add_policy(&mut self, session: &courant::Session) {
        if let Ok((_, Some(rule))) = session.probe_exchange(&self.name) {
            (self.policy, self.policy_alternate) =
                (Some(rule.name.clone()), rule.alternate.clone());
        }
    }
}

/// Which messages of an exchange a binding leads on: those with a key, a share of all, or those
/// with headers.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "some_whole")]
    pub(crate) weight: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) headers: Option<BTreeMap<String, Json>>,
    /// Whether `all` headers have to match, or `any`.
    #[serde(skip_serializing_if = "Option::is_none", rename = "match")]
    pub(crate) mode: Option<String>,
}

impl PartialSchema for Rule {
    fn schema() -> RefOr<Schema> {
        schema::rule().into()
    }
}

impl ToSchema for Rule {}

impl Rule {
    pub(crate) fn read(&self) -> Result<BindingRule<'_>, Problem> {
        match (&self.key, self.weight, &self.headers) {
            (key, None, None) if self.mode.is_none() => {
                Ok(BindingRule::Key(key.as_deref().unwrap_or_default().as_bytes()))
            }
            (None, Some(weight), None) if self.mode.is_none() => Ok(BindingRule::Weight(weight)),
            (None, None, Some(headers)) => {
                let word = self.mode.as_deref().unwrap_or("all");
                let mode = HeaderMode::from_word(word);
                let mode = mode.ok_or_else(|| Problem::bad("match is all or any"))?;
                let headers = headers.iter().map(|(name, value)| {
                    let value = match value {
                        Json::Null => Value::Null,
                        Json::Bool(is_so) => Value::Bool(*is_so),
                        Json::String(text) => Value::Text(text),
                        Json::Number(number) if number.is_i64() => {
                            Value::Int(number.as_i64().unwrap_or_default())
                        }
                        Json::Number(number) => Value::Float(number.as_f64().unwrap_or_default()),
                        _ => {
                            let detail =
                                format!("the header {name} takes text, a number, true or false");
                            return Err(Problem::bad(detail));
                        }
                    };
                    Ok(Header { name, value })
                });
                let headers = headers.collect::<Result<_, _>>()?;
                Ok(BindingRule::Headers(HeaderFilter { mode, headers }))
            }
            _ => Err(Problem::bad("a binding has one of key, weight and headers")),
        }
    }
}

/// A binding.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Binding {
    /// The exchange or topic it leads from.
    pub(crate) from: String,
    /// What it leads to: `queue:NAME` or `exchange:NAME`.
    pub(crate) to: String,
    /// Which messages it leads on.
    pub(crate) rule: Rule,
}

impl Binding {
    pub(crate) fn new(binding: &ListedBinding) -> Self {
        let kind = match binding.target {
            Target::Queue(_) => "queue",
            Target::Exchange(_) => "exchange",
        };
        let text = || String::from_utf8_lossy(&binding.key).into_owned();
        let rule = match binding.kind {
            ExchangeKind::Headers => match HeaderFilter::decode(&binding.key) {
                Some(filter) => {
                    let headers = filter
                        .headers
                        .iter()
                        .map(|header| (header.name.to_owned(), header_value(&header.value)));
                    let mode = Some(filter.mode.as_str().to_owned());
                    Rule { headers: Some(headers.collect()), mode, ..Rule::default() }
                }
                None => Rule::default(),
            },
            ExchangeKind::Hash => Rule { weight: text().parse().ok(), ..Rule::default() },
            _ => Rule { key: Some(text()).filter(|key| !key.is_empty()), ..Rule::default() },
        };
        Self { from: binding.exchange.to_string(), to: format!("{kind}:{}", binding.to), rule }
    }
}

pub(crate) fn header_value(value: &Value<'_>) -> Json {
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

/// A session of a client.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Session {
    /// Names it as long as it is there.
    #[serde(rename = "session")]
    id: String,
    /// The door it came through.
    door: &'static str,
    /// Whose it is.
    user: String,
    /// Where it comes from.
    source: Option<String>,
    /// What it calls itself.
    client_id: String,
    /// Since when it is there, in milliseconds since 1970.
    since: u64,
    /// Its subscriptions.
    subscriptions: u64,
    /// Its open deliveries.
    open: u64,
    /// Bytes on their way to it.
    held_bytes: u64,
    /// Whether it reads too slowly to be sent more.
    stalled: bool,
    /// Live messages that were dropped because of that.
    dropped: u64,
    /// Messages that it published.
    published: u64,
    /// Messages that it settled.
    settled: u64,
}

impl Session {
    fn new(report: &SessionReport) -> Self {
        let SessionReport { listed, client, .. } = report;
        Self {
            id: session_word(listed.id),
            door: client.door,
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
        }
    }
}

/// A subscription of a client.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Consumer {
    /// Its session.
    session: String,
    /// What it listens to: `queue:NAME` or `exchange:NAME`.
    to: String,
    /// With which key.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    key: String,
    /// Most open deliveries at a time; none for a live subscription.
    credit: Option<u32>,
    /// Its open deliveries.
    open: u32,
    /// Whether they settle themselves.
    auto: bool,
    /// Whether its session reads too slowly to be sent more.
    stalled: bool,
    /// Live messages that were dropped because of that.
    dropped: u64,
    /// What its client calls itself.
    client_id: String,
    /// The door it came through.
    door: &'static str,
    /// Deliveries that it settled, or was sent if it does not settle; none for a live subscription.
    settled: Option<u64>,
    /// Since when its oldest delivery is open, in milliseconds since 1970.
    oldest: Option<u64>,
}

impl Consumer {
    fn new(report: &SubscriptionReport) -> Self {
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let session = session_word(report.session);
        let stalled = report.is_stalled;
        let (client_id, door) = (report.client_id.to_string(), report.door);
        match &report.listening {
            Listening::Live(exchange, key, dropped) => Self {
                session,
                to: format!("exchange:{exchange}"),
                key: text(key),
                credit: None,
                open: 0,
                auto: true,
                stalled,
                dropped: *dropped,
                client_id,
                door,
                settled: None,
                oldest: None,
            },
            Listening::Queue(listed) => {
                let (to, key) = match &listed.source {
                    Some((exchange, key)) => (format!("exchange:{exchange}"), text(key)),
                    None => (format!("queue:{}", listed.queue), String::new()),
                };
                let (credit, auto) = (Some(listed.credit), listed.settling == Settling::Auto);
                let (settled, oldest) = (Some(listed.settled), listed.open_since_ms);
                Self {
                    session,
                    to,
                    key,
                    credit,
                    open: listed.open,
                    auto,
                    stalled,
                    dropped: 0,
                    client_id,
                    door,
                    settled,
                    oldest,
                }
            }
        }
    }
}

/// Work that the broker does in the background.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Worker {
    /// Names it.
    #[serde(rename = "worker")]
    id: u64,
    /// What it does.
    kind: String,
    /// With which queue.
    queue: String,
    /// How many messages it has done.
    done: u64,
    /// How many there are to do.
    ready: u64,
}

impl Worker {
    fn new(report: &WorkerReport) -> Self {
        Self {
            id: u64::from(report.id),
            kind: report.kind.to_string(),
            queue: report.queue.clone(),
            done: report.done,
            ready: report.ready,
        }
    }
}

fn session_word(id: SessionId) -> String {
    format!("{}.{}", id.0.index, id.0.generation)
}

/// A namespace.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Namespace {
    /// Its name.
    name: String,
}

/// What a list may be made of.
pub(crate) trait Listed: Sized {
    /// `None` for anything else.
    fn new(item: Item) -> Option<Self>;
}

macro_rules! listed {
    ($($kind:ident: $pattern:pat => $value:expr;)*) => {$(
        impl Listed for $kind {
            fn new(item: Item) -> Option<Self> {
                match item {
                    $pattern => Some($value),
                    _ => None,
                }
            }
        }
    )*};
}

listed! {
    Queue: Item::Queue(name, queue) => Self::new(name, &queue);
    Exchange: Item::Exchange(name, exchange) => Self::new(name, &exchange);
    Binding: Item::Binding(binding) => Self::new(&binding);
    Session: Item::Session(report) => Self::new(&report);
    Consumer: Item::Subscription(report) => Self::new(&report);
    Worker: Item::Worker(report) => Self::new(&report);
    Namespace: Item::Namespace(name) => Self { name };
    Waiting: Item::Message(message) => Self::new(&message);
}
