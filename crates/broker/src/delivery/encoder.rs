//! The encoding side of an outbox: the adapter's outlet and the deliveries that await a disk read.

use crate::delivery::body::{Placed, Source};
use crate::delivery::client_info::Client;
use crate::delivery::outlet::{Discard, Message, Outlet, Tag};
use crate::delivery::pending::{Item, Queue};
use crate::limits::SHARD;
use crate::memory::pool::{Reservation, SMALL_BYTES_MAX};
use courant_engine::{Delivery, MessageId};
use courant_storage::Batch;

/// The size from which bodies are announced to the outlet.
const LARGE_BYTES: usize = 2048;

/// The encoding end of an outbox.
#[derive(smart_default::SmartDefault)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a client")]
pub(crate) struct Pipe {
    #[default(Box::new(Discard(Client::default())))]
    pub(crate) outlet: Box<dyn Outlet>,
    /// Swapped with the inbox's; empty between flushes.
    pub(crate) queue: Queue,
    /// Deliveries that wait for memory or for a body from disk, and what came after them.
    pub(crate) waiting: Queue,
    /// Bytes of the bodies in `waiting`.
    pub(crate) waiting_bytes: usize,
    /// The bytes that the gates in `waiting` need.
    pub(crate) gated_bytes: usize,
    /// The live runs that have left `waiting` since the outbox last counted them.
    pub(crate) sent_runs: usize,
    /// Covers the bytes that the outlet holds, if they are many.
    pub(crate) memory: Option<Reservation>,
    /// Whether `memory` also covers a body that is still being read.
    pub(crate) is_loading: bool,
    /// A task waits for the memory of the first gate.
    pub(crate) has_waiter: bool,
    /// A task waits for the socket to take more.
    pub(crate) has_writer: bool,
    /// The reader has this outbox on its list.
    pub(crate) has_reader: bool,
    pub(crate) is_gone: bool,
    /// The connection has ended, so the outlet is dropped once no task writes to it.
    pub(crate) is_ending: bool,
}

impl Pipe {
    /// Drops the outlet, and with it the socket and its buffers.
    pub(crate) fn drop_outlet(&mut self) {
        self.outlet = Box::new(Discard(Client::default()));
    }

    /// Encodes the items in `queue` whose bodies are in memory, and moves the rest to `waiting`.
    pub(crate) fn encode(&mut self) {
        // Fast path: there are only bytes, so pass the whole vector to the outlet.
        if self.queue.deliveries.is_empty()
            && self.queue.items.len() == 1
            && let Some(Item::Bytes(_)) = self.queue.items.front()
        {
            self.outlet.bytes(&mut self.queue.bytes);
            self.queue.bytes.clear();
            self.queue.items.clear();
            return;
        }
        if self.queue.deliveries.front().is_some_and(is_large) && self.is_all_in_memory() {
            reserve(&mut *self.outlet, self.queue.deliveries.iter());
        }
        let mut at = 0;
        let mut part = Vec::new();
        while let Some(item) = self.queue.items.pop_front() {
            match item {
                Item::Bytes(count) => {
                    part.clear();
                    part.extend_from_slice(&self.queue.bytes[at..at + count]);
                    at += count;
                    self.outlet.bytes(&mut part);
                }
                Item::Run(tag, Source::Memory(batch), count) if self.waiting.items.is_empty() => {
                    for placed in self.queue.deliveries.range(..count) {
                        hand(&mut *self.outlet, tag, placed, batch.body(placed.at()));
                    }
                    self.queue.deliveries.drain(..count);
                }
                Item::Run(tag, source, count) => self.put_off(tag, source, count),
                Item::Reserved(reservation) => self.adopt(*reservation),
                Item::Gate(_, Some(reservation)) if self.waiting.items.is_empty() => {
                    self.is_loading = true;
                    self.adopt(*reservation);
                }
                Item::Gate(bytes, _) => {
                    self.gated_bytes += bytes;
                    self.waiting.items.push_back(Item::Gate(bytes, None));
                }
                Item::Live(bytes, _) => {
                    self.waiting_bytes += bytes;
                    self.waiting.items.push_back(item);
                }
                Item::Blocked(alarm) => self.outlet.blocked(alarm),
                Item::Waiting(alarm) => self.outlet.waiting(alarm),
                Item::Unblocked => self.outlet.unblocked(),
                // The end of a subscription or a session must not overtake its deliveries.
                _ if self.waiting.items.is_empty() => announce_end(&mut *self.outlet, &item),
                _ => self.waiting.items.push_back(item),
            }
        }
        self.queue.bytes.clear();
    }

    fn adopt(&mut self, mut reservation: Reservation) {
        reservation.set(reservation.bytes() + self.memory.as_ref().map_or(0, Reservation::bytes));
        self.memory = Some(reservation);
    }

    /// Removes the first gate, and sends the items after it.
    pub(crate) fn open_gate(&mut self, reservation: Reservation) {
        let Some(Item::Gate(bytes, _)) = self.waiting.items.front() else { return };
        self.gated_bytes -= bytes;
        self.waiting.items.pop_front();
        self.is_loading = true;
        self.adopt(reservation);
        self.go_on();
    }

    /// Returns true if the body of the next delivery is on disk.
    pub(crate) fn needs_reader(&self) -> bool {
        matches!(self.waiting.items.front(), Some(Item::Run(_, Source::Disk, _)))
    }

    /// Returns true if no delivery has to wait for memory or for a disk read.
    fn is_all_in_memory(&self) -> bool {
        let waits =
            |item: &Item| matches!(item, Item::Run(_, Source::Disk, _) | Item::Gate(_, None));
        self.waiting.items.is_empty() && !self.queue.items.iter().any(waits)
    }

