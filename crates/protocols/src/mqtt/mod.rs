//! MQTT 3.1, 3.1.1 and 5, as described in `docs/reference/protocols/mqtt.md`.
//!
//! Reading order: `handshake.rs` (from the first byte to a session), `handler.rs` (bytes to
//! packets), `publish.rs`, `subscribe.rs` and `topic.rs` (messages in, and who wants them),
//! `message.rs` (what a message says, both ways), `deliveries.rs` and `outlet.rs` (messages out),
//! `saved.rs` (sessions that outlive their connections), `retained.rs`, `will.rs`, `sys.rs` (how
//! the broker is doing), `clients.rs` (one connection for each client id), `problem.rs` (reasons).

mod clients;
mod deliveries;
mod handler;
pub(crate) mod handshake;
mod message;
mod outlet;
mod problem;
mod publish;
mod retained;
mod saved;
mod subscribe;
mod sys;
mod topic;
mod will;

use crate::net::acceptor::{Gate, Listening, Serve, Work};
use crate::net::connection::converse;
use crate::net::door::Door;
use crate::net::options::NativeOptions;
use crate::net::socket::Stream;
use crate::net::source::CountedConnection;
use crate::refusal::Refused;
use clients::Clients;
use courant::Broker;
use retained::Retained;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use sys::Sys;
use will::Wills;

/// Options of the MQTT door.
#[derive(Debug, Clone)]
pub struct MqttOptions {
    /// Where it listens.
    pub address: SocketAddr,
    /// What it has in common with the native door; the address there means nothing here.
    pub common: NativeOptions,
}

impl Default for MqttOptions {
    fn default() -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], 1883));
        Self { address, common: NativeOptions::default() }
    }
}

/// What all connections share.
#[derive(Debug)]
struct MqttDoor {
    door: Door,
    clients: Arc<Clients>,
    retained: Retained,
    wills: Wills,
    sys: Sys,
    /// The last client id that was given, since the start.
    last_id: AtomicU64,
}

impl MqttDoor {
    /// An id for a client that has none: no other has it now.
    fn new_client_id(&self) -> String {
        let number = self.last_id.fetch_add(1, Ordering::Relaxed);
        format!("auto-{:x}-{number}", crate::clock::wall_ms())
    }
}

impl Serve for MqttDoor {
    fn gate(&self) -> &Gate {
        &self.door.gate
    }

    fn serve(
        self: Arc<Self>,
        stream: Stream,
        source: IpAddr,
        mut counted: CountedConnection,
    ) -> Work {
        Box::pin(async move {
            let mut carry = Vec::new();
            let from = (source, &mut counted);
            let connected = handshake::accept(stream, &mut carry, (&self, from));
            // What it needs is much, and not needed any more when it is done.
            let connected = Box::pin(connected).await;
            let Some(connected) = connected else { return };
            let handshake::Connected { mut handler, mut reader, writer } = connected;
            let user = handler.principal.name.clone();
            converse(&mut handler, (&mut reader, &mut carry), (&self.door, &user)).await;
            drop(handler);
            writer.close();
        })
    }

    fn refusal(&self, _: &Refused) -> Vec<u8> {
        // Before CONNECT nobody knows which version the client would understand.
        Vec::new()
    }
}

/// Opens the door.
///
/// # Errors
/// If the address is taken; or is not loopback while no credential exists, since then nobody but
/// this machine is let in.
pub async fn listen(broker: Broker, options: MqttOptions) -> io::Result<Listening> {
    let MqttOptions { address, common } = options;
    let door = Door::new(broker, NativeOptions { address, ..common })?;
    let (clients, retained, wills) = (Arc::default(), Retained::default(), Wills::default());
    let last_id = AtomicU64::new(1);
    let sys = Sys::default();
    let door = Arc::new(MqttDoor { door, clients, retained, wills, sys, last_id });
    if let Err(refusal) = will::recover(&door).await {
        tracing::warn!(%refusal, "wills are not published before the next start");
    }
    Listening::begin(door, address).await
}
