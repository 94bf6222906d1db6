//! What is on its way to a client: which filters it came for, its numbers, and what was answered.
//! Shared by the connection's reader and its outlet.
//!
//! A message has the same number each time it is sent, also after a crash of the broker: the client
//! knows by it what it has already. So the number follows from the message's id, and another one is
//! taken only while that one is on its way.

use super::topic::{Filters, Wanted};
use courant::{Handle, Lease, Selector, Tag, Verdict};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The subscription to the client's own queue.
pub(super) const OWN: Tag = 0;

/// Packets are numbered from 1 to this.
const NUMBERS: u64 = 65_535;
/// Between the first numbers of two openings of the broker: the golden section of all, by which any
/// few openings lie far apart.
const APART: u64 = 40_503;

/// A message that the client has not answered to the end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Open {
    /// `None`: the client has it, and its queue does not any more.
    handle: Option<Handle>,
    seq: u64,
}

#[derive(Debug, Default)]
struct State {
    filters: Filters,
    /// Those of shared subscriptions.
    shared: HashMap<Tag, Wanted>,
    open: HashMap<u16, Open>,
    /// What needs no answer, or no more.
    done: Vec<(Selector, Verdict)>,
    has_ended: bool,
}

/// The number of a message before any is taken: a client may hold on to numbers from before a crash
/// of the broker for thousands of messages, so those of the next opening are far from them.
fn first_number(seq: u64) -> u16 {
    let (opening, nth) = (seq >> 32, seq & u64::from(u32::MAX));
    let packet_id = (opening % NUMBERS * APART + nth) % NUMBERS;
    u16::try_from(packet_id).unwrap_or(0)
}

/// What becomes of a message that is to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    /// It is sent with this number.
    As(u16),
    /// It is on its way already.
    Already,
}

/// What is on its way to a client.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    state: Mutex<State>,
    /// Rings when the reader has something to settle.
    pub(super) bell: Arc<Notify>,
    pub(super) reporter: std::sync::OnceLock<courant::Reporter>,
}

impl Deliveries {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts and logs a message that is not sent.
    pub(super) fn report(&self, reason: &'static str, topic: &str) {
        if let Some(reporter) = self.reporter.get() {
            reporter.dropped(reason, topic, 1);
        }
    }

    pub(super) fn want(&self, filter: &str, wanted: Wanted) {
        self.lock().filters.insert(filter, wanted);
    }

    pub(super) fn want_no_more(&self, filter: &str) {
        self.lock().filters.remove(filter);
    }

    /// Notes what was said of a shared subscription; `None` if it ends.
    pub(super) fn share(&self, tag: Tag, wanted: Option<Wanted>) {
        let shared = &mut self.lock().shared;
        match wanted {
            Some(wanted) => shared.insert(tag, wanted),
            None => shared.remove(&tag),
        };
    }

    /// Joins what the filters say that a message came for. `None` if none wants it any more, or
    /// only such as want none of the client's own. The numbers of the subscriptions are appended.
    pub(super) fn wanted(
        &self,
        (tag, topic): (Tag, &str),
        is_own: bool,
        ids: &mut Vec<u32>,
    ) -> Option<Wanted> {
        let state = self.lock();
        let shared = state.shared.get(&tag);
        let filters = state.filters.of(topic).filter(|_| tag == OWN);
        let all = shared.into_iter().chain(filters).filter(|it| !(is_own && it.no_local));
        all.copied().reduce(|joined, next| {
            ids.extend([joined.id, next.id]);
            Wanted {
                qos: joined.qos.max(next.qos),
                as_published: joined.as_published || next.as_published,
                id: 0,
                ..joined
            }
        })
    }

    /// Gives a message that needs an answer its number.
    pub(super) fn send(&self, handle: Handle) -> Sent {
        let open = &mut self.lock().open;
        let first = first_number(handle.seq);
        let mut packet_id = first + 1;
        while let Some(there) = open.get_mut(&packet_id) {
            if there.seq == handle.seq {
                there.handle = Some(handle);
                return Sent::Already;
            }
            packet_id = packet_id.checked_add(1).unwrap_or(1);
            if packet_id == first + 1 {
                return Sent::Already;
            }
        }
        let (seq, handle) = (handle.seq, Some(handle));
        open.insert(packet_id, Open { handle, seq });
        Sent::As(packet_id)
    }

    /// Notes a message that the client said to have before the connection was lost.
    pub(super) fn resume(&self, packet_id: u16, seq: u64) {
        self.lock().open.insert(packet_id, Open { handle: None, seq });
    }

    /// The seq of a message that is on its way with that number.
    pub(super) fn seq_of(&self, packet_id: u16) -> Option<u64> {
        self.lock().open.get(&packet_id).map(|open| open.seq)
    }

    /// A message was answered to the end.
    pub(super) fn finish(&self, packet_id: u16, verdict: Verdict) {
        let mut state = self.lock();
        if let Some(Open { handle: Some(handle), .. }) = state.open.remove(&packet_id) {
            state.done.push((Selector::One(handle), verdict));
        }
    }

    /// A message needs no answer.
    pub(super) fn done(&self, handle: Handle, verdict: Verdict) {
        if handle.lease != Lease::NONE {
            self.lock().done.push((Selector::One(handle), verdict));
        }
    }

    /// A queue that the client gets messages from is gone.
    pub(super) fn end(&self) {
        self.lock().has_ended = true;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.lock().has_ended
    }

    /// Rings if there is something to settle.
    pub(super) fn ring(&self) {
        let state = self.lock();
        if !state.done.is_empty() || state.has_ended {
            self.bell.notify_one();
        }
    }

    /// Takes what is to be settled.
    pub(super) fn take_done(&self) -> Vec<(Selector, Verdict)> {
        std::mem::take(&mut self.lock().done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handle(seq: u64) -> Handle {
        Handle { seq, lease: Lease(seq + 1) }
    }

    #[test]
    fn a_message_keeps_its_number() {
        let deliveries = Deliveries::default();
        assert_eq!(deliveries.send(handle(7)), Sent::As(8));
        assert_eq!(deliveries.send(handle(7)), Sent::Already);
        assert_eq!(deliveries.send(handle(7 + 65_535)), Sent::As(9), "8 is on its way");
        deliveries.finish(8, Verdict::Ack);
        assert_eq!(deliveries.take_done(), [(Selector::One(handle(7)), Verdict::Ack)]);
        assert_eq!(deliveries.send(handle(7)), Sent::As(8));
        assert_eq!(deliveries.send(handle(65_534)), Sent::As(65_535));
    }

    #[test]
    fn openings_do_not_share_numbers_soon() {
        let firsts: Vec<_> = (1..8).map(|opening| first_number(opening << 32)).collect();
        for (at, one) in firsts.iter().enumerate() {
            assert!(firsts[..at].iter().all(|other| one.abs_diff(*other) > 5000), "{firsts:?}");
        }
    }

    #[test]
    fn the_number_of_what_a_client_has_is_taken() {
        let deliveries = Deliveries::default();
        deliveries.resume(8, 7);
        assert_eq!(deliveries.send(handle(7 + 65_535)), Sent::As(9));
        deliveries.finish(8, Verdict::Ack);
        assert!(deliveries.take_done().is_empty(), "its queue does not have it");
    }
}
