//! Finds the segment and the offset of a frame, and reads frames.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{Directory, Indexed};
use crate::batch::Batch;
use crate::error::ReadError;
use crate::frame::{Frame, LaneId, Seq, origin};
use crate::wal::index::{Counts, SegmentIndex};
use crate::wal::reader;
use crate::wal::segment::{self, Segment};

/// The indexes of all segments.
#[derive(Default)]
pub(super) struct Known {
    /// The segments, by ID.
    pub(super) segments: Vec<Indexed>,
    /// For each lane, the first seq and the ID of each segment that has frames of it.
    pub(super) lanes: BTreeMap<LaneId, Vec<(Seq, u64)>>,
    pub(super) origins: Vec<(LaneId, Seq)>,
}

impl Directory {
    /// Indexes frames of a segment, given in append order. Before a segment's first frames, the
    /// previous segment must be completely indexed.
    pub(crate) fn note(
        &self,
        segment: &Segment,
        frames: impl Iterator<Item = (LaneId, Seq, u64)>,
        counts: Counts,
    ) {
        let mut known = self.known.write();
        let Known { segments, lanes, .. } = &mut *known;
        let Some(at) = segments.iter().rposition(|it| it.segment.id == segment.id) else { return };
        let before = at.checked_sub(1).and_then(|before| segments.get_mut(before));
        if let Some(before) = before.filter(|before| !before.complete) {
            before.complete = true;
            before.segment.release();
        }
        let Some(indexed) = segments.get_mut(at) else { return };
        let index = Arc::make_mut(&mut indexed.index);
        index.counts.add(counts);
        for (lane, seq, at) in frames {
            if index.note(lane, seq, at) {
                lanes.entry(lane).or_default().push((seq, segment.id));
            }
        }
    }

    /// Adds the index of a full segment without scanning it. Segments must be added in ID order.
    pub(crate) fn add_index(&self, segment: &Segment, index: SegmentIndex) {
        let mut known = self.known.write();
        for (lane, first, _) in index.spans() {
            known.lanes.entry(lane).or_default().push((first, segment.id));
        }
        if let Some(indexed) = known.get_mut(segment.id) {
            indexed.index = Arc::new(index);
            (indexed.complete, indexed.summed_up) = (true, true);
        }
    }

    /// Indexes all frames of the batch at offset `at`.
    pub(crate) fn note_batch(&self, segment: &Segment, batch: &Batch, at: u64) {
        let frames = batch.lanes().flat_map(|lane| {
            let place = move |&(seq, offset): &(Seq, crate::frame::Offset)| {
                (lane, seq, at + u64::from(offset.0))
            };
            batch.entries(lane).iter().map(place)
        });
        let lasts = batch.lanes().filter_map(|lane| batch.entries(lane).last());
        let counts = Counts {
            frames: batch.len() as u64,
            frames_bytes: batch.frames_len_bytes() as u64,
            bodies_bytes: batch.bodies_len_bytes() as u64,
            last_term: lasts.map(|&(_, at)| batch.frame(at).term).max().unwrap_or(0),
        };
        self.note(segment, frames, counts);
    }

    /// Returns the segment that may hold a frame, and [where to search](SegmentIndex::find).
    pub(crate) fn find(&self, lane: LaneId, seq: Seq) -> Option<(Arc<Segment>, Range<u64>)> {
        let known = self.known.read();
        let firsts = known.lanes.get(&lane)?;
        let above = firsts.partition_point(|&(first, _)| first <= seq);
        let &(_, id) = firsts.get(above.checked_sub(1)?)?;
        let indexed = known.segments.get(known.place(id)?)?;
        let near = indexed.index.find(lane, seq)?;
        Some((Arc::clone(&indexed.segment), near))
    }

    /// Reads the body of a frame. A segment that is removed concurrently has already been
    /// rewritten.
    pub(crate) fn read(&self, lane: LaneId, seq: Seq, into: &mut Vec<u8>) -> Result<(), ReadError> {
        loop {
            let (segment, near) = self.find(lane, seq).ok_or(ReadError::NotFound)?;
            match self.handles.file(&segment) {
                Ok(file) => return reader::read_body(&segment, &*file, near, lane, seq, into),
                Err(_) if !self.has(&segment) => {}
                Err(error) => return Err(reader::unreadable(&segment, near.start, error)),
            }
        }
    }

    /// Reports a lane's frames in a range of seqs, segment by segment. A segment that is removed
    /// concurrently has already been rewritten, so the lookup is repeated.
    pub(crate) fn heads(
        &self,
        lane: LaneId,
        (first, last): (Seq, Seq),
        visit: &mut dyn FnMut(Frame<'_>),
    ) -> Result<(), ReadError> {
        let mut next = first;
        while let Some((segment, from, end)) = self.next_with(lane, next).filter(|_| next <= last) {
            match self.handles.file(&segment) {
                Ok(file) => {
                    let upper = last.min(end);
                    reader::heads(&segment, &*file, from, (lane, next, upper), visit)?;
                    next = Seq(end.0.saturating_add(1));
                }
                Err(_) if !self.has(&segment) => {}
                Err(error) => return Err(reader::unreadable(&segment, from, error)),
            }
        }
        Ok(())
    }

    /// Returns the first segment with a frame of the lane at or above a seq, the offset at which to
    /// start searching, and its last seq.
    fn next_with(&self, lane: LaneId, seq: Seq) -> Option<(Arc<Segment>, u64, Seq)> {
        let known = self.known.read();
        let with = |indexed: &Indexed| {
            let (_, _, last) = indexed.index.spans().find(|(of, _, _)| *of == lane)?;
            let from = indexed.index.find(lane, seq).map_or(segment::FIRST_BATCH_AT, |it| it.start);
            (last >= seq).then(|| (Arc::clone(&indexed.segment), from, last))
        };
        known.segments.iter().find_map(with)
    }

    pub(super) fn has(&self, segment: &Arc<Segment>) -> bool {
        self.known.read().segments.iter().any(|indexed| Arc::ptr_eq(&indexed.segment, segment))
    }
}

impl Known {
    /// Returns the position of a segment in the manifest.
    pub(super) fn place(&self, id: u64) -> Option<usize> {
        self.segments.binary_search_by_key(&id, |known| known.segment.id).ok()
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Indexed> {
        self.place(id).and_then(|at| self.segments.get_mut(at))
    }

    pub(super) fn swap(&mut self, is_part: &dyn Fn(u64) -> bool, by: Option<Indexed>) {
        self.segments.retain(|known| !is_part(known.segment.id));
        for firsts in self.lanes.values_mut() {
            firsts.retain(|&(_, id)| !is_part(id));
        }
        let Some(by) = by else { return };
        for (lane, first, _) in by.index.spans() {
            if let Some(firsts) = self.lanes.get_mut(&lane) {
                let at = firsts.partition_point(|&(other, _)| other < first);
                firsts.insert(at, (first, by.segment.id));
            }
        }
        let at = self.segments.partition_point(|known| known.segment.id < by.segment.id);
        self.segments.insert(at, by);
    }

    pub(super) fn is_below(&self, index: &SegmentIndex) -> bool {
        index.spans().all(|(lane, _, last)| last < origin(&self.origins, lane))
    }
}
