//! The scan of all batches for an offline check. It continues past corrupt ranges.
//!
//! Invariant: every frame passed to the witness has an intact head and is chained to its segment's
//! salt, either from its own batch header or to the header of the next batch.

use crate::frame::{LaneId, Seq};
use crate::kind;
use crate::limits::{BATCH_HEADER_BYTES, SECTOR_BYTES};
use crate::store::Damage;
use crate::wal::TornTail;
use crate::wal::chain::{self, BatchHeader};
use crate::wal::check::{
    CheckError, Checked, Gap, Layout, Listed, Outcome, Seen, SegmentSeen, Span, Witness, fault,
    place,
};
use crate::wal::cursor::{SegmentCursor, durable_mark, last_byte, next_header, reading};
use crate::wal::index::SegmentIndex;
use crate::wal::reader::{self, Placed, Verdict, Window, is_zero};
use crate::wal::salvage;
use crate::wal::segment::{FIRST_BATCH_AT, Mark};

/// A walk in progress.
pub(crate) struct Walk<'a> {
    layout: &'a Layout,
    witness: &'a mut dyn Witness,
    /// The furthest durable mark seen; complete once `looked_ahead`.
    durable: Mark,
    looked_ahead: bool,
    checked: Checked,
    indexes: Vec<SegmentIndex>,
    /// The last seq of every lane so far.
    lasts: Vec<(LaneId, Seq)>,
    /// Faults with loss.
    lossy: Vec<usize>,
    /// Gaps that wait for the next frame of their lane.
    open: Vec<(usize, LaneId)>,
}

