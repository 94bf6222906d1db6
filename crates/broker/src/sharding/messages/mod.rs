//! Messages that go to other shards.
//!
//! - `forwarded.rs` receives the dead letters that `jobs/sharding/crossing.rs` sends.
//! - `keyed.rs` sends a message that must not arrive twice, such as the run of a schedule.
//! - `receipts.rs` publishes the rows of an outbox.

pub(crate) mod forwarded;
pub(crate) mod keyed;
pub(crate) mod receipts;
