//! Deliberate defects that can be switched on to prove that the tests detect them. The switch
//! exists only with the `testing` feature.

use crate::wal::WalOptions;

/// One known wrong behaviour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Commits are told before the sync, which happens with the next write.
    ConfirmBeforeSync,
    /// The folder is not synced after files were made or renamed.
    SkippedDirectorySync,
    /// Rot is taken for a torn tail: the log is cut at any bad checksum.
    TruncateAtBadChecksum,
    /// The list of segments is replaced without a sync.
    MissingManifestSync,
    /// A write that found no room is taken for done.
    NoSpaceTakenAsWritten,
    /// A segment that was written again is not synced before the old one is removed.
    RewriteBeforeSync,
    /// The checkpoint says that a batch is durable before it is.
    CheckpointAhead,
    /// The origin of a lane of state is taken for that of the lane of its messages.
    LaneMixedUp,
    /// The reserve is not given back when the disk is full.
    ReserveNotReleased,
}

impl Defect {
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn is_in(self, options: &WalOptions) -> bool {
        options.defect == Some(self)
    }

    #[cfg(not(any(test, feature = "testing")))]
    #[expect(clippy::unused_self, reason = "the same shape with and without the switch")]
    pub(crate) fn is_in(self, _options: &WalOptions) -> bool {
        false
    }
}
