//! The frames of a link: a type (u8), a length (u32) and that many bytes. Integers are
//! little-endian. Frames that are written while a chunk is on its way share the next chunk.

pub(crate) use courant_storage::Fields;

use bytes::{Buf as _, Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::{Notify, mpsc};

const HEADER_BYTES: usize = 5;
/// The largest chunk. A larger frame spans several.
pub(super) const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The number of chunks that are sent without yielding, after a yield has added no frames.
const PROMPT_CHUNKS: u32 = 8;
/// The most unsent bytes, which is above the largest transaction. A link with more is broken.
const UNSENT_BYTES_MAX: usize = 256 << 20;
/// The received bytes after which the home reports its progress with [`request::WINDOW`].
pub(crate) const WINDOW_STEP_BYTES: u64 = 128 << 10;

/// The types of the frames that a home sends. A type is never reused with another meaning.
pub(crate) mod request {
    /// A `Hello`.
    pub(crate) const HELLO: u8 = 1;
    /// An ID (u64; 0 if no reply is wanted), a method's name as a field, and its arguments.
    pub(crate) const CALL: u8 = 2;
    /// The ID of a call whose caller has given up.
    pub(crate) const CANCEL: u8 = 3;
    /// An ID, and a batch of messages. `DONE` follows the reply once they are committed.
    pub(crate) const PUBLISH: u8 = 4;
    /// The seq (u64) and the lease (u64) of each delivery to acknowledge.
    pub(crate) const ACKS: u8 = 5;
    /// An ID, and the [`barrier`](super::barrier) that `DONE` has to wait for (u8).
    pub(crate) const BARRIER: u8 = 6;
    /// The number of bytes (u64) that the home has passed on to its client.
    pub(crate) const WINDOW: u8 = 7;
    /// How the session ends (u8).
    pub(crate) const END: u8 = 8;
    /// Nothing more can be written to the client, so it should get no more deliveries.
    pub(crate) const GONE: u8 = 9;
    /// The `Stake` (u64) of the publish that waits, and of the following ones. One field follows
    /// for each queue whose jobs the client has named.
    pub(crate) const STAKE: u8 = 10;
    /// The client cannot ack because its output waits, so its leases should not expire.
    pub(crate) const KEEP_LEASES: u8 = 11;
    /// The client has gone, so it no longer counts toward the connection limits.
    pub(crate) const EXEMPT: u8 = 12;
    /// A tag (u32), the number (u64) of direct messages that its subscription has missed, and the
    /// bytes (u64) that the home buffers for the client, or 0 once that has caught up.
    pub(crate) const MISSED: u8 = 13;
}

/// The points at which a barrier completes.
pub(crate) mod barrier {
    /// All earlier requests have been handled.
    pub(crate) const HANDLED: u8 = 0;
    /// Their acks are also committed.
    pub(crate) const COMMITTED: u8 = 1;
    /// The same, but no client waits for that.
    pub(crate) const COMMITTED_SOON: u8 = 2;
}

/// The types of the frames on a stream that carries all links of a node's home.
pub(crate) mod stream {
    /// From the home: an `Open`. It precedes the bytes that the ends count. A tunnel for direct
    /// messages starts with the receiving node (u64) and the shard (u16) instead.
    pub(crate) const OPEN: u8 = 1;
    /// In both directions: the ID of a link (u64), and whole frames of that link.
    pub(crate) const LINK: u8 = 2;
    /// The ID of a link whose session has ended, with all its acks committed.
    pub(crate) const UNLINKED: u8 = 3;
    /// The home has joined or resumed.
    pub(crate) const ACCEPTED: u8 = 4;
    /// The home has been ended, and must join again. As the reply to an `Open` that continues a
    /// stream, it means only that this term does not have that stream.
    pub(crate) const ENDED: u8 = 5;
    /// From release 0.4.0: the leader does not know yet whether all nodes can store homes.
    pub(crate) const UNSUPPORTED: u8 = 6;
    /// The leader's engine time in milliseconds (u64), which deadlines refer to.
    pub(crate) const CLOCK: u8 = 7;
    /// From the home: a list of `SentTotal`, for the leader's metrics.
    pub(crate) const LOSSES: u8 = 8;
    /// In both directions: the number of bytes (u64) that this end has received.
    pub(crate) const RECEIVED: u8 = 9;
    /// The same number, as the reply to an `Open` that continues a stream. It is not counted.
    pub(crate) const CONTINUED: u8 = 10;
    /// In both directions: the last frame, which tells the end of a stream from a break.
    pub(crate) const CLOSED: u8 = 11;
    /// A number (u64), which the home sends back.
    pub(crate) const ROLL_CALL: u8 = 12;
    /// Like `LINK`, for live messages that `AGAIN` can repeat until the next `LIVE` or `CLOCK`.
    pub(crate) const LIVE: u8 = 13;
    /// The ID of a link (u64) and a tag (u32), which get the messages of the last `LIVE` too.
    pub(crate) const AGAIN: u8 = 14;
    /// From the home: a time (u64) and its `Counts`. The leader renews by returning the time.
    pub(crate) const LEASE: u8 = 15;
    /// A number (u64), which the home sends back, and the version counters (u8) that have changed.
    pub(crate) const REVOKE: u8 = 16;
    /// In both directions: a node (u64), and [`direct`](super::direct) frames for its home.
    pub(crate) const RELAY: u8 = 17;

    /// Sends frames to another node by way of the leader.
    pub(crate) fn relay(leader: &super::Writer, node: u64, write: impl FnOnce(&mut Vec<u8>)) {
        leader.frame(RELAY, |out| {
            out.extend_from_slice(&node.to_le_bytes());
            write(out);
        });
    }

    /// Sends frames of a link. The other end gets all of them or none.
    pub(crate) fn send(writer: &super::Writer, link: u64, frames: &[u8]) {
        writer.frame(LINK, |out| {
            out.extend_from_slice(&link.to_le_bytes());
            out.extend_from_slice(frames);
        });
    }
}

/// The types of the frames from one home to another.
pub(crate) mod direct {
    /// The sending node (u64), an offset (u64), and the `RUN` frames that start there.
    pub(crate) const RUNS: u8 = 2;
    /// The hash (u64) of a list of subscribers, that list or nothing as a field, and a run.
    pub(crate) const RUN: u8 = 3;
    /// The receiving node (u64), and the offset (u64) before which it has all runs.
    pub(crate) const RECEIVED: u8 = 4;
}

/// The types of the frames that a home receives. Those after `CLOSED`, except `BLOCKED`, occur
/// only on a stream.
pub(crate) mod event {
    /// An ID, the last denial as a field, and the result.
    pub(crate) const REPLY: u8 = 1;
    /// The type (u8) and the ID of a request that has completed, as have all earlier ones of that
    /// type.
    pub(crate) const DONE: u8 = 2;
    /// A tag (u32), seq (u64), lease (u64), attempt (u16), whether it is suspect (u8), and a body.
    pub(crate) const DELIVERY: u8 = 3;
    /// A tag, a seq or 0, and the body of a live message.
    pub(crate) const LIVE: u8 = 4;
    /// A tag and a `Cause`.
    pub(crate) const CANCELLED: u8 = 5;
    /// The alarm that blocks publishing (u8: 0 none, 1 memory, 2 disk).
    pub(crate) const ALARM: u8 = 6;
    /// The `Refusal` that has ended the session, and whether an administrator did that.
    pub(crate) const CLOSED: u8 = 7;
    /// The connection's `QueueUse` in this term. It is sent on the link of its first session.
    pub(crate) const QUEUE_USE: u8 = 8;
    /// A tag, a `Holder` and a description.
    pub(crate) const SUBSCRIPTION: u8 = 9;
    /// The tag of a subscription that the client has ended.
    pub(crate) const UNSUBSCRIBED: u8 = 10;
    /// A `Holder`, and the seq, lease and attempt of a claim.
    pub(crate) const CLAIMED: u8 = 11;
    /// The term ends, and the leader has not started any request that it has not answered. A
    /// publish that is still blocked at its first message counts as not started.
    pub(crate) const PAUSED: u8 = 13;
    /// The ID of a publish that waits for capacity, or 0 once it no longer does, and whether the
    /// publisher consumes from a queue that it goes to (u8).
    pub(crate) const BLOCKED: u8 = 14;
    /// Another connection waits for the MQTT client ID, which is free once the link has ended.
    pub(crate) const TAKEN_OVER: u8 = 15;
    /// What the session holds for an MQTT client.
    pub(crate) const MQTT_CLIENT: u8 = 16;
    /// The seq of a delivery, and the `Verdict` with which another session extends or snoozes it.
    pub(crate) const VERDICT: u8 = 17;
    /// A tag, and the seq of a job that has been canceled.
    pub(crate) const JOB_CANCELED: u8 = 18;
}

/// Appends a frame.
#[inline]
pub(crate) fn put(out: &mut Vec<u8>, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
    out.push(kind);
    put_field_with(out, write);
}

/// Appends a field: a length (u32) and the bytes that `write` appends.
#[inline]
pub(crate) fn put_field_with(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out);
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Appends a field with these bytes.
pub(crate) fn put_field(out: &mut Vec<u8>, bytes: &[u8]) {
    put_field_with(out, |out| out.extend_from_slice(bytes));
}

/// Collects frames from any thread, for the task that runs [`Writer::run`].
#[derive(Debug, Default)]
pub(crate) struct Writer {
    unsent: Mutex<Unsent>,
    ready: Notify,
}

#[derive(Debug, Default)]
struct Unsent {
    bytes: Vec<u8>,
    /// The size of the previous chunk, which predicts that of the next one.
    last_bytes: usize,
    is_closed: bool,
    /// Set while the bytes may have to be sent again on another connection.
    kept: Option<Kept>,
}

/// The sent bytes that the other end has not reported.
#[derive(Debug, Default)]
struct Kept {
    chunks: VecDeque<Bytes>,
    /// The number of bytes before them.
    start: u64,
}

impl Kept {
    fn confirm(&mut self, received: u64) {
        let Self { chunks, start } = self;
        while let Some(first) = chunks.front_mut().filter(|_| *start < received) {
            let count = usize::try_from(received - *start).unwrap_or(usize::MAX).min(first.len());
            first.advance(count);
            *start += count as u64;
            chunks.pop_front_if(|it| it.is_empty());
        }
    }
}

impl Writer {
    /// Returns a writer that keeps the bytes that it sends.
    pub(crate) fn keeping() -> Self {
        let unsent = Unsent { kept: Some(Kept::default()), ..Unsent::default() };
        Self { unsent: Mutex::new(unsent), ready: Notify::new() }
    }

    pub(crate) fn is_keeping(&self) -> bool {
        self.unsent.lock().kept.is_some()
    }

    pub(crate) fn stop_keeping(&self) {
        self.unsent.lock().kept = None;
    }

    /// Drops the kept bytes among the first `received`.
    pub(crate) fn confirm(&self, received: u64) {
        self.unsent.lock().kept.iter_mut().for_each(|kept| kept.confirm(received));
    }

    /// Makes the next [`Self::run`] start after the first `received` bytes. Returns false if the
    /// writer no longer has the rest.
    pub(crate) fn rewind(&self, received: u64) -> bool {
        let Unsent { bytes, kept, .. } = &mut *self.unsent.lock();
        let Some(kept) = kept else { return false };
        // The other end can have some of these, if an earlier call has gone back too far.
        kept.chunks.push_back(Bytes::from(std::mem::take(bytes)));
        kept.confirm(received);
        kept.chunks.drain(..).for_each(|it| bytes.extend_from_slice(&it));
        kept.start == received
    }

    /// Adds a frame.
    pub(crate) fn frame(&self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
        self.append(|out| put(out, kind, write));
    }

    /// Adds the frames that `write` appends, unless the writer is closed.
    pub(crate) fn append(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut unsent = self.unsent.lock();
        if unsent.bytes.len() > UNSENT_BYTES_MAX {
            *unsent = Unsent { is_closed: true, ..Unsent::default() };
        }
        let is_first = unsent.bytes.is_empty();
        if is_first {
            unsent.bytes = Vec::with_capacity(unsent.last_bytes);
        }
        if !unsent.is_closed {
            write(&mut unsent.bytes);
        }
        drop(unsent);
        if is_first {
            self.ready.notify_one();
        }
    }

    /// Makes [`Self::run`] return once the frames so far have been sent.
    pub(crate) fn close(&self) {
        self.unsent.lock().is_closed = true;
        self.ready.notify_one();
    }

    /// Waits for [`Self::close`]. Do not call it during [`Self::run`].
    pub(crate) async fn closed(&self) {
        while !self.unsent.lock().is_closed {
            self.ready.notified().await;
        }
    }

    /// Sends the frames until either side closes.
    pub(crate) async fn run(&self, chunks: mpsc::Sender<Bytes>) {
        let mut prompt_chunks = 0;
        loop {
            let (mut bytes, is_closed) = {
                let mut unsent = self.unsent.lock();
                unsent.last_bytes = unsent.bytes.len().min(CHUNK_BYTES_MAX);
                let bytes = Bytes::from(std::mem::take(&mut unsent.bytes));
                if let Some(kept) = unsent.kept.as_mut().filter(|_| !bytes.is_empty()) {
                    kept.chunks.push_back(bytes.clone());
                }
                (bytes, unsent.is_closed)
            };
            while !bytes.is_empty() {
                let chunk = bytes.split_to(chunk_bytes(&bytes));
                if chunks.send(chunk).await.is_err() {
                    if !self.is_keeping() {
                        self.close();
                    }
                    return;
                }
            }
            if is_closed {
                return;
            }
            self.ready.notified().await;
            if prompt_chunks > 0 {
                prompt_chunks -= 1;
                continue;
            }
            // The other tasks that are ready add their frames to the same chunk. That costs a
            // system call, so it continues only while there are such tasks.
            let before = self.unsent.lock().bytes.len();
            tokio::task::yield_now().await;
            if self.unsent.lock().bytes.len() == before {
                prompt_chunks = PROMPT_CHUNKS;
            }
        }
    }
}

/// Returns the size of the next chunk. The reader has to copy one that ends within a frame.
fn chunk_bytes(unsent: &[u8]) -> usize {
    let Some(most) = unsent.get(..CHUNK_BYTES_MAX) else { return unsent.len() };
    Some(whole_frames_bytes(most)).filter(|it| *it > most.len() / 2).unwrap_or(most.len())
}

/// Joins chunks into whole frames.
#[derive(Debug)]
pub(crate) struct Reader {
    chunks: mpsc::Receiver<Bytes>,
    /// The beginning of a frame.
    carry: BytesMut,
}

impl Reader {
    pub(crate) fn new(chunks: mpsc::Receiver<Bytes>) -> Self {
        Self { chunks, carry: BytesMut::new() }
    }

    /// Returns a reader for one link of a stream, whose sender never waits. The link's own flow
    /// control limits what it holds.
    pub(crate) fn unbounded() -> (mpsc::Sender<Bytes>, Self) {
        let (sender, chunks) = mpsc::channel(tokio::sync::Semaphore::MAX_PERMITS);
        (sender, Self::new(chunks))
    }

    /// Returns one or more whole frames, or `None` at the end. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        loop {
            let mut chunk = self.chunks.recv().await?;
            let frames = if self.carry.is_empty() {
                let frames = chunk.split_to(whole_frames_bytes(&chunk));
                self.carry.extend_from_slice(&chunk);
                frames
            } else {
                self.carry.extend_from_slice(&chunk);
                self.carry.split_to(whole_frames_bytes(&self.carry)).freeze()
            };
            if self.carry.is_empty() {
                self.carry = BytesMut::new();
            }
            if !frames.is_empty() {
                return Some(frames);
            }
        }
    }
}

