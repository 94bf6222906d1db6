//! The file descriptor budget: one per connection, with a reserve for the WAL and other needs.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors that are reserved for everything except connections.
const OWN_MAX: u64 = 160;

/// Raises the limit of this process as far as it may, and returns it.
pub(crate) fn raise_limit() -> u64 {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this fails, the limit stays as it is.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the limit, and returns how many of the `wanted` connections fit in it.
pub(crate) fn for_connections(wanted: u64) -> u64 {
    let limit = raise_limit();
    let most = (limit - OWN_MAX.min(limit / 2)).max(1);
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
