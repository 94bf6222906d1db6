//! Finds the problems that the queues of a namespace do not show: messages that were dropped on
//! their way, MQTT sessions that lose or hold messages, and the stuck queues of other namespaces.

use crate::admin::explain::{Finding, duration, plural, quoted};
use crate::admin::explain_trouble::losing;
use crate::admin::overview::STUCK_MAX;
use crate::jobs::sample::Row;
use crate::jobs::sample::diagnosis::Trouble;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::stats::losses::{EXPIRED_QUEUE, RecentDrops};
use courant_engine::{QueueOwner, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A few unroutable messages or denials are normal while an application starts.
const REPEATS_MIN: u64 = 10;

impl Session {
    /// Returns the findings of all shards, and names those that do not respond.
    pub(super) async fn explain_elsewhere(&mut self) -> Vec<Finding> {
        let others = self.router.gather(FindElsewhere.request()).await;
        let others = others.into_iter().map(|(shard, part)| (shard, part.flatten()));
        // A node of 0.4.0 keeps no such findings.
        let others = others.filter(|(_, part)| !matches!(part, Err(Refusal::NotSupported)));
        let (mut all, mut stuck) = (Vec::new(), BTreeMap::<_, u64>::new());
        let mut drops = BTreeMap::<_, Drops>::new();
        for (shard, part) in others.chain([(self.here(), self.local().elsewhere())]) {
            let part = part.unwrap_or_else(|refusal| {
                let cause = refusal.summary();
                let sentence =
                    format!("Shard {shard} has not reported its dropped messages: {cause}.");
                let findings = vec![Finding::new(sentence, "courant cluster status")];
                Elsewhere { findings, ..Elsewhere::default() }
            });
            all.extend(part.findings);
            for (namespace, count) in part.stuck {
                *stuck.entry(namespace).or_default() += count;
            }
            for it in part.drops {
                let sum =
                    drops.entry((it.object.clone(), it.reason.clone(), it.denied_user.clone()));
                let sum = sum.or_insert_with(|| Drops { count: 0, ..it.clone() });
                (sum.count, sum.age_ms) = (sum.count + it.count, sum.age_ms.min(it.age_ms));
                sum.is_from_schedule |= it.is_from_schedule;
            }
        }
        // A queue that has expired is the cause of later unroutable messages.
        let (first, rest): (Vec<_>, Vec<_>) =
            drops.values().partition(|it| it.reason == EXPIRED_QUEUE);
        all.extend(first.into_iter().chain(rest).filter_map(|it| self.local().explain_drops(it)));
        if all.len() > STUCK_MAX {
            all.truncate(STUCK_MAX);
            all.push(Finding::new("There are more drops or stuck MQTT clients.", ""));
        }
        for (namespace, count) in stuck.iter().take(STUCK_MAX) {
            let queues = plural(*count, "stuck queue", "stuck queues");
            let command = format!("courant explain --namespace={}", quoted(namespace));
            all.push(Finding::new(format!("Namespace {namespace:?} has {queues}."), command));
        }
        if stuck.len() > STUCK_MAX {
            all.push(Finding::new("More namespaces have stuck queues.", ""));
        }
        all
    }
}

/// The findings of one shard that the user may inspect.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Elsewhere {
    findings: Vec<Finding>,
    #[serde(default)]
    drops: Vec<Drops>,
    /// Each other namespace with the number of its stuck queues.
    stuck: Vec<(String, u64)>,
}

/// The [`RecentDrops`] of one object in the session's namespace.
#[derive(Clone, Serialize, Deserialize)]
struct Drops {
    object: String,
    reason: String,
    count: u64,
    age_ms: u64,
    denied_user: Option<String>,
    key: Option<String>,
    is_from_schedule: bool,
    /// The error that the publishers got, if the messages were not dropped silently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<Refusal>,
}

impl ShardSession {
    fn elsewhere(&self) -> Result<Elsewhere, Refusal> {
        let (view, now_ms) = (self.view()?, self.now_ms());
        let drops = self.shard.losses.recent(now_ms);
        // The name of a user is only for those who may inspect everything.
        let drops = drops.into_iter().filter(|it| view.sees_in(&it.namespace, &it.object));
        let drops = drops.filter(|it| it.denied_user.is_none() || view.sees_all());
        let drops = drops.map(|it| {
            let RecentDrops { object, count, denied_user, key, is_from_schedule, error, .. } = it;
            let (reason, age_ms) = (it.reason.to_owned(), now_ms.saturating_sub(it.last_ms));
            Drops { object, reason, count, age_ms, denied_user, key, is_from_schedule, error }
        });
        // Many clients declare a destination only after such an error.
        let drops =
            drops.filter(|it| !it.error.is_some_and(|error| self.now_exists(error, &it.object)));
        let sessions = view.sessions().filter_map(|it| self.explain_session(it));
        let mut findings: Vec<_> = sessions.take(STUCK_MAX + 1).collect();
        findings.extend(view.sees_all().then(|| self.explain_topics()).flatten());
        let stuck = view.stuck_elsewhere(|id| self.shard.lock().engine.namespace_name(id));
        Ok(Elsewhere { findings, drops: drops.collect(), stuck })
    }

