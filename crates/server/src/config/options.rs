//! The rows of the table of options, and their names.
//!
//! An option's other names are derived from its key: `native.ping_interval` has the flag
//! `--native-ping-interval` and the variable `COURANT_NATIVE_PING_INTERVAL`. The defaults come from
//! [`Settings::default`].

use std::sync::LazyLock;

use super::environment::PREFIX;
use super::field::Field;
use super::outboxes::OUTBOXES;
use super::people::{ROLES, USERS};
pub(crate) use super::table::OPTIONS;
use super::{Fault, Origin, Settings};

/// The variable that names the file.
pub(super) const FILE_VARIABLE: &str = "COURANT_CONFIG";

/// When a new value takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// With SIGHUP.
    Reload,
    /// With a restart only.
    Restart,
}

/// One option.
pub(crate) struct Row {
    /// The section and name in a configuration file.
    pub(crate) key: &'static str,
    /// A shorter flag that means the same.
    pub(crate) alias: Option<&'static str>,
    /// Its type, and where its value is kept.
    pub(crate) field: Field,
    /// When a new value takes effect.
    pub(crate) change: Change,
    /// The description for the help and the reference, without a final period.
    pub(crate) about: &'static str,
}

/// The options that have a second, older name: (key, older key). The older key, its flag and its
/// variable keep working, and `config show --json` reports it as `key`.
const OLDER_KEYS: &[(&str, &str)] = &[
    ("native.handshake_timeout", "native.handshake_within"),
    ("native.ping_interval", "native.ping_every"),
    ("amqp.identify_as_courant", "amqp.says_courant"),
    ("tls.client_ca_file", "tls.client_authorities"),
    ("memory.send_buffers_bytes", "memory.outboxes_bytes"),
    ("memory.queue_index_bytes", "memory.chunk_bytes"),
    ("limits.slow_subscriber_timeout", "limits.live_wait"),
    ("otel.metrics_interval", "otel.metrics_every"),
];

/// Returns the flag for a key, without the leading dashes.
pub(super) fn flag(key: &str) -> String {
    key.replace(['.', '_'], "-")
}

/// Returns the environment variable for a key.
pub(super) fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_uppercase())
}

/// Returns the index in [`OPTIONS`] of the option with this key or older key.
pub(super) fn position(key: &str) -> Option<usize> {
    OPTIONS.iter().position(|option| option.keys().any(|own| own == key))
}

impl Row {
    /// Adds a shorter flag.
    pub(super) const fn alias(self, alias: &'static str) -> Self {
        Self { alias: Some(alias), ..self }
    }

    /// Returns the option's older key, if it has one.
    pub(crate) fn older_key(&self) -> Option<&'static str> {
        OLDER_KEYS.iter().find(|(key, _)| *key == self.key).map(|(_, older)| *older)
    }

    /// Returns the key, followed by the older key if there is one.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> + use<> {
        std::iter::once(self.key).chain(self.older_key())
    }

    /// Returns the section, which is empty for a top-level key.
    pub(crate) fn section(&self) -> &'static str {
        self.key.split_once('.').map_or("", |(section, _)| section)
    }

    /// The default as text.
    pub(crate) fn default_text(&self) -> String {
        // Every command builds the help of all flags, and defaults read the machine's memory.
        static DEFAULTS: LazyLock<Settings> = LazyLock::new(Settings::default);
        self.field.text(&mut DEFAULTS.clone())
    }

    /// Returns the default for display, with `none` in place of an empty value.
    pub(crate) fn default_shown(&self) -> String {
        Some(self.default_text()).filter(|text| !text.is_empty()).unwrap_or("none".to_owned())
    }

    /// Returns the error for an invalid value. `key` is the spelling that was used.
    pub(super) fn fault(&self, key: &str, origin: &Origin, value: &str) -> Fault {
        Fault::value(origin, key, value, &self.field.allowed())
    }
}

/// Every key that a file may have.
pub(super) fn known_keys() -> impl Iterator<Item = &'static str> {
    let lists = [USERS.name, ROLES.name, OUTBOXES.name, super::jwt::JWT.name];
    OPTIONS.iter().map(|option| option.key).chain(lists)
}

/// Returns true if some key begins with it and a dot.
pub(super) fn is_section(name: &str) -> bool {
    OPTIONS.iter().any(|option| option.section() == name && !name.is_empty())
}
