//! Policies, the AMQP options of exchanges, and bindings that differ only in their labels.

use std::sync::Arc;

use courant_engine::limits::POLICIES_MAX;
use courant_engine::{
    AppliedPolicies, Effects, Engine, ExchangeExtras, ExchangeOptions, PolicyRule, QueueCounts,
    QueuePolicies, Record, Refusal,
};
use courant_storage::{Purpose, Urgency};

use crate::admin::{AdminRequest, BindingRule, Item, Page, Resource};
use crate::error::Refused;
use crate::session::Session;

/// The most policies on a page. Each can have a long definition.
const PAGE_MAX: usize = 100;

/// The source, the destination and the rule of a binding.
type Binding<'a, 'r> = (Resource<'a>, Resource<'a>, &'r BindingRule<'a>);

impl Session {
    /// Creates or replaces a policy, which then applies to present and future queues and exchanges.
    /// This needs the configure permission for every name in the namespace.
    pub async fn set_policy(&mut self, rule: PolicyRule) -> Result<(), Refused> {
        let (id, rule) = (self.id, Arc::new(rule));
        let invalid = |refusal, problem| Refused {
            refusal,
            sentence: format!("cannot set policy \"{}\": {problem}", rule.name),
        };
        let admitted = self.shard.lock().engine.admit_policy(id, &rule);
        match admitted {
            Err(refusal @ Refusal::NamespaceQuota) => {
                let problem = format!(
                    "the namespace has reached its limit of {POLICIES_MAX} policies. Delete one \
                     first"
                );
                return Err(invalid(refusal, problem));
            }
            admitted => admitted.map_err(|it| self.explained(it, &rule.name))?,
        };
        rule.check().map_err(|problem| invalid(Refusal::BadPolicy, problem))?;
        let written = self.write(|engine, _| Ok(vec![engine.admit_policy(id, &rule)?])).await;
        written.map(drop).map_err(|refusal| self.explained(refusal, &rule.name))
    }

    /// Deletes a policy or an operator policy. Returns false if it does not exist.
    pub async fn delete_policy(&mut self, name: &str, is_operator: bool) -> Result<bool, Refused> {
        let id = self.id;
        let written = self.write(|engine, _| {
            Ok(engine.admit_policy_deletion(id, name, is_operator)?.into_iter().collect())
        });
        written.await.map_err(|refusal| self.explained(refusal, name))
    }

    /// Lists the policies by name, and then the operator policies. This needs the inspect
    /// permission for every name in the namespace.
    pub fn policies(&self) -> Result<Vec<Arc<PolicyRule>>, Refused> {
        let listed = self.shard.lock().engine.list_policies(self.id);
        listed.map_err(|refusal| self.explained(refusal, "policies"))
    }

    /// Returns one page of [`Self::policies`]. Like every list, it omits what the user may not
    /// inspect.
    pub fn policy_page(&self, after: Option<&str>, count: usize) -> Page {
        let place = |rule: &PolicyRule| format!("{}{}", u8::from(rule.is_operator), rule.name);
        let mut rules = self.shard.lock().engine.list_policies(self.id).unwrap_or_default();
        rules.retain(|rule| after.is_none_or(|after| *place(rule) > *after));
        let count = count.clamp(1, PAGE_MAX);
        let next = rules.get(count - 1).filter(|_| rules.len() > count).map(|last| place(last));
        Page { items: rules.into_iter().take(count).map(Item::Policy).collect(), next }
    }

    /// Returns the settings that are in effect for a queue, and where each comes from.
    pub fn applied_policies(&self, queue: &str) -> Result<AppliedPolicies, Refusal> {
        self.shard.lock().engine.applied_policies(self.id, queue)
    }

    /// Returns the counts of a queue and the settings that are in effect, and restarts its
    /// `expires` timer. Any permission for the queue is enough.
    pub fn probe_queue(&self, name: &str) -> Result<(QueueCounts, QueuePolicies), Refusal> {
        self.shard.lock().engine.probe_queue(self.id, name)
    }

    /// Returns the AMQP options of an exchange and its policy. Any permission for it is enough.
    pub fn probe_exchange(
        &self,
        name: &str,
    ) -> Result<(ExchangeExtras, Option<Arc<PolicyRule>>), Refusal> {
        self.shard.lock().engine.probe_exchange(self.id, name)
    }

