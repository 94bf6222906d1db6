//! The running broker: startup, logging, signals and configuration reloads.

pub(crate) mod allocator;
pub(crate) mod assemble;
pub(crate) mod backend;
pub(crate) mod banner;
pub(crate) mod descriptors;
#[cfg(test_hooks)]
pub(crate) mod fail_point;
pub(crate) mod log;
mod options;
pub(crate) mod prepared;
pub(crate) mod reload;
pub(crate) mod signals;
pub(crate) mod tasks;
#[cfg(test_hooks)]
pub(crate) mod test_clock;
pub(crate) mod test_mode;
pub(crate) mod tls_files;
pub(crate) mod warnings;
