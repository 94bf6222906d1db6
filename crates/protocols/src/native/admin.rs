//! Administrative commands, such as DECLARE, DELETE, BIND, UNBIND, PURGE, LIST and STATS.
//!
//! This module converts a command to a broker request, and the response to fields. The text
//! protocol sends these fields as lines, and the binary protocol as frames.

use crate::native::option::{OwnedHeader, not_text, text};
use crate::native::{item, option, policy, schedule};
use crate::refusal::Refused;
use courant::{
    AdminAnswer, AdminRequest, BadValue, BindingRule, Collection, Destination, EntryPage,
    ExchangeExtras, ExchangeKind, ExchangeOptions, HeaderFilter, HeaderMode, Item, ListRequest,
    Merged, MessageId, Policy, PolicyValue, QueuePolicies, Refusal, Resource, Session, Since,
    SortBy,
};
use courant_wire::text::{Command, DestinationKind, Key, Line, Listed, Options, Verb, WireError};
use courant_wire::{Excerpt, Handle};

/// The default number of queues in an overview.
const QUEUES_SHOWN: u64 = 20;

/// An encoded response: the fields of each ITEM and of the OK, with a space before each field.
#[derive(Debug, Clone, Default)]
pub(crate) struct Words {
    pub(crate) items: Vec<Vec<u8>>,
    pub(crate) ok: Vec<u8>,
}

/// The result of an administrative command.
#[derive(Debug)]
pub(crate) enum Response {
    Admin(AdminAnswer),
    /// The response to a LIST or STATS, which is already encoded.
    Encoded(Words),
}

/// Runs an administrative command. Other commands have an empty response.
pub(crate) async fn ask(session: &mut Session, command: &Command<'_>) -> Result<Response, Refused> {
    let encoded = match (command.options().number(Key::Offset), command) {
        (Some(offset), _) => Box::pin(list_part(session, command, offset)).await?,
        (None, Command::List { what: Listed::Overview, options, .. }) => {
            Box::pin(overview(session, options)).await?
        }
        (None, Command::List { .. }) => {
            let page = Box::pin(list(session, command)).await?;
            let items = page.value.entries.iter();
            let items =
                items.map(|it| fields(|line| policy::details(item::listed(line, &it.item), it)));
            Words { items: items.collect(), ok: end_of_page(&page) }
        }
        (None, Command::Stats { destination: None, .. }) => {
            let stats = session.merged_stats().await?;
            let ok = fields(|line| {
                let line = stats.value.iter().fold(line, |line, (name, it)| line.number(name, it));
                missing_shards(line, &stats)
            });
            Words { items: Vec::new(), ok }
        }
        (None, _) => match run(session, command).await? {
            AdminAnswer::Shown(shown) => {
                let it = session.describe(*shown).await?;
                let ok = fields(|line| policy::details(item::shown(line, &it.item), &it));
                Words { items: Vec::new(), ok }
            }
            answer => return Ok(Response::Admin(answer)),
        },
    };
    Ok(Response::Encoded(encoded))
}

/// Lists one message or schedule, with the part of its payload that begins at `offset`.
async fn list_part(
    session: &mut Session,
    command: &Command<'_>,
    offset: u64,
) -> Result<Words, Refused> {
    if !matches!(command, Command::List { what: Listed::Messages | Listed::Schedules, .. }) {
        return Err(Refused::bad_option("offset: applies only to messages and schedules"));
    }
    let offset = Some(usize::try_from(offset).unwrap_or(usize::MAX));
    let page = list(session, command).await?;
    let mut items = Vec::new();
    for entry in &page.value.entries {
        match &entry.item {
            Item::Message(message) => {
                items.push(fields(|line| item::message(line, message, offset)));
            }
            Item::Schedule(report) => {
                let message = session.schedule_message(&report.name).await;
                let message = message.map_err(|refusal| Refused::about(refusal, &report.name))?;
                let mut headers = Vec::new();
                let properties = message.properties(&mut headers);
                items.push(fields(|line| {
                    let line = option::properties(schedule::report(line, report), &properties);
                    item::payload(line, message.payload(), offset)
                }));
            }
            _ => {}
        }
    }
    Ok(Words { items, ok: end_of_page(&page) })
}

