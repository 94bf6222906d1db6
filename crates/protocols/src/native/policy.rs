//! Policies, and the AMQP options of other objects, in the text protocol.

use courant::{
    AdminAnswer, AppliedPolicies, ApplyTo, Entry, ExchangeExtras, ExchangeKind, Item, ListedQueue,
    Name, Policy, PolicyRule, PolicyValue, QueuePolicies, QueueType, Refusal, Resource, Session,
};
use courant_wire::Excerpt;
use courant_wire::amqp::Table;
use courant_wire::text::{Key, Line, Options};
use serde_json::{Map, Value};

use crate::amqp::arguments::{encode_json, stored};
use crate::amqp::{self, define_policy};
use crate::native::option::{not_text, text};
use crate::refusal::Refused;

fn invalid(sentence: String) -> Refused {
    Refused { refusal: Refusal::BadOption, sentence, closes: false }
}

/// Returns the options of a DECLARE that the decoder does not know, unescaped.
fn words<'a>(options: &Options<'a>) -> Result<Vec<(&'a str, String)>, Refused> {
    let unescaped = options.policies().map(|(name, value)| {
        let mut buffer = Vec::new();
        let value = std::str::from_utf8(value.bytes(&mut buffer).unwrap_or(value.raw()));
        Ok((name, value.map_err(|_| not_text("an option"))?.to_owned()))
    });
    unescaped.collect()
}

/// The option that has the AMQP arguments of a queue, an exchange or a binding.
pub(super) const ARGUMENTS: &str = "arguments";

/// Returns the value of an option that takes a JSON object.
pub(super) fn object(
    options: &Options<'_>,
    name: &str,
) -> Result<Option<Map<String, Value>>, Refused> {
    let Some((_, text)) = options.policies().find(|(it, _)| *it == name) else { return Ok(None) };
    let object = serde_json::from_slice(text.bytes(&mut Vec::new()).unwrap_or(text.raw()));
    object.map(Some).map_err(|_| invalid(format!("{name} must be a percent-encoded JSON object")))
}

/// Returns the AMQP arguments of a DECLARE, in the form that the broker stores.
pub(super) fn arguments(options: &Options<'_>) -> Result<Option<String>, Refused> {
    object(options, ARGUMENTS)?.map(|it| stored("arguments", &it).map_err(invalid)).transpose()
}

/// Handles a BIND that has AMQP arguments.
pub(super) async fn bind(
    session: &mut Session,
    (from, to): (Resource<'_>, Resource<'_>),
    (key, arguments): (&[u8], &Map<String, Value>),
) -> Result<AdminAnswer, Refused> {
    let table = encode_json(arguments);
    let table = Table::new(&table).map_err(|it| invalid(it.to_string()))?;
    let bound = amqp::declare::binding(session, (from.name(), to), (key, table), true).await;
    bound.map_err(|it| Refused {
        refusal: it.refusal,
        sentence: it.into_reason(),
        closes: false,
    })?;
    Ok(AdminAnswer::Done)
}

/// Handles `DECLARE policy:NAME`, which creates or replaces a policy.
pub(super) async fn declare(
    session: &mut Session,
    name: &str,
    options: &Options<'_>,
) -> Result<AdminAnswer, Refused> {
    let (mut rule, mut pattern) = (PolicyRule::new(name, ""), None);
    rule.is_operator = options.yes_no(Key::Operator) == Some(true);
    rule.alternate = text(options, Key::Alternate)?;
    for (word, value) in words(options)? {
        let shown = Excerpt::from(value.as_bytes());
        let wrong = |expected: &str| {
            invalid(format!("{word}:{shown} is not valid: {word} must be {expected}"))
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
                define_policy(&mut rule, &definition).map_err(invalid)?;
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
                return Err(invalid(format!(
                    "unknown policy option {word}. Use pattern, priority, apply_to, operator, \
                     alternate, definition or a queue setting"
                )));
            }
        }
    }
    rule.pattern = pattern.ok_or_else(|| Refused::about(Refusal::MissingField, "pattern:"))?;
    session.set_policy(rule).await?;
    Ok(AdminAnswer::Done)
}

/// Handles `DELETE policy:NAME`.
pub(super) async fn delete(
    session: &mut Session,
    name: &str,
    options: &Options<'_>,
) -> Result<AdminAnswer, Refused> {
    let is_operator = options.yes_no(Key::Operator) == Some(true);
    let name = name.to_owned();
    session
        .execute(&courant_wire::admin::Request::DeletePolicy { name, operator: is_operator })
        .await?;
    Ok(AdminAnswer::Done)
}

