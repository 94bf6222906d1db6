//! Encodes the server's replies. The functions append to a buffer, never flush, and cannot fail.
//!
//! CONFIRM and DELIVER frames are built incrementally: begin the frame, add entries or deliveries,
//! and end it. The caller must keep a frame within [`Limits::reply_frame_bytes_max`].
//!
//! [`Limits::reply_frame_bytes_max`]: crate::Limits::reply_frame_bytes_max

use super::body::{handle_bytes, length32, push_str8, push_str32};
use super::frame::{OpenFrame, write};
use super::kind::ReplyKind;
use crate::id::{Handle, MessageId};
use crate::limits::SENTENCE_BYTES_MAX;
use crate::text::Confirm;

/// The bits of a delivery's flags.
pub(super) mod flag {
    pub(in crate::binary) const MORE: u8 = 0x01;
    pub(in crate::binary) const SUSPECT: u8 = 0x02;
    pub(in crate::binary) const SETTLED: u8 = 0x04;

    /// In the level of a CONFIRM entry.
    pub(in crate::binary) const DUPLICATE: u8 = 0x80;
}

/// OK. `fields` are words of the text protocol, as they stand behind the word OK there.
pub fn ok(out: &mut Vec<u8>, req: u32, count: u32, fields: &[u8]) {
    write(out, ReplyKind::Ok.number(), [&req.to_be_bytes(), &count.to_be_bytes(), fields]);
}

/// ITEM: one thing of a LIST, before its OK. `fields` as of [`ok`].
pub fn item(out: &mut Vec<u8>, req: u32, fields: &[u8]) {
    write(out, ReplyKind::Item.number(), [&req.to_be_bytes(), fields]);
}

/// Messages of one PUBLISH, next to each other, that reached the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmed {
    /// Of the PUBLISH.
    pub req: u32,
    /// The place of the first of them in its frame.
    pub index: u32,
    /// How many they are, from 1.
    pub count: u32,
    /// The level reached.
    pub level: Confirm,
    /// The number of queues that each went to.
    pub queues: u32,
    /// The id of the first; the others follow it one by one. None if they were kept nowhere.
    pub id: Option<MessageId>,
    /// They were duplicates, and `id` is that of the earlier message. The server sets this only
    /// for a client that asked for it in CONNECT.
    pub is_duplicate: bool,
}

/// Begins a CONFIRM, for [`confirmed`].
#[inline]
pub fn begin_confirm(out: &mut Vec<u8>) -> OpenFrame {
    OpenFrame::begin(out, ReplyKind::Confirm.number())
}

/// One entry of a CONFIRM.
#[inline]
pub fn confirmed(out: &mut Vec<u8>, confirmed: &Confirmed) {
    let mut bytes = [0; 27];
    bytes[..4].copy_from_slice(&confirmed.req.to_be_bytes());
    bytes[4..8].copy_from_slice(&confirmed.index.to_be_bytes());
    bytes[8..12].copy_from_slice(&confirmed.count.to_be_bytes());
    bytes[12] = level(confirmed.level) | if confirmed.is_duplicate { flag::DUPLICATE } else { 0 };
    bytes[13..17].copy_from_slice(&confirmed.queues.to_be_bytes());
    if let Some(id) = confirmed.id {
        bytes[17..19].copy_from_slice(&id.shard.to_be_bytes());
        bytes[19..].copy_from_slice(&id.seq.to_be_bytes());
    }
    out.extend_from_slice(&bytes);
}

/// The number of a level.
fn level(level: Confirm) -> u8 {
    match level {
        Confirm::Committed => 0,
        Confirm::Written => 1,
        Confirm::Memory => 2,
    }
}

/// What stands before the payload of a delivery, where nothing more is said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryHead {
    /// What is settled; without a lease it is settled already.
    pub handle: Handle,
    /// The how-many-eth delivery, from 1.
    pub attempt: u16,
    /// It may have been handed over before an unclean stop.
    pub is_suspect: bool,
}

