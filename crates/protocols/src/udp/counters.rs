//! Counts datagrams and drops, and reports them to the log, the metrics and `explain`.

use super::{PROTOCOL, UdpOptions};
use crate::clock;
use courant::{Component, Note, Reading};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two log lines about the same cause.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// The shortest time between two updates of a cause's latest error, which has to be formatted.
const DETAIL_EVERY: Duration = Duration::from_millis(1);

/// The reason for a drop. It is an index into [`CAUSES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Kernel,
    Source,
    Rate,
    Overload,
    Malformed,
    Rejected,
    NoLeader,
}

/// The metric's label, the unit that is counted, and the explanation.
type Text = (&'static str, &'static str, &'static str);

/// The text of each [`Cause`], in the order of its variants.
const CAUSES: [Text; Cause::NoLeader as usize + 1] = [
    (
        "kernel",
        "datagram",
        "the socket's buffer was full. Raise the sysctl net.core.rmem_max, and restart",
    ),
    ("source", "datagram", "the source address is not in udp.from"),
    ("rate", "datagram", "the senders exceeded udp.rate"),
    ("overload", "datagram", "the broker could not publish as fast as they arrived"),
    ("malformed", "datagram", "of invalid syntax"),
    ("rejected", "message", "publishing failed"),
    ("no-leader", "message", "the leader was changing or unreachable, or has no udp.address"),
];

/// The counts of one node. A follower moves them to the leader, which serves the metrics.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Counts {
    received: u64,
    published: u64,
    /// The number of drops and the latest error, in the order of [`CAUSES`].
    dropped: Vec<(u64, String)>,
}

#[derive(Debug)]
pub(super) struct Counters {
    address: SocketAddr,
    namespace: String,
    /// Identifies the socket in the kernel's tables.
    inode: Option<String>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    received: u64,
    published: u64,
    /// The kernel's count when it was last read.
    kernel_seen: u32,
    drops: [Drops; CAUSES.len()],
}

#[derive(Debug, Default)]
struct Drops {
    count: u64,
    unlogged: u64,
    detail: String,
    /// The queue, topic or exchange that `detail` is about.
    destination: Option<String>,
    detailed: Option<Instant>,
    logged: Option<Instant>,
}

impl Counters {
    pub(super) fn new(options: &UdpOptions, socket: &UdpSocket) -> Self {
        let inode = rustix::fs::fstat(socket).ok().map(|stat| stat.st_ino.to_string());
        let (address, namespace) = (options.address, options.namespace.clone());
        Self { address, namespace, inode, state: Mutex::default() }
    }

    pub(super) fn received(&self, datagrams: u64) {
        self.state.lock().received += datagrams;
    }

    pub(super) fn published(&self, messages: u64) {
        self.state.lock().published += messages;
    }

    /// Counts drops. `detail` returns a sentence about the latest, or nothing.
    pub(super) fn dropped(&self, cause: Cause, count: u64, detail: impl FnOnce() -> String) {
        self.dropped_at(cause, count, || (detail(), None));
    }

    /// Like [`Self::dropped`], with the name of the destination.
    #[cold]
    pub(super) fn dropped_at(
        &self,
        cause: Cause,
        count: u64,
        detail: impl FnOnce() -> (String, Option<String>),
    ) {
        let drops = &mut self.state.lock().drops[cause as usize];
        drops.count += count;
        drops.unlogged += count;
        if drops.detailed.is_none_or(|then| clock::since(then) >= DETAIL_EVERY) {
            (drops.detail, drops.destination) = detail();
            drops.detailed = Some(clock::now());
        }
    }

    /// Logs the drops that are due.
    pub(super) fn tick(&self) {
        self.log_after(LOG_EVERY);
    }

    /// Logs all drops that have not been logged.
    pub(super) fn log(&self) {
        self.log_after(Duration::ZERO);
    }

