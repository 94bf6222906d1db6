//! Message properties between gRPC and the other protocols.

use courant_wire::amqp::{Basic, MethodId};
use pb::header_value::Kind;
use pb::new_message::Schedule;
use serde_json::json;

use super::*;

const TRACE: &str = "00-5ca1ab1e00000000000000000000c0de-00000000feedf00d-01";

fn with_headers(kinds: Vec<(&str, Option<Kind>)>) -> pb::Properties {
    let headers = kinds.into_iter().map(|(name, kind)| (name.to_owned(), pb::HeaderValue { kind }));
    pb::Properties { headers: headers.collect(), ..Default::default() }
}

fn all_properties() -> pb::Properties {
    let headers = vec![
        ("boolean", Some(Kind::Boolean(true))),
        ("integer", Some(Kind::Integer(-7))),
        ("null", None),
        ("number", Some(Kind::Number(1.5))),
        ("text", Some(Kind::Text("é".into()))),
    ];
    pb::Properties {
        content_type: "text/plain".into(),
        content_encoding: "identity".into(),
        correlation_id: "c-1".into(),
        reply_to: "queue:replies".into(),
        app_id: "shop".into(),
        timestamp_ms: Some(1_700_000_000_000),
        priority: Some(4),
        ordering_key: "customer-1".into(),
        ..with_headers(headers)
    }
}

fn publish_one(client: &Grpc, to: &str, message: pb::NewMessage) {
    let request = pb::PublishRequest { messages: vec![message], ..batch(to, &[]) };
    assert_eq!(errors(&try_publish(client, &request).unwrap()), [""]);
}

#[test]
fn every_property_reaches_http_and_comes_back() {
    let (site, client) = start();
    site.declare("DECLARE queue:back");
    let expected = json!({
        "content_type": "text/plain", "content_encoding": "identity", "correlation_id": "c-1",
        "reply_to": "queue:replies", "app_id": "shop", "timestamp": 1_700_000_000_000_u64,
        "priority": 4, "ordering_key": "customer-1",
        "headers": {"boolean": true, "integer": -7, "null": null, "number": 1.5, "text": "é"},
    });
    let properties = Some(all_properties());
    publish_one(&client, "queue:q", pb::NewMessage { properties, ..message("out") });
    let mut http = site.http(ADMIN);
    let claimed = http.call("POST /v1/queues/q/claim", "").unwrap().json();
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&claimed["messages"][0][name], value, "{name}");
    }

    let body = json!({"messages": [{"to": "queue:back", "payload": "in", "properties": expected}]});
    http.call("POST /v1/publish", body.to_string()).unwrap().is(200);
    let back = receive(&mut consume(&client, "queue:back", 0), 1);
    assert_eq!((texts(&back), &back[0].properties), (vec!["in"], &Some(all_properties())));
}

#[test]
fn binary_values_and_routing_keys_reach_amqp_and_come_back() {
    let (site, client) = start();
    site.declare("DECLARE exchange:x\nBIND exchange:x queue:q key:k\nDECLARE queue:back");
    let headers =
        vec![("data", Some(Kind::Binary(vec![0, 255].into()))), ("at", Some(Kind::TimeMs(5000)))];
    let properties = pb::Properties { correlation_id: vec![255].into(), ..with_headers(headers) };
    let request = pb::SubscribeRequest { to: "exchange:x".into(), routing_key: "k".into() };
    let mut live = client.request("Subscribe", &request);
    live.receive_bytes().unwrap();
    let (routing_key, properties) = ("k".to_owned(), Some(properties));
    let sent = pb::NewMessage { routing_key, properties, ..message([0, 1, 255]) };
    publish_one(&client, "exchange:x", sent.clone());
    let seen = receive(&mut live, 1).remove(0);
    assert_eq!((&*seen.exchange, &*seen.routing_key), ("x", "k"));
    assert_eq!((&seen.payload, &seen.properties), (&sent.payload, &sent.properties));

    let mut amqp = site.amqp(ADMIN);
    let got = amqp.get("q").unwrap().unwrap();
    let Basic { headers, correlation_id, delivery_mode, .. } = got.basic();
    assert_eq!((correlation_id, delivery_mode), (Some(&[255][..]), Some(2)));
    amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    let basic = Basic { headers, correlation_id, ..Basic::default() };
    amqp.publish(("", "back"), basic, &got.content.as_ref().unwrap().1).unwrap();
    amqp.hear().unwrap();
    let back = receive(&mut consume(&client, "queue:back", 0), 1).remove(0);
    assert_eq!((back.payload, back.properties), (sent.payload, sent.properties));
}

#[test]
fn delays_and_the_time_to_live_apply() {
    let (site, client) = start();
    for schedule in [Schedule::DelayMs(3_600_000), Schedule::DeliverAtMs(4_000_000_000_000)] {
        publish_one(&client, "queue:q", pb::NewMessage { schedule: Some(schedule), ..message("") });
    }
    assert_eq!(counts(&site, "q"), [0, 2, 0]);
    publish_one(&client, "queue:q", pb::NewMessage { ttl_ms: Some(1), ..message("expires") });
    courant_e2e::broker::until("it expires", || counts(&site, "q") == [0, 2, 0]);
}

#[test]
fn the_trace_context_of_a_call_goes_to_messages_without_their_own() {
    let (_site, mut client) = start();
    client.metadata.push(("traceparent", TRACE.to_owned()));
    let traced = |text: &str| with_headers(vec![("traceparent", Some(Kind::Text(text.into())))]);
    let mut request = batch("queue:q", &["a", "b"]);
    request.messages[1].properties = Some(traced("own"));
    try_publish(&client, &request).unwrap();
    let received: Vec<_> = claim(&client, "q", 2).into_iter().map(|it| it.properties).collect();
    assert_eq!(received, [Some(traced(TRACE)), Some(traced("own"))]);
}