async fn run(session: &mut Session, command: &Command<'_>) -> Result<AdminAnswer, Refused> {
    let (mut buffer, mut other) = (Vec::new(), Vec::new());
    let subscriber = text(&command.options(), Key::Name)?;
    let subscriber = subscriber.as_deref();
    let is_set = |options: &Options<'_>, key| options.yes_no(key) == Some(true);
    let done = match command {
        Command::Declare { destination, options } => {
            return declare(session, destination, (subscriber, options)).await;
        }
        Command::Delete { destination, .. } if destination.kind == DestinationKind::Schedule => {
            session.admin(AdminRequest::EndSchedule(destination.name(&mut buffer)?)).await
        }
        Command::Delete { destination, options } if destination.kind == DestinationKind::Policy => {
            return policy::delete(session, destination.name(&mut buffer)?, options).await;
        }
        Command::Delete { destination, options } => {
            let what = resource(destination, subscriber, &mut buffer)?;
            let [if_empty, if_unused] =
                [Key::IfEmpty, Key::IfUnused].map(|key| is_set(options, key));
            session.admin(AdminRequest::Delete { what, if_empty, if_unused }).await
        }
        Command::Bind { source, target, options } | Command::Unbind { source, target, options } => {
            let from = resource(source, None, &mut buffer)?;
            let to = resource(target, None, &mut other)?;
            let headers = options.headers().map(|header| OwnedHeader::read(&header));
            let headers = headers.collect::<Result<Vec<_>, _>>()?;
            let key = text(options, Key::RoutingKey)?.unwrap_or_default();
            let rule = binding_rule(options, &headers, &key);
            if let Some(arguments) = policy::object(options, policy::ARGUMENTS)? {
                let (Resource::Exchange(_), BindingRule::Key(key)) = (from, rule) else {
                    let sentence = "arguments: requires an exchange, and no option other than key:";
                    return Err(Refused::bad_option(sentence));
                };
                return Box::pin(policy::bind(session, (from, to), (key, &arguments))).await;
            }
            session
                .admin(match command {
                    Command::Bind { .. } => AdminRequest::Bind(from, to, rule),
                    _ => AdminRequest::Unbind(from, to, rule),
                })
                .await
        }
        Command::Purge { .. } | Command::Move { .. } | Command::Explain { .. } => {
            return ask_of_messages(session, command).await;
        }
        Command::Rewind { .. } | Command::Fork { .. } => {
            return go_back(session, command, subscriber).await;
        }
        Command::Run { destination, .. } => {
            session.admin(AdminRequest::RunSchedule(destination.name(&mut buffer)?)).await
        }
        Command::Stats { destination: Some(destination), .. } => {
            let what = resource(destination, None, &mut buffer)?;
            session.admin(AdminRequest::Show(what)).await
        }
        _ => Ok(AdminAnswer::Done),
    };
    Ok(done?)
}

/// Runs `LIST overview`.
async fn overview(session: &mut Session, options: &Options<'_>) -> Result<Words, Refused> {
    let word = options.get(Key::Sort).map(|word| word.raw());
    let sort = SortBy::ALL.into_iter().find(|(name, _)| Some(name.as_bytes()) == word);
    let sort = sort.map_or(SortBy::Ready, |(_, sort)| sort);
    let count = options.number(Key::Count).unwrap_or(QUEUES_SHOWN);
    let merged =
        session.merged_overview(sort, usize::try_from(count).unwrap_or(usize::MAX)).await?;
    let items = item::overview(&merged.value.0, &merged.value.1);
    let ok = fields(|line| missing_shards(line.number("count", items.len() as u64), &merged));
    Ok(Words { items, ok })
}

