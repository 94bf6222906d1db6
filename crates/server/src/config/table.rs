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

/// Builds the [`Row`]s. Each is written `Change "key" => Type(field), "description";`.
///
/// `Type` is a variant of [`Field`], and `field` is a field of `Settings`. For a number or a
/// duration, the minimum and the maximum follow it. `alias "name"` adds a shorter flag.
macro_rules! options {
    ($(
        $change:ident $key:literal $(alias $alias:literal)? =>
        $kind:ident($($field:ident).+ $(, $limit:expr)*), $about:literal;
    )*) => {
        &[$(Row {
            key: $key,
            alias: None,
            field: Field::$kind(|settings| &mut settings.$($field).+ $(, $limit)*),
            change: Change::$change,
            about: $about,
        }$(.alias($alias))?),*]
    };
}

/// All options, by section.
pub(crate) const OPTIONS: &[Row] = options! {
    Restart "data" => Path(data),
        "Data directory, created if missing";
    Restart "listen" => Host(listen),
        "Host for all listeners that have no address of their own, such as `0.0.0.0` for \
         IPv4 or `::` for IPv6 and IPv4. The default also covers `::1`. A broker without users \
         can listen only on loopback";
    Reload "admin_hash_file" => MaybePath(admin_hash_file),
        "File with the output of `courant user hash`, which defines an administrator named \
         `admin`. The file may be missing if there are other users";
    Restart "drain" => Time(drain, Duration::ZERO, HOUR),
        "How long a shutdown waits for consumers to acknowledge their messages. A second \
         signal ends the wait";
    Reload "log.level" alias "log" => Level(log_level),
        "Minimum level of the lines that are logged to stderr";
    Restart "log.format" => Format(log_format),
        "Log format: `human` for plain text, or `json` for one JSON object per line";
    Reload "audit.file" => MaybePath(audit_file),
        "File that receives the audit log as JSON lines. SIGHUP reopens it. By default, the \
         entries go to the normal log";
    Restart "native.address" alias "native" => Address(native_address),
        "Address of the listener for the native protocol. A host name selects all of its \
         addresses, and port 0 selects a free port";
    Restart "native.connections_max" => Count(native.connections_max, 1, 1_000_000),
        "Maximum number of connections per listener. Further connections are rejected";
    Reload "native.connections_per_source_max" =>
        Count(native.per_source.connections_max, 1, 1_000_000),
        "Maximum number of connections from one IPv4 address or one IPv6 /64 network";
    Reload "native.unauthenticated_per_source_max" =>
        Count(native.per_source.unauthenticated_max, 1, 1_000_000),
        "Maximum number of connections from one such source that have not logged in yet";
    Restart "native.handshake_timeout" =>
        Time(native.handshake_within, MS.saturating_mul(10), HOUR),
        "How long a new connection may take to complete its handshake before it is closed";
    Restart "native.ping_interval" => Time(native.ping_every, MS.saturating_mul(10), HOUR),
        "Idle time after which the broker pings a connection. It closes the connection \
         after twice this time";
    Reload "native.auto_declare" => Switch(native_auto_declare),
        "Create a queue or topic when a client of the native protocol first uses it. The \
         user needs the configure permission";
    Reload "native.anonymous_user" => Name(anonymous.native.user),
        "User for clients without credentials";
    Reload "native.anonymous_networks" => List(anonymous.native.networks),
        "Networks whose clients may act as the anonymous user";
    Reload "native.tls_required" => Switch(native.tls_required),
        "Reject plaintext clients on all protocols. By default, a broker with a certificate \
         accepts both TLS and plaintext";
    Restart "amqp.address" alias "amqp" => MaybeAddress(amqp_address),
        "Address of the AMQP 0-9-1 listener, or `off` to disable it. If this is not set and \
         the default port is in use, the broker starts without AMQP";
    Reload "amqp.anonymous_user" => Name(anonymous.amqp.user),
        "User for clients without credentials";
    Reload "amqp.anonymous_networks" => List(anonymous.amqp.networks),
        "Networks whose clients may act as the anonymous user";
    Restart "amqp.identify_as_courant" => Switch(amqp_says_courant),
        "Identify the broker as Courant in the AMQP handshake. By default it reports \
         RabbitMQ 3.13, because some clients behave differently with an unknown server";
    Restart "mqtt.address" alias "mqtt" => MaybeAddress(mqtt_address),
        "Address of the listener for MQTT 3.1, 3.1.1 and 5, or `off` to disable it. If this \
         is not set and the default port is in use, the broker starts without MQTT";
    Restart "mqtt.tls_address" => MaybeAddress(mqtt_tls_address),
        "A second MQTT address that accepts only TLS. It replaces the automatic port 8883, \
         which has the same requirements as port 1883";
    Reload "mqtt.anonymous_user" => Name(anonymous.mqtt.user),
        "User for clients without credentials";
    Reload "mqtt.anonymous_networks" => List(anonymous.mqtt.networks),
        "Networks whose clients may act as the anonymous user";
    Restart "mqtt.session_expiry_max" =>
        Time(mqtt_session_expiry_max, Duration::ZERO, HOUR.saturating_mul(87_600)),
        "Maximum time for which a session is kept after its client disconnects, including \
         MQTT 3 sessions. `0ms` means no limit";
    Restart "mqtt.session_max_length" => Count(mqtt_session_max_length, 1, 1_000_000_000),
        "Maximum number of queued messages in a new persistent session. Above it, the \
         oldest are dropped";
    Restart "http.address" alias "http" => MaybeAddress(http_address),
        "Address of the listener for the HTTP API and the dashboard, or `off` to disable \
         it. If this is not set and the default port is in use, the broker starts without \
         HTTP";
    Reload "http.anonymous_user" => Name(anonymous.http.user),
        "User for clients without credentials";
    Reload "http.anonymous_networks" => List(anonymous.http.networks),
        "Networks whose clients may act as the anonymous user";
    Restart "http.hosts" => List(http_hosts),
        "Host names that HTTP clients may use, in addition to IP addresses and localhost. \
         `*` allows any name, and so does an empty list if the broker has users";
    Restart "http.origins" => List(http_origins),
        "Origins, such as `https://example.com`, whose web pages may call the API (CORS). \
         `*` allows any origin";
    Restart "http.base_path" => Url(http_proxy.base_path),
        "Path prefix such as `/mq` under which a reverse proxy forwards requests";
    Restart "http.idle_timeout" => Time(http_proxy.idle_timeout, MS.saturating_mul(100), HOUR),
        "Time after which an idle HTTP connection is closed. Keep it above the idle timeout \
         of your load balancer";
    Restart "http.streams_max" => Count(http_proxy.streams_max, 1, 8_000),
        "Maximum concurrent requests or gRPC calls on one HTTP/2 connection";
    Restart "http.requests_per_second" => Count(http_requests_per_second, 0, 1_000_000),
        "Maximum HTTP requests per second from one address, not counting health checks. 0 \
         means no limit";
    Restart "udp.address" => MaybeSocket(udp.address),
        "Address of the listener for publishing over UDP, which is off by default";
    Restart "udp.user" => Name(udp.user),
        "User whose permissions apply to datagrams. Required if the broker has users";
    Restart "udp.namespace" => Name(udp.namespace),
        "Namespace in which datagrams are published";
    Restart "udp.from" => List(udp.from),
        "Addresses and networks from which datagrams are accepted. Source addresses can \
         be forged, so use a firewall too";
    Restart "udp.rate" => Count(udp.rate, 0, 100_000_000),
        "Maximum number of datagrams per second from all sources, or 0 for no limit";
    Reload "push.allow" => List(push.allow),
        "Targets that push subscriptions may connect to: host patterns and networks with \
         ports, or `public`. By default, none is allowed";
    Restart "push.ca_file" => MaybePath(push.ca_file),
        "PEM file with CAs that are trusted for HTTPS webhooks, in addition to the \
         system's";
    Reload "tls.certificate" => MaybePath(tls_certificate),
        "PEM file with the broker's certificate, followed by its chain";
    Reload "tls.key" => MaybePath(tls_key),
        "PEM file with the private key of the certificate";
    Reload "tls.client_ca_file" => MaybePath(tls_client_authorities),
        "PEM file with the CAs that sign client certificates. If it is set, a client can \
         log in without a password as the user in its certificate's common name";
    Reload "tls.client_certificate_required" => Switch(tls_client_certificate_required),
        "Reject TLS clients that have no client certificate. To reject plaintext clients \
         too, set `native.tls_required`";
    Restart "storage.url" => Url(storage_url),
        "URL of a database that stores the write-ahead log instead of the data directory: \
         `sqlite:FILE`, `postgres://…`, `mysql://…` or `libsql://…`. Its credentials are \
         never printed";
    Restart "storage.migrate" => Switch(storage_migrate),
        "Create and upgrade the tables in that database. If this is false, they must \
         exist, and `courant sql schema` prints them";
    Restart "storage.standby" => Switch(storage_standby),
        "Wait until the broker that owns the database has stopped, and then take over";
    Restart "storage.outage_max" => Time(storage_outage_max, SECOND, DAY),
        "How long the broker retries an unreachable database before it exits";
    Restart "storage.segment_bytes" => Bytes(broker.segment_bytes, 64 * KIB, 1 << 30),
        "Size of a segment of the write-ahead log (WAL). Disk space is reclaimed one \
         segment at a time";
    Restart "memory.cache_bytes" => Bytes(broker.cache_bytes_max, 0, TIB),
        "Memory for caching the most recent part of the WAL. Older messages are read from \
         disk";
    Restart "memory.in_flight_bytes" => Bytes(broker.in_flight_bytes_max, MIB, 256 * MIB),
        "Maximum size of the data that is waiting to be written to disk. Above it, the \
         broker applies backpressure to publishers. In a cluster, each shard uses at most 0.5% of \
         the node's memory for this, and at least 1 MiB";
    Restart "memory.send_buffers_bytes" => Bytes(broker.outboxes_bytes_max, MIB, TIB),
        "Total size of the data that is waiting to be sent to clients. Above it, each \
         client is limited to a small share";
    Restart "memory.transient_bytes" => Bytes(broker.transient_bytes_max, MIB, TIB),
        "Maximum total size of the messages in all transient queues. Further messages are \
         rejected";
    Restart "memory.queue_index_bytes" => Bytes(broker.chunk_bytes_max, MIB, TIB),
        "Memory for the indexes of long queues. The parts that do not fit stay on disk";
    Reload "limits.sessions_per_namespace_max" =>
        Count(broker.limits.sessions_per_namespace_max, 0, 1_000_000),
        "Maximum number of sessions in one namespace. Further sessions are rejected";
    Reload "limits.sessions_per_user_max" =>
        Count(broker.limits.sessions_per_user_max, 1, 1_000_000),
        "Maximum number of sessions per user, across all namespaces";
    Reload "limits.queues_per_namespace_max" =>
        Count(broker.limits.queues_per_namespace_max, 1, 1_000_000),
        "Maximum number of queues in one namespace. Lowering it does not delete queues";
    Reload "limits.exchanges_per_namespace_max" =>
        Count(broker.limits.exchanges_per_namespace_max, 0, 1_000_000),
        "Maximum number of exchanges and topics in one namespace";
    Reload "limits.bindings_per_namespace_max" =>
        Count(broker.limits.bindings_per_namespace_max, 0, 1_000_000_000),
        "Maximum number of bindings in one namespace";
    Reload "limits.memory_per_connection_max_bytes" =>
        Bytes(broker.limits.memory_per_connection_max_bytes, 4 * MIB, TIB),
        "Maximum memory for one connection. A connection that exceeds it is closed";
    Reload "limits.memory_per_namespace_max_bytes" =>
        Bytes(broker.limits.memory_per_namespace_max_bytes, MIB, TIB),
        "Maximum memory for one namespace. Above it, the namespace's transient queues \
         reject messages";
    Reload "limits.memory_max_bytes" => Share(limits_memory_max_bytes, MIB, TIB),
        "Memory use above which the broker blocks publishers. Consumers are not affected";
    Reload "limits.disk_free_min_bytes" => Bytes(broker.limits.disk_free_min_bytes, 0, 1024 * TIB),
        "Free disk space below which durable messages are rejected";
    Reload "limits.slow_subscriber_timeout" => Time(limits_live_wait, Duration::ZERO, HOUR),
        "How long publishers wait for a slow live subscriber before its messages are \
         dropped. One that has been fast gets up to ten times as long. With `0ms`, they never wait";
    Reload "proxy.trusted" => List(proxy_trusted),
        "Addresses or networks of load balancers that may send a PROXY header or \
         `X-Forwarded-*` headers";
    Restart "cluster.peers" => List(cluster_peers),
        "Cluster addresses of all nodes, including this one. A cluster has at most 9 nodes. \
         Without this option, the broker is standalone";
    Restart "cluster.address" => Peer(cluster_address),
        "Address at which the other nodes reach this one, as it appears in `cluster.peers`. \
         The default port is 7533";
    Restart "cluster.listen" => MaybeSocket(cluster_listen),
        "Address of the listener for the other nodes. By default, it uses the port of \
         `cluster.address` on all interfaces, or only on loopback if that address is \
         loopback";
    Restart "cluster.secret_file" => MaybePath(cluster_secret_file),
        "File with the output of `courant cluster secret`, which all nodes share. The node \
         also accepts a secret on the second line, for rotation";
    Restart "cluster.shards" => Count(cluster_shards, 1, courant::cluster::SHARDS_MAX as u64),
        "Number of shards of a new cluster, which must be the same on all nodes. A running \
         cluster gets more with `courant cluster shards`";
    Restart "cluster.replicas" => Count(cluster_replicas, 3, 5),
        "Number of nodes that store each shard: 3 or 5, and not 4. Shard 0 is on every \
         node, so this has no effect with one shard. It cannot change once the cluster has \
         several shards";
    Reload "cluster.split_commits" => Switch(cluster_split_commits),
        "Commit a transaction that spans shards in parts, as for AMQP, instead of rejecting it. \
         Its acks come last, so a failure can repeat its messages, but cannot lose them";
    Restart "cluster.election_timeout" =>
        Time(failover.election_timeout, Duration::from_millis(500), Duration::from_mins(1)),
        "Time for one round of an election. A failover takes about 2.5 times as long, a disk \
         counts as stalled after 3 times, and a silent node as lost after 8 times as long. Use \
         the same value on all nodes";
    Restart "cluster.keep_connections" => Switch(failover.keep_connections),
        "Keep this node's connections open through a leader change. If it is off, the \
         node forwards them to the leader";
    Restart "cluster.transient_queues" => TransientQueues(failover.transient_queues),
        "Where this node's clients keep transient queues: `replicated` survives a leader \
         change, and `memory` is faster but closes the connections that use them";
    Restart "otel.endpoint" => Url(otel_endpoint),
        "URL of the OpenTelemetry collector that receives traces and metrics by OTLP over \
         HTTP, such as `http://localhost:4318`";
    Restart "otel.headers" => Secrets(otel_headers),
        "Headers to send to the collector, each as `NAME=VALUE`. Values are percent-decoded \
         and never printed";
    Restart "otel.attributes" => List(otel_attributes),
        "Resource attributes, each as `NAME=VALUE`, such as `service.name=shop`. Values are \
         percent-decoded";
    Restart "otel.traces" => Switch(otel.has_traces),
        "Export spans for messages that have a sampled `traceparent` header";
    Restart "otel.metrics_interval" => Time(otel.metrics_every, Duration::ZERO, HOUR),
        "Interval between metric exports. `0ms` disables them";
};
