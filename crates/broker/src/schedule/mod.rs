//! Schedules, which publish a message at the times given by a cron expression.
//!
//! Each run appends the message together with a record of the due time that it covers. Every due
//! time therefore runs only once, even if the process crashes or the clock is set back a little.

pub(crate) mod calendar;
pub(crate) mod calls;
mod correction;
mod merge;
pub(crate) mod sharding;
pub(crate) mod thread;

use crate::error::Refused;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::{Destination, Target, bound_queue_problem, name_of};
use crate::message::envelope::{self, Envelope};
use crate::platform::tasks;
use crate::schedule::calls::{EndSchedule, ReadScheduleMessage, RunSchedule, SetSchedule};
use crate::session::Session;
use crate::session::local::ShardSession;
use crate::session::local::publish::Outgoing;
use crate::shard::Shard;
use crate::shard::state::State;
use crate::stats::audit::Audit;
pub(crate) use calendar::Calendar;
use courant_engine::{Name, NamespaceId, Properties, Refusal, Schedule};
use courant_storage::{Purpose, Ticket, Urgency};
use merge::merge;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use strum::{IntoStaticStr, VariantArray};

/// The publisher name that consumers see.
pub(crate) const PUBLISHER: &str = "schedule";
/// The number of upcoming run times in a report.
const UPCOMING: usize = 5;
/// The delay after which a run counts as missed.
const LATE_MS: u64 = 60_000;

/// How to handle runs that were due while the broker was down. More variants may be added in
/// later releases.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Missed {
    /// Runs once for all missed times.
    #[default]
    Once,
    /// Runs once for each missed time, up to the last 1,000.
    All,
    /// Skips the missed runs.
    Skip,
}

impl Missed {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Once, Self::All, Self::Skip];

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the variant with this name.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| it.as_str() == word)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// The settings with which to create or change a schedule.
///
/// A field that is `None` keeps its current value. For a new schedule, the defaults are UTC,
/// [`Missed::Once`] and an empty message.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ScheduleChange<'a> {
    /// The cron expression: minute, hour, day, month and weekday. Required for a new schedule.
    pub cron: Option<&'a str>,
    /// The IANA name of the time zone in which the expression is evaluated.
    pub zone: Option<&'a str>,
    /// How to handle missed runs.
    pub missed: Option<Missed>,
    /// Whether the schedule is paused. A paused schedule publishes nothing until it is resumed.
    pub paused: Option<bool>,
    /// The destination of the message. Required for a new schedule.
    pub to: Option<Destination<'a>>,
    /// The time to live of each message in milliseconds, or 0 for no limit.
    pub ttl_ms: Option<u64>,
    /// The properties and payload of the message.
    pub message: Option<(&'a Properties<'a>, &'a [u8])>,
}

/// The settings and state of a schedule. More fields may be added in later releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleReport {
    /// The schedule's name.
    pub name: String,
    /// The cron expression.
    pub cron: String,
    /// The cron expression in plain English.
    pub about: String,
    /// The time zone in which the expression is evaluated.
    pub zone: String,
    /// How missed runs are handled.
    pub missed: Missed,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// The destination of the message: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    pub to: String,
    /// The routing key, or empty if there is none.
    pub key: String,
    /// The time to live of each message, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The next run times, in milliseconds since 1970. Empty while the schedule is paused.
    pub next_ms: Vec<u64>,
    /// The time of the last run, in milliseconds since 1970.
    pub ran_ms: Option<u64>,
    /// The reason why the latest run is delayed, if it is.
    pub problem: Option<String>,
    /// The user whose permissions it runs with. Without an owner, it runs unrestricted.
    pub owner: Option<String>,
}

/// The message that a schedule publishes.
#[derive(Debug, Clone)]
pub struct ScheduleMessage {
    body: Vec<u8>,
}

impl ScheduleMessage {
    /// Returns the payload.
    pub fn payload(&self) -> &[u8] {
        envelope::decode(&self.body).map_or(b"", |envelope| envelope.payload)
    }

