//! Encodes messages for live subscriptions.

use crate::native::binary::message::{write_long_key, write_properties};
use crate::subscriptions::Subscription;
use courant::persistent::short_key;
use courant::{LiveFormat, LiveMessage};
use courant_wire::binary::reply;
use std::sync::Arc;

/// The number of this door among live formats.
const DOOR: u8 = 2;

/// The frames of a live subscription.
#[derive(Debug)]
pub(super) struct LiveFrames {
    sub: u32,
    subscription: Arc<Subscription>,
}

impl LiveFrames {
    pub(super) fn new(sub: u32, subscription: Arc<Subscription>) -> Self {
        Self { sub, subscription }
    }
}

impl LiveFormat for LiveFrames {
    fn door(&self) -> u8 {
        DOOR
    }

    fn prefix(&self) -> &[u8] {
        self.subscription.prefix()
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        let LiveMessage { exchange, key, properties, payload } = *message;
        let (_, key) = self.subscription.place(exchange, key);
        if properties.is_empty() && key.is_empty() {
            reply::live(out, self.sub, payload);
        } else {
            let said = |out: &mut Vec<u8>| {
                write_properties(out, properties);
                write_long_key(out, key);
            };
            reply::live_more(out, self.sub, short_key(key), said, payload);
        }
    }
}