    /// Returns true if an error has reported a destination as missing, and that exists now.
    fn now_exists(&self, error: Refusal, name: &str) -> bool {
        let engine = &self.shard.lock().engine;
        match error {
            Refusal::NoSuchQueue => engine.list_queue(self.id, name).is_ok(),
            _ => error.is_missing() && engine.kind_unchecked(self.id, name).is_some(),
        }
    }

    /// Describes an MQTT session that loses messages or hangs. One that only waits is normal.
    fn explain_session(&self, row: &Row) -> Option<Finding> {
        let (name, counts) = (row.queue.name.as_str(), &row.queue.counts);
        let QueueOwner::MqttClient(client) = row.queue.role.owner(name)? else { return None };
        let sentence = if row.troubles().any(|it| it == Trouble::NotAcking) {
            let held = plural(counts.leased, "message", "messages");
            let time = duration(row.trend.unfinished_ms());
            format!("holds {held}, but has acknowledged none for {time}. Restart it if it hangs.")
        } else {
            let losses = row.losses()?;
            let state = if counts.subscriptions == 0 { "is offline" } else { "is connected" };
            format!("{state}. {}", losing(row, losses.ms, losses.discarded))
        };
        let command = format!("courant explain {}", self.typed("queue", name));
        Some(Finding::new(format!("The MQTT client {client:?} {sentence}"), command))
    }

    fn explain_drops(&self, drops: &Drops) -> Option<Finding> {
        let Drops { reason, object, count, is_from_schedule, age_ms, denied_user, key, .. } = drops;
        let (ago, is_rare) =
            (duration((*age_ms).max(1)), *count < REPEATS_MIN && !is_from_schedule);
        if let Some(user) = denied_user {
            let sentence = format!(
                "{object}: {count} requests were denied, the last one {ago} ago. User {user:?} \
                 lacks the {reason} permission. Add it to the user's role, or correct the client."
            );
            return (!is_rare).then(|| Finding::new(sentence, "courant role ls"));
        }
        if let Some(error) = drops.error {
            let sentence = format!(
                "{object}: {count} messages were rejected, the last one {ago} ago. The error was \
                 {:?}.",
                error.explain(object)
            );
            // The diagnosis of the schedule has the same cause.
            return (*count >= REPEATS_MIN && !is_from_schedule)
                .then(|| Finding::new(sentence, ""));
        }
        let (cause, command) = match &**reason {
            "unroutable" if is_rare => return None,
            "unroutable" => (
                format!(
                    "No queue is bound for them.{} Compare the publishers' routing keys with the \
                     bindings, and check that the subscribers still exist.",
                    key.as_ref().map_or_default(|it| format!(" The last routing key was {it:?}."))
                ),
                format!("courant ls bindings {}", self.typed("exchange", object)),
            ),
            "packet-too-large" => (
                "They exceed the maximum packet size that an MQTT subscriber has set. The log \
                 names that client."
                    .to_owned(),
                String::new(),
            ),
            EXPIRED_QUEUE => (
                "The queue was deleted with them, because it had no consumer for the time in its \
                 expires setting. Restart its consumer, and raise or remove that setting."
                    .to_owned(),
                String::new(),
            ),
            "slow-subscriber" => (
                "A live subscriber reads too slowly. Use a durable one if every message matters."
                    .to_owned(),
                "courant ls connections --slow".to_owned(),
            ),
            _ => (format!("The reason is {reason}, and the log names the client."), String::new()),
        };
        let messages = plural(*count, "message was", "messages were");
        let sentence = format!("{object}: {messages} dropped, the last one {ago} ago. {cause}");
        Some(Finding::new(sentence, command))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindElsewhere;

impl Call for FindElsewhere {
    const NAME: &'static str = "explain_elsewhere_at";
    type Reply = Result<Elsewhere, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.elsewhere()
    }
}
