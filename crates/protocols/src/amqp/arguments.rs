//! The arguments of queues and bindings as the broker's policies and filters.
//!
//! Those that `RabbitMQ` gives a meaning are in [`POLICIES`]. Others are taken and do nothing, as
//! there: frameworks send arguments of old versions and of plug-ins.

use super::message::value_of;
use super::problem::{Problem, code};
use courant::{
    Header, HeaderFilter, HeaderMode, Overflow, Policy, PolicyValue, QueueOptions, QueuePolicies,
};
use courant_wire::amqp::{Field, Table, TableWriter};

/// Arguments with a whole number, and the policy that each is.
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
];

/// What a declaration says of a queue.
#[derive(Debug, Clone)]
pub(super) struct QueueArguments {
    pub(super) policies: QueuePolicies,
    /// The arguments that it names.
    named: Vec<&'static str>,
}

impl QueueArguments {
    pub(super) fn read(
        (is_durable, is_exclusive, auto_delete): (bool, bool, bool),
        table: Table<'_>,
    ) -> Result<Self, Problem> {
        let mut options = QueueOptions {
            // It goes with its connection.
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
        // Without the argument messages keep their order.
        policies.max_priority = 0;
        for (name, field) in table.iter() {
            set(&mut policies, name, field)?;
        }
        let exchange = table.get("x-dead-letter-exchange");
        if table.get("x-dead-letter-routing-key").is_some() && exchange.is_none() {
            let text = "x-dead-letter-routing-key needs x-dead-letter-exchange";
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        }
        if let Some(key) = policies.dead_letter_key.take_if(|_| exchange == Some(Field::Text(b"")))
        {
            // The default exchange with a key is the queue of that name.
            policies.dead_letter = Some(format!("queue:{key}").into());
        }
        let named = POLICIES.iter().map(|(argument, _)| *argument);
        let named = named.filter(|argument| table.get(argument).is_some()).collect();
        Ok(Self { policies, named })
    }

    /// What a queue that is there has otherwise. What the declaration does not name does not
    /// matter: it may come from another protocol, or have been changed since.
    pub(super) fn difference(&self, there: &QueuePolicies) -> Option<&'static str> {
        let own =
            [("durable", "durable"), ("exclusive", "exclusive"), ("auto_delete", "auto_delete")];
        let named = POLICIES.iter().filter(|(argument, _)| self.named.contains(argument));
        let differs = |(_, name): &&(&str, &str)| {
            let policy = Policy::find(name);
            policy.is_some_and(|policy| policy.get(there) != policy.get(&self.policies))
        };
        own.iter().chain(named).find(differs).map(|(argument, _)| *argument)
    }
}

/// Returns true if a queue's argument means something here.
pub fn is_argument(name: &str) -> bool {
    name == "x-queue-type" || POLICIES.iter().any(|(argument, _)| *argument == name)
}

/// The arguments that `RabbitMQ` would show of a queue.
pub(crate) fn arguments_of(policies: &QueuePolicies) -> serde_json::Value {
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
            ("x-overflow", _) => match policies.overflow {
                Overflow::DropOldest => "drop-head".into(),
                _ => "reject-publish".into(),
            },
            ("x-single-active-consumer", _) => true.into(),
            ("x-delivery-limit", PolicyValue::Number(most)) => most.saturating_sub(1).into(),
            // That of most queues.
            ("x-max-priority", PolicyValue::Number(0)) => continue,
            (_, PolicyValue::Number(number)) => number.into(),
            (_, PolicyValue::Text(text)) => text.as_ref().into(),
        };
        arguments.insert((*argument).to_owned(), value);
    }
    arguments.into()
}

