//! The options of `mosquitto.conf`: those that are taken, and why the others are not.

pub(super) const BRIDGE: &str = "this broker connects to no others";
const CLIENTS: &str = "the client says it";
const DATABASE: &str = "what was confirmed is on disk, in the folder `data`";
const LOG: &str = "the log goes to stderr: see [log]";
pub(super) const PLUGIN: &str = "there are no plug-ins";
const PSK: &str = "TLS needs certificates";
const QUEUES: &str = "each client has a queue with limits: courant set queue:mqtt/ID max_length=N";
const SERVICE: &str = "whoever starts the broker sees to it";
const TLS: &str = "TLS 1.2 and 1.3 are spoken, with the ciphers that are safe today";
const USUAL: &str = "it is always so";

/// Options without a counterpart, and why.
pub(super) const LEFT: &[(&str, &str)] = &[
    ("allow_duplicate_messages", "a client gets one copy"),
    ("allow_zero_length_clientid", USUAL),
    ("auto_id_prefix", "the broker chooses"),
    ("autosave_interval", DATABASE),
    ("autosave_on_changes", DATABASE),
    ("bind_interface", "name an address: mqtt.address"),
    ("capath", "tls.client_authorities is one file: put them together"),
    ("check_retain_source", "who could retain a message when it came is believed"),
    ("ciphers", TLS),
    ("ciphers_tls1.3", TLS),
    ("clientid_prefixes", "`%c` in a role says what a client may do"),
    ("connection_messages", LOG),
    ("crlfile", "take the user out of the list instead"),
    ("dhparamfile", TLS),
    ("http_dir", "the HTTP door serves no files"),
    ("log_dest", LOG),
    ("log_facility", LOG),
    ("log_timestamp", LOG),
    ("log_timestamp_format", LOG),
    ("log_type", LOG),
    ("max_inflight_bytes", CLIENTS),
    ("max_inflight_messages", CLIENTS),
    ("max_keepalive", CLIENTS),
    ("max_packet_size", "a packet has at most 16 MiB"),
    ("max_qos", "all three qualities are there"),
    ("max_queued_bytes", QUEUES),
    ("max_queued_messages", QUEUES),
    ("max_topic_alias", "a client may have 64"),
    ("maximum_qos", "all three qualities are there"),
    ("memory_limit", "see limits.memory_max_bytes"),
    ("message_size_limit", "a packet has at most 16 MiB"),
    ("mount_point", "a role can say which topics somebody has: home.%u.#"),
    ("persistence_file", DATABASE),
    ("persistence_location", DATABASE),
    ("persistent_client_expiration", "the client says it, in version 5"),
    ("pid_file", SERVICE),
    ("plugin", PLUGIN),
    ("auth_plugin", PLUGIN),
    ("auth_plugin_deny_special_chars", PLUGIN),
    ("global_plugin", PLUGIN),
    ("plugin_load", PLUGIN),
    ("plugin_use", PLUGIN),
    ("psk_file", PSK),
    ("psk_hint", PSK),
    ("queue_qos0_messages", "messages of quality 0 are for those who are there"),
    ("retain_available", USUAL),
    ("retain_expiry_interval", "the message says it"),
    ("set_tcp_nodelay", USUAL),
    ("socket_domain", "name an address: mqtt.address"),
    ("sys_interval", "`$SYS` is published every ten seconds"),
    ("tls_engine", "the key is a file: tls.key"),
    ("tls_engine_kpass_sha1", "the key is a file: tls.key"),
    ("tls_keyform", "the key is a file: tls.key"),
    ("tls_version", TLS),
    ("upgrade_outgoing_qos", "a message comes with the lower quality of the two sides"),
    ("use_subject_as_username", "the common name of a certificate is the user"),
    ("use_username_as_clientid", "`%u` in a role says what a user may do"),
    ("user", SERVICE),
    ("websockets_headers_size", USUAL),
    ("websockets_log_level", LOG),
    ("websockets_origin", "see http.origins"),
];

/// Options of a bridge to another broker, beside those that begin with `bridge_`, `local_`,
/// `remote_` and `notification`.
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

/// Options that are taken, or looked at.
pub(super) const TAKEN: &[&str] = &[
    "acl_file",
    "allow_anonymous",
    "bind_address",
    "cafile",
    "certfile",
    "include_dir",
    "keyfile",
    "listener",
    "max_connections",
    "password_file",
    "per_listener_settings",
    "persistence",
    "port",
    "protocol",
    "require_certificate",
    "use_identity_as_username",
];
