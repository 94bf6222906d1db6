//! Finds settings that are valid, but probably do not have the effect that the operator wants.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use courant::access::{Anonymous, ListenerKind};
use courant_sql::{Dialect, Url};

use super::assemble::Addresses;
use crate::config::{Config, Environment, Settings};

/// The variables with which libpq asks for security, and the URL parameter of each.
const LIBPQ_VARIABLES: [(&str, &str); 3] = [
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGCHANNELBINDING", "channel_binding"),
];

/// Logs the warnings that do not depend on the listeners.
pub(crate) fn before_start(config: &Config, environment: &Environment) {
    let settings = &config.settings;
    if let Some(hint) = config.unused_file_hint() {
        tracing::warn!("{hint}");
    }
    for fault in config.empty_references() {
        tracing::warn!(store = settings.store_name(), "{fault}");
    }
    for name in config.empty_variables(environment) {
        tracing::warn!("the variable {name} is empty, so the default applies");
    }
    for (unknown, meant) in environment.likely_typos() {
        tracing::warn!("ignored unknown variable {unknown}; did you mean {meant}?");
    }
    for Anonymous { listener, user, .. } in settings.anonymous.rules() {
        if settings.access.users.iter().all(|it| it.name != user) {
            let key = format!("{}.anonymous_user", listener.as_str());
            tracing::warn!(user, "{key} is not in the configuration, so it must be a stored user");
        }
    }
    if settings.storage_url().is_some() && settings.data.join("manifest").exists() {
        tracing::warn!(
            data = %settings.data.display(),
            "ignored the store in the data directory because storage.url is set. To move its \
             messages, stop the broker and run `courant copy DIR URL` with an empty database. If \
             you have already done that, rename or remove the directory"
        );
    }
    let urls = settings.outboxes.iter().map(|it| it.url.as_str()).chain(settings.storage_url());
    for url in urls.filter_map(|url| Url::parse(url).ok()) {
        for warning in about_database(&url, environment) {
            tracing::warn!(database = %url, "{warning}");
        }
    }
}

fn about_database(url: &Url, environment: &Environment) -> Vec<String> {
    let in_root = url.sqlite_path().filter(|path| path.parent() == Some(Path::new("/")));
    if let Some(name) = in_root.and_then(Path::file_name) {
        return vec![format!(
            "the database file is in the root directory. For a path that is relative to the \
             working directory, write sqlite:{}",
            name.display()
        )];
    }
    let is_set = |name| environment.get(name).is_some_and(|it| !it.is_empty());
    LIBPQ_VARIABLES
        .into_iter()
        .filter(|&(name, _)| url.dialect() == Dialect::Postgres && is_set(name))
        .map(|(name, parameter)| {
            format!("ignored the variable {name}. Only the URL's parameter {parameter} applies")
        })
        .collect()
}

/// Warns of each anonymous user whose clients cannot reach its listener.
pub(crate) fn after_start(settings: &Settings, addresses: &Addresses) {
    for Anonymous { listener, networks, .. } in settings.anonymous.rules() {
        let first = match listener {
            ListenerKind::Native => Some(addresses.native),
            ListenerKind::Amqp => addresses.amqp,
            ListenerKind::Mqtt => addresses.mqtt,
            _ => addresses.http,
        };
        let name = listener.as_str();
        let mut others = addresses.additional.iter().filter(|it| it.0.eq_ignore_ascii_case(name));
        let is_local = first.is_some_and(|it| it.ip().is_loopback())
            && others.all(|it| it.1.ip().is_loopback());
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let is_reachable = |it: &IpAddr| networks.contains(*it);
        if is_local && !networks.list().is_empty() && !loopback.iter().any(is_reachable) {
            tracing::warn!(
                "{name}.anonymous_networks lists only remote clients, but the listener is on \
                 loopback. Unless they connect through a proxy, change {name}.address"
            );
        }
    }
}
