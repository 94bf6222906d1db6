//! Remembers the rows that were rejected because their destination or binding was missing or
//! denied, so that the relay can retry them. A deploy often causes this for a moment.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use courant::cluster::ShardSet;
use courant::{Destination, Operation, Refusal, Session};
use tokio::time::Instant;

use super::message::{destination_of, parse_destination};
use super::table::{Key, Row};

/// The most destinations and rows that are remembered. The oldest destination is forgotten first.
const DESTINATIONS_MAX: usize = 1024;
pub(super) const ROWS_MAX: usize = 100_000;
/// The interval between checks of a destination that has no new rows.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a row is retried.
pub(super) const RETRY_FOR: Duration = Duration::from_hours(1);
/// The first and the longest pause between two retries of a row.
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// How long all rows of a new topic wait for its first subscriber, and then for the others.
const FIRST_SUBSCRIBER_WAIT: Duration = Duration::from_mins(1);
const MORE_SUBSCRIBERS_WAIT: Duration = Duration::from_secs(10);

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

/// The rows that will be retried, by destination.
#[derive(Debug, Default)]
pub(super) struct Unavailable {
    /// The shards that have no leader. A check that needs one would close the session.
    pub(super) stopped: ShardSet,
    destinations: BTreeMap<String, Waiting>,
    /// The destination of each row.
    index: HashMap<Key, String>,
}

#[derive(Debug)]
struct Waiting {
    rows: HashMap<Key, Retry>,
    state: State,
    /// When its latest row was added.
    added_at: Instant,
    check_at: Instant,
    is_paused: bool,
}

/// The result of a destination's last check.
#[derive(Debug, Clone, Copy)]
enum State {
    Unchecked,
    Rejecting(Refusal),
    /// The topic's new rows wait until this time, and its rejected ones remain.
    WithoutSubscribers(Instant),
    /// All rows wait until this time.
    Available(Instant),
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
            if self.contains(&key) || !self.reserve(&destination) {
                continue;
            }
            self.index.insert(key.clone(), destination.clone());
            let waiting = self.destinations.entry(destination).or_insert_with(|| Waiting {
                rows: HashMap::new(),
                state: State::Unchecked,
                added_at: now,
                check_at: now,
                is_paused: false,
            });
            let due_at = if lacks_binding { now + PAUSE_MIN } else { now };
            waiting.rows.insert(key, Retry { due_at, pause: PAUSE_MIN, ends_at: now + RETRY_FOR });
            waiting.added_at = now;
        }
    }

    /// Returns true if another row fits, for which it may forget the oldest other destination.
    fn reserve(&mut self, destination: &str) -> bool {
        let own = self.destinations.get(destination).map(|it| it.rows.len());
        if own >= Some(ROWS_MAX / 2) {
            return false;
        }
        if self.index.len() >= ROWS_MAX
            || own.is_none() && self.destinations.len() >= DESTINATIONS_MAX
        {
            let others = self.destinations.iter().filter(|(name, _)| *name != destination);
            let oldest = others.min_by_key(|(_, it)| it.added_at).map(|(name, _)| name.clone());
            let removed = oldest.and_then(|name| self.destinations.remove(&name));
            for key in removed.iter().flat_map(|it| it.rows.keys()) {
                self.index.remove(key);
            }
        }
        true
    }

    /// Returns the longest pause before the next call of [`Self::due`].
    pub(super) fn poll_max(&self) -> Duration {
        if self.index.is_empty() { Duration::MAX } else { CHECK_INTERVAL }
    }

    /// Makes all rows due after a reconnect, which may have interrupted their retry.
    pub(super) fn end_backoff(&mut self) {
        self.destinations.values_mut().for_each(|it| it.end_backoff(Instant::now()));
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.index.contains_key(key)
    }

    pub(super) fn forget(&mut self, key: &Key) {
        let destination = self.index.remove(key);
        if let Some(waiting) = destination.and_then(|it| self.destinations.get_mut(&it)) {
            waiting.rows.remove(key);
        }
    }

    /// Returns the new topics, all of whose rows wait for subscribers.
    pub(super) fn paused(&self) -> Vec<String> {
        self.destinations.iter().filter(|(_, it)| it.is_paused).map(|it| it.0.clone()).collect()
    }

    /// Returns the error of a destination's last check. New rows must get it even if the
    /// destination has appeared since, or they would overtake the earlier ones.
    pub(super) fn error(&self, destination: &str, key: &Key) -> Option<Refusal> {
        match self.destinations.get(destination)?.state {
            State::Rejecting(refusal) => Some(refusal),
            // The last subscriber has left during the retry, so the row is rejected again.
            State::WithoutSubscribers(_) if self.contains(key) => Some(Refusal::NoSuchTopic),
            _ => None,
        }
    }

    /// Checks the destinations of a page and those whose turn has come. Returns the rows to retry,
    /// which stay remembered in case that fails.
    pub(super) async fn due(&mut self, page: &[Row], session: &mut Session) -> Vec<Key> {
        let (now, mut due) = (Instant::now(), Vec::new());
        self.destinations.retain(|_, it| !it.rows.is_empty());
        if self.index.is_empty() {
            return due;
        }
        let in_page: HashSet<_> = page.iter().filter_map(destination_of).collect();
        for (destination, waiting) in &mut self.destinations {
            if now < waiting.check_at && !in_page.contains(destination.as_bytes()) {
                continue;
            }
            waiting.check_at = now + CHECK_INTERVAL;
            if needs_any_of(self.stopped, destination, session).await {
                waiting.rows.values_mut().for_each(|it| it.ends_at = now + RETRY_FOR);
                continue;
            }
            for (key, _) in waiting.rows.extract_if(|_, it| it.ends_at <= now) {
                self.index.remove(&key);
            }
            let next = waiting.state.next(destination, session, now).await;
            if let (State::Rejecting(_) | State::WithoutSubscribers(_), State::Available(_)) =
                (waiting.state, next)
            {
                waiting.end_backoff(now);
            }
            waiting.state = next;
            waiting.is_paused = matches!(waiting.state,
                State::WithoutSubscribers(until) | State::Available(until) if now < until);
            if matches!(waiting.state, State::Available(_)) && !waiting.is_paused {
                for (key, retry) in waiting.rows.iter_mut().filter(|(_, it)| it.due_at <= now) {
                    retry.due_at = now + retry.pause;
                    retry.pause = PAUSE_MAX.min(retry.pause * 4);
                    due.push(key.clone());
                }
            }
        }
        due
    }
}

