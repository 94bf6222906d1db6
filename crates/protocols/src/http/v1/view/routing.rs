//! The JSON representations of exchanges and bindings.

use crate::http::input::some_whole;
use crate::http::message::header;
use crate::http::problem::Problem;
use crate::http::schema;
use crate::http::v1::view::words;
use courant::{
    BindingRule, ExchangeKind, Header, HeaderFilter, HeaderMode, ListedBinding, ListedExchange,
    Target, Value,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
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

impl Exchange {
    pub(crate) fn new(name: String, exchange: &ListedExchange) -> Self {
        Self {
            name,
            kind: exchange.spec.kind.as_str(),
            internal: exchange.spec.is_internal,
            auto_delete: exchange.spec.auto_delete,
            alternate: exchange.alternate.as_ref().map(ToString::to_string),
            bindings: exchange.bindings,
            policy: None,
            policy_alternate: None,
            may: Vec::new(),
        }
    }

    /// Adds the policy that matches the exchange, and the user's permissions.
    pub(crate) fn add_policy(&mut self, session: &courant::Session) {
        if let Ok(view) = session.view() {
            self.may = words(view.operations(&self.name));
        }
        if let Ok((_, Some(rule))) = session.probe_exchange(&self.name) {
            (self.policy, self.policy_alternate) =
                (Some(rule.name.clone()), rule.alternate.clone());
        }
    }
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

impl Rule {
    pub(crate) fn read(&self) -> Result<BindingRule<'_>, Problem> {
        match (&self.key, self.weight, &self.headers) {
            (key, None, None) if self.mode.is_none() => {
                Ok(BindingRule::Key(key.as_deref().unwrap_or_default().as_bytes()))
            }
            (None, Some(weight), None) if self.mode.is_none() => Ok(BindingRule::Weight(weight)),
            (None, None, Some(headers)) => {
                let word = self.mode.as_deref().unwrap_or("all");
                let mode = HeaderMode::from_word(word);
                let mode = mode.ok_or_else(|| {
                    Problem::bad(format!("match must be all or any, not {word:?}"))
                })?;
                let headers = headers
                    .iter()
                    .map(|(name, value)| Ok(Header { name, value: header(name, value)? }));
                let headers = headers.collect::<Result<_, Problem>>()?;
                Ok(BindingRule::Headers(HeaderFilter { mode, headers }))
            }
            _ => Err(Problem::bad(
                "a rule can have only one of key, weight and headers, and match requires headers",
            )),
        }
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

impl Binding {
    pub(crate) fn new(binding: &ListedBinding) -> Self {
        let kind = match binding.target {
            Target::Queue(_) => "queue",
            Target::Exchange(_) => "exchange",
        };
        let text = || String::from_utf8_lossy(&binding.key).into_owned();
        let rule = match binding.kind {
            ExchangeKind::Headers => match HeaderFilter::decode(&binding.key) {
                Some(filter) => {
                    let headers = filter
                        .headers
                        .iter()
                        .map(|header| (header.name.to_owned(), header_value(&header.value)));
                    let mode = Some(filter.mode.as_str().to_owned());
                    Rule { headers: Some(headers.collect()), mode, ..Rule::default() }
                }
                None => Rule::default(),
            },
            ExchangeKind::Hash => Rule { weight: text().parse().ok(), ..Rule::default() },
            _ => Rule { key: Some(text()).filter(|key| !key.is_empty()), ..Rule::default() },
        };
        Self { from: binding.exchange.to_string(), to: format!("{kind}:{}", binding.to), rule }
    }
}

pub(crate) fn header_value(value: &Value<'_>) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(is_so) => json!(is_so),
        Value::Int(number) => json!(number),
        Value::Float(number) => json!(number),
        Value::Text(text) => json!(**text),
        Value::Bytes(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Time(ms) => json!(ms),
    }
}
