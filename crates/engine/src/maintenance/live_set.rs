//! Enumerates the live messages, including those of schedules, which compaction must keep. It works
//! in steps so that the shard's lock is held only briefly.

use crate::conditions::Conditions;
use crate::engine::Engine;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::page::{Cold, LoadError};

/// About what a text of a consumer takes.
const NOTE_BYTES: u32 = 128;
/// An estimate of the bytes in front of a body, for queues that store only the body's size.
const HEAD_BYTES: u32 = 256;

/// How far a round through all living messages has come.
#[derive(Debug, Default)]
pub struct LiveCursor {
    /// Queues that are still to be shown; `None` before the first step.
    queues: Option<Vec<QueueId>>,
    /// Queues from this number on came after that.
    next_queue: u32,
    /// In the last of them, chunks that begin below are shown already.
    base: u64,
    /// Whether the texts of its consumers are.
    has_shown_notes: bool,
}

/// What a step of the round came to.
#[derive(Debug)]
pub enum Living {
    /// There is more to show.
    More,
    /// A chunk is not in memory: its page says which messages live, [`Cold::decode`] shows them.
    /// Then there is more.
    Cold(Box<Cold>),
    /// All was shown.
    Done,
}

impl Engine {
    /// Shows number and size of living durable messages, and of what consumers said of them, about
    /// a chunk's worth, and moves the cursor on. Every message that lives from the first step to
    /// the last is shown; one that is in several queues is shown for each.
    pub fn living(&self, cursor: &mut LiveCursor, see: &mut dyn FnMut(u64, u32)) -> Living {
        let all = &self.queues.all;
        let since = |first| all.keys().filter(move |id| id.is_durable() && id.0 >= first).copied();
        if cursor.queues.is_none() {
            for schedule in self.durable.schedules.values() {
                see(schedule.template, schedule.size);
            }
            cursor.next_queue = self.durable.next_queue;
        }
        let queues = cursor.queues.get_or_insert_with(|| since(0).collect());
        let mut left = CHUNK_ENTRIES;
        loop {
            let Some(id) = queues.last() else {
                // One that was forked meanwhile may have what its origin has not any more.
                queues.extend(since(cursor.next_queue));
                cursor.next_queue = self.durable.next_queue;
                if queues.is_empty() {
                    return Living::Done;
                }
                continue;
            };
            if !std::mem::replace(&mut cursor.has_shown_notes, true)
                && let Some(queue) = all.get(id)
            {
                let notes = queue.stored.past.values().flat_map(|past| past.notes);
                notes.filter(|note| *note != 0).for_each(|note| see(note, NOTE_BYTES));
            }
            let places = all.get(id).map(|queue| &queue.stored.chunks.places);
            let from = places.map(|places| places.partition_point(|p| p.base < cursor.base));
            let next = places.zip(from).and_then(|(places, from)| places.get(from));
            let Some(place) = next else {
                queues.pop();
                cursor.base = 0;
                cursor.has_shown_notes = false;
                left = left.saturating_sub(1);
                if left == 0 {
                    return Living::More;
                }
                continue;
            };
            if place.chunk.is_cold() {
                cursor.base = place.base + 1;
                return Living::Cold(Box::new(Cold::new(*id, place.base, &place.chunk)));
            }
            let alive = place.chunk.alive as usize;
            if alive > left {
                return Living::More;
            }
            cursor.base = place.base + 1;
            left -= alive;
            let counts_bodies = all.get(id).is_some_and(|queue| queue.policies.counts_bodies());
            let head_bytes = if counts_bodies { HEAD_BYTES } else { 0 };
            place.show(&mut |seq, size, _| see(seq, size + head_bytes));
            if left == 0 {
                return Living::More;
            }
        }
    }

    /// Shows number, size and conditions of every living durable message of one queue in order;
    /// pages of cold chunks come from `load`.
    pub fn each_of<E>(
        &self,
        queue: QueueId,
        load: &mut impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
        see: &mut dyn FnMut(u64, u32, Conditions),
    ) -> Result<(), LoadError<E>> {
        self.queues.get(queue).map_or(Ok(()), |queue| queue.stored.each(queue.id, load, see))
    }
}