/// How a segment, or a part of it, ended.
enum Flow {
    /// There is more.
    On,
    /// There is nothing more in this segment.
    Next,
    /// The log ends here.
    End(u64),
    /// The witness stopped the check.
    Stopped,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(layout: &'a Layout, witness: &'a mut dyn Witness) -> Walk<'a> {
        let checked = Checked {
            faults: layout.faults.clone(),
            origins: layout.manifest.origins.clone(),
            ..Checked::default()
        };
        Walk {
            layout,
            witness,
            durable: layout.checkpoint.durable,
            looked_ahead: false,
            checked,
            indexes: Vec::new(),
            lasts: Vec::new(),
            lossy: Vec::new(),
            open: Vec::new(),
        }
    }

    /// Walks from the segment at this index in the manifest.
    pub(crate) fn run_from(
        mut self,
        first: usize,
    ) -> Result<(Checked, Vec<SegmentIndex>), CheckError> {
        let segments = self.layout.segments.get(first..).unwrap_or_default();
        let mut end: Option<Mark> = None;
        for listed in segments {
            self.checked.segments.push(SegmentSeen {
                file: listed.entry.name.clone(),
                id: listed.entry.id,
                generation: listed.entry.generation,
                file_bytes: listed.file_bytes,
                ..SegmentSeen::default()
            });
            self.indexes.push(SegmentIndex::default());
            if end.is_some() {
                continue;
            }
            match self.segment(listed)? {
                Flow::On | Flow::Next => {}
                Flow::End(offset) => end = Some(Mark { segment: listed.entry.id, offset }),
                Flow::Stopped => {
                    self.checked.stopped = true;
                    return Ok((self.checked, self.indexes));
                }
            }
        }
        let closed_at = self.layout.checkpoint.durable;
        self.checked.clean = self.layout.checkpoint.closed && end == Some(closed_at);
        if let Some(end) = end.filter(|_| !self.checked.clean) {
            self.checked.torn = self.torn(end)?;
        }
        Ok((self.checked, self.indexes))
    }

    fn segment(&mut self, listed: &Listed) -> Result<Flow, CheckError> {
        if let Some(fault) = listed.fault
            && (self.is_durable(listed, FIRST_BATCH_AT)? || !looks_unused(listed)?)
        {
            if let Some(fault) = self.checked.faults.get_mut(fault) {
                fault.at.bytes = listed.file_bytes;
            }
            self.lose(fault);
        }
        let (Some(file), Some(seed)) = (&listed.file, listed.seed) else { return Ok(Flow::On) };
        let window = Window::over(file.clone(), seed).map_err(reading(listed))?;
        let chain = Some(seed);
        let mut cursor =
            SegmentCursor { listed, window, at: FIRST_BATCH_AT, chain, is_full: false };
        self.witness.progress(FIRST_BATCH_AT);
        while !cursor.is_full {
            let before = cursor.at;
            match self.step(&mut cursor)? {
                Flow::On => self.witness.progress(cursor.at - before),
                Flow::Next => break,
                other => return Ok(other),
            }
        }
        self.witness.progress(listed.file_bytes.saturating_sub(cursor.at));
        if let Some(seen) = self.checked.segments.last_mut() {
            seen.is_full = cursor.is_full;
        }
        Ok(Flow::On)
    }

    /// Handles one batch, or one offset where a batch is missing.
    fn step(&mut self, cursor: &mut SegmentCursor<'_>) -> Result<Flow, CheckError> {
        let at = cursor.at;
        let header = match cursor.header(at)? {
            Ok(header) => header,
            Err(why) if self.is_durable(cursor.listed, at)? => return self.hole(cursor, why),
            Err(_) => return Ok(Flow::End(at)),
        };
        let bytes = cursor.bytes(at, header.len as usize)?;
        let is_short = bytes.len() < header.len as usize;
        let verdict = reader::verify(bytes, &header, header.prev);
        let is_in_order = cursor.chain.is_none_or(|chain| chain == header.prev);
        let is_intact = matches!(verdict, Verdict::Intact { rotten_bodies: false, .. });
        let is_good = !is_short && is_in_order && is_intact;
        if !is_good && !self.is_durable(cursor.listed, at)? {
            return Ok(Flow::End(at));
        }
        if !is_in_order {
            let at = place(cursor.name(), at, BATCH_HEADER_BYTES as u64, Damage::Batch);
            self.checked.faults.push(fault(at, "batch out of order", cursor.refused()));
            self.lose(self.checked.faults.len() - 1);
        }
        self.durable = self.durable.max(header.durable);
        match verdict {
            Verdict::Intact { chain, .. } if !is_short => {
                cursor.chain = Some(chain);
                self.show(cursor, &header)
            }
            Verdict::Bad { what, .. } => self.damaged(cursor, &header, what),
            Verdict::Intact { .. } => self.damaged(cursor, &header, "truncated file"),
        }
    }

    /// Handles a batch that has an intact header but a corrupt head or missing frames.
    fn damaged(
        &mut self,
        cursor: &mut SegmentCursor<'_>,
        header: &BatchHeader,
        why: &'static str,
    ) -> Result<Flow, CheckError> {
        let (at, len) = (cursor.at, header.len as usize);
        let after = cursor.header(at + u64::from(header.len))?.ok().map(|next| next.prev);
        let bytes = cursor.bytes(at, len)?;
        let (good, bad_at) = good_front(bytes, header);
        let resumed = after.and_then(|proof| {
            let from = salvage::resume(bytes, bad_at, proof)?;
            Some((from, count(bytes, from)))
        });
        let to = resumed.map_or(len, |(from, _)| from);
        let found = u64::from(good) + resumed.map_or(0, |(_, count)| u64::from(count));
        cursor.chain = resumed.and(after);
        let flow = self.show_part(cursor, (BATCH_HEADER_BYTES, good), len)?;
        if !matches!(flow, Flow::On) {
            return Ok(flow);
        }
        let place = place(cursor.name(), at + bad_at as u64, (to - bad_at) as u64, Damage::Head);
        let mut fault = fault(place, why, cursor.refused());
        fault.frames = Some(u64::from(header.frames).saturating_sub(found));
        self.checked.faults.push(fault);
        self.lose(self.checked.faults.len() - 1);
        let flow = resumed.map_or(Ok(Flow::On), |part| self.show_part(cursor, part, len))?;
        cursor.at = at + u64::from(header.len);
        self.used(cursor.at.min(cursor.window.file_len));
        Ok(flow)
    }

    /// Handles a missing batch, and continues at the next intact header.
    fn hole(
        &mut self,
        cursor: &mut SegmentCursor<'_>,
        why: &'static str,
    ) -> Result<Flow, CheckError> {
        let at = cursor.at;
        let next = next_header(&mut cursor.window, at).map_err(reading(cursor.listed))?;
        let to = match &next {
            Some((to, _)) => *to,
            None => last_byte(&mut cursor.window, at).map_err(reading(cursor.listed))?,
        };
        let len = usize::try_from(to - at).unwrap_or(usize::MAX);
        let mut resumed = None;
        if let Some((_, header)) = &next {
            let bytes = cursor.bytes(at, len)?;
            resumed = salvage::resume(bytes, BATCH_HEADER_BYTES, header.prev)
                .map(|from| (from, count(bytes, from)));
        }
        let bad = resumed.map_or(to - at, |(from, _)| from as u64);
        let place = place(cursor.name(), at, bad, Damage::Batch);
        self.checked.faults.push(fault(place, why, cursor.refused()));
        self.lose(self.checked.faults.len() - 1);
        cursor.chain = next.as_ref().map(|(_, header)| header.prev);
        let flow = resumed.map_or(Ok(Flow::On), |part| self.show_part(cursor, part, len))?;
        let flow = if next.is_some() || matches!(flow, Flow::Stopped) { flow } else { Flow::Next };
        cursor.at = to;
        self.used(to);
        Ok(flow)
    }

    /// Reports all frames of a batch and advances past it.
    fn show(
        &mut self,
        cursor: &mut SegmentCursor<'_>,
        header: &BatchHeader,
    ) -> Result<Flow, CheckError> {
        let frames = (BATCH_HEADER_BYTES, header.frames);
        let flow = self.show_part(cursor, frames, header.len as usize)?;
        if matches!(flow, Flow::On) {
            cursor.at += u64::from(header.len);
            self.used(cursor.at);
        }
        Ok(flow)
    }

    /// Reports a number of frames from an offset in the current batch.
    fn show_part(
        &mut self,
        cursor: &mut SegmentCursor<'_>,
        (from, frames): (usize, u32),
        len: usize,
    ) -> Result<Flow, CheckError> {
        let (at, name) = (cursor.at, cursor.listed.entry.name.as_str());
        let bytes = cursor.window.bytes(at, len).map_err(reading(cursor.listed))?;
        let mut inside = from;
        for _ in 0..frames {
            let Some(placed) = Placed::new(bytes, inside) else { break };
            inside += placed.header.padded_len();
            cursor.is_full |= placed.ends_segment();
            let seen = Seen {
                file: name,
                offset: at + placed.at as u64,
                frame: placed.header.frame(placed.head, placed.body),
                body_is_intact: placed.body_is_intact(),
                header: placed.header,
            };
            self.note(&seen, &placed, cursor.listed.is_passed);
            if self.witness.frame(&seen).is_break() {
                return Ok(Flow::Stopped);
            }
        }
        Ok(Flow::On)
    }

    fn note(&mut self, seen: &Seen<'_>, placed: &Placed<'_>, is_passed: bool) {
        let (lane, seq) = (seen.frame.lane, seen.frame.seq);
        if !kind::is_callers(seen.frame.kind) {
            return;
        }
        self.close_gaps(lane, seq);
        match self.lasts.iter_mut().find(|(known, _)| *known == lane) {
            Some((_, last)) => *last = seq,
            None => self.begin_lane(lane, seq),
        }
        if let Some(segment) = self.checked.segments.last_mut() {
            segment.note(lane, seq);
        }
        if let Some(index) = self.indexes.last_mut() {
            index.note(lane, seq, seen.offset);
        }
        if !seen.body_is_intact {
            let body_at = seen.offset + placed.header.headed_len() as u64;
            let bytes = u64::from(seen.frame.body_len);
            let at = place(seen.file, body_at, bytes, Damage::Body { lane, seq });
            let outcome = if is_passed { Outcome::Unseen } else { Outcome::Reported };
            let mut fault = fault(at, "body checksum mismatch", outcome);
            fault.frames = Some(0);
            self.checked.faults.push(fault);
        }
    }

    /// Records a gap between the previous frames and the next ones.
    fn lose(&mut self, fault: usize) {
        let Some(lost) = self.checked.faults.get_mut(fault) else { return };
        self.lossy.push(fault);
        for &(lane, above) in &self.lasts {
            lost.gaps.push(Gap { lane, above, below: None });
            self.open.push((fault, lane));
        }
    }

    fn close_gaps(&mut self, lane: LaneId, seq: Seq) {
        let faults = &mut self.checked.faults;
        self.open.retain(|&(fault, waits)| {
            if waits != lane {
                return true;
            }
            let gaps = faults.get_mut(fault).map(|fault| fault.gaps.iter_mut());
            if let Some(gap) = gaps.and_then(|mut gaps| gaps.find(|gap| gap.lane == lane)) {
                gap.below = Some(seq);
            }
            false
        });
    }

    /// Handles the first frame of a lane, whose start may be missing too.
    fn begin_lane(&mut self, lane: LaneId, seq: Seq) {
        self.lasts.push((lane, seq));
        for &fault in &self.lossy {
            if let Some(fault) = self.checked.faults.get_mut(fault) {
                fault.gaps.push(Gap { lane, above: Seq(0), below: Some(seq) });
            }
        }
    }

    fn used(&mut self, to: u64) {
        if let Some(segment) = self.checked.segments.last_mut() {
            segment.used_bytes = to;
        }
    }

    /// Returns true if what should stand at `at` is known to have been durable.
    fn is_durable(&mut self, listed: &Listed, at: u64) -> Result<bool, CheckError> {
        if listed.is_passed {
            return Ok(true);
        }
        let place = Mark { segment: listed.entry.id, offset: at };
        if place >= self.durable && !self.looked_ahead {
            self.looked_ahead = true;
            self.look_ahead(place)?;
        }
        Ok(place < self.durable)
    }

    /// Collects the durable marks of all intact batch headers from `place` on.
    fn look_ahead(&mut self, place: Mark) -> Result<(), CheckError> {
        let segments = &self.layout.segments;
        for listed in segments.iter().filter(|listed| listed.entry.id >= place.segment) {
            let (Some(file), Some(seed)) = (&listed.file, listed.seed) else { continue };
            let here = listed.entry.id == place.segment;
            let from = if here { place.offset } else { FIRST_BATCH_AT };
            let window = Window::over(file.clone(), seed).map_err(reading(listed))?;
            self.durable = self.durable.max(durable_mark(window, from).map_err(reading(listed))?);
        }
        Ok(())
    }

    /// Examines the data after the end of the WAL.
    fn torn(&self, end: Mark) -> Result<Option<TornTail>, CheckError> {
        let segments = &self.layout.segments;
        for listed in segments.iter().filter(|listed| listed.entry.id >= end.segment) {
            let Some(file) = &listed.file else { continue };
            let here = listed.entry.id == end.segment;
            let from = if here { end.offset } else { FIRST_BATCH_AT };
            let mut window = Window::over(file.clone(), 0).map_err(reading(listed))?;
            let last = last_byte(&mut window, from).map_err(reading(listed))?;
            if last > from {
                let (file, bytes) = (listed.entry.name.clone(), last - from);
                return Ok(Some(TornTail { file, offset: from, bytes }));
            }
        }
        Ok(None)
    }
}

