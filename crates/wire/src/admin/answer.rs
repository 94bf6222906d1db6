//! The answers to administrative requests.

use serde::{Deserialize, Serialize};

use super::{
    Binding, Consumer, Exchange, Found, MergedUser, Message, MessageStatus, Namespace, Ordered,
    Overview, Policy, Push, PushResponse, Queue, Role, Schedule, Session, Token, User, Worker,
    is_default,
};

/// The answer to a successful request. More variants may be added in later releases.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Answer {
    /// The request has no result.
    Done,
    /// The queue that was declared.
    Named {
        /// The name of the queue.
        name: String,
    },
    /// The result of a purge, rewind, fork, cancel or retry.
    Count {
        /// The number of messages that were affected.
        messages: u64,
    },
    /// The result of moving or removing specific messages.
    Moved(Moved),
    /// The start or the preview of a redrive.
    Redriven(Redriven),
    /// A queue.
    Queue(Box<Queue>),
    /// An exchange or topic.
    Exchange(Box<Exchange>),
    /// The broker's counters.
    Stats {
        /// The counters by name. They start at zero when the broker starts.
        counters: Ordered<u64>,
    },
    /// A summary of the broker.
    Overview(Box<Overview>),
    /// An explanation.
    Findings {
        /// The findings, the most important first.
        findings: Vec<Finding>,
    },
    /// A page of queues.
    Queues(Page<Queue>),
    /// A page of exchanges.
    Exchanges(Page<Exchange>),
    /// A page of bindings.
    Bindings(Page<Binding>),
    /// A page of subscriptions.
    Subscriptions(Page<Consumer>),
    /// A page of sessions.
    Sessions(Page<Session>),
    /// A page of workers.
    Workers(Page<Worker>),
    /// A page of namespaces.
    Namespaces(Page<Namespace>),
    /// A page of schedules.
    Schedules(Page<Schedule>),
    /// A page of policies.
    Policies(Page<Policy>),
    /// A page of messages.
    Messages(Page<Message>),
    /// A push subscription.
    Push(Box<Push>),
    /// A page of push subscriptions.
    Pushes(Page<Push>),
    /// An endpoint's response to a test request.
    PushResponse(PushResponse),
    /// The result of checking a queue or a durable subscriber.
    Counts(Counts),
    /// The result of a `partial` request.
    Partial {
        /// The answer, which covers the shards that responded.
        answer: Box<Answer>,
        /// The shards that did not respond.
        missing_shards: Vec<u16>,
    },
    /// A user.
    User(Box<User>),
    /// A page of users.
    Users(Page<User>),
    /// A new token.
    Token(Token),
    /// A role.
    Role(Box<Role>),
    /// A page of roles.
    Roles(Page<Role>),
    /// A page of a search.
    Found(Found),
    /// The status of a message.
    MessageStatus(Box<MessageStatus>),
    /// The result of `merge_users`.
    Merged {
        /// The effect on each user, except those that already matched the request.
        users: Vec<MergedUser>,
    },
    /// An answer from a newer broker.
    #[serde(other)]
    Unknown,
}

/// One page of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The items. A short or empty page is not necessarily the last one.
    pub items: Vec<T>,
    /// The value of `after` for the next page. It is null on the last page.
    pub next: Option<String>,
}

/// The numbers of messages and consumers of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Counts {
    /// The number of messages that are ready for delivery.
    pub ready: u64,
    /// The number of delayed messages.
    pub delayed: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The total size of these messages, in bytes.
    pub bytes: u64,
    /// The number of consumers.
    pub subscriptions: u32,
}

/// One finding of an explanation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Found))]
pub struct Finding {
    /// A human-readable description.
    pub sentence: String,
    /// A command that fixes the problem or shows more detail, or empty if there is none.
    pub command: String,
}

/// The result of moving or removing specific messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// The number of messages that were moved or removed.
    pub moved: u64,
    /// The other messages, each with its error.
    pub refused: Vec<NotMoved>,
}

/// A message that could not be moved or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotMoved {
    /// The message ID.
    pub id: String,
    /// The error number.
    pub number: u16,
    /// The error name.
    pub name: String,
}

/// The start or the preview of a redrive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Redriven {
    /// The number of selected dead letters.
    #[cfg_attr(feature = "openapi", schema(value_type = usize))]
    pub messages: u64,
    /// The destinations of the messages.
    pub to: Vec<RedrivenTo>,
    /// The ID of the background job, which is listed among the workers until it finishes. It is
    /// absent if no messages are moved.
    #[serde(default, skip_serializing_if = "is_default")]
    pub worker: Option<u32>,
}

/// One destination of a redrive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Going))]
pub struct RedrivenTo {
    /// The destination, as `queue:NAME`.
    pub to: String,
    /// The number of messages for this destination.
    pub messages: u64,
}
