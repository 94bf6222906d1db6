//! AMQP 0-9-1 as `RabbitMQ` speaks it, as described in `docs/reference/protocols/amqp.md`.
//!
//! `handshake.rs` opens a connection, and `handler.rs` dispatches its frames to a `channel.rs`.
//! `publish.rs` and `message.rs` handle incoming messages. `consume.rs`, `outlet.rs`, `delivery.rs`
//! and `death.rs` handle outgoing ones. `topology.rs`, `declare.rs` and `arguments.rs` manage
//! queues, exchanges and bindings.
//!
//! Each channel has its own session, with its own order of replies, prefetch limit and deliveries.

pub(crate) mod arguments;
mod channel;
mod consume;
mod content;
mod death;
pub(crate) mod declare;
pub(crate) mod delivery;
mod handler;
pub(crate) mod handshake;
pub(crate) mod message;
mod methods;
mod outlet;
pub(crate) mod problem;
mod publish;
mod topology;
mod transaction;
mod unsettled;

use crate::net::acceptor::{Gate, Listening, Serve, Work};
use crate::net::connection::{converse, read_more};
use crate::net::door::Door;
use crate::net::linger;
use crate::net::log::End;
use crate::net::options::NativeOptions;
use crate::net::socket::{Reader, Stream};
use crate::net::source::CountedConnection;
use crate::refusal::Refused;
use courant::{Broker, Refusal};
use courant_wire::amqp::method;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use arguments::{OWN_KEY, arguments_of};
pub use arguments::{define_policy, is_argument, queue_policies};
pub use declare::STAND_IN;

/// How long a client may take to close its end after ours said that the connection is closed.
const LINGER: Duration = Duration::from_secs(2);

/// Options of the AMQP door.
#[derive(Debug, Clone)]
pub struct AmqpOptions {
    /// Where it listens.
    pub address: SocketAddr,
    /// What it has in common with the native door; the address there means nothing here.
    pub common: NativeOptions,
    /// Whether the broker calls itself Courant. Some clients then do things in another way than
    /// with `RabbitMQ`, whose name it gives otherwise.
    pub says_courant: bool,
}

impl Default for AmqpOptions {
    fn default() -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], 5672));
        Self { address, common: NativeOptions::default(), says_courant: false }
    }
}

/// What all connections share.
#[derive(Debug)]
struct AmqpDoor {
    door: Door,
    says_courant: bool,
}

impl Serve for AmqpDoor {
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
            let connected = handshake::accept(stream, &mut carry, (&self, from)).await;
            let Some(connected) = connected else { return };
            let handshake::Connected { mut handler, mut reader, writer } = connected;
            let user = handler.user.clone();
            let end = converse(&mut handler, (&mut reader, &mut carry), (&self.door, &user)).await;
            let has_quit = handler.has_quit;
            drop(handler);
            if end == End::Refused(Refusal::Closing) {
                // A blocking client only answers on its next call, which must not delay the stop.
                return linger::close(&mut reader, &writer, end).await;
            }
            if has_quit {
                // Some clients wait for the end of the stream before they close theirs.
                writer.shutdown();
            }
            read_out(&mut reader).await;
            writer.close();
        })
    }

    fn refusal(&self, _: &Refused) -> Vec<u8> {
        // A client that said nothing yet understands nothing but the name of the protocol.
        Vec::new()
    }
}

/// Reads until the client answers that the connection is closed, or closes its end. A closed socket
/// resets a client that still writes, which then misses what was sent last. That holds after its
/// own `connection.close` too: in amqplib it overtakes the frames of the channels.
async fn read_out(reader: &mut Reader) {
    let mut answer = Vec::new();
    method::plain(&mut answer, 0, method::id::CLOSE_OK);
    let rest = async {
        let mut rest = Vec::new();
        while matches!(read_more(reader, &mut rest).await, Ok(1..)) && !rest.ends_with(&answer) {
            // The answer may come in two parts.
            rest.drain(..rest.len().saturating_sub(answer.len()));
        }
    };
    let _ = tokio::time::timeout(LINGER, rest).await;
}

/// Opens the door.
///
/// # Errors
/// If the address is taken; or is not loopback while no credential exists, since then nobody but
/// this machine is let in.
pub async fn listen(broker: Broker, options: AmqpOptions) -> io::Result<Listening> {
    let AmqpOptions { address, common, says_courant } = options;
    let door = Door::new(broker, NativeOptions { address, ..common })?;
    Listening::begin(Arc::new(AmqpDoor { door, says_courant }), address).await
}
