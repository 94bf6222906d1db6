//! The bytes that a connection has received and not run yet. A command leaves them exactly once.

use crate::net::protocol::{Backpressured, Next, Protocol, Stop, Turn};
use crate::net::read_buffer::{self, READ_BYTES, poll_take};
use crate::net::socket::Reader;
use crate::net::source::CountedConnection;
use courant::Outbox;
use courant::memory::Reservation;
use std::future::poll_fn;

/// The reading side of a connection.
pub(crate) struct Input<'a> {
    pub(super) reader: &'a mut Reader,
    /// The bytes that were carried over from earlier reads.
    pub(super) carry: &'a mut Vec<u8>,
    pub(super) counted: &'a mut CountedConnection,
    /// The number of batches of acks before the last read.
    acks_before: u64,
    /// The size of the commands at the start of the carry that wait for their turn.
    postponed: usize,
    /// The end of the last [`Turn::Ack`] among them that has kept its place, or 0.
    acks_end: usize,
    /// The memory of the first command, if that is larger than a read.
    arriving: Option<Reservation>,
    /// That memory after the command has left the carry, while it runs or is blocked.
    taken: Option<Reservation>,
}

impl<'a> Input<'a> {
    /// `carry` has the bytes that came after the handshake.
    pub(crate) fn new(
        reader: &'a mut Reader,
        carry: &'a mut Vec<u8>,
        counted: &'a mut CountedConnection,
    ) -> Self {
        Self {
            reader,
            carry,
            counted,
            acks_before: 0,
            postponed: 0,
            acks_end: 0,
            arriving: None,
            taken: None,
        }
    }

    /// Waits until the memory for a large command is reserved.
    pub(super) async fn reserve(&mut self, outbox: &Outbox, bytes: usize) {
        self.arriving = Some(Box::pin(outbox.memory().input().grown(bytes)).await);
        self.carry.reserve_exact(bytes.saturating_sub(self.carry.len()));
    }

    /// Returns true if a command of this size has to wait for [`Self::reserve`].
    pub(super) fn needs_reservation(&self, bytes: usize) -> bool {
        bytes > READ_BYTES && self.arriving.is_none()
    }

    /// Reads once and runs the commands. Returns `None` at the end of the stream.
    pub(super) async fn read_and_take(&mut self, protocol: &mut impl Protocol) -> Option<Stop> {
        self.acks_before = protocol.session().outbox().ack_batches();
        let Self { reader, carry, .. } = self;
        // A command that starts now could be cut off.
        let mut take = |input: &[u8]| {
            let is_leaving = protocol.session().outbox().is_leaving();
            if is_leaving { (0, Stop::Incomplete(0)) } else { protocol.take(input) }
        };
        let read = poll_fn(|context| poll_take(reader, context, carry, &mut take));
        let (consumed, stop) = read.await?;
        Some(self.note_stop(consumed, stop))
    }

    /// Runs the carried commands, unless a publish is blocked.
    pub(super) fn take(&mut self, protocol: &mut impl Backpressured) -> Stop {
        if protocol.blocked().is_some() {
            return Stop::Blocked;
        }
        self.taken = None;
        let outbox = protocol.session().outbox();
        outbox.set_waiting_ack(self.acks_end > 0);
        if self.postponed < self.carry.len() {
            outbox.forget_later_deliveries();
        }
        let (consumed, stop) = if self.carry.is_empty() {
            (0, Stop::Incomplete(0))
        } else {
            protocol.take(self.carry)
        };
        read_buffer::remove(self.carry, 0..consumed);
        if matches!(stop, Stop::Incomplete(_)) {
            let outbox = protocol.session().outbox();
            outbox.forget_later_deliveries();
            outbox.set_stays_open(false);
        }
        protocol.session().outbox().set_waiting_ack(self.acks_end > consumed);
        self.note_stop(consumed, stop)
    }

    /// Returns true if an ack waits for the blocked publishes.
    pub(super) fn has_waiting_ack(&self) -> bool {
        self.acks_end > 0
    }

