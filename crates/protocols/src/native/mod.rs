//! The native port: text and binary, told apart by the first byte.

pub(crate) mod admin;
pub(crate) mod binary;
pub(crate) mod handshake;
pub(crate) mod item;
pub(crate) mod option;
pub(crate) mod schedule;
pub(crate) mod text;
pub(crate) mod transaction;

pub use crate::net::acceptor::Listening;

use crate::net::acceptor::{Gate, GateOptions, Serve, Work};
use crate::net::connection::converse;
use crate::net::large::LargeCommands;
use crate::net::source::{CountedConnection, SourceCaps};
use crate::net::tls::Certificate;
use crate::refusal::Refused;
use courant::Broker;
use handshake::{Accepted, AnyHandler};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// Options of the native door.
#[derive(Debug, Clone)]
pub struct NativeOptions {
    /// Where it listens.
    pub address: SocketAddr,
    /// Connections at a time.
    pub connections_max: usize,
    /// How many of them one source may have: an IPv4 address, or 64 bits of an IPv6 address.
    pub per_source: SourceCaps,
    /// How long a connection may take to send CONNECT.
    pub handshake_within: Duration,
    /// A connection that is silent for so long is sent a PING; after twice that it is closed.
    pub ping_every: Duration,
    /// What is shown to clients that want TLS; without one they are refused.
    pub certificate: Option<Certificate>,
    /// Whether clients without TLS are refused.
    pub tls_required: bool,
}

impl Default for NativeOptions {
    fn default() -> Self {
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], 7530)),
            connections_max: 16_384,
            per_source: SourceCaps::default(),
            handshake_within: Duration::from_secs(10),
            ping_every: Duration::from_secs(15),
            certificate: None,
            tls_required: false,
        }
    }
}

/// What all connections of the door share.
#[derive(Debug)]
pub(crate) struct Door {
    pub(crate) gate: Gate,
    /// How long a connection may take to send CONNECT.
    pub(crate) handshake_within: Duration,
    /// After so long without a word a client is sent a PING.
    pub(crate) ping_every: Duration,
    /// Commands that are larger than one read.
    pub(crate) large: LargeCommands,
}

impl Serve for Door {
    fn gate(&self) -> &Gate {
        &self.gate
    }

    fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        source: IpAddr,
        counted: CountedConnection,
    ) -> Work {
        Box::pin(async move {
            talk(stream.into_split(), (source, counted), &self).await;
        })
    }

    fn refusal(&self, refused: &Refused) -> Vec<u8> {
        let mut line = Vec::new();
        text::write_refused(&mut line, refused, None, None);
        line
    }
}

/// Serves one connection to its end; until then it counts for its source.
async fn talk(
    halves: (OwnedReadHalf, OwnedWriteHalf),
    (source, mut counted): (IpAddr, CountedConnection),
    door: &Door,
) {
    let mut carry = Vec::new();
    let accepted = handshake::accept(halves, &mut carry, (door, source, &mut counted)).await;
    let Some(Accepted { handler, principal, mut reader, writer }) = accepted else { return };
    let (ends, door) = ((&mut reader, &mut carry), (door, &principal.name[..]));
    match handler {
        AnyHandler::Text(mut handler) => converse(&mut handler, ends, door).await,
        AnyHandler::Binary(mut handler) => converse(&mut handler, ends, door).await,
    }
    writer.close();
}

/// Opens the door.
///
/// # Errors
/// If the address is taken; or is not loopback while no credential exists, since then nobody but
/// this machine is let in.
pub async fn listen(broker: Broker, options: NativeOptions) -> io::Result<Listening> {
    let NativeOptions { address, handshake_within, ping_every, .. } = options;
    let gate = GateOptions {
        address,
        connections_max: options.connections_max,
        per_source: options.per_source,
        certificate: options.certificate,
        tls_required: options.tls_required,
    };
    let gate = Gate::new(broker, &gate)?;
    let large = LargeCommands::default();
    let door = Arc::new(Door { gate, handshake_within, ping_every, large });
    Listening::begin(door, address).await
}
