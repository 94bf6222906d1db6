//! Reads bodies and heads from the database.
//!
//! One query fetches a *page*: the stretch that holds the wanted frame, or about 1 MiB if the
//! previous stretch was read recently. Pages are cached, so draining a backlog takes one query per
//! megabyte. Frames never change, so a page stays valid after its segment has been rewritten.

use std::collections::VecDeque;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::checksum::crc32c;
use crate::error::{ReadError, ScanError};
use crate::frame::{Frame, LaneId, Seq, origin};
use crate::tables::block::{Block, Unpacked};
use crate::tables::catalog::Catalog;
use crate::tables::index::{Stretch, overlaps};
use crate::tables::link::Columns;

/// The size of a page when reads are sequential.
const READ_AHEAD_BYTES: u64 = 1 << 20;
/// The size of the rows, including their bodies, that one query of a long read covers.
pub(super) const QUERY_BYTES: u64 = 2 << 20;
/// The most pages in the cache, which is searched linearly.
const PAGES_MAX: usize = 256;

/// The position of a body in a page.
struct Placed {
    key: (LaneId, Seq),
    block: usize,
    at: usize,
    len: u32,
    crc: u32,
}

struct Page {
    segment: u32,
    rows: Range<u32>,
    blocks: Vec<Block>,
    /// Sorted by key.
    frames: Vec<Placed>,
    bytes: usize,
}

impl Page {
    fn new(segment: u32, rows: Range<u32>, mut blocks: Vec<Block>) -> Page {
        let mut frames = Vec::new();
        for (number, block) in blocks.iter_mut().enumerate() {
            frames.extend(block.frames().map(|it| Placed {
                key: (it.frame.lane, it.frame.seq),
                block: number,
                at: it.body_at,
                len: it.frame.body_len,
                crc: it.body_crc,
            }));
            block.heads = Vec::new();
        }
        frames.sort_unstable_by_key(|placed| placed.key);
        let bodies: usize = blocks.iter().map(|it| it.bodies.capacity() + size_of::<Block>()).sum();
        let bytes = bodies + frames.capacity() * size_of::<Placed>();
        Page { segment, rows, blocks, frames, bytes }
    }

    fn find(&self, key: (LaneId, Seq)) -> Option<&Placed> {
        self.frames.get(self.frames.binary_search_by_key(&key, |placed| placed.key).ok()?)
    }
}

/// The cached pages, the most recently used first.
#[derive(Default)]
struct Cache {
    pages: VecDeque<Arc<Page>>,
    bytes: usize,
}

impl Cache {
    fn find(&mut self, key: (LaneId, Seq)) -> Option<Arc<Page>> {
        let at = self.pages.iter().position(|page| page.find(key).is_some())?;
        if at > 0 {
            let page = self.pages.remove(at)?;
            self.pages.push_front(page);
        }
        self.pages.front().cloned()
    }

    fn insert(&mut self, page: &Arc<Page>, bytes_max: usize) {
        if page.bytes > bytes_max {
            return;
        }
        self.bytes += page.bytes;
        self.pages.push_front(Arc::clone(page));
        while self.bytes > bytes_max || self.pages.len() > PAGES_MAX {
            let Some(evicted) = self.pages.pop_back() else { break };
            self.bytes -= evicted.bytes;
        }
    }

    /// Returns true if a cached page ends where this row starts.
    fn leads_to(&self, segment: u32, row: u32) -> bool {
        self.pages.iter().any(|page| (page.segment, page.rows.end) == (segment, row))
    }
}

pub(super) struct Reader {
    catalog: Arc<Catalog>,
    cache: Mutex<Cache>,
    cache_bytes_max: usize,
}

impl Reader {
    pub(super) fn new(catalog: Arc<Catalog>) -> Reader {
        // With less, each message of a page that was read ahead would fetch that page again.
        let least = usize::try_from(4 * READ_AHEAD_BYTES).unwrap_or(usize::MAX);
        let cache_bytes_max = (catalog.link.options.cache_bytes_max / 2).max(least);
        Reader { catalog, cache: Mutex::default(), cache_bytes_max }
    }

    /// Implements [`Store::read`](crate::Store::read).
    pub(super) fn read(&self, lane: LaneId, seq: Seq, into: &mut Vec<u8>) -> Result<(), ReadError> {
        let link = &self.catalog.link;
        link.await_lease().map_err(|why| ReadError::Io {
            file: link.name.clone(),
            offset: 0,
            source: io::Error::other(why),
        })?;
        let cached = self.cache.lock().find((lane, seq));
        let page = cached.map_or_else(|| self.load(lane, seq), Ok)?;
        let placed = page.find((lane, seq)).ok_or(ReadError::NotFound)?;
        let block = page.blocks.get(placed.block).ok_or(ReadError::NotFound)?;
        let body = block.body(placed.at, placed.len).filter(|body| crc32c(body) == placed.crc);
        into.extend_from_slice(body.ok_or_else(|| self.corrupt(page.segment, block.rows.start))?);
        Ok(())
    }

    /// Fetches the page that has a frame if the store has it.
    fn load(&self, lane: LaneId, seq: Seq) -> Result<Arc<Page>, ReadError> {
        loop {
            let (segment, needed, rows) = self.locate(lane, seq).ok_or(ReadError::NotFound)?;
            let Unpacked { blocks, fault } = self.fetch(segment, rows.clone(), Columns::All)?;
            let page = Arc::new(Page::new(segment, rows, blocks));
            match fault.filter(|row| *row < needed.end && page.find((lane, seq)).is_none()) {
                Some(_) if self.is_replaced(segment) => {}
                Some(row) => return Err(self.corrupt(segment, row)),
                None => {
                    self.cache.lock().insert(&page, self.cache_bytes_max);
                    return Ok(page);
                }
            }
        }
    }

