//! The location of a delivery's body, in memory or on disk.

use crate::delivery::outlet::{LiveFormat, LiveMessage};
use crate::log::codec::Form;
use crate::memory::pool::Reservation;
use crate::message::envelope;
use courant_engine::{Delivery, MessageId};
use courant_storage::{Batch, FrameMeta, LaneId, Offset, OpenBatch, Seq};
use std::sync::Arc;

/// The location of the bodies of a run.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// In this batch.
    Memory(Arc<Batch>),
    /// Only in the WAL's files.
    Disk,
}

/// A delivery, and where in its batch the body is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placed {
    pub(crate) delivery: Delivery,
    pub(crate) at: Option<Offset>,
}

impl Placed {
    /// Size of its body.
    pub(crate) fn bytes(&self) -> usize {
        self.delivery.size as usize
    }

    /// Returns the offset of the body, for a delivery whose source is a batch.
    pub(crate) fn at(&self) -> Offset {
        self.at.unwrap_or_else(|| unreachable!("a delivery from memory has a place"))
    }
}

/// Returns the offset of a message in a batch.
pub(crate) fn find(batch: &Batch, shard: u16, seq: u64) -> Option<Offset> {
    batch.find(LaneId(shard), Seq(seq))
}

/// Collects the bodies of another shard's messages in a batch.
pub(crate) struct Bodies {
    open: OpenBatch,
    /// The bytes to reserve with the first body.
    capacity: usize,
}

impl Bodies {
    /// `bytes` estimates the size of all bodies.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { open: OpenBatch::new(), capacity: bytes + bytes / 8 }
    }

    /// Adds a body. Redeliveries can come in any order, so frames are numbered by their position.
    pub(crate) fn add(&mut self, body: &[u8]) -> Offset {
        let (Form { kind, version, .. }, seq) = (Form::PLAIN, Seq(self.open.len() as u64 + 1));
        let meta = FrameMeta { kind, version, critical: true, lane: LaneId(0), seq, term: 0 };
        let capacity = std::mem::take(&mut self.capacity);
        self.open.push_with(meta, |out| out.reserve(capacity), |out| out.extend_from_slice(body))
    }

    pub(crate) fn seal(self) -> Arc<Batch> {
        self.open.seal()
    }
}

/// Live messages in their stored form, shared by the subscribers that wait for memory.
pub(crate) struct LiveRun {
    messages: Vec<(Vec<u8>, Option<MessageId>)>,
    _memory: Reservation,
}

impl LiveRun {
    /// Copies the messages, or returns `None` if there is no memory for them.
    #[cold]
    pub(crate) fn new<'a>(
        messages: impl Iterator<Item = (LiveMessage<'a>, Option<MessageId>)>,
        mut memory: Reservation,
    ) -> Option<Arc<Self>> {
        let stored = messages.map(|(message, id)| {
            let mut body = Vec::new();
            envelope::encode(&mut body, (message.exchange, message.key), b"", message.properties);
            body.extend_from_slice(message.payload);
            (body, id)
        });
        let messages: Vec<_> = stored.collect();
        let fits = memory.try_grow(messages.iter().map(|(body, _)| body.len()).sum());
        fits.then(|| Arc::new(Self { messages, _memory: memory }))
    }

    pub(crate) fn encode(&self, format: &dyn LiveFormat, out: &mut Vec<u8>) {
        for (body, id) in &self.messages {
            encode_stored(format, out, body, *id);
        }
    }
}

/// Encodes a live message from its stored form. Returns `None` if that is invalid.
pub(crate) fn encode_stored(
    format: &dyn LiveFormat,
    out: &mut Vec<u8>,
    body: &[u8],
    id: Option<MessageId>,
) -> Option<()> {
    let envelope::Envelope { exchange, key, properties, payload, .. } = envelope::decode(body)?;
    let mut headers = Vec::new();
    let properties = &envelope::decode_properties(properties, &mut headers);
    format.encode_with_id(out, &LiveMessage { exchange, key, properties, payload }, id);
    Some(())
}
