//! Encodes outgoing frames. Each channel has an outlet, and they share the connection's socket.

use super::delivery::{Recipient, write_content};
use super::problem::{Problem, code};
use super::unsettled::Unsettled;
use crate::net::socket::Writer;
use crate::net::write_buffer::Sending;
use crate::refusal::CLOSED_BY_ADMIN;
use crate::subscriptions::{Subscription, Subscriptions};
use courant::persistent::short_key;
use courant::{
    Alarm, Cause, Client, Flush, Handle, Message, Outbox, Outlet, Refusal, SubscriptionNames, Tag,
};
use courant_wire::amqp::frame::{self, FrameKind};
use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{Method, MethodId, Read};
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// The limits and capabilities that were negotiated with the client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Agreed {
    pub(super) channel_max: u16,
    /// The largest frame, including its overhead, in bytes.
    pub(super) frame_max: usize,
    /// The heartbeat interval in seconds, or 0 for none.
    pub(super) heartbeat: u16,
    /// Whether the client supports consumer cancel notifications.
    pub(super) hears_cancel: bool,
    /// Whether the client supports `connection.blocked`.
    pub(super) hears_blocked: bool,
}

/// The sending side of a connection.
#[derive(Debug)]
pub(super) struct Line {
    sent: Mutex<Sent>,
    pub(super) agreed: Agreed,
    /// The outbox of the connection's own session. It is closed when the broker ends any channel's
    /// session.
    pub(super) first: OnceLock<Weak<Outbox>>,
    /// Whether the client was sent `connection.blocked`.
    is_blocked: AtomicBool,
    /// Whether the client consumes messages that it has to ack.
    is_worker: AtomicBool,
}

#[derive(Debug)]
struct Sent {
    sending: Sending,
    /// The total number of bytes that have been added.
    added: u64,
}

impl Line {
    pub(super) fn new(socket: Arc<Writer>, agreed: Agreed) -> Self {
        let sent = Sent { sending: Sending::new(socket), added: 0 };
        Self {
            sent: Mutex::new(sent),
            agreed,
            first: OnceLock::new(),
            is_blocked: AtomicBool::new(false),
            is_worker: AtomicBool::new(false),
        }
    }

    /// Postpones `connection.blocked` until a publish waits. The output of a job passes most
    /// alarms, and libraries stop publishing or disconnect when they receive that method.
    pub(super) fn mark_worker(&self) {
        self.is_worker.store(true, Ordering::Relaxed);
    }
}

/// The sending side of one channel. Channel 0 is the connection itself.
#[derive(Debug)]
pub(super) struct ChannelOutlet {
    pub(super) line: Arc<Line>,
    pub(super) channel: u16,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) unsettled: Arc<Unsettled>,
    pub(super) client: Client,
    /// On channel 0, the results of the handshake.
    pub(super) handshake: Option<Arc<str>>,
    /// The subscription that the last delivery was for.
    last: Option<(Tag, Arc<Subscription>)>,
    out: Vec<u8>,
    /// Frames that are sent after the next reply.
    behind: Vec<u8>,
    /// A reusable buffer for headers.
    scratch: Vec<u8>,
    /// The number of bytes that this channel has added to the connection's buffer since it was
    /// empty, and the position at which they end.
    added: (usize, u64),
}

impl ChannelOutlet {
    pub(super) fn new(line: Arc<Line>, channel: u16, client: Client) -> Self {
        let subscriptions = Arc::new(Subscriptions::default());
        let names = Arc::clone(&subscriptions) as Arc<dyn SubscriptionNames>;
        let client = Client { names, ..client };
        Self {
            line,
            channel,
            subscriptions,
            unsettled: Arc::default(),
            client,
            handshake: None,
            last: None,
            out: Vec::new(),
            behind: Vec::new(),
            scratch: Vec::new(),
            added: (0, 0),
        }
    }

    /// Fills in the delivery tags of `basic.get-ok` replies.
    fn number_fetched(&self, replies: &mut [u8]) {
        /// The bytes of the frame type, channel, size, class ID and method ID.
        const BEFORE_TAG: usize = 7 + 4;
        let mut at = 0;
        while let Read::Frame(frame) = frame::read(&replies[at..], usize::MAX) {
            let size = frame.size();
            if frame.kind == FrameKind::Method && Method::id(frame.payload) == id::GET_OK {
                let tag = self.unsettled.give_fetched();
                replies[at + BEFORE_TAG..][..8].copy_from_slice(&tag.to_be_bytes());
            }
            at += size;
        }
    }
}

impl Outlet for ChannelOutlet {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn channel(&self) -> u16 {
        self.channel
    }

