//! Administrative operations, with one request type and one response type.
//!
//! The text, binary and JSON protocols are encodings of these types. Lists are in `list.rs`.

pub(crate) mod browse;
pub(crate) mod catalog;
pub(crate) mod connections;
mod definition;
pub(crate) mod explain;
mod list;
pub(crate) mod metrics;
pub(crate) mod overview;
pub(crate) mod purge;
pub(crate) mod redrive;
pub(crate) mod rewind;
pub(crate) mod route_preview;

use crate::error::Refused;
pub use list::{Collection, Item, ListRequest, Page};

use crate::message::destination::Destination;
use crate::schedule::ScheduleChange;
use crate::session::Session;
use crate::session::subscriber::subscriber_queue;
use crate::stats::StatsSnapshot;
use courant_engine::exchange::hash::WEIGHT_MAX;
use courant_engine::{
    BindTo, ExchangeKind, ExchangeOptions, HeaderFilter, MessageId, Policy, PolicyValue,
    QueueCounts, QueuePolicies, Refusal, Since, Topology,
};
use explain::Finding;
use overview::{Find, FoundQueue, Overview, SortBy};
use std::borrow::Cow;

/// A named resource, with the type by which the client refers to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A queue.
    Queue(&'a str),
    /// A topic, which is the exchange of the same name.
    Topic(&'a str),
    /// An exchange.
    Exchange(&'a str),
    /// A durable subscriber: the topic and the subscriber's name.
    Subscriber(&'a str, &'a str),
}

/// An administrative request. More variants may be added in later releases.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AdminRequest<'a> {
    /// Creates a namespace, or verifies that it exists.
    DeclareNamespace(&'a str),
    /// Creates an exchange, or verifies that it exists with the same options. A topic is a fanout
    /// exchange.
    DeclareExchange(&'a str, ExchangeOptions<'a>),
    /// Creates a queue, or verifies that it exists with the same settings. If the name is empty,
    /// the broker generates one.
    DeclareQueue(&'a str, QueuePolicies),
    /// Changes settings of an existing queue. `None` resets a setting to its default. Unlisted
    /// settings keep their values, and `durable` and `exclusive` cannot be changed.
    ChangeQueue(&'a str, Vec<(&'static Policy, Option<PolicyValue>)>),
    /// Creates a durable subscriber from a topic and a name, or verifies that it exists with the
    /// same settings.
    DeclareSubscriber(&'a str, &'a str, QueuePolicies),
    /// Verifies that a resource exists and that this session may use it.
    Check(Resource<'a>),
    /// Deletes a resource and its contents.
    Delete {
        /// The resource to delete.
        what: Resource<'a>,
        /// Deletes the resource only if it has no messages.
        if_empty: bool,
        /// Deletes the resource only if it has no subscriptions or is not the source of a binding.
        if_unused: bool,
    },
    /// Creates a binding that routes matching messages from the first resource to the second.
    Bind(Resource<'a>, Resource<'a>, BindingRule<'a>),
    /// Removes a binding.
    Unbind(Resource<'a>, Resource<'a>, BindingRule<'a>),
    /// Removes all ready messages from a queue.
    Purge(&'a str),
    /// Removes the given messages from a queue, unless a consumer holds them.
    Cancel(&'a str, Vec<MessageId>),
    /// Moves the given messages of a queue to a destination. Without one, it redrives dead letters
    /// to the queues that dead-lettered them.
    Move(&'a str, Vec<MessageId>, Option<Destination<'a>>),
    /// Explains what blocks a queue's messages, consumers and publishers, or one of its messages.
    Explain(&'a str, Option<MessageId>),
    /// Explains what would happen to a message published to a destination.
    ExplainPublishing(Destination<'a>),
    /// Returns the state of a resource.
    Show(Resource<'a>),
    /// Returns one page of a list.
    List(ListRequest<'a>),
    /// Returns the broker's counters.
    Stats,
    /// Returns an overview and up to the given number of queues, highest first by the sort key.
    Overview(SortBy, usize),
    /// Redelivers the retained messages of a queue or subscriber, starting at the given point.
    Rewind(Resource<'a>, Since),
    /// Creates a queue with the given name that contains the messages of a queue or subscriber,
    /// starting at the given point.
    Fork(Resource<'a>, Since, &'a str),
    /// Creates or changes a schedule.
    SetSchedule(&'a str, ScheduleChange<'a>),
    /// Publishes the message of a schedule immediately.
    RunSchedule(&'a str),
    /// Deletes a schedule.
    EndSchedule(&'a str),
}

/// Selects the messages of an exchange that a binding routes.
#[derive(Debug, Clone, PartialEq)]
pub enum BindingRule<'a> {
    /// Messages whose routing key equals or matches this key, depending on the exchange type.
    Key(&'a [u8]),
    /// A share of all messages in proportion to this weight, from 1 to 1,000,000. For hash
    /// exchanges.
    Weight(u64),
    /// Messages whose headers match the filter. For headers exchanges.
    Headers(HeaderFilter<'a>),
}

/// The response to a successful request. More variants may be added in later releases.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AdminAnswer {
    /// The request succeeded and has no result.
    Done,
    /// The name that the broker generated.
    Named(String),
    /// The counts of a queue, in response to [`AdminRequest::Check`].
    Counts(QueueCounts),
    /// The number of messages that were purged.
    Purged(u64),
    /// The number of messages that were moved or removed, and the error for each of the others.
    Moved(u64, Vec<(MessageId, Refusal)>),
    /// The state of a resource.
    Shown(Box<Item>),
    /// The findings of an explanation, most important first.
    Explained(Vec<Finding>),
    /// One page of a list.
    Listed(Page),
    /// The broker's counters.
    Stats(Box<StatsSnapshot>),
    /// An overview of the broker, and the selected queues.
    Overview(Box<Overview>, Vec<FoundQueue>),
    /// The number of messages that a rewind or fork affected.
    Messages(u64),
}

impl Refused {
    /// Returns an error about a resource. The broker stores a topic as an exchange, but the message
    /// uses the client's term.
    pub fn at(what: Resource<'_>, refusal: Refusal) -> Self {
        match (what, refusal) {
            (Resource::Topic(name) | Resource::Subscriber(name, _), Refusal::NoSuchExchange) => {
                Self::about(Refusal::NoSuchTopic, name)
            }
            (Resource::Subscriber(_, name), Refusal::NoSuchSubscriber) => {
                Self::about(refusal, name)
            }
            _ => Self::about(refusal, what.name()),
        }
    }

    /// Returns the error for a resource that exists with a different option.
    fn declared_otherwise(name: &str, option: Option<&str>) -> Self {
        let refused = Self::about(Refusal::DeclaredOtherwise, name);
        let Some(option) = option else { return refused };
        let sentence = format!(
            "{name} exists with another {option}; declare it with the same value, or change a \
             queue's setting with courant set"
        );
        Self { sentence, ..refused }
    }
}

impl<'a> Resource<'a> {
    /// Returns the resource's name. For a subscriber, this is the name of its topic.
    pub fn name(self) -> &'a str {
        match self {
            Self::Queue(name)
            | Self::Topic(name)
            | Self::Exchange(name)
            | Self::Subscriber(name, _) => name,
        }
    }

    /// Returns the name of the queue that holds the resource's messages.
    fn queue_name(self) -> Result<Cow<'a, str>, Refused> {
        match self {
            Self::Queue(name) => Ok(Cow::Borrowed(name)),
            Self::Subscriber(topic, name) => Ok(Cow::Owned(subscriber_queue(topic, name))),
            Self::Topic(_) | Self::Exchange(_) => {
                let subject = "anything but a queue or a subscriber";
                Err(Refused::about(Refusal::BadOption, subject))
            }
        }
    }

    fn bind_to(self) -> BindTo<'a> {
        match self {
            Self::Queue(name) => BindTo::Queue(name),
            _ => BindTo::Exchange(self.name()),
        }
    }
}

impl BindingRule<'_> {
    /// Returns true if an exchange of this type supports the rule.
    fn goes_with(&self, kind: ExchangeKind) -> bool {
        match self {
            Self::Key(_) => true,
            Self::Weight(_) => kind == ExchangeKind::Hash,
            Self::Headers(_) => kind == ExchangeKind::Headers,
        }
    }

    /// Encodes the rule as a binding key.
    fn key(&self) -> Result<Vec<u8>, Refused> {
        match self {
            Self::Key(key) => Ok(key.to_vec()),
            Self::Weight(weight) if (1..=u64::from(WEIGHT_MAX)).contains(weight) => {
                Ok(weight.to_string().into_bytes())
            }
            Self::Weight(_) => Err(Refused::about(Refusal::BadOption, "weight")),
            Self::Headers(filter) => {
                let key = filter.encode();
                key.ok_or_else(|| Refused::about(Refusal::HeadersTooLarge, ""))
            }
        }
    }
}

/// Applies changes to queue settings. `None` resets a setting to its default.
fn changed(
    mut policies: QueuePolicies,
    mut changes: Vec<(&Policy, Option<PolicyValue>)>,
) -> Result<QueuePolicies, Refusal> {
    // The ranges of some settings depend on the type.
    changes.sort_by_key(|(policy, _)| policy.name != "queue_type");
    for (policy, value) in changes {
        match value {
            Some(value) => {
                policy.set(&mut policies, value).map_err(|_| Refusal::BadPolicy)?;
            }
            None => policy.reset(&mut policies),
        }
    }
    Ok(policies)
}

impl Session {
    /// Runs an administrative request and waits until its changes are committed.
    pub async fn admin(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        let internal = self.internal_name(&request);
        let done = self
            .carry_out(match (request, &internal) {
                (AdminRequest::Show(_), Some(name)) => AdminRequest::Show(Resource::Queue(name)),
                (AdminRequest::Explain(_, id), Some(name)) => AdminRequest::Explain(name, id),
                (AdminRequest::ChangeQueue(_, changes), Some(name)) => {
                    AdminRequest::ChangeQueue(name, changes)
                }
                (AdminRequest::List(wanted), Some(name)) => {
                    AdminRequest::List(ListRequest { of: Some(Resource::Queue(name)), ..wanted })
                }
                (request, _) => request,
            })
            .await;
        done.map_err(|refused| self.with_details(refused))
    }

    /// Names the quota or the permission that an error is about. This also reports a denial.
    fn with_details(&self, refused: Refused) -> Refused {
        match refused.refusal {
            Refusal::NamespaceQuota => {
                let used_up = self.used_up();
                Refused::about(refused.refusal, used_up.as_deref().unwrap_or("names"))
            }
            Refusal::NotAllowed => {
                Refused { sentence: self.reporter.denial().unwrap_or(refused.sentence), ..refused }
            }
            _ => refused,
        }
    }

    /// Returns the queue of an MQTT session that a request names by its former name, `mqtt/ID`.
    fn internal_name(&self, request: &AdminRequest<'_>) -> Option<String> {
        let (AdminRequest::Show(Resource::Queue(name))
        | AdminRequest::Explain(name, _)
        | AdminRequest::List(ListRequest { of: Some(Resource::Queue(name)), .. })
        | AdminRequest::ChangeQueue(name, _)) = *request
        else {
            return None;
        };
        let internal =
            format!("{}{}", courant_engine::internal::SESSION, name.strip_prefix("mqtt/")?);
        (self.queue(name) == Err(Refusal::NoSuchQueue) && self.queue(&internal).is_ok())
            .then_some(internal)
    }

    /// Fails if a queue is still paused, which a policy causes.
    fn check_resumed(&self, name: &str) -> Result<(), Refused> {
        let is_paused = self.effective_queue(name).is_ok_and(|queue| queue.policies.paused);
        let Some(policy) = self.source_of(name, "paused").filter(|_| is_paused) else {
            return Ok(());
        };
        let sentence = format!("the policy {policy:?} pauses {name}; change or delete that policy");
        Err(Refused { refusal: Refusal::PolicyConflict, sentence })
    }

    async fn carry_out(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::Check(what) => return self.check(what),
            AdminRequest::Delete { what, if_empty, if_unused } => {
                let deleted = match what {
                    Resource::Subscriber(topic, name) => {
                        self.delete_subscriber(topic, name, (if_empty, if_unused)).await
                    }
                    Resource::Queue(name) => {
                        self.change(Topology::DeleteQueue { name, if_empty, if_unused }).await
                    }
                    Resource::Topic(name) | Resource::Exchange(name) => {
                        self.change(Topology::DeleteExchange { name, if_unused }).await
                    }
                };
                deleted.map_err(|refusal| Refused::at(what, refusal))?;
            }
            AdminRequest::Bind(from, to, rule) => self.bind((from, to), &rule, true).await?,
            AdminRequest::Unbind(from, to, rule) => self.bind((from, to), &rule, false).await?,
            AdminRequest::Purge(queue) => {
                let purged = self.purge(queue).await;
                let purged = purged.map_err(|refusal| Refused::about(refusal, queue))?;
                return Ok(AdminAnswer::Purged(purged));
            }
            AdminRequest::Cancel(queue, messages) => {
                let results = self.cancel_messages(queue, &messages).await;
                return self.moved(queue, &messages, results).await;
            }
            AdminRequest::Move(queue, messages, to) => {
                let results = self.move_messages(queue, &messages, to).await;
                return self.moved(queue, &messages, results).await;
            }
            AdminRequest::Explain(queue, message) => {
                let found = match message {
                    Some(id) => self.explain_message(queue, id).await,
                    None => self.explain_queue(queue).await,
                };
                let found = found.map_err(|refusal| Refused::about(refusal, queue))?;
                return Ok(AdminAnswer::Explained(found));
            }
            AdminRequest::ExplainPublishing(to) => {
                let (Destination::Queue(name)
                | Destination::Topic(name)
                | Destination::Exchange(name, _)) = to;
                let found = self.explain_publishing(to);
                let found = found.map_err(|refusal| Refused::about(refusal, name))?;
                return Ok(AdminAnswer::Explained(found));
            }
            AdminRequest::Show(what) => return self.show(what),
            AdminRequest::List(wanted) if wanted.what == Collection::Messages => {
                return self.list_messages(&wanted).await.map(AdminAnswer::Listed);
            }
            AdminRequest::List(wanted) => return self.list(&wanted).map(AdminAnswer::Listed),
            AdminRequest::Stats => {
                let stats = self.stats().map_err(|refusal| Refused::about(refusal, "STATS"))?;
                return Ok(AdminAnswer::Stats(Box::new(stats)));
            }
            AdminRequest::Overview(sort, count) => {
                let overview = self.overview_with_queues(sort, count).await;
                return overview.map_err(|refusal| Refused::about(refusal, "overview"));
            }
            request @ (AdminRequest::Rewind(..)
            | AdminRequest::Fork(..)
            | AdminRequest::SetSchedule(..)
            | AdminRequest::RunSchedule(_)
            | AdminRequest::EndSchedule(_)) => return self.carry_out_of_memory(request).await,
            declaration => return self.declare(declaration).await,
        }
        Ok(AdminAnswer::Done)
    }

    async fn overview_with_queues(
        &mut self,
        sort: SortBy,
        count: usize,
    ) -> Result<AdminAnswer, Refusal> {
        let (overview, view) = (self.overview().await?, self.view()?);
        let descending = sort != SortBy::Name;
        let (queues, _) = view.find(&Find { sort, descending, count, ..Find::default() });
        Ok(AdminAnswer::Overview(Box::new(overview), queues))
    }

    /// Runs the requests for rewinds, forks and schedules.
    async fn carry_out_of_memory(
        &mut self,
        request: AdminRequest<'_>,
    ) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::Rewind(what, since) => {
                let rewound = self.rewind(&what.queue_name()?, since).await;
                let count = rewound.map_err(|refusal| Refused::at(what, refusal))?;
                return Ok(AdminAnswer::Messages(count));
            }
            AdminRequest::Fork(what, since, name) => {
                let forked = self.fork(&what.queue_name()?, since, name).await;
                let count = forked.map_err(|refusal| match refusal {
                    Refusal::QueueExists | Refusal::BadName | Refusal::ReservedName => {
                        Refused::about(refusal, name)
                    }
                    refusal => Refused::at(what, refusal),
                })?;
                return Ok(AdminAnswer::Messages(count));
            }
            AdminRequest::SetSchedule(name, change) => self.set_schedule(name, &change).await?,
            AdminRequest::RunSchedule(name) => self.run_schedule(name).await?,
            AdminRequest::EndSchedule(name) => {
                let ended = self.end_schedule(name).await;
                ended.map_err(|refusal| Refused::about(refusal, name))?;
            }
            _ => {}
        }
        Ok(AdminAnswer::Done)
    }

    /// Runs the requests that create or change a resource.
    async fn declare(&mut self, request: AdminRequest<'_>) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::DeclareNamespace(name) => {
                let declared = self.change(Topology::DeclareNamespace(name)).await;
                declared.map_err(|refusal| Refused::about(refusal, name))?;
            }
            AdminRequest::DeclareExchange(name, options) => {
                let declared = self.change(Topology::DeclareExchange(name, options)).await;
                declared.map_err(|refusal| self.exchange_refused(refusal, name, options))?;
            }
            AdminRequest::DeclareQueue("", policies) => {
                let name = self.declare_queue_with("", &policies).await;
                let name =
                    name.map_err(|refusal| Self::policies_refused(refusal, "queue:", &policies))?;
                return Ok(AdminAnswer::Named(name));
            }
            AdminRequest::DeclareQueue(name, policies) => {
                let declared = self.declare_queue_with(name, &policies).await;
                declared.map_err(|refusal| self.queue_refused(refusal, name, &policies))?;
            }
            AdminRequest::ChangeQueue(name, changes) => {
                let queue = self.queue(name).map_err(|refusal| Refused::about(refusal, name))?;
                let what_stays = |of: &QueuePolicies| (of.durable, of.exclusive);
                let before = what_stays(&queue.policies);
                let sets_paused = changes.iter().any(|(setting, _)| setting.name == "paused");
                let policies = changed(queue.policies, changes)
                    .map_err(|refusal| Refused::about(refusal, name))?;
                if what_stays(&policies) != before {
                    let sentence = format!(
                        "{name} stays durable or not, exclusive or not: make another queue, and \
                         move the messages"
                    );
                    return Err(Refused { refusal: Refusal::PolicyConflict, sentence });
                }
                let done = self.change(Topology::ChangeQueue(name, &policies)).await;
                done.map_err(|refusal| Self::policies_refused(refusal, name, &policies))?;
                if sets_paused && !policies.paused {
                    self.check_resumed(name)?;
                }
            }
            AdminRequest::DeclareSubscriber(topic, name, policies) => {
                let declared = self.declare_subscriber_with(topic, b"", name, &policies).await;
                declared.map_err(|refusal| match refusal {
                    Refusal::NoSuchExchange => Refused::at(Resource::Topic(topic), refusal),
                    _ => self.queue_refused(refusal, &subscriber_queue(topic, name), &policies),
                })?;
            }
            // The other requests are not declarations.
            _ => {}
        }
        Ok(AdminAnswer::Done)
    }

    /// Waits until the moves are on disk, and reports the messages that were not moved.
    async fn moved(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        results: Result<Vec<Result<(), Refusal>>, Refusal>,
    ) -> Result<AdminAnswer, Refused> {
        let results = results.map_err(|refusal| Refused::about(refusal, queue))?;
        let synced = self.sync_settles().await;
        synced.map_err(|refusal| Refused::about(refusal, queue))?;
        let failed = messages.iter().zip(&results).filter_map(|(id, it)| Some((*id, it.err()?)));
        let failed: Vec<_> = failed.collect();
        Ok(AdminAnswer::Moved((results.len() - failed.len()) as u64, failed))
    }

    fn check(&self, what: Resource<'_>) -> Result<AdminAnswer, Refused> {
        let counts = match what {
            Resource::Queue(name) => self.inspect(name),
            Resource::Subscriber(topic, name) => match self.inspect(&subscriber_queue(topic, name))
            {
                Err(Refusal::NoSuchQueue) => Err(Refusal::NoSuchSubscriber),
                counts => counts,
            },
            Resource::Topic(name) | Resource::Exchange(name) => {
                let found = self.inspect_exchange(name);
                found.map_err(|refusal| Refused::at(what, refusal))?;
                return Ok(AdminAnswer::Done);
            }
        };
        counts.map(AdminAnswer::Counts).map_err(|refusal| Refused::at(what, refusal))
    }

    fn show(&self, what: Resource<'_>) -> Result<AdminAnswer, Refused> {
        let shown = match what {
            Resource::Queue(name) => {
                self.queue(name).map(|queue| Item::Queue(name.to_owned(), Box::new(queue)))
            }
            Resource::Subscriber(topic, name) => {
                let queue = subscriber_queue(topic, name);
                match self.queue(&queue) {
                    Err(Refusal::NoSuchQueue) => Err(Refusal::NoSuchSubscriber),
                    found => found.map(|found| Item::Queue(queue, Box::new(found))),
                }
            }
            Resource::Topic(name) | Resource::Exchange(name) => {
                self.exchange(name).map(|exchange| Item::Exchange(name.to_owned(), exchange))
            }
        };
        let shown = shown.map_err(|refusal| Refused::at(what, refusal))?;
        Ok(AdminAnswer::Shown(Box::new(shown)))
    }

    async fn bind(
        &mut self,
        (from, to): (Resource<'_>, Resource<'_>),
        rule: &BindingRule<'_>,
        is_bind: bool,
    ) -> Result<(), Refused> {
        if matches!(from, Resource::Queue(_)) {
            let subject = "a queue as what a binding comes from";
            return Err(Refused::about(Refusal::BadOption, subject));
        }
        let (exchange, target, key) = (from.name(), to.bind_to(), &rule.key()?[..]);
        if let Some(kind) = self.exchange_kind(exchange, target)
            && !rule.goes_with(kind)
        {
            return Err(Refused::about(Refusal::BadBinding, exchange));
        }
        let request = if is_bind {
            Topology::Bind { exchange, to: target, key }
        } else {
            Topology::Unbind { exchange, to: target, key }
        };
        let changed = self.change(request).await;
        changed.map_err(|refusal| {
            let is_source = !self.shard.lock().engine.has_exchange(self.id, exchange);
            match refusal {
                Refusal::NoSuchQueue | Refusal::QueueExclusive => Refused::at(to, refusal),
                Refusal::NoSuchExchange if !is_source => Refused::at(to, refusal),
                refusal => Refused::at(from, refusal),
            }
        })
    }

    /// Returns the error for a failed queue declaration, naming the setting that differs, if any.
    fn queue_refused(&self, refusal: Refusal, name: &str, policies: &QueuePolicies) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                Refused::declared_otherwise(name, self.difference(name, policies))
            }
            refusal => Self::policies_refused(refusal, name, policies),
        }
    }

    fn policies_refused(refusal: Refusal, name: &str, policies: &QueuePolicies) -> Refused {
        match policies.contradiction() {
            Some(sentence) if refusal == Refusal::BadPolicy => {
                // This combination has always been reported as out of range.
                let is_old = policies.exclusive && policies.durable;
                let refusal = if is_old { refusal } else { Refusal::PolicyConflict };
                Refused { refusal, sentence: format!("{name}: {sentence}") }
            }
            _ => Refused::about(refusal, name),
        }
    }

    /// Returns the error for a failed exchange declaration. Only the alternate can be missing.
    fn exchange_refused(
        &self,
        refusal: Refusal,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                Refused::declared_otherwise(name, self.exchange_difference(name, options))
            }
            Refusal::NoSuchExchange => {
                Refused::about(refusal, options.alternate.unwrap_or_default())
            }
            refusal => Refused::about(refusal, name),
        }
    }
}
