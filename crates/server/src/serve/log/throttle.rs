//! Limits the warnings of openraft, which repeats them for every heartbeat to an offline node.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Lets each of openraft's log statements through once per minute.
#[derive(Default)]
pub(super) struct Throttle(Mutex<HashMap<Identifier, Instant>>);

impl<S: Subscriber> Layer<S> for Throttle {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if !event.metadata().target().starts_with("openraft") {
            return true;
        }
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, then| then.elapsed() < Duration::from_mins(1));
        let before = recent.len();
        recent.entry(event.metadata().callsite()).or_insert_with(Instant::now);
        recent.len() > before
    }
}
