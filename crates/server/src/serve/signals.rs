//! Signal handling: SIGINT (Ctrl-C) and SIGTERM stop the process, and SIGHUP reloads the
//! configuration.

use anyhow::Context;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT and SIGTERM from its creation on, so that none is missed between two waits.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Starts to listen.
    pub(crate) fn listen() -> anyhow::Result<Self> {
        let interrupt =
            signal(SignalKind::interrupt()).context("cannot install a handler for SIGINT")?;
        let terminate =
            signal(SignalKind::terminate()).context("cannot install a handler for SIGTERM")?;
        Ok(Self { interrupt, terminate })
    }

    /// Waits for either. This is cancel safe.
    pub(crate) async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Receives SIGHUP from now on, so that the signal does not terminate the process.
pub(crate) fn hangups() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("cannot install a handler for SIGHUP")
}
