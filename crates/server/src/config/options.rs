//! The table of options. Every option is defined by one row here.
//!
//! An option's other names are derived from its key: `native.ping_every` has the flag
//! `--native-ping-every` and the variable `COURANT_NATIVE_PING_EVERY`. The defaults come from
//! [`Settings::default`].

use std::sync::LazyLock;
use std::time::Duration;

use super::environment::PREFIX;
use super::field::Field;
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
    /// Its place in a file, section and name.
    pub(crate) key: &'static str,
    /// A shorter flag that means the same.
    pub(crate) alias: Option<&'static str>,
    /// Its type, and where its value is kept.
    pub(crate) field: Field,
    /// When a new value takes effect.
    pub(crate) change: Change,
    /// What it is, in one sentence.
    pub(crate) about: &'static str,
}

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_hours(1);
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;

/// All options, by section.
pub(crate) const OPTIONS: &[Row] = &[
    Row {
        key: "data",
        alias: None,
        field: Field::Path(|settings| &mut settings.data),
        change: Change::Restart,
        about: "Data folder; created if it does not exist",
    },
    Row {
        key: "drain",
        alias: None,
        field: Field::Time(|settings| &mut settings.drain, Duration::ZERO, HOUR),
        change: Change::Restart,
        about: "How long a stop waits for consumers to settle what they hold; a second signal ends \
                the wait",
    },
    Row {
        key: "log.level",
        alias: Some("log"),
        field: Field::Level(|settings| &mut settings.log_level),
        change: Change::Reload,
        about: "How much is logged to stderr",
    },
    Row {
        key: "log.format",
        alias: None,
        field: Field::Format(|settings| &mut settings.log_format),
        change: Change::Restart,
        about: "Log format: `human` is for reading, `json` is one JSON object per line",
    },
    Row {
        key: "native.address",
        alias: Some("native"),
        field: Field::Address(|settings| &mut settings.native_address),
        change: Change::Restart,
        about: "Where the native door listens. A name stands for all its addresses; port 0 picks \
                a free port",
    },
    Row {
        key: "native.connections_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.native_connections_max, 1, 1_000_000),
        change: Change::Restart,
        about: "Maximum number of connections; more are refused",
    },
    Row {
        key: "native.connections_per_source_max",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.native_connections_per_source_max,
            1,
            1_000_000,
        ),
        change: Change::Reload,
        about: "Maximum number of connections from one IPv4 address or one /64 network of IPv6",
    },
    Row {
        key: "native.unauthenticated_per_source_max",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.native_unauthenticated_per_source_max,
            1,
            1_000_000,
        ),
        change: Change::Reload,
        about: "How many of those connections may not have logged in yet",
    },
    Row {
        key: "native.handshake_within",
        alias: None,
        field: Field::Time(
            |settings| &mut settings.native_handshake_within,
            MS.saturating_mul(10),
            HOUR,
        ),
        change: Change::Restart,
        about: "A connection that has not sent CONNECT within this time is closed",
    },
    Row {
        key: "native.ping_every",
        alias: None,
        field: Field::Time(|settings| &mut settings.native_ping_every, MS.saturating_mul(10), HOUR),
        change: Change::Restart,
        about: "A connection that is silent for this long is pinged; after twice that it is closed",
    },
    Row {
        key: "native.tls_required",
        alias: None,
        field: Field::Switch(|settings| &mut settings.native_tls_required),
        change: Change::Reload,
        about: "Refuse clients without TLS; by default, a certificate lets in both kinds",
    },
    Row {
        key: "amqp.address",
        alias: Some("amqp"),
        field: Field::MaybeAddress(|settings| &mut settings.amqp_address),
        change: Change::Restart,
        about: "Where clients of RabbitMQ find the broker, by AMQP 0-9-1; `off` closes that door. \
                If the default port is taken, the broker starts without it",
    },
    Row {
        key: "amqp.says_courant",
        alias: None,
        field: Field::Switch(|settings| &mut settings.amqp_says_courant),
        change: Change::Restart,
        about: "Call the broker Courant in AMQP's greeting; by default it says RabbitMQ 3.13, \
                since some clients work in another way with what they do not know",
    },
    Row {
        key: "mqtt.address",
        alias: Some("mqtt"),
        field: Field::MaybeAddress(|settings| &mut settings.mqtt_address),
        change: Change::Restart,
        about: "Where devices find the broker, by MQTT 3.1, 3.1.1 and 5; `off` closes that door. \
                If the default port is taken, the broker starts without it",
    },
    Row {
        key: "mqtt.session_expiry_max",
        alias: None,
        field: Field::Time(
            |settings| &mut settings.mqtt_session_expiry_max,
            Duration::ZERO,
            HOUR.saturating_mul(87_600),
        ),
        change: Change::Restart,
        about: "Maximum time for which a session outlives its connection, also in MQTT 3; 0 means \
                no limit",
    },
    Row {
        key: "mqtt.session_max_length",
        alias: None,
        field: Field::Count(|settings| &mut settings.mqtt_session_max_length, 1, 1_000_000_000),
        change: Change::Restart,
        about: "Maximum number of queued messages of a new persistent session; above it, the \
                oldest are dropped",
    },
    Row {
        key: "http.address",
        alias: Some("http"),
        field: Field::MaybeAddress(|settings| &mut settings.http_address),
        change: Change::Restart,
        about: "Where the HTTP door listens; `off` closes it. If the default port is taken, the \
                broker starts without it",
    },
    Row {
        key: "http.hosts",
        alias: None,
        field: Field::List(|settings| &mut settings.http_hosts),
        change: Change::Restart,
        about: "Names by which HTTP clients may call the broker, beside addresses and localhost; \
                `*` allows all, as does having users and no list",
    },
    Row {
        key: "http.origins",
        alias: None,
        field: Field::List(|settings| &mut settings.http_origins),
        change: Change::Restart,
        about: "Origins such as https://example.com whose pages may use the broker; `*` allows all",
    },
    Row {
        key: "http.base_path",
        alias: None,
        field: Field::Url(|settings| &mut settings.http_proxy.base_path),
        change: Change::Restart,
        about: "Path prefix such as `/mq` under which a reverse proxy forwards requests",
    },
    Row {
        key: "http.idle_timeout",
        alias: None,
        field: Field::Time(
            |settings| &mut settings.http_proxy.idle_timeout,
            MS.saturating_mul(100),
            HOUR,
        ),
        change: Change::Restart,
        about: "Closes idle HTTP connections; keep it above the idle timeout of a load balancer",
    },
    Row {
        key: "http.requests_per_second",
        alias: None,
        field: Field::Count(|settings| &mut settings.http_requests_per_second, 0, 1_000_000),
        change: Change::Restart,
        about: "HTTP requests that one address may send in a second, health apart; 0: no bound",
    },
    Row {
        key: "tls.certificate",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_certificate),
        change: Change::Reload,
        about: "PEM file with the certificate of the broker and its chain",
    },
    Row {
        key: "tls.key",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_key),
        change: Change::Reload,
        about: "PEM file with the private key of the certificate",
    },
    Row {
        key: "tls.client_authorities",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_client_authorities),
        change: Change::Reload,
        about: "PEM file with the authorities that sign certificates of clients. Clients are asked \
                for one then, and its common name is a user who needs no password",
    },
    Row {
        key: "tls.client_certificate_required",
        alias: None,
        field: Field::Switch(|settings| &mut settings.tls_client_certificate_required),
        change: Change::Reload,
        about: "Refuse clients with TLS that have no such certificate; see also \
                native.tls_required",
    },
    Row {
        key: "storage.segment_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.storage_segment_bytes, 64 * KIB, 1 << 30),
        change: Change::Restart,
        about: "Size of a log segment; disk space is freed in whole segments",
    },
    Row {
        key: "memory.cache_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_cache_bytes, 0, TIB),
        change: Change::Restart,
        about: "How much of the end of the log stays in memory; older messages are read from disk",
    },
    Row {
        key: "memory.in_flight_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_in_flight_bytes, MIB, 256 * MIB),
        change: Change::Restart,
        about: "How much may be waiting for its commit before publishers are slowed down",
    },
    Row {
        key: "memory.outboxes_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_outboxes_bytes, MIB, TIB),
        change: Change::Restart,
        about: "How much may be waiting for all clients together before each is limited to a \
                small share",
    },
    Row {
        key: "memory.transient_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_transient_bytes, MIB, TIB),
        change: Change::Restart,
        about: "Maximum size of the messages in all transient queues together; more are refused",
    },
    Row {
        key: "memory.chunk_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_chunk_bytes, MIB, TIB),
        change: Change::Restart,
        about: "How much memory the indexes of long queues take; the rest of them stays on disk",
    },
    Row {
        key: "limits.sessions_per_namespace_max",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.limits_sessions_per_namespace_max,
            0,
            1_000_000,
        ),
        change: Change::Reload,
        about: "Maximum number of sessions in one namespace; more are refused",
    },
    Row {
        key: "limits.sessions_per_user_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.limits_sessions_per_user_max, 1, 1_000_000),
        change: Change::Reload,
        about: "Maximum number of sessions of one user, in all namespaces together",
    },
    Row {
        key: "limits.queues_per_namespace_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.limits_queues_per_namespace_max, 1, 1_000_000),
        change: Change::Reload,
        about: "Maximum number of queues in one namespace; a lower value deletes none",
    },
    Row {
        key: "limits.exchanges_per_namespace_max",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.limits_exchanges_per_namespace_max,
            0,
            1_000_000,
        ),
        change: Change::Reload,
        about: "Maximum number of exchanges and topics in one namespace",
    },
    Row {
        key: "limits.bindings_per_namespace_max",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.limits_bindings_per_namespace_max,
            0,
            1_000_000_000,
        ),
        change: Change::Reload,
        about: "Maximum number of bindings in one namespace",
    },
    Row {
        key: "limits.memory_per_connection_max_bytes",
        alias: None,
        field: Field::Bytes(
            |settings| &mut settings.limits_memory_per_connection_max_bytes,
            4 * MIB,
            TIB,
        ),
        change: Change::Reload,
        about: "Memory that one connection may take before it is closed",
    },
    Row {
        key: "limits.memory_per_namespace_max_bytes",
        alias: None,
        field: Field::Bytes(
            |settings| &mut settings.limits_memory_per_namespace_max_bytes,
            MIB,
            TIB,
        ),
        change: Change::Reload,
        about: "Memory that one namespace may take before its transient queues refuse messages",
    },
    Row {
        key: "limits.memory_max_bytes",
        alias: None,
        field: Field::Share(|settings| &mut settings.limits_memory_max_bytes, MIB, TIB),
        change: Change::Reload,
        about: "Memory of the broker above which nothing can be published; consumers go on",
    },
    Row {
        key: "limits.disk_free_min_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.limits_disk_free_min_bytes, 0, 1024 * TIB),
        change: Change::Reload,
        about: "Free disk space below which durable messages are refused",
    },
    Row {
        key: "limits.live_wait",
        alias: None,
        field: Field::Time(|settings| &mut settings.limits_live_wait, Duration::ZERO, HOUR),
        change: Change::Reload,
        about: "How long publishers wait for a live subscriber that lags; 0ms: they never do",
    },
    Row {
        key: "proxy.trusted",
        alias: None,
        field: Field::List(|settings| &mut settings.proxy_trusted),
        change: Change::Reload,
        about: "Addresses or networks of load balancers that may send a PROXY header or \
                `X-Forwarded-*` headers",
    },
    Row {
        key: "otel.endpoint",
        alias: None,
        field: Field::Url(|settings| &mut settings.otel_endpoint),
        change: Change::Restart,
        about: "OpenTelemetry collector for traces and metrics, by OTLP over HTTP, as in \
                `http://localhost:4318`",
    },
    Row {
        key: "otel.headers",
        alias: None,
        field: Field::Secrets(|settings| &mut settings.otel_headers),
        change: Change::Restart,
        about: "Headers for each request to the collector, each as `NAME=VALUE`. Values are \
                percent-decoded, and never shown",
    },
    Row {
        key: "otel.attributes",
        alias: None,
        field: Field::List(|settings| &mut settings.otel_attributes),
        change: Change::Restart,
        about: "Resource attributes, each as `NAME=VALUE`, as in `service.name=shop`. Values are \
                percent-decoded",
    },
    Row {
        key: "otel.traces",
        alias: None,
        field: Field::Switch(|settings| &mut settings.otel.has_traces),
        change: Change::Restart,
        about: "Whether messages with a sampled `traceparent` get spans",
    },
    Row {
        key: "otel.metrics_every",
        alias: None,
        field: Field::Time(|settings| &mut settings.otel.metrics_every, Duration::ZERO, HOUR),
        change: Change::Restart,
        about: "How often metrics are sent; 0ms: never",
    },
];