    /// Returns true if the blocked publishes may be all that is left of a job, because the client
    /// acks before it publishes.
    pub(super) fn follows_ack(&self, protocol: &mut impl Backpressured) -> bool {
        let batches = protocol.session().outbox().ack_batches();
        if batches == 0 || self.has_waiting_ack() {
            return false;
        }
        // An older ack proves too little to delay the return of a job, or a will.
        batches != self.acks_before
            || !protocol.has_will() && protocol.blocked().is_some_and(|(it, _)| !it.holds_job())
    }

    /// Removes the first command from the carry.
    pub(super) fn split_command(&mut self, bytes: usize) -> Vec<u8> {
        let rest = self.carry.split_off(bytes);
        self.note_taken(bytes);
        std::mem::replace(self.carry, rest)
    }

    fn note_stop(&mut self, consumed: usize, stop: Stop) -> Stop {
        self.note_taken(consumed);
        if stop != Stop::Blocked {
            self.taken = None;
        }
        stop
    }

    fn note_taken(&mut self, bytes: usize) {
        self.postponed = self.postponed.saturating_sub(bytes);
        self.acks_end = self.acks_end.saturating_sub(bytes);
        if bytes > 0 && self.arriving.is_some() {
            self.taken = self.arriving.take();
        }
    }

    /// Makes all unacked deliveries depend on the blocked publishes, if their acks may be behind a
    /// command at which the search has stopped.
    pub(super) fn presume_hidden_acks(&self, outbox: &Outbox) {
        if self.postponed < self.carry.len() {
            outbox.forget_later_deliveries();
        }
    }

    /// Runs the carried commands that may overtake a blocked publish, and keeps the others in
    /// order. The search continues where the last one ended.
    pub(super) async fn overtake<P: Backpressured>(&mut self, protocol: &mut P) -> Next {
        let moves_acks = P::PUBLISHES_MAY_OVERTAKE_ACKS
            && protocol.blocked().is_some_and(|(session, _)| session.waits_for_leader());
        let mut moved = Vec::new();
        let (mut at, mut next) = (self.postponed, Next::Go);
        loop {
            // Consecutive acks run as one batch.
            let mut end = at;
            let turn = loop {
                match protocol.classify(&self.carry[end..]) {
                    Turn::Now(bytes) => end += bytes,
                    turn => break turn,
                }
            };
            while at < end && next == Next::Go {
                let (consumed, stop) = protocol.take(&self.carry[at..end]);
                at += consumed;
                match stop {
                    Stop::Command(bytes) => {
                        next = Box::pin(protocol.run(&self.carry[at..at + bytes])).await;
                        at += bytes;
                    }
                    Stop::Close(end) => next = Next::Close(end),
                    Stop::Incomplete(_) | Stop::Blocked => break,
                }
            }
            // An invalid command remains, because its error has to wait for its turn.
            if next != Next::Go || at < end {
                break;
            }
            let (Turn::InOrder(bytes) | Turn::Publish(bytes) | Turn::Ack(bytes)) = turn else {
                break;
            };
            let command = at..at + bytes;
            at += bytes;
            protocol.note_postponed(&self.carry[command.clone()], turn);
            match turn {
                Turn::Ack(_) if moves_acks => {
                    moved.extend_from_slice(&self.carry[command]);
                    continue;
                }
                Turn::Ack(_) => self.acks_end = self.postponed + bytes,
                Turn::Publish(_) => protocol.session().outbox().forget_later_deliveries(),
                _ => {}
            }
            if self.postponed < command.start {
                self.carry.copy_within(command, self.postponed);
            }
            self.postponed += bytes;
        }
        self.carry[self.postponed..][..moved.len()].copy_from_slice(&moved);
        self.postponed += moved.len();
        read_buffer::remove(self.carry, self.postponed..at);
        let outbox = protocol.session().outbox();
        outbox.list_later_deliveries();
        outbox.set_waiting_ack(self.acks_end > 0);
        next
    }
}
