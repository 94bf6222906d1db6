//! The stored form of a push subscription, which `docs/internals/storage-format.md` describes.

use super::definition::{MessageHeaders, PushDefinition, Secret};
use courant_engine::{Name, Push};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Serialize, Deserialize)]
struct Settings {
    id: String,
    url: String,
    concurrency: u32,
    timeout_ms: u64,
    rate: Option<u32>,
    headers: BTreeMap<String, String>,
    content_type: Option<String>,
    #[serde(default)]
    message_headers: MessageHeaders,
    paused: bool,
    pause_reason: Option<String>,
    owner: Option<String>,
    client_id: String,
    secret: Option<String>,
    previous_secret: Option<String>,
    rotated_ms: u64,
}

/// Decodes a subscription. Returns `None` if its settings are invalid.
pub(crate) fn decode(namespace: &Name, name: &Name, push: &Push) -> Option<PushDefinition> {
    let settings: Settings = serde_json::from_str(&push.settings).ok()?;
    Some(PushDefinition {
        id: settings.id,
        namespace: namespace.to_string(),
        name: name.to_string(),
        owner: settings.owner,
        client_id: settings.client_id,
        queue: push.queue.as_ref().map(Name::to_string),
        url: settings.url,
        concurrency: settings.concurrency,
        timeout: Duration::from_millis(settings.timeout_ms),
        rate: settings.rate,
        headers: settings.headers.into_iter().collect(),
        content_type: settings.content_type,
        message_headers: settings.message_headers,
        paused: settings.paused,
        pause_reason: settings.pause_reason,
        secret: settings.secret.as_deref().and_then(Secret::parse),
        previous_secret: settings.previous_secret.as_deref().and_then(Secret::parse),
        rotated_ms: settings.rotated_ms,
    })
}

/// Encodes a subscription. Returns `None` if the name of its queue is invalid.
pub(crate) fn encode(push: &PushDefinition) -> Option<Push> {
    let settings = Settings {
        id: push.id.clone(),
        url: push.url.clone(),
        concurrency: push.concurrency,
        timeout_ms: push.timeout_ms(),
        rate: push.rate,
        headers: push.headers.iter().cloned().collect(),
        content_type: push.content_type.clone(),
        message_headers: push.message_headers,
        paused: push.paused,
        pause_reason: push.pause_reason.clone(),
        owner: push.owner.clone(),
        client_id: push.client_id.clone(),
        secret: push.secret.as_ref().map(Secret::reveal),
        previous_secret: push.previous_secret.as_ref().map(Secret::reveal),
        rotated_ms: push.rotated_ms,
    };
    let queue = push.queue.as_ref().map(|it| Name::new(it.as_bytes())).transpose().ok()?;
    Some(Push { queue, settings: serde_json::to_string(&settings).ok()?.into() })
}
