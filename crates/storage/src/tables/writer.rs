//! Commits batches to the active segment, on the WAL thread. Each batch is one transaction.

use std::sync::Arc;

use crate::batch::{Batch, OpenBatch};
use crate::checksum::crc32c;
use crate::error::Poison;
use crate::frame::FrameHeader;
use crate::limits::FRAME_HEADER_BYTES;
use crate::pipeline::Sink;
use crate::tables::block::{Packed, Packer};
use crate::tables::catalog::{Catalog, Segment};
use crate::tables::count;
use crate::tables::state::Entry;

pub(super) struct Writer {
    catalog: Arc<Catalog>,
    segment: u32,
    packer: Packer,
    /// The storage format that the state names.
    version: u32,
}

impl Writer {
    /// Marks the store as running, and creates its first segment if it has none.
    pub(super) fn begin(catalog: Arc<Catalog>) -> Result<Writer, Poison> {
        let active = catalog.segments.read().active().map(|segment| segment.entry);
        let (entry, version) = catalog.change(|state| {
            state.is_running = true;
            let entry = active.unwrap_or_else(|| Segment::new(state.allocate()).entry);
            if active.is_none() {
                state.segments.push(entry);
            }
            (entry, state.version)
        })?;
        // The previous owner may have stopped between listing the segment and creating it.
        catalog.link.create(entry.id)?;
        if active.is_none() {
            catalog.segments.write().all.push(Segment::new(entry.id));
        }
        let packer = Packer::new(entry.id, entry.rows);
        Ok(Writer { catalog, segment: entry.id, packer, version })
    }

    /// Returns the active segment and its encoded index, if the segment is full.
    fn full_segment(&self) -> Option<(Entry, Vec<u8>)> {
        let segments = self.catalog.segments.read();
        let active = segments.active()?;
        let is_full = active.index.total.bytes > self.catalog.segment_bytes(&segments);
        is_full.then(|| (active.entry, active.index.encode()))
    }

    /// Completes the active segment and starts the next one.
    fn roll(&mut self, entry: Entry, index: &[u8]) -> Result<(), Poison> {
        let full = self.catalog.commit_index(entry, index)?;
        let id = self.catalog.change(|state| {
            let next = Segment::new(state.allocate()).entry;
            state.segments.pop();
            state.segments.extend([full, next]);
            next.id
        })?;
        self.catalog.link.create(id)?;
        let mut segments = self.catalog.segments.write();
        if let Some(last) = segments.all.last_mut() {
            last.entry = full;
        }
        segments.all.push(Segment::new(id));
        (self.segment, self.packer) = (id, Packer::new(id, 0));
        Ok(())
    }

    fn pack(&mut self, batch: &OpenBatch) -> Packed {
        let mut rest = batch.encoded();
        while let Some(header) = FrameHeader::decode(rest) {
            let head = rest.get(FRAME_HEADER_BYTES..header.headed_len()).unwrap_or_default();
            let body = rest.get(header.headed_len()..header.len()).unwrap_or_default();
            self.packer.push(&header.frame(head, body), crc32c(body));
            rest = rest.get(header.padded_len()..).unwrap_or_default();
        }
        self.packer.take()
    }
}

impl Sink for Writer {
    fn write(&mut self, batch: &mut OpenBatch) -> Result<(), Poison> {
        let needed = batch.folder_version();
        if needed > self.version {
            self.catalog.change(|state| state.version = state.version.max(needed))?;
            self.version = needed;
        }
        if let Some((entry, index)) = self.full_segment() {
            self.roll(entry, &index)?;
        }
        let Packed { rows, stretches } = self.pack(batch);
        self.catalog.link.commit(self.segment, &rows)?;
        let mut segments = self.catalog.segments.write();
        segments.bytes += stretches.iter().map(|stretch| stretch.bytes).sum::<u64>();
        if let Some(active) = segments.all.last_mut() {
            active.entry.rows += count(rows.len());
            for stretch in stretches {
                active.index.add(stretch);
            }
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Poison> {
        Ok(())
    }

    fn committed(&mut self, _: &[Arc<Batch>]) {}

    fn seal(&mut self, closing: bool) -> Result<(), Poison> {
        self.catalog.change(|state| state.is_running = !closing)
    }
}
