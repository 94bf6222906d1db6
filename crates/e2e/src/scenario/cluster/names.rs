//! Gives the nodes host names, whose resolution can fail.
//!
//! The sandbox has its own `/etc/hosts`, with one part for each cluster. Its name server is an
//! address for which the sandbox discards all packets, so a name that is missing there times out.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use rustix::mount::mount_bind;

use super::network::run_ip;

const NAME_SERVER: &str = "10.255.255.53";
/// The size of a cluster's part of the file. Each is overwritten in place.
const PART_BYTES: usize = 512;
const CLUSTERS_MAX: usize = 16;

static HOSTS: OnceLock<File> = OnceLock::new();

/// Replaces the files of the resolver. The process must be in the sandbox.
pub(super) fn set_up(directory: &Path) -> Result<()> {
    ensure!(super::sandbox::is_inside(), "names can only be set up in the sandbox");
    fs::create_dir_all(directory)?;
    let (hosts, resolver) = (directory.join("hosts"), directory.join("resolv.conf"));
    fs::write(&hosts, "\n".repeat(PART_BYTES * CLUSTERS_MAX) + "127.0.0.1 localhost\n")?;
    fs::write(&resolver, format!("nameserver {NAME_SERVER}\n"))?;
    run_ip(Command::new("ip"), &format!("route add blackhole {NAME_SERVER}\n"))?;
    mount_bind(&hosts, "/etc/hosts")?;
    mount_bind(&resolver, "/etc/resolv.conf")?;
    let file = File::options().write(true).open(hosts)?;
    HOSTS.set(file).ok().context("the names are set up already")
}

fn host(address: impl std::fmt::Display) -> String {
    format!("node-{}.test", format!("{address}").replace('.', "-"))
}

/// Returns the host name and the port of a node.
pub(super) fn name_of(address: &SocketAddr) -> String {
    format!("{}:{}", host(address.ip()), address.port())
}

/// Makes exactly these addresses of a cluster resolve.
pub(super) fn publish(subnet: u8, addresses: impl Iterator<Item = Ipv4Addr>) -> Result<()> {
    ensure!(usize::from(subnet) < CLUSTERS_MAX, "too many clusters");
    let lines: Vec<_> = addresses.map(|it| format!("{it} {}", host(it))).collect();
    let part = format!("{:\n<PART_BYTES$}", lines.join("\n"));
    let hosts = HOSTS.get().context("the names are not set up")?;
    Ok(hosts.write_all_at(part.as_bytes(), u64::from(subnet) * PART_BYTES as u64)?)
}
