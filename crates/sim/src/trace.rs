//! The record of a run: its lines, their hash, what it has reached, and how it has ended.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display, Write as _};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::Write as _;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::host::{self, Process};
use crate::rules::{Exception, Rule};

/// The result of a run, which is the last line of its output.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) violation: Option<(Rule, String)>,
    pub(crate) hash: u64,
    pub(crate) virtual_ms: u64,
    /// The features that have taken effect, and the faults that have hit running programs.
    pub(crate) reached: BTreeSet<String>,
    pub(crate) exceptions: BTreeSet<String>,
}

#[derive(Default)]
struct Trace {
    outcome: Outcome,
    hasher: DefaultHasher,
    is_printed: bool,
}

static TRACE: Mutex<Option<Trace>> = Mutex::new(None);

fn with<T>(work: impl FnOnce(&mut Trace) -> T) -> T {
    work(TRACE.lock().get_or_insert_default())
}

/// Starts to record, including the broker's log and any panic.
pub(crate) fn start(is_printed: bool) {
    with(|trace| trace.is_printed = is_printed);
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Log));
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        abort(Rule::NoPanic, &panic.to_string().replace('\n', " "));
    }));
}

/// Adds a line about something that `actor` has done or seen.
pub(crate) fn line(actor: &str, text: impl Display) {
    let ms = host::now_ms();
    let line = format!("{:>3}.{:03}  {actor:<12} {text}", ms / 1000, ms % 1000);
    with(|trace| {
        trace.outcome.virtual_ms = ms;
        trace.hasher.write(line.as_bytes());
        trace.hasher.write_u64(host::turns());
        if trace.is_printed {
            let _ = writeln!(std::io::stdout(), "{line}");
        }
    });
}

/// Adds data to the hash, but not to the lines.
pub(crate) fn hash(bytes: &[u8]) {
    with(|trace| trace.hasher.write(bytes));
}

/// Notes that a feature or a fault has taken effect.
pub(crate) fn reach(what: impl Debug) {
    with(|trace| trace.outcome.reached.insert(format!("{what:?}")));
}

/// Notes that a check has been skipped because of a known difference.
pub(crate) fn excuse(exception: Exception) {
    line("exception", format_args!("{exception:?}"));
    with(|trace| trace.outcome.exceptions.insert(format!("{exception:?}")));
}

/// Ends the run because it has broken a rule.
pub(crate) fn fail(rule: Rule, text: &str) -> ! {
    line("VIOLATION", format_args!("{rule:?}: {text}"));
    abort(rule, text)
}

/// Like [`fail`], for callers that cannot read the virtual clock.
pub(crate) fn abort(rule: Rule, text: &str) -> ! {
    with(|trace| trace.outcome.violation = Some((rule, text.to_owned())));
    finish()
}

/// Prints the outcome and exits. Nothing is dropped, because threads are still waiting.
pub(crate) fn finish() -> ! {
    let outcome = with(|trace| Outcome { hash: trace.hasher.finish(), ..trace.outcome.clone() });
    let json = serde_json::to_string(&outcome).expect("an outcome is valid JSON");
    let _ = writeln!(std::io::stdout(), "{json}");
    std::process::exit(0)
}

/// Adds the broker's log to the trace.
struct Log;

impl<S: Subscriber> Layer<S> for Log {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = "logs:".to_owned();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        line(&Process::current().name, text);
    }
}
