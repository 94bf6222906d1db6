//! Translates between the JSON of queues, exchanges, bindings and policies and the AMQP adapter.

use courant::{
    Details, ExchangeKind, ListedExchange, Name, Overflow, PolicyRule, QueuePolicies, QueueType,
    Refusal, Session,
};
use courant_wire::amqp::Table;
use serde_json::{Map, Value, json};

use super::fields::Fields;
use crate::amqp::arguments::{declared_arguments, parsed};
use crate::amqp::{self, STAND_IN, arguments_of, declare};
use crate::http::problem::Problem;

/// AMQP's limit on names and other short strings.
const SHORT_BYTES_MAX: usize = 255;
const TABLE_DEPTH_MAX: usize = 8;
const TABLE_BYTES_MAX: usize = 64 << 10;

/// The prefixes of the policy keys that are valid in `RabbitMQ`, but have no effect here.
const IGNORED_KEYS: [&str; 12] = [
    "consumer-disconnected-timeout",
    "dead-letter-strategy",
    "federation-upstream",
    "ha-",
    "initial-cluster-size",
    "max-age",
    "max-in-memory-",
    "queue-",
    "routing-key",
    "shards-per-node",
    "stream-",
    "target-group-size",
];

impl From<amqp::problem::Problem> for Problem {
    fn from(problem: amqp::problem::Problem) -> Self {
        let (name, text) = problem.text.split_once(" - ").unwrap_or(("", &problem.text));
        match problem.refusal {
            Refusal::BadOption if name == "ACCESS_REFUSED" => {
                Self::new(Refusal::ReservedName, text.to_owned())
            }
            Refusal::BadFrame => Self::bad(text),
            refusal => Self::new(refusal, text.to_owned()),
        }
    }
}

/// Returns a text if it fits into a short string. The error calls it `what`.
pub(super) fn short(what: impl std::fmt::Display, text: &str) -> Result<&str, Problem> {
    let too_long = || Problem::bad(format!("{what} can have at most {SHORT_BYTES_MAX} bytes"));
    (text.len() <= SHORT_BYTES_MAX).then_some(text).ok_or_else(too_long)
}

/// A JSON object in the encoding of an AMQP table.
pub(super) struct Encoded(Vec<u8>);

impl Encoded {
    pub(super) fn new(object: &Map<String, Value>) -> Result<Self, Problem> {
        if !object_fits(object, TABLE_DEPTH_MAX) {
            return Err(Problem::bad(format!(
                "arguments and headers can have at most {TABLE_DEPTH_MAX} levels, and names of at \
                 most {SHORT_BYTES_MAX} bytes"
            )));
        }
        let bytes = amqp::arguments::encode_json(object);
        if bytes.len() > TABLE_BYTES_MAX {
            let detail = format!("arguments and headers can have at most {TABLE_BYTES_MAX} bytes");
            return Err(Problem::bad(detail));
        }
        Ok(Self(bytes))
    }

    pub(super) fn table(&self) -> Result<Table<'_>, Problem> {
        Table::new(&self.0).map_err(|error| Problem::bad(error.to_string()))
    }
}

fn object_fits(object: &Map<String, Value>, levels: usize) -> bool {
    object.iter().all(|(name, value)| name.len() <= SHORT_BYTES_MAX && fits(value, levels - 1))
}

fn fits(value: &Value, levels: usize) -> bool {
    match value {
        Value::Object(object) => levels > 0 && object_fits(object, levels),
        Value::Array(items) => levels > 0 && items.iter().all(|item| fits(item, levels - 1)),
        _ => true,
    }
}

/// Declares a queue. Returns true if it is new.
pub(super) async fn declare_queue(
    session: &mut Session,
    name: &str,
    fields: &Fields,
) -> Result<bool, Problem> {
    if name.is_empty() {
        return Err(Problem::bad("the name of a queue cannot be empty"));
    }
    let flags = (fields.flag("durable")?, false, fields.flag("auto_delete")?);
    let arguments = Encoded::new(&fields.object("arguments")?)?;
    let is_new = declare::queue(session, (name, false), flags, arguments.table()?).await?;
    // As over AMQP, a declaration counts as a use of a queue that can expire.
    let _ = session.routed().probe_queue(name).await;
    Ok(is_new)
}

/// Returns the fields with which a queue was declared.
pub(super) fn queue(settings: &QueuePolicies) -> Value {
    let kind = if settings.queue_type == QueueType::Quorum { "quorum" } else { "classic" };
    let mut arguments = Value::Object(declared_arguments(settings));
    if settings.follows_rabbitmq() {
        arguments["x-queue-type"] = kind.into();
    }
    json!({"type": kind, "durable": settings.durable, "auto_delete": settings.auto_delete,
           "arguments": arguments})
}

/// Declares an exchange. Returns true if it is new.
pub(super) async fn declare_exchange(
    session: &mut Session,
    name: &str,
    fields: &Fields,
) -> Result<bool, Problem> {
    let kind = fields.text("type")?.unwrap_or("direct");
    let flags = (fields.flag("durable")?, fields.flag("auto_delete")?, fields.flag("internal")?);
    let arguments = Encoded::new(&fields.object("arguments")?)?;
    Ok(declare::exchange(session, (name, kind), flags, arguments.table()?).await?)
}

