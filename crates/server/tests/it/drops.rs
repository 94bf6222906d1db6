//! Every dropped message is counted and logged, and `/metrics` has what operators alert on.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::broker::until;
use courant_e2e::client::ClientError;
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::amqp::method::MethodId;
use courant_wire::amqp::properties::Basic;
use courant_wire::mqtt::Version;
use courant_wire::mqtt::packet::PacketKind;

const CLEAN: Hello<'_> = Hello { id: "c", is_clean: true, will: None, expiry_s: 0 };

fn assert_dropped(site: &Site, reason: &str, object: &str) {
    site.await_log(&["messages dropped", reason, object]);
    assert_eq!(
        site.count(&format!("courant_dropped_messages_total{{reason=\"{reason}\"}}")),
        1,
        "{reason}"
    );
}

#[test]
fn a_queue_reports_what_it_drops_but_not_what_it_dead_letters() {
    let site = Site::start("");
    site.declare(
        "DECLARE queue:short max_length:1 overflow:drop-oldest\nDECLARE queue:brief message_ttl:1
         DECLARE queue:picky\nDECLARE queue:careful message_ttl:1 dead_letter:queue:gone
         DECLARE queue:kept message_ttl:1 dead_letter:queue:dead\n\
          DECLARE queue:dead\nDECLARE queue:old",
    );
    let mut client = site.text(ADMIN);
    for queue in
        ["short", "short", "brief", "picky", "careful", "kept", "old dedup:k", "old dedup:k"]
    {
        client.put(&format!("queue:{queue}"), b"x").unwrap();
    }
    client.lines("GET queue:picky\nDELETE queue:old").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line(&format!("REJECT msg_id:{handle}")).unwrap();
    until("a dead letter has moved", || site.count("courant_dead_lettered_total") == 1);
    let drops = [
        ("overflow", "short"),
        ("expired", "brief"),
        ("rejected", "picky"),
        ("dead-letter-unroutable", "careful"),
        ("duplicate", "old"),
        ("queue-deleted", "old"),
    ];
    for (reason, queue) in drops {
        assert_dropped(&site, reason, queue);
    }
    assert_eq!(site.count("courant_dropped_total"), 6);
}

#[test]
fn a_publish_that_gets_no_error_reply_is_reported() {
    let site = Site::start(&user("reader", "consume = ['#']"));
    site.declare(
        "DECLARE queue:full max_length:1\nDECLARE queue:tiny max_message_bytes:1\n\
     DECLARE exchange:empty",
    );
    let mut amqp = site.amqp(ADMIN);
    for to in [("", "full"), ("", "full"), ("", "missing"), ("empty", "k")] {
        amqp.publish(to, Basic::default(), b"x").unwrap();
    }
    let mut mqtt = site.addresses().mqtt(ADMIN, Version::V311, &CLEAN).unwrap();
    assert_eq!(mqtt.publish_acked(("$queue/tiny", "large"), false, &[]).unwrap(), 0);
    for (reason, object) in [
        ("queue-full", "full"),
        ("no-such-queue", "missing"),
        ("unroutable", "empty"),
        ("message-too-large-for-queue", "tiny"),
    ] {
        assert_dropped(&site, reason, object);
    }
    let mut reader =
        site.addresses().mqtt("reader", Version::V311, &Hello { id: "r", ..CLEAN }).unwrap();
    for _ in 0..200 {
        assert_eq!(reader.publish_acked(("a/b", "x"), false, &[]).unwrap(), 0);
    }
    site.await_log(&["permission denied", "reader", "a.b", "publish", "mqtt"]);
    assert_eq!(site.count("courant_denials_total{protocol=\"mqtt\",permission=\"publish\"}"), 200);
    assert!(site.server().stderr().matches("permission denied").count() < 5);
}

