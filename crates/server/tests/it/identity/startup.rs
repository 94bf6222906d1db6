//! A start counts the stored users, and an empty variable does not weaken a new broker.

use courant_e2e::broker::site::PASSWORD;
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;
use courant_e2e::cluster::{Cluster, WITHIN};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::server::{Launch, Server};
use courant_wire::mqtt::Version;
use rustix::process::Signal;

use super::{ROOT, add_token, add_user, configuration, done, site, write};

const SENSORS: &str =
    "[mqtt]\nanonymous_user = \"sensors\"\nanonymous_networks = [\"127.0.0.0/8\"]\n";
const HELLO: Hello<'_> = Hello { id: "sensor", is_clean: true, expiry_s: 0, will: None };

/// Returns a launch on the data directory of a stopped broker, with another configuration.
fn relaunch(broker: &Broker, text: &str) -> Launch {
    write(broker, "other.toml", text);
    let file = broker.folder().join("other.toml");
    Launch::new(&broker.data()).unwrap().mqtt().arguments(&["--config", file.to_str().unwrap()])
}

#[track_caller]
fn assert_stops(launch: &Launch, cause: &str) {
    let error = format!("{:#}", launch.start().unwrap_err());
    assert!(error.contains(cause), "{error}");
}

fn reload(server: &Server, outcome: &str) {
    server.signal(Signal::HUP).unwrap();
    until(outcome, || server.stderr().contains(outcome));
}

#[test]
fn the_anonymous_user_can_be_stored() {
    let mut site = site("");
    done(&site, "courant role set s --publish a; courant user set sensors --role s");
    site.terminate(WITHIN);
    let launch = relaunch(&site, SENSORS);
    let with_admin = launch.clone().with("COURANT_ADMIN_USER", &ROOT);
    for launch in [with_admin.with("COURANT_ADMIN_PASSWORD", &PASSWORD), launch] {
        let server = launch.start().unwrap();
        reload(&server, "configuration: reloaded");
        let (mut mqtt, _) =
            Mqtt::open(server.mqtt_address().unwrap(), Version::V5, &HELLO).unwrap();
        let accepts = |topic| mqtt.publish_acked((topic, "x"), false, &[]).unwrap() < 0x80;
        assert_eq!(["a", "b"].map(accepts), [true, false]);
    }
}

#[test]
fn a_stored_administrator_permits_a_public_listener() {
    let mut site = site("");
    done(&site, "courant user set ann --role admin");
    let (mut at, ann) = (site.addresses(), add_token(site.addresses(), "ann", "main"));
    site.terminate(WITHIN);
    // The container image names a hash file, which need not exist.
    for text in ["", "admin_hash_file = 'missing'"] {
        let server = relaunch(&site, text).native("0.0.0.0:0").start().unwrap();
        at.native.set_port(server.address().unwrap().port());
        assert_eq!(ann.outcome(at), "ok");
        assert!(Client::connect(at.native).is_err());
    }
    write(&site, "check.toml", "data = 'data'\nlisten = '0.0.0.0'");
    done(&site, "courant config check check.toml");
}

#[test]
fn a_store_without_users_permits_neither() {
    let mut broker = Broker::start();
    broker.terminate(WITHIN);
    assert_stops(&relaunch(&broker, "").native("0.0.0.0:0"), "can use only loopback");
    assert_stops(&relaunch(&broker, SENSORS), "must name a user");
    assert_stops(&relaunch(&broker, "admin_hash_file = 'missing'"), "there are no users");
    let server = relaunch(&broker, "").start().unwrap();
    write(&broker, "other.toml", SENSORS);
    reload(&server, "must name a user");
}

#[test]
fn a_cluster_counts_its_stored_users() {
    let mut cluster = Cluster::with_users(3, &configuration(""));
    let sensors = add_user(cluster[0].addresses, "sensors", "admin");
    for node in &mut cluster.nodes {
        node.kill();
        (node.configuration, node.user) = (SENSORS.to_owned(), Some("sensors".to_owned()));
    }
    cluster.start_all();
    for node in &cluster.nodes {
        until("the user logs in", || sensors.outcome(node.addresses) == "ok");
        until("it is anonymous", || Mqtt::open(node.addresses.mqtt, Version::V5, &HELLO).is_ok());
        assert!(Client::connect(node.addresses.native).is_err());
    }
}