    /// Returns true if an exchange exists, regardless of permissions.
    pub fn has_exchange(&self, name: &str) -> bool {
        self.shard.lock().engine.has_exchange(self.id, name)
    }

    /// Creates an exchange with AMQP options, or verifies that it exists with the same `options`.
    /// Returns true if it is new. Otherwise, the caller has to compare the extras.
    pub async fn declare_exchange_with(
        &mut self,
        name: &str,
        options: ExchangeOptions<'_>,
        extras: &ExchangeExtras,
    ) -> Result<bool, Refused> {
        let id = self.id;
        let written = self
            .write(|engine, effects| engine.admit_exchange(id, (name, options, extras), effects));
        written.await.map_err(|refusal| self.explained(refusal, name))
    }

    /// Returns the labels of a binding. A binding that was made without one has none.
    pub fn binding_labels(&self, (from, to, rule): Binding<'_, '_>) -> Option<Vec<Arc<[u8]>>> {
        let key = rule.key().ok()?;
        self.shard.lock().engine.binding_labels(self.id, (from.name(), to.bind_to(), &key))
    }

    /// Creates a binding with a label. The binding lasts until all of its labels are unbound.
    pub async fn bind_labeled(
        &mut self,
        binding: Binding<'_, '_>,
        label: &[u8],
    ) -> Result<(), Refused> {
        let (from, to, rule) = binding;
        let before = self.binding_labels(binding);
        self.admin(AdminRequest::Bind(from, to, rule.clone())).await?;
        let labels = before.as_deref().unwrap_or_default();
        if labels.is_empty() && label.is_empty() || labels.iter().any(|it| **it == *label) {
            return Ok(());
        }
        if before.is_some() && labels.is_empty() {
            self.label(binding, b"", true).await?;
        }
        self.label(binding, label, true).await
    }

    /// Removes one label of a binding, and the binding with its last label. A binding without
    /// labels is removed in any case.
    pub async fn unbind_labeled(
        &mut self,
        binding: Binding<'_, '_>,
        label: &[u8],
    ) -> Result<(), Refused> {
        let (from, to, rule) = binding;
        if self.binding_labels(binding).unwrap_or_default().iter().all(|it| **it == *label) {
            return self.admin(AdminRequest::Unbind(from, to, rule.clone())).await.map(drop);
        }
        self.label(binding, label, false).await
    }

    async fn label(
        &mut self,
        (from, to, rule): Binding<'_, '_>,
        label: &[u8],
        is_added: bool,
    ) -> Result<(), Refused> {
        let (id, binding) = (self.id, (from.name(), to.bind_to(), &rule.key()?[..]));
        let written = self.write(|engine, _| {
            Ok(engine.admit_label(id, binding, (label, is_added))?.into_iter().collect())
        });
        written.await.map(drop).map_err(|refusal| self.explained(refusal, to.name()))
    }

    /// Appends the records that `admit` returns, and waits until they have been applied. Returns
    /// true if there were any.
    pub(super) async fn write<'r>(
        &mut self,
        admit: impl Fn(&mut Engine, &mut Effects) -> Result<Vec<Record<'r>>, Refusal>,
    ) -> Result<bool, Refusal> {
        loop {
            let shard = &self.shard;
            let appended = shard.update(|state| {
                shard.flush_settles(state);
                let mut has_any = Ok(false);
                let ticket = shard.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
                    has_any = admit(&mut state.engine, &mut state.effects).map(|records| {
                        for record in &records {
                            shard.put(open, state.engine.number(), record);
                        }
                        !records.is_empty()
                    });
                })?;
                state.wait(ticket, &self.outbox);
                Ok((ticket, has_any?))
            })?;
            match appended {
                Err(Refusal::TooManyInFlight) => self.log_room().await,
                Err(refusal) => return Err(refusal),
                Ok((ticket, has_any)) => {
                    return self.outbox.committed(ticket).await.map(|()| has_any);
                }
            }
        }
    }

    fn explained(&self, refusal: Refusal, name: &str) -> Refused {
        self.with_details(Refused::about(refusal, name))
    }
}
