//! The findings of `explain` that come from components beside the broker, such as outbox relays.
//!
//! In a sharded cluster, these components run beside the leader of shard 0.

use crate::admin::explain::Finding;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Refusal;
use serde::{Deserialize, Serialize};

impl ShardSession {
    /// Returns the notes of a component with this name, and those about such a destination. The
    /// caller has checked the permission for the name.
    pub(in crate::admin) async fn explain_components(&self, name: &str) -> Vec<Finding> {
        self.component_notes(name).await.unwrap_or_else(|_| {
            let sentence = "Shard 0 did not respond, so the state of outbox relays is unknown.";
            vec![Finding::new(sentence, "courant cluster status")]
        })
    }

    /// Like [`Self::explain_components`], but fails if shard 0 does not respond.
    pub(in crate::admin) async fn component_notes(
        &self,
        name: &str,
    ) -> Result<Vec<Finding>, Refusal> {
        let Some(partition) = self.shard.partition.get().filter(|it| it.shard != 0) else {
            return Ok(self.local_component_notes(name));
        };
        let namespace = self.namespace_name()?;
        // A link of its own leaves the session open if shard 0 is unavailable.
        Box::pin(partition.call(0, namespace.as_str(), ReadComponentNotes { name }.request())).await
    }

    pub(in crate::admin) fn local_component_notes(&self, name: &str) -> Vec<Finding> {
        let Ok(namespace) = self.namespace_name() else { return Vec::new() };
        let notes = self.shard.components.notes(namespace.as_str(), name);
        notes.into_iter().map(|sentence| Finding::new(sentence, "")).collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadComponentNotes<'a> {
    name: &'a str,
}

impl Call for ReadComponentNotes<'_> {
    const NAME: &'static str = "component_notes_at";
    type Reply = Vec<Finding>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.local_component_notes(self.name)
    }
}
