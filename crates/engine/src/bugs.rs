//! Past bugs, which the simulator restores to show that it finds them. Without the `testing`
//! feature, none can be turned on.

/// A bug that an earlier commit had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The old broker of a re-elected node serves links and removes newer bindings.
    EndedLeaderRunsOn,
    /// A shard does not compare its routes again after an unconfirmed report.
    UnconfirmedReport,
    /// The deliveries of a home that ends during a handover are repeated without a flag.
    HomeEndsInHandover,
    /// A cancel is confirmed while other nodes still route to the queue that it has ended.
    CancelBeforeReport,
    /// Deletions of unused exchanges each wait for a stopped shard, and block a healthy one.
    DeletionsAwaitStoppedShard,
    /// An ack overtakes the output of its job.
    AckOvertakesOutput,
    /// The policy of a queue also limits its stored results.
    PolicyCapsResults,
}

#[cfg(feature = "testing")]
static RESTORED: std::sync::OnceLock<Bug> = std::sync::OnceLock::new();

impl Bug {
    /// Returns true if this process has restored the bug.
    #[inline]
    pub fn is_on(self) -> bool {
        #[cfg(feature = "testing")]
        return RESTORED.get() == Some(&self);
        #[cfg(not(feature = "testing"))]
        false
    }
}

#[cfg(feature = "testing")]
impl Bug {
    /// All bugs.
    pub const ALL: [Self; 7] = [
        Self::EndedLeaderRunsOn,
        Self::UnconfirmedReport,
        Self::HomeEndsInHandover,
        Self::CancelBeforeReport,
        Self::DeletionsAwaitStoppedShard,
        Self::AckOvertakesOutput,
        Self::PolicyCapsResults,
    ];

    /// Restores the bug for the rest of the process. Only the first call has an effect.
    pub fn restore(self) {
        let _ = RESTORED.set(self);
    }
}
