//! Previews the route of a message without publishing it.

use crate::message::destination::{Destination, Target, name_of};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::publish::Outgoing;
use crate::session::local::way::Way;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::partition::ShardSet;
use courant_engine::{Header, ListedBinding, Name, Refusal};
use serde::{Deserialize, Serialize};

/// The most steps of a trace.
const STEPS_MAX: usize = 1000;

/// The route of a message, limited to the parts that the session may inspect.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Trace {
    /// Up to 1,000 matching bindings, in routing order. A binding without a key may represent an
    /// alternate exchange.
    pub steps: Vec<ListedBinding>,
    /// The queues that the message would reach.
    pub queues: Vec<Name>,
    /// The number of live subscribers that would receive the message.
    pub lives: usize,
}

impl Session {
    /// Returns the route that a message with these headers would take. Requires the publish or
    /// inspect permission for the destination.
    pub fn trace(&self, to: Destination<'_>, headers: &[Header<'_>]) -> Result<Trace, Refusal> {
        self.local().trace(to, headers)
    }

    /// Like [`Self::trace`], with all shards that the message would go to.
    pub(crate) async fn trace_everywhere(
        &mut self,
        to: Destination<'_>,
        headers: &[Header<'_>],
    ) -> Result<Trace, Refusal> {
        let mut parts = Vec::new();
        // A shard without recipients can still have a binding between exchanges.
        for shard in self.shards_on_route(to, self.shards()).await? {
            parts.push(
                self.router.call_on(shard, TraceRoute { to, headers: headers.to_vec() }).await?,
            );
        }
        let mut all = Trace { steps: Vec::new(), queues: Vec::new(), lives: 0 };
        for part in routed_parts(parts)? {
            all.steps.extend(part.steps);
            all.queues.extend(part.queues);
            all.lives += part.lives;
        }
        all.steps.truncate(STEPS_MAX);
        Ok(all)
    }

    /// Returns the shards that the messages of a destination can go to, and `more` if they pass
    /// through the routing table.
    pub(crate) async fn shards_on_route(
        &mut self,
        to: Destination<'_>,
        more: ShardSet,
    ) -> Result<Vec<u16>, Refusal> {
        let to = self.destination(Target::from(to).publish(b""));
        let Way { first, shards, plan } = self.router.way_of(&Outgoing::empty(to)).await?;
        let shards = plan.map_or(shards, |_| shards.union(more));
        Ok([first].into_iter().chain(shards.without(first).iter()).collect())
    }
}

impl ShardSession {
    /// Returns the route that a message with these headers would take.
    pub(crate) fn trace(
        &self,
        to: Destination<'_>,
        headers: &[Header<'_>],
    ) -> Result<Trace, Refusal> {
        let (names, to) = (name_of(to), Target::from(to));
        let found = self.shard.lock().engine.trace(self.id, to.publish(b""), headers)?;
        let lives = self.shard.router.targets(&found.route, names).len();
        Ok(Trace { steps: found.steps, queues: found.queues, lives })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TraceRoute<'a> {
    #[serde(borrow)]
    to: Destination<'a>,
    #[serde(borrow)]
    headers: Vec<Header<'a>>,
}

impl Call for TraceRoute<'_> {
    const NAME: &'static str = "trace_at";
    type Reply = Result<Trace, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.trace(self.to, &self.headers)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListRouteListeners<'a> {
    #[serde(borrow)]
    pub(crate) to: Destination<'a>,
}

impl Call for ListRouteListeners<'_> {
    const NAME: &'static str = "route_listeners_at";
    type Reply = ShardSet;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(deciding_name(self.to))
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { to } = self;
        let to = Target::from(to);
        session.shard.lock().engine.listeners(session.id, to.publish(b""))
    }
}

/// Returns the name whose shard owns a destination.
pub(crate) fn deciding_name(to: Destination<'_>) -> &str {
    match to {
        // The routing key names a queue or a topic.
        Destination::Exchange(name @ ("" | ALL_TOPICS), key) => {
            std::str::from_utf8(key).unwrap_or(name)
        }
        _ => to.name(),
    }
}

/// Takes the results of [`Session::shards_on_route`], and returns those of the shards that know the
/// destination. A listener may have no copy of it, and an undeclared topic can still have
/// subscribers on listeners.
pub(super) fn routed_parts<T>(results: Vec<Result<T, Refusal>>) -> Result<Vec<T>, Refusal> {
    let mut parts = Vec::new();
    for (at, result) in results.into_iter().enumerate() {
        match result {
            Ok(part) => parts.push(part),
            Err(Refusal::NoSuchTopic) => {}
            Err(Refusal::NoSuchExchange) if at > 0 => {}
            Err(refusal) => return Err(refusal),
        }
    }
    if parts.is_empty() { Err(Refusal::NoSuchTopic) } else { Ok(parts) }
}
