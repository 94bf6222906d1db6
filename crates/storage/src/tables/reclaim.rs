//! Reclaims space by removing and rewriting whole segments.
//!
//! Only full segments whose frames are all below the origins are considered. A segment without
//! live frames is removed. One that would shrink by at least a third is rewritten, together with
//! adjacent segments that are also sparse or small. Each step is one change of the state, so a
//! crash leaves either the old segments or the new one, and the other side is listed as garbage.
//! A shutdown stops the work between two statements, and the next start continues it.

use std::ops::Range;

use crate::error::KeepError;
use crate::frame::{Frame, origin};
use crate::living::{LiveSeqs, Tally, census};
use crate::store::{Living, Reclaimed};
use crate::tables::block::{Packed, Packer};
use crate::tables::catalog::{Catalog, Segment};
use crate::tables::contract::TablesError;
use crate::tables::count;
use crate::tables::index::Stretch;
use crate::tables::link::Columns;
use crate::tables::reader::QUERY_BYTES;

/// This many small segments are merged even if that frees little.
const SMALL_MERGED_MIN: usize = 4;
/// A segment is small below this fraction of a full one.
const SMALL_PART: u64 = 4;
/// The most full segments that one call writes.
const WRITTEN_SEGMENTS_MAX: u64 = 2;
/// The number of rows in each commit of a rewrite. The broker's commits wait for one of these.
const COMMIT_ROWS: usize = 4;

/// A segment that is considered.
struct Part {
    id: u32,
    /// Its position among all segments.
    position: usize,
    total: Stretch,
    is_damaged: bool,
    live: Tally,
}

impl Part {
    /// Estimates the size of the live frames, with an average share of the heads.
    fn live_bytes(&self) -> u64 {
        let Stretch { frames, bytes, bodies_bytes, .. } = self.total;
        if self.live.frames >= u64::from(frames) {
            return bytes;
        }
        let heads = bytes.saturating_sub(bodies_bytes) * self.live.frames / u64::from(frames);
        (self.live.bodies_bytes + heads).min(bytes)
    }
}

/// Reclaims a limited amount of space.
pub(super) fn reclaim(catalog: &Catalog, living: &mut Living<'_>) -> Result<Reclaimed, KeepError> {
    let mut reclaimed = Reclaimed::default();
    let mut parts = candidates(catalog);
    let tallies = parts.iter_mut().map(|it| (it.total.spans.iter().copied(), &mut it.live));
    if let Some(live) = census(tallies, living) {
        reclaimed.live_bytes = parts.iter().map(Part::live_bytes).sum();
        reclaimed.used_bytes = parts.iter().map(|part| part.total.bytes).sum();
        let dead: Vec<&Part> = parts.iter().filter(|part| part.live.frames == 0).collect();
        replace(catalog, &dead, None)?;
        reclaimed.removed_segments = dead.len() as u64;
        reclaimed.freed_bytes = dead.iter().map(|part| part.total.bytes).sum();
        let rewritten = rewrite_some(catalog, &parts, &live, &mut reclaimed);
        if rewritten.is_err() {
            sweep(catalog)?;
        }
        rewritten?;
    }
    reclaimed.is_postponed = !sweep(catalog)?;
    Ok(reclaimed)
}

fn candidates(catalog: &Catalog) -> Vec<Part> {
    let origins = catalog.state.lock().origins.clone();
    let is_below = |segment: &Segment| {
        let mut spans = segment.index.total.spans.iter();
        !segment.is_active() && spans.all(|&(lane, _, last)| last < origin(&origins, lane))
    };
    let segments = catalog.segments.read();
    let below = segments.all.iter().enumerate().filter(|(_, segment)| is_below(segment));
    let part = |(position, segment): (usize, &Segment)| Part {
        id: segment.entry.id,
        position,
        total: segment.index.total.clone(),
        is_damaged: segment.is_damaged,
        live: Tally::default(),
    };
    below.map(part).collect()
}

fn rewrite_some(
    catalog: &Catalog,
    parts: &[Part],
    live: &LiveSeqs,
    reclaimed: &mut Reclaimed,
) -> Result<(), KeepError> {
    let segment_bytes = catalog.segment_bytes(&catalog.segments.read());
    let mut left = WRITTEN_SEGMENTS_MAX * segment_bytes;
    for group in groups(parts, segment_bytes) {
        if left == 0 {
            reclaimed.more = true;
            break;
        }
        let Some(segment) = rewrite(catalog, &group, live)? else { break };
        let (before, after) = (used_bytes(&group), segment.index.total.bytes);
        replace(catalog, &group, Some(segment))?;
        // A rewrite that freed nothing must not make the caller repeat it.
        if after < before {
            left = left.saturating_sub(after);
        }
        reclaimed.rewritten_segments += group.len() as u64;
        reclaimed.freed_bytes += before.saturating_sub(after);
    }
    Ok(())
}

/// Returns the groups of adjacent segments that are worth rewriting as one.
fn groups(parts: &[Part], segment_bytes: u64) -> Vec<Vec<&Part>> {
    let mut groups: Vec<Vec<&Part>> = Vec::new();
    // The position at which the last group can be continued.
    let mut next = None;
    for part in parts {
        let is_adjacent = next.take() == Some(part.position);
        if part.live.frames == 0 {
            next = is_adjacent.then_some(part.position + 1);
            continue;
        }
        let is_small = part.total.bytes < segment_bytes / SMALL_PART;
        if part.is_damaged || !(is_small || is_sparse(&[part])) {
            continue;
        }
        next = Some(part.position + 1);
        match groups.last_mut() {
            Some(last) if is_adjacent && live_bytes(last) + part.live_bytes() <= segment_bytes => {
                last.push(part);
            }
            _ => groups.push(vec![part]),
        }
    }
    groups.retain(|it| it.len() >= SMALL_MERGED_MIN || it.iter().any(|part| is_sparse(&[part])));
    groups
}

