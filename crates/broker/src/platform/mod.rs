//! The services of the operating system: threads, tasks, the boot clock and memory figures.

#[cfg(not(target_os = "macos"))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
pub mod tasks;
pub(crate) mod threads;

#[cfg(not(target_os = "macos"))]
pub(crate) use linux::{BOOT_CLOCK, available_bytes, boot_id, resident_bytes, resource_limit};
#[cfg(target_os = "macos")]
pub(crate) use macos::{BOOT_CLOCK, available_bytes, boot_id, resident_bytes, resource_limit};

/// The tightest resource limit of the process, and what it counts. All figures are in bytes.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(target_os = "macos", allow(dead_code, reason = "macOS has no such limits"))]
pub(crate) struct ResourceLimit {
    pub(crate) used: u64,
    pub(crate) limit: u64,
    /// The resident pages of the program and of other mapped files. They take nothing from `limit`,
    /// because `ulimit -d` does not count them, and they are already subtracted from `ulimit -v`.
    pub(crate) mapped_files: u64,
}
