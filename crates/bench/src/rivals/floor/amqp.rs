//! The floor's AMQP 0-9-1, for one message at a time. Only the queue `bench` is durable.

use courant_wire::amqp::method::{Method, MethodId, id, plain, write};

use super::{Dialect, Effects};

#[derive(Default)]
pub(super) struct Amqp {
    /// The queue, the connection and the tag of each consumer.
    consumers: Vec<(Vec<u8>, usize, Vec<u8>)>,
    /// The header and body frames of a message that has no consumer.
    stored: Vec<u8>,
    published: u64,
    has_confirms: bool,
    has_transactions: bool,
}

/// Returns the size of the first frame, if it is complete.
fn frame_size(input: &[u8]) -> Option<usize> {
    let size = 8 + u32::from_be_bytes(*input.get(3..)?.first_chunk()?) as usize;
    (size <= input.len()).then_some(size)
}

/// The server properties, as a table. pika needs them for confirms.
const PROPERTIES: &[u8] =
    b"\x0ccapabilitiesF\0\0\0\x22\x12publisher_confirmst\x01\x0abasic.nackt\x01";

impl Dialect for Amqp {
    fn take(&mut self, from: usize, input: &[u8], effects: &mut Effects) -> Option<usize> {
        let out = &mut effects.out[from];
        if input.starts_with(b"AMQP") {
            write(out, 0, id::START, |it| it.u16(9).long(PROPERTIES).long(b"PLAIN").long(b"en_US"));
            return Some(8);
        }
        let size = frame_size(input)?;
        let (payload, ok) =
            (&input[7..size - 1], MethodId(input[8].into(), (input[10] + 1).into()));
        match Method::read(payload).ok()? {
            Method::StartOk { .. } => write(out, 0, id::TUNE, |it| it.u16(1).u32(1 << 17).u16(0)),
            Method::TuneOk { .. } => {}
            Method::Open { .. } => write(out, 0, ok, |it| it.u8(0)),
            Method::ChannelOpen => write(out, 1, ok, |it| it.u32(0)),
            Method::QueueDeclare(queue) => {
                write(out, 1, ok, |it| it.short(queue.name.as_bytes()).u64(0));
            }
            Method::Consume(consume) => {
                self.consumers.push((consume.queue.into(), from, consume.tag.into()));
                write(out, 1, ok, |it| it.short(consume.tag.as_bytes()));
            }
            Method::Publish(publish) => {
                let body_at = size + frame_size(&input[size..])?;
                let end = body_at + frame_size(&input[body_at..])?;
                self.publish(from, publish.key, &input[size..end], effects);
                return Some(end);
            }
            Method::Get { .. } => {
                write(out, 1, ok, |it| it.u64(self.published).u8(0).short(b"").short(b"").u32(0));
                out.append(&mut self.stored);
            }
            Method::Ack { .. } => effects.log.append(payload),
            Method::TxCommit => {
                effects.log.append_synced(payload);
                plain(out, 1, ok);
            }
            _ => {
                self.has_confirms |= ok == id::CONFIRM_OK;
                self.has_transactions |= ok == id::TX_SELECT_OK;
                plain(out, 1, ok);
            }
        }
        Some(size)
    }
}

impl Amqp {
    fn publish(&mut self, from: usize, queue: &[u8], content: &[u8], effects: &mut Effects) {
        self.published += 1;
        if self.has_transactions {
            effects.log.append(content);
        } else if queue == b"bench" {
            effects.log.append_synced(content);
        }
        if self.has_confirms {
            write(&mut effects.out[from], 1, id::ACK, |it| it.u64(self.published).u8(0));
        }
        if let Some((_, to, tag)) = self.consumers.iter().find(|it| it.0 == queue) {
            write(&mut effects.out[*to], 1, id::DELIVER, |it| {
                it.short(tag).u64(self.published).u8(0).short(b"").short(queue)
            });
            effects.out[*to].extend_from_slice(content);
        } else {
            self.stored.extend_from_slice(content);
        }
    }
}
