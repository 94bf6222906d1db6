//! Buffers the responses of a stream between its session and the HTTP/2 connection.
//!
//! Concatenating two protobuf messages merges them. The responses of a consumer have only fields
//! that merge, so the feed builds batches by appending to the last response that it has not sent.

use super::delivery::{self, Element};
use super::frame::{self, HEADER_BYTES};
use super::pb;
use axum::body::Bytes;
use axum::http::HeaderMap;
use courant::{Alarm, Cause, Client, Flush, Message, Outlet, Refusal, Tag};
use hyper::body::Frame;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;

/// The size up to which responses are combined, and the most that the connection gets at once.
const CHUNK_BYTES: usize = 64 << 10;
/// The bytes that count as sent, as those in a socket's buffer do.
const BUFFER_BYTES: usize = 2 * CHUNK_BYTES;

/// The streaming method that a feed belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Its responses are never merged.
    Publish,
    Consume,
    Subscribe,
}

#[derive(Default)]
struct State {
    /// The response that confirms a subscription. It is sent first and is never merged.
    started: Option<Bytes>,
    chunks: VecDeque<Vec<u8>>,
    /// The total size of the chunks.
    bytes: usize,
    /// The number of bytes of the first chunk that have been sent.
    sent: usize,
    /// The trailers, from the end of the call until they are sent.
    trailers: Option<HeaderMap>,
    /// Whether the call has ended or the client has gone.
    is_ended: bool,
    /// Why the broker canceled the subscription.
    cause: Option<Cause>,
    waker: Option<Waker>,
}

impl State {
    /// Appends the `length` bytes that `write` produces. If `merges` is true, they are fields of a
    /// response, and otherwise complete responses.
    fn append(&mut self, merges: bool, length: usize, write: impl FnOnce(&mut Vec<u8>)) {
        if self.is_ended {
            return;
        }
        if self.chunks.back().is_none_or(|last| last.len() + length > CHUNK_BYTES) {
            let mut chunk = Vec::with_capacity(HEADER_BYTES + length);
            chunk.resize(if merges { HEADER_BYTES } else { 0 }, 0);
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
        let Some(chunk) = self.chunks.back_mut() else { return };
        write(chunk);
        self.bytes += length;
        if merges {
            let header = frame::header(chunk.len() - HEADER_BYTES);
            chunk[..HEADER_BYTES].copy_from_slice(&header);
        }
    }

    /// Takes the next bytes to send. A large message leaves in copied pieces, so that its memory
    /// stays here, where it is counted and can be freed.
    fn take(&mut self) -> Option<Bytes> {
        if let Some(started) = self.started.take() {
            return Some(started);
        }
        let first = self.chunks.front()?;
        if first.len() <= CHUNK_BYTES {
            self.bytes -= first.len();
            return self.chunks.pop_front().map(Bytes::from);
        }
        let end = first.len().min(self.sent + CHUNK_BYTES);
        let piece = Bytes::copy_from_slice(&first[self.sent..end]);
        self.sent = end;
        if end == first.len() {
            (self.bytes, self.sent) = (self.bytes - end, 0);
            self.chunks.pop_front();
        }
        Some(piece)
    }

    fn discard(&mut self) {
        (self.chunks, self.bytes, self.sent) = (VecDeque::new(), 0, 0);
    }
}

/// The responses of one stream that have not been sent yet.
#[derive(Default)]
pub(super) struct Feed {
    state: Mutex<State>,
    /// Notified when the connection takes bytes.
    progress: Notify,
    /// Notified when the client has gone or the subscription has been canceled.
    interruption: Notify,
}

impl Feed {
    fn wake(&self) {
        let waker = self.state.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the outlet through which a session fills this feed.
    pub(super) fn outlet(self: &Arc<Self>, method: Method, client: Client) -> Box<dyn Outlet> {
        Box::new(Input { feed: Arc::clone(self), method, client, head: pb::Delivery::default() })
    }

    /// Sends the response that confirms a subscription, ahead of any buffered messages.
    pub(super) fn confirm(&self, started: &impl prost::Message) {
        self.state.lock().started = Some(frame::encode(started).into());
        self.wake();
    }

    /// Returns the body of the response.
    pub(super) fn body(self: &Arc<Self>) -> axum::body::Body {
        axum::body::Body::new(Output(Arc::clone(self)))
    }

    /// Waits until the broker cancels the subscription, with a cause, or until the client has gone.
    pub(super) async fn interrupted(&self) -> Option<Cause> {
        loop {
            {
                let state = self.state.lock();
                if state.is_ended || state.cause.is_some() {
                    return state.cause;
                }
            }
            self.interruption.notified().await;
        }
    }

    /// Ends the call. If `discards` is true, a client that lags gets only the trailers.
    pub(super) fn finish(&self, trailers: HeaderMap, discards: bool) {
        {
            let mut state = self.state.lock();
            if discards && state.bytes > BUFFER_BYTES {
                state.discard();
            }
            (state.trailers, state.is_ended) = (Some(trailers), true);
        }
        self.progress.notify_one();
        self.wake();
    }
}

struct Input {
    feed: Arc<Feed>,
    method: Method,
    client: Client,
    /// Reused for every delivery.
    head: pb::Delivery,
}

impl Outlet for Input {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, _: Tag, message: &Message<'_>) {
        delivery::describe(&mut self.head, message);
        let element = Element::new(&self.head, message.payload);
        self.feed.state.lock().append(true, element.bytes(), |out| element.encode(out));
    }

