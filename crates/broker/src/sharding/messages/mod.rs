//! Messages that go to other shards.
//!
//! - `split_commit.rs` commits a transaction on several shards.
//! - `parcel.rs` encodes the broker's own messages. `crossing.rs` sends dead letters, and
//!   `forwarded.rs` receives them.
//! - `keyed.rs` sends a message that must not arrive twice, such as a run from `schedules.rs`.
//! - `receipts.rs` publishes the rows of an outbox.

pub(crate) mod crossing;
pub(crate) mod forwarded;
pub(crate) mod keyed;
pub(crate) mod parcel;
pub(crate) mod receipts;
pub(crate) mod schedules;
pub(crate) mod split_commit;
