//! Keeps the publishes of several channels in flight to other shards at the same time.
//!
//! A batch for another shard waits for a round trip, and a batch ends when the channel changes. A
//! client that alternates between channels would therefore pay one round trip per message. When a
//! batch has to wait, the messages that follow it in the input are copied out by channel, and each
//! channel sends its batch at once. Any other frame runs only after all of them. AMQP orders
//! messages only within a channel.

use super::handler::Handler;
use crate::net::connection::{Protocol, Stop};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{ContentHeader, FrameKind, Method, Read, frame};
use std::collections::{BTreeMap, VecDeque};

/// The channels whose messages wait, each with their frames. These all come from one input.
pub(super) type Deferred = VecDeque<(u16, Vec<u8>)>;

impl Handler {
    /// Sends the messages of other channels that follow a waiting batch, which begins at `start`.
    /// Returns the result for [`Protocol::take`].
    #[cold]
    pub(super) fn defer(&mut self, input: &[u8], start: usize) -> (usize, Stop) {
        let unchanged = (start, Stop::Backpressure);
        let Some(first) = self.waiting else { return unchanged };
        if !self.session().waits_for_shards() || self.open_channels().nth(1).is_none() {
            return unchanged;
        }
        let rest = input.get(start..).unwrap_or_default();
        if self.messages(rest).all(|(channel, _)| channel == first) {
            return unchanged;
        }
        let (mut by_channel, mut end) = (BTreeMap::<u16, Vec<u8>>::new(), start);
        for (channel, frames) in self.messages(rest) {
            by_channel.entry(channel).or_default().extend_from_slice(frames);
            end += frames.len();
        }
        self.deferred.extend(by_channel.remove_entry(&first));
        for (channel, mut frames) in by_channel {
            match self.take_copied(&mut frames) {
                Some(Stop::Backpressure) => self.deferred.push_back((channel, frames)),
                Some(stop) => return (end, stop),
                None => {}
            }
        }
        self.waiting = Some(first);
        (end, Stop::Backpressure)
    }

    /// Offers the deferred messages again. Returns the reason if the input cannot be read yet.
    #[cold]
    pub(super) fn take_deferred(&mut self) -> Option<Stop> {
        while let Some((channel, mut frames)) = self.deferred.pop_front() {
            if let Some(stop) = self.take_copied(&mut frames) {
                self.deferred.push_front((channel, frames));
                return Some(stop);
            }
        }
        self.deferred = Deferred::new();
        None
    }

    /// Publishes the messages of one channel and removes them. Returns the reason if some remain.
    fn take_copied(&mut self, frames: &mut Vec<u8>) -> Option<Stop> {
        let (taken, stop) = self.take_frames(frames);
        frames.drain(..taken.min(frames.len()));
        matches!(stop, Stop::Backpressure | Stop::Close(_)).then_some(stop)
    }

    /// Returns the channel and the frames of each message at the start of the input, as far as the
    /// messages can be added to a batch.
    fn messages<'a>(&self, mut input: &'a [u8]) -> impl Iterator<Item = (u16, &'a [u8])> {
        std::iter::from_fn(move || {
            let (number, size) = complete_message(input, self.line.agreed.frame_max)?;
            let channel = self.open_channel(number)?;
            let (frames, rest) = input.split_at_checked(size)?;
            input = rest;
            let is_batched = channel.arriving.is_none() && channel.transaction.is_none();
            is_batched.then_some((number, frames))
        })
    }
}

/// Returns the channel and the size of the message at the start of the input, if its frames are
/// adjacent and it has at most one body frame.
fn complete_message(input: &[u8], frame_max: usize) -> Option<(u16, usize)> {
    let read = |at: usize, kind| match frame::read(input.get(at..)?, frame_max) {
        Read::Frame(frame) if frame.kind == kind => Some(frame),
        _ => None,
    };
    let method = read(0, FrameKind::Method).filter(|it| Method::id(it.payload) == id::PUBLISH)?;
    let header =
        read(method.size(), FrameKind::Header).filter(|it| it.channel == method.channel)?;
    let size = method.size() + header.size();
    let body_size = ContentHeader::read(header.payload).ok()?.body_size;
    if body_size == 0 {
        return Some((method.channel, size));
    }
    let body = read(size, FrameKind::Body)?;
    let is_complete = body.channel == method.channel && body.payload.len() as u64 == body_size;
    is_complete.then(|| (method.channel, size + body.size()))
}
