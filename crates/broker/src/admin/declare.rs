//! Creates and changes queues, exchanges, subscribers, namespaces and bindings.

use super::request::{AdminAnswer, AdminRequest, BindingRule, Resource};
use crate::error::Refused;
use crate::session::Session;
use crate::session::subscriber::subscriber_queue;
use courant_engine::{ExchangeOptions, Policy, PolicyValue, QueuePolicies, Refusal, Topology};

impl Session {
    /// Runs the requests that create or change a resource.
    pub(super) async fn declare(
        &mut self,
        request: AdminRequest<'_>,
    ) -> Result<AdminAnswer, Refused> {
        match request {
            AdminRequest::DeclareNamespace(name) => {
                let declared = self.change(Topology::DeclareNamespace(name)).await;
                declared.map_err(|refusal| Refused::about(refusal, name))?;
            }
            AdminRequest::DeclareExchange(name, options) => {
                let declared = self.change(Topology::DeclareExchange(name, options)).await;
                declared.map_err(|refusal| self.exchange_refused(refusal, name, options))?;
            }
            AdminRequest::DeclareQueue("", policies) => {
                let name = self.declare_queue_with("", &policies).await;
                let name =
                    name.map_err(|refusal| Self::policies_refused(refusal, "queue:", &policies))?;
                return Ok(AdminAnswer::Named(name));
            }
            AdminRequest::DeclareQueue(name, policies) => {
                let declared = self.declare_queue_with(name, &policies).await;
                declared.map_err(|refusal| self.queue_refused(refusal, name, &policies))?;
            }
            AdminRequest::ChangeQueue(name, changes) => {
                let queue = self.queue(name).map_err(|refusal| Refused::about(refusal, name))?;
                let what_stays = |of: &QueuePolicies| (of.durable, of.exclusive);
                let before = what_stays(&queue.policies);
                let sets_paused = changes.iter().any(|(setting, _)| setting.name == "paused");
                let policies = changed(queue.policies, changes)
                    .map_err(|refusal| Refused::about(refusal, name))?;
                if what_stays(&policies) != before {
                    let sentence = format!(
                        "cannot change the durable or exclusive setting of queue {name:?}. Create \
                         another queue and move the messages to it"
                    );
                    return Err(Refused { refusal: Refusal::PolicyConflict, sentence });
                }
                let done = self.change(Topology::ChangeQueue(name, &policies)).await;
                done.map_err(|refusal| Self::policies_refused(refusal, name, &policies))?;
                if sets_paused && !policies.paused {
                    self.check_resumed(name)?;
                }
            }
            AdminRequest::DeclareSubscriber(topic, name, policies) => {
                let declared = self.declare_subscriber_with(topic, b"", name, &policies).await;
                declared.map_err(|refusal| match refusal {
                    Refusal::NoSuchExchange => Refused::at(Resource::Topic(topic), refusal),
                    _ => self.queue_refused(refusal, &subscriber_queue(topic, name), &policies),
                })?;
            }
            // The other requests are not declarations.
            _ => {}
        }
        Ok(AdminAnswer::Done)
    }

    /// Fails if a queue is still paused, which a policy causes.
    fn check_resumed(&self, name: &str) -> Result<(), Refused> {
        let is_paused = self.effective_queue(name).is_ok_and(|queue| queue.policies.paused);
        let Some(policy) = self.source_of(name, "paused").filter(|_| is_paused) else {
            return Ok(());
        };
        let sentence = format!(
            "cannot resume queue {name:?}: the policy {policy:?} pauses it. Change or delete that \
             policy"
        );
        Err(Refused { refusal: Refusal::PolicyConflict, sentence })
    }

    /// Creates or removes a binding.
    pub(super) async fn bind(
        &mut self,
        (from, to): (Resource<'_>, Resource<'_>),
        rule: &BindingRule<'_>,
        is_bind: bool,
    ) -> Result<(), Refused> {
        if matches!(from, Resource::Queue(_)) {
            let sentence = "the source of a binding must be a topic or an exchange, not a queue";
            return Err(Refused::bad_option(sentence));
        }
        let (exchange, target, key) = (from.name(), to.bind_to(), &rule.key()?[..]);
        if let Some(kind) = self.exchange_kind(exchange, target)
            && !rule.goes_with(kind)
        {
            return Err(Refused::about(Refusal::BadBinding, exchange));
        }
        let request = if is_bind {
            Topology::Bind { exchange, to: target, key }
        } else {
            Topology::Unbind { exchange, to: target, key }
        };
        let changed = self.change(request).await;
        changed.map_err(|refusal| {
            let is_source = !self.shard.lock().engine.has_exchange(self.id, exchange);
            match refusal {
                Refusal::NoSuchQueue | Refusal::QueueExclusive => Refused::at(to, refusal),
                Refusal::NoSuchExchange if !is_source => Refused::at(to, refusal),
                refusal => Refused::at(from, refusal),
            }
        })
    }

    /// Returns the error for a failed queue declaration, naming the setting that differs, if any.
    fn queue_refused(&self, refusal: Refusal, name: &str, policies: &QueuePolicies) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                Refused::declared_otherwise(name, self.difference(name, policies))
            }
            refusal => Self::policies_refused(refusal, name, policies),
        }
    }

    fn policies_refused(refusal: Refusal, name: &str, policies: &QueuePolicies) -> Refused {
        match policies.contradiction() {
            Some(sentence) if refusal == Refusal::BadPolicy => {
                // This combination has always been reported as out of range.
                let is_old = policies.exclusive && policies.durable;
                let refusal = if is_old { refusal } else { Refusal::PolicyConflict };
                Refused { refusal, sentence: format!("{name}: {sentence}") }
            }
            _ => Refused::about(refusal, name),
        }
    }

    /// Returns the error for a failed exchange declaration. Only the alternate can be missing.
    fn exchange_refused(
        &self,
        refusal: Refusal,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                Refused::declared_otherwise(name, self.exchange_difference(name, options))
            }
            Refusal::NoSuchExchange => {
                Refused::about(refusal, options.alternate.unwrap_or_default())
            }
            refusal => Refused::about(refusal, name),
        }
    }
}

impl Refused {
    /// Returns the error for a resource that exists with a different option.
    fn declared_otherwise(name: &str, option: Option<&str>) -> Self {
        let refused = Self::about(Refusal::DeclaredOtherwise, name);
        let Some(option) = option else { return refused };
        let sentence = format!(
            "{name} already exists with a different value for {option}; declare it with the same \
             value, or change a queue's setting with courant set"
        );
        Self { sentence, ..refused }
    }
}

/// Applies changes to queue settings. `None` resets a setting to its default.
fn changed(
    mut policies: QueuePolicies,
    mut changes: Vec<(&Policy, Option<PolicyValue>)>,
) -> Result<QueuePolicies, Refusal> {
    // The ranges of some settings depend on the type.
    changes.sort_by_key(|(policy, _)| policy.name != "queue_type");
    for (policy, value) in changes {
        match value {
            Some(value) => {
                policy.set(&mut policies, value).map_err(|_| Refusal::BadPolicy)?;
            }
            None => policy.reset(&mut policies),
        }
    }
    Ok(policies)
}
