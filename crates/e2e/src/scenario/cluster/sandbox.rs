//! Runs this program again in its own network, mount and process namespaces.
//!
//! When it exits for any reason, the kernel ends its nodes and removes its links, rules and mounts.
//! The host's network is never changed.

use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, Result};

const VARIABLE: &str = "COURANT_CAMPAIGN_SANDBOX";
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Returns why this machine cannot run the campaign, or `None` if it can.
pub fn why_not() -> Option<String> {
    courant_faultfs::mount::why_not().or_else(|| {
        let mut probe = Command::new("unshare");
        probe.args(NAMESPACES).args(["ip", "link", "add", "probe", "type", "veth"]);
        let works = probe.stderr(Stdio::null()).status().is_ok_and(|status| status.success());
        (!works).then(|| "cannot create a network namespace with a veth link".to_owned())
    })
}

/// Returns true if this process runs in the sandbox.
pub fn is_inside() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Runs this program in the sandbox with these arguments, and returns its exit code.
pub fn enter(arguments: &[String]) -> Result<ExitCode> {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare"]).args(NAMESPACES);
    // The shell is process 1, because that process would ignore Ctrl-C.
    command.args(["sh", "-c", "\"$@\"; exit $?", "sh"]).arg(std::env::current_exe()?);
    let status = command.args(arguments).env(VARIABLE, "1").status().context("cannot unshare")?;
    Ok(ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)))
}