fn whole_frames_bytes(bytes: &[u8]) -> usize {
    let mut rest = Fields(bytes);
    while rest.frame().is_some() {}
    bytes.len() - rest.0.len()
}

/// Removes the first frame from a run of whole frames.
pub(crate) fn take(frames: &mut Bytes) -> Option<(u8, Bytes)> {
    let (kind, contents) = Fields(frames).frame()?;
    let length = contents.len();
    frames.advance(HEADER_BYTES);
    Some((kind, frames.split_to(length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_a_type_and_a_length() {
        let mut out = Vec::new();
        put(&mut out, request::CALL, |out| put_field(out, b"ab"));
        assert_eq!(out, b"\x02\x06\0\0\0\x02\0\0\0ab");
    }

    #[tokio::test]
    async fn frames_arrive_whole_wherever_the_chunks_end() {
        let mut sent = Vec::new();
        for length in [0, 1, 9, 3] {
            put(&mut sent, length, |out| out.extend(0..length));
        }
        for chunk_bytes in 1..=sent.len() {
            let (sender, chunks) = mpsc::channel(sent.len());
            for chunk in sent.chunks(chunk_bytes) {
                sender.try_send(Bytes::copy_from_slice(chunk)).unwrap();
            }
            drop(sender);
            let (mut reader, mut found) = (Reader::new(chunks), Vec::new());
            while let Some(mut frames) = reader.next().await {
                found.extend(std::iter::from_fn(|| take(&mut frames)));
                assert!(frames.is_empty());
            }
            let expected = [0, 1, 9, 3].map(|length| (length, (0..length).collect::<Bytes>()));
            assert_eq!(found, expected);
        }
    }
}
