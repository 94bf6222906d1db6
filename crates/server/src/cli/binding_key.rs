//! Warns about binding keys that are valid, but do not filter as they appear to.

use crate::cli::destination::Destination;
use crate::cli::folder_report::warn;
use crate::cli::session::Session;

/// Warns about a key for the exchange `name`, whose type is `kind`.
pub(crate) fn check(name: &str, kind: &str, key: &str) {
    let is_partial = |word: &str| word == "+" || word.len() > 1 && word.contains(['*', '#']);
    let is_mqtt = key.split('/').any(|level| level == "+");
    match kind {
        "direct" if key.contains('*') || courant::has_wildcard(key.as_bytes()) => warn(&format!(
            "the binding key \"{key}\" matches only itself, because wildcards have no special \
             meaning in the direct exchange \"{name}\". For wildcards, use a topic exchange"
        )),
        "topic" if is_mqtt || key.split('.').any(is_partial) => warn(&format!(
            "the binding key \"{key}\" has a wildcard that the exchange \"{name}\" takes \
             literally. Use * or # as a whole word between dots, as in \"app.*.error\""
        )),
        "fanout" if !matches!(key, "" | "#") => warn(&format!(
            "the binding key \"{key}\" filters nothing, because the fanout exchange \"{name}\" \
             ignores keys. To filter by key, use an exchange of type direct or topic"
        )),
        _ => {}
    }
}

/// Like [`check`], with the type from the broker. This requires the inspect permission.
pub(crate) async fn check_at(session: &Session, source: &Destination, key: Option<&str>) {
    if let Some(key) = key
        && let Some(exchange) = session.visible(source.kind, &source.name).await
    {
        check(&source.name, exchange.get("kind").unwrap_or_default(), key);
    }
}
