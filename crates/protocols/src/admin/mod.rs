//! Runs the requests of [`courant_wire::admin`] for every protocol that carries them.
//!
//! This directory converts between that model and the broker's types.
//! `object.rs` converts the broker's objects, `list.rs` pages through them, `settings.rs` has the
//! queue settings, and `input.rs` validates the fields of requests.

pub(crate) mod input;
mod list;
pub(crate) mod object;
pub(crate) mod push;
pub(crate) mod settings;

use crate::refusal::Refused;
use courant::{
    AdminAnswer, AdminRequest, Died, Entry, ExchangeKind, ExchangeOptions, Item, MessageId, Missed,
    PolicyRule, RedriveRequest, Refusal, Resource, ScheduleChange, Session, SortBy,
    subscriber_queue,
};
use courant_wire::admin::{
    self as model, Answer, NewExchange, NewPolicy, NewSchedule, Redrive, Request,
};
use input::{destination, id, ids, resource, rule, since};

/// The default number of queues in an overview.
const QUEUES_SHOWN: usize = 20;

/// Parses the JSON of a request.
pub(crate) fn parse(json: &[u8]) -> Result<Request, Refused> {
    if json.len() > model::REQUEST_BYTES_MAX {
        let sentence = format!(
            "the admin request has {} bytes, but the limit is 1 MiB. Send several smaller ones",
            json.len()
        );
        return Err(Refused::bad_option(&sentence));
    }
    serde_json::from_slice(json)
        .map_err(|error| Refused::bad_option(&format!("invalid admin request: {error}")))
}

/// Runs a request and waits until its changes are committed.
pub(crate) async fn run(session: &mut Session, request: &Request) -> Result<Answer, Refused> {
    let done = match request {
        Request::List(list) => return list::page(session, list).await,
        Request::Partial { request } => return Box::pin(partial(session, request)).await,
        Request::Redrive(wanted) => return redrive(session, wanted).await,
        Request::SetSchedule(new) => return set_schedule(session, new).await,
        Request::SetPolicy(new) => return set_policy(session, new).await,
        Request::DeletePolicy { name, operator } => {
            delete_policy(session, name, *operator).await?;
            return Ok(Answer::Done);
        }
        _ => session.admin(to_broker(request)?).await,
    };
    Ok(match (request, done) {
        (Request::Explain { message: Some(message), .. }, Err(refused))
            if refused.refusal == Refusal::NoSuchMessage =>
        {
            return Err(Refused::about(refused.refusal, message));
        }
        (Request::DeclareQueue { name, .. }, Ok(AdminAnswer::Done)) => {
            Answer::Named { name: name.clone() }
        }
        (Request::DeclareSubscriber { topic, name, .. }, Ok(_)) => {
            Answer::Named { name: subscriber_queue(topic, name) }
        }
        (_, Ok(AdminAnswer::Shown(item))) => {
            let entry = session.describe(*item).await?;
            shown(session, entry)?
        }
        (_, done) => answer(session, done?),
    })
}

/// Runs a request that reads from all shards, and names those that do not respond.
async fn partial(session: &mut Session, request: &Request) -> Result<Answer, Refused> {
    let merged = match request {
        Request::List(list) => list::partial(session, list).await?,
        Request::Stats => session.merged_stats().await?.map(|stats| counters(&stats)),
        Request::Overview { sort, count } => {
            let (sort, count) = (sort_key(sort.as_deref())?, count.unwrap_or(QUEUES_SHOWN));
            let merged = session.merged_overview(sort, count).await?;
            merged.map(|(it, top)| Answer::Overview(Box::new(object::overview(it, &top))))
        }
        _ => {
            return Err(Refused::bad_option("partial applies only to list, stats and overview"));
        }
    };
    Ok(Answer::Partial { missing_shards: merged.missing_shards(), answer: Box::new(merged.value) })
}

fn counters(stats: &courant::StatsSnapshot) -> Answer {
    Answer::Stats { counters: stats.iter().map(|(name, value)| (name.to_owned(), value)).collect() }
}

/// Converts the response to a `show` request.
fn shown(session: &Session, Entry { item, details, .. }: Entry) -> Result<Answer, Refused> {
    let view = list::view(session)?;
    Ok(match item {
        Item::Queue(name, queue) => {
            let mut queue = object::queue(name, &queue);
            object::complete_queue(&mut queue, details, &view);
            Answer::Queue(Box::new(queue))
        }
        Item::Exchange(name, exchange) => {
            let mut exchange = object::exchange(name, &exchange);
            object::complete_exchange(&mut exchange, details, &view);
            Answer::Exchange(Box::new(exchange))
        }
        _ => Answer::Done,
    })
}

