//! The user and the shards of a session, and what it can look up on its own broker.

use super::Session;
use crate::access::Revoked;
use crate::message::destination::Destination;
use crate::stats::Stats;
use courant_engine::partition::ShardSet;
use courant_engine::{
    BindTo, ExchangeKind, ExchangeOptions, Operation, Principal, QueueOptions, Refusal, Selector,
};
use std::sync::Arc;

impl Session {
    /// Returns true if the session is permitted to do `operation` with a queue or topic that does
    /// not exist. Exchanges, topic patterns and reserved names are never missing in this sense.
    pub fn is_missing(&self, what: Destination<'_>, operation: Operation) -> bool {
        self.local().is_missing(what, operation)
    }

    /// Returns false if [`Self::is_missing`] is known to be false without waiting. Otherwise, ask
    /// [`Self::routed`].
    #[doc(hidden)]
    pub fn may_be_missing(&self, what: Destination<'_>, operation: Operation) -> bool {
        self.is_sharded() || self.is_missing(what, operation)
    }

    /// Returns true if the broker is one of several shards.
    #[inline]
    pub fn is_sharded(&self) -> bool {
        self.local().is_sharded()
    }

    /// Returns true if the session is on the home of a node, so that the leaders have all its data.
    #[doc(hidden)]
    #[inline]
    pub fn is_at_home(&self) -> bool {
        self.router.is_at_home()
    }

    /// Returns the number of the session's own shard.
    pub fn here(&self) -> u16 {
        self.local().here()
    }

    /// Returns all shards.
    #[doc(hidden)]
    pub fn shards(&self) -> ShardSet {
        self.local().shards()
    }

    /// Returns false if this node knows of no leader of a shard.
    #[doc(hidden)]
    pub fn has_leader(&self, shard: u16) -> bool {
        self.local().has_leader(shard)
    }

    /// Returns true if a name belongs to this shard. It is false for the copy of an exchange.
    pub fn is_own(&self, name: &str) -> bool {
        self.local().is_own(name)
    }

    /// Returns the shard on which an operation on a name runs.
    pub fn owner(&self, name: &str) -> u16 {
        self.router.owner(name)
    }

    /// Returns true if a delivery is from another shard. [`Self::settle`] then reports success
    /// without waiting for the result, which [`Self::settle_checked`] does.
    #[inline]
    pub fn is_elsewhere(&self, selector: Selector) -> bool {
        self.router.is_elsewhere(selector)
    }

    /// Returns true if [`Self::is_elsewhere`] is true for any of these deliveries.
    #[inline]
    pub fn is_any_elsewhere(&self, selectors: impl Iterator<Item = Selector>) -> bool {
        self.router.is_any_elsewhere(selectors)
    }

    /// Returns true if [`Self::settle`] has the results for these deliveries at once. Otherwise,
    /// they are pending until [`Self::settle_checked`] has waited for them.
    #[doc(hidden)]
    #[inline]
    pub fn are_results_ready(&self, selectors: impl Iterator<Item = Selector>) -> bool {
        !self.router.is_any_elsewhere(selectors)
    }

    /// Waits until the other shards have handled all requests so far, and have sent the deliveries
    /// that came before. It returns early if the session ends.
    pub async fn sync_links(&mut self) {
        self.router.sync_links().await;
    }

    /// Like [`Self::close`], but also waits until other shards have released what the session held.
    pub async fn close_and_wait(&mut self) {
        self.router.close_and_wait().await;
    }

    /// Grants the session all permissions on the queue `name` and on queues that start with
    /// `name/`. These queues belong to its client, regardless of the user's other permissions.
    pub fn grant_prefix(&mut self, name: &str) {
        let local = self.local();
        local.shard.lock().engine.grant_prefix(local.id, name);
    }

    /// Lets the session do anything with the queues that have exactly these names, regardless of
    /// its user's permissions. This replaces the names of an earlier call.
    pub fn grant_queues(&mut self, names: &[&str]) {
        let local = self.local();
        local.shard.lock().engine.grant_queues(local.id, names);
    }

    /// Returns a description of the quota that the namespace has exhausted, if any.
    pub fn used_up(&self) -> Option<String> {
        self.local().used_up()
    }

    /// Returns the name of the first setting in which an existing queue differs from `options`. Use
    /// this to explain [`Refusal::DeclaredOtherwise`].
    pub fn queue_difference(&self, name: &str, options: &QueueOptions) -> Option<&'static str> {
        self.local().difference(name, &(*options).into())
    }

    /// Returns the type of an exchange, or `None` if it does not exist or the session is not
    /// permitted to bind it to `to`.
    pub fn exchange_kind(&self, exchange: &str, to: BindTo<'_>) -> Option<ExchangeKind> {
        self.local().exchange_kind(exchange, to)
    }

    /// Returns the protocol key of the first option in which an existing exchange differs.
    pub fn exchange_difference(
        &self,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        self.local().exchange_difference(name, options)
    }

    /// Returns the present moment, which converts between the time of day and engine time.
    pub fn now(&self) -> crate::clock::Now {
        self.local().now()
    }

    /// Returns the engine time, to which the deadline and the delivery time in a message's
    /// properties refer. It can differ from the time of day: see [`Self::now`].
    #[inline]
    pub fn now_ms(&self) -> u64 {
        self.local().now_ms()
    }

    /// Closes the session if its connection exceeds its memory limit, and returns true if it did.
    ///
    /// The total consists of uncommitted messages, data buffered for the client, and `carried`, the
    /// bytes that the adapter has read but not yet processed.
    pub fn enforce_memory_limit(&mut self, carried: usize) -> bool {
        let local = self.local();
        let more = local.flight.bytes().saturating_add(carried);
        local.shard.enforce_memory_limit(&local.outbox, more)
    }

    /// Counts this connection as closed for inactivity.
    pub fn note_silent(&self) {
        Stats::add(&self.local().shard.stats.silent_closed, 1);
    }

    /// Stops counting the connection toward the limits of its user and namespace. Its client has
    /// gone, and only its blocked publishes remain.
    #[doc(hidden)]
    pub fn exempt_from_limits(&self) {
        self.router.exempt_from_limits();
    }

    /// Returns the user and the current permissions.
    pub fn principal(&self) -> Result<Arc<Principal>, Refusal> {
        self.local().principal()
    }

    /// Returns true if the user may publish messages that name another user as their sender.
    pub fn may_impersonate(&self) -> bool {
        self.local().may_impersonate()
    }

    /// Continues with the principal of a new login of the same user.
    pub fn renew(&self, new: &Arc<Principal>) -> Result<(), Refusal> {
        let local = self.local();
        local.shard.authenticator().between_changes(|| {
            let before = Some(self.principal()?).filter(|it| it.name == new.name);
            let before = before.ok_or(Refusal::BadCredentials)?;
            local.shard.update_session(local.id, [&before, new], &mut Revoked::default());
            Ok(())
        })
    }

    /// Returns true, after a pause, if a request should be sent again to the owner of its name.
    #[doc(hidden)]
    pub async fn retries_after(&self, refusal: Refusal, retries: &mut u32) -> bool {
        self.router.retries_after(refusal, retries).await
    }
}
