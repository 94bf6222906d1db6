//! Deliberate bugs, which show that the fault campaign detects them. A release has none of them.

/// A bug that `COURANT_CLUSTER_BUG` selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// The leader confirms a batch before it is committed.
    EarlyConfirm,
    /// The vote is not stored.
    LostVote,
    /// The leader drops a batch now and then, and continues.
    Gap,
    /// An empty node takes the ID of the member that had its address.
    ReusedId,
}

impl Bug {
    pub(crate) fn is_on(self) -> bool {
        static NAME: std::sync::LazyLock<Option<String>> =
            std::sync::LazyLock::new(|| test_variable("COURANT_CLUSTER_BUG"));
        let name = match self {
            Self::EarlyConfirm => "early-confirm",
            Self::LostVote => "lost-vote",
            Self::Gap => "gap",
            Self::ReusedId => "reused-id",
        };
        cfg!(test_hooks) && NAME.as_deref() == Some(name)
    }
}

/// Reads an environment variable that only test builds know.
pub(crate) fn test_variable(name: &str) -> Option<String> {
    cfg!(test_hooks).then(|| std::env::var(name).ok()).flatten()
}

/// The state of [`Bug::Gap`].
#[derive(Debug, Default)]
pub(crate) struct Gap {
    entries: u64,
    /// The header of the dropped entry, which hides the gap in the next one.
    header: Option<[u8; 16]>,
}

impl Gap {
    /// Returns the entry to propose in place of this one, if any.
    pub(crate) fn filter(&mut self, entry: &[u8]) -> Option<Vec<u8>> {
        self.entries += 1;
        let Some((header, records)) = entry.split_first_chunk() else { return Some(Vec::new()) };
        if self.entries.is_multiple_of(50) {
            self.header = Some(*header);
            return None;
        }
        Some([&self.header.take().unwrap_or(*header)[..], records].concat())
    }
}
