//! The table of options. Every option is defined by one row here.

use std::time::Duration;

use super::field::Field;
use super::options::{Change, Row};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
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
        key: "native.anonymous_user",
        alias: None,
        field: Field::Name(|settings| &mut settings.anonymous.native.user),
        change: Change::Reload,
        about: "User for clients without credentials",
    },
    Row {
        key: "native.anonymous_networks",
        alias: None,
        field: Field::List(|settings| &mut settings.anonymous.native.networks),
        change: Change::Reload,
        about: "Networks whose clients may act as the anonymous user",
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
        key: "amqp.anonymous_user",
        alias: None,
        field: Field::Name(|settings| &mut settings.anonymous.amqp.user),
        change: Change::Reload,
        about: "User for clients without credentials",
    },
    Row {
        key: "amqp.anonymous_networks",
        alias: None,
        field: Field::List(|settings| &mut settings.anonymous.amqp.networks),
        change: Change::Reload,
        about: "Networks whose clients may act as the anonymous user",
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
        key: "mqtt.tls_address",
        alias: None,
        field: Field::MaybeAddress(|settings| &mut settings.mqtt_tls_address),
        change: Change::Restart,
        about: "A second MQTT address that accepts only TLS. It replaces the automatic port 8883, \
                which has the same requirements as port 1883",
    },
    Row {
        key: "mqtt.anonymous_user",
        alias: None,
        field: Field::Name(|settings| &mut settings.anonymous.mqtt.user),
        change: Change::Reload,
        about: "User for clients without credentials",
    },
    Row {
        key: "mqtt.anonymous_networks",
        alias: None,
        field: Field::List(|settings| &mut settings.anonymous.mqtt.networks),
        change: Change::Reload,
        about: "Networks whose clients may act as the anonymous user",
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
        key: "http.anonymous_user",
        alias: None,
        field: Field::Name(|settings| &mut settings.anonymous.http.user),
        change: Change::Reload,
        about: "User for clients without credentials",
    },
    Row {
        key: "http.anonymous_networks",
        alias: None,
        field: Field::List(|settings| &mut settings.anonymous.http.networks),
        change: Change::Reload,
        about: "Networks whose clients may act as the anonymous user",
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
        key: "http.streams_max",
        alias: None,
        field: Field::Count(|settings| &mut settings.http_proxy.streams_max, 1, 8_000),
        change: Change::Restart,
        about: "Maximum concurrent requests or gRPC calls on one HTTP/2 connection",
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
        key: "udp.address",
        alias: None,
        field: Field::MaybeSocket(|settings| &mut settings.udp.address),
        change: Change::Restart,
        about: "Address of the listener for publishing over UDP, which is off by default",
    },
    Row {
        key: "udp.user",
        alias: None,
        field: Field::Name(|settings| &mut settings.udp.user),
        change: Change::Restart,
        about: "User whose permissions apply to datagrams. Required if the broker has users",
    },
    Row {
        key: "udp.namespace",
        alias: None,
        field: Field::Name(|settings| &mut settings.udp.namespace),
        change: Change::Restart,
        about: "Namespace in which datagrams are published",
    },
    Row {
        key: "udp.from",
        alias: None,
        field: Field::List(|settings| &mut settings.udp.from),
        change: Change::Restart,
        about: "Addresses and networks from which datagrams are accepted. Source addresses can \
                be forged, so use a firewall too",
    },
    Row {
        key: "udp.rate",
        alias: None,
        field: Field::Count(|settings| &mut settings.udp.rate, 0, 100_000_000),
        change: Change::Restart,
        about: "Maximum number of datagrams per second from all sources, or 0 for no limit",
    },
    Row {
        key: "push.allow",
        alias: None,
        field: Field::List(|settings| &mut settings.push.allow),
        change: Change::Reload,
        about: "Targets that push subscriptions may connect to: host patterns and networks with \
                ports, or `public`. By default, none is allowed",
    },
    Row {
        key: "push.ca_file",
        alias: None,
        field: Field::MaybePath(|settings| &mut settings.push.ca_file),
        change: Change::Restart,
        about: "PEM file with CAs that are trusted for HTTPS webhooks, in addition to the \
                system's",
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
        key: "storage.url",
        alias: None,
        field: Field::Url(|settings| &mut settings.storage_url),
        change: Change::Restart,
        about: "URL of a database that stores the write-ahead log instead of the data directory: \
                `sqlite:FILE`, `postgres://…`, `mysql://…` or `libsql://…`. Its credentials are \
                never printed",
    },
    Row {
        key: "storage.migrate",
        alias: None,
        field: Field::Switch(|settings| &mut settings.storage_migrate),
        change: Change::Restart,
        about: "Create and upgrade the tables in that database. If this is false, they must \
                exist, and `courant sql schema` prints them",
    },
    Row {
        key: "storage.standby",
        alias: None,
        field: Field::Switch(|settings| &mut settings.storage_standby),
        change: Change::Restart,
        about: "Wait until the broker that owns the database has stopped, and then take over",
    },
    Row {
        key: "storage.outage_max",
        alias: None,
        field: Field::Time(|settings| &mut settings.storage_outage_max, SECOND, DAY),
        change: Change::Restart,
        about: "How long the broker retries an unreachable database before it exits",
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
        key: "cluster.shards",
        alias: None,
        field: Field::Count(
            |settings| &mut settings.cluster_shards,
            1,
            courant::cluster::SHARDS_MAX as u64,
        ),
        change: Change::Restart,
        about: "Number of shards over which queues, topics and exchanges are spread. It must be \
                the same on all nodes, and cannot change after the cluster has formed",
    },
    Row {
        key: "cluster.replicas",
        alias: None,
        field: Field::Count(|settings| &mut settings.cluster_replicas, 3, 5),
        change: Change::Restart,
        about: "Number of nodes that store each shard: 3 or 5, and not 4. Shard 0 is on every \
                node, so this has no effect with one shard. It cannot change after the cluster has \
                formed",
    },
    Row {
        key: "cluster.election_timeout",
        alias: None,
        field: Field::Time(
            |settings| &mut settings.failover.election_timeout,
            Duration::from_millis(500),
            Duration::from_mins(1),
        ),
        change: Change::Restart,
        about: "Time for one round of an election. A failover takes about 2.5 times as long, and a \
                disk counts as stalled after 3 times as long. Use the same value on all nodes",
    },
    Row {
        key: "cluster.keep_connections",
        alias: None,
        field: Field::Switch(|settings| &mut settings.failover.keep_connections),
        change: Change::Restart,
        about: "Keep this node's connections open through a leader change. If it is off, the \
                node forwards them to the leader, and does not raise the storage format",
    },
    Row {
        key: "cluster.transient_queues",
        alias: None,
        field: Field::TransientQueues(|settings| &mut settings.failover.transient_queues),
        change: Change::Restart,
        about: "Where this node's clients keep transient queues: `replicated` survives a leader \
                change, and `memory` is faster but closes the connections that use them",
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
