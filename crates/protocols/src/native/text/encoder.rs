//! Encodes deliveries and other events as lines.

use crate::native::option::properties;
use crate::native::outlet::Encoder;
use crate::native::text::{Token, write_error};
use crate::subscriptions::Subscription;
use courant::convert::id;
use courant::{LiveMessage, Message, Refused};
use courant_wire::text::{Line, reply};

#[derive(Default)]
pub(crate) struct Lines;

impl Encoder for Lines {
    const NAME: &str = "text";
    const NUMBER: u8 = 1;
    const WRITE_BLOCKED: fn(&mut Vec<u8>, &str) = reply::blocked;
    const WRITE_UNBLOCKED: fn(&mut Vec<u8>) = reply::unblocked;

    fn deliver(
        &mut self,
        out: &mut Vec<u8>,
        to: &Subscription,
        message: &Message<'_>,
        is_plain: bool,
    ) {
        write_message(out, to.prefix(), message, is_plain);
    }

    fn live(&self, out: &mut Vec<u8>, to: &Subscription, key: &[u8], message: &LiveMessage<'_>) {
        if message.properties.is_empty() && key.is_empty() {
            return reply::live_msg(out, to.prefix(), message.payload);
        }
        let mut line = Line::new(out, to.prefix());
        if !key.is_empty() {
            line = line.text("key", key);
        }
        properties(line, message.properties).end_with_body(message.payload);
    }

    fn cancel(out: &mut Vec<u8>, subscription: &Subscription, reason: &str) {
        reply::cancel(out, subscription.sub_id(), reason);
    }

    fn error(out: &mut Vec<u8>, refused: &Refused) {
        write_error(out, refused, Token::default());
    }
}

/// Writes one MSG after its prefix.
pub(super) fn write_message(
    out: &mut Vec<u8>,
    prefix: &[u8],
    message: &Message<'_>,
    is_plain: bool,
) {
    let handle = id::handle(message.id, message.lease);
    let is_first = message.attempt <= 1 && !message.is_suspect;
    if is_plain && is_first && !message.has_properties() {
        reply::msg(out, prefix, handle, message.payload);
        return;
    }
    let mut line = Line::msg(out, prefix, handle);
    if message.attempt > 1 {
        line = line.number("attempt", u64::from(message.attempt)).token("redelivered", b"yes");
    } else if message.is_suspect {
        line = line.token("redelivered", b"maybe");
    }
    if !is_plain {
        if !message.exchange.is_empty() {
            line = line.text("exchange", message.exchange);
        }
        if !message.key.is_empty() {
            line = line.text("key", message.key);
        }
    }
    let mut room = Vec::new();
    properties(line, &message.properties(&mut room)).end_with_body(message.payload);
}
