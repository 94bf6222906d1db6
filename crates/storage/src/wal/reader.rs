//! Reads whole batches in order for recovery and scans, and single bodies by position.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::disk::{File, read_full};
use crate::error::{ReadError, ScanError};
use crate::frame::{Frame, FrameHeader, LaneId, Seq};
use crate::limits::{
    BATCH_HEADER_BYTES, BODY_BYTES_MAX, FRAME_HEADER_BYTES, HEAD_BYTES_MAX, INDEX_STRETCH_BYTES,
    SECTOR_BYTES,
};
use crate::wal::chain::{self, BatchHeader};
use crate::wal::index::Counts;
use crate::wal::segment::{FIRST_BATCH_AT, Segment};
use crate::wal::writer::SealReason;

/// The size of a window's reads, and of a step through a file.
pub(crate) const STEP_BYTES: usize = 1 << 20;
/// A stretch of the index and the header of what stands behind it.
const READ_BYTES: usize = 8 << 10;
/// The first read for a body goes this far beyond its estimated end.
const SLACK_BYTES: usize = 384;

/// The contents of an offset at which a batch could start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    /// A batch that has a valid header and is not truncated.
    Batch(BatchHeader),
    /// A sector of zeros, or the end of the file.
    Nothing,
    /// Neither.
    Bad(&'static str),
}

/// A window that moves over a segment, so that it is read once and in large pieces.
pub(crate) struct Window {
    file: Arc<dyn File>,
    pub(crate) seed: u32,
    bytes: Vec<u8>,
    start: u64,
    held: usize,
    pub(crate) file_len: u64,
}

impl Window {
    pub(crate) fn open(segment: &Segment) -> io::Result<Window> {
        Window::over(segment.file()?, segment.seed)
    }

    /// Creates a window over a segment of which only the seed is known.
    pub(crate) fn over(file: Arc<dyn File>, seed: u32) -> io::Result<Window> {
        let file_len = file.len()?;
        Ok(Window { file, seed, bytes: Vec::new(), start: 0, held: 0, file_len })
    }

    /// `len` bytes at `at`, or as many as the file has.
    pub(crate) fn bytes(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let there = self.file_len.saturating_sub(at);
        let len = usize::try_from(there).map_or(len, |there| len.min(there));
        let inside = at >= self.start && at + len as u64 <= self.start + self.held as u64;
        if !inside {
            let wanted = usize::try_from(there).unwrap_or(usize::MAX).min(len.max(STEP_BYTES));
            self.bytes.resize(wanted, 0);
            self.held = read_full(&*self.file, &mut self.bytes, at)?;
            self.start = at;
        }
        let from = usize::try_from(at - self.start).unwrap_or(usize::MAX);
        let to = from.saturating_add(len).min(self.held);
        Ok(self.bytes.get(from..to).unwrap_or(&[]))
    }

    /// Passes the file from `from` to its end to `see`, in steps of whole sectors, until `see`
    /// breaks. Steps that contain only zeros are skipped.
    pub(crate) fn each_step(&mut self, from: u64, see: &mut SeeStep<'_>) -> io::Result<()> {
        let mut at = from;
        while at < self.file_len {
            let bytes = self.bytes(at, STEP_BYTES)?;
            if bytes.is_empty() || !is_zero(bytes) && see(at, bytes)?.is_break() {
                break;
            }
            at += bytes.len() as u64;
        }
        Ok(())
    }

    /// Examines offset `at`. A batch found there is available through [`Window::bytes`].
    pub(crate) fn batch(&mut self, at: u64) -> io::Result<Found> {
        let seed = self.seed;
        let sector = self.bytes(at, SECTOR_BYTES)?;
        if is_zero(sector) {
            return Ok(Found::Nothing);
        }
        let Some(header) = BatchHeader::decode(sector, seed) else {
            return Ok(Found::Bad("invalid batch header"));
        };
        let len = header.len as usize;
        if self.bytes(at, len)?.len() < len {
            return Ok(Found::Bad("truncated batch"));
        }
        Ok(Found::Batch(header))
    }
}

/// A callback that receives a step's offset and bytes.
type SeeStep<'a> = dyn FnMut(u64, &[u8]) -> io::Result<ControlFlow<()>> + 'a;