/// Returns true if the check of a destination may ask one of these shards.
async fn needs_any_of(shards: ShardSet, destination: &str, session: &mut Session) -> bool {
    let Ok(to) = parse_destination(destination, None) else { return false };
    let has_owner = shards.has(session.owner(to.name()));
    if has_owner || shards.is_empty() || !matches!(to, Destination::Topic(_)) {
        return has_owner;
    }
    let to = session.destination(to);
    session.shards_for(to).await.unwrap_or(shards).iter().any(|it| shards.has(it))
}

impl Waiting {
    /// Makes all rows due, so that newer ones do not overtake them.
    fn end_backoff(&mut self, now: Instant) {
        self.rows.values_mut().for_each(|it| it.due_at = now);
    }
}

impl State {
    /// Checks a destination. The state stays as it is while a shard cannot be reached.
    async fn next(self, destination: &str, session: &mut Session, now: Instant) -> Self {
        let Ok(to) = parse_destination(destination, None) else { return self };
        let (is_missing, error) = match to {
            // The permission depends on the routing key of each row.
            Destination::Exchange("amq.topic", _) => return Self::Available(now),
            Destination::Exchange(name, _) => {
                (!session.routed().has_exchange(name).await, Refusal::NoSuchExchange)
            }
            Destination::Queue(_) => {
                (session.routed().is_missing(to, Operation::Publish).await, Refusal::NoSuchQueue)
            }
            // The search for its subscribers finds out whether it is missing.
            Destination::Topic(_) => (false, Refusal::NoSuchTopic),
        };
        if session.outbox().is_closed() {
            return self;
        }
        if session.routed().may_publish(to).await == Err(Refusal::NotAllowed) {
            return Self::Rejecting(Refusal::NotAllowed);
        }
        let Destination::Topic(topic) = to else {
            return if is_missing { Self::Rejecting(error) } else { Self::Available(now) };
        };
        // A subscriber with a pattern also receives a topic that nobody has declared.
        match (session.routed().has_subscribers(topic).await, self) {
            (Err(Refusal::NoSuchTopic), _) => Self::Rejecting(error),
            (Err(_), _)
            | (Ok(false), Self::WithoutSubscribers(_))
            | (Ok(true), Self::Available(_)) => self,
            (Ok(false), _) => Self::WithoutSubscribers(now + FIRST_SUBSCRIBER_WAIT),
            (Ok(true), _) => Self::Available(now + MORE_SUBSCRIBERS_WAIT),
        }
    }
}
