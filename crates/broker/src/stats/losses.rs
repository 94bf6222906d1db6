//! Counts and logs every dropped message and every denied request.
//!
//! All reports go through [`Losses::note`], which only updates memory and may be called under any
//! lock. A background job writes the lines. The first event of a kind is logged at once, and later
//! ones as a sum every [`PERIOD_MS`]. No event is left out of the counts in the log.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use courant_engine::internal::is_internal;
use courant_engine::{Denial, LastDenial, Operation, Refusal};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::error::Refused;
use crate::stats::Stats;
use crate::stats::audit::{self, Audit};

/// The shortest time between two lines about the same user, object and reason.
const PERIOD_MS: u64 = 10_000;
/// The most combinations of user, object and reason that get their own lines at a time.
const LINES_MAX: usize = 100;
/// How long `explain` reports drops after the last one.
const RECENT_MS: u64 = 600_000;
/// How long it reports an expired queue. Messages that the queue misses later are not counted.
const EXPIRED_MS: u64 = 3_600_000;
/// The most topics without subscribers that are kept for `explain`.
const UNHEARD_MAX: usize = 32;
/// The most labels that are accepted from other nodes.
const LABELS_MAX: usize = 256;
/// The most bytes of an object's name in a line.
const OBJECT_BYTES_MAX: usize = 255;
/// The reason under which `explain` reports the messages of a queue that has expired.
pub(crate) const EXPIRED_QUEUE: &str = "expired-queue";
/// The reasons for drops that also occur in a healthy system.
const ORDINARY: [&str; 7] = [
    "expired",
    "duplicate",
    "unroutable",
    "purged",
    "queue-deleted",
    "subscriber-closed",
    "unsubscribed",
];

/// The client that an event is about. The broker's own drops have only a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Party {
    pub(crate) user: String,
    /// How the user has logged in, such as `password` or `token:NAME`.
    pub(crate) credential: String,
    pub(crate) namespace: String,
    pub(crate) protocol: &'static str,
    pub(crate) client_id: Box<str>,
    pub(crate) source: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Loss {
    Denied { protocol: &'static str, permission: &'static str },
    Dropped { reason: &'static str },
}

/// The number of events of one kind, as it travels between nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentTotal {
    /// Set for a denial.
    protocol: Option<String>,
    /// The permission or the reason.
    label: String,
    count: u64,
}

/// Returns a constant for a label from another node. Labels are literals there, so they are few.
fn intern(label: &str) -> &'static str {
    static ALL: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    if !all.contains(label) && all.len() < LABELS_MAX {
        all.insert(label.to_owned().leak());
    }
    all.get(label).copied().unwrap_or("other")
}

/// The events that share a log line.
#[derive(Debug, Clone)]
struct Line {
    loss: Loss,
    party: Party,
    object: String,
    /// The routing key of the last event, if it has one.
    key: String,
    /// The events that have not been logged yet.
    count: u64,
    next_ms: u64,
}

/// The messages of clients that were dropped or denied for one reason, without a long pause.
#[derive(Debug, Clone)]
pub(crate) struct RecentDrops {
    pub(crate) reason: &'static str,
    pub(crate) namespace: String,
    pub(crate) object: String,
    pub(crate) count: u64,
    /// Set for denied requests, whose `reason` is the missing permission.
    pub(crate) denied_user: Option<String>,
    /// The routing key of an unroutable message.
    pub(crate) key: Option<String>,
    pub(crate) is_from_schedule: bool,
    /// The error that the publishers got, unless the messages were dropped silently.
    pub(crate) error: Option<Refusal>,
    pub(crate) last_ms: u64,
}

impl RecentDrops {
    fn new(reason: &'static str, party: &Party, object: &str, count: u64, last_ms: u64) -> Self {
        Self {
            reason,
            namespace: party.namespace.clone(),
            object: object[..object.floor_char_boundary(OBJECT_BYTES_MAX)].to_owned(),
            count,
            denied_user: None,
            key: None,
            is_from_schedule: party.protocol == "schedule",
            error: None,
            last_ms,
        }
    }

    fn is_recent(&self, now_ms: u64) -> bool {
        let ms_max = if self.reason == EXPIRED_QUEUE { EXPIRED_MS } else { RECENT_MS };
        now_ms.saturating_sub(self.last_ms) < ms_max
    }