/// Runs any other LIST.
async fn list(session: &mut Session, command: &Command<'_>) -> Result<Merged<EntryPage>, Refused> {
    let Command::List { what, of, options } = command else {
        return Ok(Merged::whole(EntryPage::default()));
    };
    if options.get(Key::Sort).is_some() {
        return Err(Refused::bad_option("sort: does not apply to this list"));
    }
    let mut buffer = Vec::new();
    let of = of.as_ref().map(|of| resource(of, None, &mut buffer)).transpose()?;
    let after = text(options, Key::After)?;
    let count = options.number(Key::Count).map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let Some(what) = collection(*what) else {
        let page = session.policy_page(after.as_deref(), count.unwrap_or(usize::MAX));
        return Ok(Merged::whole(page.into()));
    };
    let mut wanted = ListRequest::new(what);
    (wanted.of, wanted.after) = (of, after.as_deref());
    wanted.is_slow = options.yes_no(Key::Slow) == Some(true);
    wanted.with_internal = options.yes_no(Key::Internal) == Some(true);
    let has_offset = options.get(Key::Offset).is_some();
    wanted.count = if has_offset { 1 } else { count.unwrap_or(wanted.count) };
    Ok(session.merged_list(&wanted).await?)
}

/// Runs REWIND or FORK.
async fn go_back(
    session: &mut Session,
    command: &Command<'_>,
    subscriber: Option<&str>,
) -> Result<AdminAnswer, Refused> {
    let (mut buffer, mut other) = (Vec::new(), Vec::new());
    let request = match command {
        Command::Rewind { destination, options } => {
            let what = resource(destination, subscriber, &mut buffer)?;
            if options.yes_no(Key::DryRun) == Some(true) {
                AdminRequest::PreviewRewind(what, since(options))
            } else {
                AdminRequest::Rewind(what, since(options))
            }
        }
        Command::Fork { source, target, options } => {
            let what = resource(source, subscriber, &mut buffer)?;
            AdminRequest::Fork(what, since(options), queue(target, &mut other)?)
        }
        _ => return Ok(AdminAnswer::Done),
    };
    Ok(session.admin(request).await?)
}

/// Runs PURGE, MOVE or EXPLAIN.
async fn ask_of_messages(
    session: &mut Session,
    command: &Command<'_>,
) -> Result<AdminAnswer, Refused> {
    let (mut buffer, mut other) = (Vec::new(), Vec::new());
    let key = text(&command.options(), Key::RoutingKey)?.unwrap_or_default();
    let done = match command {
        Command::Purge { destination, options } => {
            let name = queue(destination, &mut buffer)?;
            let request = match ids(options) {
                none if none.is_empty() => AdminRequest::Purge(name),
                some => AdminRequest::Cancel(name, some),
            };
            session.admin(request).await
        }
        Command::Move { source, target, options } => {
            let from = queue(source, &mut buffer)?;
            let to = target.as_ref().map(|to| resource(to, None, &mut other)).transpose()?;
            let to = to.map(|to| match to {
                Resource::Queue(name) => Destination::Queue(name),
                Resource::Topic(name) => Destination::Topic(name),
                to => Destination::Exchange(to.name(), key.as_bytes()),
            });
            let moved = session.admin(AdminRequest::Move(from, ids(options), to)).await;
            if let Ok(AdminAnswer::Moved(_, failed)) = &moved
                && failed.iter().any(|(_, refusal)| *refusal == Refusal::NotAllowed)
            {
                // The reply lists each message. This counts and logs the denial.
                let _ = session.reporter().denial();
            }
            moved
        }
        Command::Explain { destination, options } => {
            let request = match resource(destination, None, &mut buffer)? {
                Resource::Queue(name) => {
                    let answer = session.admin(AdminRequest::Explain(name, ids(options).pop()));
                    return answer.await.map_err(|refused| match options.get(Key::MsgId) {
                        Some(id) if refused.refusal == Refusal::NoSuchMessage => {
                            Refused::about(refused.refusal, &String::from_utf8_lossy(id.raw()))
                        }
                        _ => refused.into(),
                    });
                }
                Resource::Topic(name) if key.is_empty() => {
                    AdminRequest::ExplainPublishing(Destination::Topic(name))
                }
                to => {
                    let to = Destination::Exchange(to.name(), key.as_bytes());
                    AdminRequest::ExplainPublishing(to)
                }
            };
            session.admin(request).await
        }
        _ => Ok(AdminAnswer::Done),
    };
    Ok(done?)
}

/// Returns the starting point of a rewind or fork.
fn since(options: &Options<'_>) -> Since {
    match (options.number(Key::Since), ids(options).first()) {
        (Some(time_ms), _) => Since::Time(time_ms),
        (None, Some(id)) => Since::Message(id.seq),
        (None, None) => Since::Beginning,
    }
}

