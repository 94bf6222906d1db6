//! The table of options. Every option is defined by one row here.
//!
//! An option's other names are derived from its key: `native.ping_interval` has the flag
//! `--native-ping-interval` and the variable `COURANT_NATIVE_PING_INTERVAL`. The defaults come from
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
        about: "Data directory, created if missing",
    },
    Row {
        key: "listen",
        alias: None,
        field: Field::Host(|settings| &mut settings.listen),
        change: Change::Restart,
        about: "Host for all listeners that have no address of their own, such as `0.0.0.0` for \
                IPv4 or `::` for IPv6 and IPv4. A broker without users can listen only on loopback",
    },
    Row {
        key: "admin_hash_file",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.admin_hash_file),
        change: Change::Reload,
        about: "File with the output of `courant user hash`, which defines an administrator named \
                `admin`. The file may be missing if there are other users",
    },
    Row {
        key: "drain",
        alias: None,
        field: Field::Time(|settings| &mut settings.drain, Duration::ZERO, HOUR),
        change: Change::Restart,
        about: "How long a shutdown waits for consumers to acknowledge their messages. A second \
                signal ends the wait",
    },
    Row {
        key: "log.level",
        alias: Some("log"),
        field: Field::Level(|settings| &mut settings.log_level),
        change: Change::Reload,
        about: "Minimum level of the lines that are logged to stderr",
    },
    Row {
        key: "log.format",
        alias: None,
        field: Field::Format(|settings| &mut settings.log_format),
        change: Change::Restart,
        about: "Log format: `human` for plain text, or `json` for one JSON object per line",
    },
    Row {
        key: "native.address",
        alias: Some("native"),
        field: Field::Address(|settings| &mut settings.native_address),
        change: Change::Restart,
        about: "Address of the listener for the native protocol. A host name selects all of its \
                addresses, and port 0 selects a free port",
    },
    Row {
        key: "native.connections_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.native_connections_max, 1, 1_000_000),
        change: Change::Restart,
        about: "Maximum number of connections per listener. Further connections are rejected",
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
        about: "Maximum number of connections from one IPv4 address or one IPv6 /64 network",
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
        about: "Maximum number of connections from one such source that have not logged in yet",
    },
    Row {
        key: "native.handshake_timeout",
        alias: None,
        field: Field::Time(
            |settings| &mut settings.native_handshake_within,
            MS.saturating_mul(10),
            HOUR,
        ),
        change: Change::Restart,
        about: "How long a new connection may take to complete its handshake before it is closed",
    },
    Row {
        key: "native.ping_interval",
        alias: None,
        field: Field::Time(|settings| &mut settings.native_ping_every, MS.saturating_mul(10), HOUR),
        change: Change::Restart,
        about: "Idle time after which the broker pings a connection. It closes the connection \
                after twice this time",
    },
    Row {
        key: "native.auto_declare",
        alias: None,
        field: Field::Switch(|settings| &mut settings.native_auto_declare),
        change: Change::Reload,
        about: "Create a queue or topic when a client of the native protocol first uses it. The \
                user needs the configure permission",
    },
    Row {
        key: "native.tls_required",
        alias: None,
        field: Field::Switch(|settings| &mut settings.native_tls_required),
        change: Change::Reload,
        about: "Reject plaintext clients on all protocols. By default, a broker with a certificate \
                accepts both TLS and plaintext",
    },
    Row {
        key: "amqp.address",
        alias: Some("amqp"),
        field: Field::MaybeAddress(|settings| &mut settings.amqp_address),
        change: Change::Restart,
        about: "Address of the AMQP 0-9-1 listener, or `off` to disable it. If this is not set and \
                the default port is in use, the broker starts without AMQP",
    },
    Row {
        key: "amqp.identify_as_courant",
        alias: None,
        field: Field::Switch(|settings| &mut settings.amqp_says_courant),
        change: Change::Restart,
        about: "Identify the broker as Courant in the AMQP handshake. By default it reports \
                RabbitMQ 3.13, because some clients behave differently with an unknown server",
    },
    Row {
        key: "mqtt.address",
        alias: Some("mqtt"),
        field: Field::MaybeAddress(|settings| &mut settings.mqtt_address),
        change: Change::Restart,
        about: "Address of the listener for MQTT 3.1, 3.1.1 and 5, or `off` to disable it. If this \
                is not set and the default port is in use, the broker starts without MQTT",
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
        about: "Maximum time for which a session is kept after its client disconnects, including \
                MQTT 3 sessions. `0ms` means no limit",
    },
    Row {
        key: "mqtt.session_max_length",
        alias: None,
        field: Field::Count(|settings| &mut settings.mqtt_session_max_length, 1, 1_000_000_000),
        change: Change::Restart,
        about: "Maximum number of queued messages in a new persistent session. Above it, the \
                oldest are dropped",
    },
    Row {
        key: "http.address",
        alias: Some("http"),
        field: Field::MaybeAddress(|settings| &mut settings.http_address),
        change: Change::Restart,
        about: "Address of the listener for the HTTP API and the dashboard, or `off` to disable \
                it. If this is not set and the default port is in use, the broker starts without \
                HTTP",
    },
    Row {
        key: "http.hosts",
        alias: None,
        field: Field::List(|settings| &mut settings.http_hosts),
        change: Change::Restart,
        about: "Host names that HTTP clients may use, in addition to IP addresses and localhost. \
                `*` allows any name, and so does an empty list if the broker has users",
    },
    Row {
        key: "http.origins",
        alias: None,
        field: Field::List(|settings| &mut settings.http_origins),
        change: Change::Restart,
        about: "Origins, such as `https://example.com`, whose web pages may call the API (CORS). \
                `*` allows any origin",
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
        about: "Time after which an idle HTTP connection is closed. Keep it above the idle timeout \
                of your load balancer",
    },
    Row {
        key: "http.requests_per_second",
        alias: None,
        field: Field::Count(|settings| &mut settings.http_requests_per_second, 0, 1_000_000),
        change: Change::Restart,
        about: "Maximum HTTP requests per second from one address, not counting health checks. 0 \
                means no limit",
    },
    Row {
        key: "tls.certificate",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_certificate),
        change: Change::Reload,
        about: "PEM file with the broker's certificate, followed by its chain",
    },
    Row {
        key: "tls.key",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_key),
        change: Change::Reload,
        about: "PEM file with the private key of the certificate",
    },
    Row {
        key: "tls.client_ca_file",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.tls_client_authorities),
        change: Change::Reload,
        about: "PEM file with the CAs that sign client certificates. If it is set, a client can \
                log in without a password as the user in its certificate's common name",
    },
    Row {
        key: "tls.client_certificate_required",
        alias: None,
        field: Field::Switch(|settings| &mut settings.tls_client_certificate_required),
        change: Change::Reload,
        about: "Reject TLS clients that have no client certificate. To reject plaintext clients \
                too, set `native.tls_required`",
    },
    Row {
        key: "storage.segment_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.storage_segment_bytes, 64 * KIB, 1 << 30),
        change: Change::Restart,
        about: "Size of a segment of the write-ahead log (WAL). Disk space is reclaimed one \
                segment at a time",
    },
    Row {
        key: "memory.cache_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_cache_bytes, 0, TIB),
        change: Change::Restart,
        about: "Memory for caching the most recent part of the WAL. Older messages are read from \
                disk",
    },
    Row {
        key: "memory.in_flight_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_in_flight_bytes, MIB, 256 * MIB),
        change: Change::Restart,
        about: "Maximum size of the data that is waiting to be written to disk. Above it, the \
                broker applies backpressure to publishers",
    },
    Row {
        key: "memory.send_buffers_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_outboxes_bytes, MIB, TIB),
        change: Change::Restart,
        about: "Total size of the data that is waiting to be sent to clients. Above it, each \
                client is limited to a small share",
    },
    Row {
        key: "memory.transient_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_transient_bytes, MIB, TIB),
        change: Change::Restart,
        about: "Maximum total size of the messages in all transient queues. Further messages are \
                rejected",
    },
    Row {
        key: "memory.queue_index_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.memory_chunk_bytes, MIB, TIB),
        change: Change::Restart,
        about: "Memory for the indexes of long queues. The parts that do not fit stay on disk",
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
        about: "Maximum number of sessions in one namespace. Further sessions are rejected",
    },
    Row {
        key: "limits.sessions_per_user_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.limits_sessions_per_user_max, 1, 1_000_000),
        change: Change::Reload,
        about: "Maximum number of sessions per user, across all namespaces",
    },
    Row {
        key: "limits.queues_per_namespace_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.limits_queues_per_namespace_max, 1, 1_000_000),
        change: Change::Reload,
        about: "Maximum number of queues in one namespace. Lowering it does not delete queues",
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
        about: "Maximum memory for one connection. A connection that exceeds it is closed",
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
        about: "Maximum memory for one namespace. Above it, the namespace's transient queues \
                reject messages",
    },
    Row {
        key: "limits.memory_max_bytes",
        alias: None,
        field: Field::Share(|settings| &mut settings.limits_memory_max_bytes, MIB, TIB),
        change: Change::Reload,
        about: "Memory use above which the broker blocks publishers. Consumers are not affected",
    },
    Row {
        key: "limits.disk_free_min_bytes",
        alias: None,
        field: Field::Bytes(|settings| &mut settings.limits_disk_free_min_bytes, 0, 1024 * TIB),
        change: Change::Reload,
        about: "Free disk space below which durable messages are rejected",
    },
    Row {
        key: "limits.slow_subscriber_timeout",
        alias: None,
        field: Field::Time(|settings| &mut settings.limits_live_wait, Duration::ZERO, HOUR),
        change: Change::Reload,
        about: "How long publishers wait for a slow live subscriber before its messages are \
                dropped. With `0ms`, they never wait",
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
        key: "cluster.peers",
        alias: None,
        field: Field::List(|settings| &mut settings.cluster_peers),
        change: Change::Restart,
        about: "Cluster addresses of all nodes, including this one. A cluster has at most 9 nodes. \
                Without this option, the broker is standalone",
    },
    Row {
        key: "cluster.address",
        alias: None,
        field: Field::Peer(|settings| &mut settings.cluster_address),
        change: Change::Restart,
        about: "Address at which the other nodes reach this one, as it appears in `cluster.peers`. \
                The default port is 7533",
    },
    Row {
        key: "cluster.listen",
        alias: None,
        field: Field::MaybeSocket(|settings| &mut settings.cluster_listen),
        change: Change::Restart,
        about: "Address of the listener for the other nodes. By default, it uses the port of \
                `cluster.address` on all interfaces, or only on loopback if that address is \
                loopback",
    },
    Row {
        key: "cluster.secret_file",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.cluster_secret_file),
        change: Change::Restart,
        about: "File with the output of `courant cluster secret`, which all nodes share. The node \
                also accepts a secret on the second line, for rotation",
    },
    Row {
        key: "otel.endpoint",
        alias: None,
        field: Field::Url(|settings| &mut settings.otel_endpoint),
        change: Change::Restart,
        about: "URL of the OpenTelemetry collector that receives traces and metrics by OTLP over \
                HTTP, such as `http://localhost:4318`",
    },
    Row {
        key: "otel.headers",
        alias: None,
        field: Field::Secrets(|settings| &mut settings.otel_headers),
        change: Change::Restart,
        about: "Headers to send to the collector, each as `NAME=VALUE`. Values are percent-decoded \
                and never printed",
    },
    Row {
        key: "otel.attributes",
        alias: None,
        field: Field::List(|settings| &mut settings.otel_attributes),
        change: Change::Restart,
        about: "Resource attributes, each as `NAME=VALUE`, such as `service.name=shop`. Values are \
                percent-decoded",
    },
    Row {
        key: "otel.traces",
        alias: None,
        field: Field::Switch(|settings| &mut settings.otel.has_traces),
        change: Change::Restart,
        about: "Export spans for messages that have a sampled `traceparent` header",
    },
    Row {
        key: "otel.metrics_interval",
        alias: None,
        field: Field::Time(|settings| &mut settings.otel.metrics_every, Duration::ZERO, HOUR),
        change: Change::Restart,
        about: "Interval between metric exports. `0ms` disables them",
    },
];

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
        Fault::Value {
            place: origin.to_string(),
            key: key.to_owned(),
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
