//! Keeps the idle connections of a webhook, within its share of the broker's sockets.

use super::connection::Connection;
use crate::net::descriptors::{Descriptor, Holder, Purpose};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which an unused connection is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct Pool {
    holder: Arc<Holder>,
    /// The connections with the time of their last use. The most recent one is last.
    pub(super) idle: Vec<(Connection, Descriptor, Instant)>,
    /// Whether it has no socket and may open none. It then waits for the next tick, so that the
    /// subscriptions of a crowded namespace take turns.
    pub(super) is_starved: bool,
}

impl Pool {
    pub(super) fn new(namespace: &str) -> Self {
        Self {
            holder: Holder::outgoing(Purpose::Webhook, namespace),
            idle: Vec::new(),
            is_starved: false,
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.idle.retain_mut(|(it, _, used)| now - *used < IDLE_TIME_MAX && it.is_idle());
        self.is_starved = false;
    }

    /// Closes the idle connections above its share, and returns how many requests can start.
    pub(super) fn capacity(&mut self) -> u32 {
        let count = self.idle.len().saturating_add_signed(self.holder.headroom());
        self.idle.truncate(count);
        self.is_starved |= count == 0 && self.holder.held() == 0;
        if self.is_starved { 0 } else { u32::try_from(count).unwrap_or(u32::MAX) }
    }

    /// Returns the right to use a socket, with an open connection if there is one.
    pub(super) fn take(&mut self) -> Option<(Option<Connection>, Descriptor)> {
        let open = std::iter::from_fn(|| self.idle.pop())
            .find_map(|(mut it, counted, _)| it.is_idle().then_some((Some(it), counted)));
        open.or_else(|| Some((None, self.holder.take()?)))
    }
}