    fn is_about(&self, other: &Self) -> bool {
        (self.reason, &self.namespace, &self.object, &self.denied_user)
            == (other.reason, &other.namespace, &other.object, &other.denied_user)
    }
}

#[derive(Debug, Default)]
struct Table {
    recent: Vec<RecentDrops>,
    /// These have a list of their own, so that they cannot displace real losses.
    rejected: Vec<RecentDrops>,
    /// The namespaces and routing keys of topics without subscribers, the latest first.
    unheard: VecDeque<(String, Vec<u8>, u64)>,
    totals: BTreeMap<Loss, u64>,
    lines: Vec<Line>,
    /// The events that found no free line, and when they are logged next.
    others: HashMap<Loss, u64>,
    others_next_ms: u64,
}

impl Table {
    /// Keeps the drops of a line for `explain`. A queue's own drops are part of its diagnosis.
    fn remember(&mut self, Line { loss, party, object, key, count, .. }: &Line, last_ms: u64) {
        let (Loss::Dropped { reason } | Loss::Denied { permission: reason, .. }) = *loss;
        let is_ordinary = ORDINARY.contains(&reason) && reason != "unroutable";
        if party.protocol.is_empty() || is_ordinary {
            return;
        }
        self.add(RecentDrops {
            denied_user: matches!(loss, Loss::Denied { .. }).then(|| party.user.clone()),
            key: Some(key.clone()).filter(|it| !it.is_empty()),
            ..RecentDrops::new(reason, party, object, *count, last_ms)
        });
    }

    fn add(&mut self, mut new: RecentDrops) {
        self.recent.retain(|it| it.is_recent(new.last_ms));
        let is_same = |it: &mut RecentDrops| it.is_about(&new);
        new.count += self.recent.extract_if(.., is_same).map(|it| it.count).sum::<u64>();
        self.recent.truncate(LINES_MAX - 1);
        self.recent.insert(0, new);
    }
}

#[derive(Debug)]
pub(crate) struct Losses {
    stats: Arc<Stats>,
    table: Mutex<Table>,
    news: Notify,
}