impl DeliveryHead {
    #[inline]
    fn bytes(&self, more: u8) -> [u8; 21] {
        let settled = if self.handle.lease.is_none() { flag::SETTLED } else { 0 };
        let suspect = if self.is_suspect { flag::SUSPECT } else { 0 };
        let mut bytes = [more | suspect | settled; 21];
        bytes[1..19].copy_from_slice(&handle_bytes(self.handle));
        bytes[19..].copy_from_slice(&self.attempt.to_be_bytes());
        bytes
    }
}

/// Begins a DELIVER, for [`delivery`] and [`delivery_more`]. `sub` 0 answers a GET.
#[inline]
pub fn begin_deliver(out: &mut Vec<u8>, sub: u32) -> OpenFrame {
    let frame = OpenFrame::begin(out, ReplyKind::Deliver.number());
    out.extend_from_slice(&sub.to_be_bytes());
    frame
}

/// A delivery of which no more is to be said.
#[inline]
pub fn delivery(out: &mut Vec<u8>, head: &DeliveryHead, payload: &[u8]) {
    let mut bytes = [0; 25];
    bytes[..21].copy_from_slice(&head.bytes(0));
    bytes[21..].copy_from_slice(&length32(payload.len()).to_be_bytes());
    out.extend_from_slice(&bytes);
    out.extend_from_slice(payload);
}

/// A delivery with where it was published, and what `properties` writes: see
/// [`super::Property::write`].
pub fn delivery_more(
    out: &mut Vec<u8>,
    head: &DeliveryHead,
    (exchange, key): (&[u8], &[u8]),
    properties: impl FnOnce(&mut Vec<u8>),
    payload: &[u8],
) {
    out.extend_from_slice(&head.bytes(flag::MORE));
    push_str8(out, exchange);
    push_str8(out, key);
    push_str32(out, properties);
    out.extend_from_slice(&length32(payload.len()).to_be_bytes());
    out.extend_from_slice(payload);
}

/// LIVE: a message of a live subscription, of which no more is to be said.
#[inline]
pub fn live(out: &mut Vec<u8>, sub: u32, payload: &[u8]) {
    let mut bytes = [ReplyKind::Live.number(); 9];
    bytes[1..5].copy_from_slice(&length32(4 + payload.len()).to_be_bytes());
    bytes[5..].copy_from_slice(&sub.to_be_bytes());
    out.extend_from_slice(&bytes);
    out.extend_from_slice(payload);
}

/// LIVE with the key it was published with, and what `properties` writes.
pub fn live_more(
    out: &mut Vec<u8>,
    sub: u32,
    key: &[u8],
    properties: impl FnOnce(&mut Vec<u8>),
    payload: &[u8],
) {
    let frame = OpenFrame::begin(out, ReplyKind::LiveMore.number());
    out.extend_from_slice(&sub.to_be_bytes());
    push_str8(out, key);
    push_str32(out, properties);
    out.extend_from_slice(payload);
    frame.end(out);
}

/// PING
pub fn ping(out: &mut Vec<u8>) {
    write(out, ReplyKind::Ping.number(), []);
}

/// PONG
pub fn pong(out: &mut Vec<u8>, req: u32) {
    write(out, ReplyKind::Pong.number(), [&req.to_be_bytes()]);
}

/// CANCEL: the subscription ended, and not because the client said so. No delivery of it follows.
pub fn cancel(out: &mut Vec<u8>, sub: u32, reason: &str) {
    write(out, ReplyKind::Cancel.number(), [&sub.to_be_bytes(), reason.as_bytes()]);
}

/// The number of CANCELED. It has no [`ReplyKind`], because programs match all of those.
pub const CANCELED: u8 = 0x8c;

/// CANCELED: a job that a worker holds has been canceled.
pub fn canceled(out: &mut Vec<u8>, sub: u32, id: crate::MessageId) {
    write(out, CANCELED, [&sub.to_be_bytes(), &id.shard.to_be_bytes(), &id.seq.to_be_bytes()]);
}

