//! Explains what would happen to a message that is published to a destination.

use crate::admin::explain::{Finding, LOOKED_AT_MAX, plural};
use crate::admin::route_preview::routed_parts;
use crate::message::destination::Destination;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;
use serde::{Deserialize, Serialize};

/// The most queues that one finding names.
const NAMED_MAX: usize = 10;

/// The part of a message's route that is on one shard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// The number of queues.
    count: usize,
    /// The first of those that the session may inspect.
    names: Vec<String>,
    /// The findings about those that are full.
    full: Vec<Finding>,
    alarm: Option<Finding>,
}

impl Session {
    /// Describes what would happen to a message published to `to`.
    pub fn explain_publishing(&self, to: Destination<'_>) -> Result<Vec<Finding>, Refusal> {
        let local = self.local();
        match local.reach_of(to) {
            Err(Refusal::NotAllowed) => Ok(vec![denied(to)]),
            reach => {
                let notes = local.local_component_notes(to.name());
                Ok(local.explain_reach(to, &[reach?], notes))
            }
        }
    }

    /// Like [`Self::explain_publishing`], with all shards that the message would go to.
    pub(crate) async fn explain_publishing_everywhere(
        &mut self,
        to: Destination<'_>,
    ) -> Result<Vec<Finding>, Refusal> {
        let mut parts = Vec::new();
        for shard in self.shards_on_route(to, ShardSet::NONE).await? {
            parts.push(self.router.call_on(shard, FindReach { to }).await?);
        }
        let parts = match routed_parts(parts) {
            Err(Refusal::NotAllowed) => return Ok(vec![denied(to)]),
            parts => parts?,
        };
        let notes = self.local().explain_components(to.name()).await;
        Ok(self.local().explain_reach(to, &parts, notes))
    }
}

impl ShardSession {
    fn reach_of(&self, to: Destination<'_>) -> Result<Reach, Refusal> {
        let (names, count) = {
            let state = self.shard.lock();
            let route = state.engine.resolve_with(self.id, to, Some(&[]))?;
            let names = route.queues().filter_map(|id| state.engine.policies_of(id));
            let visible =
                names.filter(|(name, _)| state.engine.list_queue(self.id, name.as_str()).is_ok());
            let names = visible.take(LOOKED_AT_MAX).map(|(name, _)| name.to_string());
            (names.collect::<Vec<_>>(), route.reach())
        };
        let full = |name: &String| self.explain_full(name, &self.effective_queue(name).ok()?);
        let full = names.iter().filter_map(full).collect();
        Ok(Reach { count, names, full, alarm: self.explain_alarms() })
    }

    fn explain_reach(
        &self,
        to: Destination<'_>,
        parts: &[Reach],
        notes: Vec<Finding>,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for alarm in parts.iter().filter_map(|part| part.alarm.as_ref()) {
            if !findings.contains(alarm) {
                findings.push(alarm.clone());
            }
        }
        findings.extend(notes);
        let count: usize = parts.iter().map(|part| part.count).sum();
        if count == 0 {
            findings.push(self.explain_unrouted(to));
            return findings;
        }
        let names = parts.iter().flat_map(|part| &part.names).take(NAMED_MAX);
        let names = names.map(String::as_str).collect::<Vec<_>>().join(", ");
        let count = plural(count as u64, "queue", "queues");
        let colon = if names.is_empty() { "" } else { ": " };
        let sentence = format!("The message would be routed to {count}{colon}{names}.");
        findings.push(Finding::new(sentence, ""));
        findings.extend(parts.iter().flat_map(|part| &part.full).take(LOOKED_AT_MAX).cloned());
        findings
    }

    fn explain_unrouted(&self, to: Destination<'_>) -> Finding {
        let (kind, name, _) = to.parts();
        let reason = match to {
            Destination::Exchange(_, key) => format!(
                "no binding of exchange {name} matches the routing key {:?}",
                String::from_utf8_lossy(key)
            ),
            _ => format!("no queue is bound to {kind} {name}"),
        };
        let sentence = format!("The message would not reach any queue, because {reason}.");
        Finding::new(sentence, format!("courant ls bindings {}", self.typed(kind, name)))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindReach<'a> {
    #[serde(borrow)]
    to: Destination<'a>,
}

impl Call for FindReach<'_> {
    const NAME: &'static str = "reach_at";
    type Reply = Result<Reach, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.reach_of(self.to)
    }
}

fn denied(to: Destination<'_>) -> Finding {
    let (kind, name, _) = to.parts();
    let sentence = format!(
        "You lack the publish permission for {kind} {name}. Ask an administrator for a role whose \
         publish patterns match it."
    );
    Finding::new(sentence, "")
}
