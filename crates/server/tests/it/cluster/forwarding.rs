//! Clients of every protocol use a follower as if it were the leader.

use std::net::Ipv4Addr;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD, all_on, authorization, user};
use courant_e2e::broker::{bodies, until};
use courant_e2e::cli;
use courant_e2e::client::Client;
use courant_e2e::cluster::{Cluster, WITHIN};
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::Version;
use futures_util::{SinkExt as _, StreamExt as _};
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

const HELLO: Hello<'static> = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };

#[test]
fn every_protocol_publishes_and_consumes_through_a_follower() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let node = cluster[follower].addresses;
    let mut text = cluster.client(follower);
    text.lines("DECLARE topic:news\nDECLARE queue:q\nBIND exchange:news queue:q").unwrap();
    let (mut mqtt, _) = Mqtt::open(node.mqtt, Version::V5, &HELLO).unwrap();
    let (mut subscriber, _) = Mqtt::open(node.mqtt, Version::V5, &HELLO).unwrap();
    subscriber.subscribe("news", 0).unwrap();
    let mut events = Http::connect(node.http).unwrap();
    assert_eq!(events.call("GET /v1/topics/news/events", "").unwrap().status, 200);

    assert_eq!(mqtt.publish_acked(("news", "mqtt"), false, &[]).unwrap(), 0);
    assert_eq!(subscriber.message().unwrap().payload, "mqtt");
    assert_eq!(events.event().unwrap().1, "mqtt");
    text.publish("queue:q", b"text").unwrap();
    cluster.done(follower, "pub queue:q binary");
    cluster[follower].call("POST /v1/queues/q/messages", "http").unwrap().is(200);
    let mut amqp = Amqp::open(node.amqp).unwrap();
    amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    amqp.publish(("", "q"), Basic::default(), b"amqp").unwrap();
    amqp.expect(id::ACK).unwrap();
    let request = json!({"type": "publish", "message": {"to": "queue:q", "payload": "websocket"}});
    assert_eq!(over_websocket(&format!("ws://{}/v1/ws", node.http), &request)["type"], "published");

    assert_eq!(amqp.get("q").unwrap().unwrap().body(), "mqtt");
    let rest = cluster.client(leader).drain("q").unwrap();
    assert_eq!(bodies(&rest), ["text", "binary", "http", "amqp", "websocket"]);

    // This is larger than a gRPC message may be.
    let large = vec![b'x'; 5 << 20];
    text.publish("queue:q", &large).unwrap();
    assert!(text.drain("q").unwrap().remove(0).body == large);
}

fn over_websocket(url: &str, request: &Value) -> Value {
    let exchange = async {
        let (mut socket, _) = tokio_tungstenite::connect_async(url).await.unwrap();
        socket.send(Message::text(request.to_string())).await.unwrap();
        loop {
            if let Message::Text(text) = socket.next().await.unwrap().unwrap() {
                return serde_json::from_str::<Value>(&text).unwrap();
            }
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(WITHIN, exchange).await.unwrap() })
}

