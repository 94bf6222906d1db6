//! The schemas of exchanges and bindings.

use crate::http::input::some_whole;
use crate::http::schema;
use courant::ExchangeKind;
use courant_wire::admin as model;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// The type of an exchange.
#[derive(Debug, Clone, Copy, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// Routes to the bindings whose key equals the routing key.
    #[default]
    Direct,
    /// Routes to all bindings.
    Fanout,
    /// Routes to the bindings whose pattern matches the routing key.
    Topic,
    /// Routes to the bindings whose headers match.
    Headers,
    /// Routes to one binding, chosen by a hash of the routing key.
    Hash,
}

impl From<Kind> for ExchangeKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Direct => Self::Direct,
            Kind::Fanout => Self::Fanout,
            Kind::Topic => Self::Topic,
            Kind::Headers => Self::Headers,
            Kind::Hash => Self::Hash,
        }
    }
}

/// An exchange or topic.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Exchange {
    /// The name of the exchange.
    pub(crate) name: String,
    /// The exchange type. A topic is an exchange of type `fanout`.
    pub(crate) kind: &'static str,
    /// Whether only other exchanges can route messages to it.
    pub(crate) internal: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub(crate) auto_delete: bool,
    /// The alternate exchange, which receives the messages that match no binding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alternate: Option<String>,
    /// The number of bindings from this exchange.
    pub(crate) bindings: u64,
    /// The name of the policy that matches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    /// The alternate exchange of that policy. It applies if `alternate` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy_alternate: Option<String>,
    /// The user's permissions on the exchange: `publish`, `consume`, `configure` and `inspect`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) may: Vec<&'static str>,
}

/// Selects the messages that a binding routes: by key, by weight or by headers.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "some_whole")]
    pub(crate) weight: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) headers: Option<BTreeMap<String, Json>>,
    /// Whether `all` headers have to match, or `any`.
    #[serde(skip_serializing_if = "Option::is_none", rename = "match")]
    pub(crate) mode: Option<String>,
}

impl PartialSchema for Rule {
    fn schema() -> RefOr<Schema> {
        schema::rule().into()
    }
}

impl ToSchema for Rule {}

impl From<Rule> for model::Rule {
    fn from(Rule { key, weight, headers, mode }: Rule) -> Self {
        Self { key, weight, headers: headers.map(|it| it.into_iter().collect()), mode }
    }
}

/// A binding.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Binding {
    /// The name of the source exchange or topic.
    pub(crate) from: String,
    /// The destination: `queue:NAME` or `exchange:NAME`.
    pub(crate) to: String,
    /// Selects the messages that the binding routes.
    pub(crate) rule: Rule,
}
