//! Converts queue settings to and from JSON.

use crate::error::Refused;
use courant_engine::{BadValue, POLICIES, Policy, PolicyForm, PolicyValue, QueuePolicies, Refusal};
use courant_wire::admin::Settings;
use courant_wire::quantity::whole;
use serde_json::{Value as Json, json};

/// A setting and its new value, or `None` for the default.
pub type Change = (&'static Policy, Option<PolicyValue>);

/// Returns all settings of a queue that have a value.
pub(crate) fn of(settings: &QueuePolicies) -> Settings {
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

/// Validates the settings and fills in the defaults.
pub fn read(settings: &Settings) -> Result<QueuePolicies, Refused> {
    let mut all = QueuePolicies::default();
    // The ranges of some settings depend on the type.
    for (name, value) in settings.get_key_value("queue_type").into_iter().chain(settings) {
        if let (setting, Some(value)) = change(name, value, &all)? {
            // `change` has validated the value.
            let _ = setting.set(&mut all, value);
        }
    }
    Ok(all)
}

/// Returns each setting with its value. `None` stands for null, which selects the default.
pub fn changes(settings: &Settings) -> Result<Vec<Change>, Refused> {
    settings.iter().map(|(name, value)| change(name, value, &QueuePolicies::default())).collect()
}

/// Validates a value for a queue that has the settings `others`.
fn change(name: &str, value: &Json, others: &QueuePolicies) -> Result<Change, Refused> {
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
        setting.set(&mut others.clone(), value.clone())?;
        Ok((setting, Some(value)))
    });
    read.map_err(|why| {
        let refusal = match why {
            BadValue::Form => Refusal::BadOption,
            BadValue::Range => Refusal::BadPolicy,
        };
        let accepted = setting.accepted(others);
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
