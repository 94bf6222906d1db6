//! Creates a built-in exchange, such as `amq.direct`, on its own shard when it is first needed.

use crate::session::Session;
use crate::session::local::ShardSession;
use courant_engine::exchange::{ALL_TOPICS, provided};
use courant_engine::{ExchangeOptions, Refusal, Topology};

impl Session {
    /// Creates `exchange` if it is a built-in exchange, which clients do not have to declare.
    pub async fn provide(&mut self, exchange: &str) -> Result<(), Refusal> {
        let Some(kind) = provided(exchange) else { return Ok(()) };
        if self.is_own(exchange) && self.has_exchange(exchange) {
            return self.local_mut().provide_own(exchange).await;
        }
        self.change(Topology::DeclareExchange(exchange, ExchangeOptions::of(kind))).await
    }

    /// Creates a built-in exchange if it is missing, and that needs no other shard. A connection
    /// that calls this must also call [`Self::provide_on_use`] before it uses the exchange.
    #[doc(hidden)]
    pub async fn provide_in_advance(&mut self, exchange: &str) -> Result<(), Refusal> {
        if self.is_own(exchange) && self.inspect_exchange(exchange) == Err(Refusal::NoSuchExchange)
        {
            self.provide(exchange).await?;
        }
        Ok(())
    }

    /// Creates a built-in exchange that [`Self::provide_in_advance`] has skipped.
    #[doc(hidden)]
    pub async fn provide_on_use(&mut self, exchange: &str) -> Result<(), Refusal> {
        if !self.is_own(exchange) && self.exchange_of_stopped_shard(exchange, None).is_none() {
            Box::pin(self.provide(exchange)).await?;
        }
        Ok(())
    }
}

impl ShardSession {
    /// Creates an exchange of this shard if it is built in.
    pub(crate) async fn provide_own(&mut self, exchange: &str) -> Result<(), Refusal> {
        let Some(kind) = provided(exchange) else { return Ok(()) };
        let request = Topology::DeclareExchange(exchange, ExchangeOptions::of(kind));
        if self.is_sharded() && !(self.is_own(exchange) && self.has_exchange(exchange)) {
            return self.change_among_shards(request).await;
        }
        self.change_one(request).await
    }

    /// Prepares an exchange of this shard, or `amq.topic`, for a subscription with this key.
    pub(crate) async fn provide_source(
        &mut self,
        exchange: &str,
        key: &[u8],
    ) -> Result<(), Refusal> {
        if exchange == ALL_TOPICS && self.is_sharded() {
            return Box::pin(self.subscribe_to_topics(key)).await;
        }
        self.provide_own(exchange).await
    }
}