    /// Returns the message properties. The headers are decoded into the buffer `headers`.
    pub fn properties<'a>(
        &'a self,
        headers: &'a mut Vec<courant_engine::Header<'a>>,
    ) -> Properties<'a> {
        let bytes = envelope::decode(&self.body).map_or(&b""[..], |envelope| envelope.properties);
        envelope::decode_properties(bytes, headers)
    }
}

/// The definition of a schedule, as stored in the WAL.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definition {
    cron: String,
    zone: String,
    #[serde(default)]
    missed: Missed,
    #[serde(default)]
    paused: bool,
    /// `queue`, `topic` or `exchange`.
    pub(crate) kind: String,
    pub(crate) name: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    ttl_ms: Option<u64>,
    /// The user who last set its message or destination, with whose current permissions it runs.
    /// Without an owner, it runs without restrictions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<Owner>,
    /// Its progress before the clock was set back. If the clock jumps beyond this time again, the
    /// earlier due times have not been missed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reached_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Owner {
    user: String,
    /// The value of `%c` in the user's patterns.
    client_id: String,
}

impl Definition {
    fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub(crate) fn to(&self) -> Destination<'_> {
        match &*self.kind {
            "topic" => Destination::Topic(&self.name),
            "exchange" => Destination::Exchange(&self.name, self.key.as_bytes()),
            _ => Destination::Queue(&self.name),
        }
    }

    /// Describes the error of a run.
    fn problem(&self, refusal: Refusal) -> String {
        let owner = self.owner.as_ref().filter(|_| refusal == Refusal::AccessRevoked);
        let subject = owner.map_or(&self.name, |it| &it.user);
        bound_queue_problem(Target::from(self.to()).publish(b""), refusal)
            .unwrap_or_else(|| refusal.sentence().replace("{}", subject))
    }

    fn set_to(&mut self, to: Destination<'_>) {
        let (kind, name, key) = to.parts();
        (self.kind, self.name) = (kind.to_owned(), name.to_owned());
        self.key = String::from_utf8_lossy(key).into_owned();
    }
}

/// Returns the due time of a schedule's last run in the log, which may not be committed yet.
/// Returns 0 if there is none, or if the clock has been set back since.
fn appended_ms(shard: &Shard, state: &State, key: &(NamespaceId, Name)) -> u64 {
    state.appended_runs.get(key).copied().filter(|ms| *ms <= shard.clock.wall_ms()).unwrap_or(0)
}

impl Session {
    /// Creates or changes a schedule. Requires the configure permission for the schedule and the
    /// publish permission for its destination.
    pub async fn set_schedule(
        &mut self,
        name: &str,
        change: &ScheduleChange<'_>,
    ) -> Result<(), Refused> {
        let stored = self.router.call(SetSchedule { name, change: change.into() }).await;
        stored.map_err(|refusal| Refused::about(refusal, name))?
    }

    /// Returns the message that a schedule publishes. Requires the configure permission for the
    /// schedule.
    pub async fn schedule_message(&mut self, name: &str) -> Result<ScheduleMessage, Refusal> {
        let body = self.router.call(ReadScheduleMessage { name }).await??.into_vec();
        Ok(ScheduleMessage { body })
    }

    /// Deletes a schedule.
    pub async fn end_schedule(&mut self, name: &str) -> Result<(), Refusal> {
        self.router.call(EndSchedule { name }).await?
    }

    /// Publishes a schedule's message once, immediately, even if the schedule is paused. This does
    /// not affect its run times. Requires the publish permission for the destination.
    pub async fn run_schedule(&mut self, name: &str) -> Result<(), Refused> {
        self.router
            .call(RunSchedule { name })
            .await
            .map_err(|refusal| Refused::about(refusal, name))?
    }

