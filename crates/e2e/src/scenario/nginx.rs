//! Starts nginx on a free loopback port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cli::{self, Running};
use crate::watch::wait_until;

const NGINX: &str = "/usr/sbin/nginx";

/// Starts a single process, which ends when the result is dropped. `server` has the directives of
/// its only `server` block.
pub fn start(directory: &Path, server: &str) -> Result<(Running, SocketAddr)> {
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths.map(|name| format!("{name}_temp_path {name};")).join(" ");
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; keepalive_requests 1000000000; {paths}\n\
         server {{ listen {address}; {server} }} }}\n"
    );
    std::fs::write(directory.join("nginx.conf"), configuration)?;
    let mut command = Command::new(NGINX);
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(directory);
    let nginx = cli::start_command(command).context("install the package nginx-light")?;
    // nginx writes this file only after it has bound the port.
    let is_ready = || directory.join("nginx.pid").exists() && TcpStream::connect(address).is_ok();
    if wait_until(cli::ENDS_WITHIN, is_ready).is_none() {
        anyhow::bail!("nginx did not start: {:?}", nginx.end()?);
    }
    Ok((nginx, address))
}
