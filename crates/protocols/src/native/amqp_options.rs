//! Runs the commands whose options the AMQP adapter translates: bindings with arguments, virtual
//! hosts with metadata, and policies, which can have a `RabbitMQ` definition.

use courant::convert::input;
use courant::{
    ApplyTo, Policy, PolicyRule, QueuePolicies, QueueType, Refusal, Refused, Resource, Session,
};
use courant_wire::Excerpt;
use courant_wire::amqp::Table;
use courant_wire::text::{Command, Destination, DestinationKind, Key, Options, Verb};
use serde_json::{Map, Value};

use crate::amqp::arguments::encode_json;
use crate::amqp::{self, define_policy};
use crate::native::option::{text, words};
use crate::native::request::{self, ARGUMENTS, object};

/// Runs a command if it is one of these, and returns whether it was.
pub(super) async fn run(session: &mut Session, command: &Command<'_>) -> Result<bool, Refused> {
    match command {
        Command::Manage { verb: Verb::Declare, destination, options }
            if destination.kind == DestinationKind::Policy =>
        {
            declare_policy(session, &request::name(destination)?, options).await?;
        }
        Command::Manage { verb: Verb::Declare, destination, options }
            if destination.kind == DestinationKind::Namespace =>
        {
            let name = request::name(destination)?;
            request::reject_settings(options, &["metadata"])?;
            let Some(metadata) = object(options, "metadata")? else { return Ok(false) };
            let fields = Map::from_iter([("metadata".to_owned(), metadata.into())]);
            amqp::vhost::declare(session, &name, &fields).await?;
        }
        Command::ManagePair { verb: Verb::Bind, source, target, options } => {
            let Some(arguments) = object(options, ARGUMENTS)? else { return Ok(false) };
            bind(session, source, target, options, &arguments).await?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

async fn bind(
    session: &mut Session,
    source: &Destination<'_>,
    target: &Destination<'_>,
    options: &Options<'_>,
    arguments: &Map<String, Value>,
) -> Result<(), Refused> {
    let (from, to) = (request::target(source)?, request::target(target)?);
    let rule = request::rule(options)?;
    let (Resource::Exchange(from), None, None) =
        (input::resource(&from, None)?, rule.weight, rule.headers)
    else {
        let sentence = "arguments: requires an exchange, and no option other than key:";
        return Err(Refused::bad_option(sentence));
    };
    let (to, key) = (input::resource(&to, None)?, rule.key.unwrap_or_default());
    let table = encode_json(arguments);
    let table = Table::new(&table).map_err(|it| Refused::bad_option(it.to_string()))?;
    let bound = amqp::declare::binding(session, (from, to), (key.as_bytes(), table), true).await;
    bound.map(drop).map_err(|it| Refused::new(it.refusal, it.into_reason()))
}

/// Handles `DECLARE policy:NAME`, which creates or replaces a policy.
async fn declare_policy(
    session: &mut Session,
    name: &str,
    options: &Options<'_>,
) -> Result<(), Refused> {
    let (mut rule, mut pattern) = (PolicyRule::new(name, ""), None);
    rule.is_operator = options.yes_no(Key::Operator) == Some(true);
    rule.alternate = text(options, Key::Alternate)?;
    for (word, value) in words(options)? {
        let shown = Excerpt::from(value.as_bytes());
        let wrong = |expected: &str| {
            Refused::bad_option(format!("{word}:{shown} is not valid: {word} must be {expected}"))
        };
        match (word, Policy::find(word)) {
            ("pattern", _) => pattern = Some(value.clone()),
            ("priority", _) => rule.priority = value.parse().map_err(|_| wrong("an integer"))?,
            ("apply_to", _) => {
                let all = || format!("one of {}", ApplyTo::ALL.map(ApplyTo::as_str).join(", "));
                rule.apply_to = ApplyTo::from_word(&value).ok_or_else(|| wrong(&all()))?;
            }
            ("definition", _) => {
                let definition =
                    serde_json::from_str(&value).map_err(|_| wrong("a JSON object"))?;
                define_policy(&mut rule, &definition).map_err(Refused::bad_option)?;
            }
            (_, Some(setting)) => {
                // A policy has the ranges of a classic queue.
                let mut classic = QueuePolicies::default();
                classic.queue_type = QueueType::Classic;
                let value =
                    setting.parse(&value).map_err(|_| wrong(&setting.accepted(&classic)))?;
                rule.settings.push((setting, value));
            }
            (_, None) => {
                let word = Excerpt::from(word.as_bytes());
                return Err(Refused::bad_option(format!(
                    "unknown policy option {word}. Use pattern, priority, apply_to, operator, \
                     alternate, definition or a queue setting"
                )));
            }
        }
    }
    rule.pattern = pattern.ok_or_else(|| Refused::about(Refusal::MissingField, "pattern:"))?;
    session.set_policy(rule).await
}