    fn cancelled(&mut self, _: Tag, cause: Cause) {
        if self.method == Method::Consume {
            let cancel = Some(pb::consume_response::Cancel { reason: cause.as_str().to_owned() });
            self.bytes(&mut frame::encode(&pb::ConsumeResponse { cancel, ..Default::default() }));
        }
        self.feed.state.lock().cause = Some(cause);
        self.feed.interruption.notify_one();
    }

    // A message that an alarm blocks has the error in its outcome.
    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    // The stream's task gets the error from the outbox.
    fn refused(&mut self, _: Refusal) {}

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        let mut state = self.feed.state.lock();
        if self.method == Method::Publish {
            return state.append(false, bytes.len(), |out| out.extend_from_slice(bytes));
        }
        let mut rest = &bytes[..];
        while let Some(length) = frame::length(rest)
            && let Some((fields, after)) = rest[HEADER_BYTES..].split_at_checked(length)
        {
            state.append(true, length, |out| out.extend_from_slice(fields));
            rest = after;
        }
    }

    fn held_bytes(&self) -> usize {
        self.feed.state.lock().bytes.saturating_sub(BUFFER_BYTES)
    }

    // Never `Flush::Gone`, which would end the session before the acks of a canceled call are read.
    fn flush(&mut self) -> Flush {
        self.feed.wake();
        if self.held_bytes() > 0 { Flush::Blocked } else { Flush::Done }
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let feed = Arc::clone(&self.feed);
        Box::pin(async move { feed.progress.notified().await })
    }
}

struct Output(Arc<Feed>);

impl hyper::body::Body for Output {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut state = self.0.state.lock();
        if let Some(bytes) = state.take() {
            drop(state);
            self.0.progress.notify_one();
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        if state.is_ended {
            return Poll::Ready(
                state.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))),
            );
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        {
            let mut state = self.0.state.lock();
            state.discard();
            state.is_ended = true;
        }
        self.0.progress.notify_one();
        self.0.interruption.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_fields_share_a_response_and_a_large_one_has_its_own() {
        let mut state = State::default();
        for length in [10, 20, 3 * CHUNK_BYTES, 30] {
            state.append(true, length, |out| out.resize(out.len() + length, 1));
        }
        let pieces: Vec<_> = std::iter::from_fn(|| state.take()).collect();
        assert!(pieces.iter().all(|piece| piece.len() <= CHUNK_BYTES));
        let (all, mut at, mut lengths) = (pieces.concat(), 0, Vec::new());
        while let Some(length) = frame::length(&all[at..]) {
            lengths.push(length);
            at += HEADER_BYTES + length;
        }
        assert_eq!((lengths, at, state.bytes), (vec![30, 3 * CHUNK_BYTES, 30], all.len(), 0));
    }
}
