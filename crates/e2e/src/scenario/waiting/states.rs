//! The states in which messages wait: how they get there, what the broker reports, and the order in
//! which they have to arrive.

use crate::random::mix;

/// The number of forks, MQTT sessions, and keys in the states that have them.
pub(super) const FORKS: u64 = 100;
pub(super) const SESSIONS: u64 = 10_000;
const KEYS: u64 = 1_000;

/// What a worker does with the messages while the queue is being filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Worker {
    None,
    Ack,
    /// It nacks each message with a delay.
    Nack,
    Reject,
    /// It keeps this many messages, which block the others, and has capacity for more.
    Hold(u64),
}

/// How the messages become available after the restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    AtOnce,
    /// They are due at the same time.
    Later,
    /// They become due in a random order, while the consumer takes them.
    Scattered,
    /// They become due in a random order, before the consumer starts.
    Overdue,
    Rewind,
    /// The queue has been forked, and the last fork is consumed.
    Fork,
    /// Each MQTT session connects.
    Sessions,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    pub(super) name: &'static str,
    /// The queue, and the options of its declaration.
    pub(super) queue: (&'static str, &'static str),
    /// Returns the options with which a message is published.
    pub(super) options: fn(u64) -> String,
    pub(super) worker: Worker,
    /// The queue in which the messages wait, and the count that has to include them all.
    pub(super) waits_in: (&'static str, &'static str),
    pub(super) release: Release,
    /// Returns a message's line and its rank there. The ranks of each line have to increase.
    pub(super) order: fn(u64) -> (u64, u64),
}

impl State {
    pub(super) fn is_scattered(&self) -> bool {
        matches!(self.release, Release::Scattered | Release::Overdue)
    }
}

const READY: State = State {
    name: "ready",
    queue: ("jobs", ""),
    options: |_| String::new(),
    worker: Worker::None,
    waits_in: ("jobs", "ready"),
    release: Release::AtOnce,
    order: |number| (0, number),
};

fn priority(number: u64) -> u64 {
    mix(number) % 10
}

pub(super) const STATES: [State; 14] = [
    READY,
    State {
        name: "retried",
        worker: Worker::Nack,
        waits_in: ("jobs", "delayed"),
        release: Release::Later,
        ..READY
    },
    State { name: "delayed", waits_in: ("jobs", "delayed"), release: Release::Scattered, ..READY },
    State { name: "overdue", waits_in: ("jobs", "delayed"), release: Release::Overdue, ..READY },
    State {
        name: "expiring",
        options: |number| format!(" ttl:{}", 86_400_000 + mix(number) % 86_400_000),
        ..READY
    },
    State {
        name: "prioritized",
        options: |number| format!(" priority:{}", priority(number)),
        order: |number| (0, (9 - priority(number)) << 48 | number),
        ..READY
    },
    State { name: "key", options: |_| " ordering:a".into(), worker: Worker::Hold(1), ..READY },
    State {
        name: "keys",
        options: |number| format!(" ordering:{}", number % KEYS),
        worker: Worker::Hold(KEYS),
        order: |number| (number % KEYS, number),
        ..READY
    },
    State {
        name: "fair",
        queue: ("jobs", " fair_share:yes key_concurrency:1"),
        options: |number| format!(" ordering:{}", number % KEYS),
        worker: Worker::Hold(KEYS),
        order: |number| (number % KEYS, number),
        ..READY
    },
    State {
        name: "retained",
        queue: ("jobs", " retain:604800000"),
        worker: Worker::Ack,
        waits_in: ("jobs", "retained"),
        release: Release::Rewind,
        ..READY
    },
    State { name: "forked", release: Release::Fork, ..READY },
    State {
        name: "dead",
        queue: ("jobs", " dead_letter:queue:jobs/dead"),
        worker: Worker::Reject,
        waits_in: ("jobs/dead", "ready"),
        ..READY
    },
    State {
        name: "results",
        queue: ("jobs/results", " message_ttl:86400000 dead_letter:none"),
        options: |number| format!(" correlation_id:{number}"),
        waits_in: ("jobs/results", "ready"),
        ..READY
    },
    State { name: "sessions", release: Release::Sessions, ..READY },
];