    /// Returns the segment of a frame, the rows of its stretch, and the rows to fetch.
    fn locate(&self, lane: LaneId, seq: Seq) -> Option<(u32, Range<u32>, Range<u32>)> {
        let segments = self.catalog.segments.read();
        let segment = segments.all.iter().find(|it| overlaps(&it.index.total, lane, seq, seq))?;
        let (id, index) = (segment.entry.id, &segment.index);
        let (first, later) = index.stretches.get(index.find(lane, seq)?..)?.split_first()?;
        let (mut rows, mut bytes) = (first.rows.clone(), first.bytes);
        if self.cache.lock().leads_to(id, rows.start) {
            for stretch in later {
                bytes += stretch.bytes;
                if bytes > READ_AHEAD_BYTES {
                    break;
                }
                rows.end = stretch.rows.end;
            }
        }
        Some((id, first.rows.clone(), rows))
    }

    /// Implements [`Store::heads`](crate::Store::heads).
    pub(super) fn heads(
        &self,
        lane: LaneId,
        (mut first, last): (Seq, Seq),
        visit: &mut dyn FnMut(Frame<'_>),
    ) -> Result<(), ReadError> {
        'plan: loop {
            for (segment, rows) in self.plan(|stretch| overlaps(stretch, lane, first, last)) {
                let unpacked = self.fetch(segment, rows, Columns::Heads)?;
                if unpacked.fault.is_some() && self.is_replaced(segment) {
                    continue 'plan;
                }
                for stored in unpacked.blocks.iter().flat_map(Block::frames) {
                    if stored.frame.lane == lane && (first..=last).contains(&stored.frame.seq) {
                        first = Seq(stored.frame.seq.0.saturating_add(1));
                        visit(stored.frame);
                    }
                }
            }
            return Ok(());
        }
    }

    /// Implements [`Store::scan`](crate::Store::scan).
    pub(super) fn scan(
        &self,
        visit: &mut dyn FnMut(Frame<'_>) -> ControlFlow<()>,
    ) -> Result<(), ScanError> {
        let origins = self.catalog.state.lock().origins.clone();
        let is_shown = |lane, seq| seq >= origin(&origins, lane);
        let plan = self.plan(|it| it.spans.iter().any(|&(lane, _, last)| is_shown(lane, last)));
        for (segment, rows) in plan {
            let blocks = self.intact(segment, rows, Columns::Heads)?;
            for stored in blocks.iter().flat_map(Block::frames) {
                if is_shown(stored.frame.lane, stored.frame.seq) && visit(stored.frame).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Shows every frame with its verified body, in append order.
    pub(super) fn export(
        &self,
        visit: &mut dyn FnMut(Frame<'_>) -> ControlFlow<()>,
    ) -> Result<(), ScanError> {
        for (segment, rows) in self.plan(|_| true) {
            for block in &self.intact(segment, rows, Columns::All)? {
                for stored in block.frames() {
                    let body = block.body(stored.body_at, stored.frame.body_len);
                    let Some(body) = body.filter(|body| crc32c(body) == stored.body_crc) else {
                        let (file, offset) = (self.catalog.place(segment), block.rows.start.into());
                        return Err(ScanError::Rotten { file, offset });
                    };
                    if visit(Frame { body, ..stored.frame }).is_break() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the queries that cover the stretches that `is_wanted` selects.
    fn plan(&self, is_wanted: impl Fn(&Stretch) -> bool) -> Vec<(u32, Range<u32>)> {
        let mut plan = Vec::new();
        for segment in
            self.catalog.segments.read().all.iter().filter(|it| is_wanted(&it.index.total))
        {
            let ranges = segment.index.ranges(QUERY_BYTES, &is_wanted);
            plan.extend(ranges.into_iter().map(|rows| (segment.entry.id, rows)));
        }
        plan
    }

    /// Fetches blocks, and fails if any row is missing or corrupt.
    fn intact(
        &self,
        segment: u32,
        rows: Range<u32>,
        columns: Columns,
    ) -> Result<Vec<Block>, ScanError> {
        let (file, offset) = (self.catalog.place(segment), rows.start.into());
        match self.catalog.fetch(segment, rows, columns) {
            Ok(Unpacked { blocks, fault: None }) => Ok(blocks),
            Ok(Unpacked { fault: Some(row), .. }) => {
                Err(ScanError::Rotten { file, offset: row.into() })
            }
            Err(why) => Err(ScanError::Io { file, offset, source: io::Error::other(why) }),
        }
    }

    fn fetch(
        &self,
        segment: u32,
        rows: Range<u32>,
        columns: Columns,
    ) -> Result<Unpacked, ReadError> {
        let offset = rows.start.into();
        self.catalog.fetch(segment, rows, columns).map_err(|why| ReadError::Io {
            file: self.catalog.place(segment),
            offset,
            source: io::Error::other(why),
        })
    }

    /// Returns true if compaction has removed a segment since it was looked up.
    fn is_replaced(&self, segment: u32) -> bool {
        self.catalog.segments.read().get(segment).is_none()
    }

    fn corrupt(&self, segment: u32, row: u32) -> ReadError {
        ReadError::Rotten { file: self.catalog.place(segment), offset: row.into() }
    }
}
