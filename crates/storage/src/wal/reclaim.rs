//! Reclaims space by choosing which segments to delete and which to rewrite.
//!
//! Only full segments whose frames are all below the origins of their lanes are considered.
//! 1. Query once which of their frames are live.
//! 2. Delete the segments that have no live frames.
//! 3. Rewrite a group of adjacent segments if it shrinks by at least half, or merge many small
//!    ones.
//!
//! After enough calls, a segment takes at most twice the size of its live data, and a rewrite never
//! writes more than it frees. Small segments are the exception to both: [`SMALL_MERGED_MIN`] of
//! them are merged into one of their combined size. A segment with corruption is never rewritten,
//! and is deleted only when it has no live frames.

use std::sync::Arc;

use crate::error::KeepError;
use crate::limits::SECTOR_BYTES;
use crate::living::{LiveSeqs, Tally, census};
use crate::store::{Living, Reclaimed};
use crate::wal::directory::{Directory, Indexed};
use crate::wal::reserve::Need;
use crate::wal::rewrite::{self, BATCH_BYTES};
use crate::wal::segment::Segment;

/// So many small segments become one, though that frees hardly anything.
const SMALL_MERGED_MIN: usize = 4;
/// A segment is small below this part of a full one.
const SMALL_PART: u64 = 4;
/// So many full segments at most are written by one call.
const WRITTEN_SEGMENTS_MAX: u64 = 2;

/// A segment that is looked at.
pub(crate) struct Part {
    pub(crate) indexed: Indexed,
    /// Where it ends.
    pub(crate) end: u64,
    live: Tally,
}

impl Part {
    fn new(indexed: Indexed) -> Option<Part> {
        let end = indexed.segment.sealed_at()?;
        Some(Part { indexed, end, live: Tally::default() })
    }

    pub(crate) fn segment(&self) -> &Arc<Segment> {
        &self.indexed.segment
    }

    /// What is needed of it, with the mean share of a frame's fixed parts and its head.
    fn live_bytes(&self) -> u64 {
        let counts = self.indexed.index.counts;
        let heads = counts.frames_bytes.saturating_sub(counts.bodies_bytes);
        self.live.bodies_bytes + heads * self.live.frames / counts.frames.max(1)
    }
}

/// Gives space back, a bounded amount.
pub(crate) fn reclaim(
    directory: &Directory,
    living: &mut Living<'_>,
) -> Result<Reclaimed, KeepError> {
    let mut parts: Vec<Part> =
        directory.below_origins().into_iter().filter_map(Part::new).collect();
    let tallies = parts.iter_mut().map(|it| (it.indexed.index.spans(), &mut it.live));
    let Some(census) = census(tallies, living) else { return Ok(Reclaimed::default()) };
    let mut reclaimed = Reclaimed {
        live_bytes: parts.iter().map(Part::live_bytes).sum(),
        used_bytes: parts.iter().map(|part| part.end).sum(),
        ..Reclaimed::default()
    };
    let (live, dead): (Vec<Part>, Vec<Part>) =
        parts.into_iter().partition(|part| part.live.frames > 0);
    directory.swap(&dead.iter().collect::<Vec<_>>(), None)?;
    reclaimed.removed_segments = dead.len() as u64;
    reclaimed.freed_bytes = dead.iter().map(|part| part.end).sum();
    let done = rewrite_some(directory, &live, &census, &mut reclaimed);
    // What was freed is freed; the next call meets the same obstacle if it is still there.
    if reclaimed.freed_bytes > 0 { Ok(reclaimed) } else { done.map(|()| reclaimed) }
}

fn rewrite_some(
    directory: &Directory,
    live: &[Part],
    census: &LiveSeqs,
    reclaimed: &mut Reclaimed,
) -> Result<(), KeepError> {
    let segment_bytes = directory.options.segment_bytes;
    let mut left = WRITTEN_SEGMENTS_MAX * segment_bytes;
    for group in groups(directory, live) {
        if left == 0 {
            reclaimed.more = true;
            break;
        }
        let rewritten = match rewrite::rewrite(directory, &group, census) {
            // The reserve is lent for it: what is freed in return makes it whole again.
            Err(KeepError::DiskFull { .. }) if is_lent(directory, &group) => {
                rewrite::rewrite(directory, &group, census)
            }
            done => done,
        }?;
        let before: u64 = group.iter().map(|part| part.end).sum();
        let after = rewritten.segment.size();
        left = left.saturating_sub(after);
        directory.swap(&group, Some(rewritten))?;
        reclaimed.rewritten_segments += group.len() as u64;
        reclaimed.freed_bytes += before.saturating_sub(after);
    }
    Ok(())
}

fn is_lent(directory: &Directory, group: &[&Part]) -> bool {
    let bytes = bytes_after(group) + directory.reserve.margin_bytes();
    directory.reserve.give(bytes, Need::Rewriting)
}

/// The groups of neighbours that are worth being written again, each as one segment.
fn groups<'p>(directory: &Directory, live: &'p [Part]) -> Vec<Vec<&'p Part>> {
    let segment_bytes = directory.options.segment_bytes;
    let mut groups: Vec<Vec<&Part>> = Vec::new();
    let mut open: Vec<&Part> = Vec::new();
    for part in live {
        let is_small = part.end < segment_bytes / SMALL_PART;
        let is_eligible = !part.segment().is_damaged() && (is_small || is_worth(&[part]));
        let fits = open.last().is_none_or(|last| {
            let bytes: u64 = open.iter().map(|part| part.live_bytes()).sum();
            directory.are_neighbours(last.segment(), part.segment())
                && bytes + part.live_bytes() <= segment_bytes
        });
        if !is_eligible || !fits {
            close(&mut groups, std::mem::take(&mut open));
        }
        if is_eligible {
            open.push(part);
        }
    }
    close(&mut groups, open);
    groups
}

fn close<'p>(groups: &mut Vec<Vec<&'p Part>>, group: Vec<&'p Part>) {
    if is_worth(&group) {
        groups.push(group);
    } else {
        let alone = group.into_iter().filter(|part| is_worth(&[part])).map(|part| vec![part]);
        groups.extend(alone);
    }
}

/// About what one segment with all that is needed of them takes.
fn bytes_after(group: &[&Part]) -> u64 {
    let live: u64 = group.iter().map(|part| part.live_bytes()).sum();
    // A header, a seal, and the last sector of each batch.
    let sectors = 3 + live / BATCH_BYTES as u64;
    live + sectors * SECTOR_BYTES as u64
}

fn is_worth(group: &[&Part]) -> bool {
    let used: u64 = group.iter().map(|part| part.end).sum();
    let after = bytes_after(group);
    after * 2 <= used || (group.len() >= SMALL_MERGED_MIN && after < used)
}
