//! Logging to stderr. The level can be changed while the broker runs.
//!
//! Logging never blocks, because a separate thread writes the lines (`worker.rs`). At shutdown,
//! that thread has [`FLUSHED_WITHIN`] to finish.

use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::LogFormat;

mod throttle;
mod worker;

use crate::serve::log::worker::Lines;

/// How long the process waits at exit for stderr to be read.
const FLUSHED_WITHIN: Duration = Duration::from_secs(1);

/// The libraries whose own log lines are left out or limited.
const QUIET_LIBRARIES: [(&str, LevelFilter); 3] =
    [("openraft", LevelFilter::WARN), ("h2", LevelFilter::OFF), ("tonic", LevelFilter::OFF)];

/// Whether the log is JSON, in which case the final error must be JSON too.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// The log of this process. Waiting lines are written when it is dropped.
#[derive(Debug)]
pub(crate) struct Log {
    level: Handle<Targets, Registry>,
    lines: Lines,
}

impl Log {
    /// Starts the log. `no_color` is the variable `NO_COLOR`.
    pub(crate) fn start(
        level: LevelFilter,
        format: LogFormat,
        no_color: Option<&OsStr>,
    ) -> anyhow::Result<Self> {
        let is_colored = io::stderr().is_terminal() && no_color.is_none_or(OsStr::is_empty);
        let report = move |count| {
            // Straight to stderr: this is the thread that writes there anyway.
            let note = tracing_subscriber::registry().with(layer(format, is_colored, io::stderr));
            tracing::subscriber::with_default(note, || {
                tracing::warn!(count, "dropped log lines because stderr was not read fast enough");
            });
        };
        let lines =
            Lines::start(io::stderr(), report).context("cannot start the logging thread")?;
        let (filter, level) = reload::Layer::new(with_audit(level));
        let writer = lines.clone();
        tracing_subscriber::registry()
            .with(filter)
            // The cluster logs what matters, in the user's terms.
            .with(Targets::new().with_default(LevelFilter::TRACE).with_targets(QUIET_LIBRARIES))
            .with(throttle::Throttle::default())
            .with(layer(format, is_colored, move || writer.clone()))
            .try_init()
            .map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))?;
        IS_JSON.store(matches!(format, LogFormat::Json), Ordering::Relaxed);
        Ok(Self { level, lines })
    }

    /// Changes the level.
    pub(crate) fn set_level(&self, level: LevelFilter) {
        // It fails only after the log itself is gone, when there is nobody to tell.
        let _ = self.level.modify(|filter| *filter = with_audit(level));
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.lines.flush(FLUSHED_WITHIN);
    }
}

/// Returns a filter that passes the audit log at any level.
fn with_audit(level: LevelFilter) -> Targets {
    Targets::new().with_default(level).with_target(courant::audit::TARGET, LevelFilter::INFO)
}

/// Sends the audit log to its file, or to the normal log.
pub(crate) fn open_audit_file(path: Option<&Path>) -> anyhow::Result<()> {
    let name = path.unwrap_or(Path::new("")).display();
    courant::audit::set_file(path).with_context(|| format!("cannot open audit.file {name}"))
}

/// Returns the layer that formats each event as one line and writes it in one call.
fn layer<S, W>(format: LogFormat, is_colored: bool, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    match format {
        LogFormat::Human => lines.with_ansi(is_colored).boxed(),
        LogFormat::Json => lines.with_ansi(false).json().flatten_event(true).boxed(),
    }
}

/// Prints why the process fails. If nobody reads stderr, the exit code has to do.
pub(crate) fn print_error(error: &str) {
    let stderr = io::stderr();
    let wait = Timespec::try_from(FLUSHED_WITHIN).ok();
    let mut readers = [PollFd::new(&stderr, PollFlags::OUT)];
    if poll(&mut readers, wait.as_ref()) == Ok(0) {
        return;
    }
    if IS_JSON.load(Ordering::Relaxed) {
        let line = tracing_subscriber::registry().with(layer(LogFormat::Json, false, io::stderr));
        tracing::subscriber::with_default(line, || {
            tracing::error!(error, "exiting because of an error");
        });
    } else {
        let _ = writeln!(stderr.lock(), "courant: {}", crate::visible::lines(error));
    }
}
