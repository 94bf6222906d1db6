//! Admits and lists policies, the AMQP options of exchanges, and the labels of bindings.

use std::sync::Arc;

use crate::access::{Operation, Scope};
use crate::admin::topology::valid;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::exchange::{BindTo, ExchangeExtras, ExchangeOptions, Key, Target};
use crate::id::SessionId;
use crate::internal;
use crate::limits::{BINDING_LABELS_MAX, POLICIES_COMPILED_BYTES_MAX, POLICIES_MAX};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::{QueueCounts, QueuePolicies};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::Definition;
use crate::setting::rule::{AppliedPolicies, PolicyRule};
use crate::state::session::Session;
use crate::state::topology::{Admission, Topology};

/// The most changed patterns that a replay holds in memory.
const DEFERRED_MAX: usize = 256;

/// The source, the destination and the key of a binding.
type Binding<'a> = (&'a str, BindTo<'a>, &'a [u8]);

pub(super) fn defined(definition: Definition) -> Record<'static> {
    Record::Defined(Arc::new(definition))
}

/// Checks the permission to change policies. An operator policy limits the users of a namespace, so
/// it needs a permission that is not confined to that namespace.
fn allow_policies(who: &Session, is_operator: bool) -> Result<(), Refusal> {
    if is_operator && !who.principal.may_everywhere(Operation::Configure) {
        return Err(who.deny(Operation::Configure, "everywhere", None));
    }
    who.allow_all(Operation::Configure)
}

