//! A file system that loses unsynced writes, for power failure tests. It is never shipped.
//!
//! A process uses it like any other directory. [`Mount::cut`] puts it into a state that a power
//! failure could leave. Synced data always survives, and the caller's random numbers select a legal
//! subset of the rest. Each block of a write, each length change and each name change may or may
//! not be kept. It can also delay syncs to simulate a slow disk, or limit its capacity to simulate
//! a full one.
//!
//! [`contents`] models one file and [`volume`] the directory, both without I/O. [`mount`] exposes
//! the volume to the operating system through FUSE.

pub mod contents;
pub mod mount;
pub mod volume;

pub use mount::Mount;
pub use volume::{Forgotten, Keep, Volume};
