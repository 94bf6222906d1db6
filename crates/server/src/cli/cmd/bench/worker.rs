//! The thread that runs the workloads, and its progress bar.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use courant_load::figure::short;
use courant_load::watch::Watch;

use crate::cli::progress::Progress;
use crate::serve::signals::Signals;

/// How often the bar is drawn.
const TICK: Duration = Duration::from_millis(200);
/// Parts of the bar for one load.
const PARTS: u64 = 1000;

/// Runs blocking work, so many loads, until it is done. A signal ends it early, and it still gives
/// what it has; a second one ends the program.
pub(super) async fn run<T: Send + 'static>(
    loads: usize,
    work: impl FnOnce(&Watch) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let mut signals = Signals::listen()?;
    let watch = Arc::new(Watch::default());
    let theirs = Arc::clone(&watch);
    let mut running = tokio::task::spawn_blocking(move || work(&theirs));
    let bar = Progress::with("{bar:30} {msg}");
    bar.set_length(loads as u64 * PARTS);
    let mut tick = tokio::time::interval(TICK);
    let mut arrived = 0;
    loop {
        tokio::select! {
            done = &mut running => return done.context("the workload panicked")?,
            () = signals.wait() => {
                if watch.is_ended() {
                    bail!("aborted. Queues and topics whose names begin with \"bench.\" may remain \
                           on the broker");
                }
                watch.end();
                bar.set_message("stopping; press Ctrl-C again to abort");
            }
            _ = tick.tick() => {
                let more = watch.arrived() - std::mem::replace(&mut arrived, watch.arrived());
                if !watch.is_ended() {
                    show(&bar, &watch, more);
                }
            }
        }
    }
}

/// Which load it is, and how fast it is now.
fn show(bar: &Progress, watch: &Watch, more: u64) {
    let Some(step) = watch.step() else { return };
    let rate = courant_load::figure::float(more) / TICK.as_secs_f64();
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1000")]
    let part = (step.share() * 1000.0) as u64;
    bar.set_position(step.number as u64 * PARTS + part);
    bar.set_message(format!("{}: {}/s", step.name, short(rate)));
}
