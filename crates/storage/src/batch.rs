//! Batches of frames, both while they are being collected and after they are submitted.
//!
//! An [`OpenBatch`] already has its on-disk layout, except for the checksums and their chain, which
//! the WAL thread adds. Once submitted, it becomes a [`Batch`], which is immutable and shared. A
//! batch also serves as the body cache, because deliveries are encoded directly from it.
//!
//! Invariants: within a batch, the seqs of each lane strictly increase in append order. Every
//! [`Offset`] that a batch returns is the start of one of its frames.

use std::sync::Arc;

use crate::encoded::Encoded;
use crate::frame::{Frame, FrameHeader, FrameMeta, LaneId, Offset, Seq, put};
use crate::kind;
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BODY_BYTES_MAX, FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES,
    FRAME_VERSION_MAX, HEAD_BYTES_MAX, SECTOR_BYTES,
};
use crate::store::Ticket;

/// The offsets of one lane's frames in a batch, by seq.
#[derive(Debug, Clone, Default)]
struct LaneIndex {
    lane: LaneId,
    entries: Vec<(Seq, Offset)>,
}

/// The lanes of a batch in the order of their first frame. A node has few lanes, and a batch
/// mostly has one, so a linear search for the lane is the fastest.
#[derive(Debug, Default)]
struct Lanes {
    lanes: Vec<LaneIndex>,
    /// Lanes beyond this index are unused, and are kept to reuse their allocations.
    used: usize,
}

impl Lanes {
    #[inline]
    fn iter(&self) -> impl Iterator<Item = &LaneIndex> {
        self.lanes.iter().take(self.used)
    }

    #[inline]
    fn get(&self, lane: LaneId) -> Option<&[(Seq, Offset)]> {
        self.iter().find(|index| index.lane == lane).map(|index| index.entries.as_slice())
    }

    #[inline]
    fn note(&mut self, lane: LaneId, seq: Seq, at: Offset) {
        let known = self.iter().position(|index| index.lane == lane);
        let place = known.unwrap_or_else(|| self.begin(lane));
        if let Some(index) = self.lanes.get_mut(place) {
            let rises = index.entries.last().is_none_or(|&(last, _)| last < seq);
            assert!(rises, "the seqs of a lane must strictly increase");
            index.entries.push((seq, at));
        }
    }

    /// Gives a lane its index, with the allocations of an earlier use if there are any.
    fn begin(&mut self, lane: LaneId) -> usize {
        let place = self.used;
        self.used += 1;
        if let Some(index) = self.lanes.get_mut(place) {
            index.lane = lane;
            index.entries.clear();
        } else {
            self.lanes.push(LaneIndex { lane, entries: Vec::new() });
        }
        place
    }

    fn compacted(&self) -> Lanes {
        Lanes { lanes: self.iter().cloned().collect(), used: self.used }
    }

    fn capacity_bytes(&self) -> usize {
        let entries: usize = self.lanes.iter().map(|index| index.entries.capacity()).sum();
        entries * size_of::<(Seq, Offset)>()
    }
}

/// Frames being collected, already in their form on disk except for checksums and chain.
#[derive(Debug, smart_default::SmartDefault)]
pub struct OpenBatch {
    #[default(vec![0; BATCH_HEADER_BYTES])]
    bytes: Vec<u8>,
    lanes: Lanes,
    frames: u32,
    /// Where the last frame ends; beyond it is padding.
    #[default(BATCH_HEADER_BYTES)]
    frames_end: usize,
    bodies_len_bytes: usize,
    /// The data directory format that is required to read its frames.
    folder_version: u32,
}

