//! Reports the state of a relay in the log, the metrics and `explain`.

use std::collections::BTreeMap;
use std::time::Duration;

use courant::{Component, Note, Reading};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::message::parse_time;
use super::settings::Settings;
use super::table::{Counts, Key};
use crate::{clock, visible};

/// The number of blocked destinations that `explain` describes.
const BLOCKED_SHOWN_MAX: usize = 20;
/// The shortest interval between log messages about rejected rows, or about a lasting error.
const LOG_INTERVAL_MS: u64 = 60_000;
/// How long errors must last, and how long one page must take, before readiness fails.
const FAILING_MAX: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(10);

const NOT_RELAYING: &str =
    "an outbox is not relaying its rows: run `courant explain outbox/NAME` for the cause";

pub(super) struct Status {
    /// `outbox/NAME`.
    name: String,
    outbox: String,
    namespace: String,
    table: String,
    /// The URL without secrets.
    database: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_up: bool,
    /// When the first attempt after the last successful page began.
    trying_since: Option<Instant>,
    row_problem: Option<String>,
    /// The last error, and its time in Unix milliseconds.
    last_error: Option<(String, u64)>,
    error_logged_ms: u64,
    rejection_logged_ms: u64,
    sync_problem: Option<String>,
    counts: Counts,
    blocked: BTreeMap<String, String>,
    published: u64,
    rejected: u64,
    errors: u64,
}

impl Status {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            name: format!("outbox/{}", settings.outbox.name),
            outbox: settings.outbox.name.clone(),
            namespace: settings.outbox.namespace.clone(),
            table: settings.outbox.table.clone(),
            database: settings.url.to_string(),
            state: Mutex::default(),
        }
    }

    /// Records the start of an attempt to relay a page.
    pub(super) fn begin(&self) {
        self.state.lock().trying_since.get_or_insert_with(Instant::now);
    }

    /// Records why rows are set aside, if any are.
    pub(super) fn set_row_problem(&self, problem: Option<String>) {
        let mut state = self.state.lock();
        if let Some(problem) = problem.as_ref().filter(|_| state.row_problem.is_none()) {
            let problem = visible::one_line(problem);
            tracing::warn!("outbox {:?} continues with other rows: {problem}", self.outbox);
        }
        state.row_problem = problem;
    }

    /// Records that a page was relayed, and the blocked destinations if all of them are known.
    pub(super) fn succeed(&self, blocked: Option<&BTreeMap<String, String>>) {
        let mut state = self.state.lock();
        state.trying_since = None;
        if let Some(blocked) = blocked.filter(|blocked| **blocked != state.blocked) {
            state.blocked.clone_from(blocked);
        }
        if !std::mem::replace(&mut state.is_up, true) {
            tracing::info!(
                "outbox {:?} is relaying {} in {}",
                self.outbox,
                self.table,
                self.database
            );
        }
    }

    /// Records an error that keeps the relay from working.
    pub(super) fn fail(&self, error: String) {
        let (mut state, now_ms) = (self.state.lock(), clock::now_ms());
        let is_repeated =
            !state.is_up && state.last_error.as_ref().is_some_and(|(last, _)| *last == error);
        if !is_repeated || now_ms.abs_diff(state.error_logged_ms) >= LOG_INTERVAL_MS {
            state.error_logged_ms = now_ms;
            let error = visible::one_line(&error);
            tracing::warn!("outbox {:?} is not relaying and keeps retrying: {error}", self.outbox);
        }
        state.is_up = false;
        state.errors += 1;
        state.last_error = Some((error, now_ms));
    }

    pub(super) fn set_sync_problem(&self, problem: Option<String>) {
        let mut state = self.state.lock();
        if let Some(problem) = problem.as_ref().filter(|_| state.sync_problem.is_none()) {
            let name = &self.outbox;
            tracing::warn!("outbox {name:?} can repeat rows if its database crashes: {problem}");
        }
        state.sync_problem = problem;
    }

    pub(super) fn set_counts(&self, counts: Counts) {
        self.state.lock().counts = counts;
    }

    pub(super) fn add_published(&self, count: usize) {
        self.state.lock().published += count as u64;
    }

    pub(super) fn add_rejected(&self, rejected: &[(Key, String)]) {
        let Some((Key(id, _), reason)) = rejected.first() else { return };
        let (mut state, now_ms) = (self.state.lock(), clock::now_ms());
        state.rejected += rejected.len() as u64;
        if now_ms.abs_diff(state.rejection_logged_ms) >= LOG_INTERVAL_MS {
            state.rejection_logged_ms = now_ms;
            let (name, total) = (&self.outbox, state.rejected);
            tracing::warn!(total, "outbox {name:?} rejected row {id}: {reason}");
        }
    }

    /// Describes whether the relay works.
    fn health(&self, state: &State) -> String {
        let Self { outbox: name, table, database, .. } = self;
        let source = format!("table {table} in {database}");
        match &state.last_error {
            _ if state.is_up && state.is_stuck() => format!(
                "Outbox {name} is not relaying {source}: a query or a commit does not complete."
            ),
            _ if state.is_up => format!(
                "Outbox {name} is relaying {source}. It has published {} since it started.",
                rows(state.published)
            ),
            Some((error, _)) => {
                format!(
                    "Outbox {name} is not relaying {source}, and keeps retrying: {}",
                    end(error)
                )
            }
            None => format!("Outbox {name} is connecting to {source}."),
        }
    }
}

