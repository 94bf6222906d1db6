//! Previews the route of a message by listing the bindings that it would follow.

use crate::access::Operation;
use crate::admin::list::ListedBinding;
use crate::engine::Engine;
use crate::exchange::{Exchange, ExchangeKind, Key, Table, Target};
use crate::id::SessionId;
use crate::limits::LOOKED_AT_MAX;
use crate::message::{Header, Properties};
use crate::name::Name;
use crate::refusal::Refusal;
use crate::state::plan::BY_KEY;
use crate::state::route::{Publish, Route, RouteBy};
use serde::{Deserialize, Serialize};

/// The way of a message, as far as a session may look at it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Trace {
    /// What leads it on, in the order of the way; at most a thousand. One without a key may stand
    /// for an alternate.
    pub steps: Vec<ListedBinding>,
    /// The queues that it reaches.
    pub queues: Vec<Name>,
    /// Its route.
    pub route: Route,
}

impl Engine {
    /// Follows a message that would be published there, for who may publish there or look at it.
    pub fn trace(
        &self,
        session: SessionId,
        to: Publish<'_>,
        headers: &[Header<'_>],
    ) -> Result<Trace, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let (_, name, key) = to.parts();
        who.allow_one([Operation::Inspect, Operation::Publish], name)?;
        let route = self.resolve_in(who.namespace, to, headers, false)?;
        let sees = |name: &Name| who.may(Operation::Inspect, name.as_str());
        let mut steps = Vec::new();
        let properties = Some(&Properties { headers, ..Properties::NONE });
        let plan = self.plan_in(who.namespace, to, RouteBy { properties, ..RouteBy::default() });
        let visited = plan.iter().flat_map(|it| &it.through);
        let planned = visited
            .clone()
            .map(|(it, how)| (self.exchange_named(who.namespace, it.as_str()), *how == BY_KEY));
        let local = route.through.iter().enumerate().filter(|_| plan.is_none());
        let local = local.map(|(at, id)| (self.durable.exchanges.get(id), at < route.with_key));
        for (exchange, is_by_key) in planned.chain(local) {
            let key = if is_by_key { key } else { name.as_bytes() };
            if let Some(exchange) = exchange.filter(|there| sees(&there.name)) {
                self.trace_from(exchange, key, headers, &mut steps);
            }
        }
        // A hash exchange or an alternate also depends on the bindings of other shards.
        steps.retain(|step| match step.target {
            Target::Queue(id) => plan.is_none() || route.queues().any(|it| it == id),
            Target::Exchange(_) => plan.is_none() || visited.clone().any(|it| it.0 == step.to),
        });
        steps.retain(|step| sees(&step.to));
        let queues = route.queues().filter_map(|id| self.queues.get(id).map(|it| it.name.clone()));
        let queues = queues.filter(|name| sees(name)).collect();
        Ok(Trace { steps, queues, route })
    }

    /// Adds what leads a message on from one exchange.
    fn trace_from(
        &self,
        from: &Exchange,
        key: &[u8],
        headers: &[Header<'_>],
        steps: &mut Vec<ListedBinding>,
    ) {
        let mut found = Vec::new();
        self.find_targets(from, key, headers, &mut found);
        found.sort_unstable();
        found.dedup();
        for target in &found {
            let both = [&self.durable.bindings, &self.volatile.bindings];
            let keys = both.into_iter().flat_map(|bindings| bindings.leading_to(*target));
            let keys = keys.filter(|(exchange, _)| *exchange == from.id).take(LOOKED_AT_MAX);
            let fits = keys.filter(|(_, rule)| leads_on((from.spec.kind, rule), key, headers));
            for (_, rule) in fits {
                if steps.len() == LOOKED_AT_MAX {
                    return;
                }
                steps.extend(self.listed_binding(from, rule.clone(), *target));
            }
        }
        let alternate = self.alternate_of(from).filter(|_| found.is_empty()).map(Target::Exchange);
        let nothing = Key::from(&b""[..]);
        steps.extend(alternate.and_then(|to| self.listed_binding(from, nothing, to)));
    }
}

/// Returns true if a binding fits a message. Of a hash exchange the one that was chosen does.
fn leads_on((kind, rule): (ExchangeKind, &Key), key: &[u8], headers: &[Header<'_>]) -> bool {
    let mut alone = Table::new(kind);
    alone.bind(rule, 0_u32);
    let mut found = Vec::new();
    alone.find(key, headers, &mut found);
    kind == ExchangeKind::Hash || !found.is_empty()
}
