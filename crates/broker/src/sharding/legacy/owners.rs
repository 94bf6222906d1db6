//! Finds the shards of a message by asking the owner of its exchange for the listeners.

use crate::delivery::link::decode;
use crate::jobs::parcel::owning_name;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::publish::Outgoing;
use crate::session::local::way::Way;
use crate::session::router::Router;
use crate::session::router::links::Question;
use crate::session::router::ways::parts;
use courant_engine::partition::ShardSet;
use courant_engine::{Publish, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Returns the listeners of each destination.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListListeners<'a> {
    #[serde(borrow)]
    destinations: Vec<Publish<'a>>,
}

impl Call for ListListeners<'_> {
    const NAME: &'static str = "listeners_at";
    type Reply = Vec<ShardSet>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { destinations } = self;
        let engine = &session.shard.lock().engine;
        destinations.into_iter().map(|to| engine.listeners(session.id, to)).collect()
    }
}

impl Question {
    /// Passes the index and the listeners of each message to `add`. Returns false if still waiting.
    pub(crate) fn collect(&self, mut add: impl FnMut(usize, ShardSet)) -> Result<bool, Refusal> {
        let Some(reply) = self.pending.take().transpose()? else { return Ok(false) };
        let listeners: Vec<ShardSet> = decode(&reply).ok_or(Refusal::NotSupported)?;
        self.indexes.iter().zip(listeners).for_each(|(index, listeners)| add(*index, listeners));
        Ok(true)
    }
}

impl Router {
    /// Adds the listeners that this shard knows, and asks the owners for the others.
    pub(crate) fn ask_owners(&mut self, all: &[Outgoing<'_>], ways: &mut [Way]) -> Vec<Question> {
        let mut asked = BTreeMap::<u16, (Vec<_>, Vec<_>)>::new();
        for (index, (message, way)) in all.iter().zip(ways).enumerate() {
            let known = self.local.known.get(message.to.0 as usize).filter(|it| it.is_routed());
            for part in known.map(parts).unwrap_or_default() {
                let owner = self.local.shard_of(owning_name(part));
                if owner == self.local.here() {
                    way.shards.add(self.local.shard.lock().engine.listeners(self.local.id, part));
                } else {
                    let (indexes, parts) = asked.entry(owner).or_default();
                    indexes.push(index);
                    parts.push(part);
                }
            }
        }
        let Some(links) = self.role.links_mut() else { return Vec::new() };
        let ask = |(owner, (indexes, parts))| {
            let request = ListListeners { destinations: parts }.request();
            let arguments = request.arguments.unwrap_or_default();
            let pending = links.to(owner, &self.local.outbox).start_call(request.name, &arguments);
            Question { pending, indexes }
        };
        asked.into_iter().map(ask).collect()
    }
}