/// The messages that a command names.
fn ids(options: &Options<'_>) -> Vec<MessageId> {
    let named = options.iter().filter(|(key, _)| *key == Key::MsgId);
    // The decoder has validated each ID.
    let handles = named.filter_map(|(_, value)| Handle::parse(value.raw()).ok());
    handles.map(|Handle { id, .. }| MessageId { shard: id.shard, seq: id.seq }).collect()
}

fn queue<'a>(
    destination: &courant_wire::text::Destination<'a>,
    buffer: &'a mut Vec<u8>,
) -> Result<&'a str, Refused> {
    match resource(destination, None, buffer)? {
        Resource::Queue(name) => Ok(name),
        _ => Err(Refused::bad_option("this command applies only to queues")),
    }
}

/// Encodes a response.
pub(crate) fn words(_: &Session, response: &Response) -> Words {
    let answer = match response {
        Response::Admin(answer) => answer,
        Response::Encoded(words) => return words.clone(),
    };
    let ok = |ok| Words { items: Vec::new(), ok };
    match answer {
        AdminAnswer::Named(name) => ok(fields(|line| line.text("queue", name.as_bytes()))),
        AdminAnswer::Counts(counts) => ok(fields(|line| item::counts(line, counts))),
        AdminAnswer::Purged(messages) | AdminAnswer::Messages(messages) => {
            ok(fields(|line| line.number("messages", *messages)))
        }
        AdminAnswer::Moved(messages, refused) => ok(fields(|line| {
            let line = line.number("messages", *messages);
            refused.iter().fold(line, |line, (id, refusal)| {
                let id = courant_wire::MessageId { shard: id.shard, seq: id.seq };
                let handle = Handle { id, lease: None }.to_string();
                line.token("refused", format!("{handle},{}", refusal.name()).as_bytes())
            })
        })),
        AdminAnswer::Explained(found) => Words {
            items: found.iter().map(|one| fields(|line| item::finding(line, one))).collect(),
            ok: fields(|line| line.number("count", found.len() as u64)),
        },
        _ => Words::default(),
    }
}

/// Returns the fields of the OK that ends a page.
fn end_of_page(page: &Merged<EntryPage>) -> Vec<u8> {
    fields(|line| {
        let line = missing_shards(line.number("count", page.value.entries.len() as u64), page);
        match &page.value.next {
            Some(after) => line.yes_no("more", true).text("after", after.as_bytes()),
            None => line,
        }
    })
}

/// Writes the shards that did not respond, if there are any.
fn missing_shards<'o, T>(line: Line<'o>, merged: &Merged<T>) -> Line<'o> {
    if merged.missing.is_empty() {
        return line;
    }
    let numbers: Vec<_> = merged.missing.iter().map(|shard| shard.to_string()).collect();
    line.token("missing_shards", numbers.join(",").as_bytes())
}

pub(crate) fn fields(fill: impl for<'o> FnOnce(Line<'o>) -> Line<'o>) -> Vec<u8> {
    let mut out = Vec::new();
    fill(Line::new(&mut out, b"")).end();
    out.pop();
    out
}

