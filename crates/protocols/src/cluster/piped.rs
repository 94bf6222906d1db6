//! Native, AMQP and MQTT listeners whose clients connect through pipes, for the simulator.

use super::{Listeners, Protocol};
use crate::net::acceptor::{Listening, Port};
use crate::net::options::NativeOptions;
use crate::net::pipe::{FarEnd, Pipe};
use crate::net::socket::Stream;
use courant::cluster::Tunnel;
use courant::{Broker, tasks};
use futures_util::future::join_all;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const PROTOCOLS: [Protocol; 3] =
    [Protocol::Native, Protocol::Amqp { says_courant: false }, Protocol::Mqtt];

/// One listener for each protocol, with the default options.
#[derive(Debug)]
pub struct PipedListeners(Vec<(Protocol, Listening)>);

impl PipedListeners {
    /// Serves a standalone broker.
    pub async fn standalone(broker: &Broker) -> io::Result<Self> {
        let (mut all, options) = (Vec::new(), NativeOptions::default());
        for protocol in PROTOCOLS {
            let port = Port::new(&options, broker.has_credentials())?;
            let adapter = protocol.adapter(port, broker.clone(), &options).await;
            all.push((protocol, Listening::unbound(adapter)));
        }
        Ok(Self(all))
    }

    /// Serves a cluster node.
    pub async fn of_node(listeners: &Listeners) -> io::Result<Self> {
        let mut all = Vec::new();
        for protocol in PROTOCOLS {
            let listener = listeners.stream_listener(protocol, NativeOptions::default()).await?;
            listeners.streams.lock().push((Arc::clone(&listener), 0));
            all.push((protocol, Listening::unbound(listener)));
        }
        Ok(Self(all))
    }

    /// Connects a local client to the listener `courant`, `amqp` or `mqtt`. Returns `None` if that
    /// has stopped or is full.
    pub fn connect(&self, protocol: &str) -> Option<Tunnel> {
        let (_, listening) = self.0.iter().find(|(it, _)| it.name() == protocol)?;
        let (adapter, source) = (listening.door(), listening.local_addr().ip());
        let counted = adapter.port().admit(source).ok().filter(|_| !adapter.port().is_stopped())?;
        let (pipe, FarEnd { from_client, to_client }) = Pipe::new(false);
        tasks::spawn(adapter.serve(Stream::Pipe(Box::new(pipe)), source, counted));
        Some(Tunnel { requests: from_client, responses: to_client })
    }

    /// Stops all listeners, as [`Listening::stop`] does.
    pub async fn stop(self, grace: Duration) {
        join_all(self.0.into_iter().map(|(_, it)| it.stop(grace))).await;
    }
}
