//! Converts between the values of a topology file and those of the text protocol.

use anyhow::bail;
use courant::{Policy, PolicyForm, PolicyValue};
use toml::Value;

use crate::quantity::{bytes_text, time_text};

/// Converts a value of the file to the syntax of the text protocol.
pub(super) fn word(value: &Value) -> anyhow::Result<String> {
    Ok(match value {
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Boolean(is) => if *is { "yes" } else { "no" }.to_owned(),
        other => bail!("expected a string, an integer or a Boolean, but found {other}"),
    })
}

/// Converts the value of a queue setting to its form in a file.
pub(super) fn filed(policy: &Policy, value: &PolicyValue) -> Value {
    match (policy.form, value) {
        (PolicyForm::YesNo, PolicyValue::Number(number)) => Value::Boolean(*number == 1),
        (PolicyForm::Milliseconds, PolicyValue::Number(ms)) => {
            Value::String(time_text(std::time::Duration::from_millis(*ms)))
        }
        (PolicyForm::Bytes, PolicyValue::Number(bytes)) => Value::String(bytes_text(*bytes)),
        (PolicyForm::Count, PolicyValue::Number(number)) => {
            Value::Integer(i64::try_from(*number).unwrap_or(i64::MAX))
        }
        _ => Value::String(policy.text(value)),
    }
}
