//! Encodes a client's commands by appending to a buffer. If a value does not fit its field, the
//! function returns an error and appends nothing.
//!
//! PUBLISH and SETTLE frames are built incrementally: begin the frame, add messages or handles, and
//! end it. The caller must keep a frame within [`Limits::frame_bytes_max`].
//!
//! [`Limits::frame_bytes_max`]: crate::Limits::frame_bytes_max

use super::body::{handle_bytes, length32, push_str8, push_str16};
use super::command::{Destination, Get, PublishHead, Subscribe, Verdict};
use super::decode::{VERSION, flag};
use super::frame::{OpenFrame, write};
use super::kind::CommandKind;
use crate::id::Handle;
use crate::limits::NAME_BYTES_MAX;
use crate::text::{Confirm, DestinationKind};

/// The reason why a request cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// A name or a key of more than [`NAME_BYTES_MAX`] bytes.
    #[error("a name or key must not exceed {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    /// Properties of more than 65,535 bytes.
    #[error("the message properties exceed the limit of 65,535 bytes")]
    PropertiesTooLarge,
    /// A namespace or a schedule as a destination.
    #[error("the destination must be a queue, topic or exchange")]
    Namespace,
}

/// CONNECT. `json` is an object, or nothing.
pub fn connect(out: &mut Vec<u8>, req: u32, json: &[u8]) {
    write(out, CommandKind::Connect.number(), [&req.to_be_bytes(), &[VERSION], json]);
}

/// Begins a PUBLISH, for [`message`], or for [`message_with`] if its messages have properties.
pub fn begin_publish(
    out: &mut Vec<u8>,
    req: u32,
    publish: &PublishHead<'_>,
) -> Result<OpenFrame, RequestError> {
    begin_output(out, req, publish, None)
}

/// Like [`begin_publish`], for the output of a job. Naming its queue requires the feature `output`.
pub fn begin_output(
    out: &mut Vec<u8>,
    req: u32,
    publish: &PublishHead<'_>,
    job_queue: Option<&[u8]>,
) -> Result<OpenFrame, RequestError> {
    if job_queue.is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        return Err(RequestError::NameTooLong);
    }
    let kind = check(&publish.destination)?;
    let frame = begin(out, CommandKind::Publish, req);
    let level = match publish.confirm {
        Confirm::Committed => 0,
        Confirm::Written => flag::WRITTEN,
        Confirm::Memory => flag::MEMORY,
    };
    let flags = bit(publish.is_transient, flag::TRANSIENT)
        | bit(publish.is_mandatory, flag::MANDATORY)
        | bit(job_queue.is_some(), flag::OUTPUT)
        | bit(publish.has_properties, flag::PROPERTIES);
    out.push(level | flags);
    destination(out, kind, &publish.destination);
    if let Some(name) = job_queue {
        push_str8(out, name);
    }
    Ok(frame)
}

/// A message of a PUBLISH without properties.
#[inline]
pub fn message(out: &mut Vec<u8>, payload: &[u8]) {
    out.reserve(payload.len() + 4);
    out.extend_from_slice(&length32(payload.len()).to_be_bytes());
    out.extend_from_slice(payload);
}

/// A message of a PUBLISH with properties, those that `properties` writes: see
/// [`super::Property::write`].
pub fn message_with(
    out: &mut Vec<u8>,
    properties: impl FnOnce(&mut Vec<u8>),
    payload: &[u8],
) -> Result<(), RequestError> {
    let at = out.len();
    out.extend_from_slice(&[0; 2]);
    properties(out);
    let Ok(length) = u16::try_from(out.len().saturating_sub(at + 2)) else {
        out.truncate(at);
        return Err(RequestError::PropertiesTooLarge);
    };
    if let Some(place) = out.get_mut(at..at + 2) {
        place.copy_from_slice(&length.to_be_bytes());
    }
    message(out, payload);
    Ok(())
}

