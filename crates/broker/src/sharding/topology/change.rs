//! Sends a change to the shard that owns its name, and makes it there.

use crate::session::Session;
use crate::sharding::partition::Boxed;
use courant_engine::Topology::{ChangeQueue, DeclareQueue, DeclareQueueWith};
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{BindTo, ExchangeExtras, Refusal, SentTopology, Topology};
use std::time::Duration;

/// How long a change waits for the deletion of the exchanges that it has left unused. A deletion
/// can be postponed by twice `REDECLARE_GRACE`.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(1);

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
    pub(crate) fn route_change<'a>(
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
                | DeclareQueue(name, _)
                | DeclareQueueWith(name, _)
                | ChangeQueue(name, _)
                | Topology::DeleteQueue { name, .. } => name,
                Topology::Bind { to, .. } | Topology::Unbind { to, .. } => {
                    let (BindTo::Queue(name) | BindTo::Exchange(name)) = to;
                    name
                }
            };
            if let Some(shard) = self.other_shard(name) {
                return self.change_at(shard, request.into()).await?;
            }
            if let DeclareQueue(..) | DeclareQueueWith(..) | ChangeQueue(..) = request {
                return self.change_one(request).await;
            }
            self.shard.start_routing_table().await?;
            let changed = self.change_here(request).await;
            self.report_routes().await?;
            // A client that is setting up must not wait until its other exchanges are deleted.
            if !matches!(request, Topology::DeclareExchange(..) | Topology::Bind { .. }) {
                self.await_deletions().await;
            }
            changed
        })
    }

    /// Waits until no node routes to the queues that have ended since the routes had `version`.
    /// Otherwise, a hash exchange could choose such a queue for the client's next message.
    pub(crate) async fn report_ended_queues(&mut self, version: u64) {
        if self.is_sharded() && !self.is_at_home() && self.shard.routes.changes() != version {
            // A queue keeps its bindings until its deletion is committed.
            let ticket = self.settles_queued().await;
            _ = self.outbox.committed(ticket).await;
            _ = self.shard.report_routes().await;
            self.await_deletions().await;
        }
    }

    /// A client expects an auto-delete exchange to end with its last binding.
    async fn await_deletions(&self) {
        let mut deletions = self.shard.routing.deletions.subscribe();
        _ = tokio::time::timeout(DELETION_WAIT_MAX, deletions.wait_for(|it| *it == 0)).await;
    }

    pub(crate) async fn change_here(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        let is_restricted = self.shard.lock().engine.routes_by_listeners();
        match request {
            Topology::DeclareExchange(name, options) if options.alternate.is_some() => {
                let extras = ExchangeExtras::default();
                return self.write_exchange(name, options, &extras).await.map(drop);
            }
            Topology::DeclareExchange(name, options) if options.auto_delete => {
                self.defer_deletion(name).await?;
            }
            Topology::Bind { exchange, to, key } => {
                self.shard.lock().engine.permit_change(self.id, &request)?;
                if let BindTo::Exchange(name) = to {
                    if is_restricted && exchange != ALL_TOPICS && !self.is_own(exchange) {
                        return Err(Refusal::CrossShard);
                    }
                    self.provide(name).await?;
                }
                if exchange == ALL_TOPICS {
                    self.listen_to_topics().await?;
                } else if self.is_own(exchange) {
                    self.provide(exchange).await?;
                } else {
                    return self.bind_to_copy((exchange, to, key)).await;
                }
            }
            Topology::Unbind { exchange, to, .. } if !self.is_own(exchange) => {
                return self.unbind_from_copy(request, exchange, to).await;
            }
            _ => {}
        }
        match (self.change_one(request).await, request) {
            (Err(Refusal::CrossShard), Topology::DeleteExchange { name, if_unused }) => {
                let shard = std::sync::Arc::clone(&self.shard);
                let _alone = shard.lock_listeners().await?;
                // The first round loses no binding, and fails if a listener is unavailable.
                if !self.remove_listeners(name, true).await? {
                    if if_unused {
                        return Err(Refusal::ExchangeInUse);
                    }
                    self.remove_listeners(name, false).await?;
                }
                self.change_one(request).await
            }
            (done, _) => done,
        }
    }
}