async fn declare(
    session: &mut Session,
    destination: &courant_wire::text::Destination<'_>,
    (subscriber, options): (Option<&str>, &Options<'_>),
) -> Result<AdminAnswer, Refused> {
    let mut buffer = Vec::new();
    let kind = destination.kind;
    let is_passive = options.yes_no(Key::Passive) == Some(true);
    if kind == DestinationKind::Schedule {
        return schedule::declare(session, destination, options).await;
    }
    if kind == DestinationKind::Policy {
        return policy::declare(session, destination.name(&mut buffer)?, options).await;
    }
    if kind == DestinationKind::Namespace {
        let name = destination.name(&mut buffer)?;
        no_policies(options, &["metadata"])?;
        if let Some(metadata) = policy::object(options, "metadata")? {
            let fields = serde_json::Map::from_iter([("metadata".to_owned(), metadata.into())]);
            Box::pin(crate::amqp::vhost::declare(session, name, &fields)).await?;
            return Ok(AdminAnswer::Done);
        }
        return Ok(session.admin(AdminRequest::DeclareNamespace(name)).await?);
    }
    if kind == DestinationKind::Queue && destination.raw_name.raw().is_empty() {
        if options.get(Key::Passive).is_some() {
            return Err(Refused::bad_option("passive: requires the name of a queue"));
        }
        return Ok(session.admin(AdminRequest::DeclareQueue("", policies(options)?)).await?);
    }
    let what = resource(destination, subscriber, &mut buffer)?;
    let alternate = text(options, Key::Alternate)?;
    let is_change = options.yes_no(Key::Change) == Some(true);
    let request = match what {
        _ if is_passive => AdminRequest::Check(what),
        Resource::Queue(name) if is_change => {
            AdminRequest::ChangeQueue(name, changes(options, true)?)
        }
        _ if is_change => {
            return Err(Refused::bad_option("change: applies only to queues"));
        }
        Resource::Queue(name) => AdminRequest::DeclareQueue(name, policies(options)?),
        Resource::Subscriber(topic, name) => {
            AdminRequest::DeclareSubscriber(topic, name, policies(options)?)
        }
        Resource::Topic(name) | Resource::Exchange(name) => {
            no_policies(options, &policy::EXTRAS)?;
            let exchange = exchange_options(kind, options, alternate.as_deref());
            if let Some(extras) = policy::extras(exchange.kind, options)? {
                return declare_with_extras(session, name, exchange, &extras).await;
            }
            AdminRequest::DeclareExchange(name, exchange)
        }
    };
    Ok(session.admin(request).await?)
}

/// Creates an exchange with AMQP options, or verifies that it exists and routes in the same way.
async fn declare_with_extras(
    session: &mut Session,
    name: &str,
    options: ExchangeOptions<'_>,
    extras: &ExchangeExtras,
) -> Result<AdminAnswer, Refused> {
    if !session.declare_exchange_with(name, options, extras).await? {
        let found = session.routed().probe_exchange(name).await;
        let (mut there, _) = found.map_err(|it| Refused::about(it, name))?;
        (there.durable, there.arguments) = (extras.durable, extras.arguments.clone());
        if there != *extras {
            return Err(Refused::about(Refusal::DeclaredOtherwise, name));
        }
    }
    Ok(AdminAnswer::Done)
}

/// Converts a destination to a resource. A topic with a subscriber name means that subscriber.
fn resource<'a>(
    destination: &courant_wire::text::Destination<'a>,
    subscriber: Option<&'a str>,
    buffer: &'a mut Vec<u8>,
) -> Result<Resource<'a>, Refused> {
    let name = destination.name(buffer)?;
    Ok(match (destination.kind, subscriber) {
        (DestinationKind::Queue, _) => Resource::Queue(name),
        (DestinationKind::Topic, Some(subscriber)) => Resource::Subscriber(name, subscriber),
        (DestinationKind::Topic, None) => Resource::Topic(name),
        // Commands about schedules do not call this function.
        (
            DestinationKind::Exchange
            | DestinationKind::Namespace
            | DestinationKind::Schedule
            | DestinationKind::Policy,
            _,
        ) => Resource::Exchange(name),
    })
}

/// The value that resets a setting to its default when a queue is changed.
const USUAL: &str = "default";

/// Returns the settings of a queue declaration.
fn policies(options: &Options<'_>) -> Result<QueuePolicies, Refused> {
    let mut policies = QueuePolicies::default();
    policies.arguments = policy::arguments(options)?.map(Into::into);
    for (policy, value) in changes(options, false)? {
        if let Some(value) = value {
            // The value has been validated.
            let _ = policy.set(&mut policies, value);
        }
    }
    Ok(policies)
}

