//! The frames that follow a blocked publish.
//!
//! Acks overtake it, and everything else stays in order, with one exception. A batch for another
//! shard waits for a round trip, and a batch ends when the channel changes. A client that
//! alternates between channels would pay one round trip per message. So the other messages of the
//! same read go to the publishers of their channels, which all wait at the same time. AMQP orders
//! messages only within a channel.

use super::handler::{Batches, Handler, is_ack};
use crate::net::protocol::{Backpressured, Next, Turn, Wait};
use courant::Session;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{FrameKind, Method, Read, frame};

impl Backpressured for Handler {
    fn blocked(&self) -> Option<(&Session, Wait)> {
        let first = self.blocked.iter().find_map(|number| self.open_channel(*number))?;
        Some((&first.session, Wait::Room))
    }

    async fn resume(&mut self) -> Next {
        for number in std::mem::take(&mut self.blocked) {
            let Some(channel) = self.channel(number) else { continue };
            match channel.publish(None) {
                Ok(()) if channel.publisher.is_blocked() => self.blocked.push(number),
                Ok(()) => {}
                Err(problem) => {
                    self.finish_commits().await;
                    if let Some(end) = self.tell(number, id::PUBLISH, &problem) {
                        return Next::Close(end);
                    }
                }
            }
        }
        Next::Go
    }

    fn classify(&self, input: &[u8]) -> Turn {
        let Read::Frame(frame) = frame::read(input, self.line.agreed.frame_max) else {
            return Turn::Stop;
        };
        match (frame.kind, Method::id(frame.payload)) {
            (FrameKind::Method, id::PUBLISH) | (FrameKind::Header | FrameKind::Body, _) => {
                Turn::InOrder(frame.size())
            }
            (FrameKind::Heartbeat, _) => Turn::Now(frame.size()),
            (FrameKind::Method, id) if is_ack(id) && self.open_channel(frame.channel).is_some() => {
                Turn::Now(frame.size())
            }
            (FrameKind::Method, _) => Turn::Stop,
        }
    }

    fn is_awaited(&mut self, mut carry: &[u8], _: bool) -> bool {
        while let Read::Frame(frame) = frame::read(carry, self.line.agreed.frame_max) {
            if frame.kind == FrameKind::Method && Method::id(frame.payload) == id::CLOSE {
                return false;
            }
            carry = &carry[frame.size()..];
        }
        self.session.is_consumer() || self.open_channels().any(|it| it.session.is_consumer())
    }
}

impl Handler {
    /// Notes a channel that has just published, if some of its messages are blocked.
    pub(super) fn note_blocked(&mut self, number: u16, batches: &mut Batches<'_>) {
        if self.open_channel(number).is_some_and(|channel| channel.publisher.is_blocked()) {
            batches.is_blocked = true;
            if !self.blocked.contains(&number) {
                self.blocked.push(number);
            }
        }
    }

    /// Returns true if a complete message for a channel can be taken although others are blocked.
    pub(super) fn may_queue_behind_shards(&self, number: u16) -> bool {
        let waits_for_shards = |number: &u16| {
            self.open_channel(*number).is_some_and(|channel| channel.session.waits_for_shards())
        };
        // The channels before the last one have passed this check.
        self.blocked.last().is_some_and(waits_for_shards)
            && self.open_channel(number).is_some_and(|channel| channel.transaction.is_none())
    }
}