/// Converts the requests that correspond to exactly one request of the broker.
fn to_broker(request: &Request) -> Result<AdminRequest<'_>, Refused> {
    Ok(match request {
        Request::DeclareQueue { name, settings } => {
            AdminRequest::DeclareQueue(name, settings::read(settings)?)
        }
        Request::ChangeQueue { name, settings } => {
            AdminRequest::ChangeQueue(name, settings::changes(settings)?)
        }
        Request::DeclareTopic { name } => {
            AdminRequest::DeclareExchange(name, ExchangeOptions::of(ExchangeKind::Fanout))
        }
        Request::DeclareExchange(new) => AdminRequest::DeclareExchange(&new.name, exchange(new)),
        Request::DeclareSubscriber { topic, name, settings } => {
            AdminRequest::DeclareSubscriber(topic, name, settings::read(settings)?)
        }
        Request::DeclareNamespace { name } => AdminRequest::DeclareNamespace(name),
        Request::Delete { target, subscriber, if_empty, if_unused } => {
            let what = resource(target, subscriber.as_deref())?;
            AdminRequest::Delete { what, if_empty: *if_empty, if_unused: *if_unused }
        }
        Request::Bind { from, to, rule: by } => {
            AdminRequest::Bind(resource(from, None)?, resource(to, None)?, rule(by)?)
        }
        Request::Unbind { from, to, rule: by } => {
            AdminRequest::Unbind(resource(from, None)?, resource(to, None)?, rule(by)?)
        }
        Request::Purge { queue } => AdminRequest::Purge(queue),
        Request::Remove { queue, ids: named } => AdminRequest::Cancel(queue, ids(named)?),
        Request::Move { queue, ids: named, to, key } => {
            let to = to.as_deref().map(|to| destination(to, key)).transpose()?;
            AdminRequest::Move(queue, ids(named)?, to)
        }
        Request::Show { target, subscriber } => {
            AdminRequest::Show(resource(target, subscriber.as_deref())?)
        }
        Request::Stats => AdminRequest::Stats,
        Request::Overview { sort, count } => {
            AdminRequest::Overview(sort_key(sort.as_deref())?, count.unwrap_or(QUEUES_SHOWN))
        }
        Request::Explain { target, message, key } => match resource(target, None)? {
            Resource::Queue(name) => {
                AdminRequest::Explain(name, message.as_deref().map(id).transpose()?)
            }
            _ => AdminRequest::ExplainPublishing(destination(target, key)?),
        },
        Request::Rewind { target, subscriber, since: time_ms, message, dry_run } => {
            let rewind = if *dry_run { AdminRequest::PreviewRewind } else { AdminRequest::Rewind };
            rewind(resource(target, subscriber.as_deref())?, since(*time_ms, message.as_deref())?)
        }
        Request::Fork { target, subscriber, name, since: time_ms, message } => {
            let start = since(*time_ms, message.as_deref())?;
            AdminRequest::Fork(resource(target, subscriber.as_deref())?, start, name)
        }
        Request::RunSchedule { name } => AdminRequest::RunSchedule(name),
        Request::DeleteSchedule { name } => AdminRequest::EndSchedule(name),
        Request::SetPush(new) => push::set(new)?,
        Request::ShowPush { name } => AdminRequest::ShowPush(name),
        Request::ListPushes { after, count } => push::list(after.as_deref(), *count)?,
        Request::TestPush { name } => AdminRequest::TestPush(name),
        Request::RotatePush { name } => AdminRequest::RotatePush(name),
        Request::DeletePush { name } => AdminRequest::DeletePush(name),
        _ => return Err(Refused::about(Refusal::NotSupported, "this admin request")),
    })
}

fn exchange(new: &NewExchange) -> ExchangeOptions<'_> {
    let kind = match new.kind {
        model::ExchangeKind::Direct => ExchangeKind::Direct,
        model::ExchangeKind::Fanout => ExchangeKind::Fanout,
        model::ExchangeKind::Topic => ExchangeKind::Topic,
        model::ExchangeKind::Headers => ExchangeKind::Headers,
        model::ExchangeKind::Hash => ExchangeKind::Hash,
    };
    let (is_internal, auto_delete) = (new.internal, new.auto_delete);
    ExchangeOptions { kind, is_internal, auto_delete, alternate: new.alternate.as_deref() }
}

fn sort_key(word: Option<&str>) -> Result<SortBy, Refused> {
    let Some(word) = word else { return Ok(SortBy::Ready) };
    let found = SortBy::ALL.into_iter().find(|(name, _)| *name == word);
    found.map(|(_, sort)| sort).ok_or_else(|| {
        let names = SortBy::ALL.map(|(name, _)| name).join(", ");
        Refused::bad_option(&format!("cannot sort by {word:?}; use one of {names}"))
    })
}

