//! Limits the warnings and errors of openraft, which logs every request that fails while a node
//! starts or stops. The node itself reports the errors that stop Raft.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// How long a statement must recur before it is logged, and the interval between its lines.
const INTERVAL: Duration = Duration::from_mins(1);
/// The silence after which a statement counts as new again.
const SILENCE: Duration = Duration::from_secs(10);

/// Knows when each of openraft's recent log statements last ran, and when it is due to be logged.
#[derive(Default)]
pub(super) struct Throttle(Mutex<HashMap<Identifier, (Instant, Instant)>>);

impl<S: Subscriber> Layer<S> for Throttle {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let about = event.metadata();
        if !about.target().starts_with("openraft") {
            return true;
        }
        let (mut recent, now) = (self.0.lock(), Instant::now());
        recent.retain(|_, (last, _)| last.elapsed() < SILENCE);
        // That module warns only once of a follower that has lost entries.
        let first = if about.target().contains("::progress::") { now } else { now + INTERVAL };
        let (last, due) = recent.entry(about.callsite()).or_insert((now, first));
        let is_due = *due <= now;
        (*last, *due) = (now, if is_due { now + INTERVAL } else { *due });
        is_due
    }
}
