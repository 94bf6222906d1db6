//! The headers that other protocols accept fit into an AMQP frame.

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::mqtt::{packet, text};
use courant_wire::mqtt::PacketKind;
use serde_json::{Value, json};

fn headers(count: usize, bytes_each: usize) -> Value {
    (0..count).map(|nth| (format!("{nth:03}"), "x".repeat(bytes_each - 3))).collect()
}

#[test]
fn http_limits_headers_and_keys() {
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let publish = |properties: Value| {
        let message = json!({"to": "queue:q", "payload": "m", "properties": properties});
        let body = json!({"messages": [message]}).to_string();
        site.http(ADMIN).call("POST /v1/publish", body).unwrap().body
    };
    for properties in [
        json!({"headers": headers(1, 1_000_000)}),
        json!({"headers": headers(257, 4)}),
        json!({"ordering_key": "k".repeat(200_000)}),
        json!({"headers": headers(256, 256), "dedup_key": "k".repeat(60_000)}),
    ] {
        let response = publish(properties);
        assert!(response.contains("headers-too-large"), "{response}");
    }
    let key = "k".repeat(28 << 10);
    publish(json!({"headers": headers(256, 256), "ordering_key": key, "dedup_key": key}));
    let (header, _) = site.amqp(ADMIN).get("q").unwrap().unwrap().content.unwrap();
    assert!((120 << 10..=131_064).contains(&header.len()), "{}", header.len());
}

#[test]
fn mqtt_limits_user_properties() {
    let site = Site::start("");
    for (count, bytes, response) in [
        (256, 255, PacketKind::PubAck),
        (257, 0, PacketKind::Disconnect),
        (2, 60_000, PacketKind::Disconnect),
    ] {
        let pair = [vec![0x26], text("n"), text(&"x".repeat(bytes))].concat();
        // Properties have their length in front, as the body of a packet does.
        let properties = packet(0, &[&pair.repeat(count)]);
        let mut client = site.mqtt(ADMIN, "device", 0);
        client.send(&packet(0x32, &[&text("t"), &[0, 1], &properties[1..]])).unwrap();
        client.expect(response).unwrap();
    }
}
