//! Reads the memory figures from the kernel. macOS does not enforce limits on a process's memory.

use rustix::time::ClockId;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Unlike on Linux, this clock includes the time that the machine has slept.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Without a boot ID, the wall clock measures the downtime of every restart.
pub(crate) fn boot_id() -> Option<u128> {
    None
}

pub(crate) fn available_bytes() -> u64 {
    let Ok(mut system) = System::new() else { return u64::MAX };
    system.refresh_memory();
    Some(system.total_memory()).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
}

/// macOS does not enforce resource limits on memory.
pub(crate) fn resource_limit() -> Option<super::ResourceLimit> {
    None
}

pub(crate) fn resident_bytes() -> Option<u64> {
    thread_local! {
        // The memory alarm calls this often, and each `System` takes a Mach port reference.
        static SYSTEM: std::cell::RefCell<Option<System>> = System::new().ok().into();
    }
    let pid = Pid::from_u32(std::process::id());
    let memory = ProcessRefreshKind::nothing().with_memory();
    SYSTEM.with_borrow_mut(|system| {
        let system = system.as_mut()?;
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, memory);
        Some(system.process(pid)?.memory())
    })
}
