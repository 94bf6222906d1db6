//! `courant import mosquitto` never grants more than the original configuration.

use std::process::Command;

use courant_e2e::binary;
use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{Site, all_on, user};
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use serde_json::{Value, json};

/// The user `ann`, as `mosquitto_passwd` 2.0 writes it.
const PASSWORDS: &str = "ann:$7$101$hltIIVvWZUogTWui$xlx1UvP1QbcV/RMeVHgcjlhqQAUw/N4s43Ks2NvJ2z+Qs4\
                         vHCeovL7QoHSW85kiMzt1/M3tEHMSlEhU94ZzzYQ==\n";
const TLS: &str = "certfile cert.pem\nkeyfile key.pem\n";
const MUTUAL: &str = "cafile ca.pem\nrequire_certificate true # devices\n\
                      use_identity_as_username true\n";

/// The result of an import.
struct Imported {
    directory: tempfile::TempDir,
    warnings: String,
    /// The lines of `config show --json`.
    shown: Vec<Value>,
}

fn run(directory: &tempfile::TempDir, arguments: &str) -> Ended {
    let mut command = Command::new(binary::path().unwrap());
    command.args(arguments.split(' ')).current_dir(directory);
    cli::start_command(command).and_then(Running::end).unwrap()
}

/// Imports `conf`, next to the file `passwd` and the given files.
fn import(conf: &str, files: &[(&str, &str)]) -> Imported {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [("mosquitto.conf", conf), ("passwd", PASSWORDS)].iter().chain(files) {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let ended = run(&directory, "import mosquitto mosquitto.conf");
    let warnings = ended.stderr.clone();
    std::fs::write(directory.path().join("courant.toml"), ended.success().unwrap()).unwrap();
    let shown = run(&directory, "config show --json --config courant.toml").success().unwrap();
    let shown = shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    Imported { directory, warnings, shown }
}

impl Imported {
    fn find(&self, key: &str, name: &str) -> &Value {
        self.shown.iter().find(|line| line[key] == name).unwrap_or(&Value::Null)
    }

    fn value(&self, key: &str) -> &str {
        self.find("key", key)["value"].as_str().unwrap()
    }

    /// Returns the patterns of one permission, from all roles of `ann`.
    fn granted(&self, permission: &str) -> Value {
        let roles = self.find("user", "ann")["roles"].as_array().expect("ann is imported");
        let roles = roles.iter().map(|role| self.find("role", role.as_str().unwrap()));
        roles.flat_map(|role| role[permission].as_array().unwrap().clone()).collect()
    }

    fn assert_warns(&self, part: &str) {
        assert!(self.warnings.contains(part), "{part}: {}", self.warnings);
    }

    fn start(&self) -> Broker {
        let file = self.directory.path().join("courant.toml");
        Broker::launched(|launch| launch.with("COURANT_CONFIG", &file.display()))
    }
}

#[test]
fn the_acl_file_of_a_plugin_is_read() {
    let conf = "listener 1883\npassword_file passwd\nglobal_plugin /lib/mosquitto_acl_file.so\n\
                plugin_opt_acl_file acl\n";
    let imported = import(conf, &[("acl", "user ann\ntopic read a/#\ntopic write b\n")]);
    assert_eq!(imported.granted("consume"), json!(["a.#"]));
    assert_eq!(imported.granted("publish"), json!(["$exchange:b"]));
    assert_eq!(imported.warnings, "");
}

#[test]
fn the_password_file_of_a_plugin_is_read() {
    let conf = "plugin_load users /lib/mosquitto_password_file.so\n\
                plugin_opt_password_file passwd\nlistener 1883\nplugin_use users\n";
    assert_eq!(import(conf, &[]).granted("publish"), json!(["$exchange:*.#"]));
}

#[test]
fn an_unknown_plugin_grants_nothing() {
    let plugin = "listener 1883\nplugin /lib/mosquitto_dynamic_security.so\n";
    let imported = import(&format!("{plugin}password_file passwd\n"), &[]);
    assert_eq!([imported.granted("publish"), imported.granted("consume")], [json!([]), json!([])]);
    imported.assert_warns("users have no roles");
}

#[test]
fn a_restricted_broker_without_users_does_not_become_open() {
    for restriction in ["plugin /lib/go-auth.so", "allow_anonymous true\nacl_file acl"] {
        let conf = format!("listener 1883\n{restriction}\n");
        let imported = import(&conf, &[("acl", "topic read news/#\n")]);
        imported.start().refused("ls queues", "303 ");
        imported.assert_warns("no user could be imported");
    }
}

#[test]
fn a_public_listener_keeps_its_tls_requirements() {
    for plain in ["listener 1883 127.0.0.1", "listener 1883"] {
        let conf = format!("password_file passwd\n{plain}\nlistener 8883\n{TLS}{MUTUAL}");
        let imported = import(&conf, &[]);
        assert_eq!(imported.value("mqtt.address"), "0.0.0.0:8883");
        assert_eq!(imported.value("native.tls_required"), "true");
        assert_eq!(imported.value("tls.client_certificate_required"), "true");
        assert!(imported.value("tls.key").starts_with('/'));
        imported.assert_warns(":1883: not imported");
    }
}

#[test]
fn a_websocket_listener_is_reported_and_never_weakened() {
    let conf = "password_file passwd\nlistener 1883\nlistener 9001\nprotocol websockets\n";
    let imported = import(conf, &[]);
    assert_eq!(imported.value("http.address"), "0.0.0.0:9001");
    imported.assert_warns("0.0.0.0:9001 also serves the whole HTTP API");
    assert_eq!(import(&format!("{conf}{TLS}"), &[]).value("http.address"), "127.0.0.1:9001");
}

#[test]
fn a_listener_with_an_unsupported_restriction_stays_local() {
    for option in ["psk_hint x", "crlfile x", "mount_point a/", "enable_proxy_protocol 2"] {
        let imported = import(&format!("password_file passwd\nlistener 1883\n{option}\n"), &[]);
        assert_eq!(imported.value("mqtt.address"), "127.0.0.1:1883", "{option}");
        imported.assert_warns("Courant cannot enforce mosquitto.conf 3");
    }
}

#[test]
fn the_acls_of_different_listeners_are_not_merged() {
    let conf = "per_listener_settings true\n\
                listener 1884 127.0.0.1\npassword_file passwd\nacl_file local\n\
                listener 1883\npassword_file passwd\nacl_file public\n";
    let files = [("local", "user ann\ntopic #\n"), ("public", "user ann\ntopic read a\n")];
    assert_eq!(import(conf, &files).granted("consume"), json!(["a"]));
}

#[test]
fn a_deny_line_is_reported() {
    let acl = "user ann\ntopic #\ntopic deny secret/#\n";
    let imported = import("password_file passwd\nacl_file acl\n", &[("acl", acl)]);
    assert_eq!(imported.granted("consume"), json!([]));
    imported.assert_warns("ann loses all of #, because a role cannot deny secret/#");
}

#[test]
fn patterns_match_no_more_than_their_topics() {
    let conf = "password_file passwd\nacl_file acl\nlistener 1883\nuse_username_as_clientid true\n";
    let acl = "user ann\ntopic read +/+\ntopic read mqtt.bob\ntopic write #\npattern read d/%c\n";
    let imported = import(conf, &[("acl", acl)]);
    assert_eq!(imported.granted("consume"), json!(["d.%u"]));
    assert_eq!(imported.granted("publish"), json!(["$exchange:*.#"]));
    imported.assert_warns("would match amq.topic");

    // A misspelled line could be the one that restricts the user.
    std::fs::write(imported.directory.path().join("acl"), "user ann\ntopic dney a\n").unwrap();
    let ended = run(&imported.directory, "import mosquitto mosquitto.conf");
    assert!(ended.code() == Some(1) && ended.stderr.contains("acl 2: expected"), "{ended:?}");
}

#[test]
fn the_options_of_version_2_1_are_recognized() {
    let conf = "global_max_clients 300\npassword_file passwd\nlistener 1883\nmax_connections 500\n\
                listener_allow_anonymous true\n";
    let imported = import(conf, &[]);
    assert_eq!(imported.value("native.connections_max"), "300");
    imported.assert_warns("every client must log in");
    assert!(!imported.warnings.contains("not a Mosquitto option"), "{}", imported.warnings);
}

/// The reference implementation made this hash of `pw`, with the parameters of Mosquitto 2.1.
#[test]
fn an_argon2id_hash_with_a_64_byte_salt_works() {
    let passwords = "ann:$argon2id$v=19$m=47104,t=1,p=1$AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8\
                     gISIjJCUmJygpKissLS4vMDEyMzQ1Njc4OTo7PD0+Pw$q9DXVOAfXczM9vj56YDIjk0zVdvdHEbTl\
                     BiNd7DcWEPoJhnNtQKnktU5hIo4qNN6mlxy3qmmfFcPVuLR8si/tQ\n";
    let broker = import("password_file argon\n", &[("argon", passwords)]).start();
    broker.done("ls queues --user ann --password pw");
    broker.refused("ls queues --user ann --password wrong", "301 ");
}

#[test]
fn the_hints_name_the_session_queue_and_the_trusted_proxies() {
    let imported = import("listener 1883\nenable_proxy_protocol 2\nmax_queued_messages 7\n", &[]);
    imported.assert_warns("proxy.trusted");
    let text = std::fs::read_to_string(imported.directory.path().join("courant.toml")).unwrap();
    let hint = text.lines().find_map(|line| line.split_once("limits: ")).unwrap().1;
    let site = Site::start(&user("operator", &all_on("'#', '$mqtt/session/*'")));
    let _session = site.mqtt("admin", "ID", 60);
    let login = "--user operator --password secret";
    site.shell(&format!("{} {login}", hint.replace("=N", "=7"))).success().unwrap();
}

#[test]
fn a_tls_listener_beside_a_plaintext_one_keeps_both_addresses() {
    for (plain, port) in [("0.0.0.0", 8883), ("127.0.0.1", 8883), ("10.0.0.1", 8884)] {
        let conf = format!("password_file passwd\nlistener {port}\n{TLS}listener 1883 {plain}\n");
        let imported = import(&conf, &[]);
        assert_eq!(imported.value("mqtt.address"), format!("{plain}:1883"));
        assert_eq!(imported.value("mqtt.tls_address"), format!("0.0.0.0:{port}"));
        assert_eq!((imported.value("native.tls_required"), &*imported.warnings), ("false", ""));
    }
}

#[test]
#[ignore = "needs openssl"]
fn the_tls_address_rejects_plaintext() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls-version-1.pem");
    // No other test uses this loopback address, so the port stays free.
    let address = std::net::TcpListener::bind("127.88.83.1:0").unwrap().local_addr().unwrap();
    let tls = format!("tls.certificate = '{file}'\ntls.key = '{file}'");
    let site = Site::start(&format!("{tls}\nmqtt.tls_address = '{address}'"));
    let _plaintext = site.mqtt("admin", "plain", 0);
    let hello = Hello { id: "c", is_clean: true, will: None, expiry_s: 0 };
    let login = Mqtt::raw(address, Version::V5).unwrap().log_in(&hello, "admin", "secret");
    assert!(!matches!(login, Ok((0, _))), "{login:?}");
    site.await_log(&["tls-required"]);
    site.shell(&format!("openssl s_client -connect {address} </dev/null")).success().unwrap();
}

