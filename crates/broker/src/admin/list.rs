//! Paginated lists of resources. Each page has an opaque cursor that identifies the next page.

use super::Resource;
use crate::admin::browse::BrowsedMessage;
use crate::admin::connections::{SessionReport, SubscriptionPlace, SubscriptionReport};
use crate::admin::redrive::Died;
use crate::error::Refused;
use crate::jobs::report::WorkerReport;
use crate::limits::SHARD;
use crate::message::dead_letter::LastDeath;
use crate::schedule::ScheduleReport;
use crate::session::Session;
use crate::session::local::ShardSession;
use courant_engine::exchange::Target;
use courant_engine::{
    BindTo, BindingPlace, Engine, ExchangeId, ListedBinding, ListedExchange, ListedQueue,
    MessageId, Name, Part, QueueId, Refusal,
};
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// The most batches of messages that one request searches for matching dead letters.
const SEARCHED_MAX: usize = 10;

/// A type of resource that can be listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[allow(missing_docs)]
pub enum Collection {
    Queues,
    /// Exchanges, including topics.
    Exchanges,
    Bindings,
    Subscriptions,
    Sessions,
    /// Background operations.
    Workers,
    Namespaces,
    /// The messages of one queue. Listing has no side effects and requires the consume permission.
    Messages,
    Schedules,
}

/// A request for one page of a list.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ListRequest<'a> {
    /// The type of resource to list.
    pub what: Collection,
    /// Restricts bindings, subscriptions or messages to those of one resource.
    pub of: Option<Resource<'a>>,
    /// The cursor at which to start, from [`Page::next`] of the previous page.
    pub after: Option<&'a str>,
    /// The maximum number of items, from 1 to 1,000.
    pub count: usize,
    /// Restricts subscriptions or sessions to those whose client is or was too slow.
    pub is_slow: bool,
    /// Restricts messages to the dead letters that match this filter.
    pub died: Option<Died<'a>>,
    /// Whether a list of queues includes the broker's internal ones, which hold MQTT state.
    pub with_internal: bool,
}

impl ListRequest<'_> {
    /// Returns a request for the first 100 items.
    pub fn new(what: Collection) -> Self {
        Self {
            what,
            of: None,
            after: None,
            count: 100,
            is_slow: false,
            died: None,
            with_internal: false,
        }
    }

    /// Rejects a filter that does not apply to the collection.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        if self.is_slow && !matches!(self.what, Collection::Subscriptions | Collection::Sessions) {
            return Err(Refused::bad_option("slow: applies only to subscriptions and sessions"));
        }
        Ok(())
    }

    /// Returns an error that names the part of the request that it is about.
    pub(crate) fn error(&self, refusal: Refusal) -> Refused {
        match (refusal, self.of) {
            (Refusal::BadOption, _) => Refused::about(refusal, "after:"),
            (_, Some(of)) => Refused::at(of, refusal),
            _ => Refused::about(refusal, self.what.name()),
        }
    }
}

/// One page of a list.
#[derive(Debug, Clone)]
pub struct Page {
    /// The items, in order. A short or empty page is not necessarily the last one.
    pub items: Vec<Item>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// An item of a list. More variants may be added in later releases.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Item {
    /// A namespace.
    Namespace(String),
    /// An exchange or topic, with its name.
    Exchange(String, ListedExchange),
    /// A queue, with its name.
    Queue(String, Box<ListedQueue>),
    /// A binding.
    Binding(ListedBinding),
    /// A subscription.
    Subscription(SubscriptionReport),
    /// A session.
    Session(#[serde(with = "crate::admin::router::merged::sent")] SessionReport),
    /// A background operation.
    Worker(WorkerReport),
    /// A message. It cannot be serialized.
    #[serde(skip)]
    Message(Box<BrowsedMessage>),
    /// A schedule.
    Schedule(Box<ScheduleReport>),
    /// A policy. It cannot be serialized.
    #[serde(skip)]
    Policy(std::sync::Arc<courant_engine::PolicyRule>),
}

impl Session {
    pub(crate) async fn list_messages(
        &mut self,
        wanted: &ListRequest<'_>,
    ) -> Result<Page, Refused> {
        let name = wanted.of.and_then(|of| of.queue_name().ok()).ok_or_else(|| {
            Refused::bad_option("only the messages of a queue or a subscriber can be listed")
        })?;
        let after = read(wanted.after, |text| text.parse().ok());
        let after = after.map_err(|refusal| Refused::about(refusal, "after:"))?;
        let mut after = after.map(|seq| MessageId { shard: SHARD, seq });
        let count = wanted.count.clamp(1, 1000);
        let Some(died) = &wanted.died else {
            let browsed = self.browse(&name, after, count).await;
            let (found, has_more) = browsed.map_err(|refusal| Refused::about(refusal, &name))?;
            let next = found.last().map(|message| message.id.seq).filter(|_| has_more);
            return Ok(page((found, next), |message| Item::Message(Box::new(message))));
        };
        let mut items = Vec::new();
        'search: for _ in 0..SEARCHED_MAX {
            let browsed = self.browse(&name, after, 1000).await;
            let (found, has_more) = browsed.map_err(|refusal| Refused::about(refusal, &name))?;
            for message in found {
                after = Some(message.id);
                if LastDeath::read(&message.body).is_some_and(|death| died.takes(&death)) {
                    items.push(Item::Message(Box::new(message)));
                }
                if items.len() == count {
                    break 'search;
                }
            }
            if !has_more {
                return Ok(Page { items, next: None });
            }
        }
        Ok(Page { items, next: after.map(|last| last.seq.to_string()) })
    }
}

