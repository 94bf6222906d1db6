//! Converts an administrative command to a request of the admin model.

use crate::native::option::{read_header, text, words};
use crate::native::schedule;
use crate::refusal::invalid_line;
use courant::OrderBy as _;
use courant::convert::object::header_value;
use courant::convert::properties::value_in;
use courant::{BadValue, Policy, QueuePolicies, Refusal, Refused};
use courant_wire::Excerpt;
use courant_wire::admin::{
    Check, Collection, ExchangeKind, ExchangeWith, List, NewExchange, Request, Rule, Settings,
};
use courant_wire::text::{
    Command, Destination, DestinationKind, Key, Listed, Options, Verb, WireError,
};
use serde_json::{Map, Value};

/// The value that resets a setting to its default when a queue is changed.
const DEFAULT: &str = "default";

/// The option that has the AMQP arguments of a queue, an exchange or a binding.
pub(super) const ARGUMENTS: &str = "arguments";

/// Returns the value of an option that takes a JSON object.
pub(super) fn object(
    options: &Options<'_>,
    name: &str,
) -> Result<Option<Map<String, Value>>, Refused> {
    let Some((_, text)) = options.policies().find(|(it, _)| *it == name) else { return Ok(None) };
    let object = serde_json::from_slice(text.bytes(&mut Vec::new()).unwrap_or(text.raw()));
    object
        .map(Some)
        .map_err(|_| Refused::bad_option(format!("{name} must be a percent-encoded JSON object")))
}

/// Returns the request of a command, or `None` if the model has none for it.
pub(super) fn of(command: &Command<'_>) -> Result<Option<Request>, Refused> {
    let options = &command.options();
    let key = || text(options, Key::RoutingKey).map(Option::unwrap_or_default);
    let since = options.number(Key::Since);
    let start = || ids(options).into_iter().next().filter(|_| since.is_none());
    let partial = |request| Request::Partial { request: Box::new(request) };
    Ok(Some(match command {
        Command::Manage { verb: Verb::Declare, destination, .. } => declare(destination, options)?,
        Command::Manage { verb: Verb::Delete, destination, .. } => delete(destination, options)?,
        Command::ManagePair { verb: Verb::Bind, source, target: to, .. } => {
            Request::Bind { from: target(source)?, to: target(to)?, rule: rule(options)? }
        }
        Command::ManagePair { verb: Verb::Unbind, source, target: to, .. } => {
            Request::Unbind { from: target(source)?, to: target(to)?, rule: rule(options)? }
        }
        Command::Manage { verb: Verb::Purge, destination, .. } => {
            match (queue(destination)?, ids(options)) {
                (queue, ids) if ids.is_empty() => Request::Purge { queue },
                (queue, ids) => Request::Remove { queue, ids },
            }
        }
        Command::Move { source, target: to, .. } => {
            let is_exchange = to.is_some_and(|it| it.kind == DestinationKind::Exchange);
            let key = key()?;
            let key = if is_exchange { key } else { String::new() };
            let (queue, to) = (queue(source)?, to.as_ref().map(target).transpose()?);
            Request::Move { queue, ids: ids(options), to, key }
        }
        Command::Manage { verb: Verb::Explain, destination, .. } => {
            let (key, message) = (key()?, ids(options).pop());
            Request::Explain { target: target(destination)?, message, key }
        }
        Command::Manage { verb: Verb::Rewind, destination, .. } => Request::Rewind {
            target: target(destination)?,
            subscriber: subscriber(destination, options)?,
            since,
            message: start(),
            dry_run: is_set(options, Key::DryRun),
        },
        Command::ManagePair { verb: Verb::Fork, source, target: new, .. } => Request::Fork {
            target: target(source)?,
            subscriber: subscriber(source, options)?,
            name: queue(new)?,
            since,
            message: start(),
        },
        Command::Manage { verb: Verb::Run, destination, .. } => {
            Request::RunSchedule { name: name(destination)? }
        }
        Command::Stats { destination: None, .. } => partial(Request::Stats),
        Command::List { what: Listed::Overview, .. } => {
            let (sort, count) = (text(options, Key::Sort)?, size(options, Key::Count));
            partial(Request::Overview { sort, count })
        }
        _ => return Ok(None),
    }))
}

