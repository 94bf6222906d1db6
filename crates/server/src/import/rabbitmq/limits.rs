//! Converts the limits of virtual hosts to the `[limits]` section of the configuration.
//!
//! Courant has one set of limits for all namespaces, so the lowest limit of any virtual host is
//! imported.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::definitions::{Definitions, integer};

/// The component of the parameter that holds the limits of a virtual host.
pub(super) const VHOST_LIMITS: &str = "vhost-limits";
/// The highest value that the configuration accepts for these limits.
const LIMIT_MAX: u64 = 1_000_000;

/// Returns the virtual hosts that set a limit, with its value. A negative value is no limit.
fn values<'a>(definitions: &'a Definitions, key: &'a str) -> impl Iterator<Item = (u64, &'a str)> {
    let parameters = definitions.parameters.iter().filter(|it| it.component == VHOST_LIMITS);
    let parameters = parameters.map(|it| (&it.value, it.vhost.as_str()));
    let vhosts = definitions.vhosts.iter().map(|it| (&it.limits, it.name.as_str()));
    // Courant's own export has them in the metadata.
    let of_courant = definitions.vhosts.iter();
    let of_courant =
        of_courant.filter_map(|it| Some((&it.fields.get("metadata")?["limits"], &*it.name)));
    parameters.chain(vhosts).chain(of_courant).filter_map(move |(limits, vhost)| {
        Some((u64::try_from(integer(limits.get(key)?)?).ok()?, vhost))
    })
}

/// Returns true if a virtual host accepts no connections at all.
pub(super) fn is_closed(definitions: &Definitions, vhost: &str) -> bool {
    values(definitions, "max-connections").any(|limit| limit == (0, vhost))
}

/// Returns the section, which may be empty, and adds its consequences to `notes`.
pub(super) fn section(definitions: &Definitions, notes: &mut Vec<String>) -> String {
    let mut lines = String::new();
    // A closed virtual host loses its roles instead, because 0 would close all namespaces.
    let connections = values(definitions, "max-connections").filter(|(limit, _)| *limit > 0);
    if let Some((limit, vhost)) = connections.min() {
        let value = limit.min(LIMIT_MAX);
        let _ = writeln!(lines, "sessions_per_namespace_max = {value}");
        notes.push(format!(
            "max-connections {limit} of virtual host {vhost}: only --users imports it, as \
             limits.sessions_per_namespace_max = {value}, which applies to every namespace and \
             also counts AMQP channels"
        ));
    }
    if let Some((limit, vhost)) = values(definitions, "max-queues").min() {
        let mut counts = BTreeMap::new();
        for queue in &definitions.queues {
            *counts.entry(&queue.vhost).or_insert(0) += 1;
        }
        // Every namespace must be able to hold the queues that it has today.
        let value = counts.into_values().fold(limit, u64::max).clamp(1, LIMIT_MAX);
        let _ = writeln!(lines, "queues_per_namespace_max = {value}");
        notes.push(format!(
            "max-queues {limit} of virtual host {vhost}: only --users imports it, as \
             limits.queues_per_namespace_max = {value}, which applies to every namespace"
        ));
    }
    if lines.is_empty() { lines } else { format!("[limits]\n{lines}") }
}