/// Returns the fields with which an exchange was declared, and its policy.
pub(super) fn exchange(exchange: &ListedExchange, details: &Details) -> Value {
    let Details { extras, policy, .. } = details;
    let kind = match exchange.spec.kind {
        ExchangeKind::Hash => "x-consistent-hash",
        kind => kind.as_str(),
    };
    let alternate = exchange.alternate.as_ref().map(Name::as_str);
    let arguments = [
        ("alternate-exchange", alternate.map(|name| name.trim_start_matches(STAND_IN))),
        ("x-delayed-type", extras.is_delayed.then_some(kind)),
        ("hash-header", extras.hash_header.as_deref()),
        ("hash-property", extras.hash_property.as_deref()),
    ];
    let arguments =
        arguments.into_iter().filter_map(|(key, it)| Some((key.to_owned(), json!(it?))));
    let arguments = parsed(extras.arguments.as_deref()).into_iter().chain(arguments);
    let mut object = json!({
        "type": if extras.is_delayed { "x-delayed-message" } else { kind },
        "durable": extras.durable.unwrap_or(true),
        "auto_delete": exchange.spec.auto_delete,
        "internal": exchange.spec.is_internal,
        "arguments": arguments.collect::<Value>(),
    });
    if let Some(rule) = policy {
        object["policy"] = json!(rule.name);
    }
    object
}

/// Adds a definition to a policy, and returns its keys that have no effect.
pub(super) fn define_policy(
    rule: &mut PolicyRule,
    definition: &Map<String, Value>,
) -> Result<Vec<String>, Problem> {
    let name = rule.name.clone();
    let invalid = |reason: &str| Problem::bad(format!("cannot set policy {name:?}: {reason}"));
    if definition.is_empty() {
        return Err(invalid("its definition is empty"));
    }
    Encoded::new(definition)?;
    let ignored = amqp::define_policy(rule, definition).map_err(|reason| invalid(&reason))?;
    let is_valid = |key: &&String| IGNORED_KEYS.iter().any(|prefix| key.starts_with(prefix));
    match ignored.iter().find(|key| !is_valid(key)) {
        Some(key) => Err(invalid(&format!("{key:?} is not a policy key"))),
        None => Ok(ignored),
    }
}

/// Returns the definition of a policy. A setting that `RabbitMQ` cannot express has a key of its
/// own.
pub(super) fn policy_definition(rule: &PolicyRule) -> Map<String, Value> {
    if let Some(Ok(definition)) = rule.rabbitmq_definition.as_deref().map(serde_json::from_str) {
        return definition;
    }
    let mut settings = QueuePolicies::default();
    settings.queue_type = QueueType::Classic;
    for (setting, value) in &rule.settings {
        // The broker has checked the values.
        let _ = setting.set(&mut settings, value.clone());
    }
    let arguments = arguments_of(&settings);
    let keys = arguments.into_iter().map(|(key, it)| (key.trim_start_matches("x-").to_owned(), it));
    let mut definition: Map<_, _> = keys.collect();
    if rule.settings.iter().all(|(setting, _)| setting.name != "overflow") {
        definition.remove("overflow");
    }
    // These keys would mean something else when the definition is imported.
    let to = settings.dead_letter.as_deref().unwrap_or_default();
    definition.retain(|key, _| match &**key {
        "delivery-limit" => false,
        "overflow" => settings.overflow != Overflow::Block,
        "dead-letter-exchange" => !to.starts_with("topic:"),
        _ => true,
    });
    let mut expressed = PolicyRule::default();
    _ = amqp::define_policy(&mut expressed, &definition);
    for (setting, value) in &rule.settings {
        if expressed.settings.iter().all(|(it, _)| it != setting) {
            let key = format!("{}{}", amqp::OWN_KEY, setting.name);
            definition.insert(key, setting.text(value).into());
        }
    }
    let alternate = rule.alternate.as_deref();
    definition.extend(alternate.map(|name| ("alternate-exchange".to_owned(), name.into())));
    definition
}

/// Returns the fields that name the policies of a queue, and their combined definition.
pub(super) fn applied_policies(details: &Details) -> Value {
    let policies = details.applied.iter().flat_map(|it| [&it.policy, &it.operator_policy]);
    let (mut object, mut effective) = (json!({}), Map::new());
    for (field, rule) in ["policy", "operator_policy"].into_iter().zip(policies) {
        let Some(rule) = rule else { continue };
        object[field] = json!(rule.name);
        for (key, value) in policy_definition(rule) {
            // A negative number means no limit.
            let limit = |value: &Value| value.as_u64().unwrap_or(u64::MAX);
            if effective.get(&key).is_none_or(|current| limit(&value) <= limit(current)) {
                effective.insert(key, value);
            }
        }
    }
    object["effective_policy_definition"] = effective.into();
    object
}