/// SUBSCRIBE
pub fn subscribe(
    out: &mut Vec<u8>,
    req: u32,
    subscribe: &Subscribe<'_>,
) -> Result<(), RequestError> {
    let kind = check(&subscribe.destination)?;
    if subscribe.subscriber.len() > NAME_BYTES_MAX {
        return Err(RequestError::NameTooLong);
    }
    let frame = begin(out, CommandKind::Subscribe, req);
    out.extend_from_slice(&subscribe.sub.to_be_bytes());
    let flags = bit(subscribe.is_auto, flag::AUTO)
        | bit(subscribe.is_live, flag::LIVE)
        | bit(subscribe.is_worker, flag::WORKER)
        | bit(subscribe.credit.is_some(), flag::CREDIT)
        | bit(subscribe.priority != 0, flag::PRIORITY);
    out.push(flags);
    destination(out, kind, &subscribe.destination);
    push_str8(out, subscribe.subscriber);
    out.extend_from_slice(&subscribe.credit.unwrap_or_default().to_be_bytes());
    out.extend_from_slice(&subscribe.credit_bytes.unwrap_or_default().to_be_bytes());
    out.extend_from_slice(&subscribe.visibility.unwrap_or_default().to_be_bytes());
    if subscribe.priority != 0 {
        out.extend_from_slice(&subscribe.priority.to_be_bytes());
    }
    frame.end(out);
    Ok(())
}

/// UNSUBSCRIBE
pub fn unsubscribe(out: &mut Vec<u8>, req: u32, sub: u32) {
    write(out, CommandKind::Unsubscribe.number(), [&req.to_be_bytes(), &sub.to_be_bytes()]);
}

/// CREDIT: `messages` more for a subscription, or with `sub` 0 the credit of the session.
pub fn credit(out: &mut Vec<u8>, req: u32, sub: u32, messages: u32, bytes: u64) {
    let [req, sub, messages] = [req, sub, messages].map(u32::to_be_bytes);
    write(out, CommandKind::Credit.number(), [&req, &sub, &messages, &bytes.to_be_bytes()]);
}

/// Begins a SETTLE, for [`handle`].
#[inline]
pub fn begin_settle(
    out: &mut Vec<u8>,
    req: u32,
    verdict: Verdict,
    is_synced: bool,
    is_upto: bool,
) -> OpenFrame {
    begin_settle_saying(out, req, verdict, (is_synced, is_upto), "")
}

/// Like [`begin_settle`], with a reason that is truncated to 65,535 bytes.
#[inline]
pub fn begin_settle_saying(
    out: &mut Vec<u8>,
    req: u32,
    verdict: Verdict,
    (is_synced, is_upto): (bool, bool),
    reason: &str,
) -> OpenFrame {
    let flags = bit(is_synced, flag::SYNCED) | bit(is_upto, flag::UPTO);
    begin_settle_with_flags(out, req, verdict, flags, reason)
}

/// Begins a SETTLE that nacks, with a delay that applies only if the queue has no `retry_delay`.
pub fn begin_fallback_nack(
    out: &mut Vec<u8>,
    req: u32,
    milliseconds: u64,
    is_synced: bool,
    reason: &str,
) -> OpenFrame {
    let flags = bit(is_synced, flag::SYNCED) | flag::FALLBACK;
    begin_settle_with_flags(out, req, Verdict::NackFor { milliseconds }, flags, reason)
}

/// Begins a SETTLE that rejects, and keeps the messages also without a dead-letter destination.
pub fn begin_dead_letter(out: &mut Vec<u8>, req: u32, is_synced: bool, reason: &str) -> OpenFrame {
    let flags = bit(is_synced, flag::SYNCED) | flag::KEEP;
    begin_settle_with_flags(out, req, Verdict::Reject, flags, reason)
}