/// Returns a self-signed certificate for `localhost`, followed by its key.
fn certificate(common_name: &str) -> String {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let key = KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

/// Waits until a node lists a session with all of these fields.
fn await_session(cluster: &Cluster, node: usize, fields: &[(&str, &str)]) {
    let mut client = cluster.client(node);
    until(&format!("a session has {fields:?}"), || {
        client.line("LIST sessions").unwrap();
        let sessions = client.told();
        sessions.iter().any(|it| fields.iter().all(|(key, value)| it.field(key) == Some(*value)))
    });
}

#[test]
#[ignore = "needs curl and openssl"]
fn the_leader_sees_the_address_and_certificate_of_a_forwarded_client() {
    let files = tempfile::tempdir().unwrap();
    std::fs::write(files.path().join("server.pem"), certificate("localhost")).unwrap();
    std::fs::write(files.path().join("ann.pem"), certificate("ann")).unwrap();
    let configuration = format!(
        "[proxy]\ntrusted = ['127.0.0.1']\n[tls]\ncertificate = '{0}/server.pem'\n\
         key = '{0}/server.pem'\nclient_ca_file = '{0}/ann.pem'\n{1}",
        files.path().display(),
        user("ann", &all_on("'#'"))
    );
    let mut cluster = Cluster::with_users(3, &configuration);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let node = cluster[follower].addresses;

    let mut text = Client::raw_from(Ipv4Addr::new(127, 0, 0, 9), node.native).unwrap();
    text.line(&format!(r#"CONNECT {{"user":"{ADMIN}","password":"{PASSWORD}"}}"#)).unwrap();
    await_session(&cluster, leader, &[("door", "text"), ("source", "127.0.0.9")]);

    let header = b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 5672\r\n";
    let mut amqp = Amqp::raw(node.amqp).unwrap();
    amqp.send(header).unwrap();
    let _amqp = amqp.open_as(ADMIN, PASSWORD).unwrap();
    await_session(&cluster, leader, &[("door", "amqp"), ("source", "192.0.2.7")]);
    let mut mqtt = Mqtt::raw(node.mqtt, Version::V5).unwrap();
    mqtt.send(header).unwrap();
    assert_eq!(mqtt.log_in(&HELLO, ADMIN, PASSWORD).unwrap().0, 0);
    await_session(&cluster, leader, &[("door", "mqtt"), ("source", "192.0.2.7")]);
    let mut http = Http::connect(node.http).unwrap();
    http.send(header).unwrap();
    http.headers += &authorization("stranger", PASSWORD);
    http.call("GET /v1/me", "").unwrap().is(401);
    until("the leader logs the address", || {
        cluster[leader].log().lines().any(|it| it.contains("stranger") && it.contains("192.0.2.7"))
    });

    let shell = |line: &str| cli::shell(node.native, line, files.path()).unwrap().end().unwrap();
    let curl = format!("curl -sS --cacert server.pem https://localhost:{}/v1/me", node.http.port());
    let me = shell(&format!("{curl} --user ann:{PASSWORD}")).success().unwrap();
    assert!(me.contains(r#""ann""#), "{me}");
    let anonymous = shell(&curl).success().unwrap();
    assert!(anonymous.contains(r#""status":401"#), "{anonymous}");
    let openssl = format!("openssl s_client -quiet -cert ann.pem -connect {}", node.native);
    let listed = shell(&format!(r"printf 'CONNECT\nLIST sessions\nQUIT\n' | {openssl}"));
    assert!(listed.stdout.contains(" user:ann "), "{listed:?}");
}

#[test]
fn a_follower_that_requires_tls_forwards_no_plaintext() {
    let mut cluster = Cluster::start(3);
    let (follower, pem) = (cluster.follower(), cluster.directory().join("server.pem"));
    std::fs::write(&pem, certificate("localhost")).unwrap();
    cluster[follower].stop().unwrap();
    cluster[follower].configuration = format!(
        "[native]\ntls_required = true\n[tls]\ncertificate = '{0}'\nkey = '{0}'\n",
        pem.display()
    );
    cluster[follower].start().unwrap();
    cluster[follower].wait_ready().unwrap();
    cluster[follower].call("GET /v1/queues", "").unwrap().is(426);
    cluster[follower].call("GET /ping", "").unwrap().is(200);
}

#[test]
fn the_exclusive_queues_of_a_frozen_follower_are_released() {
    const DECLARE: &str = "DECLARE queue:mine durable:no exclusive:yes";
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut owner, mut rival) = (cluster.client(follower), cluster.client(leader));
    owner.line(DECLARE).unwrap();
    rival.refused(DECLARE).unwrap();
    cluster[follower].pause().unwrap();
    let paused = std::time::Instant::now();
    until("the queue is released", || rival.line(DECLARE).is_ok());
    // The protocol's own idle timeout would release it after 30 seconds.
    assert!(paused.elapsed() < std::time::Duration::from_secs(25));
    cluster[follower].resume().unwrap();
    owner.rest(WITHIN).unwrap();
}
