//! Binds a queue to an exchange of another shard, through a local copy of that exchange.
//!
//! The steps are: create the copy, register with the owner, and bind if that same copy still
//! exists. The owner deletes a listener's copy before it forgets the listener or deletes the
//! exchange. A copy with bindings is therefore always current and registered, wherever a crash or a
//! concurrent deletion interrupts the steps. A copy without bindings can be outdated, but it routes
//! nothing, and the next binding replaces it.
//!
//! Applications repeat their declarations whenever they connect. While the owner has no leader, a
//! copy with bindings and the routing table answer in its place.

use crate::session::Session;
use crate::session::call::Call as _;
use crate::session::local::ShardSession;
use crate::sharding::topology::listeners::{AddListener, DescribeOriginal, FindOriginalKind};
use courant_engine::{
    BindTo, ExchangeExtras, ExchangeId, ExchangeKind, ExchangeOptions, Original, Refusal, Topology,
};

/// How often a binding starts over because its exchange or its copy was deleted meanwhile.
const ATTEMPTS_MAX: usize = 16;

/// The source, the destination and the key of a binding.
type Binding<'a> = (&'a str, BindTo<'a>, &'a [u8]);

impl Session {
    /// Returns the AMQP options of an exchange whose shard has no leader, if the routing table has
    /// it. With `declared`, it must have these options, and the session must be permitted to
    /// declare it.
    #[doc(hidden)]
    pub fn exchange_of_stopped_shard(
        &self,
        name: &str,
        declared: Option<ExchangeOptions<'_>>,
    ) -> Option<ExchangeExtras> {
        self.local().exchange_of_stopped_shard(name, declared)
    }
}

impl ShardSession {
    /// Creates a binding whose source belongs to another shard. The caller has checked the
    /// permissions.
    pub(crate) async fn bind_to_copy(&mut self, binding: Binding<'_>) -> Result<(), Refusal> {
        let (id, exchange) = (self.id, binding.0);
        for _ in 0..ATTEMPTS_MAX {
            let mut copy = self.copy_of_stopped_shard(exchange);
            if copy.is_none() {
                let original = self
                    .ask_owner(exchange, DescribeOriginal { name: exchange }.request())
                    .await??;
                self.shard.lock().engine.could_bind_copy(id, original.kind, binding)?;
                copy = self.registered_copy(exchange, &original).await?;
            }
            let Some(copy) = copy else { continue };
            match self.write_records(|engine, _| engine.admit_copy_binding(id, copy, binding)).await
            {
                // The missing exchange can also be the destination.
                Err(Refusal::NoSuchExchange) => {
                    self.shard.lock().engine.check_destination(id, binding.1)?;
                }
                done => return done.map(drop),
            }
        }
        Err(Refusal::TooManyRequests)
    }

    /// Returns the copy of an exchange whose shard has no leader, if it has bindings. The routing
    /// table must have the exchange, because a restore can leave a copy without its original.
    fn copy_of_stopped_shard(&self, name: &str) -> Option<ExchangeId> {
        let copy = self.shard.lock().engine.bound_copy(self.id, name);
        copy.filter(|_| self.exchange_of_stopped_shard(name, None).is_some())
    }

    /// Returns the AMQP options of an exchange whose shard has no leader, if the routing table has
    /// it.
    pub(crate) fn exchange_of_stopped_shard(
        &self,
        name: &str,
        declared: Option<ExchangeOptions<'_>>,
    ) -> Option<ExchangeExtras> {
        if !self.shard.can_route() || self.has_leader(self.shard_of(name)) {
            return None;
        }
        self.shard.lock().engine.exchange_in_table(self.id, name, declared)
    }

    /// Returns a copy that the owner knows about, or `None` if the binding has to start over.
    async fn registered_copy(
        &mut self,
        name: &str,
        original: &Original,
    ) -> Result<Option<ExchangeId>, Refusal> {
        let (id, here) = (self.id, self.here());
        self.write_records(|engine, _| engine.admit_copy(id, name, original)).await?;
        let copy = self.shard.lock().engine.local_copy(id, name, original);
        let Some(copy) = copy else { return Ok(None) };
        if copy.is_current && copy.is_bound && original.listeners.has(here) {
            return Ok(Some(copy.id));
        }
        let added = self
            .ask_owner(name, AddListener { name, original: original.id, listener: here }.request())
            .await;
        let added = added.and_then(|added| added);
        if added.is_ok() && copy.is_current {
            return Ok(Some(copy.id));
        }
        // Once the owner has confirmed the original, a copy that differs is known to be outdated.
        self.delete_copy(name, Some(copy.id), added.is_err()).await?;
        match added {
            Ok(()) | Err(Refusal::NoSuchExchange) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// Deletes the copy of an exchange. Returns false if `if_unused` has kept it.
    pub(crate) async fn delete_copy(
        &mut self,
        name: &str,
        only: Option<ExchangeId>,
        if_unused: bool,
    ) -> Result<bool, Refusal> {
        let id = self.id;
        let deleted =
            self.write_records(|engine, _| engine.admit_copy_deletion(id, name, (only, if_unused)));
        match deleted.await {
            Err(Refusal::ExchangeInUse) => Ok(false),
            deleted => deleted.map(|_| true),
        }
    }

    /// Removes a binding whose source belongs to another shard. If that fails, only the owner can
    /// tell whether the source exists.
    pub(crate) async fn unbind_from_copy(
        &mut self,
        unbind: Topology<'_>,
        exchange: &str,
        to: BindTo<'_>,
    ) -> Result<(), Refusal> {
        use Refusal::{NoSuchBinding, NoSuchExchange, NoSuchQueue, QueueExclusive};
        match self.change_one(unbind).await {
            Err(NoSuchExchange | NoSuchQueue | QueueExclusive | NoSuchBinding) => {
                let kind =
                    self.ask_owner(exchange, FindOriginalKind { name: exchange }.request()).await?;
                kind.ok_or(NoSuchExchange)?;
                self.shard.lock().engine.check_destination(self.id, to)?;
                Err(NoSuchBinding)
            }
            done => done,
        }
    }

    /// Like [`Self::exchange_kind`], also for an exchange of another shard. Call this on the shard
    /// of `to`, which decides the permission.
    pub(crate) async fn source_kind(
        &mut self,
        exchange: &str,
        to: BindTo<'_>,
    ) -> Result<Option<ExchangeKind>, Refusal> {
        if self.is_own(exchange) || self.copy_of_stopped_shard(exchange).is_some() {
            return Ok(self.exchange_kind(exchange, to));
        }
        let bind = Topology::Bind { exchange, to, key: b"" };
        if self.shard.lock().engine.permit_change(self.id, &bind).is_err() {
            return Ok(None);
        }
        self.ask_owner(exchange, FindOriginalKind { name: exchange }.request()).await
    }

    /// Returns true if an exchange exists on its own shard, regardless of permissions.
    pub(crate) async fn has_source(&mut self, exchange: &str) -> bool {
        if self.is_own(exchange) {
            return self.shard.lock().engine.has_exchange(self.id, exchange);
        }
        matches!(
            self.ask_owner(exchange, FindOriginalKind { name: exchange }.request()).await,
            Ok(Some(_))
        )
    }
}
