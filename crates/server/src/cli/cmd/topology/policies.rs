//! The `[policies]` and `[operator_policies]` tables of a topology file.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};
use courant::{ApplyTo, Policy};
use toml::Value;

use crate::cli::cmd::policy::{PolicyOptions, setting};
use crate::cli::cmd::topology::values::{filed, word};

/// The options that a file may omit, with their defaults.
const DEFAULTS: [(&str, &str); 2] = [("priority", "0"), ("apply_to", "all")];

/// Reads the table of one policy.
pub(super) fn read(table: &BTreeMap<String, Value>) -> anyhow::Result<PolicyOptions> {
    let mut options: PolicyOptions =
        DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    for (key, value) in table {
        if value.is_table() {
            bail!("{key} is a table. Put a policy name that contains a dot in quotes");
        }
        let (key, text) = (key.to_lowercase().replace('-', "_"), word(value)?);
        let text = match &*key {
            "pattern" | "alternate" => text,
            "priority" => {
                text.parse::<i32>().map_err(|_| anyhow!("priority must be an integer"))?.to_string()
            }
            "apply_to" => {
                let all = || {
                    anyhow!(
                        "apply_to must be one of {}",
                        ApplyTo::ALL.map(ApplyTo::as_str).join(", ")
                    )
                };
                ApplyTo::from_word(&text.to_lowercase()).ok_or_else(all)?.as_str().to_owned()
            }
            // The broker lists it without whitespace.
            "definition" => serde_json::from_str::<serde_json::Value>(&text)
                .map_err(|error| anyhow!("definition is not JSON: {error}"))?
                .to_string(),
            _ => setting(&key, &text).map_err(|problem| anyhow!(problem))?.1,
        };
        options.insert(key, text);
    }
    if !options.contains_key("pattern") {
        bail!("pattern is missing. Use pattern = \".*\" to match every name");
    }
    Ok(options)
}

/// Returns the table of one policy.
pub(super) fn table(options: &PolicyOptions) -> BTreeMap<String, Value> {
    let chosen = options.iter().filter(|(key, text)| !DEFAULTS.contains(&(key, text)));
    let value = |key: &str, text: &str| match Policy::find(key) {
        Some(setting) => setting.parse(text).ok().map(|value| filed(setting, &value)),
        None => text.parse().ok().filter(|_| key == "priority").map(Value::Integer),
    };
    chosen
        .map(|(key, text)| (key.clone(), value(key, text).unwrap_or_else(|| text.clone().into())))
        .collect()
}
