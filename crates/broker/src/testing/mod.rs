//! Test support behind the `testing` feature: injected bugs, small WALs, and the hash of a replay.
//! The server is never built with it.

mod fuzzing;
mod gate;
mod homes;
mod listeners;
mod residue;
mod shards;

use crate::broker::Broker;
use crate::error::OpenError;
use crate::log::{codec, recovery, snapshot};
use crate::options::Options;
pub use crate::options::testing::{Defect, Testing};
use courant_storage::{Disk, Wal, WalOptions};
use std::sync::Arc;

/// Returns the names of all record types that a broker writes.
pub fn record_kinds() -> Vec<&'static str> {
    let mut kinds: Vec<_> = (0..=u8::MAX).filter_map(codec::name).collect();
    kinds.extend(["snapshot-page", "snapshot-page-with-deadlines", "snapshot-root"]);
    kinds
}

pub use crate::clock::Clocks;
pub use crate::cluster::link::interruption::{Moment, interrupt_calls};
pub use courant_engine::bugs::Bug;
pub use fuzzing::{apply_records, restore_root};
pub use gate::Gate;
pub use homes::{Handled, HomeChange, change_home, own_queue, stored_requests};
pub use listeners::{applied, change_listeners, leave_copy, listeners};
pub use residue::residue;
pub use shards::{Network, shards};

/// Replays the WAL on a disk and returns the hash of the durable state. This modifies the disk as
/// recovery does.
pub fn replayed_hash(disk: Arc<dyn Disk>) -> Result<u64, OpenError> {
    let options = WalOptions { fill_ahead_bytes: 0, ..WalOptions::default() };
    let (wal, _) = Wal::open(disk, options)?;
    let (engine, _) = recovery::replay(&wal, 0, u64::MAX)?;
    Ok(snapshot::hash(&engine, &wal, 0))
}

/// Takes a snapshot now and reclaims all possible space, blocking on disk I/O. Returns true if the
/// snapshot was completed.
pub fn keep_up(broker: &Broker) -> bool {
    broker.keep_up()
}

/// Makes a broker act as the leader of a cluster in which a node supports no format above `newest`.
pub fn limit_format(broker: &Broker, newest: u32) {
    let check =
        move |format| if format > newest { Err("a node is older".to_owned()) } else { Ok(()) };
    let _ = broker.shard().pushes.format_check.set(Box::new(check));
}

/// Samples all queues now, unless they have already been sampled at the current time.
pub fn sample(broker: &Broker) {
    broker.sample();
}

/// Opens a broker on a simulated disk whose syncs block while the gate is shut. Call this within a
/// tokio runtime, on a thread that may block.
pub fn gated(options: Options) -> Result<(Broker, Arc<Gate>), OpenError> {
    let gate = Arc::new(Gate::default());
    let disk = courant_storage::sim::SimDisk::new().mount();
    let disk = gate::GatedDisk { disk, gate: Arc::clone(&gate) };
    Ok((Broker::open_disk(Arc::new(disk), options)?, gate))
}

/// Panics while holding the shard's lock, as a bug in the engine would.
pub fn panic_under_lock(broker: &Broker) {
    let _ = broker.shard().update(|_| panic!("a test caused this panic"));
}
