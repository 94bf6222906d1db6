//! Translates the arguments of queues and bindings to queue settings and header filters.
//!
//! [`POLICIES`] lists the arguments that have an effect. Like `RabbitMQ`, the adapter accepts and
//! stores all others, because frameworks send arguments meant for old versions and for plugins.

use super::message::{json, value_or_nested};
use super::problem::Problem;
use courant::limits::{ARGUMENTS_BYTES_MAX, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
use courant::{
    AmqpOverflow, Header, HeaderFilter, HeaderMode, Overflow, Policy, PolicyRule, PolicyValue,
    QueueOptions, QueuePolicies, QueueType,
};
use courant_wire::amqp::{Field, List, Table, TableWriter};

type Object = serde_json::Map<String, serde_json::Value>;

/// The supported queue arguments, each with the name of its queue setting.
pub(super) const POLICIES: &[(&str, &str)] = &[
    ("x-message-ttl", "message_ttl"),
    ("x-expires", "expires"),
    ("x-max-length", "max_length"),
    ("x-max-length-bytes", "max_bytes"),
    ("x-delivery-limit", "max_attempts"),
    ("x-dead-letter-exchange", "dead_letter"),
    ("x-dead-letter-routing-key", "dead_letter_key"),
    ("x-single-active-consumer", "single_active"),
    ("x-overflow", "overflow"),
    ("x-max-priority", "max_priority"),
    ("x-consumer-timeout", "consumer_timeout"),
];

/// The prefix of the keys of a policy definition that stand for settings which `RabbitMQ` lacks.
pub(crate) const OWN_KEY: &str = "courant-";

/// The values of `x-overflow`.
const OVERFLOWS: [(&str, AmqpOverflow); 3] = [
    ("drop-head", AmqpOverflow::DropHead),
    ("reject-publish", AmqpOverflow::RejectPublish),
    ("reject-publish-dlx", AmqpOverflow::RejectPublishDlx),
];

/// The queue settings that a `queue.declare` specifies.
#[derive(Debug, Clone)]
pub(super) struct QueueArguments {
    pub(super) policies: QueuePolicies,
    /// The arguments that the declaration contains.
    named: Vec<&'static str>,
}

impl QueueArguments {
    pub(super) fn read(
        (is_durable, is_exclusive, auto_delete): (bool, bool, bool),
        table: Table<'_>,
    ) -> Result<Self, Problem> {
        let mut options = QueueOptions {
            // An exclusive queue is deleted with its connection, so it is never durable.
            durable: is_durable && !is_exclusive,
            exclusive: is_exclusive,
            auto_delete,
            ..QueueOptions::default()
        };
        let has_limit =
            ["x-max-length", "x-max-length-bytes"].iter().any(|it| table.get(it).is_some());
        if has_limit {
            options.overflow = Overflow::DropOldest;
        }
        let mut policies = QueuePolicies::from(options);
        // Without `x-max-priority`, the queue ignores priorities.
        policies.max_priority = 0;
        policies.queue_type = QueueType::Classic;
        for (name, field) in table.iter() {
            set(&mut policies, name, field)?;
        }
        let exchange = table.get("x-dead-letter-exchange");
        if table.get("x-dead-letter-routing-key").is_some() && exchange.is_none() {
            let text = "x-dead-letter-routing-key requires x-dead-letter-exchange";
            return Err(Problem::precondition(text));
        }
        if let Some(key) = policies.dead_letter_key.take_if(|_| exchange == Some(Field::Text(b"")))
        {
            // The default exchange routes to the queue that the routing key names.
            policies.dead_letter = Some(format!("queue:{key}").into());
        }
        let written = object(table);
        let derived = arguments_of(&policies);
        let mut names = written.keys().chain(derived.keys());
        if names.any(|name| name != "x-queue-type" && written.get(name) != derived.get(name)) {
            let text = stored("arguments", &written).map_err(Problem::precondition);
            policies.arguments = Some(text?.into());
        }
        let named = POLICIES.iter().map(|(argument, _)| *argument);
        let named = named.filter(|argument| table.get(argument).is_some()).collect();
        Ok(Self { policies, named })
    }

    /// Returns the settings of the arguments, without those that every AMQP queue has.
    pub(super) fn for_native_queue(mut self) -> QueuePolicies {
        self.policies.queue_type = QueueType::Native;
        if !self.named.contains(&"x-max-priority") {
            self.policies.max_priority = QueuePolicies::default().max_priority;
        }
        self.policies
    }

    /// Returns the first argument in which an existing queue differs. Arguments that the
    /// declaration omits are not compared, because another protocol or a later change may have set
    /// them. An operator's change overrides an argument.
    pub(super) fn difference(&self, there: &QueuePolicies) -> Option<&'static str> {
        let own =
            [("durable", "durable"), ("exclusive", "exclusive"), ("auto_delete", "auto_delete")];
        let named = POLICIES.iter().filter(|(argument, _)| self.named.contains(argument));
        // Earlier releases stored these arguments differently, in a native queue.
        let mut earlier = self.policies.clone();
        earlier.max_priority = earlier.max_priority.min(31);
        earlier.options.message_ttl_ms = earlier.message_ttl_ms.map(|ms| ms.max(1));
        earlier.consumer_timeout_ms = None;
        // AMQP has no name for `block`, so it is exported as `reject-publish`.
        let mut there = there.clone();
        if there.overflow == Overflow::Block {
            there.options.overflow = Overflow::Reject;
        }
        let differs = |(_, name): &&(&str, &str)| {
            Policy::find(name).is_some_and(|policy| {
                let value = policy.get(&there);
                value != policy.get(&self.policies)
                    && !policy.was_changed(&there)
                    && (there.follows_rabbitmq() || value != policy.get(&earlier))
            })
        };
        own.iter().chain(named).find(differs).map(|(argument, _)| *argument)
    }
}

