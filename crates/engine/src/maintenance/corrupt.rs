//! Removes messages with unreadable bodies from their queues, so that they are not delivered.
//!
//! An unacked delivery of such a message is closed, and a later acknowledgment is rejected. An
//! undelivered message is removed in place. If its chunk is not in memory, that happens when the
//! page is loaded.

use crate::delivery::{Cause, Outcome};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::name::{Name, QueueId};
use crate::queue::Queue;
use crate::queue::chunks::Next;

impl Engine {
    /// Takes a message whose body is damaged out of every durable queue, with the cause
    /// [`Cause::Corrupt`]; the records follow from [`Self::write_settles`]. Asks for the pages it
    /// needs. The same message again changes nothing.
    pub fn park_corrupt(&mut self, seq: u64, effects: &mut Effects) {
        self.volatile.corrupt.insert(seq);
        let open: Vec<_> = self.volatile.leases.of_message(seq).collect();
        for lease in open {
            self.close(lease, &Outcome::Gone(Cause::Corrupt).into(), effects);
        }
        self.queues.edit_all(|queue| {
            if queue.id.is_durable() {
                queue.park(seq, effects);
            }
        });
    }

    /// Names of the durable queues that have a message, as far as their chunks are in memory.
    pub fn queues_of(&self, seq: u64) -> Vec<Name> {
        let has = |queue: &&Queue| queue.id.is_durable() && queue.stored.chunks.get(seq).is_some();
        self.queues.iter().filter(has).map(|queue| queue.name.clone()).collect()
    }

    /// Parks what is known to be corrupt and stands in a chunk that was just read.
    pub(crate) fn park_known(&mut self, id: QueueId, number: u64, effects: &mut Effects) {
        let corrupt = &self.volatile.corrupt;
        if corrupt.is_empty() {
            return;
        }
        self.queues.edit(id, |queue| {
            let seqs = queue.stored.chunks.place(number).map(|place| place.base..=place.last());
            for seq in seqs.into_iter().flat_map(|seqs| corrupt.range(seqs)) {
                queue.park(*seq, effects);
            }
        });
    }
}

impl Queue {
    /// Takes out a damaged message if it is here and nobody holds it.
    fn park(&mut self, seq: u64, effects: &mut Effects) {
        match self.stored.chunks.find_free(seq) {
            Next::Entry(entry) => self.take_out(entry, Cause::Corrupt, effects),
            Next::Cold(absent) => self.stored.chunks.want(&absent, &mut effects.wanted),
            Next::None => {}
        }
    }
}
