//! The guarantees that must hold despite broker and connection failures:
//!
//! 1. Every confirmed message reaches every subscriber of the topic, and one consumer of the queue.
//! 2. A topic subscriber receives the first deliveries of each publisher's messages in order.
//! 3. A redelivered message is marked as possibly repeated.
//! 4. A different message with the same number can only be a resend after a lost confirm. There is
//!    at most one window of those per disconnect.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::figures::Figures;
use crate::scenario::outages::publisher::WINDOW;

/// Faults that are told.
const TOLD_MAX: usize = 10;
/// Bits of the number of a message within its publisher.
const NTH_BITS: u32 = 48;

/// Which message it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Number {
    pub(super) publisher: usize,
    pub(super) nth: u64,
}

impl Number {
    /// As it stands in the body.
    pub(super) fn word(self) -> u64 {
        (self.publisher as u64) << NTH_BITS | self.nth
    }

    pub(super) fn of(word: u64) -> Self {
        let publisher = usize::try_from(word >> NTH_BITS).unwrap_or(usize::MAX);
        Self { publisher, nth: word & ((1 << NTH_BITS) - 1) }
    }
}

/// One delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) number: Number,
    /// What the broker calls it: rises in the order in which it took messages over.
    pub(super) seq: u64,
    /// As one that may have come before.
    pub(super) is_marked: bool,
}

/// A subscriber of the topic.
#[derive(Clone, Debug)]
struct Own {
    /// The next number of each publisher.
    next: Vec<u64>,
    highest_seq: u64,
}

#[derive(Debug, Default)]
struct State {
    own: Vec<Own>,
    /// By publisher and number: what the first was called that came; 0 is none.
    shared: Vec<Vec<u64>>,
    /// How many numbers of each publisher that are.
    shared_count: Vec<u64>,
    /// The highest unmarked that each consumer of the queue got.
    highest_unmarked: Vec<u64>,
    repeats: u64,
    sent_again: u64,
    faults: u64,
    told: Vec<String>,
}

/// Knows all that came.
#[derive(Debug)]
pub(super) struct Oracle(Mutex<State>);

