//! Running totals of one queue, from which rates are calculated.

use serde::{Deserialize, Serialize};

/// What a queue did since the opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Messages that came into it; what it had at the opening is among them.
    pub published: u64,
    /// Messages that it handed over.
    pub delivered: u64,
    /// Messages that were handled or rejected.
    pub settled: u64,
    /// Messages that were acknowledged.
    pub acked: u64,
}
