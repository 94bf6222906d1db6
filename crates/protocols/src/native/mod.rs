//! The native listener. The first byte of a connection selects the text or the binary protocol.
//!
//! `handshake.rs` reads CONNECT and logs the client in. One `handler.rs` and one `outlet.rs` then
//! serve both protocols, and `text/` and `binary/` only decode and encode (`dialect.rs`).

mod acks;
mod admin;
mod amqp_options;
mod binary;
mod consume;
mod dialect;
mod first_use;
mod handler;
pub(crate) mod handshake;
mod option;
mod outlet;
mod request;
mod schedule;
pub(crate) mod text;
mod transaction;
mod untaken;

pub use crate::net::acceptor::Listening;
use crate::net::door::Door;
pub use crate::net::options::NativeOptions;
use crate::net::socket::Stream;

use crate::net::acceptor::{Port, Serve, Work};
use crate::net::connection::converse;
use crate::net::input::Input;
use crate::net::source::CountedConnection;
use courant::{Broker, Refused};
use handshake::{Accepted, AnyHandler};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

impl Serve for Door {
    fn port(&self) -> &Port {
        &self.gate
    }

    fn broker(&self) -> Option<&Broker> {
        Some(&self.gate.broker)
    }

    fn serve(self: Arc<Self>, stream: Stream, source: IpAddr, counted: CountedConnection) -> Work {
        Box::pin(async move {
            talk(stream, (source, counted), &self).await;
        })
    }

    fn refusal(&self, refused: &Refused) -> Vec<u8> {
        let mut line = Vec::new();
        text::write_error(&mut line, refused, text::Token::default());
        line
    }
}

/// Serves one connection to its end; until then it counts for its source.
async fn talk(stream: Stream, (source, mut counted): (IpAddr, CountedConnection), door: &Door) {
    let mut carry = Vec::new();
    let accepted = handshake::accept(stream, &mut carry, (door, source, &mut counted)).await;
    let Some(Accepted { handler, principal, mut reader, writer }) = accepted else { return };
    let (input, user) = (Input::new(&mut reader, &mut carry, &mut counted), &principal.name);
    let end = match handler {
        AnyHandler::Text(mut handler) => converse(&mut handler, input, door, user).await,
        AnyHandler::Binary(mut handler) => converse(&mut handler, input, door, user).await,
    };
    crate::net::linger::close(&mut reader, &writer, end).await;
}

/// Opens the door.
///
/// # Errors
/// If the address is taken; or is not loopback while no credential exists, since then nobody but
/// this machine is let in.
pub async fn listen(broker: Broker, options: NativeOptions) -> io::Result<Listening> {
    let address = options.address;
    let door = Arc::new(Door::new(broker, &options)?);
    Listening::begin(door, address).await
}