/// Returns true if there is no bit set.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    let (chunks, rest) = bytes.as_chunks::<64>();
    let any = |chunk: &[u8; 64]| chunk.iter().fold(0, |any, byte| any | byte) != 0;
    !chunks.iter().any(any) && rest.iter().all(|&byte| byte == 0)
}

/// A frame in the bytes of its batch.
pub(crate) struct Placed<'a> {
    /// Distance from the start of the batch.
    pub(crate) at: usize,
    pub(crate) header: FrameHeader,
    pub(crate) head: &'a [u8],
    pub(crate) body: &'a [u8],
}

impl<'a> Placed<'a> {
    /// Returns the frame at an offset in a batch, if its lengths fit. Nothing is verified.
    pub(crate) fn new(bytes: &'a [u8], at: usize) -> Option<Placed<'a>> {
        let rest = bytes.get(at..)?;
        let header = FrameHeader::decode(rest)?;
        let head = rest.get(FRAME_HEADER_BYTES..header.headed_len())?;
        let body = rest.get(header.headed_len()..header.len())?;
        Some(Placed { at, header, head, body })
    }

    /// Returns the frame as a scan reports it.
    pub(crate) fn without_body(&self) -> Frame<'a> {
        self.header.frame(self.head, &[])
    }

    /// Returns true if this is the seal behind which nothing follows in its segment.
    pub(crate) fn ends_segment(&self) -> bool {
        let reason = self.head.first();
        self.header.kind == crate::kind::SEAL && reason == Some(&(SealReason::Roll as u8))
    }

    /// Returns its contribution to a segment's totals.
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            frames: 1,
            frames_bytes: self.header.padded_len() as u64,
            bodies_bytes: u64::from(self.header.body_len),
            last_term: self.header.term,
        }
    }

    pub(crate) fn body_is_intact(&self) -> bool {
        crate::checksum::crc32c(self.body) == self.header.body_crc
    }
}

/// The frames of a batch whose header was verified; ends early where the lengths do not add up.
pub(crate) fn frames<'a>(
    bytes: &'a [u8],
    header: &BatchHeader,
) -> impl Iterator<Item = Placed<'a>> + use<'a> {
    let mut at = BATCH_HEADER_BYTES;
    (0..header.frames)
        .map_while(move |_| Placed::new(bytes, at).inspect(|it| at += it.header.padded_len()))
}

/// The result of verifying the frames of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All heads are intact; some bodies may not be.
    Intact { chain: u32, rotten_bodies: bool },
    /// A head is corrupt. `at` is its offset in the batch.
    Bad { at: usize, what: &'static str },
}

/// Verifies all frames of a batch.
pub(crate) fn verify(bytes: &[u8], header: &BatchHeader, prev: u32) -> Verdict {
    if header.prev != prev {
        return Verdict::Bad { at: 0, what: "batch out of order" };
    }
    let (mut chain, mut rotten_bodies, mut seen, mut behind) = (header.crc, false, 0, 0);
    for placed in frames(bytes, header) {
        let intact = bytes.get(placed.at..);
        if !intact.is_some_and(|bytes| chain::head_is_intact(bytes, &placed.header)) {
            return Verdict::Bad { at: placed.at, what: "frame checksum mismatch" };
        }
        if placed.header.prev != chain {
            return Verdict::Bad { at: placed.at, what: "frame out of order" };
        }
        chain = placed.header.header_crc;
        rotten_bodies |= !placed.body_is_intact();
        behind = placed.at + placed.header.padded_len();
        seen += 1;
    }
    if seen == header.frames {
        return Verdict::Intact { chain, rotten_bodies };
    }
    Verdict::Bad { at: behind, what: "batch with fewer frames than its header declares" }
}

/// A callback that receives a batch's offset, bytes and header.
type SeeBatch<'a> = dyn FnMut(u64, &[u8], &BatchHeader) -> ControlFlow<()> + 'a;

