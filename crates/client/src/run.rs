//! Runs of complete frames that arrived together for one subscription. They are decoded on demand.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use courant_wire::Limits;
use courant_wire::binary::{DecodedReply, Reply, decode_reply};

use crate::message::Delivered;

/// A sequence of consecutive frames.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) frames: Bytes,
    /// The number of messages in the frames.
    pub(crate) messages: usize,
    /// Identifies the connection that delivered the frames.
    pub(crate) epoch: u64,
}

impl Run {
    /// Decodes the next frame's messages into `into`. Returns false if no frames remain.
    pub(crate) fn next(&mut self, into: &mut VecDeque<Delivered>) -> bool {
        // invariant: the frames are valid, because they were decoded once when they arrived.
        let DecodedReply::Reply { reply, consumed } = decode_reply(&self.frames, &Limits::DEFAULT)
        else {
            return false;
        };
        match reply {
            Reply::Deliver { deliveries, .. } => into.extend(
                deliveries.map(|delivery| Delivered::of(&self.frames, &delivery, self.epoch)),
            ),
            Reply::Live { key, properties, payload, .. } => {
                let message = (key, &properties, payload);
                into.push_back(Delivered::live(&self.frames, message, self.epoch));
            }
            _ => {}
        }
        self.frames.advance(consumed);
        true
    }

    /// Decodes all remaining messages.
    pub(crate) fn all(mut self) -> VecDeque<Delivered> {
        let mut all = VecDeque::new();
        while self.next(&mut all) {}
        all
    }
}
