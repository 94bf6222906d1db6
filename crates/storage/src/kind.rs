//! The one table of frame kinds. Numbers are never reused.
//!
//! | range | whose |
//! | --- | --- |
//! | `0x00` | no frame: padding |
//! | `0x01..=0x0f` | storage's own, below |
//! | `0x10..=0x7f` | the caller's; storage keeps them without looking inside |
//! | `0x80..=0xff` | never a kind |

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