/// Returns the subscription and the job of a complete frame, if it is a CANCELED.
pub fn decode_canceled(frame: &[u8]) -> Option<(u32, crate::MessageId)> {
    let [CANCELED, _, _, _, _, body @ ..] = frame else { return None };
    let (sub, rest) = body.split_first_chunk()?;
    let (shard, rest) = rest.split_first_chunk()?;
    let (shard, seq) = (u16::from_be_bytes(*shard), u64::from_be_bytes(*rest.first_chunk()?));
    Some((u32::from_be_bytes(*sub), crate::MessageId { shard, seq }))
}

/// A message that reached nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Returned<'a> {
    /// Of its PUBLISH.
    pub req: u32,
    /// Its place in that frame.
    pub index: u32,
    /// Why: one word, such as `unroutable`.
    pub reason: &'a str,
    /// The exchange, or topic, that it was published to.
    pub exchange: &'a [u8],
    /// The key that it was published with.
    pub key: &'a [u8],
}

/// RETURN, with what `properties` writes; goes before the CONFIRM.
pub fn returned(
    out: &mut Vec<u8>,
    returned: &Returned<'_>,
    properties: impl FnOnce(&mut Vec<u8>),
    payload: &[u8],
) {
    let frame = OpenFrame::begin(out, ReplyKind::Return.number());
    out.extend_from_slice(&returned.req.to_be_bytes());
    out.extend_from_slice(&returned.index.to_be_bytes());
    push_str8(out, returned.reason.as_bytes());
    push_str8(out, returned.exchange);
    push_str8(out, returned.key);
    push_str32(out, properties);
    out.extend_from_slice(payload);
    frame.end(out);
}

/// BLOCKED: publishing is held back until [`unblocked`].
pub fn blocked(out: &mut Vec<u8>, reason: &str) {
    write(out, ReplyKind::Blocked.number(), [reason.as_bytes()]);
}

/// UNBLOCKED: publishing goes on.
pub fn unblocked(out: &mut Vec<u8>) {
    write(out, ReplyKind::Unblocked.number(), []);
}

/// What a refusal puts an end to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Closes {
    Nothing = 0,
    Session = 1,
    Connection = 2,
}

/// Whether asking again can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The same will always be refused.
    Never = 0,
    /// After a change.
    Changed = 1,
    /// The same, later.
    Later = 2,
}

/// A refusal as it goes over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused<'a> {
    /// Of the command; 0 with a `count` of 0 is about none.
    pub req: u32,
    /// The place of the first message, or of the handle, that it is about.
    pub index: u32,
    /// How many it is about; 0 is the whole command.
    pub count: u32,
    /// The stable number of the refusal.
    pub number: u16,
    /// What it puts an end to.
    pub closes: Closes,
    /// Whether asking again can help.
    pub retry: Retry,
    /// Its stable name: one word.
    pub name: &'a str,
    /// What a person reads, cut at 1,024 bytes.
    pub sentence: &'a str,
}

/// REFUSED
pub fn refused(out: &mut Vec<u8>, refused: &Refused<'_>) {
    let frame = OpenFrame::begin(out, ReplyKind::Refused.number());
    out.extend_from_slice(&refused.req.to_be_bytes());
    out.extend_from_slice(&refused.index.to_be_bytes());
    out.extend_from_slice(&refused.count.to_be_bytes());
    out.extend_from_slice(&refused.number.to_be_bytes());
    out.extend_from_slice(&[refused.closes as u8, refused.retry as u8]);
    push_str8(out, refused.name.as_bytes());
    let end = refused.sentence.floor_char_boundary(SENTENCE_BYTES_MAX);
    out.extend_from_slice(refused.sentence.get(..end).unwrap_or_default().as_bytes());
    frame.end(out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canceled_has_a_subscription_and_a_message_id() {
        let (mut out, id) = (Vec::new(), crate::MessageId { shard: 0, seq: 0x0102 });
        canceled(&mut out, 7, id);
        assert_eq!(out, b"\x8c\0\0\0\x0e\0\0\0\x07\0\0\0\0\0\0\0\0\x01\x02");
        assert_eq!(decode_canceled(&out), Some((7, id)));
        out.pop();
        assert_eq!(decode_canceled(&out), None);
    }
}
