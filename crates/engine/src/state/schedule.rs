//! Schedules: messages that are published again and again. When, and what, only the shell knows:
//! here stands what records say, so that no due time is forgotten and none counts twice.

/// Schedules of one shard.
pub const SCHEDULES_MAX: usize = 100_000;

/// What records say of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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
