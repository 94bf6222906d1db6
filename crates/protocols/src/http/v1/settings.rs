//! Queue settings in a request body, and their schema.

use crate::http::problem::Problem;
use crate::http::schema;
use courant::convert::settings;
use courant::{POLICIES, PolicyForm};
use courant_wire::admin::Settings;
use serde::Deserialize;
use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// Queue settings by name. Omitted settings have their default values.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Policies(Settings);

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
                PolicyForm::Text => {
                    let pattern = match policy.name {
                        "dead_letter" => schema::DEAD_LETTER,
                        "key_weights" => schema::KEY_WEIGHTS,
                        _ => schema::SHORT,
                    };
                    one.schema_type(or_null(Type::String)).pattern(Some(pattern))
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
    /// Validates each setting by the ranges in the schema, which are those of a native queue.
    pub(crate) fn checked(self) -> Result<Settings, Problem> {
        settings::check_as_native(&self.0)?;
        Ok(self.0)
    }

    /// Like [`Self::checked`], for a new queue.
    pub(crate) fn declared(self) -> Result<Settings, Problem> {
        let settings = self.checked()?;
        reject_exclusive(&settings)?;
        Ok(settings)
    }
}

/// Fails for the settings of an exclusive queue.
pub(crate) fn reject_exclusive(settings: &Settings) -> Result<(), Problem> {
    if settings::read(settings)?.exclusive {
        let detail = "cannot create an exclusive queue over HTTP or gRPC, because it needs a \
                      lasting connection; remove the exclusive setting, or use another protocol";
        return Err(Problem::new(courant::Refusal::NotSupported, detail.to_owned()));
    }
    Ok(())
}
