//! The payload of a Raft entry: one batch of records.
//!
//! ```text
//!  0        4        8            16
//!  ┌────────┬────────┬────────────┬─ ─ ─ ─
//!  │ format │ 0      │ previous   │ frames, as in a batch of the WAL
//!  └────────┴────────┴────────────┴─ ─ ─ ─
//! ```
//!
//! `format` is the storage format that the records need. `previous` is the seq of the record before
//! the first one, so a replica notices a gap. An empty payload marks the clean end of a term.

use crate::delivery::link::frame::Fields;
use bytes::Bytes;
use courant_storage::{Encoded, OpenBatch};

const HEADER_BYTES: usize = 16;

/// A decoded entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) format: u32,
    pub(super) previous: u64,
    pub(super) records: Encoded<'a>,
}

impl<'a> Entry<'a> {
    pub(super) fn encode(batch: &OpenBatch, previous: u64) -> Bytes {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + batch.len_bytes());
        bytes.extend_from_slice(&batch.folder_version().to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&previous.to_le_bytes());
        bytes.extend_from_slice(batch.encoded());
        bytes.into()
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let (format, _reserved, previous) = (fields.u32()?, fields.u32()?, fields.u64()?);
        Some(Self { format, previous, records: Encoded::new(fields.0)? })
    }

    /// Returns the seq of the last record.
    pub(super) fn last_seq(&self) -> u64 {
        self.records.seqs().1.0
    }
}
