//! Presents a directory under check as a read-only store, so that the caller can rebuild its state
//! with its normal recovery code.
//!
//! The store contains everything that [`Check::run`] found, including frames after a corrupt range.
//! Corrupt data is omitted from scans, and reads report it as corrupt or not found.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::batch::{Batch, OpenBatch};
use crate::disk::File;
use crate::error::{AppendError, CloseError, KeepError, ReadError, ScanError, StartError};
use crate::frame::{Frame, LaneId, Offset, Seq};
use crate::store::{Listener, Living, Purpose, Reclaimed, Store, Ticket, Urgency, Usage};
use crate::wal::check::{Check, CheckError, Seen};
use crate::wal::index::SegmentIndex;
use crate::wal::reader;
use crate::wal::segment::{FIRST_BATCH_AT, Segment, SegmentHeader};
use crate::wal::walk::Walk;

impl Check {
    /// Returns the segment that may hold a frame, and the range that probably has it.
    fn find(&self, lane: LaneId, seq: Seq) -> Option<(usize, Range<u64>)> {
        let found = self.indexes.iter().enumerate().rev().find_map(|(at, index)| {
            let is_here = index.spans().any(|(of, first, _)| of == lane && first <= seq);
            is_here.then_some((at, index))
        });
        let (at, index) = found?;
        Some((at, index.find(lane, seq)?))
    }

    /// A segment of the list, if its frames can be read.
    fn segment(&self, at: usize) -> Option<(Segment, &Arc<dyn File>)> {
        let listed = self.layout.segments.get(at)?;
        let (id, generation) = (listed.entry.id, listed.entry.generation);
        let header = SegmentHeader { id, generation, salt: 0 };
        let name = listed.entry.name.as_str().into();
        let mut segment = Segment::new(&self.disk, &header, name);
        // The header may be corrupt, so use the seed that the check found.
        segment.seed = listed.seed?;
        Some((segment, listed.file.as_ref()?))
    }
}

impl Store for Check {
    fn append(
        &self,
        _: Urgency,
        _: Purpose,
        _: &mut dyn FnMut(&mut OpenBatch),
    ) -> Result<Ticket, AppendError> {
        Err(AppendError::NotStarted)
    }

    fn committed(&self) -> Ticket {
        Ticket::default()
    }

    fn in_flight_bytes(&self) -> usize {
        0
    }

    fn cached(&self, _: LaneId, _: Seq) -> Option<(Arc<Batch>, Offset)> {
        None
    }

    fn read(&self, lane: LaneId, seq: Seq, into: &mut Vec<u8>) -> Result<(), ReadError> {
        let (at, near) = self.find(lane, seq).ok_or(ReadError::NotFound)?;
        let (segment, file) = self.segment(at).ok_or(ReadError::NotFound)?;
        reader::read_body(&segment, &**file, near, lane, seq, into)
    }

    fn heads(
        &self,
        lane: LaneId,
        (first, last): (Seq, Seq),
        visit: &mut dyn FnMut(Frame<'_>),
    ) -> Result<(), ReadError> {
        for (at, index) in self.indexes.iter().enumerate() {
            let mut spans = index.spans();
            let is_here = spans.any(|(of, low, high)| of == lane && low <= last && first <= high);
            let Some((segment, file)) = self.segment(at).filter(|_| is_here) else { continue };
            let from = index.find(lane, first).map_or(FIRST_BATCH_AT, |it| it.start);
            reader::heads(&segment, &**file, from, (lane, first, last), visit)?;
        }
        Ok(())
    }

    fn scan(&self, visit: &mut dyn FnMut(Frame<'_>) -> ControlFlow<()>) -> Result<(), ScanError> {
        let is_below = |lane, seq| seq < self.layout.manifest.origin(lane);
        let mut show = |seen: &Seen<'_>| {
            let Frame { kind, lane, seq, .. } = seen.frame;
            if !crate::kind::is_callers(kind) || is_below(lane, seq) {
                return ControlFlow::Continue(());
            }
            visit(seen.frame)
        };
        let is_needed =
            |index: &SegmentIndex| index.spans().any(|(lane, _, last)| !is_below(lane, last));
        let first = self.indexes.iter().position(is_needed).unwrap_or(self.indexes.len());
        let walked = Walk::new(&self.layout, &mut show).run_from(first);
        walked.map(|_| ()).map_err(|error| {
            let (file, source) = match error {
                CheckError::Io { file, source, .. } => (file, source),
                other => (String::new(), io::Error::other(other.to_string())),
            };
            ScanError::Io { file, offset: 0, source }
        })
    }

    fn start(&self, _: Arc<dyn Listener>) -> Result<(), StartError> {
        Err(StartError::Started)
    }

    fn close(&self) -> Result<(), CloseError> {
        Ok(())
    }

    fn origins(&self) -> Vec<(LaneId, Seq)> {
        self.layout.manifest.origins.clone()
    }

    fn raise_origins(&self, _: &[(LaneId, Seq)]) -> Result<(), KeepError> {
        Err(KeepError::Closed)
    }

    fn reclaim(&self, _: &mut Living<'_>) -> Result<Reclaimed, KeepError> {
        Err(KeepError::Closed)
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}