#[test]
fn the_tls_address_is_not_skipped_if_the_default_port_is_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls-version-1.pem");
    std::fs::copy(fixture, directory.path().join("tls.pem")).unwrap();
    // No other test uses this loopback address.
    let _taken = std::net::TcpListener::bind("127.88.83.2:1883").unwrap();
    let configuration = "listen = '127.88.83.2'\nmqtt.tls_address = '127.88.83.2:0'\n\
                         tls.certificate = 'tls.pem'\ntls.key = 'tls.pem'\n";
    std::fs::write(directory.path().join("courant.toml"), configuration).unwrap();
    let ended = run(&directory, "serve --config courant.toml --data data --amqp off --http off");
    let error = format!("{:#}", ended.success().unwrap_err());
    assert!(error.contains("cannot listen on 127.88.83.2:1883: address in use"), "{error}");
}

#[test]
fn every_change_that_clients_notice_is_a_warning() {
    let conf = "password_file passwd\nlistener 1883\nuse_username_as_clientid true\n\
                persistence true\nqueue_qos0_messages true\nmessage_size_limit 100\nlog_type all\n\
                connection cloud\naddress example.com\ntopic # out\nremote_password 53cret\n";
    let imported = import(conf, &[]);
    for part in ["over cloud stops", "clientid", "persistence", "qos0", "message_size_limit"] {
        imported.assert_warns(part);
    }
    assert!(!imported.warnings.contains("53cret") && !imported.warnings.contains("log_type"));
}

#[test]
fn session_limits_and_the_permission_for_statistics_are_imported() {
    let conf = "password_file passwd\nacl_file acl\nmax_queued_messages 500000\n\
                persistent_client_expiration 2h\n";
    let imported = import(conf, &[("acl", "user ann\ntopic read $SYS/#\n")]);
    assert_eq!(imported.value("mqtt.session_max_length"), "500000");
    assert_eq!(imported.value("mqtt.session_expiry_max"), "2h");
    assert_eq!(imported.granted("consume"), json!(["mqtt/sys", "$SYS.#"]));
}