fn live_bytes(group: &[&Part]) -> u64 {
    group.iter().map(|part| part.live_bytes()).sum()
}

fn used_bytes(group: &[&Part]) -> u64 {
    group.iter().map(|part| part.total.bytes).sum()
}

fn is_sparse(group: &[&Part]) -> bool {
    live_bytes(group) * 3 <= used_bytes(group) * 2
}

/// Copies the live frames of a group to a new segment, which counts as garbage for now. Returns
/// `None` if the store is closing.
fn rewrite(
    catalog: &Catalog,
    group: &[&Part],
    live: &LiveSeqs,
) -> Result<Option<Segment>, KeepError> {
    if catalog.link.is_closing() {
        return Ok(None);
    }
    let id = catalog.change(|state| {
        let id = state.allocate();
        state.garbage.push(id);
        id
    });
    let id = id.map_err(KeepError::Poisoned)?;
    catalog.link.create(id).map_err(KeepError::Poisoned)?;
    let (mut segment, mut packer) = (Segment::new(id), Packer::new(id, 0));
    for part in group {
        let ranges =
            catalog.segments.read().get(part.id).map(|it| it.index.ranges(QUERY_BYTES, |_| true));
        for rows in ranges.unwrap_or_default() {
            if catalog.link.is_closing() {
                return Ok(None);
            }
            copy_live(catalog, part.id, rows, live, &mut packer)?;
            if packer.rows() >= COMMIT_ROWS {
                commit(catalog, &mut segment, packer.take())?;
            }
        }
    }
    commit(catalog, &mut segment, packer.take())?;
    let entry = catalog.commit_index(segment.entry, &segment.index.encode());
    Ok(Some(Segment { entry: entry.map_err(KeepError::Poisoned)?, ..segment }))
}

fn copy_live(
    catalog: &Catalog,
    id: u32,
    rows: Range<u32>,
    live: &LiveSeqs,
    packer: &mut Packer,
) -> Result<(), KeepError> {
    let corrupt = |row: u32| {
        let mut segments = catalog.segments.write();
        if let Some(segment) = segments.all.iter_mut().find(|segment| segment.entry.id == id) {
            segment.is_damaged = true;
        }
        KeepError::Rotten { file: catalog.place(id), offset: row.into() }
    };
    let unpacked = catalog.fetch(id, rows, Columns::All);
    let unpacked = unpacked.map_err(|reason| KeepError::Io {
        what: "reading",
        file: catalog.place(id),
        reason,
    })?;
    if let Some(row) = unpacked.fault {
        return Err(corrupt(row));
    }
    for block in &unpacked.blocks {
        for stored in block.frames().filter(|it| live.contains(it.frame.lane, it.frame.seq)) {
            let body = block.body(stored.body_at, stored.frame.body_len);
            let body = body.ok_or_else(|| corrupt(block.rows.start))?;
            packer.push(&Frame { body, ..stored.frame }, stored.body_crc);
        }
    }
    Ok(())
}

fn commit(catalog: &Catalog, segment: &mut Segment, packed: Packed) -> Result<(), KeepError> {
    // The segment is not in use yet, so its commits need not be atomic.
    for rows in packed.rows.chunks(COMMIT_ROWS) {
        catalog.link.commit(segment.entry.id, rows).map_err(KeepError::Poisoned)?;
    }
    segment.entry.rows += count(packed.rows.len());
    for stretch in packed.stretches {
        segment.index.add(stretch);
    }
    Ok(())
}

/// Turns segments into garbage, and puts a new one in the place of the first.
fn replace(catalog: &Catalog, old: &[&Part], new: Option<Segment>) -> Result<(), KeepError> {
    let is_old = |id: u32| old.iter().any(|part| part.id == id);
    let changed = catalog.change(|state| {
        let position = state.segments.iter().position(|entry| is_old(entry.id));
        state.segments.retain(|entry| !is_old(entry.id));
        state.garbage.extend(old.iter().map(|part| part.id));
        if let Some((position, new)) = position.zip(new.as_ref()) {
            state.segments.insert(position, new.entry);
            state.garbage.retain(|id| *id != new.entry.id);
        }
    });
    changed.map_err(KeepError::Poisoned)?;
    let mut segments = catalog.segments.write();
    let position = segments.all.iter().position(|segment| is_old(segment.entry.id));
    segments.all.retain(|segment| !is_old(segment.entry.id));
    if let Some((position, new)) = position.zip(new) {
        segments.all.insert(position, new);
    }
    segments.recount();
    Ok(())
}

/// Removes the garbage from the database. Returns false if some of it has to wait.
pub(super) fn sweep(catalog: &Catalog) -> Result<bool, KeepError> {
    let garbage = catalog.state.lock().garbage.clone();
    let (mut removed, mut outcome) = (Vec::new(), Ok(true));
    for id in garbage {
        if let Some(cause) = catalog.link.failure() {
            return Err(KeepError::Poisoned(cause));
        }
        if catalog.link.is_closing() {
            outcome = Ok(false);
            break;
        }
        outcome = match catalog.link.remove(id) {
            Ok(()) => {
                removed.push(id);
                continue;
            }
            Err(TablesError::Unavailable(_)) => Ok(false),
            Err(error) => {
                let (file, reason) = (catalog.place(id), error.to_string());
                Err(KeepError::Io { what: "removing", file, reason })
            }
        };
        break;
    }
    if !removed.is_empty() {
        let changed = catalog.change(|state| state.garbage.retain(|id| !removed.contains(id)));
        changed.map_err(KeepError::Poisoned)?;
    }
    outcome
}
