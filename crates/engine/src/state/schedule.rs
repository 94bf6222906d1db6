//! Schedules, which publish a message repeatedly.
//!
//! Only the broker interprets the timing and the message. The engine keeps the recorded state, so
//! that no due time is lost or counted twice.

use serde::{Deserialize, Serialize};

/// Schedules of one shard.
pub const SCHEDULES_MAX: usize = 100_000;

/// What records say of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schedule {
    /// When and where, in the shell's words.
    pub definition: Box<str>,
    /// The record whose body is the message.
    pub template: u64,
    /// Bytes of that.
    pub size: u32,
    /// Due times up to this one are over, in milliseconds since 1970 by the wall clock.
    pub done_ms: u64,
    /// When it ran last, by the same clock; 0 if it did not.
    pub ran_ms: u64,
}