impl OpenBatch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> OpenBatch {
        OpenBatch::default()
    }

    /// Declares that an added frame requires this format. The data directory is upgraded to it
    /// before the batch is written.
    pub fn needs_folder_version(&mut self, version: u32) {
        self.folder_version = self.folder_version.max(version);
    }

    /// Returns the data directory format that the frames require.
    #[must_use]
    pub fn folder_version(&self) -> u32 {
        self.folder_version
    }

    /// Returns the frames as bytes, which [`Encoded::new`] reads.
    #[must_use]
    pub fn encoded(&self) -> &[u8] {
        self.bytes.get(BATCH_HEADER_BYTES..self.frames_end).unwrap_or_default()
    }

    /// Returns the seq of a lane's last frame.
    #[must_use]
    pub fn last_seq(&self, lane: LaneId) -> Option<Seq> {
        self.lanes.get(lane)?.last().map(|(seq, _)| *seq)
    }

    /// Adds the frames of another batch.
    ///
    /// # Panics
    /// As [`OpenBatch::push`].
    pub fn extend(&mut self, encoded: Encoded<'_>) {
        let start = self.bytes.len();
        assert!(start + encoded.as_bytes().len() <= BATCH_BYTES_MAX, "batch too large");
        self.bytes.extend_from_slice(encoded.as_bytes());
        self.frames_end = self.bytes.len();
        for (at, header) in encoded.headers() {
            self.lanes.note(header.lane, header.seq, Offset(small(start + at)));
            self.frames += 1;
            self.bodies_len_bytes += header.body_len as usize;
        }
    }

    /// Adds one frame. The parts of the head and body are concatenated in place.
    ///
    /// # Panics
    /// Panics if the frame type is reserved, the seq does not increase within its lane, or the head
    /// or body exceeds the [`limits`](crate::limits).
    pub fn push(&mut self, meta: FrameMeta, head: &[&[u8]], body: &[&[u8]]) -> Offset {
        // Otherwise, the padding after a large body would double the buffer.
        let parts_bytes: usize = head.iter().chain(body).map(|part| part.len()).sum();
        self.bytes.reserve(FRAME_HEADER_BYTES + parts_bytes + FRAME_ALIGN_BYTES);
        let append = |parts: &[&[u8]], bytes: &mut Vec<u8>| {
            for part in parts {
                bytes.extend_from_slice(part);
            }
        };
        self.push_with(meta, |bytes| append(head, bytes), |bytes| append(body, bytes))
    }

    /// Adds one frame whose head and body are written by closures straight into the batch. The
    /// closures must only append to the vector they are given.
    ///
    /// # Panics
    /// As [`OpenBatch::push`].
    pub fn push_with(
        &mut self,
        meta: FrameMeta,
        head: impl FnOnce(&mut Vec<u8>),
        body: impl FnOnce(&mut Vec<u8>),
    ) -> Offset {
        assert!(kind::is_callers(meta.kind), "frame type {:#04x} is reserved", meta.kind);
        let at = self.push_any(meta, head, body);
        self.lanes.note(meta.lane, meta.seq, at);
        at
    }

    /// Adds a frame of any type. Internal frames are not indexed by lane and seq.
    pub(crate) fn push_any(
        &mut self,
        meta: FrameMeta,
        head: impl FnOnce(&mut Vec<u8>),
        body: impl FnOnce(&mut Vec<u8>),
    ) -> Offset {
        assert!(
            meta.version <= FRAME_VERSION_MAX,
            "frame version {} does not fit in seven bits",
            meta.version
        );
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
        let head_start = self.bytes.len();
        head(&mut self.bytes);
        let body_start = self.bytes.len();
        body(&mut self.bytes);
        let end = self.bytes.len();
        let (head_len, body_len) = (body_start - head_start, end - body_start);
        assert!(head_len <= HEAD_BYTES_MAX && body_len <= BODY_BYTES_MAX, "frame too large");
        assert!(end <= BATCH_BYTES_MAX, "batch too large");
        let header = FrameHeader::unsealed(meta, small(head_len), small(body_len)).encode();
        put(&mut self.bytes, start, &header);
        self.frames_end = end.next_multiple_of(FRAME_ALIGN_BYTES);
        self.bytes.resize(self.frames_end, 0);
        self.frames += 1;
        self.bodies_len_bytes += body_len;
        Offset(small(start))
    }

    /// Number of frames so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.frames as usize
    }

    /// Returns true if there is no frame yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.frames == 0
    }

    /// Bytes the frames take so far.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.frames_end - BATCH_HEADER_BYTES
    }

    /// Seals the batch without a WAL, for messages that are never written.
    #[must_use]
    pub fn seal(self) -> Arc<Batch> {
        Arc::new(self.into_batch(Ticket(0)))
    }

    pub(crate) fn into_batch(self, ticket: Ticket) -> Batch {
        Batch { open: self, ticket }
    }

    /// Reuses the allocations of a batch that is no longer needed. The caller clears it.
    pub(crate) fn recycle(batch: Batch) -> OpenBatch {
        batch.open
    }

    /// Empties the batch and keeps its allocations.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.resize(BATCH_HEADER_BYTES, 0);
        self.lanes.used = 0;
        self.frames = 0;
        self.frames_end = BATCH_HEADER_BYTES;
        self.bodies_len_bytes = 0;
        self.folder_version = 0;
    }

    /// Drops the spare capacity, if there is enough of it to pay for a copy.
    #[must_use]
    pub fn shrunk(self) -> OpenBatch {
        if self.bytes.capacity() - self.bytes.len() > self.bytes.len() / 8 {
            self.compacted()
        } else {
            self
        }
    }

    /// Returns a copy without spare capacity.
    pub(crate) fn compacted(&self) -> OpenBatch {
        OpenBatch { bytes: self.bytes.as_slice().to_vec(), lanes: self.lanes.compacted(), ..*self }
    }

    /// Returns its allocated memory in bytes.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.bytes.capacity() + self.lanes.capacity_bytes()
    }

    /// Returns the capacity of the buffer alone.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns an upper bound of the length on disk after `more` bytes are added.
    pub(crate) fn padded_bytes_with(&self, more: usize) -> usize {
        more.saturating_add(self.bytes.len() + SECTOR_BYTES)
    }

    /// Header, frames and padding, for the log thread.
    pub(crate) fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Pads with zeros so that the next batch starts at a sector boundary.
    pub(crate) fn pad(&mut self) {
        let padded = self.bytes.len().next_multiple_of(SECTOR_BYTES);
        self.bytes.resize(padded, 0);
    }
}

