//! Remembers the rows that were rejected because their destination was missing or denied, so that
//! the relay can retry them once it is available. A deploy often causes this for a moment.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use courant::{Destination, Operation, Session};
use tokio::time::Instant;

use super::message::parse_destination;
use super::table::Key;

/// Each destination is checked for every page.
const DESTINATIONS_MAX: usize = 64;
/// The most rows that are remembered for one destination.
const ROWS_MAX: usize = 10_000;
/// How long a destination is remembered after its last rejected row.
const REMEMBER_FOR: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(super) struct Unavailable(BTreeMap<String, Rejected>);

#[derive(Debug)]
struct Rejected {
    rows: Vec<Key>,
    last_at: Instant,
    /// The rows of the last retry, which get no further one if they are rejected again.
    retried: HashSet<Key>,
}

impl Unavailable {
    pub(super) fn add(&mut self, rows: Vec<(String, Key)>) {
        let last_at = Instant::now();
        for (destination, key) in rows {
            if self.0.len() < DESTINATIONS_MAX || self.0.contains_key(&destination) {
                let new = Rejected { rows: Vec::new(), last_at, retried: HashSet::new() };
                let rejected = self.0.entry(destination).or_insert(new);
                rejected.last_at = last_at;
                if rejected.rows.len() < ROWS_MAX && !rejected.retried.contains(&key) {
                    rejected.rows.push(key);
                }
            }
        }
    }

    /// Returns the rows whose destinations have become available, and forgets them.
    pub(super) async fn take_available(&mut self, session: &mut Session) -> Vec<Key> {
        self.0.retain(|_, it| it.last_at.elapsed() < REMEMBER_FOR);
        let mut rows = Vec::new();
        for (destination, rejected) in self.0.iter_mut().filter(|(_, it)| !it.rows.is_empty()) {
            let Ok(to) = parse_destination(destination, None) else { continue };
            let exists = match to {
                Destination::Exchange(name, _) => session.routed().has_exchange(name).await,
                _ => !session.routed().is_missing(to, Operation::Publish).await,
            };
            if exists && session.routed().may_publish(to).await.is_ok() {
                rejected.retried = rejected.rows.iter().cloned().collect();
                rows.append(&mut rejected.rows);
            }
        }
        rows
    }
}
