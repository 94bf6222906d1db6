//! Resource limits for the broker and for each namespace, user and connection.
//!
//! These do not apply to individual messages. Lowering a limit below the current usage removes
//! nothing, but further requests are rejected.

use crate::limits::{
    BINDINGS_PER_NAMESPACE_MAX, MEMORY_PER_CONNECTION_MAX_BYTES, MEMORY_PER_NAMESPACE_MAX_BYTES,
    SESSIONS_MAX,
};
use crate::memory::{SHARE_PERCENT, default_or_part, percent_bytes};
use courant_engine::Quotas;
use courant_engine::limits::{EXCHANGES_MAX, QUEUES_MAX};

/// Limits that [`Broker::set_limits`](crate::Broker::set_limits) can change while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, smart_default::SmartDefault)]
pub struct Limits {
    /// The maximum number of concurrent sessions in one namespace.
    #[default(SESSIONS_MAX)]
    pub sessions_per_namespace_max: usize,
    /// The maximum number of concurrent sessions of one user, across all namespaces.
    #[default(SESSIONS_MAX)]
    pub sessions_per_user_max: usize,
    /// The maximum number of queues in one namespace.
    #[default(QUEUES_MAX)]
    pub queues_per_namespace_max: usize,
    /// The maximum number of exchanges in one namespace, including topics.
    #[default(EXCHANGES_MAX)]
    pub exchanges_per_namespace_max: usize,
    /// The maximum number of bindings in one namespace.
    #[default(BINDINGS_PER_NAMESPACE_MAX)]
    pub bindings_per_namespace_max: usize,
    /// The most memory that the broker holds for one connection, in bytes.
    #[default(default_or_part(MEMORY_PER_CONNECTION_MAX_BYTES, 4))]
    pub memory_per_connection_max_bytes: u64,
    /// The most memory that the broker holds for one namespace, in bytes.
    #[default(MEMORY_PER_NAMESPACE_MAX_BYTES)]
    pub memory_per_namespace_max_bytes: u64,
    /// The memory usage in bytes above which the memory alarm blocks publishers.
    #[default(percent_bytes(SHARE_PERCENT))]
    pub memory_max_bytes: u64,
    /// The free bytes on the data directory's volume below which the disk alarm blocks publishers.
    pub disk_free_min_bytes: u64,
}

impl Limits {
    /// Returns the limits that the engine enforces.
    pub(crate) fn quotas(&self) -> Quotas {
        Quotas {
            sessions_per_namespace_max: self.sessions_per_namespace_max,
            sessions_per_user_max: self.sessions_per_user_max,
            queues_per_namespace_max: self.queues_per_namespace_max,
            exchanges_per_namespace_max: self.exchanges_per_namespace_max,
            bindings_per_namespace_max: self.bindings_per_namespace_max,
        }
    }
}