/// A sealed batch. It is immutable and shared, and serves as the body cache.
#[derive(Debug)]
pub struct Batch {
    open: OpenBatch,
    ticket: Ticket,
}

impl Batch {
    /// The caller's and storage's frames in append order; a cheap decode without checksums.
    pub fn frames(&self) -> impl Iterator<Item = (Offset, Frame<'_>)> {
        let mut at = BATCH_HEADER_BYTES;
        (0..self.open.frames).map(move |_| {
            let offset = Offset(small(at));
            let (header, frame) = self.decode(offset);
            at += header.padded_len();
            (offset, frame)
        })
    }

    /// Returns the frame at an offset from this batch, in constant time and without copying.
    ///
    /// # Panics
    /// Panics if the offset belongs to another batch.
    #[must_use]
    #[inline]
    pub fn frame(&self, at: Offset) -> Frame<'_> {
        self.decode(at).1
    }

    /// Returns the body of the frame at `at`, in constant time and without copying.
    ///
    /// # Panics
    /// Panics if the offset belongs to another batch.
    #[must_use]
    #[inline]
    pub fn body(&self, at: Offset) -> &[u8] {
        self.frame(at).body
    }

    /// Returns the offset of the frame with this lane and seq, if it is in this batch.
    #[must_use]
    #[inline]
    pub fn find(&self, lane: LaneId, seq: Seq) -> Option<Offset> {
        let entries = self.open.lanes.get(lane)?;
        let at = entries.binary_search_by_key(&seq, |&(seq, _)| seq).ok()?;
        entries.get(at).map(|&(_, offset)| offset)
    }

    /// First and last seq of a lane in this batch.
    #[must_use]
    pub fn span(&self, lane: LaneId) -> Option<(Seq, Seq)> {
        let entries = self.open.lanes.get(lane)?;
        Some((entries.first()?.0, entries.last()?.0))
    }

    /// The lanes that have frames here, in the order of their first frame.
    pub fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.open.lanes.iter().map(|index| index.lane)
    }

    /// Number of frames.
    #[must_use]
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns true if there is no frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns its size on disk in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.open.bytes.len()
    }

    /// Position of the last frame in the append order of the log; zero if never in a log.
    #[must_use]
    pub fn ticket(&self) -> Ticket {
        self.ticket
    }

    /// Bytes of the frames alone.
    pub(crate) fn frames_len_bytes(&self) -> usize {
        self.open.len_bytes()
    }

    /// Bytes of the bodies alone.
    pub(crate) fn bodies_len_bytes(&self) -> usize {
        self.open.bodies_len_bytes
    }

    /// Returns the offsets of one lane's frames, by seq.
    #[inline]
    pub(crate) fn entries(&self, lane: LaneId) -> &[(Seq, Offset)] {
        self.open.lanes.get(lane).unwrap_or(&[])
    }

    /// Returns its allocated memory in bytes.
    #[must_use]
    pub fn capacity_bytes(&self) -> usize {
        self.open.capacity_bytes()
    }

    #[expect(clippy::indexing_slicing, reason = "a foreign offset is the caller's bug: it panics")]
    #[inline]
    fn decode(&self, at: Offset) -> (FrameHeader, Frame<'_>) {
        let bytes = &self.open.bytes[at.0 as usize..];
        let Some(header) = FrameHeader::decode(bytes) else {
            // invariant: a batch gives out offsets of its own frames only.
            panic!("offset {} is not of this batch", at.0);
        };
        let head = &bytes[FRAME_HEADER_BYTES..header.headed_len()];
        let body = &bytes[header.headed_len()..header.len()];
        (header, header.frame(head, body))
    }
}

/// A length that was checked against [`BATCH_BYTES_MAX`].
#[expect(clippy::cast_possible_truncation, reason = "below BATCH_BYTES_MAX, which fits")]
#[inline]
pub(crate) fn small(len: usize) -> u32 {
    debug_assert!(len <= BATCH_BYTES_MAX);
    len as u32
}