impl SegmentSeen {
    fn note(&mut self, lane: LaneId, seq: Seq) {
        match self.lanes.iter_mut().find(|span| span.lane == lane) {
            Some(span) => {
                span.last = seq;
                span.frames += 1;
            }
            None => self.lanes.push(Span { lane, first: seq, last: seq, frames: 1 }),
        }
    }
}

/// Returns true if a segment with a damaged header was made and never written to.
fn looks_unused(listed: &Listed) -> Result<bool, CheckError> {
    let Some(file) = &listed.file else { return Ok(false) };
    let mut window = Window::over(file.clone(), 0).map_err(reading(listed))?;
    let start = window.bytes(0, SECTOR_BYTES).map_err(reading(listed))?;
    if is_zero(start) {
        return Ok(false);
    }
    let last = last_byte(&mut window, FIRST_BATCH_AT).map_err(reading(listed))?;
    Ok(last == FIRST_BATCH_AT)
}

/// Returns the intact frames at the start of a batch, and their end offset.
fn good_front(bytes: &[u8], header: &BatchHeader) -> (u32, usize) {
    let (mut at, mut chain, mut good) = (BATCH_HEADER_BYTES, header.crc, 0);
    while good < header.frames {
        let Some(frame) = salvage::frame(bytes, at).filter(|frame| frame.prev == chain) else {
            break;
        };
        let rest = bytes.get(at..).unwrap_or_default();
        if !chain::head_is_intact(rest, &frame) {
            break;
        }
        (at, chain, good) = (at + frame.padded_len(), frame.header_crc, good + 1);
    }
    (good, at)
}

/// How many frames run from `from` to the end.
fn count(bytes: &[u8], mut from: usize) -> u32 {
    let mut count = 0;
    while !salvage::is_end(bytes, from)
        && let Some(frame) = salvage::frame(bytes, from)
    {
        count += 1;
        from += frame.padded_len();
    }
    count
}