impl Engine {
    pub(super) fn session(&self, session: SessionId) -> Result<&Session, Refusal> {
        self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)
    }

    /// Returns the record that sets a policy, which the caller has [checked](PolicyRule::check).
    /// A policy can reach any queue, so it needs the configure permission for the whole namespace.
    pub fn admit_policy(
        &self,
        session: SessionId,
        rule: &Arc<PolicyRule>,
    ) -> Result<Record<'static>, Refusal> {
        let who = self.session(session)?;
        allow_policies(who, rule.is_operator)?;
        // That permission does not include the internal queues.
        let mut settings = QueuePolicies::default();
        for (setting, value) in &rule.settings {
            _ = setting.set(&mut settings, value.clone());
        }
        who.allow_dead_letters(&settings)?;
        let (count, bytes) = self.durable.policies.usage_beside(who.namespace, rule);
        if count >= POLICIES_MAX || bytes >= POLICIES_COMPILED_BYTES_MAX {
            return Err(Refusal::NamespaceQuota);
        }
        Ok(defined(Definition::Policy(who.namespace, Arc::clone(rule))))
    }

    /// Returns the record that deletes a policy, or `None` if there is no such policy.
    pub fn admit_policy_deletion(
        &self,
        session: SessionId,
        name: &str,
        is_operator: bool,
    ) -> Result<Option<Record<'static>>, Refusal> {
        let who = self.session(session)?;
        allow_policies(who, is_operator)?;
        let mut rules = self.durable.policies.of(who.namespace);
        let exists = rules.any(|rule| rule.name == name && rule.is_operator == is_operator);
        Ok(exists.then(|| {
            defined(Definition::PolicyDeleted(who.namespace, name.to_owned(), is_operator))
        }))
    }

    /// Checks that a session may delete its namespace `name`, including all policies.
    pub fn permit_namespace_deletion(&self, id: SessionId, name: &str) -> Result<(), Refusal> {
        self.permit_change(id, &Topology::DeclareNamespace(name))?;
        allow_policies(self.session(id)?, self.list_policies(id)?.iter().any(|it| it.is_operator))
    }

    /// Lists the policies of a session's namespace by name, and then the operator policies.
    pub fn list_policies(&self, session: SessionId) -> Result<Vec<Arc<PolicyRule>>, Refusal> {
        let who = self.session(session)?;
        who.allow_all(Operation::Inspect)?;
        Ok(self.durable.policies.of(who.namespace).cloned().collect())
    }

    /// Returns the settings that are in effect for a queue, and their sources.
    pub fn applied_policies(
        &self,
        session: SessionId,
        name: &str,
    ) -> Result<AppliedPolicies, Refusal> {
        let queue = self.queues.get(self.queue_seen(session, name)?).ok_or(Refusal::NoSuchQueue)?;
        Ok(self.durable.applied(queue, queue.own_settings()))
    }

    /// Returns the settings with which a queue was declared or changed.
    pub fn own_settings(&self, queue: QueueId) -> Option<&QueuePolicies> {
        self.queues.get(queue).map(crate::queue::Queue::own_settings)
    }

    /// Counts as a use of a queue, and returns its counts and the settings that are in effect. Any
    /// permission for the queue is enough.
    pub fn probe_queue(
        &mut self,
        session: SessionId,
        name: &str,
    ) -> Result<(QueueCounts, QueuePolicies), Refusal> {
        let who = self.session(session)?;
        let (namespace, now_ms) = (who.namespace, self.volatile.now_ms);
        if !self.is_own((session, namespace), name) {
            who.allow_any(Scope::Queue, name)?;
        }
        let id = self.find_open_queue((session, namespace), name)?;
        self.note_queue_use(session, id);
        let queue = self.queues.all.get_mut(&id).ok_or(Refusal::NoSuchQueue)?;
        queue.note_use(now_ms);
        Ok((queue.counts(), queue.policies.clone()))
    }

    /// Returns the AMQP options of an exchange and its policy. Any permission for it is enough.
    pub fn probe_exchange(
        &self,
        session: SessionId,
        name: &str,
    ) -> Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal> {
        let who = self.session(session)?;
        who.allow_any(Scope::Exchange, name)?;
        let exchange = self.exchange_named(who.namespace, name).ok_or(Refusal::NoSuchExchange)?;
        let policy = self.durable.policies.of_exchange(who.namespace, name);
        Ok((exchange.extras.clone(), policy.cloned()))
    }

    /// Returns the AMQP options of an exchange as the routing table has them, if the session may
    /// probe it. With `declared`, it must have these options, and the session must be permitted to
    /// declare it.
    pub fn exchange_in_table(
        &self,
        session: SessionId,
        name: &str,
        declared: Option<ExchangeOptions<'_>>,
    ) -> Option<ExchangeExtras> {
        let who = self.session(session).ok()?;
        let found = self.volatile.routing_table.find(&self.namespace_name(who.namespace)?, name)?;
        let Some(options) = declared else {
            return who.allow_any(Scope::Exchange, name).ok().map(|()| found.extras.clone());
        };
        self.permit_change(session, &Topology::DeclareExchange(name, options)).ok()?;
        // The owner of an auto-delete exchange has to postpone its deletion.
        let spec = self.spec_of(who.namespace, options).ok().filter(|it| !it.auto_delete)?;
        (spec == found.spec).then(|| found.extras.clone())
    }

    /// Returns the records that create an exchange with AMQP options. There are none if the
    /// exchange exists or is being created, in which case the caller compares these options.
    pub fn admit_exchange<'a>(
        &mut self,
        session: SessionId,
        (name, options, extras): (&'a str, ExchangeOptions<'a>, &ExchangeExtras),
        effects: &mut Effects,
    ) -> Result<Vec<Record<'a>>, Refusal> {
        let (who, request) = (self.session(session)?, Topology::DeclareExchange(name, options));
        let namespace = who.namespace;
        if self.find_exchange(namespace, name).is_none() {
            who.allow(Operation::Configure, name)?;
            if let Some(alternate) = &extras.alternate {
                who.allow_forwarding(Scope::Exchange, alternate.as_str())?;
            }
            self.check_extras(name, extras)?;
        }
        let admission = self.admit_topology(session, request, effects)?;
        Ok(self.with_extras(admission, extras))
    }

    /// Returns the records for an admitted exchange and its AMQP options, if it is new.
    pub(super) fn with_extras<'a>(
        &mut self,
        admission: Admission<'a>,
        extras: &ExchangeExtras,
    ) -> Vec<Record<'a>> {
        let Admission::Log(record @ Record::ExchangeDeclared { id, namespace, .. }) = admission
        else {
            return Vec::new();
        };
        let mut records = vec![record, defined(Definition::Exchange(id, extras.clone()))];
        let holding = QueuePolicies { paused: true, max_priority: 0, ..QueuePolicies::default() };
        if extras.is_delayed
            && let Ok(name) = valid(&format!("{}{}", internal::DELAYED, id.0))
            && let Ok(Admission::Log(record)) = self.declare_durable(namespace, name, &holding)
        {
            records.push(record);
        }
        records
    }

    /// Returns the queue in which a delayed exchange holds its messages.
    pub(crate) fn holding_queue(&self, id: ExchangeId) -> Option<QueueId> {
        let exchange = self.durable.exchanges.get(&id).filter(|it| it.extras.is_delayed)?;
        self.find_queue(exchange.namespace, &format!("{}{}", internal::DELAYED, id.0))
    }

    /// Returns the labels of a binding, or `None` if there is no such binding. This checks no
    /// permission.
    pub fn binding_labels(&self, session: SessionId, binding: Binding<'_>) -> Option<Vec<Key>> {
        let namespace = self.session(session).ok()?.namespace;
        let (exchange, target, key) = self.found((session, namespace), binding).ok()?;
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let bindings = both.into_iter().find(|it| it.has(exchange, key, target))?;
        let labels = bindings.labels.get(&(target, exchange, key.into()));
        Some(labels.into_iter().flatten().cloned().collect())
    }

    /// Adds a label to a binding, or removes it. The binding of a transient queue needs no record.
    pub fn admit_label(
        &mut self,
        session: SessionId,
        binding @ (exchange, to, key): Binding<'_>,
        (label, is_added): (&[u8], bool),
    ) -> Result<Option<Record<'static>>, Refusal> {
        let who = self.session(session)?;
        let owner = (session, who.namespace);
        who.allow_change(&Topology::Bind { exchange, to, key }, |name| self.is_own(owner, name))?;
        let labels = self.binding_labels(session, binding).unwrap_or_default();
        if is_added && labels.len() >= BINDING_LABELS_MAX {
            return Err(Refusal::TooManyBindings);
        }
        let (exchange, target, key) = self.found(owner, binding)?;
        let (binding, label) = ((target, exchange, key.into()), label.into());
        if matches!(target, Target::Queue(queue) if !queue.is_durable()) {
            self.volatile.bindings.label(&binding, &label, is_added);
            return Ok(None);
        }
        Ok(Some(defined(Definition::Label { binding, label, is_added })))
    }

    /// Updates queues and routes after a definition has been applied.
    pub(crate) fn follow_definition(&mut self, definition: &Definition) {
        match definition {
            Definition::Policy(..) | Definition::PolicyDeleted(..) => self.apply_policies(),
            Definition::Exchange(exchange, _) | Definition::Listeners { exchange, .. } => {
                self.exchange_changed(*exchange);
            }
            _ => {}
        }
    }

    /// Lets a replay apply a run of policy changes at once. Returns true if the record is such a
    /// change, and has been stored. Otherwise, the run ends, and the caller applies the record.
    #[inline]
    pub fn defer_policy(&mut self, record: &Record<'_>) -> bool {
        if let Record::Defined(definition) = record
            && matches!(**definition, Definition::Policy(..) | Definition::PolicyDeleted(..))
            && self.durable.policies.changed.len() < DEFERRED_MAX
        {
            self.durable.define(definition);
            return true;
        }
        if !self.durable.policies.changed.is_empty() {
            self.apply_policies();
        }
        false
    }

    /// Updates the queues and exchanges that a changed policy matches, or matched before.
    pub fn apply_policies(&mut self) {
        let patterns = std::mem::take(&mut self.durable.policies.changed);
        if patterns.is_empty() {
            return;
        }
        let is_affected = |namespace: NamespaceId, name: &Name| {
            patterns.iter().any(|(of, pattern)| *of == namespace && pattern.matches(name.as_str()))
        };
        let exchanges = self.durable.exchanges.values();
        let exchanges = exchanges.filter(|it| is_affected(it.namespace, &it.name));
        for (id, old) in exchanges.map(|it| (it.id, it.named_alternate.clone())).collect::<Vec<_>>()
        {
            self.durable.name_alternate(id);
            // The alternate can affect which bindings are reported.
            self.volatile
                .unreported
                .take_if(|_| self.durable.exchanges[&id].named_alternate != old);
        }
        let queues = self.queues.iter().filter(|queue| {
            is_affected(queue.namespace, &queue.name)
                && self.durable.applied(queue, queue.own_settings()).settings != queue.policies
        });
        let changed: Vec<_> =
            queues.map(|queue| (queue.id, queue.own_settings().clone())).collect();
        for (id, own) in changed {
            self.set_policies(id, &own);
        }
        self.forget_routes();
    }
}
