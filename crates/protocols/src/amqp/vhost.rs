//! The metadata of a virtual host, including its default queue type.

use courant::{Refusal, Refused, Session};
use serde_json::{Map, Value, json};

use super::arguments::{parsed, stored};

const DEFAULT_TYPE: &str = "default_queue_type";
/// The key of the limits, which the engine applies. A declaration cannot change them.
pub(crate) const LIMITS: &str = "limits";

/// Returns the metadata of the session's virtual host. Empty values are omitted.
pub(crate) fn metadata(session: &Session) -> Map<String, Value> {
    parsed(session.namespace_metadata().as_deref())
}

/// Returns true if quorum queues are the default in the session's virtual host.
pub(super) async fn has_quorum_default(session: &mut Session) -> bool {
    defaults_to_quorum(&parsed(session.routed().namespace_metadata().await.as_deref()))
}

/// Returns true if the metadata makes quorum queues the default.
pub fn defaults_to_quorum(metadata: &Map<String, Value>) -> bool {
    metadata.get(DEFAULT_TYPE).is_some_and(|it| it == "quorum" || it == "rabbit_quorum_queue")
}

/// Returns the metadata among the fields of a virtual host, without its empty values. Definitions
/// files have it in the field `metadata`, and requests have it at the top level.
pub fn vhost_metadata(fields: &Map<String, Value>) -> Map<String, Value> {
    let mut all = fields.get("metadata").and_then(Value::as_object).cloned().unwrap_or_default();
    let empty =
        [Value::Null, json!(""), json!([]), json!(false), json!("false"), json!("undefined")];
    for key in ["description", "tags", "tracing", "defaultqueuetype", DEFAULT_TYPE] {
        let name = if key.starts_with("default") { DEFAULT_TYPE } else { key };
        let value = fields.get(key).filter(|it| !empty.contains(it));
        all.extend(value.map(|value| (name.to_owned(), value.clone())));
    }
    all.retain(|key, value| key != LIMITS && !empty.contains(value));
    if let Some(Value::String(tags)) = all.get("tags") {
        all["tags"] = tags.split(',').map(str::trim).collect();
    }
    all
}

/// Creates a virtual host or updates its metadata. As in `RabbitMQ`, the default queue type remains
/// unless `fields` has one.
pub(crate) async fn declare(
    session: &mut Session,
    name: &str,
    fields: &Map<String, Value>,
) -> Result<(), Refused> {
    let mut new = vhost_metadata(fields);
    let invalid = |cause| Refused {
        refusal: Refusal::BadOption,
        sentence: format!("cannot declare virtual host {name:?}: {cause}"),
    };
    stored("metadata", &new).map_err(invalid)?;
    let kind = new.get(DEFAULT_TYPE).map_or(Some("classic"), Value::as_str);
    let kind = kind.map(|it| it.trim_start_matches("rabbit_").trim_end_matches("_queue"));
    if !matches!(kind, Some("classic" | "quorum" | "stream")) {
        return Err(invalid(format!("{DEFAULT_TYPE} must be classic, quorum or stream")));
    }
    let has_effect = defaults_to_quorum(&new);
    let declared = session.declare_namespace_with(name, |old| {
        for (key, value) in
            parsed(old).into_iter().filter(|it| it.0 == DEFAULT_TYPE || it.0 == LIMITS)
        {
            new.entry(key).or_insert(value);
        }
        (!new.is_empty()).then(|| Value::Object(new).to_string())
    });
    match declared.await {
        // A description is no reason to fail during a rolling upgrade. The broker logs a warning.
        Err(it) if it.refusal == Refusal::ClusterConflict && !has_effect => Ok(()),
        declared => declared,
    }
}
