//! A listener that records every notification and checks the contract of [`Listener`].

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::batch::Batch;
use crate::error::Poison;
use crate::frame::{LaneId, Seq};
use crate::store::{Listener, Ticket};

/// A timeout that only a hung store reaches.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct Seen {
    written: Ticket,
    committed: Ticket,
    frames: Vec<(LaneId, Seq)>,
    rooms: u64,
    poison: Option<Poison>,
    breach: Option<String>,
    held: bool,
}

/// The listener of the suite.
#[derive(Debug, Default)]
pub struct Watch {
    seen: Mutex<Seen>,
    changed: Condvar,
    /// Overrides [`PATIENCE`].
    timeout: Option<Duration>,
}

impl Watch {
    /// Creates a listener with no events.
    #[must_use]
    pub fn new() -> Arc<Watch> {
        Arc::default()
    }

    /// Returns a listener that gives up early, for a store that is expected to hang.
    pub(super) fn impatient() -> Arc<Watch> {
        Arc::new(Watch { timeout: Some(Duration::from_secs(2)), ..Watch::default() })
    }

    /// Waits until `until` holds; `Err` when it takes far too long or the contract was broken.
    fn wait(&self, what: &str, until: impl Fn(&Seen) -> bool) -> Result<(), String> {
        let mut seen = self.seen.lock();
        let waiting = |seen: &mut Seen| !until(seen) && seen.breach.is_none();
        self.changed.wait_while_for(&mut seen, waiting, self.timeout.unwrap_or(PATIENCE));
        match &seen.breach {
            Some(breach) => Err(breach.clone()),
            None if until(&seen) => Ok(()),
            None => Err(format!("timed out waiting for {what}; last commit: {:?}", seen.committed)),
        }
    }

    /// Waits until `ticket` is committed, or the store is poisoned.
    pub fn wait_committed(&self, ticket: Ticket) -> Result<(), String> {
        self.wait("a commit", |seen| seen.committed >= ticket || seen.poison.is_some())?;
        self.seen.lock().poison.as_ref().map_or(Ok(()), |cause| Err(cause.to_string()))
    }

    /// Waits until `ticket` is written, or the store is poisoned.
    pub fn wait_written(&self, ticket: Ticket) -> Result<(), String> {
        self.wait("a write", |seen| seen.written >= ticket || seen.poison.is_some())?;
        self.seen.lock().poison.as_ref().map_or(Ok(()), |cause| Err(cause.to_string()))
    }

    /// Waits until the store signals that it has capacity.
    pub fn wait_room(&self) -> Result<(), String> {
        self.wait("room", |seen| seen.rooms > 0)
    }

    /// Waits until the store fails, and returns the cause.
    pub fn wait_poison(&self) -> Result<Poison, String> {
        self.wait("poison", |seen| seen.poison.is_some())?;
        let poison = self.seen.lock().poison.clone();
        poison.ok_or_else(|| "the store did not report a failure".to_owned())
    }

    /// Returns all committed frames, in the order in which they were reported.
    #[must_use]
    pub fn frames(&self) -> Vec<(LaneId, Seq)> {
        self.seen.lock().frames.clone()
    }

    /// Returns the last ticket that was reported as committed.
    #[must_use]
    pub fn committed(&self) -> Ticket {
        self.seen.lock().committed
    }

    /// Returns the reason why the store failed, if it did.
    #[must_use]
    pub fn poison(&self) -> Option<Poison> {
        self.seen.lock().poison.clone()
    }

    /// Pauses the WAL thread after its next write.
    pub fn hold(&self) {
        self.seen.lock().held = true;
    }

    /// Resumes the WAL thread.
    pub fn release(&self) {
        self.seen.lock().held = false;
        self.changed.notify_all();
    }

    /// Returns an error if the store violated the listener contract.
    pub fn breach(&self) -> Result<(), String> {
        self.seen.lock().breach.clone().map_or(Ok(()), Err)
    }
}

impl Listener for Watch {
    fn written(&self, up_to: Ticket) {
        let mut seen = self.seen.lock();
        if up_to < seen.written {
            seen.breach = Some(format!("the written position moved back to {up_to:?}"));
        }
        seen.written = up_to;
        self.changed.notify_all();
        self.changed.wait_while(&mut seen, |seen| seen.held);
    }

    fn committed(&self, batches: &[Arc<Batch>], up_to: Ticket) {
        let mut seen = self.seen.lock();
        for batch in batches {
            let before = seen.frames.len() as u64;
            seen.frames.extend(batch.frames().map(|(_, frame)| (frame.lane, frame.seq)));
            if batch.ticket().0 != before + batch.len() as u64 {
                let ticket = batch.ticket();
                seen.breach = Some(format!("unexpected {ticket:?} (earlier frames: {before})"));
            }
        }
        if up_to.0 != seen.frames.len() as u64 || up_to > seen.written {
            seen.breach = Some(format!("{up_to:?} committed, {:?} written", seen.written));
        }
        if seen.poison.is_some() {
            seen.breach = Some("the store committed after it failed".to_owned());
        }
        seen.committed = up_to;
        self.changed.notify_all();
    }

    fn room(&self) {
        self.seen.lock().rooms += 1;
        self.changed.notify_all();
    }

    fn poisoned(&self, cause: &Poison) {
        let mut seen = self.seen.lock();
        if seen.poison.is_some() {
            seen.breach = Some("the store reported its failure twice".to_owned());
        }
        seen.poison = Some(cause.clone());
        self.changed.notify_all();
    }
}