    /// Lists up to `count` schedules whose names follow `after`, sorted by name, and returns
    /// whether there are more. Only schedules that the session may inspect in its namespace are
    /// included. In a cluster with several shards, this lists only those of the session's shard.
    pub fn schedules(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<(Vec<ScheduleReport>, bool), Refusal> {
        self.local().schedules(after, count)
    }
}

impl ShardSession {
    pub(crate) async fn store_schedule(
        &mut self,
        name: &str,
        change: &ScheduleChange<'_>,
    ) -> Result<(), Refused> {
        let about = |refusal| Refused::about(refusal, name);
        self.shard.lock().engine.namespace_for(self.id, name).map_err(about)?;
        let there = self.schedule(name).map_err(about)?;
        let now_ms = self.shard.clock.wall_ms();
        let (mut definition, done_ms) = merge(there.as_ref(), change, now_ms)?;
        if change.to.is_some() || change.message.is_some() || change.ttl_ms.is_some() {
            let client_id = self.outbox.client.id.to_string();
            definition.owner = self.as_owner()?.map(|user| Owner { user, client_id });
        }
        self.look_at(definition.to()).await?;
        let body = if let Some((properties, payload)) = change.message {
            template(&definition, properties, payload)
        } else {
            let body = match &there {
                Some((_, schedule)) => self.template_of(schedule).await.map_err(about)?,
                None => Vec::new(),
            };
            let (old, mut headers) = (ScheduleMessage { body }, Vec::new());
            template(&definition, &old.properties(&mut headers), old.payload())
        };
        let text = serde_json::to_string(&definition).map_err(|_| about(Refusal::BadSchedule))?;
        let is_unchanged = match there.filter(|(_, old)| *old.definition == *text) {
            Some((_, old)) => self.template_of(&old).await.is_ok_and(|it| it == body),
            None => false,
        };
        let _change = Arc::clone(&self.shard.schedule_changes).read_owned().await;
        let written = self.retry_append(|it| it.write_schedule(name, (&text, done_ms), &body));
        let ticket = written.await.map_err(|refusal| match refusal {
            Refusal::NamespaceQuota => Refused::about(refusal, "schedules"),
            _ => about(refusal),
        })?;
        let mut audit = Audit::new(&self.reporter.party);
        audit.add((!is_unchanged).then(|| ("set", format!("schedule:{name}"))));
        audit.end(self.outbox.committed(ticket).await).map_err(about)?;
        self.shard.scheduler.wake();
        Ok(())
    }

    pub(crate) async fn template_of(&self, schedule: &Schedule) -> Result<Vec<u8>, Refusal> {
        let (shard, template) = (Arc::clone(&self.shard), schedule.template);
        tasks::blocking(move || shard.body_of(template, true)).await
    }

    /// A schedule of the session's namespace.
    pub(crate) fn schedule(&self, name: &str) -> Result<Option<(NamespaceId, Schedule)>, Refusal> {
        let state = self.shard.lock();
        let (_, namespace, _) = state.engine.principal_of(self.id).ok_or(Refusal::Closing)?;
        Ok(state.engine.schedule(namespace, name).map(|there| (namespace, there.clone())))
    }

    /// Atomically admits a schedule and writes its record.
    fn write_schedule(
        &mut self,
        name: &str,
        (text, done_ms): (&str, u64),
        body: &[u8],
    ) -> Result<Ticket, Refusal> {
        let mut state = self.shard.lock();
        // The record replaces the progress, and must not undo a run that precedes it in the log.
        let namespace = state.engine.namespace_for(self.id, name)?;
        let key = Name::new(name.as_bytes()).ok().map(|name| (namespace, name));
        let appended_ms = key.map_or(0, |key| appended_ms(&self.shard, &state, &key));
        let definition = (text, done_ms.max(appended_ms));
        let purpose = Purpose::Messages { bytes: body.len() + text.len() };
        let (ticket, ()) = self.shard.append_admitted(Urgency::Now, purpose, |open| {
            let record = state.engine.admit_schedule(self.id, name, definition)?;
            self.shard.put_with_body(open, state.engine.number(), &record, body);
            Ok(())
        })?;
        state.wait(ticket, &self.outbox);
        Ok(ticket)
    }