/// Returns the settings that a command names, with their values. `None` resets a setting.
fn changes(
    options: &Options<'_>,
    is_change: bool,
) -> Result<Vec<(&'static Policy, Option<PolicyValue>)>, Refused> {
    let (mut seen, mut checked): (Vec<(&Policy, _)>, _) = (Vec::new(), QueuePolicies::default());
    // The ranges of some settings depend on the type.
    let mut named: Vec<_> = options.policies().collect();
    named.retain(|(name, _)| is_change || *name != policy::ARGUMENTS);
    named.sort_by_key(|(name, _)| *name != "queue_type");

    for (name, value) in named {
        let policy = Policy::find(name).ok_or_else(|| unknown(name))?;
        if seen.iter().any(|(other, _)| other.name == policy.name) {
            let sentence = format!("the option {name} is specified twice");
            return Err(Refused { refusal: Refusal::BadOption, sentence, closes: false });
        }
        let mut buffer = Vec::new();
        let value = value.bytes(&mut buffer).unwrap_or(value.raw());
        let value = std::str::from_utf8(value).map_err(|_| not_text("an option"))?;
        if is_change && value == USUAL {
            seen.push((policy, None));
            continue;
        }
        let read = policy.parse(value).and_then(|value| {
            policy.set(&mut checked, value.clone())?;
            Ok(value)
        });
        let read = read.map_err(|why| {
            let refusal = match why {
                BadValue::Form => Refusal::BadOption,
                BadValue::Range => Refusal::BadPolicy,
            };
            let (value, takes) = (Excerpt::from(value.as_bytes()), policy.accepted(&checked));
            let sentence = format!("{name}:{value} is not valid: {name} must be {takes}");
            Refused { refusal, sentence, closes: false }
        })?;
        seen.push((policy, Some(read)));
    }
    Ok(seen)
}

/// Rejects queue settings for other resources. Exchanges also have `auto_delete`.
fn no_policies(options: &Options<'_>, allowed: &[&str]) -> Result<(), Refused> {
    let mut others = options
        .policies()
        .filter(|(name, _)| *name != Key::AutoDelete.name() && !allowed.contains(name));
    let Some((name, _)) = others.next() else { return Ok(()) };
    if Policy::find(name).is_none() {
        return Err(unknown(name));
    }
    let sentence = format!("the DECLARE option {name} applies only to queues");
    Err(Refused { refusal: Refusal::BadOption, sentence, closes: false })
}

fn unknown(name: &str) -> Refused {
    let key = Excerpt::from(name.as_bytes());
    Refused::from(&WireError::UnknownOption { verb: Verb::Declare, key })
}

/// Returns the options of an exchange declaration. A topic is a fanout exchange.
fn exchange_options<'a>(
    kind: DestinationKind,
    options: &Options<'_>,
    alternate: Option<&'a str>,
) -> ExchangeOptions<'a> {
    let is_set = |key| options.yes_no(key) == Some(true);
    let word = options.get(Key::Kind).map(|word| word.raw());
    let kind = match kind {
        DestinationKind::Topic => ExchangeKind::Fanout,
        _ => word
            .and_then(|word| ExchangeKind::from_word(std::str::from_utf8(word).ok()?))
            .unwrap_or(ExchangeKind::Direct),
    };
    let (is_internal, auto_delete) = (is_set(Key::Internal), is_set(Key::AutoDelete));
    ExchangeOptions { kind, is_internal, auto_delete, alternate }
}

/// Returns the rule of a binding: its weight, its header filter or its key.
fn binding_rule<'a>(
    options: &Options<'_>,
    headers: &'a [OwnedHeader],
    key: &'a str,
) -> BindingRule<'a> {
    if let Some(weight) = options.number(Key::Weight) {
        return BindingRule::Weight(weight);
    }
    let word = options.get(Key::Match);
    if word.is_none() && headers.is_empty() {
        return BindingRule::Key(key.as_bytes());
    }
    let word = word.and_then(|word| std::str::from_utf8(word.raw()).ok());
    let mode = word.and_then(HeaderMode::from_word).unwrap_or(HeaderMode::All);
    let headers = headers.iter().map(OwnedHeader::header).collect();
    BindingRule::Headers(HeaderFilter { mode, headers })
}

/// Returns the broker's collection for a list. The overview and the policies have none.
fn collection(listed: Listed) -> Option<Collection> {
    Some(match listed {
        Listed::Queues => Collection::Queues,
        Listed::Exchanges => Collection::Exchanges,
        Listed::Bindings => Collection::Bindings,
        Listed::Subscriptions => Collection::Subscriptions,
        Listed::Sessions => Collection::Sessions,
        Listed::Workers => Collection::Workers,
        Listed::Namespaces => Collection::Namespaces,
        Listed::Messages => Collection::Messages,
        Listed::Schedules => Collection::Schedules,
        Listed::Overview | Listed::Policies => return None,
    })
}
