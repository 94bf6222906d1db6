//! The audit log, which records who has changed what.
//!
//! Like the normal log, it belongs to the process. Without a file, each entry is a `tracing` event
//! with the target [`TARGET`].

use super::losses::Party;
use courant_engine::Refusal;
use parking_lot::Mutex;
use serde::Serialize;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The `tracing` target of the entries.
pub const TARGET: &str = "audit";

/// The most lines that one request writes to the normal log.
const LOGGED_MAX: usize = 100;

static FILE: Mutex<Option<File>> = Mutex::new(None);
static FAILURES: AtomicU64 = AtomicU64::new(0);

/// Appends all later entries to a file, or sends them to `tracing`. An error changes nothing.
pub fn set_file(path: Option<&Path>) -> io::Result<()> {
    let open = |path| File::options().append(true).create(true).mode(0o600).open(path);
    *FILE.lock() = path.map(open).transpose()?;
    Ok(())
}

/// Returns the number of entries that could not be written to the file.
pub fn failures() -> u64 {
    FAILURES.load(Ordering::Relaxed)
}

/// One line of the audit log.
#[derive(Debug, Default, Serialize)]
#[doc(hidden)]
pub struct Entry<'a> {
    pub user: &'a str,
    pub credential: &'a str,
    pub source: Option<IpAddr>,
    pub protocol: &'a str,
    pub namespace: &'a str,
    pub action: &'a str,
    pub object: &'a str,
    /// `ok`, `denied`, or the name of an error.
    pub outcome: &'a str,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(flatten)]
    entry: &'a Entry<'a>,
}

impl<'a> Entry<'a> {
    pub(crate) fn of(party: &'a Party, action: &'a str, object: &'a str, outcome: &'a str) -> Self {
        let Party { user, credential, namespace, protocol, source, .. } = party;
        Self { user, credential, source: *source, protocol, namespace, action, object, outcome }
    }

    /// Writes the entry. If the file fails, it goes to the normal log.
    pub fn write(&self) {
        if !self.write_to_file() {
            let Self { user, credential, protocol, namespace, action, object, outcome, .. } = self;
            let source = self.source.map(tracing::field::display);
            tracing::info!(
                target: TARGET,
                user, credential, source, protocol, namespace, action, object, outcome
            );
        }
    }

    /// Returns false if there is no file, or if it has failed.
    pub fn write_to_file(&self) -> bool {
        let Some(file) = &mut *FILE.lock() else { return false };
        let now = jiff::Timestamp::from_millisecond(crate::clock::wall_ms().cast_signed());
        let line = Line { time: format!("{:.3}", now.unwrap_or_default()), entry: self };
        let line = serde_json::to_string(&line).unwrap_or_default() + "\n";
        let is_written = file.write_all(line.as_bytes()).is_ok();
        FAILURES.fetch_add((!is_written).into(), Ordering::Relaxed);
        is_written
    }
}

/// The changes of one request, each with its action and its object. They are logged when this is
/// dropped, so a request that is canceled before its commit also leaves a line.
pub(crate) struct Audit {
    party: Arc<Party>,
    changes: Vec<(&'static str, String)>,
    outcome: &'static str,
}

impl Audit {
    pub(crate) fn new(party: &Arc<Party>) -> Self {
        Self { party: Arc::clone(party), changes: Vec::new(), outcome: "unconfirmed" }
    }

    /// Adds changes, unless the broker or the embedding program has made them.
    pub(crate) fn add(&mut self, changes: impl IntoIterator<Item = (&'static str, String)>) {
        if self.party.source.is_some() {
            self.changes.extend(changes);
        }
    }

    /// Logs the changes with a result, and returns that.
    pub(crate) fn end<T>(mut self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        self.outcome = result.as_ref().map_or_else(|it| it.name(), |_| "ok");
        result
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        // The normal log would drop most lines of a large import, and those of other requests too.
        if self.changes.len() > LOGGED_MAX && FILE.lock().is_none() {
            let (count, last) = (self.changes.len(), self.changes.pop().unwrap_or_default().1);
            self.changes =
                vec![("import", format!("{count} changes, {} to {last}", self.changes[0].1))];
        }
        for (action, object) in &self.changes {
            Entry::of(&self.party, action, object, self.outcome).write();
        }
    }
}
