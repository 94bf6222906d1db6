//! The state that all connections of a native, AMQP or MQTT listener share.

use crate::net::acceptor::{Gate, GateOptions, Port};
use crate::net::options::NativeOptions;
use courant::Broker;
use std::io;
use std::time::Duration;

/// What all connections of the door share.
#[derive(Debug)]
pub(crate) struct Door {
    pub(crate) gate: Gate,
    /// How long a connection may take to send CONNECT.
    pub(crate) handshake_within: Duration,
    /// After so long without a word a client is sent a PING.
    pub(crate) ping_every: Duration,
}

impl AsRef<Port> for Door {
    fn as_ref(&self) -> &Port {
        &self.gate
    }
}

impl From<&NativeOptions> for GateOptions {
    fn from(options: &NativeOptions) -> Self {
        Self {
            address: options.address,
            connections_max: options.connections_max,
            per_source: options.per_source,
            certificate: options.certificate.clone(),
            tls_required: options.tls_required,
        }
    }
}

impl Door {
    /// Fails if the options are unsafe or contradict each other; see [`Port::new`].
    pub(crate) fn new(broker: Broker, options: &NativeOptions) -> io::Result<Self> {
        Ok(Self::behind(Gate::new(broker, &options.into())?, options))
    }

    /// Creates the state for a listener that exists already.
    pub(crate) fn behind(gate: Gate, options: &NativeOptions) -> Self {
        let NativeOptions { handshake_within, ping_every, .. } = *options;
        Self { gate, handshake_within, ping_every }
    }
}