/// Returns the request for a page of a list. The overview is not such a list.
pub(super) fn list(
    what: Listed,
    of: Option<&Destination<'_>>,
    options: &Options<'_>,
) -> Result<Option<List>, Refused> {
    let [count, offset] = [Key::Count, Key::Offset].map(|key| size(options, key));
    let takes_offset = matches!(what, Listed::Page(Collection::Messages | Collection::Schedules));
    if offset.is_some() && !takes_offset {
        return Err(Refused::bad_option("offset: applies only to messages and schedules"));
    }
    let Listed::Page(what) = what else { return Ok(None) };
    if options.get(Key::Sort).is_some() {
        return Err(Refused::bad_option("sort: does not apply to this list"));
    }
    let (of, after) = (of.map(target).transpose()?, text(options, Key::After)?);
    let (slow, internal) = (is_set(options, Key::Slow), is_set(options, Key::Internal));
    let count = count.map(|count| count.clamp(1, 1000));
    Ok(Some(List { what, of, after, count, offset, slow, internal }))
}

fn is_set(options: &Options<'_>, key: Key) -> bool {
    options.yes_no(key) == Some(true)
}

fn size(options: &Options<'_>, key: Key) -> Option<usize> {
    options.number(key).map(|number| usize::try_from(number).unwrap_or(usize::MAX))
}

pub(super) fn name(destination: &Destination<'_>) -> Result<String, Refused> {
    Ok(destination.name(&mut Vec::new())?.to_owned())
}

/// Returns a destination in the model's form, which is not escaped.
pub(super) fn target(destination: &Destination<'_>) -> Result<String, Refused> {
    Ok(format!("{}:{}", destination.kind.name(), name(destination)?))
}

fn queue(destination: &Destination<'_>) -> Result<String, Refused> {
    let name = name(destination)?;
    if destination.kind != DestinationKind::Queue {
        return Err(Refused::bad_option("this command applies only to queues"));
    }
    Ok(name)
}

/// Returns the name of a durable subscriber, which only a topic has.
fn subscriber(of: &Destination<'_>, options: &Options<'_>) -> Result<Option<String>, Refused> {
    Ok(text(options, Key::Name)?.filter(|_| of.kind == DestinationKind::Topic))
}

fn ids(options: &Options<'_>) -> Vec<String> {
    let named = options.iter().filter(|(key, _)| *key == Key::MsgId);
    named.map(|(_, id)| String::from_utf8_lossy(id.raw()).into_owned()).collect()
}

/// Returns the rule of a binding: its weight, its header filter or its key.
pub(super) fn rule(options: &Options<'_>) -> Result<Rule, Refused> {
    let headers = options.headers().map(|field| {
        let (name, value) = read_header(field)?;
        Ok((name, header_value(&value_in(value.as_value()))))
    });
    let headers = headers.collect::<Result<courant_wire::admin::Ordered<_>, Refused>>()?;
    let (key, mode) = (text(options, Key::RoutingKey)?, text(options, Key::Match)?);
    Ok(match options.number(Key::Weight) {
        weight @ Some(_) => Rule { weight, ..Rule::default() },
        None if mode.is_none() && headers.is_empty() => Rule { key, ..Rule::default() },
        None => Rule { headers: Some(headers), mode, ..Rule::default() },
    })
}

fn delete(what: &Destination<'_>, options: &Options<'_>) -> Result<Request, Refused> {
    Ok(match what.kind {
        DestinationKind::Schedule => Request::DeleteSchedule { name: name(what)? },
        DestinationKind::Policy => {
            Request::DeletePolicy { name: name(what)?, operator: is_set(options, Key::Operator) }
        }
        _ => Request::Delete {
            target: target(what)?,
            subscriber: subscriber(what, options)?,
            if_empty: is_set(options, Key::IfEmpty),
            if_unused: is_set(options, Key::IfUnused),
        },
    })
}

fn declare(what: &Destination<'_>, options: &Options<'_>) -> Result<Request, Refused> {
    if what.kind == DestinationKind::Queue && what.raw_name.raw().is_empty() {
        if options.get(Key::Passive).is_some() {
            return Err(Refused::bad_option("passive: requires the name of a queue"));
        }
        return Ok(Request::DeclareQueue {
            name: String::new(),
            settings: settings(options, false)?,
        });
    }
    let (name, is_change) = (name(what)?, is_set(options, Key::Change));
    Ok(match (what.kind, subscriber(what, options)?) {
        (DestinationKind::Schedule, _) => schedule::declare(name, options)?,
        (DestinationKind::Namespace, _) => {
            reject_settings(options, &[])?;
            Request::DeclareNamespace { name }
        }
        (_, subscriber) if is_set(options, Key::Passive) => {
            let mut check = Check::new(target(what)?);
            check.subscriber = subscriber;
            Request::Check(check)
        }
        (DestinationKind::Queue, _) if is_change => {
            Request::ChangeQueue { name, settings: settings(options, true)? }
        }
        _ if is_change => return Err(Refused::bad_option("change: applies only to queues")),
        (DestinationKind::Queue, _) => {
            Request::DeclareQueue { name, settings: settings(options, false)? }
        }
        (_, Some(subscriber)) => {
            let settings = settings(options, false)?;
            Request::DeclareSubscriber { topic: name, name: subscriber, settings }
        }
        (kind, None) => exchange(name, kind == DestinationKind::Topic, options)?,
    })
}

