//! Describes the records that change durable definitions, for the audit log.

use crate::engine::Engine;
use crate::name::{ExchangeId, QueueId};
use crate::queue::QueuePolicies;
use crate::record::Record;
use crate::setting::definition::Definition;

/// Returns the name of a queue, unless it is temporary or the broker has chosen it.
fn queue_object(name: &str, settings: &QueuePolicies) -> Option<String> {
    let is_definition = settings.durable && !settings.exclusive && !name.starts_with('$');
    is_definition.then(|| format!("queue:{name}"))
}

impl Engine {
    /// Returns the action and the object of a record that has not been applied yet. Returns `None`
    /// if the record does not change a definition that a user has made.
    pub fn audited(&self, record: &Record<'_>) -> Option<(&'static str, String)> {
        let queue = |id: QueueId| {
            self.queues.get(id).and_then(|it| queue_object(it.name.as_str(), &it.policies))
        };
        let exchange = |id: ExchangeId| Some(format!("exchange:{}", self.exchange_name(id)?));
        let binding = |from, to: Option<String>, key: &[u8]| {
            Some(format!("{} -> {} [{}]", exchange(from)?, to?, key.escape_ascii()))
        };
        Some(match *record {
            Record::NamespaceDeclared { name, .. } => ("declare", format!("namespace:{name}")),
            // The built-in exchanges are declared on first use.
            Record::ExchangeDeclared { name, .. } if !name.starts_with("amq.") => {
                ("declare", format!("exchange:{name}"))
            }
            Record::ExchangeDeleted { id } => ("delete", exchange(id)?),
            Record::QueueDeclared { ref name, ref policies, .. } => {
                ("declare", queue_object(name.as_str(), policies)?)
            }
            Record::QueueChanged { id, ref policies }
                if self.own_settings(id) != Some(policies) =>
            {
                ("change", queue(id)?)
            }
            Record::QueueDeleted { id } => ("delete", queue(id)?),
            Record::Bound { exchange, queue: to, key } => {
                ("bind", binding(exchange, queue(to), key)?)
            }
            Record::Unbound { exchange, queue: to, key } => {
                ("unbind", binding(exchange, queue(to), key)?)
            }
            Record::ExchangeBound { from, to, key } => ("bind", binding(from, exchange(to), key)?),
            Record::ExchangeUnbound { from, to, key } => {
                ("unbind", binding(from, exchange(to), key)?)
            }
            Record::Rewound { queue: id, .. } => ("rewind", queue(id)?),
            Record::Forked { from, .. } => ("fork", queue(from)?),
            Record::ScheduleEnded { name, .. } => ("delete", format!("schedule:{name}")),
            Record::Defined(ref definition) => match &**definition {
                Definition::Policy(of, rule)
                    if self.durable.policies.of(*of).all(|it| it != rule) =>
                {
                    ("set", format!("policy:{}", rule.name))
                }
                Definition::PolicyDeleted(_, name, _) => ("delete", format!("policy:{name}")),
                Definition::Push(_, name, _) => ("set", format!("push:{name}")),
                Definition::PushDeleted(_, name) => ("delete", format!("push:{name}")),
                Definition::Namespace(id, state) => {
                    let kept = if self.durable.is_deleted(*id) { "declare" } else { "change" };
                    let action = if state.is_deleted { "delete" } else { kept };
                    (action, format!("namespace:{}", self.namespace_name(*id)?))
                }
                _ => return None,
            },
            _ => return None,
        })
    }
}
