//! Clients without credentials, on listeners that have an anonymous user.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::grpc::{Grpc, pb};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, authorization};
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use tokio_tungstenite::tungstenite::{self, Message};

const LISTENERS: [&str; 4] = ["native", "amqp", "mqtt", "http"];
const HELLO: Hello<'_> = Hello { id: "sensor", is_clean: true, expiry_s: 0, will: None };

fn configuration(listener: &str, networks: &str) -> String {
    format!(
        "[{listener}]\nanonymous_user = 'guest'\nanonymous_networks = [{networks}]\n\
         [[users]]\nname = 'guest'\nroles = ['guest']\n\
         [[roles]]\nname = 'guest'\npublish = ['open']\n"
    )
}

fn http_status(site: &Site, headers: &str) -> u16 {
    let mut http = Http::connect(site.addresses().http).unwrap();
    http.headers += headers;
    http.call("GET /v1/me", "").unwrap().status
}

/// Returns whether each listener admits a client without credentials.
fn admitted(site: &Site) -> [bool; 4] {
    let at = site.addresses();
    [
        Client::connect(at.native).is_ok(),
        Amqp::raw(at.amqp).unwrap().open_as("", "").is_ok(),
        Mqtt::open(at.mqtt, Version::V5, &HELLO).is_ok(),
        http_status(site, "") == 200,
    ]
}

#[test]
#[ignore = "needs curl"]
fn it_applies_to_one_listener_and_its_networks_and_never_after_a_wrong_password() {
    let site = Site::start("");
    assert_eq!(admitted(&site), [false; 4]);
    for listener in LISTENERS {
        site.reload(&configuration(listener, "'127.0.0.2'"));
        assert_eq!(admitted(&site), [false; 4], "{listener}");
        let local = configuration(listener, "'127.0.0.0/8'");
        site.reload(&format!("{local}[proxy]\ntrusted = '127.0.0.1'"));
        assert_eq!(admitted(&site), [false; 4], "a proxy on {listener}");
        site.reload(&local);
        assert_eq!(admitted(&site), LISTENERS.map(|it| it == listener));
        let at = site.addresses();
        assert!(at.text("guest").is_err() && at.amqp("guest").is_err());
        assert!(at.mqtt("guest", Version::V5, &HELLO).is_err());
        assert_eq!(http_status(&site, &authorization("guest", "wrong")), 401);
    }
    assert_eq!(http_status(&site, "X-Requested-With: dashboard\r\n"), 401);
    let address = site.addresses().http;
    let rebound = site.shell(&format!("curl -s -H 'Host: other.example' {address}/v1/me"));
    assert!(rebound.stdout.contains("host-not-allowed"), "{rebound:?}");
    let named =
        format!("curl -sf -u {ADMIN}:'{PASSWORD}' -H 'Host: other.example' {address}/v1/me");
    site.shell(&named).success().unwrap();
    let token = format!("curl -s -H 'Host: other.example' {address}/v1/me?access_token=wrong");
    assert!(site.shell(&token).stdout.contains("bad-credentials"));
}

#[test]
fn a_client_has_the_roles_of_the_user_until_its_network_is_removed() {
    let local = configuration("native", "'127.0.0.1'");
    let site = Site::start(&local);
    site.declare("DECLARE queue:open\nDECLARE queue:private");
    let mut client = Client::connect(site.address()).unwrap();
    client.publish("queue:private", b"denied").unwrap_err();
    site.reload(&format!("{local}[[roles]]\nname = 'unrelated'\n"));
    client.publish("queue:open", b"accepted").unwrap();
    site.reload(&configuration("native", ""));
    client.publish("queue:open", b"revoked").unwrap_err();
}

#[test]
fn it_needs_a_defined_user_and_valid_networks() {
    let site = Site::start("");
    for (text, error) in [
        (configuration("mqtt", "'office'"), "mqtt.anonymous_networks"),
        (configuration("http", "'10.0.0.0/33'"), "http.anonymous_networks"),
        ("[amqp]\nanonymous_user = 'nobody'".to_owned(), "must name a user"),
    ] {
        std::fs::write(site.folder().join("other.toml"), text).unwrap();
        let ended = site.shell("courant config check other.toml");
        assert!(ended.code() == Some(1) && ended.stderr.contains(error), "{ended:?}");
    }
}

#[test]
fn a_websocket_uses_the_http_keys_unless_its_request_has_credentials() {
    let site = Site::start(&configuration("mqtt", "'127.0.0.1'"));
    let is_admitted = |query: &str| {
        let url = format!("ws://{}/mqtt{query}", site.addresses().http);
        let (mut socket, _) = tungstenite::connect(url).unwrap();
        socket.send(Message::binary(HELLO.packet(Version::V5))).unwrap();
        // This byte is the reason code of CONNACK.
        socket.read().unwrap().into_data()[3] == 0
    };
    assert!(!is_admitted(""));
    site.reload(&configuration("http", "'127.0.0.1'"));
    assert!(is_admitted(""));
    assert!(!is_admitted("?access_token=revoked"));
}

#[test]
fn it_applies_to_grpc_and_at_every_node_of_a_cluster() {
    let cluster = Cluster::with_users(3, &configuration("http", "'127.0.0.0/8'"));
    cluster[0].call("PUT /v1/queues/open", "{}").unwrap().is(204);
    for index in 0..3 {
        let address = cluster[index].addresses.http;
        let mut http = Http::connect(address).unwrap();
        http.call("POST /v1/queues/open/messages", "a").unwrap().is(200);
        let batch = pb::PublishRequest {
            to: "queue:open".to_owned(),
            messages: vec![pb::NewMessage::default()],
            ..Default::default()
        };
        let publish = |client: Grpc| client.call::<pb::PublishResponse>("Publish", &batch).is_ok();
        assert!(publish(Grpc::connect(address)) && !publish(Grpc::connect(address).login("guest")));
        let method = "Publish?access_token=wrong";
        Grpc::connect(address).call::<pb::PublishResponse>(method, &batch).unwrap_err();
    }
}