impl ShardSession {
    /// Returns one page of this shard's items.
    pub(crate) fn list(&self, wanted: &ListRequest<'_>) -> Result<Page, Refusal> {
        let (after, count) = (wanted.after, wanted.count);
        let of = wanted.of.map(Resource::bind_to);
        Ok(match wanted.what {
            Collection::Queues => {
                let list = if wanted.with_internal {
                    Engine::list_all_queues
                } else {
                    Engine::list_queues
                };
                let part =
                    self.by_name(after, count, |it, after, count| list(it, self.id, after, count))?;
                named_page(part, |name, queue| Item::Queue(name, Box::new(queue)))
            }
            Collection::Exchanges => named_page(self.exchanges(after, count)?, Item::Exchange),
            Collection::Namespaces => {
                named_page(self.namespaces(after, count)?, |name, ()| Item::Namespace(name))
            }
            Collection::Bindings => {
                binding_page(self.bindings(of, read(after, read_place)?.as_ref(), count)?)
            }
            Collection::Subscriptions => self.list_subscriptions(wanted, of)?,
            Collection::Sessions => {
                let (mut found, next) = self.sessions(read(after, |it| it.parse().ok())?, count)?;
                found.retain(|one| !wanted.is_slow || one.is_slow());
                page((found, next), Item::Session)
            }
            Collection::Workers => {
                page(self.workers(read(after, |it| it.parse().ok())?, count)?, Item::Worker)
            }
            Collection::Schedules => {
                let (all, has_more) = self.schedules(after, count)?;
                let next = all.last().map(|last| last.name.clone()).filter(|_| has_more);
                page((all, next), |one| Item::Schedule(Box::new(one)))
            }
            // Messages are listed by [`Self::list_messages`].
            Collection::Messages => return Err(Refusal::BadOption),
        })
    }

    fn list_subscriptions(
        &self,
        wanted: &ListRequest<'_>,
        of: Option<BindTo<'_>>,
    ) -> Result<Page, Refusal> {
        let after = read(wanted.after, read_subscription_place)?;
        let (mut found, mut next) = self.subscriptions(of, after, wanted.count)?;
        // After the last queue subscription, live ones continue on the same page.
        if found.len() < wanted.count && matches!(next, Some(SubscriptionPlace::Lives)) {
            let (lives, behind) = self.subscriptions(of, next, wanted.count - found.len())?;
            found.extend(lives);
            next = behind;
        }
        found.retain(|one| !wanted.is_slow || one.is_slow());
        Ok(page((found, next.map(write_subscription_place)), Item::Subscription))
    }
}

impl Collection {
    /// Returns the name of the collection in the protocols.
    pub fn name(self) -> &'static str {
        self.as_str()
    }

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

fn page<T>((found, next): (Vec<T>, Option<impl ToString>), item: impl Fn(T) -> Item) -> Page {
    Page { items: found.into_iter().map(item).collect(), next: next.map(|it| it.to_string()) }
}

fn named_page<T>(part: Part<T>, item: impl Fn(String, T) -> Item) -> Page {
    page((part.items, part.more), |(name, one)| item(name.to_string(), one))
}

pub(crate) fn binding_page((found, next): (Vec<ListedBinding>, Option<BindingPlace>)) -> Page {
    page((found, next.as_ref().map(write_place)), Item::Binding)
}

/// Parses the cursor of a page.
fn read<T>(mark: Option<&str>, read: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, Refusal> {
    mark.map(|mark| read(mark).ok_or(Refusal::BadOption)).transpose()
}

/// Encodes a subscription cursor: the slot of a queue subscription, or `l` and the ID of a live
/// one.
fn write_subscription_place(place: SubscriptionPlace) -> String {
    match place {
        SubscriptionPlace::Queue(slot) => slot.to_string(),
        SubscriptionPlace::Lives => "l".to_owned(),
        SubscriptionPlace::Live(number) => format!("l{number}"),
    }
}

fn read_subscription_place(text: &str) -> Option<SubscriptionPlace> {
    match text.strip_prefix('l') {
        None => text.parse().ok().map(SubscriptionPlace::Queue),
        Some("") => Some(SubscriptionPlace::Lives),
        Some(number) => number.parse().ok().map(SubscriptionPlace::Live),
    }
}

/// Encodes a binding cursor: the exchange, key and target, separated by newlines, which no name
/// contains. An exchange on its own is the position after all of its bindings.
pub(crate) fn write_place(place: &BindingPlace) -> String {
    let Some((key, target)) = &place.at else { return place.exchange.to_string() };
    let key = bytes::Bytes::copy_from_slice(key);
    let (word, number) = match target {
        Target::Queue(id) => ("q", id.0),
        Target::Exchange(id) => ("e", id.0),
    };
    format!("{}\n{key:x}\n{word}{number}", place.exchange)
}

pub(crate) fn read_place(text: &str) -> Option<BindingPlace> {
    let mut parts = text.split('\n');
    let exchange = Name::new(parts.next()?.as_bytes()).ok()?;
    let Some(hex) = parts.next() else { return Some(BindingPlace { exchange, at: None }) };
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else { return None };
    let key = pairs.iter().map(|it| u8::from_str_radix(std::str::from_utf8(it).ok()?, 16).ok());
    let key = key.collect::<Option<Vec<_>>>()?;
    let target = parts.next()?;
    let target = if let Some(number) = target.strip_prefix('q') {
        Target::Queue(QueueId(number.parse().ok()?))
    } else {
        Target::Exchange(ExchangeId(target.strip_prefix('e')?.parse().ok()?))
    };
    Some(BindingPlace { exchange, at: Some((key.into(), target)) })
}
