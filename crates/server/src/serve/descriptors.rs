//! Divides the open file limit between sockets and the needs of storage.

/// The descriptors that are reserved for everything except connections.
const OWN_MAX: u64 = 160;
/// The descriptors that each further shard needs for its WAL and its Raft log.
const PER_SHARD: u64 = 96;

/// Raises the limit of this process as far as it may, and returns it.
pub(crate) fn raise_limit() -> u64 {
    crate::platform::raise_file_limit(u64::MAX)
}

/// Raises the limit, sets the budget for sockets, and returns how many `wanted` connections fit.
pub(crate) fn for_connections(wanted: usize, shards: u64) -> usize {
    let limit = raise_limit();
    let own = OWN_MAX + PER_SHARD * shards.saturating_sub(1);
    let most = (limit - own.min(limit / 2)).max(1);
    courant_protocols::set_socket_limit(most);
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    if most < wanted {
        tracing::warn!(
            connections_max = most,
            wanted,
            "accepting fewer connections than configured, because the open file limit is {limit}. \
             Raise it with ulimit -n, or with LimitNOFILE in systemd"
        );
    }
    wanted.min(most)
}