/// Writes the fields of a policy, which are the options that would declare it.
pub(super) fn report<'o>(line: Line<'o>, rule: &PolicyRule) -> Line<'o> {
    let mut line = line
        .text("policy", rule.name.as_bytes())
        .text("pattern", rule.pattern.as_bytes())
        .token("apply_to", rule.apply_to.as_str().as_bytes())
        .token("priority", rule.priority.to_string().as_bytes());
    if rule.is_operator {
        line = line.yes_no("operator", true);
    }
    for (setting, value) in &rule.settings {
        line = line.text(setting.name, setting.text(value).as_bytes());
    }
    for (key, text) in [("alternate", &rule.alternate), ("definition", &rule.rabbitmq_definition)] {
        line = text.iter().fold(line, |line, text| line.text(key, text.as_bytes()));
    }
    line
}

/// Writes the policies of a queue or an exchange, and the AMQP options of an exchange.
pub(super) fn details<'o>(line: Line<'o>, Entry { item, details, .. }: &Entry) -> Line<'o> {
    match item {
        Item::Queue(_, queue) => match &details.applied {
            Some(applied) => queue_details(line, queue, applied),
            None => line,
        },
        Item::Exchange(_, exchange) => {
            let line = report_extras(line, &details.extras);
            let Some(rule) = &details.policy else { return line };
            let line = line.text("policy", rule.name.as_bytes());
            match rule.alternate.as_ref().filter(|_| exchange.alternate.is_none()) {
                Some(alternate) => line.text("policy.alternate", alternate.as_bytes()),
                None => line,
            }
        }
        _ => line,
    }
}

fn queue_details<'o>(
    mut line: Line<'o>,
    queue: &ListedQueue,
    applied: &AppliedPolicies,
) -> Line<'o> {
    for (key, rule) in [("policy", &applied.policy), ("operator_policy", &applied.operator_policy)]
    {
        line = rule.iter().fold(line, |line, rule| line.text(key, rule.name.as_bytes()));
    }
    for setting in courant::POLICIES {
        let (value, source) = (setting.get(&applied.settings), applied.sources.get(setting.name));
        // A limit from a policy can also change the default of `overflow`.
        if source.is_some() || value != setting.get(&queue.policies) {
            let prefix =
                if source.is_some_and(|it| it.is_operator) { "operator_policy" } else { "policy" };
            let text = setting.text(&value.unwrap_or(PolicyValue::Number(0)));
            line = line.text(&format!("{prefix}.{}", setting.name), text.as_bytes());
        }
    }
    line
}

/// The options of `DECLARE exchange:NAME` that make up [`ExchangeExtras`].
pub(super) const EXTRAS: [&str; 6] =
    ["amqp_durable", "delayed", "alternate_name", "hash_header", "hash_property", ARGUMENTS];

/// Returns the AMQP options that a DECLARE gives an exchange, if it has any.
pub(super) fn extras(
    kind: ExchangeKind,
    options: &Options<'_>,
) -> Result<Option<ExchangeExtras>, Refused> {
    let mut extras = ExchangeExtras::default();
    extras.arguments = arguments(options)?;
    for (word, value) in words(options)? {
        let flag = || match &*value {
            "yes" | "no" => Ok(value == "yes"),
            _ => Err(invalid(format!("{word} must be yes or no"))),
        };
        let name =
            || Name::new(value.as_bytes()).map_err(|_| Refused::about(Refusal::BadName, word));
        match word {
            "amqp_durable" => extras.durable = Some(flag()?),
            "delayed" => extras.is_delayed = flag()?,
            "alternate_name" => extras.alternate = Some(name()?),
            "hash_header" => extras.hash_header = Some(name()?.to_string()),
            "hash_property" if ["message_id", "correlation_id", "timestamp"].contains(&&*value) => {
                extras.hash_property = Some(value);
            }
            "hash_property" => {
                return Err(invalid(format!(
                    "{word} must be message_id, correlation_id or timestamp"
                )));
            }
            _ => {}
        }
    }
    let hashed = extras.hash_header.iter().chain(&extras.hash_property).count();
    if hashed > usize::from(kind == ExchangeKind::Hash) {
        return Err(invalid(
            "hash_header and hash_property apply only to a hash exchange, and cannot be combined"
                .to_owned(),
        ));
    }
    Ok((extras != ExchangeExtras::default()).then_some(extras))
}

/// Writes the AMQP options of an exchange that affect routing.
fn report_extras<'o>(mut line: Line<'o>, extras: &ExchangeExtras) -> Line<'o> {
    if extras.is_delayed {
        line = line.yes_no("delayed", true);
    }
    for (key, text) in
        [("hash_header", &extras.hash_header), ("hash_property", &extras.hash_property)]
    {
        line = text.iter().fold(line, |line, text| line.text(key, text.as_bytes()));
    }
    line
}
