//! The sending side of a native connection.

use crate::net::socket::Writer;
use crate::net::source::PeerPort;
use crate::net::write_buffer::Sending;
use crate::refusal::CLOSED_BY_ADMIN;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::MessageId;
use courant::{
    Alarm, Cause, Client, Flush, LiveFormat, LiveMessage, Message, Outlet, Refusal, Refused,
    SubscriptionNames, Tag,
};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

/// Encodes the events of one protocol.
pub(super) trait Encoder: Default + Send + Sync + 'static {
    /// The protocol's name in lists.
    const NAME: &str;
    /// The protocol's [`LiveFormat::door`].
    const NUMBER: u8;
    /// Writes the notice that an alarm blocks publishing, with its reason.
    const WRITE_BLOCKED: fn(&mut Vec<u8>, &str);
    /// Writes the notice that the alarm has ended.
    const WRITE_UNBLOCKED: fn(&mut Vec<u8>);

    /// Writes a delivery. `is_plain` is the result of [`Subscription::is_plain`].
    fn deliver(
        &mut self,
        out: &mut Vec<u8>,
        to: &Subscription,
        message: &Message<'_>,
        is_plain: bool,
    );

    /// Ends a run of deliveries for one subscription.
    fn end_run(&mut self, _out: &mut Vec<u8>) {}

    /// Writes a live message. `key` replaces its own.
    fn live(&self, out: &mut Vec<u8>, to: &Subscription, key: &[u8], message: &LiveMessage<'_>);

    fn cancel(out: &mut Vec<u8>, subscription: &Subscription, reason: &str);

    /// Tells a worker that its job was canceled, if the protocol has workers.
    fn job_canceled(_out: &mut Vec<u8>, _subscription: &Subscription, _id: MessageId) {}

    /// Writes an error that is not about a command.
    fn error(out: &mut Vec<u8>, refused: &Refused);
}

/// Encodes events, and buffers the bytes that the socket has not accepted yet.
pub(super) struct NativeOutlet<E> {
    encoder: E,
    sending: Sending,
    subscriptions: Arc<Subscriptions>,
    client: Client,
    peer_port: PeerPort,
    /// The subscription that the last delivery was for.
    last: Option<(Tag, Arc<Subscription>)>,
}

impl<E: Encoder> NativeOutlet<E> {
    pub(super) fn boxed(
        socket: Arc<Writer>,
        subscriptions: Arc<Subscriptions>,
        client_id: &str,
        source: IpAddr,
        peer_port: PeerPort,
    ) -> Box<dyn Outlet> {
        let names = Arc::clone(&subscriptions) as Arc<dyn SubscriptionNames>;
        let client = Client { id: client_id.into(), door: E::NAME, source: Some(source), names };
        let (encoder, sending) = (E::default(), Sending::new(socket));
        Box::new(Self { encoder, sending, subscriptions, client, peer_port, last: None })
    }

    /// Returns the buffer for anything but a delivery.
    fn sending(&mut self) -> &mut Sending {
        self.encoder.end_run(&mut self.sending.out);
        &mut self.sending
    }
}

impl<E: Encoder> Outlet for NativeOutlet<E> {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn handshake(&self) -> Option<Arc<str>> {
        self.peer_port.handshake()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        if self.last.as_ref().is_none_or(|(last, _)| *last != tag) {
            self.encoder.end_run(&mut self.sending.out);
            // A subscription that has ended meanwhile gets nothing more.
            let Some(subscription) = self.subscriptions.get(tag) else { return };
            self.last = Some((tag, subscription));
        }
        let Some((_, subscription)) = &self.last else { return };
        let told = subscription.told(message);
        let message = told.as_ref().unwrap_or(message);
        let is_plain = subscription.is_plain(message.exchange, message.key);
        self.encoder.deliver(&mut self.sending.out, subscription, message, is_plain);
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        self.last = None;
        if let Some(subscription) = self.subscriptions.end(tag) {
            E::cancel(&mut self.sending().out, &subscription, &cause.as_str().replace('-', "_"));
        }
    }

    fn job_canceled(&mut self, tag: Tag, id: MessageId) {
        if let Some(subscription) = self.subscriptions.get(tag) {
            E::job_canceled(&mut self.sending().out, &subscription, id);
        }
    }

    fn blocked(&mut self, alarm: Alarm) {
        E::WRITE_BLOCKED(&mut self.sending().out, alarm.as_str());
    }

    fn unblocked(&mut self) {
        E::WRITE_UNBLOCKED(&mut self.sending().out);
    }

    fn refused(&mut self, refusal: Refusal) {
        self.refused_because(&refusal.into());
    }

    fn refused_because(&mut self, refused: &Refused) {
        E::error(&mut self.sending().out, refused);
    }

    fn closed_by_admin(&mut self) {
        self.refused_because(&Refused::new(Refusal::Closing, CLOSED_BY_ADMIN));
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.sending().bytes(bytes);
    }

    fn reserve(&mut self, bytes: usize) {
        self.sending().reserve(bytes);
    }

    fn send_borrowed(&mut self, bytes: &[u8]) -> bool {
        self.sending().send_borrowed(bytes);
        true
    }

    fn held_bytes(&self) -> usize {
        self.sending.held_bytes()
    }

    fn flush(&mut self) -> Flush {
        self.sending().flush()
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.sending.writable()
    }
}

/// Encodes the messages of a live subscription.
pub(super) struct LiveFrames<E>(pub(super) E, pub(super) Arc<Subscription>);

impl<E: Encoder> LiveFormat for LiveFrames<E> {
    fn door(&self) -> u8 {
        E::NUMBER
    }

    fn prefix(&self) -> &[u8] {
        self.1.prefix()
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        let Self(encoder, subscription) = self;
        let (_, key) = subscription.place(message.exchange, message.key);
        encoder.live(out, subscription, key, message);
    }
}