/// Converts the broker's response.
fn answer(session: &Session, answer: AdminAnswer) -> Answer {
    match answer {
        AdminAnswer::Named(name) => Answer::Named { name },
        AdminAnswer::Purged(messages) | AdminAnswer::Messages(messages) => {
            Answer::Count { messages }
        }
        AdminAnswer::Moved(moved, failed) => {
            if failed.iter().any(|(_, refusal)| *refusal == Refusal::NotAllowed) {
                // The answer lists each message. This counts and logs the denial.
                let _ = session.reporter().denial();
            }
            Answer::Moved(model::Moved { moved, refused: failed.iter().map(not_moved).collect() })
        }
        AdminAnswer::Redriven(chosen, worker) => {
            let to = chosen.to.into_iter().map(|(name, messages)| model::RedrivenTo {
                to: format!("queue:{name}"),
                messages,
            });
            let messages = chosen.messages.len() as u64;
            Answer::Redriven(model::Redriven { messages, to: to.collect(), worker })
        }
        AdminAnswer::Stats(stats) => counters(&stats),
        AdminAnswer::Overview(overview, top) => {
            Answer::Overview(Box::new(object::overview(*overview, &top)))
        }
        AdminAnswer::Explained(found) => {
            let finding =
                |courant::Finding { sentence, command }| model::Finding { sentence, command };
            Answer::Findings { findings: found.into_iter().map(finding).collect() }
        }
        AdminAnswer::Push(report, _) => Answer::Push(Box::new(push::object(*report))),
        AdminAnswer::Pushes(reports, next) => {
            let items = reports.into_iter().map(push::object).collect();
            Answer::Pushes(model::Page { items, next })
        }
        AdminAnswer::PushResponse(response) => Answer::PushResponse(push::response(response)),
        _ => Answer::Done,
    }
}

fn not_moved((id, refusal): &(MessageId, Refusal)) -> model::NotMoved {
    let (number, name) = (refusal.number(), refusal.name().to_owned());
    model::NotMoved { id: object::message_id(*id), number, name }
}

async fn redrive(session: &mut Session, wanted: &Redrive) -> Result<Answer, Refused> {
    let named = wanted.ids.as_deref().map(ids).transpose()?;
    let mut request = RedriveRequest::new(&wanted.queue);
    request.died = Died {
        queue: input::original_queue(wanted.from.as_deref())?,
        cause: wanted.cause.as_deref(),
        error: wanted.error.as_deref(),
    };
    request.to = wanted.to.as_deref().map(|to| destination(to, "")).transpose()?;
    (request.messages, request.rate) = (named.as_deref(), wanted.rate);
    (request.is_dry_run, request.waits) = (wanted.dry_run, wanted.wait);
    let done = session.admin(AdminRequest::Redrive(request)).await?;
    Ok(answer(session, done))
}

async fn set_schedule(session: &mut Session, new: &NewSchedule) -> Result<Answer, Refused> {
    let mut change = ScheduleChange::default();
    (change.cron, change.zone) = (new.cron.as_deref(), new.zone.as_deref());
    (change.paused, change.ttl_ms) = (new.paused, new.ttl_ms);
    let missed = new.missed.as_deref().map(|word| {
        Missed::from_word(word)
            .ok_or_else(|| Refused::bad_option("missed must be once, all or skip"))
    });
    change.missed = missed.transpose()?;
    change.to = new.to.as_deref().map(|to| destination(to, &new.key)).transpose()?;
    let headers = new.message.iter().flat_map(input::headers).collect::<Vec<_>>();
    let properties = new.message.as_ref().map(|it| input::properties(it, &headers)).transpose()?;
    change.message = properties.as_ref().zip(new.message.as_ref().map(|it| &it.payload[..]));
    session.admin(AdminRequest::SetSchedule(&new.name, change)).await?;
    Ok(Answer::Done)
}

async fn set_policy(session: &mut Session, new: &NewPolicy) -> Result<Answer, Refused> {
    let mut rule = PolicyRule::new(&new.name, &new.pattern);
    (rule.is_operator, rule.priority) = (new.operator, new.priority);
    rule.alternate.clone_from(&new.alternate);
    rule.apply_to = input::apply_to(new.apply_to.as_deref())?;
    let changes = settings::changes(&new.settings)?.into_iter();
    rule.settings = changes.filter_map(|(setting, value)| Some((setting, value?))).collect();
    session.set_policy(rule).await?;
    Ok(Answer::Done)
}

/// Deletes a policy, and fails if it does not exist.
pub(crate) async fn delete_policy(
    session: &mut Session,
    name: &str,
    is_operator: bool,
) -> Result<(), Refused> {
    if session.delete_policy(name, is_operator).await? {
        return Ok(());
    }
    let kind = if is_operator { "operator policy" } else { "policy" };
    let sentence = format!("{kind} \"{name}\" does not exist. List the policies to check the name");
    Err(Refused { refusal: Refusal::BadPolicy, sentence, closes: false })
}
