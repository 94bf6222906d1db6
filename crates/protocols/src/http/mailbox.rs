//! Buffers the frames that a session delivers to an HTTP client until the response task takes them.
//!
//! Each frame is a four-byte length followed by its text, so that runs of live messages, which
//! arrive as raw bytes, can also be split.

use crate::refusal::CLOSED_BY_ADMIN;
use courant::MessageId;
use courant::{
    Alarm, Cause, Client, Flush, LiveFormat, LiveMessage, Message, Outlet, Refusal, Tag,
};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::Notify;

/// Above this size, the session stops delivering.
const FULL_BYTES: usize = 64 << 10;

/// Encodes messages and events as text.
pub(crate) trait Format: Send + Sync + 'static {
    /// Encodes a message of a queue subscription.
    fn message(&self, out: &mut Vec<u8>, tag: Tag, message: &Message<'_>);

    /// Encodes a message of a live subscription.
    fn live(&self, out: &mut Vec<u8>, tag: Tag, message: &LiveMessage<'_>, id: Option<MessageId>);

    /// Identifies the encoding of a live subscription. A message is encoded once for all
    /// subscriptions with the same prefix.
    fn live_prefix(&self, tag: Tag) -> Vec<u8>;

    /// Encodes the end of a subscription.
    fn ended(&self, _: &mut Vec<u8>, _: Tag, _: Cause) {}

    /// Encodes that publishing is blocked or has resumed.
    fn blocked(&self, _: &mut Vec<u8>, _: Option<Alarm>) {}
}

/// Appends a frame whose text `write` produces.
pub(crate) fn frame(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out);
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    if length == 0 {
        out.truncate(start);
    } else {
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }
}

/// Returns the frames of a buffer, except empty ones.
pub(crate) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (frame, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
    .filter(|frame| !frame.is_empty())
}

#[derive(Debug, Default)]
struct Held {
    frames: Vec<u8>,
    /// The bytes that were taken but may not have reached the client.
    taken: usize,
    /// Why the session ended.
    refusal: Option<Refusal>,
    is_closed_by_admin: bool,
    /// Whether the receiving end has been dropped.
    is_abandoned: bool,
}

impl Held {
    /// Returns whether the session may continue to deliver.
    fn state(&self) -> Flush {
        match self.frames.len() + self.taken {
            _ if self.is_abandoned => Flush::Gone,
            ..=FULL_BYTES => Flush::Done,
            _ => Flush::Blocked,
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    held: Mutex<Held>,
    news: Notify,
    room: Notify,
}

/// The receiving end, from which the response task takes frames.
#[derive(Debug)]
pub(crate) struct Mailbox(Arc<Shared>);

/// The sending end, which belongs to the session.
struct Post<F> {
    shared: Arc<Shared>,
    format: Arc<F>,
    client: Client,
}

impl Mailbox {
    /// Creates a mailbox and the outlet that fills it.
    pub(crate) fn new<F: Format>(format: Arc<F>, client: Client) -> (Self, Box<dyn Outlet>) {
        let shared = Arc::new(Shared::default());
        (Self(Arc::clone(&shared)), Box::new(Post { shared, format, client }))
    }

    /// Returns the reason to give the client for the error that ended its session.
    pub(crate) fn reason(&self, refusal: Refusal) -> &'static str {
        if self.0.held.lock().is_closed_by_admin { CLOSED_BY_ADMIN } else { refusal.summary() }
    }

    /// Waits for frames and moves them into an empty buffer. Fails once the session has ended.
    /// Calling this implies that the previous frames have reached the client.
    pub(crate) async fn take(&self, into: &mut Vec<u8>) -> Result<(), Refusal> {
        loop {
            let news = self.0.news.notified();
            {
                let mut held = self.0.held.lock();
                held.taken = 0;
                if !held.frames.is_empty() {
                    std::mem::swap(&mut held.frames, into);
                    held.taken = into.len();
                    drop(held);
                    self.0.room.notify_one();
                    return Ok(());
                }
                if let Some(refusal) = held.refusal {
                    return Err(refusal);
                }
            }
            self.0.room.notify_one();
            news.await;
        }
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        *self.0.held.lock() = Held { is_abandoned: true, ..Held::default() };
        self.0.room.notify_one();
    }
}

impl<F: Format> Outlet for Post<F> {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        frame(&mut self.shared.held.lock().frames, |out| self.format.message(out, tag, message));
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        frame(&mut self.shared.held.lock().frames, |out| self.format.ended(out, tag, cause));
    }

    fn blocked(&mut self, alarm: Alarm) {
        frame(&mut self.shared.held.lock().frames, |out| self.format.blocked(out, Some(alarm)));
    }

    fn unblocked(&mut self) {
        frame(&mut self.shared.held.lock().frames, |out| self.format.blocked(out, None));
    }

    fn refused(&mut self, refusal: Refusal) {
        self.shared.held.lock().refusal = Some(refusal);
    }

    fn closed_by_admin(&mut self) {
        self.shared.held.lock().is_closed_by_admin = true;
        self.refused(Refusal::Closing);
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.shared.held.lock().frames.extend_from_slice(bytes);
    }

    fn held_bytes(&self) -> usize {
        let held = self.shared.held.lock();
        held.frames.len() + held.taken
    }

    fn flush(&mut self) -> Flush {
        let state = self.shared.held.lock().state();
        self.shared.news.notify_waiters();
        state
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            loop {
                let room = shared.room.notified();
                if !matches!(shared.held.lock().state(), Flush::Blocked) {
                    return;
                }
                room.await;
            }
        })
    }
}

/// The frames of a live subscription.
pub(crate) struct LiveFrames<F> {
    format: Arc<F>,
    tag: Tag,
    prefix: Vec<u8>,
}

/// Identifies HTTP among the formats of live messages.
const DOOR: u8 = 3;

impl<F: Format> LiveFrames<F> {
    pub(crate) fn new(format: Arc<F>, tag: Tag) -> Self {
        let prefix = format.live_prefix(tag);
        Self { format, tag, prefix }
    }
}

impl<F: Format> LiveFormat for LiveFrames<F> {
    fn door(&self) -> u8 {
        DOOR
    }

    fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        self.encode_with_id(out, message, None);
    }

    fn encode_with_id(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>, id: Option<MessageId>) {
        frame(out, |out| self.format.live(out, self.tag, message, id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_splits_into_its_frames() {
        let mut out = Vec::new();
        for text in ["one", "", "three"] {
            frame(&mut out, |out| out.extend_from_slice(text.as_bytes()));
        }
        out.extend_from_slice(&[0; 4]);
        assert_eq!(frames(&out).collect::<Vec<_>>(), [&b"one"[..], b"three"]);
        assert_eq!(frames(&out[..6]).count(), 0);
    }
}