/// Returns the queue settings that a command names. They are validated here, so that an error can
/// quote the command's own syntax.
fn settings(options: &Options<'_>, is_change: bool) -> Result<Settings, Refused> {
    let (mut settings, mut checked) = (Settings::new(), QueuePolicies::default());
    let mut named = words(options)?;
    if !is_change && let Some(arguments) = object(options, ARGUMENTS)? {
        settings.insert(ARGUMENTS.to_owned(), arguments.into());
        named.retain(|(name, _)| *name != ARGUMENTS);
    }
    // The ranges of some settings depend on the type.
    named.order_by_key(|(name, _)| *name != "queue_type");
    for (name, text) in named {
        let setting = Policy::find(name).ok_or_else(|| unknown(name))?;
        if settings.contains_key(setting.name) {
            return Err(Refused::bad_option(format!("the option {name} is specified twice")));
        }
        let is_reset = is_change && text == DEFAULT;
        if !is_reset
            && let Err(why) = setting.parse(&text).and_then(|it| setting.set(&mut checked, it))
        {
            let refusal = match why {
                BadValue::Form => Refusal::BadOption,
                BadValue::Range => Refusal::BadPolicy,
            };
            let (value, accepted) = (Excerpt::from(text.as_bytes()), setting.accepted(&checked));
            let sentence = format!("{name}:{value} is not valid: {name} must be {accepted}");
            return Err(Refused::new(refusal, sentence));
        }
        settings.insert(setting.name.to_owned(), if is_reset { Value::Null } else { text.into() });
    }
    Ok(settings)
}

/// Rejects queue settings for other objects. Exchanges also have `auto_delete`.
pub(super) fn reject_settings(options: &Options<'_>, allowed: &[&str]) -> Result<(), Refused> {
    let is_allowed = |name: &str| name == Key::AutoDelete.name() || allowed.contains(&name);
    match options.policies().find(|(name, _)| !is_allowed(name)) {
        None => Ok(()),
        Some((name, _)) if Policy::find(name).is_none() => Err(unknown(name)),
        Some((name, _)) => {
            Err(Refused::bad_option(format!("the DECLARE option {name} applies only to queues")))
        }
    }
}

fn unknown(name: &str) -> Refused {
    let key = Excerpt::from(name.as_bytes());
    invalid_line(&WireError::UnknownOption { verb: Verb::Declare, key })
}

/// Returns the declaration of an exchange. A topic is a fanout exchange.
fn exchange(name: String, is_topic: bool, options: &Options<'_>) -> Result<Request, Refused> {
    const EXTRAS: [&str; 6] =
        ["amqp_durable", "delayed", "alternate_name", "hash_header", "hash_property", ARGUMENTS];
    reject_settings(options, &EXTRAS)?;
    // The decoder has validated the type.
    let kind = text(options, Key::Kind)?.and_then(|it| serde_json::from_value(it.into()).ok());
    let plain = ExchangeWith::new(NewExchange {
        name,
        kind: if is_topic { ExchangeKind::Fanout } else { kind.unwrap_or_default() },
        internal: is_set(options, Key::Internal),
        auto_delete: is_set(options, Key::AutoDelete),
        alternate: text(options, Key::Alternate)?,
    });
    let mut new = plain.clone();
    new.arguments = object(options, ARGUMENTS)?;
    for (word, value) in words(options)? {
        let flag = || match &*value {
            "yes" | "no" => Ok(value == "yes"),
            _ => Err(Refused::bad_option(format!("{word} must be yes or no"))),
        };
        match word {
            "amqp_durable" => new.amqp_durable = Some(flag()?),
            "delayed" => new.delayed = flag()?,
            "alternate_name" => new.alternate_name = Some(value),
            "hash_header" => new.hash_header = Some(value),
            "hash_property" => new.hash_property = Some(value),
            _ => {}
        }
    }
    if new == plain {
        return Ok(Request::DeclareExchange(plain.exchange));
    }
    Ok(Request::DeclareExchangeWith(Box::new(new)))
}
