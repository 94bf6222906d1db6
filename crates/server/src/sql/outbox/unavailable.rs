//! Remembers the rows that were rejected because their destination or binding was missing or
//! denied, so that the relay can retry them. A deploy often causes this for a moment.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use courant::{Destination, Operation, Refusal, Session};
use tokio::time::Instant;

use super::message::parse_destination;
use super::table::Key;

/// Each destination is checked for every page.
const DESTINATIONS_MAX: usize = 64;
/// The most rows that are remembered for one destination, or are found again after a restart.
pub(super) const ROWS_MAX: usize = 10_000;
/// How long a row is retried.
pub(super) const RETRY_FOR: Duration = Duration::from_hours(1);
/// The first and the longest pause between two retries of a row.
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// How long the rows of a new topic wait for its subscribers, without which they reach nobody.
const TOPIC_PAUSE: Duration = Duration::from_secs(10);

/// A rejected row that may be accepted later.
#[derive(Debug)]
pub(super) struct Retryable {
    pub(super) destination: String,
    pub(super) key: Key,
    pub(super) missing: Missing,
}

/// The thing that a row is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The relay cannot check for a binding, so it retries the row after each pause.
    Binding,
    Topic,
    /// A queue, an exchange or a permission.
    Other,
}

impl Retryable {
    /// Selects the rows with the errors that [`Self::new`] accepts.
    pub(super) const CONDITION: &str = "o.error LIKE '% does not exist in namespace %' \
        OR o.error LIKE '% lacks the publish permission%' OR o.error LIKE 'permission denied%' \
        OR o.error LIKE 'no binding of %'";

    pub(super) fn new(destination: &str, key: &Key, refusal: Refusal) -> Option<Self> {
        let missing = match refusal {
            Refusal::NoSuchBinding => Missing::Binding,
            Refusal::NoSuchTopic => Missing::Topic,
            Refusal::NoSuchQueue | Refusal::NoSuchExchange | Refusal::NotAllowed => Missing::Other,
            _ => return None,
        };
        Some(Self { destination: destination.to_owned(), key: key.clone(), missing })
    }
}

/// The retries of each row, by destination.
#[derive(Debug, Default)]
pub(super) struct Unavailable(BTreeMap<String, HashMap<Key, Retry>>);

#[derive(Debug)]
struct Retry {
    due_at: Instant,
    /// The pause that follows the next retry.
    pause: Duration,
    ends_at: Instant,
    missing: Missing,
}

impl Unavailable {
    pub(super) fn add(&mut self, rows: Vec<Retryable>) {
        let now = Instant::now();
        for Retryable { destination, key, missing } in rows {
            if self.0.len() < DESTINATIONS_MAX || self.0.contains_key(&destination) {
                let rows = self.0.entry(destination).or_default();
                let due_at = if missing == Missing::Binding { now + PAUSE_MIN } else { now };
                let retry = Retry { due_at, pause: PAUSE_MIN, ends_at: now + RETRY_FOR, missing };
                if rows.len() < ROWS_MAX {
                    rows.entry(key).or_insert(retry);
                }
            }
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.values().any(|rows| rows.contains_key(key))
    }

    pub(super) fn forget(&mut self, key: &Key) {
        for rows in self.0.values_mut() {
            rows.remove(key);
        }
    }

    /// Returns the rows whose retry is due and whose destination is available. They stay
    /// remembered, in case the retry fails.
    pub(super) async fn due(&mut self, session: &mut Session) -> Vec<Key> {
        let (now, mut due) = (Instant::now(), Vec::new());
        for (destination, rows) in &mut self.0 {
            rows.retain(|_, it| now < it.ends_at);
            if rows.values().any(|it| it.due_at <= now) && is_available(destination, session).await
            {
                for (key, retry) in rows.iter_mut().filter(|(_, it)| it.due_at <= now) {
                    if retry.missing == Missing::Topic {
                        (retry.due_at, retry.missing) = (now + TOPIC_PAUSE, Missing::Other);
                        continue;
                    }
                    retry.due_at = now + retry.pause;
                    retry.pause = PAUSE_MAX.min(retry.pause * 4);
                    due.push(key.clone());
                }
            }
        }
        self.0.retain(|_, rows| !rows.is_empty());
        due
    }
}

async fn is_available(destination: &str, session: &mut Session) -> bool {
    let Ok(to) = parse_destination(destination, None) else { return false };
    let exists = match to {
        // The permission depends on the routing key of each row.
        Destination::Exchange("amq.topic", _) => return true,
        Destination::Exchange(name, _) => session.routed().has_exchange(name).await,
        _ => !session.routed().is_missing(to, Operation::Publish).await,
    };
    exists && session.routed().may_publish(to).await.is_ok()
}
