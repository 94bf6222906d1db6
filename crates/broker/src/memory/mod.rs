//! Measures the memory of the machine and of this process.

pub(crate) mod account;
pub(crate) mod budget;
pub(crate) mod parts;
pub(crate) mod pool;
pub(crate) mod routes;

#[doc(hidden)]
pub use pool::{Reservation, SMALL_BYTES_MAX, UserMemory};

use crate::platform::{self, ResourceLimit};
use courant_storage::platform::{Host, host};

/// The percentage of available memory that a broker may use before it blocks publishers. The rest
/// is left for the page cache and for work that is already in progress.
pub const SHARE_PERCENT: u8 = 60;

/// Returns the memory available to this process, in bytes.
///
/// This is the lowest of the machine's memory, the cgroup limit and the process's resource limits.
/// It is effectively unlimited if none is known.
pub fn available_bytes() -> u64 {
    host().map_or_else(platform::available_bytes, Host::available_bytes)
}

/// Returns a percentage of [`available_bytes`].
pub fn percent_bytes(percent: u8) -> u64 {
    available_bytes() / 100 * u64::from(percent)
}

/// Returns `default_bytes`, or `1 / part` of the broker's memory share in whole MiB if that is
/// less.
///
/// With these defaults, a broker with little memory rejects messages before the kernel kills it.
pub fn default_or_part(default_bytes: u64, part: u64) -> u64 {
    let part_bytes = percent_bytes(SHARE_PERCENT) / part;
    default_bytes.min((part_bytes >> 20).max(1) << 20)
}

/// Returns the resident memory of this process in bytes, or `None` if it is unknown.
pub fn resident_bytes() -> Option<u64> {
    host().map(Host::resident_bytes).or_else(platform::resident_bytes)
}

/// Returns `None` if the process has no resource limit on memory.
pub(crate) fn resource_limit() -> Option<ResourceLimit> {
    if host().is_some() { None } else { platform::resource_limit() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_takes_some_of_what_there_is() {
        let resident = resident_bytes().expect("a number");
        assert!(resident > 100 << 10 && resident < available_bytes());
        assert!(percent_bytes(SHARE_PERCENT) < available_bytes());
    }
}