impl State {
    fn is_stuck(&self) -> bool {
        let limit = if self.is_up || self.errors == 0 { SILENCE_MAX } else { FAILING_MAX };
        self.trying_since.is_some_and(|since| since.elapsed() > limit)
    }

    fn oldest_age_ms(&self) -> Option<u64> {
        Some(clock::now_ms().saturating_sub(parse_time(&self.counts.oldest.as_ref()?.1)?))
    }
}

impl Component for Status {
    fn name(&self) -> &str {
        &self.name
    }

    fn namespace(&self) -> &str {
        &self.namespace
    }

    fn problem(&self) -> Option<&'static str> {
        self.state.lock().is_stuck().then_some(NOT_RELAYING)
    }

    fn readings(&self) -> Vec<Reading> {
        let state = self.state.lock();
        let is_up = state.is_up && !state.is_stuck();
        let readings = [
            ("outbox_up", "1 if the outbox is relaying rows", u64::from(is_up)),
            ("outbox_pending_rows", "Rows that wait to be published", state.counts.pending),
            ("outbox_failed_rows", "Rows whose error column is set", state.counts.failed),
            (
                "outbox_oldest_row_age_seconds",
                "Age of the oldest pending row",
                state.oldest_age_ms().unwrap_or(0),
            ),
            (
                "outbox_blocked_destinations",
                "Destinations whose rows wait for a full queue",
                state.blocked.len() as u64,
            ),
            ("outbox_published_total", "Rows that were published", state.published),
            ("outbox_rejected_total", "Rows that were rejected", state.rejected),
            ("outbox_errors_total", "Failed attempts to relay rows", state.errors),
            (
                "outbox_last_error_timestamp_seconds",
                "Time of the last failed attempt, or 0",
                state.last_error.as_ref().map_or(0, |(_, ms)| *ms),
            ),
        ];
        let reading =
            |(name, help, value)| Reading::new(name, help, value).label("outbox", &self.outbox);
        readings.map(reading).into()
    }

    fn notes(&self) -> Vec<Note> {
        let (state, name) = (self.state.lock(), &self.outbox);
        let mut notes = vec![Note::new(self.health(&state))];
        let Counts { pending, failed, oldest, last_failed } = &state.counts;
        if let Some(oldest) = oldest {
            let age = state.oldest_age_ms().map(|ms| format!(", created {} s ago", ms / 1000));
            let (pending, id, age) = (rows(*pending), oldest.0, age.unwrap_or_default());
            notes
                .push(Note::new(format!("It has {pending} pending. The oldest is row {id}{age}.")));
        }
        if let Some((id, error)) = last_failed {
            notes.push(Note::new(format!(
                "It has {} with an error. The latest is row {id}: {} To retry a row, set its error \
                 column to NULL.",
                rows(*failed),
                end(error)
            )));
        }
        for (destination, reason) in state.blocked.iter().take(BLOCKED_SHOWN_MAX) {
            let sentence =
                format!("Outbox {name} holds its rows for {destination}: {}", end(reason));
            let object = destination.split_once(':').map_or("", |(_, name)| name);
            notes.push(Note::new(sentence).about(object));
        }
        if let Some(problem) = &state.row_problem {
            notes.push(Note::new(format!("It keeps retrying a row: {}", end(problem))));
        }
        if let Some(problem) = &state.sync_problem {
            let problem = end(problem);
            notes.push(Note::new(format!("It can repeat rows if its database crashes: {problem}")));
        }
        if let Some((error, ms)) = state.last_error.as_ref().filter(|_| state.is_up) {
            let seconds = clock::now_ms().saturating_sub(*ms) / 1000;
            notes.push(Note::new(format!("Its last error was {seconds} s ago: {}", end(error))));
        }
        notes
    }
}

fn rows(count: u64) -> String {
    format!("{count} {}", if count == 1 { "row" } else { "rows" })
}

/// Makes text the end of a sentence.
fn end(text: &str) -> String {
    format!("{}.", visible::one_line(text.trim_end_matches('.')))
}
