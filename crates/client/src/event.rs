//! Asynchronous notifications from the client.

use tokio::sync::broadcast;

use crate::error::Refusal;

/// A notification about the connection, the broker or a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The client has reconnected. Durable and queue subscriptions resume where they left off.
    /// Session and live subscriptions have missed the messages published in the meantime.
    Connected,
    /// The connection was lost. The client tries to reconnect unless reconnection is disabled.
    /// The event is repeated once for each TLS or protocol error that prevents a reconnect.
    Disconnected {
        /// A description of the cause.
        cause: String,
    },
    /// The broker is low on a resource, and publishing is paused.
    Blocked {
        /// The resource that is low, as one word.
        reason: String,
    },
    /// Publishing has resumed.
    Unblocked,
    /// The broker rejected messages because of a resource alarm, and the client will resend them
    /// when it clears. Urgent messages ([`crate::NewMessage::urgent`]) fail instead.
    PutOff(Refusal),
    /// The broker canceled a subscription.
    Cancelled {
        /// The subscription's number. See [`crate::Subscription::number`].
        sub: u32,
        /// The reason, as one word.
        reason: String,
    },
    /// The broker returned an error that no caller is waiting for, usually for an acknowledgment.
    Refused(Refusal),
    /// A live subscription lost messages because it was read too slowly.
    LiveLost {
        /// The subscription's number.
        sub: u32,
        /// The number of messages lost.
        messages: u64,
    },
    /// This receiver fell behind and missed the given number of events.
    Missed(u64),
}

/// A receiver of client events.
#[derive(Debug)]
pub struct Events {
    pub(crate) receiver: broadcast::Receiver<Event>,
}

impl Events {
    /// Waits for the next event. Returns `None` once the client and all its handles are gone.
    pub async fn next(&mut self) -> Option<Event> {
        match self.receiver.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(count)) => Some(Event::Missed(count)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }

    /// Returns the next event if one is available, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        match self.receiver.try_recv() {
            Ok(event) => Some(event),
            Err(broadcast::error::TryRecvError::Lagged(count)) => Some(Event::Missed(count)),
            Err(_) => None,
        }
    }
}
