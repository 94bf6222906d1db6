//! The state that all connections of a native, AMQP or MQTT listener share.

use crate::net::acceptor::Gate;
use crate::net::options::NativeOptions;
use courant::Broker;
use std::io;
use std::time::Duration;

/// What all connections of the door share.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Door {
    #[deref]
    pub(crate) gate: Gate,
    /// How long a connection may take to send CONNECT.
    pub(crate) handshake_within: Duration,
    /// After so long without a word a client is sent a PING.
    pub(crate) ping_every: Duration,
}

impl Door {
    /// Fails if the options are unsafe or contradict each other; see [`Port::new`].
    pub(crate) fn new(broker: Broker, options: &NativeOptions) -> io::Result<Self> {
        Ok(Self::behind(Gate::new(broker, options)?, options))
    }

    /// Creates the state for a listener that exists already.
    pub(crate) fn behind(gate: Gate, options: &NativeOptions) -> Self {
        let NativeOptions { handshake_within, ping_every, .. } = *options;
        Self { gate, handshake_within, ping_every }
    }
}
