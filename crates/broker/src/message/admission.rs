//! Checks that every message passes before it enters a queue.

use courant_engine::limits::TTL_MS_MAX;
use courant_engine::{Conditions, NEVER, Properties, Refusal};

/// Returns the conditions that control when and in which order a message is delivered. Fails if it
/// could never be delivered.
pub(crate) fn conditions_of(
    now_ms: u64,
    properties: &Properties<'_>,
) -> Result<Conditions, Refusal> {
    let deadline_ms = properties.deadline_ms.unwrap_or(NEVER);
    let not_before_ms = properties.deliver_at_ms.filter(|at_ms| *at_ms > now_ms).unwrap_or(0);
    if not_before_ms >= deadline_ms || not_before_ms > now_ms.saturating_add(TTL_MS_MAX) {
        return Err(Refusal::BadDeliveryTime);
    }
    let key = properties.ordering_key.filter(|key| !key.is_empty());
    let key = key.map_or(0, Conditions::key_of);
    // Messages with an ordering key have no priority.
    let priority = properties.priority.filter(|_| key == 0).unwrap_or(0);
    let plain = Conditions { admitted_ms: now_ms, ..Conditions::default() };
    Ok(Conditions { deadline_ms, not_before_ms, key, priority, ..plain })
}

pub(crate) fn size_of_message(envelope: usize, payload: usize) -> Result<u32, Refusal> {
    u32::try_from(envelope + payload)
        .ok()
        .filter(|size| *size <= courant_engine::limits::MESSAGE_BYTES_MAX)
        .ok_or(Refusal::MessageTooLarge)
}
