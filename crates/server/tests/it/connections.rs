//! Lists connections with their channels, closes them on every protocol, and browses the messages
//! that they hold.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::client::Incoming;
use courant_e2e::mqtt::Hello;
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;
use courant_wire::mqtt::{PacketKind, Version, reason};
use serde_json::Value;
use std::time::Duration;

fn site() -> Site {
    let site = Site::start(&user("app", &all_on("'#'")));
    site.declare("DECLARE queue:jobs");
    site.text(ADMIN).put("queue:jobs", b"one").unwrap();
    site
}

fn get(site: &Site, path: &str) -> Value {
    site.http(ADMIN).call(&format!("GET {path}"), "").unwrap().json()
}

fn delete(site: &Site, path: &str) -> u16 {
    site.http(ADMIN).call(&format!("DELETE {path}"), "").unwrap().status
}

/// Returns the connections of the user `app`.
fn connections(site: &Site) -> Vec<Value> {
    let page = get(site, "/v1/sessions");
    page["items"].as_array().unwrap().iter().filter(|it| it["user"] == "app").cloned().collect()
}

/// Closes the only connection of `app`, and returns its path.
fn close(site: &Site) -> String {
    let [connection] = &connections(site)[..] else { panic!("expected one connection") };
    let path = format!("/v1/sessions/{}", connection["session"].as_str().unwrap());
    assert_eq!(delete(site, &path), 204);
    path
}

fn await_requeue(site: &Site) {
    until("the message is requeued", || get(site, "/v1/queues/jobs")["ready"] == 1);
    until("the connection is gone", || connections(site).is_empty());
    assert_eq!(get(site, "/v1/queues/jobs/messages")["items"][0]["failed"], 0);
}

fn expect_forced(client: &mut Amqp) {
    let close = client.expect(id::CLOSE).unwrap();
    assert_eq!(close.code(), 320);
    assert_eq!(close.text(), "CONNECTION_FORCED - an administrator closed the connection");
}

#[test]
fn amqp_is_listed_once_with_its_channels_and_closed_with_320() {
    let site = site();
    let mut client = site.amqp("app");
    client.call(7, MethodId(20, 10), |it| it.short(b"")).unwrap();
    client.get("jobs").unwrap().unwrap();

    let [connection] = &connections(&site)[..] else { panic!("expected one connection") };
    let channels = connection["channels"].as_array().unwrap().iter();
    let channels: Vec<_> =
        channels.map(|it| (it["number"].as_u64(), it["unacked"].as_u64())).collect();
    assert_eq!(channels, [(Some(1), Some(1)), (Some(7), Some(0))]);

    let path = close(&site);
    expect_forced(&mut client);
    await_requeue(&site);
    assert_eq!(delete(&site, &path), 404);
    site.await_log(&["an administrator closed a connection", ADMIN]);
}

#[test]
fn mqtt_gets_administrative_action_and_its_will_is_published() {
    let site = site();
    let mut watcher = site.mqtt(ADMIN, "watcher", 0);
    watcher.subscribe("status", 0).unwrap();
    let hello = Hello { id: "device", is_clean: true, will: Some(("status", "gone")), expiry_s: 0 };
    let mut client = site.addresses().mqtt("app", Version::V5, &hello).unwrap();

    close(&site);
    assert_eq!(client.expect(PacketKind::Disconnect).unwrap().body[0], reason::ADMINISTRATIVE);
    assert_eq!(watcher.message().unwrap().payload, "gone");
}

#[test]
fn a_native_client_is_told_why() {
    let site = site();
    let mut client = site.text("app");
    client.line("SUB queue:jobs").unwrap();
    client.message().unwrap();

    close(&site);
    let told = client.incoming(Duration::from_secs(30)).unwrap();
    let Incoming::Err(error) = told else { panic!("{told:?}") };
    assert_eq!((error.number, &*error.sentence), (701, "an administrator closed the connection"));
    await_requeue(&site);
}

#[test]
fn an_event_stream_ends() {
    let site = site();
    site.declare("DECLARE topic:news");
    let mut client = site.http("app");
    let request = format!("GET /v1/topics/news/events HTTP/1.1\r\n{}\r\n", client.headers);
    client.send(request.as_bytes()).unwrap();
    until("the stream is listed", || connections(&site).len() == 1);

    close(&site);
    until("the stream is gone", || connections(&site).is_empty());
}

#[test]
fn the_rabbitmq_api_closes_a_connection_by_name() {
    let site = site();
    let mut client = site.amqp("app");
    let listed = get(&site, "/api/connections");
    let connection = listed.as_array().unwrap().iter().find(|it| it["user"] == "app").unwrap();

    let path = format!("/api/connections/{}", connection["name"].as_str().unwrap());
    assert_eq!(delete(&site, &path), 204);
    expect_forced(&mut client);
    assert_eq!(delete(&site, "/api/connections/amqp-99.0"), 404);
}

#[test]
fn browsed_messages_have_their_arrival_time() {
    let site = site();
    site.declare("DECLARE queue:volatile durable:no");
    site.text(ADMIN).put("queue:volatile", b"two").unwrap();
    let started = get(&site, "/v1/overview")["started"].as_u64().unwrap();
    for queue in ["jobs", "volatile"] {
        let page = get(&site, &format!("/v1/queues/{queue}/messages"));
        let (enqueued, now) = (&page["items"][0]["enqueued"], &get(&site, "/v1/overview")["now"]);
        assert!((started..=now.as_u64().unwrap()).contains(&enqueued.as_u64().unwrap()), "{page}");
    }
}

#[test]
fn an_unacked_message_is_shown_as_delivered_on_a_full_page() {
    let site = site();
    let mut client = site.text("app");
    client.put("queue:jobs", b"two").unwrap();
    client.line("GET queue:jobs").unwrap();
    let page = get(&site, "/v1/queues/jobs/messages?count=1");
    assert_eq!(page["items"][0]["state"], "delivered");
    assert!(page["next"].is_string(), "{page}");
}
