//! Encodes deliveries as DELIVER frames, and buffers the bytes that the socket has not accepted
//! yet.
//!
//! Consecutive deliveries of one subscription share a frame. The frame ends when other output
//! follows, on a flush, or when it is large. Output is never delayed to fill a frame.

use crate::native::binary::message::write_delivery;
use crate::native::binary::refusal::write_refused;
use crate::net::socket::Writer;
use crate::net::write_buffer::Sending;
use crate::refusal::Refused;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::{Alarm, Cause, Client, Flush, Message, Outlet, Refusal, SubscriptionNames, Tag};
use courant_wire::binary::{OpenFrame, reply};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

/// A DELIVER of so many bytes gets no more deliveries.
pub(super) const RUN_BYTES_MAX: usize = 64 * 1024;

/// The sending side of one connection.
#[derive(Debug)]
pub(crate) struct BinaryOutlet {
    sending: Sending,
    subscriptions: Arc<Subscriptions>,
    client: Client,
    /// The subscription that the last delivery was for.
    last: Option<(Tag, Arc<Subscription>)>,
    /// A DELIVER for it at the end of what is to be sent.
    open: Option<OpenFrame>,
}

impl BinaryOutlet {
    pub(crate) fn new(
        socket: Arc<Writer>,
        subscriptions: Arc<Subscriptions>,
        (client_id, source): (&str, IpAddr),
    ) -> Self {
        let names = Arc::clone(&subscriptions) as Arc<dyn SubscriptionNames>;
        let client = Client { id: client_id.into(), door: "binary", source: Some(source), names };
        Self { sending: Sending::new(socket), subscriptions, client, last: None, open: None }
    }

    /// What is to be sent, behind the last whole frame.
    fn out(&mut self) -> &mut Vec<u8> {
        if let Some(open) = self.open.take() {
            open.end(&mut self.sending.out);
        }
        &mut self.sending.out
    }
}

impl Outlet for BinaryOutlet {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        if self.last.as_ref().is_none_or(|(last, _)| *last != tag) {
            self.out();
            // A subscription that ended meanwhile gets nothing more.
            let Some(subscription) = self.subscriptions.get(tag) else { return };
            self.last = Some((tag, subscription));
        }
        let Some((_, subscription)) = &self.last else { return };
        let told = subscription.told(message);
        let message = told.as_ref().unwrap_or(message);
        let out = &mut self.sending.out;
        let is_large = |open: &OpenFrame| open.body_bytes(out) >= RUN_BYTES_MAX;
        if let Some(large) = self.open.take_if(|open| is_large(open)) {
            large.end(out);
        }
        if self.open.is_none() {
            self.open = Some(reply::begin_deliver(out, number_of(subscription)));
        }
        let is_plain = subscription.is_plain(message.exchange, message.key);
        write_delivery(out, message, is_plain);
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        self.last = None;
        if let Some(subscription) = self.subscriptions.end(tag) {
            let reason = cause.as_str().replace('-', "_");
            reply::cancel(self.out(), number_of(&subscription), &reason);
        }
    }

    fn blocked(&mut self, alarm: Alarm) {
        reply::blocked(self.out(), alarm.as_str());
    }

    fn unblocked(&mut self) {
        reply::unblocked(self.out());
    }

    fn refused(&mut self, refusal: Refusal) {
        write_refused(self.out(), &Refused::about(refusal, ""), 0, (0, 0));
    }

    fn refused_because(&mut self, refused: &courant::Refused) {
        write_refused(self.out(), &refused.clone().into(), 0, (0, 0));
    }

    fn closed_by_admin(&mut self) {
        write_refused(self.out(), &Refused::closed_by_admin(), 0, (0, 0));
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.out();
        self.sending.bytes(bytes);
    }

    fn reserve(&mut self, bytes: usize) {
        self.out();
        self.sending.reserve(bytes);
    }

    fn send_borrowed(&mut self, bytes: &[u8]) -> bool {
        self.out();
        self.sending.send_borrowed(bytes);
        true
    }

    fn held_bytes(&self) -> usize {
        self.sending.held_bytes()
    }

    fn flush(&mut self) -> Flush {
        self.out();
        self.sending.flush()
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.sending.writable()
    }
}

/// The client's number for a subscription.
fn number_of(subscription: &Subscription) -> u32 {
    subscription.prefix().first_chunk().copied().map_or(0, u32::from_be_bytes)
}
