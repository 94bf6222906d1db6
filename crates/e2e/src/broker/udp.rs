//! A sender of datagrams for a broker's UDP listener.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context, Result};

use crate::client::Client;

/// Returns the findings of `EXPLAIN` for a queue or a component, one per line.
pub fn explain(client: &mut Client, name: &str) -> Result<String> {
    client.line(&format!("EXPLAIN queue:{name}"))?;
    let findings = client.told();
    Ok(findings.iter().filter_map(|it| it.field("sentence")).collect::<Vec<_>>().join("\n"))
}

/// Asks a broker for the address of its UDP listener.
pub fn address(client: &mut Client) -> Result<SocketAddr> {
    let text = explain(client, "udp")?;
    text.split(' ').find_map(|word| word.parse().ok()).context(text)
}

/// Returns a socket that sends from the loopback address `127.0.0.HOST`.
pub fn sender(host: u8, to: SocketAddr) -> Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, host), 0))?;
    socket.connect(to)?;
    Ok(socket)
}