    fn log_after(&self, pause: Duration) {
        for (cause, drops) in CAUSES.into_iter().zip(&mut self.current().drops) {
            if drops.unlogged > 0 && drops.logged.is_none_or(|then| clock::since(then) >= pause) {
                let (count, cause_name) = (std::mem::take(&mut drops.unlogged), cause.0);
                drops.logged = Some(clock::now());
                let reason = sentence(cause, count, &drops.detail);
                tracing::warn!(cause = cause_name, count, reason, "UDP input dropped");
            }
        }
    }

    /// Returns the state, with the kernel's drops up to now.
    fn current(&self) -> MutexGuard<'_, State> {
        let table = super::platform::socket_table(self.address);
        let total = self.inode.as_ref().and_then(|inode| kernel_drops(&table, inode));
        let mut state = self.state.lock();
        // The count wraps, and another thread may have read a later one.
        let new = total.map(|total| total.wrapping_sub(state.kernel_seen));
        if let Some(new) = new.filter(|new| *new < u32::MAX / 2) {
            state.kernel_seen = state.kernel_seen.wrapping_add(new);
            let drops = &mut state.drops[Cause::Kernel as usize];
            drops.count += u64::from(new);
            drops.unlogged += u64::from(new);
        }
        state
    }

    /// Removes the counts, or returns `None` if all are zero.
    pub(super) fn take(&self) -> Option<Counts> {
        let state = &mut *self.state.lock();
        if state.received + state.published == 0 && state.drops.iter().all(|it| it.count == 0) {
            return None;
        }
        let dropped = state.drops.iter_mut();
        Some(Counts {
            received: std::mem::take(&mut state.received),
            published: std::mem::take(&mut state.published),
            dropped: dropped.map(|it| (std::mem::take(&mut it.count), it.detail.clone())).collect(),
        })
    }

    /// Adds the counts of another node, which has logged them.
    pub(super) fn add(&self, counts: Counts) {
        let state = &mut *self.state.lock();
        state.received += counts.received;
        state.published += counts.published;
        for (drops, (count, detail)) in state.drops.iter_mut().zip(counts.dropped) {
            if count > 0 {
                (drops.count, drops.detail) = (drops.count + count, detail);
            }
        }
    }
}

impl Component for Counters {
    fn name(&self) -> &str {
        PROTOCOL
    }

    fn namespace(&self) -> &str {
        &self.namespace
    }

    fn readings(&self) -> Vec<Reading> {
        let state = self.current();
        let dropped = CAUSES.into_iter().zip(&state.drops).map(|(cause, drops)| {
            let help = "Datagrams, or messages in them, that were dropped.";
            Reading::new("udp_dropped_total", help, drops.count).label("cause", cause.0)
        });
        let totals = [
            Reading::new("udp_datagrams_total", "Datagrams that were read.", state.received),
            Reading::new("udp_published_total", "Messages published over UDP.", state.published),
        ];
        totals.into_iter().chain(dropped).collect()
    }

    fn notes(&self) -> Vec<Note> {
        let state = self.current();
        let mut notes = vec![Note::new(format!(
            "The UDP listener on {} has read {} and published {}.",
            self.address,
            plural(state.received, "datagram"),
            plural(state.published, "message")
        ))];
        for (cause, drops) in CAUSES.into_iter().zip(&state.drops) {
            if drops.count > 0 {
                let note = Note::new(sentence(cause, drops.count, &drops.detail));
                notes.push(drops.destination.iter().fold(note, Note::about));
            }
        }
        notes
    }
}

fn sentence((_, unit, reason): Text, count: u64, detail: &str) -> String {
    let sentence = format!("UDP dropped {} because {reason}. {detail}", plural(count, unit));
    sentence.trim_end().to_owned()
}

fn plural(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// Finds a socket's drops in Linux's table, where the inode is the tenth column and the drops are
/// the last.
fn kernel_drops(table: &str, inode: &str) -> Option<u32> {
    let row = table.lines().find(|row| row.split_whitespace().nth(9) == Some(inode))?;
    row.split_whitespace().last()?.parse().ok()
}