impl Row {
    /// Its flag, without the dashes.
    pub(crate) fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Its variable.
    pub(crate) fn variable(&self) -> String {
        format!("{PREFIX}{}", self.key.replace('.', "_").to_uppercase())
    }

    /// Its section; empty for the options that stand before all sections.
    pub(crate) fn section(&self) -> &'static str {
        self.key.split_once('.').map_or("", |(section, _)| section)
    }

    /// The default as text.
    pub(crate) fn default_text(&self) -> String {
        // Every command builds the help of all flags, and defaults read the machine's memory.
        static DEFAULTS: LazyLock<Settings> = LazyLock::new(Settings::default);
        self.field.text(&mut DEFAULTS.clone())
    }

    /// The default as a word of a sentence.
    pub(crate) fn default_shown(&self) -> String {
        Some(self.default_text()).filter(|text| !text.is_empty()).unwrap_or("none".to_owned())
    }

    /// That a value is none for it.
    pub(super) fn fault(&self, origin: &Origin, value: &str) -> Fault {
        Fault::Value {
            place: origin.to_string(),
            key: self.key.to_owned(),
            value: value.to_owned(),
            allowed: self.field.allowed(),
        }
    }
}

/// Every key that a file may have.
pub(super) fn known_keys() -> impl Iterator<Item = &'static str> {
    OPTIONS.iter().map(|option| option.key).chain(super::people::LISTS)
}

