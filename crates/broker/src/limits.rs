//! Limits and defaults that the broker shares with the protocol adapters and their options.

pub use courant_engine::limits::{
    ARGUMENTS_BYTES_MAX, CREDIT_DEFAULT, CREDIT_MAX, MESSAGE_BYTES_MAX, NAME_BYTES_MAX,
    SUBSCRIPTIONS_MAX, VISIBILITY_MS_DEFAULT, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN,
};

/// The bytes buffered for one connection at which its deliveries and commands are paused.
pub const OUTBOX_BYTES_MAX: usize = 1 << 20;
/// The lower limit per connection that applies once the budget of all connections is used up.
pub const OUTBOX_BYTES_MIN: usize = 64 << 10;
/// The most bytes that one [`Session::receive`](crate::Session::receive) returns.
pub const RECEIVE_BYTES_MAX: u64 = 2 << 20;
/// The most bytes buffered for a lagging live subscriber. This leaves headroom for publishers that
/// all found free capacity at the same moment.
pub const LAGGING_BYTES_MAX: usize = 16 << 20;
/// The default time that publishers wait for a lagging live subscriber.
pub const LIVE_WAIT_MS: u64 = 100;
/// The default limit on the bytes buffered for all connections together.
pub const OUTBOXES_BYTES_MAX: usize = 32 << 20;
/// The default limit on the memory used by the entries of long queues.
pub const CHUNK_BYTES_MAX: u64 = 32 << 20;
/// The default limit on the bytes of transient messages, above which more are rejected.
pub const TRANSIENT_BYTES_MAX: usize = 128 << 20;
/// The default limit on the sessions of one namespace or user.
pub const SESSIONS_MAX: usize = 100_000;
/// The default limit on the bindings in one namespace.
pub const BINDINGS_PER_NAMESPACE_MAX: usize = 10_000_000;
/// The default limit on the memory held for one connection.
pub const MEMORY_PER_CONNECTION_MAX_BYTES: u64 = 64 << 20;
/// The default limit on the memory held for one namespace.
pub const MEMORY_PER_NAMESPACE_MAX_BYTES: u64 = 1 << 40;
/// The limit on open spans, and separately on finished spans that have not been received.
pub const SPANS_MAX: usize = 32 * 1024;
/// The most memory of all sessions' route caches. A low memory limit reduces it.
pub const ROUTE_CACHE_BYTES_MAX: u64 = 64 << 20;
#[doc(hidden)]
#[deprecated(note = "route caches are limited by `ROUTE_CACHE_BYTES_MAX`")]
pub const ROUTES_MIN: usize = 1024;
#[doc(hidden)]
#[deprecated(note = "route caches are limited by `ROUTE_CACHE_BYTES_MAX`")]
pub const ROUTES_SHARED_MAX: usize = 128 * 1024;

/// The number of the only shard of a standalone node.
pub(crate) const SHARD: u16 = 0;

/// The most stored users.
pub const USERS_MAX: usize = 1_000_000;
/// The most stored roles. An import can create one for each user.
pub const ROLES_MAX: usize = USERS_MAX;
/// The most tokens of a stored user. Expired ones are removed when their places are needed.
pub const TOKENS_PER_USER_MAX: usize = 16;
/// The most bytes of the definition of a stored user or role.
pub const ACCOUNT_BYTES_MAX: usize = 64 << 10;
