//! Makes a change on the shard that owns its name, and reports it to the others.

use crate::delivery::partition::Boxed;
use crate::session::Session;
use crate::session::change::ChangeTopology;
use crate::session::local::ShardSession;
use courant_engine::Topology::{Bind, DeclareExchange, DeclareNamespace, DeleteExchange, Unbind};
use courant_engine::Topology::{ChangeQueue, DeclareQueue, DeclareQueueWith};
use courant_engine::bugs::Bug;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{BindTo, ExchangeExtras, Refusal, Topology};
use courant_engine::{ExchangeOptions, Name};

impl Session {
    /// Like `change`, for an internal queue. The change may not take effect before
    /// [`Self::finish_changes`], so that several can share a sync.
    #[doc(hidden)]
    pub async fn start_change(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        if self.is_sharded() {
            return self.router.call(ChangeTopology { change: request.into() }).await?;
        }
        self.start_change_alone(request).await
    }
}

impl ShardSession {
    /// Makes a change whose name belongs to this shard, and waits until it is committed.
    pub(crate) async fn make_change(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        if self.is_sharded() {
            return self.change_among_shards(request).await;
        }
        self.change_alone(request).await
    }

    /// Moves an alternate of another shard from `options` to `extras`. It has no ID here, so its
    /// name is stored instead.
    pub(crate) async fn name_remote_alternate(
        &mut self,
        name: &str,
        options: &mut ExchangeOptions<'_>,
        extras: &mut ExchangeExtras,
    ) -> Result<(), Refusal> {
        let Some(alternate) = options.alternate.filter(|it| !self.is_own(it)) else {
            return Ok(());
        };
        self.shard.lock().engine.permit_change(self.id, &DeclareExchange(name, *options))?;
        let old = self.shard.lock().engine.probe_exchange(self.id, name).map(|it| it.0.alternate);
        extras.alternate = Name::new(alternate.as_bytes()).ok();
        options.alternate = None;
        if old.as_ref().is_ok_and(|it| *it == extras.alternate) {
            Ok(())
        } else if !Box::pin(self.has_source(alternate)).await {
            Err(Refusal::NoSuchExchange)
        } else if old.is_ok() {
            Err(Refusal::DeclaredOtherwise)
        } else {
            Ok(())
        }
    }

    /// Makes a change whose name belongs to this shard, in a cluster with several.
    pub(crate) fn change_among_shards<'a>(
        &'a mut self,
        request: Topology<'a>,
    ) -> Boxed<'a, Result<(), Refusal>> {
        Box::pin(async move {
            match request {
                DeclareNamespace(name) => return self.declare_namespace_everywhere(name).await,
                DeclareQueue(..) | DeclareQueueWith(..) | ChangeQueue(..) => {
                    return self.change_one(request).await;
                }
                DeclareExchange(name, it) if it.alternate.is_some() || it.auto_delete => {
                    let extras = ExchangeExtras::default();
                    return self.write_exchange(name, it, &extras).await.map(drop);
                }
                _ => {}
            }
            let routes_version = self.shard.routes.changes();
            let changed = self.change_here(request).await;
            // A declaration or a bind removes no binding, so it need not wait for deletions.
            if matches!(request, DeclareExchange(..) | Bind { .. }) {
                self.report_routes().await?;
            } else {
                self.report_removal(routes_version).await?;
            }
            changed
        })
    }

    /// Waits until the queues that have ended since the routes had `version` are gone on all nodes.
    /// Otherwise, the client could still find such a queue, or a hash exchange could choose it.
    pub(crate) async fn report_ended_queues(&mut self, version: u64) {
        if Bug::CancelBeforeReport.is_on() {
            return;
        }
        let serves_others = self.shard.is_replicated()
            || self.shard.partition.get().is_some_and(|it| !it.is_home());
        if serves_others && self.shard.routes.changes() != version {
            _ = self.report_removal(version).await;
        } else {
            self.commit_deletions().await;
        }
    }

    /// Reports what has been removed since the routes had `version`, and waits for the end of the
    /// auto-delete exchanges that this has left unused, on any shard.
    pub(super) async fn report_removal(&mut self, version: u64) -> Result<(), Refusal> {
        self.commit_deletions().await;
        self.report_routes().await?;
        self.await_deletions(version).await;
        Ok(())
    }

    async fn change_here(&mut self, request: Topology<'_>) -> Result<(), Refusal> {
        match request {
            Bind { exchange, to, key } => {
                self.shard.lock().engine.permit_change(self.id, &request)?;
                if let BindTo::Exchange(name) = to {
                    self.provide_own(name).await?;
                }
                if exchange == ALL_TOPICS {
                    self.listen_to_topics().await?;
                } else if self.is_own(exchange) {
                    self.provide_own(exchange).await?;
                } else {
                    return self.bind_to_copy((exchange, to, key)).await;
                }
            }
            Unbind { exchange, to, .. } if !self.is_own(exchange) => {
                return self.unbind_from_copy(request, exchange, to).await;
            }
            _ => {}
        }
        match (self.change_one(request).await, request) {
            (Err(Refusal::CrossShard), DeleteExchange { name, if_unused }) => {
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
