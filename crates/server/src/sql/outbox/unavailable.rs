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
    /// The relay cannot check for a binding, so it retries such a row after each pause.
    pub(super) lacks_binding: bool,
}

impl Retryable {
    /// Selects the rows with the errors that [`Self::new`] accepts.
    pub(super) const CONDITION: &str = "o.error LIKE '% does not exist in namespace %' \
        OR o.error LIKE '% lacks the publish permission%' OR o.error LIKE 'permission denied%' \
        OR o.error LIKE 'no binding of %'";

    pub(super) fn new(destination: &str, key: &Key, refusal: Refusal) -> Option<Self> {
        let lacks_binding = match refusal {
            Refusal::NoSuchBinding => true,
            Refusal::NoSuchQueue
            | Refusal::NoSuchTopic
            | Refusal::NoSuchExchange
            | Refusal::NotAllowed => false,
            _ => return None,
        };
        Some(Self { destination: destination.to_owned(), key: key.clone(), lacks_binding })
    }
}

/// The retries of each row, by destination.
#[derive(Debug, Default)]
pub(super) struct Unavailable(BTreeMap<String, Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    rows: HashMap<Key, Retry>,
    /// When a topic was first found to be available.
    appeared_at: Option<Instant>,
    is_paused: bool,
}

#[derive(Debug)]
struct Retry {
    due_at: Instant,
    /// The pause that follows the next retry.
    pause: Duration,
    ends_at: Instant,
}

impl Unavailable {
    pub(super) fn add(&mut self, rows: Vec<Retryable>) {
        let now = Instant::now();
        for Retryable { destination, key, lacks_binding } in rows {
            if self.0.len() < DESTINATIONS_MAX || self.0.contains_key(&destination) {
                let rows = &mut self.0.entry(destination).or_default().rows;
                let due_at = if lacks_binding { now + PAUSE_MIN } else { now };
                let retry = Retry { due_at, pause: PAUSE_MIN, ends_at: now + RETRY_FOR };
                if rows.len() < ROWS_MAX {
                    rows.entry(key).or_insert(retry);
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.values().any(|it| it.rows.contains_key(key))
    }

    pub(super) fn forget(&mut self, key: &Key) {
        for waiting in self.0.values_mut() {
            waiting.rows.remove(key);
        }
    }

    /// Returns the new topics, all of whose rows wait for subscribers.
    pub(super) fn paused(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, it)| it.is_paused).map(|(name, _)| name.as_str())
    }

    /// Returns the rows whose retry is due and whose destination is available, or `None` if there
    /// are none and no topic has been paused. The rows stay remembered, in case the retry fails.
    pub(super) async fn due(&mut self, session: &mut Session) -> Option<Vec<Key>> {
        let (now, mut due) = (Instant::now(), None::<Vec<Key>>);
        for (destination, Waiting { rows, appeared_at, is_paused }) in &mut self.0 {
            rows.retain(|_, it| now < it.ends_at);
            *is_paused = appeared_at.is_some_and(|then| now < then + TOPIC_PAUSE);
            if *is_paused
                || rows.values().all(|it| it.due_at > now)
                || !is_available(destination, session).await
            {
                continue;
            }
            let due = due.get_or_insert_default();
            if destination.starts_with("topic:") && appeared_at.is_none() {
                (*appeared_at, *is_paused) = (Some(now), true);
                continue;
            }
            for (key, retry) in rows.iter_mut().filter(|(_, it)| it.due_at <= now) {
                retry.due_at = now + retry.pause;
                retry.pause = PAUSE_MAX.min(retry.pause * 4);
                due.push(key.clone());
            }
        }
        self.0.retain(|_, it| !it.rows.is_empty());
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
