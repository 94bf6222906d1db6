//! Keeps replies in request order, and releases each when its ticket has reached its confirm level.

use super::{Outbox, lock};
use crate::delivery::pending::Span;
use crate::message::confirm::ConfirmLevel;
use courant_engine::Refusal;
use courant_storage::Ticket;
use std::sync::atomic::Ordering;

impl Outbox {
    /// Adds replies that the adapter has already encoded. They are sent after all earlier replies,
    /// and only once the ticket in `after` has reached its level.
    pub fn reply(&self, bytes: &[u8], after: Option<(Ticket, ConfirmLevel)>) {
        if bytes.is_empty() {
            return;
        }
        let mut inbox = lock(&self.inbox);
        self.queued.fetch_add(bytes.len(), Ordering::Relaxed);
        let (after, level) = after.unwrap_or((Ticket(0), ConfirmLevel::Memory));
        if inbox.spans.is_empty() && inbox.reached(after, level) {
            inbox.push_bytes(bytes);
            self.mark();
            return;
        }
        inbox.span_bytes.extend(bytes);
        match inbox.spans.back_mut() {
            Some(last) if last.after == after && last.level == level => last.bytes += bytes.len(),
            _ => inbox.spans.push_back(Span { after, level, bytes: bytes.len() }),
        }
    }

    /// Drops the replies that still wait for a ticket, so that nothing follows a closing notice.
    #[doc(hidden)]
    pub fn discard_replies(&self) {
        let mut inbox = lock(&self.inbox);
        self.queued.fetch_sub(inbox.span_bytes.len(), Ordering::Relaxed);
        inbox.spans.clear();
        inbox.span_bytes.clear();
    }

    pub(crate) fn note(&self, ticket: Ticket, level: ConfirmLevel) {
        let mut inbox = lock(&self.inbox);
        match level {
            ConfirmLevel::Committed => inbox.committed = inbox.committed.max(ticket),
            _ => inbox.written = inbox.written.max(ticket),
        }
        inbox.release_replies();
        drop(inbox);
        self.mark();
        self.news.notify_waiters();
    }

    /// Waits until a ticket of this session is committed.
    pub async fn committed(&self, ticket: Ticket) -> Result<(), Refusal> {
        self.reached(ticket, ConfirmLevel::Committed).await
    }

    /// Like [`Self::committed`], but returns false instead of waiting.
    pub(crate) fn poll_commit(&self, ticket: Ticket) -> Result<bool, Refusal> {
        self.poll(ticket, ConfirmLevel::Committed)
    }

    fn poll(&self, ticket: Ticket, level: ConfirmLevel) -> Result<bool, Refusal> {
        let inbox = lock(&self.inbox);
        if inbox.reached(ticket, level) { Ok(true) } else { inbox.failed.map_or(Ok(false), Err) }
    }

    /// Waits until a ticket of this session has reached a level.
    pub(crate) async fn reached(&self, ticket: Ticket, level: ConfirmLevel) -> Result<(), Refusal> {
        loop {
            let news = self.news.notified();
            if self.poll(ticket, level)? {
                return Ok(());
            }
            news.await;
        }
    }
}
