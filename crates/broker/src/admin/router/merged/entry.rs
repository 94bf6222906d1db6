//! The items of a list, together with the details that only their shard knows.

use super::Merged;
use crate::admin::connections::{ChannelReport, Listening};
use crate::admin::list::{Item, Page};
use crate::admin::overview::View;
use crate::admin::router::merged::calls::ReadQueueEntries;
use crate::error::Refused;
use crate::jobs::sample::Rates;
use crate::session::Session;
use crate::session::call::Call as _;
use crate::session::local::ShardSession;
use courant_engine::collections::OrderBy as _;
use courant_engine::exchange::Target;
use courant_engine::partition::ShardSet;
use courant_engine::{AppliedPolicies, BindTo, ExchangeExtras, ListedBinding, PolicyRule, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// The activity of a queue as of the latest sample.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueActivity {
    /// The messages that entered the queue since its broker started.
    pub published: u64,
    /// The deliveries since its broker started.
    pub delivered: u64,
    /// The acks since its broker started.
    pub acked: u64,
    /// The current rates.
    pub rates: Rates,
    /// The arrival time of the oldest ready message, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
}

/// The details of an [`Item`]. Fields that do not apply to its type are empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Details {
    /// The settings that are in effect for a queue, and their sources.
    pub applied: Option<Box<AppliedPolicies>>,
    /// The activity of a queue, or `None` if the queue is newer than the latest sample.
    pub activity: Option<QueueActivity>,
    /// Whether a queue holds the stored results of jobs, which are no backlog.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stores_results: bool,
    /// The AMQP options of an exchange.
    pub extras: ExchangeExtras,
    /// The policy of an exchange.
    pub policy: Option<Arc<PolicyRule>>,
    /// The labels of a binding.
    pub labels: Vec<Arc<[u8]>>,
    /// The channels of a connection, in the order of their numbers.
    pub channels: Vec<ChannelReport>,
    /// The results of a connection's handshake, as a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handshake: Option<Arc<str>>,
    /// Whether an alarm blocks the publishes of a connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_blocked: bool,
    /// The channel number of a subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channel: Option<u16>,
    /// The arguments of a subscription, as a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Arc<str>>,
    /// Whether a subscription keeps other consumers from its queue.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exclusive: bool,
    /// Whether a subscription is the active one, if its queue has a single active consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_active: Option<bool>,
}

/// An item of a list and its details.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// The item.
    pub item: Item,
    /// Its details.
    pub details: Details,
}

/// One page of a list, with details.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct EntryPage {
    /// The entries, in order. A short or empty page is not necessarily the last one.
    pub entries: Vec<Entry>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

impl From<Item> for Entry {
    fn from(item: Item) -> Self {
        Self { item, details: Details::default() }
    }
}

impl From<Page> for EntryPage {
    fn from(Page { items, next }: Page) -> Self {
        Self { entries: items.into_iter().map(Entry::from).collect(), next }
    }
}

impl From<EntryPage> for Page {
    fn from(EntryPage { entries, next }: EntryPage) -> Self {
        Self { items: entries.into_iter().map(|entry| entry.item).collect(), next }
    }
}

impl Session {
    /// Adds the details to the result of [`AdminRequest::Show`](crate::AdminRequest::Show).
    pub async fn describe(&mut self, item: Item) -> Result<Entry, Refused> {
        if self.is_sharded() {
            return Box::pin(self.describe_on_owner(item)).await;
        }
        let view = self.view().map_err(|refusal| Refused::about(refusal, ""))?;
        Ok(self.local().entry(item, &view))
    }

    async fn describe_on_owner(&mut self, item: Item) -> Result<Entry, Refused> {
        let mut details = Details::default();
        match &item {
            Item::Queue(name, _) => {
                let found = self
                    .router
                    .call_on(self.owner(name), ReadQueueEntries { names: vec![name.clone()] })
                    .await;
                let found = found.flatten().and_then(|mut it| it.pop().ok_or(Refusal::NoSuchQueue));
                return found.map_err(|refusal| Refused::about(refusal, name));
            }
            Item::Exchange(name, _) => match self.routed().probe_exchange(name).await {
                Ok(found) => (details.extras, details.policy) = found,
                Err(Refusal::NoSuchExchange | Refusal::NotAllowed) => {}
                Err(refusal) => return Err(Refused::about(refusal, name)),
            },
            _ => {}
        }
        Ok(Entry { item, details })
    }

