//! The broker dials a consumer, which then is a client like any other.

use super::{ALLOW, publish, wait_state};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::broker::until;
use courant_e2e::client::Client;
use courant_e2e::cluster::{Cluster, WITHIN, poll};
use serde_json::{Value, json};
use std::net::TcpListener;

struct Consumer(TcpListener);

impl Consumer {
    fn listen() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn definition(&self) -> String {
        json!({"url": format!("tcp://{}", self.0.local_addr().unwrap())}).to_string()
    }

    fn accept(&self) -> Client {
        let (stream, _) = poll(WITHIN, || self.0.accept().ok()).expect("the broker dials");
        Client::over(stream).unwrap()
    }

    /// Skips the connections that a broker opened just before it stopped.
    fn log_in(&self, user: &str) -> Client {
        let login = connect(&json!({"user": user, "password": PASSWORD}));
        let attempt = || {
            let mut client = self.accept();
            client.line(&login).is_ok().then_some(client)
        };
        poll(WITHIN, attempt).expect("a login")
    }
}

fn connect(credentials: &Value) -> String {
    let mut login = credentials.clone();
    login["version"] = "1.0".into();
    format!("CONNECT {login}")
}

#[test]
fn the_consumer_logs_in_and_has_only_its_own_permissions() {
    let users = user("app", "consume = ['q']");
    let (consumer, mut site) = (Consumer::listen(), Site::start(&format!("{ALLOW}\n{users}")));
    site.declare("DECLARE queue:q max_attempts:1\nDECLARE queue:other");
    publish(&site, "q", 1);
    site.http(ADMIN).call("PUT /v1/pushes/d", consumer.definition()).unwrap().is(201);
    for (command, error) in [
        ("SUB queue:q".to_owned(), "not-connected"),
        (connect(&json!({})), "credentials-required"),
        (connect(&json!({"user": "app", "password": "wrong"})), "bad-credentials"),
    ] {
        assert_eq!(consumer.accept().refused(&command).unwrap().name, error);
    }
    let mut client = consumer.log_in("app");
    assert_eq!(client.refused("SUB queue:other").unwrap().name, "not-allowed");
    client.line("SUB queue:q").unwrap();
    assert_eq!(client.message().unwrap().body, b"0");
    wait_state(&site, "d", "active");

    // Neither of these interruptions is a failed attempt, which would dead-letter the message.
    site.reload(&users);
    client.rest(WITHIN).unwrap();
    wait_state(&site, "d", "denied");
    site.reload(&format!("{ALLOW}\n{users}"));
    client = consumer.log_in("app");
    client.line("SUB queue:q").unwrap();
    client.message().unwrap();
    site.restart();
    client = consumer.log_in("app");
    client.line("SUB queue:q").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();

    site.http(ADMIN).call("DELETE /v1/pushes/d", "").unwrap().is_empty(204);
    client.rest(WITHIN).unwrap();
    assert!(consumer.0.accept().is_err(), "the broker dialed twice");
}

#[test]
fn only_the_leader_dials() {
    let (consumer, mut cluster) = (Consumer::listen(), Cluster::with_users(3, ALLOW));
    let follower = cluster.follower();
    cluster[follower].call("PUT /v1/pushes/d", &consumer.definition()).unwrap().is(201);
    let mut first = consumer.log_in(ADMIN);
    first.line("DECLARE queue:q").unwrap();
    first.publish("queue:q", b"kept").unwrap();
    assert!(consumer.0.accept().is_err(), "a follower dialed");
    cluster.lead(follower);
    first.rest(WITHIN).unwrap();
    let mut second = consumer.log_in(ADMIN);
    second.line("SUB queue:q").unwrap();
    assert_eq!(second.message().unwrap().body, b"kept");
}

#[test]
fn a_reloaded_tls_requirement_applies_to_dialed_connections() {
    let (consumer, site) = (Consumer::listen(), Site::start(ALLOW));
    site.http(ADMIN).call("PUT /v1/pushes/d", consumer.definition()).unwrap().is(201);
    let plaintext = consumer.log_in(ADMIN);
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = site.folder().join("tls.pem");
    std::fs::write(&file, issued.cert.pem() + &issued.signing_key.serialize_pem()).unwrap();
    let file = file.display();
    let tls = format!("tls.certificate = '{file}'\ntls.key = '{file}'\nnative.tls_required = true");
    site.reload(&format!("{ALLOW}\n{tls}"));
    drop(plaintext);
    let login = connect(&json!({"user": ADMIN, "password": PASSWORD}));
    until("TLS is required", || {
        consumer.accept().line(&login).is_err_and(|it| it.to_string().contains("tls-required"))
    });
}
