//! The labels that tables and `courant show` use for the fields of the native protocol.

use courant::Policy;

/// The fields whose label is not simply their name.
const LABELS: &[(&str, &str)] = &[
    ("about", "Description"),
    ("bytes", "Size"),
    ("client_id", "Client ID"),
    ("correlation_id", "Correlation ID"),
    ("app_id", "App ID"),
    ("user_id", "User ID"),
    ("credit", "Prefetch"),
    ("credit_bytes", "Prefetch size"),
    ("dedup", "Dedup key"),
    ("door", "Protocol"),
    ("h", "Headers"),
    ("hb", "Boolean headers"),
    ("hi", "Integer headers"),
    ("hn", "Null headers"),
    ("held_bytes", "Buffered"),
    ("kind", "Type"),
    ("msg_id", "ID"),
    ("next", "Next run"),
    ("open", "Unacked"),
    ("open_bytes", "Unacked size"),
    ("ordering", "Ordering key"),
    ("payload", "Body"),
    ("ran", "Last run"),
    ("retained_bytes", "Retained size"),
    ("session", "Connection"),
    ("source", "Address"),
    ("sub_id", "Consumer"),
    ("subscriptions", "Consumers"),
    ("ttl", "TTL"),
    ("worker", "Job"),
    ("zone", "Time zone"),
];

/// Returns the label of a field. A queue setting keeps its name, because users type it.
pub(crate) fn heading(key: &str) -> String {
    if let Some((_, label)) = LABELS.iter().find(|(name, _)| *name == key) {
        return (*label).to_owned();
    }
    if Policy::find(key).is_some() {
        return key.to_owned();
    }
    if let Some(cause) = key.strip_prefix("left_") {
        return format!("Removed ({})", cause.replace('_', "-"));
    }
    let words = key.replace('_', " ");
    let mut letters = words.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

/// Returns the label of a message's field, which tells the publisher from the consumer.
pub(crate) fn message_heading(key: &str) -> String {
    match key {
        "session" => "Delivered to".to_owned(),
        "user" => "Publisher".to_owned(),
        "client_id" => "Publisher client ID".to_owned(),
        _ => heading(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_standard_labels_and_settings_keep_their_names() {
        assert_eq!(
            ["open", "ready", "apply_to", "max_length", "left_expired"].map(heading),
            ["Unacked", "Ready", "Apply to", "max_length", "Removed (expired)"]
        );
    }
}