/// The policies that a queue of `RabbitMQ` has, by its arguments in JSON and whether it is durable,
/// exclusive, and goes with its last consumer.
///
/// # Errors
/// If an argument has a value that it does not take; the text says which.
pub fn queue_policies(
    flags: (bool, bool, bool),
    arguments: &serde_json::Map<String, serde_json::Value>,
) -> Result<QueuePolicies, String> {
    let mut table = Vec::new();
    TableWriter::write(&mut table, |table| {
        for (name, value) in arguments {
            let field = match value {
                serde_json::Value::Bool(is_so) => Field::Bool(*is_so),
                serde_json::Value::Number(number) => {
                    number.as_i64().map_or(Field::Void, |number| Field::Int(b'l', number))
                }
                serde_json::Value::String(text) => Field::Text(text.as_bytes()),
                _ => Field::Void,
            };
            table.add(name, field);
        }
    });
    let table = Table::new(table.get(4..).unwrap_or_default()).map_err(|it| it.to_string())?;
    let read = QueueArguments::read(flags, table).map_err(|problem| problem.text)?;
    Ok(read.policies)
}

fn set(policies: &mut QueuePolicies, name: &str, field: Field<'_>) -> Result<(), Problem> {
    let wrong = |takes: &str| {
        let text = format!("invalid arg '{name}' for queue: it takes {takes}");
        Err(Problem::channel(code::PRECONDITION_FAILED, text))
    };
    let text = |field| match field {
        Field::Text(text) => std::str::from_utf8(text).ok(),
        _ => None,
    };
    match name {
        "x-queue-type" => {
            return match text(field) {
                Some("classic" | "quorum") => Ok(()),
                _ => wrong("classic or quorum; there are no streams"),
            };
        }
        "x-overflow" => {
            policies.options.overflow = match text(field) {
                Some("drop-head") => Overflow::DropOldest,
                Some("reject-publish" | "reject-publish-dlx") => Overflow::Reject,
                _ => return wrong("drop-head, reject-publish or reject-publish-dlx"),
            };
            return Ok(());
        }
        _ => {}
    }
    let Some((_, policy)) = POLICIES.iter().find(|(argument, _)| *argument == name) else {
        return Ok(());
    };
    let Some(policy) = Policy::find(policy) else { return Ok(()) };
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
        // So many may fail before the one that is the last.
        ("x-max-priority", Field::Int(_, most)) if (0..=255).contains(&most) => {
            PolicyValue::Number(u64::try_from(most).unwrap_or(0).min(31))
        }
        ("x-delivery-limit", Field::Int(_, limit)) if limit < 0 => return Ok(()),
        ("x-delivery-limit", Field::Int(_, limit)) => {
            PolicyValue::Number(u64::try_from(limit).unwrap_or(0).saturating_add(1))
        }
        (_, Field::Int(_, number)) => match u64::try_from(number) {
            // What has to be read at once or not at all is gone after a millisecond.
            Ok(0) if name == "x-message-ttl" => PolicyValue::Number(1),
            Ok(number) => PolicyValue::Number(number),
            Err(_) => return wrong(policy.takes),
        },
        _ => return wrong(policy.takes),
    };
    policy.set(policies, value).or_else(|_| wrong(policy.takes))
}

/// What a binding of a headers exchange wants.
pub(super) fn filter(table: Table<'_>) -> Result<HeaderFilter<'_>, Problem> {
    let mode = match table.get("x-match") {
        None => HeaderMode::All,
        Some(Field::Text(word)) => {
            let word = std::str::from_utf8(word).unwrap_or_default();
            HeaderMode::from_word(word).ok_or_else(|| {
                let text = format!("Invalid x-match field value '{word}'; expected all or any");
                Problem::channel(code::PRECONDITION_FAILED, text)
            })?
        }
        Some(_) => {
            let text = "Invalid x-match field type; expected longstr";
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        }
    };
    let headers = table.iter().filter(|(name, _)| *name != "x-match");
    let headers = headers.map(|(name, field)| Header { name, value: value_of(field) }).collect();
    Ok(HeaderFilter { mode, headers })
}