    /// Returns the queues with these names, in the same order. Omits those that do not exist or
    /// that the session may not inspect.
    pub async fn merged_queues(&self, names: Vec<String>) -> Result<Merged<Vec<Entry>>, Refusal> {
        let own = self.local().queue_entries(&names)?;
        if !self.is_sharded() {
            return Ok(Merged::whole(own));
        }
        let order: HashMap<_, _> = names.iter().cloned().zip(0_usize..).collect();
        let shards = names.iter().map(|name| self.owner(name)).collect::<ShardSet>();
        let others = self.router.gather_from(shards, ReadQueueEntries { names }.request()).await;
        Ok(Merged::of_checked(None, others).map(|parts| {
            let others = parts.into_iter().flat_map(|(_, sent)| sent);
            let mut all: Vec<_> = own.into_iter().chain(others).collect();
            all.order_by_key(|entry| match &entry.item {
                Item::Queue(name, _) => order.get(name).copied(),
                _ => None,
            });
            all
        }))
    }
}

impl ShardSession {
    /// Returns the queues of this shard that have one of these names.
    pub(super) fn queue_entries(&self, names: &[String]) -> Result<Vec<Entry>, Refusal> {
        let view = self.view()?;
        let entry = |name: &String| {
            let queue = Box::new(self.queue(name).ok()?);
            Some(self.entry(Item::Queue(name.clone(), queue), &view))
        };
        let mut entries: Vec<_> = names.iter().filter_map(entry).collect();
        self.make_ids_unique(&mut entries);
        Ok(entries)
    }

    /// Adds the details to a page of this shard.
    pub(super) fn entries(&self, Page { items, next }: Page) -> Result<EntryPage, Refusal> {
        let view = self.view()?;
        Ok(EntryPage { entries: items.into_iter().map(|it| self.entry(it, &view)).collect(), next })
    }

    fn entry(&self, item: Item, view: &View) -> Entry {
        let mut details = Details::default();
        match &item {
            Item::Queue(name, _) => {
                details.applied = self.applied_policies(name).ok().map(Box::new);
                details.activity = activity(view, name);
                details.stores_results = self.stores_results(name);
            }
            Item::Exchange(name, _) => {
                (details.extras, details.policy) = self.probe_exchange(name).unwrap_or_default();
            }
            Item::Binding(binding) => details.labels = self.listed_labels(binding),
            Item::Session(report) => {
                details.channels = self.channels(report.listed.id);
                let (state, id) = (self.shard.lock(), report.listed.id);
                details.handshake = state.outbox_of(id).and_then(|it| it.handshake.clone());
                let channels = state.engine.list_channels(self.id, id).into_iter().map(|it| it.id);
                details.is_blocked = channels
                    .chain([id])
                    .filter_map(|id| state.outbox_of(id))
                    .any(|it| it.is_blocked());
            }
            Item::Subscription(report) => {
                if let Listening::Queue(listed) = &report.listening {
                    let state = self.shard.lock();
                    details.channel =
                        state.outbox_of(listed.session).map(|it| it.channel).filter(|it| *it > 0);
                    (details.is_exclusive, details.is_active) =
                        state.engine.exclusive_and_active(listed.id).unwrap_or_default();
                    let (outbox, tag) = (state.outbox_of(listed.session), state.tag_of(listed.id));
                    drop(state);
                    details.arguments = outbox.and_then(|it| it.client.names.arguments_of(tag));
                }
            }
            _ => {}
        }
        Entry { item, details }
    }

    fn listed_labels(&self, binding: &ListedBinding) -> Vec<Arc<[u8]>> {
        let to = match binding.target {
            Target::Queue(_) => BindTo::Queue(binding.to.as_str()),
            Target::Exchange(_) => BindTo::Exchange(binding.to.as_str()),
        };
        let binding = (binding.exchange.as_str(), to, &binding.key[..]);
        self.shard.lock().engine.binding_labels(self.id, binding).unwrap_or_default()
    }
}

fn activity(view: &View, queue: &str) -> Option<QueueActivity> {
    let ([published, delivered, acked], rates) = view.activity(queue)?;
    let oldest_ms = view.queue(queue)?.oldest_ms;
    Some(QueueActivity { published, delivered, acked, rates, oldest_ms })
}
