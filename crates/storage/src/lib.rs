//! The write-ahead log (WAL), which stores lanes of frames in one physical log. This crate deals
//! with bytes, lanes and sequence numbers, and knows nothing about queues.
//!
//! A frame that was reported to a [`Listener`] as committed survives any crash. It is recovered in
//! append order, and is either unaltered or reported as corrupt. Uncommitted data is recovered
//! completely or not at all. A failed write or sync stops the store ([`error::Poison`]). The
//! location of a frame on disk is never exposed.
//!
//! To read the source, start with [`store`] (the contract), `frame`, [`batch`], [`kind`],
//! [`limits`] and [`disk`]. Then read [`wal`], beginning with `wal/segment.rs`. The on-disk format
//! is specified in `docs/internals/storage-format.md`. [`tables`] keeps the WAL in a database.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation)]
#![cfg_attr(test, allow(clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod batch;
mod checksum;
mod clock_file;
mod direct;
pub mod disk;
mod encoded;
pub mod error;
mod frame;
pub mod kind;
pub mod limits;
mod living;
pub mod memory;
pub mod pipeline;
#[doc(hidden)]
pub mod platform;
mod room;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::cast_possible_truncation, reason = "test machinery: small numbers from dice")]
pub mod sim;
mod spares;
pub mod store;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::cast_possible_truncation, reason = "test machinery: small numbers from dice")]
pub mod suite;
pub mod tables;
mod tail;
pub mod wal;

pub use batch::{Batch, OpenBatch};
pub use checksum::crc32c_seeded;
pub use clock_file::ClockReading;
pub use disk::{Disk, File, RealDisk, Space};
pub use encoded::Encoded;
pub use error::{
    AppendError, CloseError, KeepError, OpenError, Poison, ReadError, ScanError, StartError,
};
pub use frame::{Fields, Frame, FrameMeta, LaneId, Offset, Seq};
pub use memory::{Memory, MemoryOptions};
pub use store::{
    Damage, Damaged, Listener, Living, Purpose, Reclaimed, Scrubbed, Store, Ticket, Urgency, Usage,
};
pub use wal::{
    Backup, Check, CheckError, Checked, Fault, Gap, Outcome, Seal, Seen, SegmentSeen, SetAside,
    Span, Verified, Witness,
};
pub use wal::{CLUSTER_DIRECTORY, FORMAT_VERSION, is_wal_file, raise_format, repair_body};
pub use wal::{Defect, Progress, Recovered, RottenBody, TornTail, Wal, WalOptions};
