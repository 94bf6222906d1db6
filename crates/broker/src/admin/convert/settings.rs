//! Converts queue settings to and from JSON.

use super::input;
use crate::error::Refused;
use courant_engine::{BadValue, POLICIES, Policy, PolicyForm, PolicyValue, QueuePolicies, Refusal};
use courant_wire::admin::Settings;
use courant_wire::quantity::whole;
use serde_json::{Value as Json, json};

/// A setting and its new value, or `None` for the default.
pub(crate) type Change = (&'static Policy, Option<PolicyValue>);

/// Returns all settings of a queue that have a value.
pub fn of(settings: &QueuePolicies) -> Settings {
    POLICIES.iter().filter_map(|setting| Some(entry(setting, &setting.get(settings)?))).collect()
}

pub(crate) fn entry(setting: &Policy, value: &PolicyValue) -> (String, Json) {
    let value = match (setting.form, value) {
        (PolicyForm::YesNo, value) => Json::Bool(*value == PolicyValue::Number(1)),
        (PolicyForm::Word(_), value) => Json::String(setting.text(value)),
        (_, PolicyValue::Number(number)) => json!(number),
        (_, PolicyValue::Text(text)) => json!(**text),
    };
    (setting.name.to_owned(), value)
}

/// Validates the settings of a new queue, and fills in the defaults. They may include `arguments`,
/// an object of AMQP arguments that have no effect.
pub fn read(settings: &Settings) -> Result<QueuePolicies, Refused> {
    let mut all = QueuePolicies::default();
    for (name, value) in type_first(settings) {
        if let ("arguments", Json::Object(arguments)) = (name.as_str(), value) {
            all.arguments = Some(input::arguments(arguments)?.into());
        } else {
            change(name, value, &mut all)?;
        }
    }
    Ok(all)
}

/// Returns each setting with its value. `None` stands for null, which selects the default.
pub(crate) fn changes(settings: &Settings) -> Result<Vec<Change>, Refused> {
    let mut all = QueuePolicies::default();
    type_first(settings).map(|(name, value)| change(name, value, &mut all)).collect()
}

/// Validates each setting for a native queue, whatever `queue_type` is.
pub fn check_as_native(settings: &Settings) -> Result<(), Refused> {
    let check = |(name, value): (&String, _)| change(name, value, &mut QueuePolicies::default());
    settings.iter().try_for_each(|entry| check(entry).map(drop))
}

/// The ranges of some settings depend on the type of the queue.
fn type_first(settings: &Settings) -> impl Iterator<Item = (&String, &Json)> {
    let others = settings.iter().filter(|(name, _)| *name != "queue_type");
    settings.get_key_value("queue_type").into_iter().chain(others)
}

/// Validates a value, and sets it in `all`.
fn change(name: &str, value: &Json, all: &mut QueuePolicies) -> Result<Change, Refused> {
    let setting = Policy::find(name).ok_or_else(|| {
        let names = POLICIES.iter().map(|setting| setting.name).collect::<Vec<_>>().join(", ");
        Refused::bad_option(format!("unknown queue setting {name:?}; the settings are {names}"))
    })?;
    let read = match (setting.form, value) {
        (_, Json::Null) => return Ok((setting, None)),
        (PolicyForm::YesNo, Json::Bool(is_so)) => Ok(PolicyValue::Number((*is_so).into())),
        (form, Json::String(text)) => setting
            .parse(text)
            .or_else(|why| with_unit(form, text).map(PolicyValue::Number).ok_or(why)),
        (
            PolicyForm::Count | PolicyForm::Bytes | PolicyForm::Milliseconds,
            Json::Number(number),
        ) => whole(number).map(PolicyValue::Number).ok_or(BadValue::Form),
        _ => Err(BadValue::Form),
    };
    let read = read.and_then(|value| {
        setting.set(all, value.clone())?;
        Ok((setting, Some(value)))
    });
    read.map_err(|why| {
        let refusal = match why {
            BadValue::Form => Refusal::BadOption,
            BadValue::Range => Refusal::BadPolicy,
        };
        let accepted = setting.accepted(all);
        let with_unit = match setting.form {
            PolicyForm::Milliseconds => r#", or a duration such as "10s""#,
            PolicyForm::Bytes => r#", or a size such as "64 MiB""#,
            _ => "",
        };
        let with_unit = if refusal == Refusal::BadOption { with_unit } else { "" };
        let sentence = format!("invalid value {value} for {name}: expected {accepted}{with_unit}");
        Refused { refusal, sentence }
    })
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
