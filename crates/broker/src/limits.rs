//! Limits and defaults that the broker shares with the protocol adapters and their options.

pub use courant_engine::limits::{
    CREDIT_DEFAULT, CREDIT_MAX, MESSAGE_BYTES_MAX, NAME_BYTES_MAX, SUBSCRIPTIONS_MAX,
    VISIBILITY_MS_DEFAULT, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN,
};

/// Bytes that wait for one connection before its deliveries stop and its commands wait.
pub const OUTBOX_BYTES_MAX: usize = 1 << 20;
/// The same when all connections together hold what they may.
pub const OUTBOX_BYTES_MIN: usize = 64 << 10;
/// The most bytes that one [`Session::receive`](crate::Session::receive) returns.
pub const RECEIVE_BYTES_MAX: u64 = 2 << 20;
/// Bytes that may wait for a live subscriber that lags: publishers that saw room at the same
/// moment all use it.
pub const LAGGING_BYTES_MAX: usize = 16 << 20;
/// How long publishers wait for a live subscriber that lags, unless the broker is told
/// otherwise.
pub const LIVE_WAIT_MS: u64 = 100;
/// Bytes that may wait for all connections together, unless the options say otherwise.
pub const OUTBOXES_BYTES_MAX: usize = 32 << 20;
/// Bytes that long queues take in memory, unless the options say otherwise.
pub const CHUNK_BYTES_MAX: u64 = 32 << 20;
/// Bytes of transient messages before more are refused, unless the options say otherwise.
pub const TRANSIENT_BYTES_MAX: usize = 128 << 20;
/// Sessions of one namespace or user, unless the options say otherwise.
pub const SESSIONS_MAX: usize = 100_000;
/// Bindings in one namespace, unless the options say otherwise.
pub const BINDINGS_PER_NAMESPACE_MAX: usize = 10_000_000;
/// Bytes held for one connection, unless the options say otherwise.
pub const MEMORY_PER_CONNECTION_MAX_BYTES: u64 = 64 << 20;
/// Bytes held for a namespace, unless the options say otherwise.
pub const MEMORY_PER_NAMESPACE_MAX_BYTES: u64 = 1 << 40;
/// Spans that are open at a time, and as many that have ended and were not taken.
pub const SPANS_MAX: usize = 32 * 1024;
/// Destinations whose route each session may remember.
pub const ROUTES_MIN: usize = 1024;
/// What all sessions may remember beyond that: some 350 bytes each.
pub const ROUTES_SHARED_MAX: usize = 128 * 1024;

/// The number of the only shard of a standalone node.
pub(crate) const SHARD: u16 = 0;
