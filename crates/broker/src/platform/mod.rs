//! The services of the operating system: threads, tasks, the boot clock and memory figures.

#[cfg(not(target_os = "macos"))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
pub mod tasks;
pub(crate) mod threads;

#[cfg(not(target_os = "macos"))]
pub(crate) use linux::{BOOT_CLOCK, available_bytes, boot_id, limited_bytes, resident_bytes};
#[cfg(target_os = "macos")]
pub(crate) use macos::{BOOT_CLOCK, available_bytes, boot_id, limited_bytes, resident_bytes};