#[inline]
fn begin_settle_with_flags(
    out: &mut Vec<u8>,
    req: u32,
    verdict: Verdict,
    flags: u8,
    reason: &str,
) -> OpenFrame {
    let frame = begin(out, CommandKind::Settle, req);
    let (number, milliseconds) = match verdict {
        Verdict::Ack => (1, None),
        Verdict::Nack => (2, None),
        Verdict::Reject => (3, None),
        Verdict::Extend { milliseconds } => (4, milliseconds),
        Verdict::NackFor { milliseconds } => (2, Some(milliseconds.max(1))),
        Verdict::Snooze { milliseconds } => (5, Some(milliseconds)),
    };
    let flags = flags | bit(!reason.is_empty(), flag::REASON);
    out.extend_from_slice(&[number, flags]);
    out.extend_from_slice(&milliseconds.unwrap_or_default().to_be_bytes());
    if !reason.is_empty() {
        let (reason, _) = reason.split_at(reason.floor_char_boundary(usize::from(u16::MAX)));
        push_str16(out, reason.as_bytes());
    }
    frame
}

/// A delivery of a SETTLE.
#[inline]
pub fn handle(out: &mut Vec<u8>, handle: Handle) {
    out.extend_from_slice(&handle_bytes(handle));
}

/// GET
pub fn get(out: &mut Vec<u8>, req: u32, get: &Get<'_>) -> Result<(), RequestError> {
    let kind = check(&get.destination)?;
    let frame = begin(out, CommandKind::Get, req);
    out.push(bit(get.is_auto, flag::AUTO));
    out.extend_from_slice(&get.count.to_be_bytes());
    destination(out, kind, &get.destination);
    frame.end(out);
    Ok(())
}

/// LINE. `line` is a command of the text protocol, its end left out: see [`crate::text::Line`].
pub fn line(out: &mut Vec<u8>, req: u32, line: &[u8]) {
    write(out, CommandKind::Line.number(), [&req.to_be_bytes(), line]);
}

/// COMMIT. `frames` is a sequence of complete PUBLISH and SETTLE frames.
pub fn commit(out: &mut Vec<u8>, req: u32, frames: &[u8]) {
    write(out, CommandKind::Commit.number(), [&req.to_be_bytes(), frames]);
}

/// ADMIN. `json` is a [`crate::admin::Request`].
pub fn admin(out: &mut Vec<u8>, req: u32, json: &[u8]) {
    write(out, CommandKind::Admin.number(), [&req.to_be_bytes(), json]);
}

/// PING
pub fn ping(out: &mut Vec<u8>, req: u32) {
    write(out, CommandKind::Ping.number(), [&req.to_be_bytes()]);
}

/// PONG, the answer to the server's PING.
pub fn pong(out: &mut Vec<u8>) {
    write(out, CommandKind::Pong.number(), []);
}

/// QUIT
pub fn quit(out: &mut Vec<u8>, req: u32) {
    write(out, CommandKind::Quit.number(), [&req.to_be_bytes()]);
}

#[inline]
fn begin(out: &mut Vec<u8>, command: CommandKind, req: u32) -> OpenFrame {
    let frame = OpenFrame::begin(out, command.number());
    out.extend_from_slice(&req.to_be_bytes());
    frame
}

#[inline]
fn bit(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

/// Checks that a destination can be encoded, and returns the number of its type.
fn check(destination: &Destination<'_>) -> Result<u8, RequestError> {
    if destination.raw_name.len().max(destination.key.len()) > NAME_BYTES_MAX {
        return Err(RequestError::NameTooLong);
    }
    match destination.kind {
        DestinationKind::Queue => Ok(1),
        DestinationKind::Topic => Ok(2),
        DestinationKind::Exchange => Ok(3),
        DestinationKind::Namespace | DestinationKind::Schedule | DestinationKind::Policy => {
            Err(RequestError::Namespace)
        }
    }
}

fn destination(out: &mut Vec<u8>, kind: u8, destination: &Destination<'_>) {
    out.push(kind);
    push_str8(out, destination.raw_name);
    push_str8(out, destination.key);
}