    fn handshake(&self) -> Option<Arc<str>> {
        self.handshake.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        if self.last.as_ref().is_none_or(|(last, _)| *last != tag) {
            // A consumer that was canceled meanwhile receives nothing more.
            let Some(subscription) = self.subscriptions.get(tag) else { return };
            self.last = Some((tag, subscription));
        }
        let Some((_, subscription)) = &self.last else { return };
        let given = self.unsettled.give(Handle { seq: message.id.seq, lease: message.lease });
        let is_again = message.attempt > 1 || message.is_suspect;
        method::write(&mut self.out, self.channel, id::DELIVER, |arguments| {
            let arguments = arguments.short(subscription.sub_id()).u64(given);
            arguments.u8(is_again.into()).short(message.exchange).short(short_key(message.key))
        });
        let is_quorum = !subscription.prefix().is_empty();
        let to =
            Recipient { channel: self.channel, frame_max: self.line.agreed.frame_max, is_quorum };
        write_content(&mut self.out, to, message, &mut self.scratch);
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        self.last = None;
        if cause == Cause::QueueDeleted {
            self.unsettled.note_deleted_queue();
        }
        if let Some(subscription) = self.subscriptions.end(tag)
            && self.line.agreed.hears_cancel
        {
            let is_deleting = self.unsettled.is_deleting.load(Ordering::SeqCst);
            let out = if is_deleting { &mut self.behind } else { &mut self.out };
            method::write(out, self.channel, id::CANCEL, |arguments| {
                arguments.short(subscription.sub_id()).u8(1)
            });
        }
    }

    fn blocked(&mut self, alarm: Alarm) {
        if !self.line.is_worker.load(Ordering::Relaxed) {
            self.waiting(alarm);
        }
    }

    fn waiting(&mut self, alarm: Alarm) {
        if self.line.agreed.hears_blocked && !self.line.is_blocked.swap(true, Ordering::SeqCst) {
            method::write(&mut self.out, 0, id::BLOCKED, |arguments| {
                arguments.short(format!("low on {}", alarm.as_str()).as_bytes())
            });
        }
    }

    fn unblocked(&mut self) {
        if self.line.is_blocked.swap(false, Ordering::SeqCst) {
            method::plain(&mut self.out, 0, id::UNBLOCKED);
        }
    }

    fn refused(&mut self, refusal: Refusal) {
        if self.channel == 0 {
            let problem = Problem::about(refusal, "");
            let code = if refusal == Refusal::AccessRevoked {
                code::ACCESS_REFUSED
            } else {
                code::CONNECTION_FORCED
            };
            write_close(&mut self.out, 0, &Problem { code, ..problem }, MethodId::default());
        } else if let Some(first) = self.line.first.get().and_then(Weak::upgrade) {
            first.close(refusal);
        }
    }

    fn refused_because(&mut self, refused: &courant::Refused) {
        if self.channel == 0 {
            let problem =
                Problem { code: code::CONNECTION_FORCED, ..Problem::from(refused.clone()) };
            write_close(&mut self.out, 0, &problem, MethodId::default());
        } else if let Some(first) = self.line.first.get().and_then(Weak::upgrade) {
            first.close_because(refused.clone());
        }
    }

    fn closed_by_admin(&mut self) {
        if self.channel == 0 {
            let problem = Problem::connection(code::CONNECTION_FORCED, CLOSED_BY_ADMIN);
            write_close(&mut self.out, 0, &problem, MethodId::default());
        } else if let Some(first) = self.line.first.get().and_then(Weak::upgrade) {
            first.close_by_admin();
        }
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        if self.channel > 0 && self.unsettled.has_fetched() {
            self.number_fetched(bytes);
        }
        if self.out.is_empty() {
            std::mem::swap(&mut self.out, bytes);
        } else {
            self.out.extend_from_slice(bytes);
        }
        self.out.append(&mut self.behind);
    }

    fn reserve(&mut self, bytes: usize) {
        self.out.reserve(bytes);
    }

    fn held_bytes(&self) -> usize {
        let (bytes, end) = self.added;
        if bytes == 0 {
            return self.out.len();
        }
        let sent = self.line.sent.lock();
        let held = sent.sending.held_bytes();
        // Bytes that other channels added later do not count toward this one.
        let after = usize::try_from(sent.added - end).unwrap_or(usize::MAX);
        self.out.len() + bytes.min(held.saturating_sub(after))
    }

    /// Moves the encoded frames to the connection's buffer even if the socket is full, so that the
    /// frames of all channels stay in order.
    fn flush(&mut self) -> Flush {
        let mut sent = self.line.sent.lock();
        if !self.out.is_empty() {
            let count = self.out.len();
            sent.sending.bytes(&mut self.out);
            self.out.clear();
            sent.added += count as u64;
            self.added = (self.added.0 + count, sent.added);
        }
        let flush = sent.sending.flush();
        if flush == Flush::Done {
            self.added.0 = 0;
        }
        flush
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.line.sent.lock().sending.writable()
    }
}

/// Writes `channel.close`, or `connection.close` for channel 0, with the method that caused it.
pub(super) fn write_close(out: &mut Vec<u8>, channel: u16, problem: &Problem, cause: MethodId) {
    let close = if channel == 0 { id::CLOSE } else { id::CHANNEL_CLOSE };
    method::write(out, channel, close, |arguments| {
        arguments.u16(problem.code).short(problem.reply_text()).u16(cause.0).u16(cause.1)
    });
}
