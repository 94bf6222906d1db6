//! Sends a change to the shard that owns its name, and makes it there.
//!
//! The engine rejects a change that would span shards. If listeners are the only obstacle, this
//! file removes those that have no bindings and tries again.

use crate::options::partition::Boxed;
use crate::session::Session;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{BindTo, Refusal, SentTopology, Topology};

crate::delivery::link::calls! {
    /// Makes a change on the shard that owns its name.
    pub(crate) async fn change_at(session, change: SentTopology<'_>) -> Result<(), Refusal> {
        let change = change.get();
        let is_removal = matches!(
            change,
            Topology::DeleteQueue { .. } | Topology::DeleteExchange { .. } | Topology::Unbind { .. }
        );
        match session.change(change).await {
            // The previous leader may have removed it for this very request.
            Err(Refusal::NoSuchQueue | Refusal::NoSuchExchange | Refusal::NoSuchBinding)
                if is_removal && session.may_be_repeated() =>
            {
                Ok(())
            }
            done => done,
        }
    }
}

impl Session {
    /// Makes a change in a cluster with several shards. A binding belongs to its destination.
    pub(super) fn route_change<'a>(
        &'a mut self,
        request: Topology<'a>,
    ) -> Boxed<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let name = match request {
                Topology::DeclareNamespace(name) => {
                    return self.declare_namespace_everywhere(name).await;
                }
                Topology::DeclareExchange(name, _)
                | Topology::DeleteExchange { name, .. }
                | Topology::DeclareQueue(name, _)
                | Topology::DeclareQueueWith(name, _)
                | Topology::ChangeQueue(name, _)
                | Topology::DeleteQueue { name, .. } => name,
                Topology::Bind { to, .. } | Topology::Unbind { to, .. } => {
                    let (BindTo::Queue(name) | BindTo::Exchange(name)) = to;
                    name
                }
            };
            match self.other_shard(name) {
                Some(shard) => self.change_at(shard, request.into()).await?,
                None => self.change_here(request).await,
            }
        })
    }

    async fn change_here(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        match request {
            Topology::Bind { exchange, to, key } => {
                self.shard.lock().engine.permit_change(self.id, &request)?;
                if to == BindTo::Exchange(ALL_TOPICS) {
                    return Err(Refusal::CrossShard);
                } else if exchange == ALL_TOPICS {
                    self.listen_to_topics().await?;
                } else if self.is_own(exchange) {
                    self.provide(exchange).await?;
                } else {
                    return self.bind_to_copy((exchange, to, key)).await;
                }
                if let BindTo::Exchange(name) = to {
                    self.provide(name).await?;
                }
            }
            Topology::Unbind { exchange, to, .. } if !self.is_own(exchange) => {
                return self.unbind_from_copy(request, exchange, to).await;
            }
            _ => {}
        }
        match self.change_one(request).await {
            Err(Refusal::CrossShard) => self.change_without_listeners(request).await,
            done => done,
        }
    }

    /// Repeats a change that listeners may have prevented.
    async fn change_without_listeners(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        let shard = std::sync::Arc::clone(&self.shard);
        let _alone = shard.lock_listeners().await?;
        match request {
            Topology::DeleteExchange { name, if_unused } => {
                // The first round loses no binding, and fails if a listener is unavailable.
                if !self.remove_listeners(name, true).await? {
                    if if_unused {
                        return Err(Refusal::ExchangeInUse);
                    }
                    self.remove_listeners(name, false).await?;
                }
            }
            Topology::Bind { exchange, to: BindTo::Exchange(to), .. } => {
                self.remove_listeners(exchange, true).await?;
                self.remove_listeners(to, true).await?;
            }
            Topology::DeclareExchange(_, options) => {
                self.remove_listeners(options.alternate.ok_or(Refusal::CrossShard)?, true).await?;
            }
            _ => return Err(Refusal::CrossShard),
        }
        self.change_one(request).await
    }
}
