//! Queue settings as JSON: their schema, parsing and validation.

use crate::http::input::whole;
use crate::http::problem::Problem;
use crate::http::schema;
use courant::{BadValue, POLICIES, Policy, PolicyForm, PolicyValue, QueuePolicies};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// Queue settings by name. Omitted settings have their default values.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Policies(Map<String, Json>);

/// An exclusive queue belongs to a connection, so it cannot be declared over HTTP.
const EXCLUSIVE: &str = "exclusive";

impl PartialSchema for Policies {
    fn schema() -> RefOr<Schema> {
        let taken = POLICIES.iter().filter(|policy| policy.name != EXCLUSIVE);
        let policies = taken.fold(ObjectBuilder::new(), |object, policy| {
            let (min, max) = policy.range;
            let one = ObjectBuilder::new().description(Some(policy.about));
            // Null selects the default value.
            let or_null = |kind| SchemaType::from_iter([kind, Type::Null]);
            let one = match policy.form {
                PolicyForm::YesNo => one.schema_type(or_null(Type::Boolean)),
                PolicyForm::Word(words) => {
                    let words = words.iter().map(|(word, _)| Some(*word)).chain([None]);
                    one.schema_type(or_null(Type::String)).enum_values(Some(words))
                }
                PolicyForm::Text if policy.name == "dead_letter" => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::DEAD_LETTER))
                }
                PolicyForm::Text if policy.name == "key_weights" => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::KEY_WEIGHTS))
                }
                PolicyForm::Text => {
                    one.schema_type(or_null(Type::String)).pattern(Some(schema::SHORT))
                }
                PolicyForm::Count | PolicyForm::Bytes | PolicyForm::Milliseconds => {
                    one.schema_type(or_null(Type::Integer)).minimum(Some(min)).maximum(Some(max))
                }
            };
            object.property(policy.name, one)
        });
        let about = "Queue settings by name. Durations are in milliseconds and sizes are in bytes.";
        let policies = policies.description(Some(about));
        policies.additional_properties(Some(AdditionalProperties::FreeForm(false))).build().into()
    }
}

impl ToSchema for Policies {}

impl Policies {
    /// Returns all settings of a queue.
    pub(super) fn of(policies: &QueuePolicies) -> Self {
        Self::with(POLICIES.iter().filter_map(|policy| Some((policy, policy.get(policies)?))))
    }

    /// Returns the given settings.
    pub(crate) fn with(values: impl Iterator<Item = (&'static Policy, PolicyValue)>) -> Self {
        let entry = |(policy, value): (&Policy, PolicyValue)| {
            let value = match (policy.form, &value) {
                (PolicyForm::YesNo, value) => Json::Bool(*value == PolicyValue::Number(1)),
                (PolicyForm::Word(_), value) => Json::String(policy.text(value)),
                (_, PolicyValue::Number(number)) => json!(number),
                (_, PolicyValue::Text(text)) => json!(**text),
            };
            (policy.name.to_owned(), value)
        };
        Self(values.map(entry).collect())
    }

    /// Validates the settings and fills in the defaults.
    pub(crate) fn read(&self) -> Result<QueuePolicies, Problem> {
        let mut policies = QueuePolicies::default();
        for (policy, value) in self.changes()? {
            if let Some(value) = value {
                // `changes` has validated the value.
                let _ = policy.set(&mut policies, value);
            }
        }
        if policies.exclusive {
            let detail = "cannot create an exclusive queue over HTTP, because it needs a lasting \
                          connection; remove the exclusive setting, or use another protocol";
            return Err(Problem::new(courant::Refusal::NotSupported, detail.to_owned()));
        }
        Ok(policies)
    }

    /// Returns each setting with its value. `None` stands for null, which selects the default.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, Problem> {
        let mut changes = Vec::new();
        for (name, value) in &self.0 {
            let policy = Policy::find(name).ok_or_else(|| {
                let names = POLICIES.iter().map(|policy| policy.name).collect::<Vec<_>>();
                let names = names.join(", ");
                Problem::bad(format!("unknown queue setting {name:?}; the settings are {names}"))
            })?;
            let read = match (policy.form, value) {
                (_, Json::Null) => {
                    changes.push((policy, None));
                    continue;
                }
                (PolicyForm::YesNo, Json::Bool(is_so)) => Ok(PolicyValue::Number((*is_so).into())),
                (form, Json::String(text)) => policy
                    .parse(text)
                    .or_else(|why| with_unit(form, text).map(PolicyValue::Number).ok_or(why)),
                (PolicyForm::YesNo | PolicyForm::Word(_) | PolicyForm::Text, _) => {
                    Err(BadValue::Form)
                }
                (_, Json::Number(number)) => {
                    whole(number).map(PolicyValue::Number).ok_or(BadValue::Form)
                }
                _ => Err(BadValue::Form),
            };
            let read = read.and_then(|value| {
                policy.set(&mut QueuePolicies::default(), value.clone())?;
                Ok(value)
            });
            let value = read.map_err(|why| {
                let detail = format!("invalid value {value} for {name}: expected {}", policy.takes);
                match why {
                    BadValue::Form => Problem::bad(detail),
                    BadValue::Range => Problem::new(courant::Refusal::BadPolicy, detail),
                }
            })?;
            changes.push((policy, Some(value)));
        }
        Ok(changes)
    }
}

/// Reads a duration such as `10s` or a size such as `64 MiB`.
fn with_unit(form: PolicyForm, text: &str) -> Option<u64> {
    match form {
        PolicyForm::Milliseconds => {
            u64::try_from(courant_wire::quantity::duration(text)?.as_millis()).ok()
        }
        PolicyForm::Bytes => courant_wire::quantity::bytes(text),
        _ => None,
    }
}

/// A setting and its new value, or `None` for the default.
type Change = (&'static Policy, Option<PolicyValue>);