impl Oracle {
    pub(super) fn new(publishers: usize, consumers: usize) -> Self {
        let own = Own { next: vec![0; publishers], highest_seq: 0 };
        Self(Mutex::new(State {
            own: vec![own; consumers],
            shared: vec![Vec::new(); publishers],
            shared_count: vec![0; publishers],
            highest_unmarked: vec![0; consumers],
            ..State::default()
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something came to a subscriber of the topic.
    pub(super) fn own(&self, consumer: usize, arrival: Arrival) {
        let mut state = self.lock();
        let Arrival { number, seq, is_marked } = arrival;
        let Some(own) = state.own.get_mut(consumer) else { return };
        let is_again = seq <= own.highest_seq;
        own.highest_seq = own.highest_seq.max(seq);
        let Some(next) = own.next.get_mut(number.publisher) else {
            return state.fault(format!("{arrival:?} of nobody"));
        };
        let expected = *next;
        *next = expected.max(number.nth + 1);
        if number.nth > expected {
            state.fault(format!("consumer {consumer}: {arrival:?}, and {expected} never came"));
        } else if is_again && (!is_marked || number.nth == expected) {
            state.fault(format!("consumer {consumer}: {arrival:?} came too late, or unmarked"));
        } else if is_again {
            state.repeats += 1;
        } else if number.nth < expected {
            state.sent_again += 1;
        }
    }

    /// Something came to one of those who share the queue.
    pub(super) fn shared(&self, consumer: usize, arrival: Arrival) {
        let mut state = self.lock();
        let Arrival { number, seq, is_marked } = arrival;
        if let Some(highest) = state.highest_unmarked.get_mut(consumer).filter(|_| !is_marked) {
            let before = *highest;
            *highest = before.max(seq);
            if seq <= before {
                state.fault(format!("consumer {consumer}: {arrival:?} unmarked after {before}"));
            }
        }
        let Some(seqs) = state.shared.get_mut(number.publisher) else {
            return state.fault(format!("{arrival:?} of nobody"));
        };
        let index = usize::try_from(number.nth).unwrap_or(usize::MAX);
        if seqs.len() <= index {
            seqs.resize(index + 1, 0);
        }
        let first = seqs.get(index).copied().unwrap_or_default();
        if first == 0 {
            seqs[index] = seq;
            state.shared_count[number.publisher] += 1;
        } else if first != seq {
            state.sent_again += 1;
        } else if is_marked {
            state.repeats += 1;
        } else {
            state.fault(format!("consumer {consumer}: {arrival:?} came again unmarked"));
        }
    }

    /// Returns true if all that was sent has come, to all.
    pub(super) fn has_all(&self, sent: &[u64]) -> bool {
        self.lock().missing(sent) == 0
    }

    /// Returns true if anything was not as it has to be.
    pub(super) fn is_wrong(&self) -> bool {
        self.lock().faults > 0
    }

    /// Something else is not as it has to be.
    pub(super) fn fault(&self, what: String) {
        self.lock().fault(what);
    }

    /// What is to be said of it, with the bounds; `disconnects` of all publishers.
    pub(super) fn show(&self, sent: &[u64], disconnects: u64, figures: &mut Figures) {
        let state = self.lock();
        for told in &state.told {
            eprintln!("wrong: {told}");
        }
        figures.count("messages confirmed", 2 * sent.iter().sum::<u64>(), None);
        figures.count("messages that never came", state.missing(sent), Some(0));
        figures.count("out of order, or again and unmarked", state.faults, Some(0));
        figures.count("came again, marked", state.repeats, None);
        // Each goes to all subscribers of the topic, and once through the queue.
        let copies = state.own.len() as u64 + 1;
        let bound = disconnects * u64::from(WINDOW) * copies;
        figures.count("sent again after a disconnect", state.sent_again, Some(bound));
    }
}

impl State {
    fn fault(&mut self, what: String) {
        self.faults += 1;
        if self.told.len() < TOLD_MAX {
            self.told.push(what);
        }
    }

    fn missing(&self, sent: &[u64]) -> u64 {
        let all = self.own.iter().map(|own| &own.next).chain([&self.shared_count]);
        let missing = |came: &Vec<u64>| -> u64 {
            came.iter().zip(sent).map(|(came, sent)| sent.saturating_sub(*came)).sum()
        };
        all.map(missing).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::{Arrival, Number, Oracle};

    fn arrival(nth: u64, seq: u64, is_marked: bool) -> Arrival {
        Arrival { number: Number { publisher: 0, nth }, seq, is_marked }
    }

    /// Returns true if these are in order for a subscriber of its own, and for one that shares.
    fn are_good(arrivals: &[Arrival]) -> (bool, bool) {
        let (own, shared) = (Oracle::new(1, 1), Oracle::new(1, 1));
        for arrival in arrivals {
            own.own(0, *arrival);
            shared.shared(0, *arrival);
        }
        (!own.is_wrong(), !shared.is_wrong())
    }

    #[test]
    fn what_may_happen_is_good() {
        let again = [arrival(0, 1, false), arrival(1, 2, false), arrival(0, 1, true)];
        assert_eq!(are_good(&again), (true, true));
        let sent_again = [arrival(0, 1, false), arrival(0, 2, false), arrival(1, 3, false)];
        assert_eq!(are_good(&sent_again), (true, true));
    }

    #[test]
    fn what_must_not_happen_is_wrong() {
        let unmarked = [arrival(0, 1, false), arrival(0, 1, false)];
        assert_eq!(are_good(&unmarked), (false, false));
        // Another consumer may have it.
        let gap = [arrival(0, 1, false), arrival(2, 3, false)];
        assert_eq!(are_good(&gap), (false, true));
        let late = [arrival(0, 5, false), arrival(1, 4, false)];
        assert_eq!(are_good(&late), (false, false));
    }

    #[test]
    fn what_did_not_come_is_missing() {
        let oracle = Oracle::new(1, 1);
        oracle.own(0, arrival(0, 1, false));
        oracle.shared(0, arrival(1, 4, false));
        assert!(!oracle.has_all(&[2]));
        oracle.shared(0, arrival(0, 3, true));
        assert!(!oracle.has_all(&[2]), "one has not come to the topic's subscriber");
        oracle.own(0, arrival(1, 5, false));
        assert!(oracle.has_all(&[2]));
    }

    #[test]
    fn a_number_goes_through_a_word() {
        let number = Number { publisher: 3, nth: 1 << 40 };
        assert_eq!(Number::of(number.word()), number);
    }
}
