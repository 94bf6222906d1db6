//! Typed administration calls, and the requests and responses of [`Client::admin`].

mod settings;

use std::borrow::Borrow;

pub use courant_wire::admin::*;

pub use self::settings::{Backoff, Overflow, QueueSettings, QueueType};
use crate::client::Client;
use crate::connection::task::Command;
use crate::destination::Destination;
use crate::error::RequestError;

/// The number of items that the list calls request at a time.
const PAGE_ITEMS: usize = 1000;

impl Client {
    /// Sends any administration request. The other calls below are shortcuts for common ones.
    ///
    /// A request is not repeated after a disconnect, but fails with [`RequestError::Unknown`]. A
    /// broker without typed administration rejects it, and supports only [`Client::command`].
    pub async fn admin(&self, request: impl Borrow<Request>) -> Result<Answer, RequestError> {
        let json = serde_json::to_vec(request.borrow()).ok();
        let json = json.filter(|json| json.len() <= REQUEST_BYTES_MAX);
        let json = json.ok_or(RequestError::Unsayable)?;
        let response = self.request_of_task(|answer| Command::Admin { json, answer });
        let response = match self.options().timeouts.request {
            Some(timeout) => {
                tokio::time::timeout(timeout, response).await.map_err(|_| RequestError::TimedOut)?
            }
            None => response.await,
        };
        serde_json::from_slice(&response?).map_err(|_| RequestError::UnexpectedAnswer)
    }

    /// Creates a queue, or verifies the settings that the call states. If `name` is empty, the
    /// broker chooses one.
    pub async fn declare_queue(
        &self,
        name: &str,
        settings: QueueSettings,
    ) -> Result<Destination, RequestError> {
        let request = Request::DeclareQueue { name: name.to_owned(), settings: settings.into() };
        named_queue(&self.admin(request).await?)
    }

    /// Changes the given settings of a queue, and leaves the others as they are.
    pub async fn change_queue(
        &self,
        name: &str,
        settings: QueueSettings,
    ) -> Result<(), RequestError> {
        let request = Request::ChangeQueue { name: name.to_owned(), settings: settings.into() };
        self.admin(request).await.map(drop)
    }

    /// Creates a topic, unless it exists.
    pub async fn declare_topic(&self, name: &str) -> Result<Destination, RequestError> {
        self.admin(Request::DeclareTopic { name: name.to_owned() }).await?;
        Destination::topic(name).map_err(|_| RequestError::UnexpectedAnswer)
    }

    /// Creates an exchange, or verifies that it exists with the same type. Use
    /// [`Destination::with_key`] on the result to publish with a routing key.
    pub async fn declare_exchange(
        &self,
        name: &str,
        kind: ExchangeKind,
    ) -> Result<Destination, RequestError> {
        let exchange = NewExchange { name: name.to_owned(), kind, ..NewExchange::default() };
        self.admin(Request::DeclareExchange(exchange)).await?;
        Destination::exchange(name, &[]).map_err(|_| RequestError::UnexpectedAnswer)
    }

    /// Creates a durable subscriber of a topic, and returns its queue.
    pub async fn declare_subscriber(
        &self,
        topic: &str,
        name: &str,
        settings: QueueSettings,
    ) -> Result<Destination, RequestError> {
        let (topic, name, settings) = (topic.to_owned(), name.to_owned(), settings.into());
        named_queue(&self.admin(Request::DeclareSubscriber { topic, name, settings }).await?)
    }

    /// Routes the messages of a topic or exchange to a queue or exchange. The key of `from` is the
    /// binding key. For headers and weights, send [`Request::Bind`].
    pub async fn bind(&self, from: &Destination, to: &Destination) -> Result<(), RequestError> {
        let request = Request::Bind { from: from.target(), to: to.target(), rule: rule(from)? };
        self.admin(request).await.map(drop)
    }

    /// Removes a binding that [`Client::bind`] created.
    pub async fn unbind(&self, from: &Destination, to: &Destination) -> Result<(), RequestError> {
        let request = Request::Unbind { from: from.target(), to: to.target(), rule: rule(from)? };
        self.admin(request).await.map(drop)
    }

    /// Deletes a queue with its messages, or a topic or exchange.
    pub async fn delete(&self, target: &Destination) -> Result<(), RequestError> {
        let target = target.target();
        let request =
            Request::Delete { target, subscriber: None, if_empty: false, if_unused: false };
        self.admin(request).await.map(drop)
    }

    /// Deletes the ready and delayed messages of a queue, and returns their number.
    pub async fn purge(&self, queue: &str) -> Result<u64, RequestError> {
        match self.admin(Request::Purge { queue: queue.to_owned() }).await? {
            Answer::Count { messages } => Ok(messages),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Returns the counts and the settings of a queue.
    pub async fn queue(&self, name: &str) -> Result<Queue, RequestError> {
        let request = Request::Show { target: format!("queue:{name}"), subscriber: None };
        match self.admin(request).await? {
            Answer::Queue(queue) => Ok(*queue),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Returns the broker's counters since it started.
    pub async fn stats(&self) -> Result<Ordered<u64>, RequestError> {
        match self.admin(Request::Stats).await? {
            Answer::Stats { counters } => Ok(counters),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Returns all queues that the user may inspect.
    pub async fn queues(&self) -> Result<Vec<Queue>, RequestError> {
        self.list(Collection::Queues, |answer| match answer {
            Answer::Queues(page) => Some(page),
            _ => None,
        })
        .await
    }

    /// Returns all topics and exchanges that the user may inspect.
    pub async fn exchanges(&self) -> Result<Vec<Exchange>, RequestError> {
        self.list(Collection::Exchanges, |answer| match answer {
            Answer::Exchanges(page) => Some(page),
            _ => None,
        })
        .await
    }

    /// Returns all bindings that the user may inspect.
    pub async fn bindings(&self) -> Result<Vec<Binding>, RequestError> {
        self.list(Collection::Bindings, |answer| match answer {
            Answer::Bindings(page) => Some(page),
            _ => None,
        })
        .await
    }

    /// Explains what the messages of a queue are waiting for, or where a message to a topic or
    /// exchange would be routed.
    pub async fn explain(&self, target: &Destination) -> Result<Vec<Finding>, RequestError> {
        let request =
            Request::Explain { target: target.target(), message: None, key: key(target)? };
        match self.admin(request).await? {
            Answer::Findings { findings } => Ok(findings),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    async fn list<T>(
        &self,
        what: Collection,
        page_of: fn(Answer) -> Option<Page<T>>,
    ) -> Result<Vec<T>, RequestError> {
        let (mut items, mut after) = (Vec::new(), None);
        loop {
            let list = List { what, after, count: Some(PAGE_ITEMS), ..List::default() };
            let page = page_of(self.admin(Request::List(list)).await?);
            let page = page.ok_or(RequestError::UnexpectedAnswer)?;
            items.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
    }
}

fn named_queue(answer: &Answer) -> Result<Destination, RequestError> {
    let Answer::Named { name } = answer else { return Err(RequestError::UnexpectedAnswer) };
    Destination::queue(name).map_err(|_| RequestError::UnexpectedAnswer)
}

fn key(destination: &Destination) -> Result<String, RequestError> {
    String::from_utf8(destination.wire().key.to_vec()).map_err(|_| RequestError::KeyNotUtf8)
}

fn rule(from: &Destination) -> Result<Rule, RequestError> {
    let key = Some(key(from)?).filter(|key| !key.is_empty());
    Ok(Rule { key, ..Rule::default() })
}
