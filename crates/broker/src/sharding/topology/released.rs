//! The calls that only nodes of release 0.4.0 send. They serve that release's routing without a
//! table, but it also checks each policy's alternate while it has one.

use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::partition::ShardSet;
use courant_engine::{PolicyRule, Publish, Refusal};
use serde::{Deserialize, Serialize};

/// Asks whether the alternate of a policy is possible. With a routing table, it always is.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckAlternate {
    rule: PolicyRule,
}

impl Call for CheckAlternate {
    const NAME: &'static str = "check_alternate";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, _: &mut ShardSession) -> Self::Reply {
        Ok(())
    }
}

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
        let engine = &session.shard.lock().engine;
        self.destinations.into_iter().map(|to| engine.listeners(session.id, to)).collect()
    }
}