/// Passes each batch that ends at or before `to` to `see`, until `see` breaks or a seal ends the
/// segment. Everything except the bodies is verified.
pub(crate) fn each_batch(
    segment: &Segment,
    to: u64,
    see: &mut SeeBatch<'_>,
) -> Result<(), ScanError> {
    let file = || segment.name.to_string();
    let failed = |offset| move |source| ScanError::Io { file: file(), offset, source };
    let bad = |offset| Err(ScanError::Rotten { file: file(), offset });
    let (mut at, mut chain) = (FIRST_BATCH_AT, segment.seed);
    let mut window = Window::open(segment).map_err(failed(at))?;
    while at < to {
        let Found::Batch(header) = window.batch(at).map_err(failed(at))? else {
            return bad(at);
        };
        let bytes = window.bytes(at, header.len as usize).map_err(failed(at))?;
        match verify(bytes, &header, chain) {
            Verdict::Intact { chain: behind, .. } => chain = behind,
            Verdict::Bad { at: inside, .. } => return bad(at + inside as u64),
        }
        if see(at, bytes, &header).is_break()
            || frames(bytes, &header).any(|placed| placed.ends_segment())
        {
            break;
        }
        at += u64::from(header.len);
    }
    Ok(())
}

/// Appends the body of the frame of `lane` with `seq` to `into`. The search starts with one
/// read of `near`, which usually includes the body.
///
/// A damaged place on the way does not hide what stands behind it: the search goes on at the next
/// batch, and only if it finds nothing there, it was the damaged place that was looked for.
pub(crate) fn read_body(
    segment: &Segment,
    file: &dyn File,
    near: Range<u64>,
    lane: LaneId,
    seq: Seq,
    into: &mut Vec<u8>,
) -> Result<(), ReadError> {
    let mut walk = BodyWalk { segment, file, window: Vec::new(), held: 0..0 };
    let estimate = usize::try_from(near.end - near.start).unwrap_or(usize::MAX);
    walk.fill(near.start, estimate.saturating_add(SLACK_BYTES).min(READ_BYTES))?;
    let mut at = near.start;
    let (mut damaged, mut lost) = (None, false);
    while at < near.start + u64::from(INDEX_STRETCH_BYTES) {
        match walk.step(at, lost)? {
            Step::Skip { to } => (at, lost) = (to, false),
            Step::End => break,
            Step::Damaged => {
                damaged.get_or_insert(at);
                lost = true;
                at = (at + 1).next_multiple_of(SECTOR_BYTES as u64);
            }
            Step::Frame(header) if header.lane == lane && header.seq >= seq => {
                // Stop at a higher seq, because a write may be in progress after it.
                if header.seq == seq {
                    return walk.copy_body(at, &header, into);
                }
                break;
            }
            Step::Frame(header) => at += header.padded_len() as u64,
        }
    }
    Err(damaged.map_or(ReadError::NotFound, |at| rotten(segment, at)))
}

/// Reports a lane's frames in a range of seqs, starting at `from` and skipping damaged ranges.
pub(crate) fn heads(
    segment: &Segment,
    file: &dyn File,
    from: u64,
    (lane, first, last): (LaneId, Seq, Seq),
    visit: &mut dyn FnMut(Frame<'_>),
) -> Result<(), ReadError> {
    let end = file.len().map_err(|source| unreadable(segment, from, source))?;
    let mut walk = BodyWalk { segment, file, window: Vec::new(), held: 0..0 };
    let (mut at, mut lost) = (from, false);
    while at < end {
        match walk.step(at, lost)? {
            Step::Skip { to } => (at, lost) = (to, false),
            Step::End => break,
            Step::Damaged => {
                lost = true;
                at = (at + 1).next_multiple_of(SECTOR_BYTES as u64);
            }
            Step::Frame(header) => {
                if header.lane == lane && header.seq > last {
                    break;
                }
                if header.lane == lane && header.seq >= first {
                    let headed = walk.bytes(at, header.headed_len())?;
                    let head = headed.get(FRAME_HEADER_BYTES..header.headed_len());
                    visit(header.frame(head.unwrap_or_default(), &[]));
                }
                // A write may be in progress after the last frame.
                if header.lane == lane && header.seq == last {
                    break;
                }
                at += header.padded_len() as u64;
            }
        }
    }
    Ok(())
}

/// An item that is encountered while searching for a body.
enum Step {
    /// Data to skip.
    Skip {
        to: u64,
    },
    /// The end of the log.
    End,
    Damaged,
    /// A caller's frame with an intact head.
    Frame(FrameHeader),
}

struct BodyWalk<'s> {
    segment: &'s Segment,
    file: &'s dyn File,
    window: Vec<u8>,
    held: Range<u64>,
}

