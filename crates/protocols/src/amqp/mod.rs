//! AMQP 0-9-1 as `RabbitMQ` speaks it, as described in `docs/reference/protocols/amqp.md`.
//!
//! `handshake.rs` opens a connection, and `handler.rs` dispatches its frames to a `channel.rs`.
//! `publish.rs` and `message.rs` handle incoming messages. `consume.rs`, `outlet.rs`, `delivery.rs`
//! and `death.rs` handle outgoing ones. `topology.rs`, `declare.rs` and `arguments.rs` manage
//! queues, exchanges and bindings.
//!
//! Each channel has its own session, with its own order of replies, prefetch limit and deliveries.

pub(crate) mod arguments;
mod blocked;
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
#[doc(hidden)]
pub mod permission;
pub(crate) mod problem;
mod publish;
mod topology;
mod transaction;
mod unsettled;
pub(crate) mod vhost;

use crate::net::acceptor::{Listening, Port, Serve, Work};
use crate::net::connection::converse;
use crate::net::door::Door;
use crate::net::handshake::Connected;
use crate::net::input::Input;
use crate::net::linger;
use crate::net::log::End;
use crate::net::options::NativeOptions;
use crate::net::read_buffer::read_more;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::CountedConnection;
use courant::{Broker, Refused};
use courant_wire::amqp::method;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use arguments::{OWN_KEY, arguments_of};
pub use arguments::{define_policy, is_argument, queue_policies};
pub use declare::STAND_IN;
pub use vhost::{defaults_to_quorum, vhost_metadata};

/// How long a client may take to close its end after the broker has closed the connection.
const LINGER: Duration = Duration::from_secs(2);
/// Replaces [`LINGER`] after a revocation, which must end the connection within 2 seconds.
const REVOKED_LINGER: Duration = Duration::from_millis(500);

/// The options of the AMQP listener.
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub struct AmqpOptions {
    /// The address to listen on.
    #[default(SocketAddr::from(([127, 0, 0, 1], 5672)))]
    pub address: SocketAddr,
    /// The options that are shared with the native listener. Their address is ignored.
    pub common: NativeOptions,
    /// Whether the broker identifies itself as Courant instead of `RabbitMQ`. Some clients behave
    /// differently if it does.
    pub says_courant: bool,
}

/// The state that all connections share.
#[derive(Debug)]
struct AmqpDoor {
    door: Door,
    says_courant: bool,
}

impl Serve for AmqpDoor {
    fn port(&self) -> &Port {
        &self.door.gate
    }

    fn broker(&self) -> Option<&Broker> {
        Some(&self.door.gate.broker)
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
            let Some(Connected { mut handler, mut reader, writer }) = connected else { return };
            let user = handler.user.clone();
            let end = converse(
                &mut handler,
                Input::new(&mut reader, &mut carry, &mut counted),
                &self.door,
                &user,
            )
            .await;
            let has_quit = handler.has_quit;
            drop(handler);
            if matches!(end, End::Refused(refusal) if refusal.is_shutdown()) {
                // A blocking client only answers on its next call, which must not delay the stop.
                return linger::close(&mut reader, &writer, end).await;
            }
            if has_quit {
                // Some clients wait for the end of the stream before they close theirs.
                writer.shutdown();
            }
            let is_revoked = end == End::Refused(courant::Refusal::AccessRevoked);
            read_out(&mut reader, if is_revoked { REVOKED_LINGER } else { LINGER }).await;
            writer.close();
        })
    }
}

/// Reads until the client confirms the close or closes its end. Closing the socket earlier would
/// reset a client that is still writing, and it would miss the last frames. This also applies after
/// the client's own `connection.close`, which in amqplib overtakes the frames of the channels.
async fn read_out(reader: &mut Reader, patience: Duration) {
    let mut answer = Vec::new();
    method::plain(&mut answer, 0, method::id::CLOSE_OK);
    let rest = async {
        let mut rest = Vec::new();
        while matches!(read_more(reader, &mut rest).await, Ok(1..)) && !rest.ends_with(&answer) {
            // The response may be split across two reads.
            rest.drain(..rest.len().saturating_sub(answer.len()));
        }
    };
    let _ = tokio::time::timeout(patience, rest).await;
}

/// Starts the AMQP listener.
///
/// # Errors
/// Fails if the address is in use, or if it is not a loopback address and the broker has no users.
pub async fn listen(broker: Broker, options: AmqpOptions) -> io::Result<Listening> {
    let AmqpOptions { address, common, says_courant } = options;
    let door = Door::new(broker, &NativeOptions { address, ..common })?;
    Listening::begin(adapter(door, says_courant), address).await
}

/// Returns the adapter that serves a listener's connections.
pub(crate) fn adapter(door: Door, says_courant: bool) -> Arc<dyn Serve> {
    Arc::new(AmqpDoor { door, says_courant })
}

/// Closes a connection that no broker can serve, in place of `connection.start`.
pub(crate) async fn reject(writer: &Writer, refused: &Refused) {
    let problem = problem::Problem::connection(problem::code::CONNECTION_FORCED, &refused.sentence);
    let mut close = Vec::new();
    outlet::write_close(&mut close, 0, &problem, courant_wire::amqp::MethodId::default());
    writer.send(&close).await;
}
