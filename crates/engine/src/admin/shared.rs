//! Answers the questions that the shards of a cluster ask each other, and copies policies and the
//! state of namespaces between them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::engine::Engine;
use crate::exchange::ExchangeKind;
use crate::id::SessionId;
use crate::name::Name;
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::{Definition, NamespaceState};
use crate::setting::rule::PolicyRule;
use crate::state::topology::Topology;

impl Engine {
    /// Checks only that the session is permitted to make a change.
    pub fn permit_change(&self, session: SessionId, change: &Topology<'_>) -> Result<(), Refusal> {
        let who = self.session(session)?;
        who.allow_change(change, |name| self.is_own((session, who.namespace), name))
    }

    /// Returns the type of an exchange in the session's namespace. This checks no permission.
    pub fn kind_unchecked(&self, session: SessionId, name: &str) -> Option<ExchangeKind> {
        self.exchange_named(self.session(session).ok()?.namespace, name)
            .map(|exchange| exchange.spec.kind)
    }

    /// Returns the state of a namespace, even of a deleted one. This checks no permission.
    pub fn namespace_state(&self, name: &str) -> Option<&NamespaceState> {
        self.durable.namespaces.get(self.durable.namespace_names.get(name)?).map(|it| &it.state)
    }

    /// Returns the record that gives a namespace a state, unless it has that state or is unknown.
    /// This checks no permission.
    pub fn namespace_record(&self, name: &str, state: &NamespaceState) -> Option<Record<'static>> {
        let definition =
            Definition::Namespace(*self.durable.namespace_names.get(name)?, state.clone());
        (self.namespace_state(name)? != state).then(|| Record::Defined(Arc::new(definition)))
    }

    /// Returns the stored users and roles. Only shard 0 has any.
    pub fn accounts(&self) -> &crate::setting::accounts::Accounts {
        &self.durable.accounts
    }

    /// Returns true if this shard has stored a definition of format 11.
    pub fn has_written_format(&self) -> bool {
        self.durable.has_written_format
    }

    /// Returns up to `count` namespaces that follow a name, each with its policies. This checks no
    /// permission.
    pub fn policies_by_namespace(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Vec<(Name, Vec<Arc<PolicyRule>>)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.durable.namespace_names.range::<str, _>((start, Bound::Unbounded));
        let policies = |id| self.durable.policies.of(id).cloned().collect();
        names.take(count).map(|(name, id)| (name.clone(), policies(*id))).collect()
    }

    /// Returns the records that replace the policies of the session's namespace with `wanted`,
    /// which another shard has admitted. This checks no permission.
    pub fn copy_policies(
        &self,
        session: SessionId,
        wanted: &[Arc<PolicyRule>],
    ) -> Result<Vec<Record<'static>>, Refusal> {
        let namespace = self.session(session)?.namespace;
        let present = self.durable.policies.of(namespace);
        let mut present: BTreeMap<_, _> = present.map(|rule| (rule.key(), rule)).collect();
        let set: Vec<_> =
            wanted.iter().filter(|it| present.remove(&it.key()) != Some(*it)).collect();
        let set = set.into_iter().map(|rule| Definition::Policy(namespace, Arc::clone(rule)));
        let deleted = present
            .into_values()
            .map(|rule| Definition::PolicyDeleted(namespace, rule.name.clone(), rule.is_operator));
        Ok(set.chain(deleted).map(|definition| Record::Defined(Arc::new(definition))).collect())
    }
}