impl BodyWalk<'_> {
    /// Examines one offset. If `lost` is set, the search can resume only at a batch.
    fn step(&mut self, at: u64, lost: bool) -> Result<Step, ReadError> {
        let starts_sector = at.is_multiple_of(SECTOR_BYTES as u64);
        let seed = self.segment.seed;
        let sealed_at = self.segment.sealed_at().unwrap_or(0);
        let rest = self.bytes(at, FRAME_HEADER_BYTES)?;
        // A full segment neither ends nor has a sector of zeros before its last seal.
        let is_cut = at + (rest.len() as u64) < sealed_at && rest.len() < FRAME_HEADER_BYTES;
        if is_cut || starts_sector && at < sealed_at && is_zero(rest) {
            return Ok(Step::Damaged);
        }
        if starts_sector && BatchHeader::is_at(rest) {
            let rest = self.bytes(at, BATCH_HEADER_BYTES)?;
            let intact = BatchHeader::decode(rest, seed).is_some();
            let to = at + BATCH_HEADER_BYTES as u64;
            return Ok(if intact { Step::Skip { to } } else { Step::Damaged });
        }
        if lost {
            return Ok(Step::Damaged);
        }
        if rest.first_chunk::<8>().is_none_or(|start| *start == [0; 8]) {
            // Padding: the next batch begins on the next sector, if there is one.
            let to = at.next_multiple_of(SECTOR_BYTES as u64);
            return Ok(if starts_sector { Step::End } else { Step::Skip { to } });
        }
        let Some(header) = FrameHeader::decode(rest) else { return Ok(Step::Damaged) };
        if header.head_len as usize > HEAD_BYTES_MAX || header.body_len as usize > BODY_BYTES_MAX {
            return Ok(Step::Damaged);
        }
        let headed = self.bytes(at, header.headed_len())?;
        Ok(match chain::head_is_intact(headed, &header) {
            false => Step::Damaged,
            true if crate::kind::is_callers(header.kind) => Step::Frame(header),
            true => Step::Skip { to: at + header.padded_len() as u64 },
        })
    }

    /// At least `len` bytes at `at`, as far as the file has them.
    fn bytes(&mut self, at: u64, len: usize) -> Result<&[u8], ReadError> {
        if at < self.held.start || at + len as u64 > self.held.end {
            self.fill(at, len.max(READ_BYTES))?;
        }
        Ok(self.held_from(at))
    }

    fn held_from(&self, at: u64) -> &[u8] {
        let from = usize::try_from(at - self.held.start).unwrap_or(usize::MAX);
        self.window.get(from..).unwrap_or(&[])
    }

    /// Replaces the window with up to `len` bytes at `at`.
    fn fill(&mut self, at: u64, len: usize) -> Result<(), ReadError> {
        self.window.resize(len, 0);
        let read = read_full(self.file, &mut self.window, at);
        let read = read.map_err(|source| unreadable(self.segment, at, source))?;
        self.window.truncate(read);
        self.held = at..at + read as u64;
        Ok(())
    }

    /// Appends the body of the frame at `at`, whose head is in the window.
    fn copy_body(
        &self,
        at: u64,
        header: &FrameHeader,
        into: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        let (before, body_len) = (into.len(), header.body_len as usize);
        let body_at = at + header.headed_len() as u64;
        let held = self.held_from(body_at);
        let held = held.get(..body_len).unwrap_or(held);
        into.reserve(body_len);
        into.extend_from_slice(held);
        into.resize(before + body_len, 0);
        let body = into.get_mut(before..).unwrap_or_default();
        let rest = body.get_mut(held.len()..).unwrap_or_default();
        let outcome = match read_full(self.file, rest, body_at + held.len() as u64) {
            Ok(read) if held.len() + read < body_len => Err(rotten(self.segment, at)),
            Ok(_) if crate::checksum::crc32c(body) == header.body_crc => Ok(()),
            Ok(_) => Err(rotten(self.segment, at)),
            Err(source) => Err(unreadable(self.segment, at, source)),
        };
        if outcome.is_err() {
            into.truncate(before);
        }
        outcome
    }
}

fn rotten(segment: &Segment, offset: u64) -> ReadError {
    ReadError::Rotten { file: segment.name.to_string(), offset }
}

pub(crate) fn unreadable(segment: &Segment, offset: u64, source: io::Error) -> ReadError {
    ReadError::Io { file: segment.name.to_string(), offset, source }
}
