//! The table of frame kinds. Numbers are never reused.
//!
//! | range | use |
//! | --- | --- |
//! | `0x00` | padding, not a frame |
//! | `0x01..=0x0f` | the kinds of this crate, defined below |
//! | `0x10..=0x7f` | the kinds of the caller, stored as opaque data |
//! | `0x80..=0xff` | never valid |

use crate::limits::{CALLER_KIND_MAX, CALLER_KIND_MIN};

/// Says that everything before it is durable, and why it was written. The numbers from `0x02` to
/// `0x06` are reserved for a replicated log (`docs/internals/storage-format.md`).
pub const SEAL: u8 = 0x01;

/// The lowest kind that is the caller's.
pub const CALLERS_FIRST: u8 = CALLER_KIND_MIN;

/// Returns true if a kind belongs to the caller.
#[must_use]
pub const fn is_callers(kind: u8) -> bool {
    kind >= CALLER_KIND_MIN && kind <= CALLER_KIND_MAX
}

/// Returns true if this version of storage knows what to do with one of its own kinds.
#[must_use]
pub const fn is_understood(kind: u8) -> bool {
    kind == SEAL
}
