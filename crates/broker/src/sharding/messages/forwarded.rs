//! Receives the dead letters and the moved messages of other shards (`jobs/sharding/crossing.rs`).

use crate::jobs::forward::{Moved, Once};
use crate::jobs::mover::requested_delay;
use crate::jobs::sharding::parcel::{Arrival, Forwarded, destinations, is_unroutable, may_pass};
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::shard::state::State;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// Adds messages to this shard's queues in order, and waits until they are committed.
#[derive(Serialize, Deserialize)]
pub(crate) struct AcceptForwarded {
    pub(crate) batch: Vec<Forwarded>,
}

impl Call for AcceptForwarded {
    const NAME: &'static str = Forwarded::CALL;
    type Reply = Result<Vec<Arrival>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.accept_forwarded(&self.batch).await
    }
}

impl ShardSession {
    async fn accept_forwarded(&mut self, batch: &[Forwarded]) -> Result<Vec<Arrival>, Refusal> {
        let (mut arrivals, mut paused) = (Vec::with_capacity(batch.len()), HashMap::new());
        for message in batch {
            let pause = paused.get(&message.group).copied();
            let arrival = loop {
                let arrival = self.shard.update(|state| {
                    let result = pause.map_or_else(|| self.accept_one(state, message), Err);
                    let more_keys = message.more_keys();
                    let all = destinations(message.parcel.to.destination(), &more_keys);
                    let all = all.filter(|_| message.parcel.plan.is_none());
                    let listeners = all.map(|to| state.engine.listeners(self.id, to));
                    (result, listeners.fold(ShardSet::NONE, ShardSet::union))
                })?;
                if arrival.0 != Err(Refusal::TooManyInFlight) {
                    break arrival;
                }
                self.log_room().await;
            };
            if let Some(refusal) = arrival.0.err().filter(|refusal| may_pass(*refusal)) {
                paused.insert(message.group, refusal);
            }
            arrivals.push(arrival);
        }
        // This also covers a duplicate whose original is not committed yet.
        if arrivals.iter().any(|(result, _)| result.is_ok()) {
            self.sync_settles().await?;
        }
        Ok(arrivals)
    }

    fn accept_one(&self, state: &mut State, message: &Forwarded) -> Result<(), Refusal> {
        let (shard, parcel) = (&*self.shard, &message.parcel);
        let (now_ms, namespace) = (shard.clock.now_ms(), &self.reporter.party.namespace);
        let hash = parcel.to.hash_key(namespace, &parcel.key);
        if state.engine.first_with(hash, now_ms).is_some() {
            return Ok(());
        }
        message.open(|moved, how| {
            let (engine, headers) = (&state.engine, moved.properties.headers);
            let offset = shard.clock.offset_to(message.source()).reversed();
            let mut properties = offset.convert(moved.properties).unwrap_or(*moved.properties);
            if message.is_manual && how.plan.is_none() {
                match engine.resolve_with(self.id, moved.to, Some(headers)) {
                    Err(refusal) if !is_unroutable(refusal) => return Err(refusal),
                    _ => {}
                }
            } else if let Some((exchange, delay_ms)) = requested_delay(moved.to, headers)
                && how.plan.is_none()
                && engine.has_delayed_exchange(self.id, exchange)
            {
                properties.deliver_at_ms = Some(now_ms + delay_ms);
            }
            let moved = Moved { properties: &properties, ..*moved };
            let route = moved
                .route(how, |by| engine.route_from_shard(self.id, moved.to, by, how.barred))?;
            shard.put_moved(state, (route, Once::Key(hash)), &moved, how).map(drop)
        })
    }
}
