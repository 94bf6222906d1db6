//! Encodes deliveries and other events as frames.
//!
//! Consecutive deliveries of one subscription share a frame. The frame ends when other output
//! follows, on a flush, or when it is large. Output is never delayed to fill a frame.

use crate::native::outlet::Encoder;
use crate::subscriptions::Subscription;
use courant::convert::id;
use courant::convert::properties::{all_delivered, value_out};
use courant::limits::NAME_BYTES_MAX;
use courant::persistent::short_key;
use courant::{LiveMessage, Message, Properties, Refused, Value};
use courant_wire::binary::{self, Closes, DeliveryHead, OpenFrame, Property, Retry, reply};

/// A DELIVER of this size gets no more deliveries.
const RUN_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Frames {
    /// The DELIVER at the end of the output.
    open: Option<OpenFrame>,
}

impl Encoder for Frames {
    const NAME: &str = "binary";
    const NUMBER: u8 = 2;
    const WRITE_BLOCKED: fn(&mut Vec<u8>, &str) = reply::blocked;
    const WRITE_UNBLOCKED: fn(&mut Vec<u8>) = reply::unblocked;

    fn deliver(
        &mut self,
        out: &mut Vec<u8>,
        to: &Subscription,
        message: &Message<'_>,
        is_plain: bool,
    ) {
        self.open_run(out, number_of(to));
        write_delivery(out, message, is_plain);
    }

    fn end_run(&mut self, out: &mut Vec<u8>) {
        if let Some(open) = self.open.take() {
            open.end(out);
        }
    }

    fn live(&self, out: &mut Vec<u8>, to: &Subscription, key: &[u8], message: &LiveMessage<'_>) {
        if message.properties.is_empty() && key.is_empty() {
            return reply::live(out, number_of(to), message.payload);
        }
        let write = |out: &mut Vec<u8>| {
            write_properties(out, message.properties);
            write_long_key(out, key);
        };
        reply::live_more(out, number_of(to), short_key(key), write, message.payload);
    }

    fn cancel(out: &mut Vec<u8>, subscription: &Subscription, reason: &str) {
        reply::cancel(out, number_of(subscription), reason);
    }

    fn job_canceled(out: &mut Vec<u8>, subscription: &Subscription, id: courant::MessageId) {
        let id = courant_wire::MessageId { shard: id.shard, seq: id.seq };
        reply::canceled(out, number_of(subscription), id);
    }

    fn error(out: &mut Vec<u8>, refused: &Refused) {
        reply::refused(out, &error_frame(refused, 0));
    }
}

impl Frames {
    /// Makes the output end with a DELIVER for a subscription that can take another delivery.
    #[inline]
    pub(super) fn open_run(&mut self, out: &mut Vec<u8>, sub: u32) {
        if self.open.as_ref().is_none_or(|open| open.body_bytes(out) >= RUN_BYTES_MAX) {
            self.end_run(out);
            self.open = Some(reply::begin_deliver(out, sub));
        }
    }
}

/// Returns the client's number for a subscription.
fn number_of(subscription: &Subscription) -> u32 {
    subscription.prefix().first_chunk().copied().map_or(0, u32::from_be_bytes)
}

/// Returns the REFUSED frame for a whole command.
pub(crate) fn error_frame(refused: &Refused, req: u32) -> binary::Refused<'_> {
    let refusal = refused.refusal;
    let closes = match refusal.closes() {
        courant::Closes::Nothing => Closes::Nothing,
        courant::Closes::Session => Closes::Session,
        courant::Closes::Connection => Closes::Connection,
    };
    let retry = match refusal.retry() {
        courant::Retry::Never => Retry::Never,
        courant::Retry::Changed => Retry::Changed,
        courant::Retry::Later => Retry::Later,
    };
    let (number, name, sentence) = (refusal.number(), refusal.name(), &refused.sentence[..]);
    binary::Refused { req, index: 0, count: 0, number, closes, retry, name, sentence }
}

/// Writes one delivery into an open DELIVER.
pub(super) fn write_delivery(out: &mut Vec<u8>, message: &Message<'_>, is_plain: bool) {
    let Message { attempt, is_suspect, payload, .. } = *message;
    let head = DeliveryHead { handle: id::handle(message.id, message.lease), attempt, is_suspect };
    if is_plain && !message.has_properties() {
        reply::delivery(out, &head, payload);
        return;
    }
    let mut room = Vec::new();
    let properties = message.properties(&mut room);
    let place = (message.exchange, short_key(message.key));
    let write = |out: &mut Vec<u8>| {
        write_properties(out, &properties);
        write_long_key(out, message.key);
    };
    reply::delivery_more(out, &head, place, write, payload);
}

/// Writes a header with the whole routing key if the key's own field cannot hold it.
fn write_long_key(out: &mut Vec<u8>, key: &[u8]) {
    if key.len() > NAME_BYTES_MAX {
        let value = value_out(std::str::from_utf8(key).map_or(Value::Bytes(key), Value::Text));
        Property::Header(binary::Header { name: "x-routing-key", value }).write(out);
    }
}

/// Writes the headers and the other properties of a message.
pub(super) fn write_properties(out: &mut Vec<u8>, properties: &Properties<'_>) {
    // The field cannot hold every name that an embedding program can set.
    let is_valid = |property: &Property<'_>| match property {
        Property::Header(header) => (1..=usize::from(u16::MAX)).contains(&header.name.len()),
        _ => true,
    };
    all_delivered(properties).filter(is_valid).for_each(|property| property.write(out));
}
