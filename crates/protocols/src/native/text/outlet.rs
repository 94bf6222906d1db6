//! Encodes deliveries as MSG lines, and buffers the bytes that the socket has not accepted yet.

use crate::native::text::message::write_message;
use crate::native::text::refusal;
use crate::net::socket::Writer;
use crate::net::write_buffer::Sending;
use crate::refusal::Refused;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::{Alarm, Cause, Client, Flush, Message, Outlet, Refusal, SubscriptionNames, Tag};
use courant_wire::text::reply;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

/// The sending side of one connection.
#[derive(Debug)]
pub(crate) struct TextOutlet {
    sending: Sending,
    subscriptions: Arc<Subscriptions>,
    client: Client,
    /// The subscription that the last delivery was for.
    last: Option<(Tag, Arc<Subscription>)>,
}

impl TextOutlet {
    pub(crate) fn new(
        socket: Arc<Writer>,
        subscriptions: Arc<Subscriptions>,
        (client_id, source): (&str, IpAddr),
    ) -> Self {
        let names = Arc::clone(&subscriptions) as Arc<dyn SubscriptionNames>;
        let client = Client { id: client_id.into(), door: "text", source: Some(source), names };
        Self { sending: Sending::new(socket), subscriptions, client, last: None }
    }
}

impl Outlet for TextOutlet {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        if self.last.as_ref().is_none_or(|(last, _)| *last != tag) {
            // A subscription that ended meanwhile gets nothing more.
            let Some(subscription) = self.subscriptions.get(tag) else { return };
            self.last = Some((tag, subscription));
        }
        let Some((_, subscription)) = &self.last else { return };
        let told = subscription.told(message);
        let message = told.as_ref().unwrap_or(message);
        write_message(&mut self.sending.out, subscription.prefix(), message, |exchange, key| {
            subscription.is_plain(exchange, key)
        });
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        self.last = None;
        if let Some(subscription) = self.subscriptions.end(tag) {
            let reason = cause.as_str().replace('-', "_");
            reply::cancel(&mut self.sending.out, subscription.sub_id(), &reason);
        }
    }

    fn blocked(&mut self, alarm: Alarm) {
        reply::blocked(&mut self.sending.out, alarm.as_str());
    }

    fn unblocked(&mut self) {
        reply::unblocked(&mut self.sending.out);
    }

    fn refused(&mut self, refusal: Refusal) {
        refusal::write(&mut self.sending.out, refusal, "");
    }

    fn refused_because(&mut self, refused: &courant::Refused) {
        refusal::write_reply(&mut self.sending.out, &refused.clone().into(), None, None);
    }

    fn closed_by_admin(&mut self) {
        refusal::write_reply(&mut self.sending.out, &Refused::closed_by_admin(), None, None);
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.sending.bytes(bytes);
    }

    fn reserve(&mut self, bytes: usize) {
        self.sending.reserve(bytes);
    }

    fn send_borrowed(&mut self, bytes: &[u8]) -> bool {
        self.sending.send_borrowed(bytes);
        true
    }

    fn held_bytes(&self) -> usize {
        self.sending.held_bytes()
    }

    fn flush(&mut self) -> Flush {
        self.sending.flush()
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.sending.writable()
    }
}
