//! Detects a frozen node, so that a client with several addresses leaves it early.
//!
//! A node is frozen if it ignores both a ping and a new connection. The ping alone is not proof,
//! because it can wait behind messages that the broker has no capacity for.

use std::sync::Arc;

use courant_wire::binary::request;
use tokio::task::JoinSet;

use crate::connection::link::Link;
use crate::options::Options;

/// The silent ticks after which the node is pinged, is probed, and counts as frozen.
const PING_TICKS: u32 = 2;
const PROBE_TICKS: u32 = 3;
const FROZEN_TICKS: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    ticks: u32,
    /// The login on a second connection, which returns true if the node responds.
    probe: JoinSet<bool>,
}

impl Watchdog {
    /// Counts a tick, and returns true if the node is frozen. A ping gets the number `req`.
    pub(crate) fn tick(
        &mut self,
        has_received: bool,
        options: &Arc<Options>,
        link: &mut Link,
        req: u32,
    ) -> bool {
        if has_received || matches!(self.probe.try_join_next(), Some(Ok(true))) {
            *self = Self::default();
        }
        self.ticks += 1;
        if self.ticks == PING_TICKS {
            request::ping(&mut link.out, req);
        } else if self.ticks == PROBE_TICKS {
            let (options, address) = (Arc::clone(options), link.address);
            self.probe.spawn(async move {
                Link::open(&options, address).await.err().is_none_or(|it| it.refusal().is_some())
            });
        }
        self.ticks >= FROZEN_TICKS
    }
}
