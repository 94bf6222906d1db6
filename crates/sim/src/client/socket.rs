//! A client's end of a connection.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use courant::cluster::Tunnel;

use crate::host::now_ms;
use crate::rules::{PATIENCE_MS, Rule};
use crate::trace;
use crate::world::World;

/// The connection has ended, so the outcomes of its open requests are unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lost;

pub(super) struct Socket {
    pub(super) world: &'static World,
    pub(super) server: usize,
    /// The client's name in the trace.
    pub(super) name: String,
    tunnel: Tunnel,
    /// The last time at which the client knew that the connection was open.
    pub(super) heard_at_ms: u64,
    /// Set until the handshake has succeeded.
    pub(super) opened_at_ms: Option<u64>,
    pub(super) input: BytesMut,
}

impl Socket {
    /// Returns `None` if the server is not listening.
    pub(super) fn open(
        world: &'static World,
        server: usize,
        protocol: &str,
        name: &str,
    ) -> Option<Self> {
        let server = world.server_of(server);
        let tunnel = world.connect(server, protocol)?;
        Some(Self {
            world,
            server,
            name: name.to_owned(),
            tunnel,
            heard_at_ms: now_ms(),
            opened_at_ms: Some(now_ms()),
            input: BytesMut::new(),
        })
    }

    /// Fails the run unless a fault explains why the connection has just been lost.
    pub(super) fn check_loss(&self, shards: u16) {
        let Self { world, server, name, heard_at_ms, .. } = self;
        trace::line(name, "has lost its connection");
        let is_rejected =
            self.opened_at_ms.is_some_and(|ms| world.incidents.may_reject(*server, ms));
        if !is_rejected
            && !world.incidents.may_disconnect(*server, *heard_at_ms, |it| shards >> it & 1 == 1)
        {
            trace::fail(Rule::Equality, &format!("a surviving server has closed {name}"));
        }
    }

    pub(super) fn send(&self, bytes: Vec<u8>) {
        if !bytes.is_empty() {
            // The next read notices a closed connection.
            let _ = self.tunnel.requests.try_send(Bytes::from(bytes));
        }
    }

    /// Reads more input. Dropping the future loses nothing.
    pub(super) async fn read(&mut self) -> Result<(), Lost> {
        // An idle client may have been disconnected long ago.
        let is_idle = self.tunnel.responses.is_empty() && !self.tunnel.responses.is_closed();
        let received = self.tunnel.responses.recv().await;
        if is_idle {
            self.heard_at_ms = now_ms();
        }
        self.input.extend_from_slice(&received.ok_or(Lost)?);
        Ok(())
    }

    /// Like [`Self::read`], for the reply to a request that was sent at `since_ms`.
    pub(super) async fn read_reply(&mut self, since_ms: u64, request: &str) -> Result<(), Lost> {
        loop {
            if let Ok(read) = tokio::time::timeout(Duration::from_secs(1), self.read()).await {
                return read;
            }
            check_patience(self.world, since_ms, || {
                format!("{} gets no reply to {request}", self.name)
            });
        }
    }
}

/// Fails the run if something that began at `since_ms` still waits long after the last fault.
pub(crate) fn check_patience(world: &World, since_ms: u64, problem: impl FnOnce() -> String) {
    if world.incidents.healed_at_ms().is_some_and(|it| now_ms() > it.max(since_ms) + PATIENCE_MS) {
        trace::fail(Rule::Liveness, &problem());
    }
}
