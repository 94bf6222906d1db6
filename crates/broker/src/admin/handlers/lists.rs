//! Returns one page of a list.

use crate::admin::convert::{input, object};
use crate::admin::list::{self, Item, ListRequest};
use crate::admin::merged::{Entry, EntryPage, Merged};
use crate::admin::overview::View;
use crate::error::Refused;
use crate::session::Session;
use courant_wire::admin::{Answer, Collection, List, Message, Namespace, Page};
use std::ops::Range;

/// The default number of items on a page.
const COUNT_DEFAULT: usize = 100;
/// The most bytes of a payload that a list shows.
const PREVIEW_BYTES_MAX: usize = 1024;
/// The most bytes of a payload that a list with `offset` shows.
const PART_BYTES_MAX: usize = 1 << 20;

/// Returns a page with the items of the shards that respond.
pub(super) async fn page(session: &mut Session, list: &List) -> Result<Merged<Answer>, Refused> {
    let mut merged = fetch(session, list).await?;
    let answer = convert(session, list, std::mem::take(&mut merged.value)).await?;
    Ok(merged.map(|_| answer))
}

async fn convert(session: &mut Session, list: &List, page: EntryPage) -> Result<Answer, Refused> {
    let part = list.offset.map(|offset| offset..offset.saturating_add(PART_BYTES_MAX));
    if let (Collection::Schedules, Some(part)) = (list.what, part.clone()) {
        return schedules_with_messages(session, page.into(), part).await;
    }
    if list.what == Collection::Messages && part.is_none() {
        return Ok(messages_with_times(session, page.into()).await);
    }
    macro_rules! page {
        ($answer:ident, $item:pat, $details:pat => $object:expr) => {{
            let items = page.entries.into_iter().filter_map(|entry| match entry {
                Entry { item: $item, details: $details, .. } => Some($object),
                _ => None,
            });
            Answer::$answer(Page { items: items.collect(), next: page.next })
        }};
    }
    let view = view(session)?;
    Ok(match list.what {
        Collection::Queues => page!(Queues, Item::Queue(name, queue), details => {
            object::queue(name, &queue, details, &view)
        }),
        Collection::Exchanges => page!(Exchanges, Item::Exchange(name, exchange), details => {
            object::exchange(name, &exchange, details, &view)
        }),
        Collection::Bindings => page!(Bindings, Item::Binding(it), _ => object::binding(&it)),
        Collection::Subscriptions => {
            page!(Subscriptions, Item::Subscription(it), _ => object::consumer(&it))
        }
        Collection::Sessions => {
            page!(Sessions, Item::Session(it), details => object::session(&it, &details.channels))
        }
        Collection::Workers => page!(Workers, Item::Worker(it), _ => object::worker(it)),
        Collection::Namespaces => page!(Namespaces, Item::Namespace(name), _ => Namespace { name }),
        Collection::Schedules => page!(Schedules, Item::Schedule(it), _ => object::schedule(*it)),
        Collection::Policies => page!(Policies, Item::Policy(it), _ => object::policy(&it)),
        Collection::Messages => page!(Messages, Item::Message(it), _ => {
            object::message(&it, part.clone().unwrap_or(0..PREVIEW_BYTES_MAX))
        }),
    })
}

pub(super) fn view(session: &Session) -> Result<View, Refused> {
    session.view().map_err(|refusal| Refused::about(refusal, ""))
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

async fn schedules_with_messages(
    session: &mut Session,
    page: list::Page,
    part: Range<usize>,
) -> Result<Answer, Refused> {
    let mut items = Vec::new();
    for item in page.items {
        let Item::Schedule(report) = item else { continue };
        let message = session.schedule_message(&report.name).await;
        let message = message.map_err(|refusal| Refused::about(refusal, &report.name))?;
        items.push(object::schedule_with(*report, &message, part.clone()));
    }
    Ok(Answer::Schedules(Page { items, next: page.next }))
}