impl Losses {
    pub(crate) fn new(stats: &Arc<Stats>) -> Self {
        Self { stats: Arc::clone(stats), table: Mutex::default(), news: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts events and schedules their log line.
    #[cold]
    pub(crate) fn note(&self, loss: Loss, party: &Party, object: &str, count: u64) {
        self.note_with_key(loss, party, (object, ""), count);
    }

    fn note_with_key(&self, loss: Loss, party: &Party, (object, key): (&str, &str), count: u64) {
        self.count(loss, count);
        let object = &object[..object.floor_char_boundary(OBJECT_BYTES_MAX)];
        let table = &mut *self.lock();
        let is_same = |line: &&mut Line| {
            line.loss == loss
                && line.object == object
                && line.party.user == party.user
                && line.party.namespace == party.namespace
        };
        if let Some(line) = table.lines.iter_mut().find(is_same) {
            line.count += count;
            key.clone_into(&mut line.key);
        // One kind of event cannot take the lines of all others.
        } else if table.lines.len() < LINES_MAX
            && table.lines.iter().filter(|line| line.loss == loss).count() < LINES_MAX / 5
        {
            let (party, object) = (party.clone(), object.to_owned());
            table.lines.push(Line { loss, party, object, key: key.to_owned(), count, next_ms: 0 });
        } else {
            *table.others.entry(loss).or_default() += count;
        }
    }

    /// Counts events without logging them.
    fn count(&self, loss: Loss, count: u64) {
        let is_denial = matches!(loss, Loss::Denied { .. });
        Stats::add(if is_denial { &self.stats.denied } else { &self.stats.dropped }, count);
        *self.lock().totals.entry(loss).or_default() += count;
        self.news.notify_one();
    }

    /// Waits for new events, and takes their counts. A home passes these on to the leader.
    pub(crate) async fn take_totals(&self) -> Vec<SentTotal> {
        self.news.notified().await;
        let sent = |(loss, count)| match loss {
            Loss::Denied { protocol, permission } => SentTotal {
                protocol: Some(protocol.to_owned()),
                label: permission.to_owned(),
                count,
            },
            Loss::Dropped { reason } => {
                SentTotal { protocol: None, label: reason.to_owned(), count }
            }
        };
        std::mem::take(&mut self.lock().totals).into_iter().map(sent).collect()
    }

    /// Counts events that a home has already logged.
    pub(crate) fn add_total(&self, SentTotal { protocol, label, count }: &SentTotal) {
        let loss = match protocol.as_deref().map(intern) {
            Some(protocol) => Loss::Denied { protocol, permission: intern(label) },
            None => Loss::Dropped { reason: intern(label) },
        };
        self.count(loss, *count);
    }

    /// Reports messages that a queue dropped by itself.
    pub(crate) fn dropped_by_queue(
        &self,
        reason: &'static str,
        namespace: &str,
        queue: &str,
        count: u64,
    ) {
        let party = Party { namespace: namespace.to_owned(), ..Party::default() };
        self.note(Loss::Dropped { reason }, &party, queue, count);
    }

    /// Keeps the messages of an expired queue for `explain`. Its deletion counts and logs them.
    pub(crate) fn note_expired_queue(&self, namespace: &str, queue: &str, count: u64, now_ms: u64) {
        let party = Party { namespace: namespace.to_owned(), ..Party::default() };
        self.lock().add(RecentDrops::new(EXPIRED_QUEUE, &party, queue, count, now_ms));
    }

    /// Returns the routing keys of the topics that have lately reached nobody, with those times.
    pub(crate) fn unheard(&self, namespace: &str, now_ms: u64) -> Vec<(Vec<u8>, u64)> {
        let table = self.lock();
        let all = table.unheard.iter();
        let all = all.filter(|it| it.0 == namespace && now_ms.saturating_sub(it.2) < RECENT_MS);
        all.map(|(_, key, at_ms)| (key.clone(), *at_ms)).collect()
    }

    /// Returns the number of events of each kind since the start.
    pub(crate) fn totals(&self) -> Vec<(Loss, u64)> {
        self.lock().totals.iter().map(|(loss, count)| (*loss, *count)).collect()
    }

    /// Returns the drops that have been logged in the last minutes, the latest first.
    pub(crate) fn recent(&self, now_ms: u64) -> Vec<RecentDrops> {
        let table = self.lock();
        let is_recent = |it: &&RecentDrops| it.is_recent(now_ms);
        let dropped = table.recent.iter().filter(is_recent);
        // A protocol that cannot report an error also counts the message as dropped.
        let is_new = |it: &&RecentDrops| !dropped.clone().any(|other| other.is_about(it));
        let rejected = table.rejected.iter().filter(is_recent).filter(is_new);
        dropped.clone().chain(rejected).cloned().collect()
    }

    /// Writes the log lines that are due. Call it without holding a lock.
    pub(crate) fn write_due(&self, now_ms: u64) {
        self.take_due(now_ms).iter().for_each(Line::write);
    }

    fn take_due(&self, now_ms: u64) -> Vec<Line> {
        let table = &mut *self.lock();
        let mut due = Vec::new();
        table.lines.retain_mut(|line| {
            if line.next_ms > now_ms {
                return true;
            }
            let is_active = line.count > 0;
            due.extend(is_active.then(|| line.clone()));
            (line.count, line.next_ms) = (0, now_ms.saturating_add(PERIOD_MS));
            is_active
        });
        for line in &due {
            table.remember(line, now_ms);
        }
        if !table.others.is_empty() && table.others_next_ms <= now_ms {
            table.others_next_ms = now_ms.saturating_add(PERIOD_MS);
            for (loss, count) in table.others.drain() {
                let (object, key) = ("(others)".to_owned(), String::new());
                due.push(Line { loss, party: Party::default(), object, key, count, next_ms: 0 });
            }
        }
        due
    }
}

impl Line {
    fn write(&self) {
        let Self { loss, party, object, count, .. } = self;
        let given = |text| Some(text).filter(|text: &&str| !text.is_empty());
        let (user, namespace) = (given(&party.user), given(&party.namespace));
        let (protocol, client_id) = (given(party.protocol), given(&party.client_id));
        let source = party.source.map(tracing::field::display);
        // `tracing` needs the level and the field names at compile time.
        macro_rules! log {
            ($level:ident, $cause:ident, $message:literal) => {
                tracing::$level!(
                    user, namespace, object, $cause, protocol, client_id, source, count, $message
                )
            };
        }
        match *loss {
            Loss::Denied { permission, .. } => {
                log!(warn, permission, "permission denied");
                audit::Entry::of(party, permission, object, "denied").write_to_file();
            }
            Loss::Dropped { reason } if ORDINARY.contains(&reason) => {
                log!(info, reason, "messages dropped");
            }
            Loss::Dropped { reason } => log!(warn, reason, "messages dropped"),
        }
    }
}

/// Reports the denials and drops of one session. It stays valid after the session has ended.
#[derive(Debug, Clone)]
pub struct Reporter {
    pub(crate) losses: Arc<Losses>,
    pub(crate) party: Arc<Party>,
    pub(crate) last: LastDenial,
}

impl Reporter {
    /// Counts and logs the check that has just failed with
    /// [`Refusal::NotAllowed`](crate::Refusal::NotAllowed), and returns the text for the client.
    ///
    /// An adapter calls this whenever it reports that error. A denial is counted only once, and the
    /// broker has already counted those of published messages. The result is `None` if the last
    /// denial has been taken.
    pub fn denial(&self) -> Option<String> {
        let denial = self.last.take()?;
        if !denial.is_reported {
            self.count(&denial, 1);
        }
        Some(self.describe(&denial))
    }

    /// Counts and logs a denial, and gives it the text of [`Self::denial`]. Other errors stay as
    /// they are.
    pub fn report(&self, refused: Refused) -> Refused {
        let denial = (refused.refusal == Refusal::NotAllowed).then(|| self.denial()).flatten();
        Refused { sentence: denial.unwrap_or(refused.sentence), ..refused }
    }

    /// Counts and logs messages that are dropped on their way from or to this client.
    pub fn dropped(&self, reason: &'static str, object: &str, count: u64) {
        self.losses.note(Loss::Dropped { reason }, &self.party, object, count);
    }

    /// Counts and logs messages that no binding has matched.
    pub(crate) fn unroutable(&self, object: &str, key: &[u8], count: u64) {
        let key = String::from_utf8_lossy(&key[..key.len().min(OBJECT_BYTES_MAX)]);
        let loss = Loss::Dropped { reason: "unroutable" };
        self.losses.note_with_key(loss, &self.party, (object, &key), count);
    }

    /// Keeps rejected messages for `explain`. They are not lost, so nothing counts or logs them.
    #[cold]
    pub(crate) fn rejected(&self, refusal: Refusal, object: &str, count: u64, now_ms: u64) {
        let (party, object) =
            (&*self.party, &object[..object.floor_char_boundary(OBJECT_BYTES_MAX)]);
        if party.protocol.is_empty() {
            return;
        }
        let all = &mut self.losses.lock().rejected;
        all.retain(|it| it.is_recent(now_ms));
        let is_same = |it: &&mut RecentDrops| {
            it.error == Some(refusal) && it.object == object && it.namespace == party.namespace
        };
        if let Some(known) = all.iter_mut().find(is_same) {
            (known.count, known.last_ms) = (known.count + count, now_ms);
            return;
        }
        let new = RecentDrops::new(refusal.name(), party, object, count, now_ms);
        let new = RecentDrops { error: Some(refusal), ..new };
        if all.len() < LINES_MAX {
            all.push(new);
        } else if let Some(rarest) = all.iter_mut().min_by_key(|it| it.count) {
            *rarest = new;
        }
    }

    /// Keeps the routing key of a topic without subscribers for `explain`.
    #[cold]
    pub(crate) fn unheard(&self, key: &[u8], now_ms: u64) {
        if key.len() > OBJECT_BYTES_MAX {
            return;
        }
        let (namespace, table) = (&self.party.namespace, &mut *self.losses.lock());
        let all = &mut table.unheard;
        let known = all.iter().position(|it| it.1 == key && it.0 == *namespace);
        let reused = all.remove(known.unwrap_or(UNHEARD_MAX - 1));
        let (mut name, mut bytes, _) = reused.unwrap_or_default();
        namespace.clone_into(&mut name);
        key.clone_into(&mut bytes);
        all.push_front((name, bytes, now_ms));
    }

    /// Counts and logs a denial that the adapter has decided itself.
    pub fn denied(&self, operation: Operation, object: &str) {
        let name = Some(object.to_owned());
        self.count(&Denial { operation, kind: "", name, is_reported: true }, 1);
    }

    /// Starts the audit entry of a change that is in progress.
    pub(crate) fn audit(&self, action: &'static str, object: String) -> Audit {
        let mut audit = Audit::new(&self.party);
        audit.add([(action, object)]);
        audit
    }

    pub(crate) fn count(&self, denial: &Denial, count: u64) {
        let loss =
            Loss::Denied { protocol: self.party.protocol, permission: denial.operation.as_str() };
        self.losses.note(loss, &self.party, denial.name.as_deref().unwrap_or("#"), count);
    }

    /// Returns the error text for a denial: what failed, which permission is missing, and the fix.
    pub(crate) fn describe(&self, Denial { operation, kind, name, .. }: &Denial) -> String {
        let Party { user, namespace, .. } = &*self.party;
        let permission = operation.as_str();
        let lacks = format!("user {user:?} lacks the {permission} permission");
        let action = match operation {
            Operation::Publish => "publish to",
            Operation::Consume if matches!(*kind, "topic" | "exchange") => "consume from",
            // The permission also covers browsing, purging, moving and rewinding.
            Operation::Consume => "access the messages of",
            Operation::Configure | Operation::Inspect => permission,
        };
        // The fix does not say to edit the user's role, because built-in roles cannot be changed.
        let fix = format!("whose {permission} patterns");
        let (object, scope, role, pattern) = match (name, *kind) {
            (None, "everywhere") => {
                ("all namespaces".to_owned(), "all names in them", "role for all namespaces", "#")
            }
            (None, "queue") if *operation == Operation::Publish => {
                (format!("namespace {namespace:?}"), "all queues in it", "role", "$queue:#")
            }
            (None, _) | (Some(_), "namespace") => {
                let namespace = name.as_ref().unwrap_or(namespace);
                (format!("namespace {namespace:?}"), "all names in it", "role", "#")
            }
            (Some(name), _) => {
                let object = format!("{kind} {name:?} in namespace {namespace:?}");
                let needed = match *kind {
                    _ if is_internal(name) => "include one that begins with $mqtt/".to_owned(),
                    "" => "match the name".to_owned(),
                    kind => format!("match the {kind}"),
                };
                let object = object.trim_start();
                return format!(
                    "cannot {action} {object}: {lacks}. Give the user a role {fix} {needed}."
                );
            }
        };
        format!(
            "cannot {action} {object}: {lacks} for {scope}. Give the user a {role} {fix} include \
             \"{pattern}\"."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Loss = Loss::Dropped { reason: "overflow" };

    #[test]
    fn the_first_event_is_logged_at_once_and_the_rest_as_a_sum() {
        let losses = Losses::new(&Arc::default());
        let counts = |now_ms| losses.take_due(now_ms).iter().map(|it| it.count).collect::<Vec<_>>();
        losses.note(FULL, &Party::default(), "a", 1);
        assert_eq!(counts(5), [1]);
        (0..500).for_each(|_| losses.note(FULL, &Party::default(), "a", 2));
        assert!(counts(PERIOD_MS).is_empty());
        assert_eq!(counts(PERIOD_MS + 5), [1000]);
        assert!(counts(3 * PERIOD_MS).is_empty());
        assert!(losses.lock().lines.is_empty());
    }

    #[test]
    fn a_flood_of_names_gets_few_lines_and_hides_no_other_event() {
        let losses = Losses::new(&Arc::default());
        (0..5000).for_each(|name| losses.note(FULL, &Party::default(), &name.to_string(), 1));
        losses.dropped_by_queue("rejected", "/", "orders", 1);
        let lines = losses.take_due(0);
        assert_eq!(lines.len(), LINES_MAX / 5 + 2);
        assert_eq!(lines.iter().map(|line| line.count).sum::<u64>(), 5001);
        assert!(lines.iter().any(|line| line.object == "orders"));
    }
}