    /// Moves deliveries to `waiting`. Durable bodies are read again later, to avoid holding on to a
    /// large batch.
    fn put_off(&mut self, tag: Tag, source: Source, count: usize) {
        let is_durable = |placed: &Placed| placed.delivery.durable;
        let is_logged = self.queue.deliveries.front().is_some_and(is_durable);
        for placed in self.queue.deliveries.drain(..count) {
            self.waiting_bytes += placed.bytes();
            self.waiting.deliveries.push_back(placed);
        }
        let source = if is_logged { Source::Disk } else { source };
        self.waiting.items.push_back(Item::Run(tag, source, count));
    }

    /// Adds the next deliveries whose bodies are to be read from disk.
    pub(crate) fn wanted(&self, (max, bytes_max): (usize, usize), wanted: &mut Vec<Delivery>) {
        // Consecutive runs are read together, however small each of them is.
        let is_cold = |item: &&Item| matches!(item, Item::Run(_, Source::Disk, _));
        let counts = self.waiting.items.iter().take_while(is_cold).map(|item| match item {
            Item::Run(_, _, count) => *count,
            _ => 0,
        });
        let count = counts.sum::<usize>().min(max);
        let mut bytes = 0;
        for placed in self.waiting.deliveries.iter().take(count) {
            bytes += placed.delivery.size as usize;
            if bytes > bytes_max && !wanted.is_empty() {
                break;
            }
            wanted.push(placed.delivery);
        }
    }

    /// Sends the next `count` deliveries, whose bodies were on disk.
    pub(crate) fn supply(&mut self, bodies: &Batch, mut count: usize) {
        reserve(&mut *self.outlet, self.waiting.deliveries.iter().take(count));
        while count > 0
            && let Some(Item::Run(tag, Source::Disk, left)) = self.waiting.items.front_mut()
        {
            let tag = *tag;
            let part = count.min(*left);
            *left -= part;
            let is_done = *left == 0;
            count -= part;
            for placed in self.waiting.deliveries.drain(..part) {
                self.waiting_bytes -= placed.bytes();
                self.is_loading &= placed.bytes() <= SMALL_BYTES_MAX;
                if let Some(at) = crate::delivery::body::find(bodies, SHARD, placed.delivery.seq) {
                    hand(&mut *self.outlet, tag, &placed, bodies.body(at));
                }
            }
            if is_done {
                self.waiting.items.pop_front();
            }
        }
        self.go_on();
    }

    /// Sends the waiting items, up to the next gate or body on disk.
    pub(crate) fn go_on(&mut self) {
        while let Some(item) = self.waiting.items.front() {
            match item {
                Item::Run(_, Source::Disk, _) | Item::Gate(SMALL_BYTES_MAX.., _) => return,
                Item::Gate(bytes, _) => self.gated_bytes -= bytes,
                Item::Live(bytes, live) => {
                    let ((format, run), mut frames) = (&**live, Vec::with_capacity(*bytes));
                    run.encode(&**format, &mut frames);
                    self.outlet.bytes(&mut frames);
                    self.waiting_bytes -= bytes;
                    self.sent_runs += 1;
                }
                Item::Run(tag, Source::Memory(batch), count) => {
                    reserve(&mut *self.outlet, self.waiting.deliveries.range(..*count));
                    for placed in self.waiting.deliveries.drain(..*count) {
                        self.waiting_bytes -= placed.bytes();
                        hand(&mut *self.outlet, *tag, &placed, batch.body(placed.at()));
                    }
                }
                // Bytes, reservations and alarms never wait.
                _ => announce_end(&mut *self.outlet, item),
            }
            self.waiting.items.pop_front();
        }
        self.waiting.shrink();
    }

    /// Discards the waiting deliveries. They stay unacked and are requeued when the session ends.
    pub(crate) fn abandon(&mut self) {
        self.waiting.deliveries.clear();
        (self.waiting_bytes, self.gated_bytes) = (0, 0);
        self.waiting.items.drain(..).for_each(|item| announce_end(&mut *self.outlet, &item));
    }
}

/// Reports the end of a job, a subscription or the session. Ignores any other item.
fn announce_end(outlet: &mut dyn Outlet, item: &Item) {
    match item {
        Item::Cancelled(tag, cause) => outlet.cancelled(*tag, *cause),
        Item::JobCanceled(tag, seq) => {
            outlet.job_canceled(*tag, MessageId { shard: SHARD, seq: *seq });
        }
        Item::Refused(refusal) => outlet.refused(*refusal),
        Item::Explained(refused) => outlet.refused_because(refused),
        Item::ClosedByAdmin => outlet.closed_by_admin(),
        _ => {}
    }
}

fn is_large(placed: &Placed) -> bool {
    placed.bytes() >= LARGE_BYTES
}

/// Announces deliveries if the first one is large. Small ones are not worth the sum.
fn reserve<'a>(outlet: &mut dyn Outlet, run: impl Iterator<Item = &'a Placed> + Clone) {
    if run.clone().next().is_some_and(is_large) {
        outlet.reserve(run.map(|placed| placed.bytes() + framing_bytes(placed.bytes())).sum());
    }
}

/// Estimates what a protocol adds to a body: a header, and 8 bytes per AMQP frame of 4 KiB.
fn framing_bytes(body_bytes: usize) -> usize {
    256 + body_bytes / 500
}

fn hand(outlet: &mut dyn Outlet, tag: Tag, placed: &Placed, body: &[u8]) {
    let delivery = &placed.delivery;
    if let Some(message) = Message::new(SHARD, delivery, body) {
        outlet.deliver(tag, &message);
    } else {
        tracing::error!(seq = delivery.seq, "skipped a message whose envelope is invalid");
    }
}