#[test]
fn a_node_that_needs_users_stops_if_its_cluster_has_none() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let node = &mut cluster.nodes[follower];
    node.kill();
    node.configuration = SENSORS.to_owned();
    node.spawn().unwrap();
    assert_eq!(node.wait_exit().unwrap().code(), Some(1));
    assert!(node.log().contains("must name a user"), "{}", node.log_tail());
}

#[test]
fn an_empty_variable_stops_only_a_new_broker() {
    let (mut broker, cause) = (Broker::start(), "storage.url: the variable SHOP_DB is empty");
    broker.terminate(WITHIN);
    std::fs::remove_dir_all(broker.data()).unwrap();
    let launch = |url: &str| {
        relaunch(&broker, &format!("[storage]\nurl = \"{url}\"\n")).with("SHOP_DB", &"")
    };
    assert_stops(&launch("${SHOP_DB}"), cause);
    assert!(!broker.data().exists());
    let log = launch("${SHOP_DB:-}").with("COURANT_AUDIT_FILE", &"").start().unwrap().stop();
    let log = log.unwrap().stderr;
    assert!(!log.contains("SHOP_DB") && log.contains("COURANT_AUDIT_FILE is empty"), "{log}");
    let server = launch("${SHOP_DB}").start().unwrap();
    until("it warns", || server.stderr().contains(cause));
    reload(&server, "configuration: reloaded");
    write(&broker, "other.toml", "audit.file = '${SHOP_DB}'");
    reload(&server, "nothing was changed");
}

#[test]
fn an_empty_reference_is_an_error_where_it_weakens_the_broker() {
    let broker = Broker::start();
    write(&broker, "secret", "\n");
    for (text, is_valid) in [
        ("storage.url = '${file:secret}'", false),
        ("storage.url = 'sqlite:shop${E}.db'", false),
        ("data = './${E}/store'", false),
        ("cluster.peers = ['${E}']", false),
        ("tls = {certificate = '${E}', key = '${E}'}", false),
        ("tls.client_authorities = '${E}'", false),
        ("admin_hash_file = '${E}'", false),
        ("http.hosts = '${E}'", false),
        ("proxy.trusted = '${E}'", false),
        ("roles = [{name = 'r', consume = ['${E}#']}]", false),
        ("otel.endpoint = '${E}'", true),
        // The variable overrides this key.
        ("audit.file = '${E}'", true),
    ] {
        write(&broker, "a.toml", text);
        let ended = broker.shell("E= COURANT_AUDIT_FILE=audit courant config check a.toml");
        let outcome = (ended.status.success(), ended.stderr.contains("is empty"));
        assert_eq!(outcome, (is_valid, !is_valid), "{text}: {ended:?}");
    }
}

#[test]
fn an_empty_option_variable_is_ignored_with_a_warning() {
    let broker = Broker::launched(|launch| launch.with("COURANT_STORAGE_URL", &""));
    until("it warns", || broker.server().stderr().contains("COURANT_STORAGE_URL is empty"));
}

#[test]
fn a_reload_removes_the_last_configured_user_once_one_is_stored() {
    let mut site = site("");
    let mut at = site.addresses();
    site.terminate(WITHIN);
    let server = relaunch(&site, &super::root()).start().unwrap();
    at.native = server.address().unwrap();
    write(&site, "other.toml", "users = []");
    reload(&server, "no users are left");
    let login =
        format!("COURANT_ADDR={} COURANT_USER={ROOT} COURANT_PASSWORD={PASSWORD}", at.native);
    let mut command = std::process::Command::new("sh");
    let line =
        format!("echo {PASSWORD} | {login} \"$0\" user set ann --role admin --password-stdin");
    let stored = command.args(["-c", &line]).arg(courant_e2e::binary::path().unwrap()).output();
    assert!(stored.unwrap().status.success());
    reload(&server, "configuration: reloaded");
    assert_eq!(["ann", ROOT].map(|it| super::Login::of(it).outcome(at)), ["ok", "bad-credentials"]);
    assert!(Client::connect(at.native).is_err());
}
