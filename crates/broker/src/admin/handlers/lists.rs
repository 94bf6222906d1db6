//! Returns one page of a list.

use super::{objects, router};
use crate::admin::browse::PREVIEW_BYTES_MAX;
use crate::admin::convert::fields::{self, Record};
use crate::admin::convert::{input, object};
use crate::admin::handlers::router::{ListFields, ShowFields};
use crate::admin::list::{self, Item, ListRequest};
use crate::admin::router::merged::{Entry, EntryPage, Merged};
use crate::error::Refused;
use crate::schedule::ScheduleReport;
use crate::session::Session;
use courant_wire::admin::{
    Answer, Collection, List, Message, Namespace, Page, Request, Runner, Schedule,
};
use std::ops::Range;

/// The default number of items on a page.
const COUNT_DEFAULT: usize = 100;
/// The most bytes of a payload that a list with `offset` shows.
const PART_BYTES_MAX: usize = 1 << 20;

/// Returns a page with the items of the shards that respond.
pub(super) async fn page(session: &mut Session, list: &List) -> Result<Merged<Answer>, Refused> {
    let mut merged = fetch(session, list).await?;
    let answer = to_answer(session, list, std::mem::take(&mut merged.value)).await?;
    Ok(merged.map(|_| answer))
}

#[expect(clippy::unneeded_wildcard_pattern, reason = "other uses of the macro need the field")]
async fn to_answer(session: &mut Session, list: &List, page: EntryPage) -> Result<Answer, Refused> {
    let part = list.offset.map(|offset| offset..offset.saturating_add(PART_BYTES_MAX));
    if let (Collection::Schedules, Some(part)) = (list.what, part.clone()) {
        let mut items = Vec::new();
        for entry in page.entries {
            let Item::Schedule(report) = entry.item else { continue };
            items.push(with_message(session, *report, part.clone()).await?);
        }
        return Ok(Answer::Schedules(Page { items, next: page.next }));
    }
    if list.what == Collection::Messages && part.is_none() {
        return Ok(messages_with_times(session, page.into()).await);
    }
    macro_rules! answer {
        ($answer:ident, $item:pat, $details:pat => $object:expr) => {{
            let items = page.entries.into_iter().filter_map(|entry| match entry {
                Entry { item: $item, details: $details, .. } => Some($object),
                _ => None,
            });
            Answer::$answer(Page { items: items.collect(), next: page.next })
        }};
    }
    let view = session.view()?;
    Ok(match list.what {
        Collection::Queues => answer!(Queues, Item::Queue(name, queue), details => {
            object::queue(name, &queue, details, &view)
        }),
        Collection::Exchanges => answer!(Exchanges, Item::Exchange(name, exchange), details => {
            object::exchange(name, &exchange, details, &view)
        }),
        Collection::Bindings => answer!(Bindings, Item::Binding(it), _ => object::binding(&it)),
        Collection::Subscriptions => {
            answer!(Subscriptions, Item::Subscription(it), _ => object::consumer(&it))
        }
        Collection::Sessions => {
            answer!(Sessions, Item::Session(it), details => object::session(&it, &details.channels))
        }
        Collection::Workers => answer!(Workers, Item::Worker(it), _ => object::worker(it)),
        Collection::Namespaces => {
            answer!(Namespaces, Item::Namespace(name), _ => Namespace { name })
        }
        Collection::Schedules => answer!(Schedules, Item::Schedule(it), _ => object::schedule(*it)),
        Collection::Policies => answer!(Policies, Item::Policy(it), _ => object::policy(&it)),
        Collection::Messages => answer!(Messages, Item::Message(it), _ => {
            object::message(&it, part.clone().unwrap_or(0..PREVIEW_BYTES_MAX))
        }),
    })
}

/// Returns a page as the fields that the text protocol shows. `part_bytes` limits the part of a
/// payload at an offset. `fields::entry` explains why this does not use the model.
pub async fn list_fields(
    session: &mut Session,
    list: &List,
    part_bytes: usize,
) -> Result<Merged<Page<Record>>, Refused> {
    if router::is_for_leader(session, &Request::List(list.clone())) {
        return session.delegate(ListFields { list: &router::to_json(list)?, part_bytes }).await?;
    }
    let mut merged = fetch(session, list).await?;
    let EntryPage { entries, next } = std::mem::take(&mut merged.value);
    let part = list.offset.map_or(0..PREVIEW_BYTES_MAX, |at| at..at.saturating_add(part_bytes));
    let (view, mut items) = (session.view()?, Vec::new());
    for entry in entries {
        items.push(match entry.item {
            Item::Schedule(report) if list.offset.is_some() => {
                fields::schedule(&with_message(session, *report, part.clone()).await?)
            }
            _ => fields::entry(entry, &view, part.clone()),
        });
    }
    Ok(merged.map(|_| Page { items, next }))
}

/// Like [`list_fields`], for one queue or exchange. Its name is left out.
pub async fn object_fields(session: &mut Session, target: &str) -> Result<Record, Refused> {
    if router::uses_leader(session, Runner::Leader) {
        return session.delegate(ShowFields { target }).await?;
    }
    let shown = objects::show(session, input::resource(target, None)?).await;
    let entry = session.describe(shown.map_err(|it| session.local().with_details(it))?).await?;
    let mut record = fields::entry(entry, &session.view()?, 0..0);
    record.0.remove(0);
    Ok(record)
}

async fn fetch(session: &mut Session, list: &List) -> Result<Merged<EntryPage>, Refused> {
    let count = match (list.offset, list.what) {
        (None, _) => input::count(list.count)?.unwrap_or(COUNT_DEFAULT),
        (Some(_), Collection::Messages | Collection::Schedules) => 1,
        (Some(_), _) => {
            return Err(Refused::bad_option("offset applies only to messages and schedules"));
        }
    };
    let mut wanted = ListRequest::new(match list.what {
        Collection::Queues => list::Collection::Queues,
        Collection::Exchanges => list::Collection::Exchanges,
        Collection::Bindings => list::Collection::Bindings,
        Collection::Subscriptions => list::Collection::Subscriptions,
        Collection::Sessions => list::Collection::Sessions,
        Collection::Workers => list::Collection::Workers,
        Collection::Namespaces => list::Collection::Namespaces,
        Collection::Schedules => list::Collection::Schedules,
        Collection::Messages => list::Collection::Messages,
        Collection::Policies => {
            return Ok(Merged::whole(session.policy_page(list.after.as_deref(), count).into()));
        }
    });
    wanted.of = list.of.as_deref().map(|of| input::resource(of, None)).transpose()?;
    (wanted.after, wanted.count) = (list.after.as_deref(), count);
    (wanted.is_slow, wanted.with_internal) = (list.slow, list.internal);
    session.merged_list(&wanted).await
}

async fn messages_with_times(session: &Session, page: list::Page) -> Answer {
    let mut messages = Vec::with_capacity(page.items.len());
    for item in page.items {
        let Item::Message(message) = item else { continue };
        messages.push(*message);
    }
    let times = session.arrival_times(&messages).await;
    let items = messages.iter().zip(times).map(|(message, enqueued)| Message {
        enqueued,
        ..object::message(message, 0..PREVIEW_BYTES_MAX)
    });
    Answer::Messages(Page { items: items.collect(), next: page.next })
}

async fn with_message(
    session: &mut Session,
    report: ScheduleReport,
    part: Range<usize>,
) -> Result<Schedule, Refused> {
    let message = session.schedule_message(&report.name).await;
    let message = message.map_err(|refusal| Refused::about(refusal, &report.name))?;
    Ok(object::schedule_with(report, &message, part))
}