#[test]
fn a_message_that_exceeds_a_subscribers_packet_size_is_reported() {
    let site = Site::start("");
    let mut small = Mqtt::raw(site.addresses().mqtt, Version::V5).unwrap();
    let head = [&text("MQTT")[..], &[5, 0xc2, 0, 30, 5, 39, 0, 0, 0, 50]].concat();
    small.send(&packet(0x10, &[&head, &text("small"), &text(ADMIN), &text(PASSWORD)])).unwrap();
    small.expect(PacketKind::ConnAck).unwrap();
    small.subscribe("live", 0).unwrap();
    small.subscribe("queued", 1).unwrap();
    for topic in ["live", "queued"] {
        site.text(ADMIN).put(&format!("topic:{topic}"), &[b'x'; 100]).unwrap();
        site.await_log(&["messages dropped", "packet-too-large", topic, "small"]);
    }
}

#[test]
fn mqtt_errors_name_their_cause() {
    let site = Site::start("");
    let mut client = site.mqtt(ADMIN, "a", 0);
    client.publish(("$SYS/x", ""), 1, 1).unwrap();
    let reply =
        String::from_utf8_lossy(&client.expect(PacketKind::PubAck).unwrap().body).into_owned();
    assert!(reply.contains("the name $SYS/x is reserved"), "{reply}");
    let mut client = site.mqtt(ADMIN, "b", 0);
    client.publish(("a/+", ""), 0, 0).unwrap();
    site.await_log(&["connection ended", "bad-frame", "error=", "topic"]);
}

#[test]
fn a_client_that_sends_20_mib_can_read_the_error() {
    let site = Site::start("");
    let large = vec![b'x'; 20 << 20];
    let mut mqtt = site.mqtt(ADMIN, "a", 0);
    mqtt.send(&packet(0x30, &[&text("t"), &[0], &large])).unwrap();
    assert_eq!(mqtt.expect(PacketKind::Disconnect).unwrap().body[0], 0x95);
    let reply = site.text(ADMIN).put("queue:q", &large);
    assert!(matches!(&reply, Err(ClientError::Refused(it)) if it.number == 400), "{reply:?}");
    assert_eq!(site.http(ADMIN).call("POST /v1/queues/q/messages", &large).unwrap().status, 413);
    assert_eq!(site.http("nobody").call("POST /v1/queues/q/messages", &large).unwrap().status, 401);
}

#[test]
fn metrics_cover_connections_queue_activity_age_and_latency() {
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let mut amqp = site.amqp(ADMIN);
    for channel in 2..5 {
        amqp.call(channel, MethodId(20, 10), |it| it.short(b"")).unwrap();
    }
    let mut mqtt = site.mqtt(ADMIN, "a", 60);
    mqtt.publish_acked(("t", "x"), true, &[]).unwrap();
    let (mut client, mut http) = (site.text(ADMIN), site.http(ADMIN));
    for _ in 0..3 {
        client.put("queue:q", b"x").unwrap();
    }
    client.line("GET queue:q ack:auto").unwrap();
    http.call("POST /v1/queues/q/claim", "").unwrap().is(200);
    until("the first connection has gone", || site.count("courant_connections{") == 3);
    assert_eq!(site.count("courant_connections{protocol=\"amqp\"}"), 1);
    assert_eq!(http.call("GET /v1/overview", "").unwrap().json()["connections"], 3);
    assert_eq!(
        http.call("GET /v1/sessions", "").unwrap().json()["items"].as_array().unwrap().len(),
        3
    );
    let expected = [
        ("queue_published_total", 3),
        ("queue_delivered_total", 2),
        ("queue_acked_total", 1),
        ("queue_consumers", 1),
        ("queues ", 1),
        ("confirm_latency_seconds_count", 3),
        ("time_in_queue_seconds_bucket{le=\"+Inf\"}", 2),
    ];
    for (name, count) in expected {
        assert_eq!(site.count(&format!("courant_{name}")), count, "{name}");
    }
    until("the oldest message ages", || {
        site.metric("courant_queue_oldest_message_age_seconds") > 0.2
    });
    client.line("GET queue:q ack:auto").unwrap();
    assert!(site.metric("courant_time_in_queue_seconds_sum") > 0.18);
    let explained = http.call("GET /v1/queues/q/explain", "").unwrap().body;
    assert!(!explained.contains("no consumer"), "{explained}");
}
