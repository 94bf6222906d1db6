//! The table of options. Every option is defined by one row here.

use std::time::Duration;

use super::field::Field;
use super::options::Row;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;

/// All options, by section.
pub(crate) const OPTIONS: &[Row] = &[
    Row::restart(
        "data",
        Field::Path(|settings| &mut settings.data),
        "Data directory, created if missing",
    ),
    Row::restart(
        "listen",
        Field::Host(|settings| &mut settings.listen),
        "Host for all listeners that have no address of their own, such as `0.0.0.0` for \
         IPv4 or `::` for IPv6 and IPv4. A broker without users can listen only on loopback",
    ),
    Row::reload(
        "admin_hash_file",
        Field::MaybePath(|settings| &mut settings.admin_hash_file),
        "File with the output of `courant user hash`, which defines an administrator named \
         `admin`. The file may be missing if there are other users",
    ),
    Row::restart(
        "drain",
        Field::Time(|settings| &mut settings.drain, Duration::ZERO, HOUR),
        "How long a shutdown waits for consumers to acknowledge their messages. A second \
         signal ends the wait",
    ),
    Row::reload(
        "log.level",
        Field::Level(|settings| &mut settings.log_level),
        "Minimum level of the lines that are logged to stderr",
    )
    .alias("log"),
    Row::restart(
        "log.format",
        Field::Format(|settings| &mut settings.log_format),
        "Log format: `human` for plain text, or `json` for one JSON object per line",
    ),
    Row::reload(
        "audit.file",
        Field::MaybePath(|settings| &mut settings.audit_file),
        "File that receives the audit log as JSON lines. SIGHUP reopens it. By default, the \
         entries go to the normal log",
    ),
    Row::restart(
        "native.address",
        Field::Address(|settings| &mut settings.native_address),
        "Address of the listener for the native protocol. A host name selects all of its \
         addresses, and port 0 selects a free port",
    )
    .alias("native"),
    Row::restart(
        "native.connections_max",
        Field::Count(|settings| &mut settings.native.connections_max, 1, 1_000_000),
        "Maximum number of connections per listener. Further connections are rejected",
    ),
    Row::reload(
        "native.connections_per_source_max",
        Field::Count(|settings| &mut settings.native.per_source.connections_max, 1, 1_000_000),
        "Maximum number of connections from one IPv4 address or one IPv6 /64 network",
    ),
    Row::reload(
        "native.unauthenticated_per_source_max",
        Field::Count(|settings| &mut settings.native.per_source.unauthenticated_max, 1, 1_000_000),
        "Maximum number of connections from one such source that have not logged in yet",
    ),
    Row::restart(
        "native.handshake_timeout",
        Field::Time(|settings| &mut settings.native.handshake_within, MS.saturating_mul(10), HOUR),
        "How long a new connection may take to complete its handshake before it is closed",
    ),
    Row::restart(
        "native.ping_interval",
        Field::Time(|settings| &mut settings.native.ping_every, MS.saturating_mul(10), HOUR),
        "Idle time after which the broker pings a connection. It closes the connection \
         after twice this time",
    ),
    Row::reload(
        "native.auto_declare",
        Field::Switch(|settings| &mut settings.native_auto_declare),
        "Create a queue or topic when a client of the native protocol first uses it. The \
         user needs the configure permission",
    ),
    Row::reload(
        "native.anonymous_user",
        Field::Name(|settings| &mut settings.anonymous.native.user),
        "User for clients without credentials",
    ),
    Row::reload(
        "native.anonymous_networks",
        Field::List(|settings| &mut settings.anonymous.native.networks),
        "Networks whose clients may act as the anonymous user",
    ),
    Row::reload(
        "native.tls_required",
        Field::Switch(|settings| &mut settings.native.tls_required),
        "Reject plaintext clients on all protocols. By default, a broker with a certificate \
         accepts both TLS and plaintext",
    ),
    Row::restart(
        "amqp.address",
        Field::MaybeAddress(|settings| &mut settings.amqp_address),
        "Address of the AMQP 0-9-1 listener, or `off` to disable it. If this is not set and \
         the default port is in use, the broker starts without AMQP",
    )
    .alias("amqp"),
    Row::reload(
        "amqp.anonymous_user",
        Field::Name(|settings| &mut settings.anonymous.amqp.user),
        "User for clients without credentials",
    ),
    Row::reload(
        "amqp.anonymous_networks",
        Field::List(|settings| &mut settings.anonymous.amqp.networks),
        "Networks whose clients may act as the anonymous user",
    ),
    Row::restart(
        "amqp.identify_as_courant",
        Field::Switch(|settings| &mut settings.amqp_says_courant),
        "Identify the broker as Courant in the AMQP handshake. By default it reports \
         RabbitMQ 3.13, because some clients behave differently with an unknown server",
    ),
    Row::restart(
        "mqtt.address",
        Field::MaybeAddress(|settings| &mut settings.mqtt_address),
        "Address of the listener for MQTT 3.1, 3.1.1 and 5, or `off` to disable it. If this \
         is not set and the default port is in use, the broker starts without MQTT",
    )
    .alias("mqtt"),
    Row::restart(
        "mqtt.tls_address",
        Field::MaybeAddress(|settings| &mut settings.mqtt_tls_address),
        "A second MQTT address that accepts only TLS. It replaces the automatic port 8883, \
         which has the same requirements as port 1883",
    ),
    Row::reload(
        "mqtt.anonymous_user",
        Field::Name(|settings| &mut settings.anonymous.mqtt.user),
        "User for clients without credentials",
    ),
    Row::reload(
        "mqtt.anonymous_networks",
        Field::List(|settings| &mut settings.anonymous.mqtt.networks),
        "Networks whose clients may act as the anonymous user",
    ),
    Row::restart(
        "mqtt.session_expiry_max",
        Field::Time(
            |settings| &mut settings.mqtt_session_expiry_max,
            Duration::ZERO,
            HOUR.saturating_mul(87_600),
        ),
        "Maximum time for which a session is kept after its client disconnects, including \
         MQTT 3 sessions. `0ms` means no limit",
    ),
    Row::restart(
        "mqtt.session_max_length",
        Field::Count(|settings| &mut settings.mqtt_session_max_length, 1, 1_000_000_000),
        "Maximum number of queued messages in a new persistent session. Above it, the \
         oldest are dropped",
    ),
    Row::restart(
        "http.address",
        Field::MaybeAddress(|settings| &mut settings.http_address),
        "Address of the listener for the HTTP API and the dashboard, or `off` to disable \
         it. If this is not set and the default port is in use, the broker starts without \
         HTTP",
    )
    .alias("http"),
    Row::reload(
        "http.anonymous_user",
        Field::Name(|settings| &mut settings.anonymous.http.user),
        "User for clients without credentials",
    ),
    Row::reload(
        "http.anonymous_networks",
        Field::List(|settings| &mut settings.anonymous.http.networks),
        "Networks whose clients may act as the anonymous user",
    ),
    Row::restart(
        "http.hosts",
        Field::List(|settings| &mut settings.http_hosts),
        "Host names that HTTP clients may use, in addition to IP addresses and localhost. \
         `*` allows any name, and so does an empty list if the broker has users",
    ),
    Row::restart(
        "http.origins",
        Field::List(|settings| &mut settings.http_origins),
        "Origins, such as `https://example.com`, whose web pages may call the API (CORS). \
         `*` allows any origin",
    ),
    Row::restart(
        "http.base_path",
        Field::Url(|settings| &mut settings.http_proxy.base_path),
        "Path prefix such as `/mq` under which a reverse proxy forwards requests",
    ),
    Row::restart(
        "http.idle_timeout",
        Field::Time(|settings| &mut settings.http_proxy.idle_timeout, MS.saturating_mul(100), HOUR),
        "Time after which an idle HTTP connection is closed. Keep it above the idle timeout \
         of your load balancer",
    ),
    Row::restart(
        "http.streams_max",
        Field::Count(|settings| &mut settings.http_proxy.streams_max, 1, 8_000),
        "Maximum concurrent requests or gRPC calls on one HTTP/2 connection",
    ),
    Row::restart(
        "http.requests_per_second",
        Field::Count(|settings| &mut settings.http_requests_per_second, 0, 1_000_000),
        "Maximum HTTP requests per second from one address, not counting health checks. 0 \
         means no limit",
    ),
    Row::restart(
        "udp.address",
        Field::MaybeSocket(|settings| &mut settings.udp.address),
        "Address of the listener for publishing over UDP, which is off by default",
    ),
    Row::restart(
        "udp.user",
        Field::Name(|settings| &mut settings.udp.user),
        "User whose permissions apply to datagrams. Required if the broker has users",
    ),
    Row::restart(
        "udp.namespace",
        Field::Name(|settings| &mut settings.udp.namespace),
        "Namespace in which datagrams are published",
    ),
    Row::restart(
        "udp.from",
        Field::List(|settings| &mut settings.udp.from),
        "Addresses and networks from which datagrams are accepted. Source addresses can \
         be forged, so use a firewall too",
    ),
    Row::restart(
        "udp.rate",
        Field::Count(|settings| &mut settings.udp.rate, 0, 100_000_000),
        "Maximum number of datagrams per second from all sources, or 0 for no limit",
    ),
    Row::reload(
        "push.allow",
        Field::List(|settings| &mut settings.push.allow),
        "Targets that push subscriptions may connect to: host patterns and networks with \
         ports, or `public`. By default, none is allowed",
    ),
    Row::restart(
        "push.ca_file",
        Field::MaybePath(|settings| &mut settings.push.ca_file),
        "PEM file with CAs that are trusted for HTTPS webhooks, in addition to the \
         system's",
    ),
    Row::reload(
        "tls.certificate",
        Field::MaybePath(|settings| &mut settings.tls_certificate),
        "PEM file with the broker's certificate, followed by its chain",
    ),
    Row::reload(
        "tls.key",
        Field::MaybePath(|settings| &mut settings.tls_key),
        "PEM file with the private key of the certificate",
    ),
    Row::reload(
        "tls.client_ca_file",
        Field::MaybePath(|settings| &mut settings.tls_client_authorities),
        "PEM file with the CAs that sign client certificates. If it is set, a client can \
         log in without a password as the user in its certificate's common name",
    ),
    Row::reload(
        "tls.client_certificate_required",
        Field::Switch(|settings| &mut settings.tls_client_certificate_required),
        "Reject TLS clients that have no client certificate. To reject plaintext clients \
         too, set `native.tls_required`",
    ),
    Row::restart(
        "storage.url",
        Field::Url(|settings| &mut settings.storage_url),
        "URL of a database that stores the write-ahead log instead of the data directory: \
         `sqlite:FILE`, `postgres://…`, `mysql://…` or `libsql://…`. Its credentials are \
         never printed",
    ),
    Row::restart(
        "storage.migrate",
        Field::Switch(|settings| &mut settings.storage_migrate),
        "Create and upgrade the tables in that database. If this is false, they must \
         exist, and `courant sql schema` prints them",
    ),
    Row::restart(
        "storage.standby",
        Field::Switch(|settings| &mut settings.storage_standby),
        "Wait until the broker that owns the database has stopped, and then take over",
    ),
    Row::restart(
        "storage.outage_max",
        Field::Time(|settings| &mut settings.storage_outage_max, SECOND, DAY),
        "How long the broker retries an unreachable database before it exits",
    ),
    Row::restart(
        "storage.segment_bytes",
        Field::Bytes(|settings| &mut settings.broker.segment_bytes, 64 * KIB, 1 << 30),
        "Size of a segment of the write-ahead log (WAL). Disk space is reclaimed one \
         segment at a time",
    ),
    Row::restart(
        "memory.cache_bytes",
        Field::Bytes(|settings| &mut settings.broker.cache_bytes_max, 0, TIB),
        "Memory for caching the most recent part of the WAL. Older messages are read from \
         disk",
    ),
    Row::restart(
        "memory.in_flight_bytes",
        Field::Bytes(|settings| &mut settings.broker.in_flight_bytes_max, MIB, 256 * MIB),
        "Maximum size of the data that is waiting to be written to disk. Above it, the \
         broker applies backpressure to publishers",
    ),
    Row::restart(
        "memory.send_buffers_bytes",
        Field::Bytes(|settings| &mut settings.broker.outboxes_bytes_max, MIB, TIB),
        "Total size of the data that is waiting to be sent to clients. Above it, each \
         client is limited to a small share",
    ),
    Row::restart(
        "memory.transient_bytes",
        Field::Bytes(|settings| &mut settings.broker.transient_bytes_max, MIB, TIB),
        "Maximum total size of the messages in all transient queues. Further messages are \
         rejected",
    ),
    Row::restart(
        "memory.queue_index_bytes",
        Field::Bytes(|settings| &mut settings.broker.chunk_bytes_max, MIB, TIB),
        "Memory for the indexes of long queues. The parts that do not fit stay on disk",
    ),
    Row::reload(
        "limits.sessions_per_namespace_max",
        Field::Count(
            |settings| &mut settings.broker.limits.sessions_per_namespace_max,
            0,
            1_000_000,
        ),
        "Maximum number of sessions in one namespace. Further sessions are rejected",
    ),
    Row::reload(
        "limits.sessions_per_user_max",
        Field::Count(|settings| &mut settings.broker.limits.sessions_per_user_max, 1, 1_000_000),
        "Maximum number of sessions per user, across all namespaces",
    ),
    Row::reload(
        "limits.queues_per_namespace_max",
        Field::Count(|settings| &mut settings.broker.limits.queues_per_namespace_max, 1, 1_000_000),
        "Maximum number of queues in one namespace. Lowering it does not delete queues",
    ),
    Row::reload(
        "limits.exchanges_per_namespace_max",
        Field::Count(
            |settings| &mut settings.broker.limits.exchanges_per_namespace_max,
            0,
            1_000_000,
        ),
        "Maximum number of exchanges and topics in one namespace",
    ),
    Row::reload(
        "limits.bindings_per_namespace_max",
        Field::Count(
            |settings| &mut settings.broker.limits.bindings_per_namespace_max,
            0,
            1_000_000_000,
        ),
        "Maximum number of bindings in one namespace",
    ),
    Row::reload(
        "limits.memory_per_connection_max_bytes",
        Field::Bytes(
            |settings| &mut settings.broker.limits.memory_per_connection_max_bytes,
            4 * MIB,
            TIB,
        ),
        "Maximum memory for one connection. A connection that exceeds it is closed",
    ),
    Row::reload(
        "limits.memory_per_namespace_max_bytes",
        Field::Bytes(
            |settings| &mut settings.broker.limits.memory_per_namespace_max_bytes,
            MIB,
            TIB,
        ),
        "Maximum memory for one namespace. Above it, the namespace's transient queues \
         reject messages",
    ),
    Row::reload(
        "limits.memory_max_bytes",
        Field::Share(|settings| &mut settings.limits_memory_max_bytes, MIB, TIB),
        "Memory use above which the broker blocks publishers. Consumers are not affected",
    ),
    Row::reload(
        "limits.disk_free_min_bytes",
        Field::Bytes(|settings| &mut settings.broker.limits.disk_free_min_bytes, 0, 1024 * TIB),
        "Free disk space below which durable messages are rejected",
    ),
    Row::reload(
        "limits.slow_subscriber_timeout",
        Field::Time(|settings| &mut settings.limits_live_wait, Duration::ZERO, HOUR),
        "How long publishers wait for a slow live subscriber before its messages are \
         dropped. With `0ms`, they never wait",
    ),
    Row::reload(
        "proxy.trusted",
        Field::List(|settings| &mut settings.proxy_trusted),
        "Addresses or networks of load balancers that may send a PROXY header or \
         `X-Forwarded-*` headers",
    ),
    Row::restart(
        "cluster.peers",
        Field::List(|settings| &mut settings.cluster_peers),
        "Cluster addresses of all nodes, including this one. A cluster has at most 9 nodes. \
         Without this option, the broker is standalone",
    ),
    Row::restart(
        "cluster.address",
        Field::Peer(|settings| &mut settings.cluster_address),
        "Address at which the other nodes reach this one, as it appears in `cluster.peers`. \
         The default port is 7533",
    ),
    Row::restart(
        "cluster.listen",
        Field::MaybeSocket(|settings| &mut settings.cluster_listen),
        "Address of the listener for the other nodes. By default, it uses the port of \
         `cluster.address` on all interfaces, or only on loopback if that address is \
         loopback",
    ),
    Row::restart(
        "cluster.secret_file",
        Field::MaybePath(|settings| &mut settings.cluster_secret_file),
        "File with the output of `courant cluster secret`, which all nodes share. The node \
         also accepts a secret on the second line, for rotation",
    ),
    Row::restart(
        "cluster.shards",
        Field::Count(
            |settings| &mut settings.cluster_shards,
            1,
            courant::cluster::SHARDS_MAX as u64,
        ),
        "Number of shards over which queues, topics and exchanges are spread. It must be \
         the same on all nodes, and cannot change after the cluster has formed",
    ),
    Row::restart(
        "cluster.replicas",
        Field::Count(|settings| &mut settings.cluster_replicas, 3, 5),
        "Number of nodes that store each shard: 3 or 5, and not 4. Shard 0 is on every \
         node, so this has no effect with one shard. It cannot change after the cluster has \
         formed",
    ),
    Row::restart(
        "cluster.election_timeout",
        Field::Time(
            |settings| &mut settings.failover.election_timeout,
            Duration::from_millis(500),
            Duration::from_mins(1),
        ),
        "Time for one round of an election. A failover takes about 2.5 times as long, and a \
         disk counts as stalled after 3 times as long. Use the same value on all nodes",
    ),
    Row::restart(
        "cluster.keep_connections",
        Field::Switch(|settings| &mut settings.failover.keep_connections),
        "Keep this node's connections open through a leader change. If it is off, the \
         node forwards them to the leader, and does not raise the storage format",
    ),
    Row::restart(
        "cluster.transient_queues",
        Field::TransientQueues(|settings| &mut settings.failover.transient_queues),
        "Where this node's clients keep transient queues: `replicated` survives a leader \
         change, and `memory` is faster but closes the connections that use them",
    ),
    Row::restart(
        "otel.endpoint",
        Field::Url(|settings| &mut settings.otel_endpoint),
        "URL of the OpenTelemetry collector that receives traces and metrics by OTLP over \
         HTTP, such as `http://localhost:4318`",
    ),
    Row::restart(
        "otel.headers",
        Field::Secrets(|settings| &mut settings.otel_headers),
        "Headers to send to the collector, each as `NAME=VALUE`. Values are percent-decoded \
         and never printed",
    ),
    Row::restart(
        "otel.attributes",
        Field::List(|settings| &mut settings.otel_attributes),
        "Resource attributes, each as `NAME=VALUE`, such as `service.name=shop`. Values are \
         percent-decoded",
    ),
    Row::restart(
        "otel.traces",
        Field::Switch(|settings| &mut settings.otel.has_traces),
        "Export spans for messages that have a sampled `traceparent` header",
    ),
    Row::restart(
        "otel.metrics_interval",
        Field::Time(|settings| &mut settings.otel.metrics_every, Duration::ZERO, HOUR),
        "Interval between metric exports. `0ms` disables them",
    ),
];