/// Returns true if a queue argument has an effect in Courant.
pub fn is_argument(name: &str) -> bool {
    name == "x-queue-type" || POLICIES.iter().any(|(argument, _)| *argument == name)
}

/// Converts a table to JSON.
pub(super) fn object(table: Table<'_>) -> Object {
    table.iter().map(|(name, field)| (name.to_owned(), json(field))).collect()
}

/// Returns the text in which the broker stores arguments or metadata.
pub(crate) fn stored(what: &str, object: &Object) -> Result<String, String> {
    let text = serde_json::to_string(object).ok().filter(|it| it.len() <= ARGUMENTS_BYTES_MAX);
    text.ok_or_else(|| format!("the {what} can have at most {ARGUMENTS_BYTES_MAX} bytes as JSON"))
}

/// Reverses [`stored`].
pub(crate) fn parsed(text: Option<&str>) -> Object {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the arguments with which a queue was declared. An argument whose setting has been
/// changed since then has the current value.
pub(crate) fn declared_arguments(settings: &QueuePolicies) -> Object {
    let (mut written, mut now) = (parsed(settings.arguments.as_deref()), arguments_of(settings));
    if settings.has_default_delivery_limit() {
        now.remove("x-delivery-limit");
    }
    let then = queue_policies((true, false, false), &written);
    let then = then.map_or_default(|it| arguments_of(&it));
    written.retain(|name, _| then.get(name) == now.get(name));
    now.extend(written);
    now
}

/// Returns the arguments that express these settings.
pub(crate) fn arguments_of(policies: &QueuePolicies) -> Object {
    let mut arguments = serde_json::Map::new();
    for (argument, name) in POLICIES {
        let Some(policy) = Policy::find(name) else { continue };
        let value = policy.get(policies).filter(|value| policy.usual().as_ref() != Some(value));
        let Some(value) = value else { continue };
        let value = match (*argument, value) {
            ("x-dead-letter-exchange", PolicyValue::Text(to)) => match to.split_once(':') {
                Some(("queue", queue)) => {
                    let key = "x-dead-letter-routing-key".to_owned();
                    arguments.insert(key, queue.into());
                    "".into()
                }
                Some((_, exchange)) => exchange.into(),
                None => continue,
            },
            ("x-overflow", _) | ("x-max-priority", PolicyValue::Number(0)) => continue,
            ("x-single-active-consumer", _) => true.into(),
            ("x-delivery-limit", PolicyValue::Number(most)) => most.saturating_sub(1).into(),

            (_, PolicyValue::Number(number)) => number.into(),
            (_, PolicyValue::Text(text)) => text.as_ref().into(),
        };
        arguments.insert((*argument).to_owned(), value);
    }
    let is_default = policies.follows_rabbitmq() && policies.amqp_overflow == AmqpOverflow::Unset;
    let has_limit = policies.max_length.is_some() || policies.max_bytes.is_some();
    let overflow = match (policies.overflow, policies.amqp_overflow) {
        (Overflow::DropOldest, _) => (!is_default).then_some("drop-head"),
        (_, AmqpOverflow::RejectPublishDlx) => Some("reject-publish-dlx"),
        (_, declared) => (has_limit || declared != AmqpOverflow::Unset).then_some("reject-publish"),
    };
    arguments.extend(overflow.map(|word| ("x-overflow".to_owned(), word.into())));
    if policies.queue_type == QueueType::Quorum {
        arguments.insert("x-queue-type".to_owned(), "quorum".into());
    }
    arguments
}

/// Converts a `RabbitMQ` queue's flags (durable, exclusive and auto-delete) and its JSON arguments
/// to queue settings.
///
/// # Errors
/// Fails with a message that names the argument whose value is invalid.
pub fn queue_policies(
    flags: (bool, bool, bool),
    arguments: &Object,
) -> Result<QueuePolicies, String> {
    let table = encode_json(arguments);
    let table = Table::new(&table).map_err(|it| it.to_string())?;
    let read = QueueArguments::read(flags, table).map_err(Problem::into_reason)?;
    Ok(read.policies)
}

/// Adds the keys of a `RabbitMQ` policy definition to a policy, and returns the keys that have no
/// effect here.
///
/// # Errors
/// Fails if a key has an invalid value.
pub fn define_policy(rule: &mut PolicyRule, definition: &Object) -> Result<Vec<String>, String> {
    let (table, mut ignored) = (encode_json(definition), Vec::new());
    for (key, field) in Table::new(&table).map_err(|it| it.to_string())?.iter() {
        if let Some(name) = key.strip_prefix(OWN_KEY) {
            rule.settings.push(own_setting(name, field).ok_or_else(|| {
                format!("{key} must be a queue setting with its value as a string")
            })?);
            continue;
        }
        let argument = format!("x-{key}");
        let known = POLICIES.iter().find(|(it, _)| *it == argument);
        let known =
            known.and_then(|(_, name)| Policy::find(name)).filter(|it| PolicyRule::allows(it));
        match (key, field, known) {
            ("alternate-exchange", Field::Text(name), _) => {
                rule.alternate = Some(String::from_utf8_lossy(name).into_owned());
            }
            ("alternate-exchange", ..) => return Err(format!("{key} must be a string")),
            (_, _, Some(setting)) => {
                let mut all = QueuePolicies::default();
                all.queue_type = QueueType::Classic;
                set(&mut all, &argument, field).map_err(Problem::into_reason)?;
                let also = Policy::find("amqp_overflow").filter(|_| key == "overflow");
                let settings = [setting].into_iter().chain(also);
                rule.settings.extend(settings.filter_map(|it| Some((it, it.get(&all)?))));
            }
            _ => ignored.push(key.to_owned()),
        }
    }
    rule.rabbitmq_definition = Some(serde_json::Value::from(definition.clone()).to_string());
    Ok(ignored)
}

fn own_setting(name: &str, field: Field<'_>) -> Option<(&'static Policy, PolicyValue)> {
    let (setting, Field::Text(text)) = (Policy::find(name)?, field) else { return None };
    Some((setting, setting.parse(std::str::from_utf8(text).ok()?).ok()?))
}

/// Encodes a JSON object as the fields of a table.
pub(crate) fn encode_json(object: &Object) -> Vec<u8> {
    let mut table = Vec::new();
    TableWriter::write(&mut table, |table| {
        for (name, value) in object {
            with_field(value, &mut |field| _ = table.add(name, field));
        }
    });
    table.split_off(4)
}

fn with_field(value: &serde_json::Value, take: &mut dyn FnMut(Field<'_>)) {
    use serde_json::Value as Json;
    match value {
        Json::Null => take(Field::Void),
        Json::Bool(flag) => take(Field::Bool(*flag)),
        Json::Number(number) => take(number.as_i64().map_or_else(
            || Field::Double(number.as_f64().unwrap_or_default()),
            |number| Field::Int(b'l', number),
        )),
        Json::String(text) => take(Field::Text(text.as_bytes())),
        Json::Object(object) => {
            take(Table::new(&encode_json(object)).map_or(Field::Void, Field::Table));
        }
        Json::Array(items) => {
            let mut bytes = Vec::new();
            for item in items {
                with_field(item, &mut |field| field.write(&mut bytes));
            }
            take(List::new(&bytes).map_or(Field::Void, Field::List));
        }
    }
}

fn set(policies: &mut QueuePolicies, name: &str, field: Field<'_>) -> Result<(), Problem> {
    let wrong = |takes: &str| {
        Err(Problem::precondition(format!("invalid arg '{name}' for queue: it must be {takes}")))
    };
    let text = |field| match field {
        Field::Text(text) => std::str::from_utf8(text).ok(),
        _ => None,
    };
    match name {
        "x-queue-type" => {
            policies.queue_type = match text(field) {
                Some("classic") => QueueType::Classic,
                Some("quorum") => QueueType::Quorum,
                _ => return wrong("classic or quorum (streams are not supported)"),
            };
            return Ok(());
        }
        "x-overflow" => {
            let Some((_, declared)) = OVERFLOWS.iter().find(|(word, _)| text(field) == Some(word))
            else {
                return wrong("drop-head, reject-publish or reject-publish-dlx");
            };
            let drops = *declared == AmqpOverflow::DropHead;
            policies.options.overflow = if drops { Overflow::DropOldest } else { Overflow::Reject };
            policies.amqp_overflow = *declared;
            return Ok(());
        }
        _ => {}
    }
    let Some((_, policy)) = POLICIES.iter().find(|(argument, _)| *argument == name) else {
        return Ok(());
    };
    let Some(policy) = Policy::find(policy) else { return Ok(()) };
    let accepted = match name {
        "x-delivery-limit" => "an integer".to_owned(),
        "x-single-active-consumer" => "a boolean".to_owned(),
        _ => policy.accepted(policies),
    };
    let value = match (name, field) {
        ("x-dead-letter-exchange", field) => match text(field) {
            Some(exchange) => PolicyValue::Text(format!("exchange:{exchange}").into()),
            None => return wrong("the name of an exchange"),
        },
        ("x-dead-letter-routing-key", field) => match text(field) {
            Some(key) => PolicyValue::Text(key.into()),
            None => return wrong("a routing key"),
        },
        ("x-single-active-consumer", Field::Bool(is_so)) => PolicyValue::Number(is_so.into()),
        ("x-consumer-timeout", Field::Int(_, ms)) if ms >= 0 => {
            PolicyValue::Number(ms.unsigned_abs().clamp(VISIBILITY_MS_MIN, VISIBILITY_MS_MAX))
        }
        ("x-delivery-limit", Field::Int(_, limit)) if limit < 0 => return Ok(()),
        // The argument counts redeliveries. Applications use huge limits to mean no limit.
        ("x-delivery-limit", Field::Int(_, limit)) => {
            PolicyValue::Number((limit.unsigned_abs() + 1).min(policy.range.1))
        }
        ("x-max-length" | "x-max-length-bytes", Field::Int(_, limit)) if limit >= 0 => {
            PolicyValue::Number(limit.unsigned_abs().min(policy.range.1))
        }
        (_, Field::Int(_, number)) => match u64::try_from(number) {
            Ok(number) => PolicyValue::Number(number),
            Err(_) => return wrong(&accepted),
        },
        _ => return wrong(&accepted),
    };
    policy.set(policies, value).or_else(|_| wrong(&accepted))
}

/// Returns the lists and tables among the arguments as JSON, which is how headers store them.
pub(super) fn nested_values(table: Table<'_>) -> Vec<String> {
    let nested =
        table.iter().filter(|(_, field)| matches!(field, Field::List(_) | Field::Table(_)));
    nested.map(|(_, field)| json(field).to_string()).collect()
}

/// Returns the filter of a binding to a headers exchange. `nested` has its [`nested_values`].
pub(super) fn filter<'a>(
    table: Table<'a>,
    nested: &'a [String],
) -> Result<HeaderFilter<'a>, Problem> {
    let mode = match table.get("x-match") {
        None => HeaderMode::All,
        Some(Field::Text(word)) => {
            let word = std::str::from_utf8(word).unwrap_or_default();
            HeaderMode::from_word(word).ok_or_else(|| {
                let text = format!("Invalid x-match field value '{word}'; expected all or any");
                Problem::precondition(text)
            })?
        }
        Some(_) => {
            return Err(Problem::precondition("Invalid x-match field type; expected longstr"));
        }
    };
    let headers = table.iter().filter(|(name, _)| *name != "x-match");
    let mut nested = nested.iter();
    let header = |(name, field)| Header { name, value: value_or_nested(field, &mut nested) };
    Ok(HeaderFilter { mode, headers: headers.map(header).collect() })
}
