//! Request/reply between clients.
//!
//! Each client receives replies on one live subscription, so replies are never queued or stored.
//! All clients of a namespace share the exchange [`EXCHANGE`], each with its own key. The
//! connection task passes a reply directly to the caller that is waiting for its correlation ID.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use courant_wire::binary::Property;
use courant_wire::text::Confirm as Level;
use tokio::sync::oneshot;

use crate::client::Client;
use crate::destination::Destination;
use crate::error::{PublishError, ReplyError, RequestError};
use crate::message::{Delivered, Message, Origin};
use crate::new_message::NewMessage;
use crate::subscription::{Inbox, Mode, Subscribe};

/// The exchange that replies are published to.
const EXCHANGE: &str = "courant.replies";
/// The error number for an exchange that does not exist.
const NO_SUCH_EXCHANGE: u16 = 203;

/// Tracks the requests of a client that are awaiting a reply.
#[derive(Debug, Default)]
pub(crate) struct Requester {
    /// The reply-to address and the reply subscription, once they have been created.
    made: tokio::sync::Mutex<Option<(Arc<str>, Arc<Inbox>)>>,
    pending: Arc<PendingReplies>,
}

/// The waiting callers, indexed by request number.
#[derive(Debug, Default)]
pub(crate) struct PendingReplies(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: u64,
    by_number: HashMap<u64, oneshot::Sender<Delivered>>,
}

/// Keeps a request registered until this guard is dropped.
struct PendingReply<'a> {
    pending: &'a PendingReplies,
    number: u64,
}

impl PendingReplies {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self) -> (PendingReply<'_>, oneshot::Receiver<Delivered>) {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.lock();
        state.last += 1;
        let number = state.last;
        state.by_number.insert(number, sender);
        (PendingReply { pending: self, number }, receiver)
    }

    /// Passes a reply to the waiting caller, or discards it if it is too late.
    pub(crate) fn answer(&self, reply: Delivered) {
        let number = reply.properties().iter().find_map(|property| match property {
            Property::CorrelationId(bytes) => str::from_utf8(bytes).ok()?.parse::<u64>().ok(),
            _ => None,
        });
        let sender = number.and_then(|number| self.lock().by_number.remove(&number));
        if let Some(sender) = sender {
            // The caller may have stopped waiting.
            let _ = sender.send(reply);
        }
    }
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        self.pending.lock().by_number.remove(&self.number);
    }
}

impl Requester {
    /// Implements [`Client::request`], apart from its timeout.
    pub(crate) async fn ask(
        &self,
        client: &Client,
        to: &Destination,
        mut message: NewMessage,
    ) -> Result<Message, ReplyError> {
        let reply_to = self.reply_to(client).await?;
        let (registered, mut reply) = self.pending.add();
        if message.level.is_none() {
            // A broker restart also disconnects the requester, so the request need not survive it.
            message = message.transient().level(Level::Memory);
        }
        // The ID is text, because a responder that uses HTTP cannot return other bytes.
        let number = registered.number.to_string();
        let message = message.with(Property::CorrelationId(number.as_bytes()));
        let message = message.with(Property::ReplyTo(&reply_to)).mandatory();
        let sent = client.send(to, message).await?;
        let delivered = tokio::select! {
            delivered = &mut reply => delivered,
            confirmed = sent => {
                confirmed?;
                reply.await
            }
        };
        let delivered = delivered.map_err(|_| PublishError::Closed)?;
        Ok(Message::new(delivered, Origin::new(client, None)))
    }

    /// Returns the reply-to address. Creates the subscription and the exchange if necessary,
    /// including after the exchange was deleted.
    async fn reply_to(&self, client: &Client) -> Result<Arc<str>, ReplyError> {
        let mut made = self.made.lock().await;
        if let Some((reply_to, inbox)) = &*made
            && !inbox.is_ended()
        {
            return Ok(Arc::clone(reply_to));
        }
        let random = || getrandom::u64().map_err(|_| ReplyError::NoChance);
        let key = format!("{:016x}{:016x}", random()?, random()?);
        // invariant: the name and the key are short.
        let to = Destination::exchange(EXCHANGE, key.as_bytes());
        let to = to.map_err(|_| RequestError::Unsayable)?;
        let reply_to: Arc<str> = to.to_string().into();
        let subscribe = Subscribe::new(to).mode(Mode::Live);
        let inbox = match client.subscribe_replies(subscribe.clone(), &self.pending).await {
            Err(RequestError::Refused(refusal)) if refusal.number == NO_SUCH_EXCHANGE => {
                client.command(&format!("DECLARE exchange:{EXCHANGE} kind:direct")).await?;
                client.subscribe_replies(subscribe, &self.pending).await?
            }
            subscribed => subscribed?,
        };
        *made = Some((Arc::clone(&reply_to), inbox));
        Ok(reply_to)
    }
}

/// Implements [`Message::reply`].
pub(crate) async fn reply(request: &Message, reply: NewMessage) -> Result<(), ReplyError> {
    let (mut to, mut reply) = (None, reply);
    for property in request.properties().iter() {
        match property {
            Property::ReplyTo(text) => to = text.parse::<Destination>().ok(),
            Property::CorrelationId(_) => reply = reply.with(property),
            _ => {}
        }
    }
    let to = to.ok_or(ReplyError::NotAsked)?;
    if reply.level.is_none() {
        reply = reply.transient().level(Level::Memory);
    }
    request.origin.client.publish(&to, reply.mandatory()).await?;
    Ok(())
}