/// Returns true if some key begins with it and a dot.
pub(super) fn is_section(name: &str) -> bool {
    OPTIONS.iter().any(|option| option.section() == name && !name.is_empty())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write as _;

    use super::super::people::{self, Cell, Column};
    use super::*;

    /// The page `docs/reference/config.md`.
    fn page() -> String {
        let mut page = String::from(HEAD);
        let mut section = None;
        for option in OPTIONS {
            if section != Some(option.section()) {
                section = Some(option.section());
                let title = match option.section() {
                    "" => "Before all sections".to_owned(),
                    name => format!("`[{name}]`"),
                };
                let columns = "| key | default | allowed | new value | what it is |\n\
                               |---|---|---|---|---|";
                let _ = write!(page, "\n### {title}\n\n{columns}\n");
            }
            let (_, name) = option.key.split_once('.').unwrap_or(("", option.key));
            let change = match option.change {
                Change::Reload => "SIGHUP",
                Change::Restart => "restart",
            };
            let (default, allowed) = (option.default_shown(), option.field.allowed());
            let about = option.about;
            let _ = writeln!(page, "| `{name}` | `{default}` | {allowed} | {change} | {about} |");
        }
        page.push_str(PEOPLE);
        columns(&mut page, "users", people::USERS);
        columns(&mut page, "roles", people::ROLES);
        page
    }

    fn columns<T>(page: &mut String, list: &str, columns: &[Column<T>]) {
        let _ = write!(page, "\n### `[[{list}]]`\n\n| key | value | what it is |\n|---|---|---|\n");
        for Column { name, cell, about } in columns {
            let value = match cell {
                Cell::Text(_) | Cell::Maybe(_) => "text",
                Cell::List(_) => "a list of text",
            };
            let _ = writeln!(page, "| `{name}` | {value} | {about} |");
        }
    }

    const PEOPLE: &str = "\n## Users and roles\n\nTwo lists that only a file has. A new list takes \
        effect with SIGHUP: sessions may at once do what their user may do now, and are closed \
        where the credential that they came with is gone. Without users everybody on this machine \
        may do everything, and nobody else anything.\n";

    const HEAD: &str = include_str!("page.md");

    #[test]
    fn the_page_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/config.md");
        if std::env::var_os("COURANT_WRITE").is_some() {
            std::fs::write(path, page()).expect("docs/reference/config.md is writable");
        }
        let there = std::fs::read_to_string(path).expect("docs/reference/config.md exists");
        assert_eq!(there, page(), "run `cargo xtask fix` to write docs/reference/config.md again");
    }

    #[test]
    fn names_differ_and_sections_stand_together() {
        let mut flags = BTreeSet::new();
        let mut variables = BTreeSet::new();
        for option in OPTIONS {
            assert!(flags.insert(option.flag()), "{}", option.key);
            assert!(variables.insert(option.variable()), "{}", option.key);
            assert!(option.alias.is_none_or(|alias| flags.insert(alias.to_owned())));
        }
        let mut sections: Vec<_> = OPTIONS.iter().map(Row::section).collect();
        sections.dedup();
        let count = sections.len();
        assert_eq!(sections.into_iter().collect::<BTreeSet<_>>().len(), count);
    }

    #[test]
    fn defaults_are_allowed_and_shown_as_they_are_read() {
        let usual = Settings::default();
        for option in OPTIONS {
            let mut settings = usual.clone();
            assert_eq!(option.field.set(&mut settings, &option.default_text()), Ok(()));
            assert_eq!(format!("{settings:?}"), format!("{usual:?}"), "{}", option.key);
        }
    }
}
