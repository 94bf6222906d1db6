//! The two types of time, and the conversions between them and between shards.

use courant_engine::Properties;

/// A time on a shard's own clock, in milliseconds. Deadlines and delays use it, because it never
/// jumps. It can be far from the time of day, so convert it with [`Now`] before a user sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EngineTime(pub u64);

/// A time of day in milliseconds since 1970, as users give and see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(pub u64);

/// The present moment on both clocks, which converts other times between them.
///
/// The times 0 and `u64::MAX` mean "none" and "never" on both clocks, and stay as they are.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub(super) engine: EngineTime,
    pub(super) to_wall: Offset,
}

impl Now {
    /// A placeholder for properties that have no times.
    pub(crate) const UNUSED: Self = Self { engine: EngineTime(0), to_wall: Offset(0) };

    /// Returns the present engine time.
    pub fn engine(self) -> EngineTime {
        self.engine
    }

    /// Returns the present time of day.
    pub fn wall(self) -> WallTime {
        self.to_wall(self.engine)
    }

    /// Converts a time that a user will see.
    pub fn to_wall(self, time: EngineTime) -> WallTime {
        WallTime(self.to_wall.add_to(time.0))
    }

    /// Converts a time that a user has given.
    pub fn to_engine(self, time: WallTime) -> EngineTime {
        EngineTime(self.to_wall.reversed().add_to(time.0))
    }
}

/// The milliseconds to add to a time on one clock to get the same moment on another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Offset(pub(super) i64);

impl Offset {
    /// Clocks that differ by no more than this count as equal. It exceeds the error with which a
    /// node knows the clocks of other nodes.
    pub(super) const TOLERANCE_MS: u64 = 300;

    /// Compares simultaneous readings of two clocks.
    pub(super) fn between(from_ms: u64, to_ms: u64) -> Self {
        let ms = to_ms.wrapping_sub(from_ms).cast_signed();
        Self(if ms.unsigned_abs() > Self::TOLERANCE_MS { ms } else { 0 })
    }

    pub(crate) fn reversed(self) -> Self {
        Self(self.0.saturating_neg())
    }

    pub(crate) fn add_to(self, ms: u64) -> u64 {
        if matches!(ms, 0 | u64::MAX) { ms } else { ms.saturating_add_signed(self.0).max(1) }
    }

    /// Converts the deadline and the delivery time of a message. Returns `None` if the clocks are
    /// equal, as they usually are.
    #[inline]
    pub(crate) fn convert<'a>(self, properties: &Properties<'a>) -> Option<Properties<'a>> {
        (self.0 != 0).then(|| Properties {
            deadline_ms: properties.deadline_ms.map(|ms| self.add_to(ms)),
            deliver_at_ms: properties.deliver_at_ms.map(|ms| self.add_to(ms)),
            ..*properties
        })
    }
}
