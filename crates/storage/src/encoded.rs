//! The frames of a batch as plain bytes, the form in which they travel to another store.

use crate::frame::{Frame, FrameHeader, LaneId, Seq};
use crate::kind;
use crate::limits::{BATCH_BYTES_MAX, FRAME_HEADER_BYTES};

/// One or more well-formed frames of one lane, with increasing seqs. Their checksums are ignored.
#[derive(Debug, Clone, Copy)]
pub struct Encoded<'a> {
    bytes: &'a [u8],
    lane: LaneId,
    seqs: (Seq, Seq),
}

impl<'a> Encoded<'a> {
    /// Checks bytes that came from [`OpenBatch::encoded`](crate::OpenBatch::encoded).
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Option<Encoded<'a>> {
        let first = FrameHeader::decode(bytes).filter(|_| bytes.len() < BATCH_BYTES_MAX)?;
        let (mut rest, mut last) = (bytes, None);
        while !rest.is_empty() {
            let header = FrameHeader::decode(rest)?;
            let is_next = header.lane == first.lane && Some(header.seq) > last;
            if !is_next || !kind::is_callers(header.kind) {
                return None;
            }
            (rest, last) = (rest.get(header.padded_len()..)?, Some(header.seq));
        }
        Some(Encoded { bytes, lane: first.lane, seqs: (first.seq, last?) })
    }

    /// Returns the lane of the frames.
    #[must_use]
    pub fn lane(&self) -> LaneId {
        self.lane
    }

    /// Returns the seqs of the first and the last frame.
    #[must_use]
    pub fn seqs(&self) -> (Seq, Seq) {
        self.seqs
    }

    /// Returns the bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the frames in order.
    pub fn frames(&self) -> impl Iterator<Item = Frame<'a>> + use<'a> {
        let bytes = self.bytes;
        self.headers().filter_map(move |(at, header)| {
            let head = bytes.get(at + FRAME_HEADER_BYTES..at + header.headed_len())?;
            let body = bytes.get(at + header.headed_len()..at + header.len())?;
            Some(header.frame(head, body))
        })
    }

    /// Returns the header of each frame with its offset.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (usize, FrameHeader)> + use<'a> {
        let (bytes, mut at) = (self.bytes, 0);
        std::iter::from_fn(move || {
            let header = FrameHeader::decode(bytes.get(at..)?)?;
            at += header.padded_len();
            Some((at - header.padded_len(), header))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FrameMeta, OpenBatch};

    fn batch(seqs: &[u64]) -> OpenBatch {
        let mut open = OpenBatch::new();
        for seq in seqs {
            let (lane, seq) = (LaneId(3), Seq(*seq));
            let meta = FrameMeta { kind: 0x10, version: 1, critical: true, lane, seq, term: 2 };
            open.push(meta, &[b"head"], &[seq.0.to_string().as_bytes()]);
        }
        open
    }

    #[test]
    fn encoded_frames_extend_another_batch() {
        let (mut open, more) = (batch(&[1]), batch(&[5, 600]));
        let encoded = Encoded::new(more.encoded()).unwrap();
        assert_eq!(encoded.seqs(), (Seq(5), Seq(600)));
        let bodies: Vec<_> = encoded.frames().map(|frame| frame.body).collect();
        assert_eq!(bodies, [&b"5"[..], b"600"]);
        open.extend(encoded);
        assert_eq!(open.encoded(), batch(&[1, 5, 600]).encoded());
        let sealed = open.seal();
        assert_eq!(sealed.body(sealed.find(LaneId(3), Seq(600)).unwrap()), b"600");
    }

    #[test]
    fn truncated_and_unordered_frames_are_rejected() {
        let one = batch(&[7]).encoded().to_vec();
        for len in 0..one.len() {
            assert!(Encoded::new(&one[..len]).is_none(), "{len}");
        }
        assert!(Encoded::new(&one.repeat(2)).is_none());
    }
}
