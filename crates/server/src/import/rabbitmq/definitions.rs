//! The parts of a `definitions.json` file that Courant uses. Unknown fields are ignored, because
//! every version of `RabbitMQ` adds some.

use std::collections::BTreeSet;

use courant_protocols::amqp::permission::{Permission, TopicPermission};
use courant_protocols::amqp::{defaults_to_quorum, vhost_metadata};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// The whole file. That of a single virtual host has no users, and names none.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Definitions {
    pub(crate) rabbit_version: Option<String>,
    pub(crate) rabbitmq_version: Option<String>,
    /// These two describe the virtual host of a file that has only one.
    pub(crate) original_vhost_name: Option<String>,
    pub(crate) metadata: Value,
    pub(crate) users: Vec<User>,
    pub(crate) vhosts: Vec<Vhost>,
    pub(crate) permissions: Vec<Permission>,
    pub(crate) topic_permissions: Vec<TopicPermission>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) policies: Vec<Policy>,
    pub(crate) queues: Vec<Queue>,
    pub(crate) exchanges: Vec<Exchange>,
    pub(crate) bindings: Vec<Binding>,
}

impl Definitions {
    /// Puts everything that names no virtual host into `namespace`, and gives queues the default
    /// type of their virtual host.
    pub(crate) fn default_to(&mut self, namespace: &str) {
        let vhosts = (self.permissions.iter_mut().map(|it| &mut it.vhost))
            .chain(self.topic_permissions.iter_mut().map(|it| &mut it.vhost))
            .chain(self.parameters.iter_mut().map(|it| &mut it.vhost))
            .chain(self.policies.iter_mut().map(|it| &mut it.vhost))
            .chain(self.queues.iter_mut().map(|it| &mut it.vhost))
            .chain(self.exchanges.iter_mut().map(|it| &mut it.vhost))
            .chain(self.bindings.iter_mut().map(|it| &mut it.vhost));
        vhosts.filter(|vhost| vhost.is_empty()).for_each(|vhost| namespace.clone_into(vhost));
        if self.vhosts.is_empty() && self.metadata.is_object() {
            let fields = Map::from_iter([("metadata".to_owned(), self.metadata.take())]);
            self.vhosts.push(Vhost { name: namespace.to_owned(), limits: Value::Null, fields });
        }
        let quorum =
            self.vhosts.iter().filter(|it| defaults_to_quorum(&vhost_metadata(&it.fields)));
        let quorum: BTreeSet<_> = quorum.map(|it| &it.name).collect();
        for queue in &mut self.queues {
            if queue.durable && !queue.auto_delete && quorum.contains(&queue.vhost) {
                queue.kind.get_or_insert_with(|| "quorum".to_owned());
            }
        }
    }

    /// Returns the major version of the `RabbitMQ` that wrote the file, if the file states it.
    pub(crate) fn major_version(&self) -> Option<u32> {
        let version = self.rabbit_version.as_ref().or(self.rabbitmq_version.as_ref())?;
        version.split('.').next()?.parse().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.users.is_empty()
            && self.vhosts.is_empty()
            && self.policies.is_empty()
            && self.parameters.is_empty()
            && self.queues.is_empty()
            && self.exchanges.is_empty()
            && self.bindings.is_empty()
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    /// Hand-written files may have the password itself.
    pub(crate) password: Option<String>,
    pub(crate) password_hash: Option<String>,
    pub(crate) hashing_algorithm: Option<String>,
    /// A list, or words between commas in old versions.
    #[serde(default)]
    pub(crate) tags: Value,
    #[serde(default)]
    pub(crate) limits: Value,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Vhost {
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) fields: Map<String, Value>,
    #[serde(default)]
    pub(crate) limits: Value,
}

/// A setting of a plugin, an operator policy, or the limits of a virtual host.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parameter {
    pub(crate) component: String,
    pub(crate) vhost: String,
    pub(crate) value: Value,
    pub(crate) name: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Policy {
    #[serde(default)]
    pub(crate) vhost: String,
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) pattern: String,
    #[serde(default, rename = "apply-to")]
    pub(crate) apply_to: String,
    #[serde(default)]
    pub(crate) definition: Map<String, Value>,
    #[serde(default, deserialize_with = "priority")]
    pub(crate) priority: i64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Queue {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) vhost: String,
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    #[serde(default = "durable_by_default")]
    pub(crate) durable: bool,
    #[serde(default)]
    pub(crate) auto_delete: bool,
    #[serde(default)]
    pub(crate) arguments: Map<String, Value>,
}

impl Queue {
    /// Returns `classic`, `quorum` or `stream`.
    pub(crate) fn kind(&self) -> &str {
        let argument = self.arguments.get("x-queue-type").and_then(Value::as_str);
        argument.or(self.kind.as_deref()).unwrap_or("classic")
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) vhost: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default = "durable_by_default")]
    pub(crate) durable: bool,
    #[serde(default)]
    pub(crate) auto_delete: bool,
    #[serde(default)]
    pub(crate) internal: bool,
    #[serde(default)]
    pub(crate) arguments: Map<String, Value>,
}

impl Exchange {
    /// Returns the type by which the exchange routes, which a delayed exchange has as an argument.
    pub(crate) fn routing_kind(&self) -> &str {
        let delayed = self.arguments.get("x-delayed-type").and_then(Value::as_str);
        delayed.filter(|_| self.kind == "x-delayed-message").unwrap_or(&self.kind)
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Binding {
    #[serde(default)]
    pub(crate) source: String,
    #[serde(default)]
    pub(crate) vhost: String,
    pub(crate) destination: String,
    #[serde(default)]
    pub(crate) destination_type: String,
    #[serde(default)]
    pub(crate) routing_key: String,
    #[serde(default)]
    pub(crate) arguments: Map<String, Value>,
}

/// Reads a whole number, also in the forms `5.0` and `"5"` that templates produce.
pub(super) fn integer(value: &Value) -> Option<i64> {
    let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
    text.strip_suffix(".0").unwrap_or(&text).parse().ok()
}

fn priority<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let priority = integer(&Value::deserialize(deserializer)?);
    priority.ok_or_else(|| D::Error::custom("the priority of a policy must be a whole number"))
}

fn durable_by_default() -> bool {
    true
}
