//! The frames that follow a blocked publish.
//!
//! Heartbeats and the acks of later deliveries overtake it, and everything else stays in order,
//! with one exception. A batch for another shard waits for a round trip, and a batch ends when the
//! channel changes. A client that alternates between channels would pay one round trip per message.
//! So the other messages of the same read go to the publishers of their channels, which all wait at
//! the same time. AMQP orders messages only within a channel.

use super::handler::{Batches, Handler};
use crate::net::protocol::{Backpressured, Next, Protocol, Turn, Wait};
use courant::Session;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Frame, FrameKind, Method, Read, frame};

impl Backpressured for Handler {
    fn blocked(&self) -> Option<(&Session, Wait)> {
        let first = self.blocked.iter().find_map(|number| self.open_channel(*number))?;
        Some((&first.session, Wait::Room))
    }

    fn expects_confirms(&self) -> bool {
        let mut blocked = self.blocked.iter().filter_map(|number| self.open_channel(*number));
        blocked.all(|channel| channel.confirmed.is_some())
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
                Turn::Publish(frame.size())
            }
            (FrameKind::Heartbeat, _) => Turn::Now(frame.size()),
            (FrameKind::Method, _) => self.classify_ack(frame).unwrap_or(Turn::Stop),
        }
    }

    fn is_awaited(&mut self, mut carry: &[u8], _: bool) -> bool {
        while let Read::Frame(frame) = frame::read(carry, self.line.agreed.frame_max) {
            if frame.kind == FrameKind::Method && Method::id(frame.payload) == id::CLOSE {
                return false;
            }
            carry = &carry[frame.size()..];
        }
        self.is_consumer()
    }
}

impl Handler {
    /// Returns the turn of an ack, nack or reject, or `None` for any other method.
    fn classify_ack(&self, frame: Frame<'_>) -> Option<Turn> {
        let (tag, is_multiple) = match Method::read(frame.payload).ok()? {
            Method::Ack { tag, is_multiple } | Method::Nack { tag, is_multiple, .. } => {
                (tag, is_multiple)
            }
            Method::Reject { tag, .. } => (tag, false),
            _ => return None,
        };
        let is_later = |handle| self.session.outbox().is_later_delivery(handle);
        let passes = self.open_channel(frame.channel)?.unsettled.all(tag, is_multiple, is_later);
        Some(if passes { Turn::Now(frame.size()) } else { Turn::Ack(frame.size()) })
    }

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
