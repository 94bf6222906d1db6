//! The outlet of a link's session, which sends its events to the home.

use crate::delivery::client_info::Client;
use crate::delivery::link::encode;
use crate::delivery::link::frame::{WINDOW_STEP_BYTES, Writer, event, put};
use crate::delivery::outlet::{Flush, Message, Outlet, Tag};
use crate::stats::alarm::Alarm;
use courant_engine::{Cause, Refusal};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The way to the home.
#[derive(Debug, Default)]
pub(super) struct Window {
    pub(super) writer: Writer,
    /// The number of bytes that the home has passed on to its client.
    pub(super) passed: AtomicU64,
}

pub(super) struct LinkOutlet {
    window: Arc<Window>,
    client: (Client, u16),
    out: Vec<u8>,
    /// The number of bytes that have been given to the writer.
    sent: u64,
}

impl LinkOutlet {
    pub(super) fn new(window: Arc<Window>, client: Client, channel: u16) -> Self {
        Self { window, client: (client, channel), out: Vec::new(), sent: 0 }
    }

    fn close(&mut self, refusal: Refusal, is_by_admin: bool) {
        put_closed(&mut self.out, refusal, is_by_admin);
    }
}

/// Appends the frame that ends a link with an error.
pub(super) fn put_closed(out: &mut Vec<u8>, refusal: Refusal, is_by_admin: bool) {
    put(out, event::CLOSED, |out| out.extend(encode(&(refusal, is_by_admin)).unwrap_or_default()));
}

impl Outlet for LinkOutlet {
    fn client(&self) -> Client {
        self.client.0.clone()
    }

    fn channel(&self) -> u16 {
        self.client.1
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        put(&mut self.out, event::DELIVERY, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend_from_slice(&message.id.seq.to_le_bytes());
            out.extend_from_slice(&message.lease.0.to_le_bytes());
            out.extend_from_slice(&message.attempt.to_le_bytes());
            out.push(message.is_suspect.into());
            message.put_body(out);
        });
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        put(&mut self.out, event::CANCELLED, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend(encode(&cause).unwrap_or_default());
        });
    }

    fn blocked(&mut self, alarm: Alarm) {
        put(&mut self.out, event::ALARM, |out| out.push(alarm as u8 + 1));
    }

    fn unblocked(&mut self) {
        put(&mut self.out, event::ALARM, |out| out.push(0));
    }

    fn refused(&mut self, refusal: Refusal) {
        self.close(refusal, false);
    }

    fn closed_by_admin(&mut self) {
        self.close(Refusal::Closing, true);
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.out.extend_from_slice(bytes);
    }

    fn reserve(&mut self, bytes: usize) {
        self.out.reserve(bytes);
    }

    /// The home reports in steps, so less than a step never counts.
    fn held_bytes(&self) -> usize {
        let passed = self.window.passed.load(Ordering::Acquire) + WINDOW_STEP_BYTES;
        usize::try_from(self.sent.saturating_sub(passed)).unwrap_or(usize::MAX)
    }

    fn flush(&mut self) -> Flush {
        let mut bytes = std::mem::take(&mut self.out);
        self.sent += bytes.len() as u64;
        if !bytes.is_empty() {
            self.window
                .writer
                .append(|out| if out.is_empty() { *out = bytes } else { out.append(&mut bytes) });
        }
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}
