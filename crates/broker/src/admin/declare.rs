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
                if let Err(refusal) = self.change(Topology::DeclareExchange(name, options)).await {
                    return Err(self.exchange_refused(refusal, name, options).await);
                }
            }
            AdminRequest::DeclareQueue("", policies) => {
                let name = self.declare_queue_with("", &policies).await;
                let name =
                    name.map_err(|refusal| Self::policies_refused(refusal, "queue:", &policies))?;
                return Ok(AdminAnswer::Named(name));
            }
            AdminRequest::DeclareQueue(name, policies) => {
                if let Err(refusal) = self.declare_queue_with(name, &policies).await {
                    return Err(self.queue_refused(refusal, name, &policies).await);
                }
            }
            AdminRequest::ChangeQueue(name, changes) => {
                let queue = self.routed().queue(name).await;
                let queue = queue.map_err(|refusal| Refused::about(refusal, name))?;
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
                    self.check_resumed(name).await?;
                }
            }
            AdminRequest::DeclareSubscriber(topic, name, policies) => {
                match self.declare_subscriber_with(topic, b"", name, &policies).await {
                    Ok(()) => {}
                    Err(refusal @ Refusal::NoSuchExchange) => {
                        return Err(Refused::at(Resource::Topic(topic), refusal));
                    }
                    Err(refusal) => {
                        let queue = subscriber_queue(topic, name);
                        return Err(self.queue_refused(refusal, &queue, &policies).await);
                    }
                }
            }
            // The other requests are not declarations.
            _ => {}
        }
        Ok(AdminAnswer::Done)
    }

    /// Fails if a queue is still paused, which a policy causes.
    async fn check_resumed(&mut self, name: &str) -> Result<(), Refused> {
        let applied = self.routed().applied_policies(name).await.ok();
        let paused = applied.filter(|it| it.settings.paused);
        let Some(policy) = paused.as_ref().and_then(|it| it.sources.get("paused")) else {
            return Ok(());
        };
        let policy = &policy.name;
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
        if !matches!(rule, BindingRule::Key(_)) {
            let kind = self.kind_for_binding(exchange, target).await;
            let kind = kind.map_err(|refusal| Refused::at(from, refusal))?;
            if kind.is_some_and(|kind| !rule.goes_with(kind)) {
                return Err(Refused::about(Refusal::BadBinding, exchange));
            }
        }
        let request = if is_bind {
            Topology::Bind { exchange, to: target, key }
        } else {
            Topology::Unbind { exchange, to: target, key }
        };
        let Err(refusal) = self.change(request).await else { return Ok(()) };
        let has_source =
            refusal == Refusal::NoSuchExchange && Box::pin(self.has_source(exchange)).await;
        Err(match refusal {
            Refusal::NoSuchQueue | Refusal::QueueExclusive => Refused::at(to, refusal),
            Refusal::NoSuchExchange if has_source => Refused::at(to, refusal),
            Refusal::CrossShard => {
                Refused::about(refusal, &format!("the binding from {exchange} to {}", to.name()))
            }
            refusal => Refused::at(from, refusal),
        })
    }

    /// Returns the error for a failed queue declaration, naming the setting that differs, if any.
    async fn queue_refused(
        &mut self,
        refusal: Refusal,
        name: &str,
        policies: &QueuePolicies,
    ) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                Refused::declared_otherwise(name, self.routed().difference(name, policies).await)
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
    async fn exchange_refused(
        &mut self,
        refusal: Refusal,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Refused {
        match refusal {
            Refusal::DeclaredOtherwise => {
                let option = self.routed().exchange_difference(name, options).await;
                Refused::declared_otherwise(name, option)
            }
            Refusal::NoSuchExchange => {
                Refused::about(refusal, options.alternate.unwrap_or_default())
            }
            Refusal::CrossShard => Refused::distant_alternate(name, options.alternate),
            refusal => Refused::about(refusal, name),
        }
    }
}

impl Refused {
    /// Returns the error for an exchange whose alternate would involve another shard.
    pub(super) fn distant_alternate(name: &str, alternate: Option<&str>) -> Self {
        let subject = match alternate {
            Some(alternate) => format!("exchange {name} and its alternate {alternate}"),
            None => format!("exchange {name}"),
        };
        Self::about(Refusal::CrossShard, &subject)
    }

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
        // Resuming a queue must not exempt it from a policy that pauses queues.
        match value.filter(|it| policy.name != "paused" || *it != PolicyValue::Number(0)) {
            Some(value) => {
                policy.set(&mut policies, value).map_err(|_| Refusal::BadPolicy)?;
            }
            None => policy.reset(&mut policies),
        }
    }
    Ok(policies)
}
