//! The options of `mosquitto.conf`, and why some of them are not imported.

pub(super) const BRIDGE: &str = "bridges are not supported";
const CLIENTS: &str = "each client chooses this value";
const CLIENT_IDS: &str = "the broker chooses the IDs that it assigns";
const FIXED: &str = "this is not configurable";
const KEY: &str = "the key must be the PEM file tls.key";
const LOG: &str = "the log goes to stderr; see [log]";
pub(super) const PLUGIN: &str = "plugins are not supported";
const PSK: &str = "pre-shared keys are not supported";
const QOS: &str = "all QoS levels are always available";
pub(super) const QUEUES: &str =
    "each client has a queue with limits: courant set 'queue:$mqtt/session/ID' max_length=N";
const SERVICE: &str = "set this in the service manager";
const SIZE: &str = "the limit is always 16 MiB";
const STORAGE: &str = "sessions and retained messages are always stored in the data directory";
const TLS: &str = "the broker always offers TLS 1.2 and 1.3 with current cipher suites";

/// The reasons of the options that clients do not notice. All others cause a warning.
pub(super) const HARMLESS: [&str; 4] = [FIXED, LOG, SERVICE, STORAGE];

/// The options that are ignored, each with the reason.
pub(super) const UNSUPPORTED: &[(&str, &str)] = &[
    ("accept_protocol_versions", "all MQTT versions are accepted"),
    ("allow_duplicate_messages", "a client receives one copy, however many of its filters match"),
    ("allow_zero_length_clientid", "an empty client ID is always accepted"),
    ("auth_plugin_deny_special_chars", PLUGIN),
    ("auto_id_prefix", CLIENT_IDS),
    ("autosave_interval", STORAGE),
    ("autosave_on_changes", STORAGE),
    ("capath", "put all CAs into one file, and set tls.client_ca_file to it"),
    ("check_retain_source", "permissions are checked only when a message is published"),
    ("ciphers", TLS),
    ("ciphers_tls1.3", TLS),
    ("connection_messages", LOG),
    ("dhparamfile", TLS),
    ("disable_client_cert_date_checks", "the dates of certificates are always checked"),
    ("enable_control_api", "use the HTTP API instead"),
    ("http_dir", "the HTTP listener does not serve files"),
    ("listener_auto_id_prefix", CLIENT_IDS),
    ("log_dest", LOG),
    ("log_facility", LOG),
    ("log_timestamp", LOG),
    ("log_timestamp_format", LOG),
    ("log_type", LOG),
    ("max_inflight_bytes", CLIENTS),
    ("max_inflight_messages", "MQTT 5 clients choose this value, and it is 20 for others"),
    ("max_keepalive", CLIENTS),
    ("max_packet_size", SIZE),
    ("max_qos", QOS),
    ("max_queued_bytes", QUEUES),
    ("max_queued_messages", QUEUES),
    ("max_topic_alias", "a client can use 64 aliases"),
    ("max_topic_alias_broker", FIXED),
    ("maximum_qos", QOS),
    ("memory_limit", "see limits.memory_max_bytes"),
    ("message_size_limit", SIZE),
    ("packet_buffer_size", FIXED),
    ("persistence", STORAGE),
    ("persistence_file", STORAGE),
    ("persistence_location", STORAGE),
    ("persistent_client_expiration", "this is not a valid duration; set mqtt.session_expiry_max"),
    ("pid_file", SERVICE),
    ("psk_file", PSK),
    ("queue_qos0_messages", "QoS 0 messages are not queued for offline clients"),
    ("retain_available", "retained messages are always available"),
    ("retain_expiry_interval", "each message sets its own expiry"),
    ("retained_persistence", STORAGE),
    ("retry_interval", FIXED),
    ("set_tcp_nodelay", FIXED),
    ("socket_domain", "set mqtt.address instead"),
    ("sys_interval", "$SYS is published every ten seconds"),
    ("tls_engine", KEY),
    ("tls_engine_kpass_sha1", KEY),
    ("tls_keyform", KEY),
    ("tls_version", TLS),
    ("upgrade_outgoing_qos", "messages are delivered with the lower QoS"),
    ("user", SERVICE),
    ("websockets_headers_size", FIXED),
    ("websockets_log_level", LOG),
    ("websockets_origin", "see http.origins"),
];

/// The options that restrict a listener in a way that cannot be imported.
pub(super) const RESTRICTIONS: &[&str] = &[
    "bind_interface",
    "crlfile",
    "enable_proxy_protocol",
    "mount_point",
    "proxy_protocol_v2_require_tls",
    "psk_hint",
    "use_subject_as_username",
];

/// The options of a bridge, except for those that start with `bridge_`, `local_`, `remote_` or
/// `notification`.
pub(super) const BRIDGES: &[&str] = &[
    "address",
    "addresses",
    "cleansession",
    "clientid",
    "connection",
    "idle_timeout",
    "keepalive_interval",
    "password",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
    "username",
];

/// The options that are imported, for suggestions after a typo.
pub(super) const IMPORTED: &[&str] = &[
    "acl_file",
    "allow_anonymous",
    "auth_plugin",
    "bind_address",
    "cafile",
    "certfile",
    "clientid_prefixes",
    "global_max_clients",
    "global_max_connections",
    "global_plugin",
    "include_dir",
    "keyfile",
    "listener",
    "listener_allow_anonymous",
    "max_connections",
    "password_file",
    "per_listener_settings",
    "plugin",
    "plugin_load",
    "plugin_use",
    "port",
    "protocol",
    "require_certificate",
    "use_identity_as_username",
    "use_username_as_clientid",
];
