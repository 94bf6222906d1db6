//! The requests and responses of administrative operations, and the resources that they name.

use super::explain::Finding;
use super::list::{Item, ListRequest, Page};
use super::overview::{FoundQueue, Overview, SortBy};
use super::redrive::{Chosen, RedriveRequest};
use crate::error::Refused;
use crate::message::destination::Destination;
use crate::push::{PushChange, PushReport, PushResponse};
use crate::schedule::ScheduleChange;
use crate::stats::StatsSnapshot;
use courant_engine::exchange::hash::WEIGHT_MAX;
use courant_engine::internal::role::subscriber_queue;
use courant_engine::{
    BindTo, ExchangeKind, ExchangeOptions, HeaderFilter, MessageId, Policy, PolicyValue,
    QueueCounts, QueuePolicies, Refusal, Since,
};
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

/// An administrative request that borrows its fields, and whose keys need not be UTF-8.
///
/// This type is frozen. New operations are added only to the model that
/// [`Session::execute`](crate::Session::execute) runs.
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
    /// Counts the messages that [`AdminRequest::Rewind`] would redeliver, and changes nothing.
    PreviewRewind(Resource<'a>, Since),
    /// Moves dead letters back to the queues that dead-lettered them.
    Redrive(RedriveRequest<'a>),
    /// Creates or changes a push subscription. This requires the configure permission for its name.
    /// Unless it only pauses or resumes, it also requires the consume permission for the queue, and
    /// makes the user the owner.
    SetPush(&'a str, PushChange<'a>),
    /// Returns the settings and state of a push subscription.
    ShowPush(&'a str),
    /// Lists up to the given number of push subscriptions whose names follow the given one.
    ListPushes(Option<&'a str>, usize),
    /// Sends a test request to the endpoint of a push subscription.
    TestPush(&'a str),
    /// Replaces the secret of a push subscription, and makes the user its owner.
    RotatePush(&'a str),
    /// Deletes a push subscription. Its queue keeps its messages.
    DeletePush(&'a str),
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
    /// The dead letters that a redrive selected, and the ID of its worker if one was started.
    Redriven(Chosen, Option<u32>),
    /// A push subscription, and whether this request has created it.
    Push(Box<PushReport>, bool),
    /// One page of push subscriptions, and the name after which the next page starts.
    Pushes(Vec<PushReport>, Option<String>),
    /// The endpoint's response to a test request.
    PushResponse(PushResponse),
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

    /// Returns the error for an exchange whose alternate would involve another shard.
    pub(super) fn distant_alternate(name: &str, alternate: Option<&str>) -> Self {
        let subject = match alternate {
            Some(alternate) => format!("exchange {name} and its alternate {alternate}"),
            None => format!("exchange {name}"),
        };
        Self::about(Refusal::CrossShard, &subject)
    }

    /// Returns the error for a resource that exists with a different option.
    pub(super) fn declared_otherwise(what: Resource<'_>, option: Option<&str>) -> Self {
        let name = what.name();
        let refused = Self::about(Refusal::DeclaredOtherwise, name);
        let Some(option) = option else { return refused };
        let other = match what {
            Resource::Queue(_) if !matches!(option, "durable" | "exclusive") => {
                "change a queue's setting with courant set. To keep the current value and accept \
                 this declaration, set it to that value"
            }
            Resource::Queue(_) => "change a queue's setting with courant set",
            _ => "use another name",
        };
        let sentence = format!(
            "{name} already exists with a different value for {option}; declare it with the same \
             value, or {other}"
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
    pub(super) fn queue_name(self) -> Result<Cow<'a, str>, Refused> {
        match self {
            Self::Queue(name) => Ok(Cow::Borrowed(name)),
            Self::Subscriber(topic, name) => Ok(Cow::Owned(subscriber_queue(topic, name))),
            Self::Topic(_) | Self::Exchange(_) => {
                let sentence = "this request applies only to a queue or a subscriber";
                Err(Refused::bad_option(sentence))
            }
        }
    }

    pub(crate) fn bind_to(self) -> BindTo<'a> {
        match self {
            Self::Queue(name) => BindTo::Queue(name),
            _ => BindTo::Exchange(self.name()),
        }
    }
}

impl BindingRule<'_> {
    /// Returns true if an exchange of this type supports the rule.
    pub(super) fn goes_with(&self, kind: ExchangeKind) -> bool {
        match self {
            Self::Key(_) => true,
            Self::Weight(_) => kind == ExchangeKind::Hash,
            Self::Headers(_) => kind == ExchangeKind::Headers,
        }
    }

    /// Encodes the rule as a binding key.
    pub(super) fn key(&self) -> Result<Vec<u8>, Refused> {
        match self {
            Self::Key(key) => Ok(key.to_vec()),
            Self::Weight(weight) if (1..=u64::from(WEIGHT_MAX)).contains(weight) => {
                Ok(weight.to_string().into_bytes())
            }
            Self::Weight(_) => {
                Err(Refused::bad_option(format!("weight must be from 1 to {WEIGHT_MAX}")))
            }
            Self::Headers(filter) => {
                let key = filter.encode();
                key.ok_or_else(|| Refused::about(Refusal::HeadersTooLarge, ""))
            }
        }
    }
}