    /// Lists up to `count` schedules whose names follow `after`, sorted by name, and returns
    /// whether there are more.
    pub(crate) fn schedules(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<(Vec<ScheduleReport>, bool), Refusal> {
        let (all, problems, has_more) = {
            let state = self.shard.lock();
            let (_, namespace, _) = state.engine.principal_of(self.id).ok_or(Refusal::Closing)?;
            let mut all = state.engine.list_schedules(self.id, after, count.saturating_add(1))?;
            let has_more = all.len() > count;
            all.truncate(count);
            let problem = |name: &Name| state.late_schedules.get(&(namespace, name.clone()));
            let problems: Vec<_> = all.iter().map(|(name, _)| problem(name).copied()).collect();
            (all, problems, has_more)
        };
        let now_ms = self.shard.clock.wall_ms();
        let report = |((name, schedule), problem): ((Name, Schedule), Option<Refusal>)| {
            let of = Definition::read(&schedule.definition)?;
            let calendar = Calendar::new(&of.cron, &of.zone).ok();
            let after_ms = now_ms.max(schedule.done_ms);
            let next = calendar.as_ref().filter(|_| !of.paused);
            let waits = next.is_some() && correction::is_ahead(schedule.done_ms, now_ms);
            let problem = problem.map(|it| of.problem(it));
            let problem = problem.or_else(|| waits.then(|| correction::WAITING.to_owned()));
            let mut ran_ms = (schedule.ran_ms > 0).then_some(schedule.ran_ms);
            if of.reached_ms.is_some() && correction::is_ahead(schedule.ran_ms, now_ms) {
                // The stored time never decreases, so the last covered due time replaces it.
                let last_ms = calendar.as_ref().and_then(|it| it.last(schedule.done_ms));
                ran_ms = last_ms.filter(|ms| *ms == schedule.done_ms);
            }
            Some(ScheduleReport {
                name: name.to_string(),
                about: calendar.as_ref().map_or_default(Calendar::describe),
                next_ms: next.map_or_default(|it| it.upcoming(after_ms, UPCOMING)),
                to: format!("{}:{}", of.kind, of.name),
                cron: of.cron,
                zone: of.zone,
                missed: of.missed,
                paused: of.paused,
                key: of.key,
                ttl_ms: of.ttl_ms,
                ran_ms,
                problem,
                owner: of.owner.map(|owner| owner.user),
            })
        };
        Ok((all.into_iter().zip(problems).filter_map(report).collect(), has_more))
    }
}

/// Encodes the message of a schedule for the WAL.
fn template(definition: &Definition, said: &Properties<'_>, payload: &[u8]) -> Vec<u8> {
    let target = Target::from(definition.to());
    let (mut body, publisher) = (Vec::new(), envelope::publisher("", PUBLISHER));
    envelope::encode(&mut body, name_of(target.publish(b"")), &publisher, said);
    body.extend_from_slice(payload);
    body
}

/// Builds the message of one run from the template. Its timestamp defaults to the due time.
pub(crate) fn message_of<'a>(
    body: &'a [u8],
    definition: &Definition,
    (due_ms, now_ms): (u64, u64),
    headers: &'a mut Vec<courant_engine::Header<'a>>,
) -> (Properties<'a>, &'a [u8]) {
    let Some(Envelope { properties, payload, .. }) = envelope::decode(body) else {
        return (Properties::NONE, &[]);
    };
    let said = envelope::decode_properties(properties, headers);
    let deadline_ms = definition.ttl_ms.map(|ttl_ms| now_ms.saturating_add(ttl_ms));
    let timestamp_ms = said.timestamp_ms.or(Some(due_ms));
    (Properties { deadline_ms, deliver_at_ms: None, timestamp_ms, ..said }, payload)
}

pub(crate) fn outgoing<'a>(
    to: crate::session::local::publish::DestinationId,
    properties: &'a Properties<'a>,
    payload: &'a [u8],
) -> Outgoing<'a> {
    Outgoing { to, properties, payload, level: ConfirmLevel::Committed, is_durable: true }
}
