//! The optional features that client libraries use: the fields of CONNECT, and the fallback delay.

use super::client::{Client, EXCHANGE, QUEUE, TOPIC, open, publish, to};
use courant::{Broker, Options};
use courant_protocols::{Listening, NativeOptions, native};
use courant_wire::binary::{Get, Property, PublishHead, request};
use std::net::SocketAddr;
use std::time::Duration;

async fn connect(listening: &Listening, json: &str) -> Client {
    let mut client = Client::raw(listening).await;
    client.says(|out| request::connect(out, 1, json.as_bytes())).await;
    client.hears(&["OK 1 0 version:"]).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_client_that_uses_a_new_field_gets_the_features() {
    let (_broker, listening) = open().await;
    let features =
        "features:idle_ms,fallback_delay,duplicates,declare,admin,keep,worker,output,details";
    let features = format!("OK 1 0 version:{} {features}", env!("CARGO_PKG_VERSION"));
    for (json, expected) in [("{}", "OK 1 0 "), (r#"{"declare":false}"#, &features)] {
        let mut client = Client::raw(&listening).await;
        client.says(|out| request::connect(out, 1, json.as_bytes())).await;
        assert_eq!(client.told().await, expected);
    }
    for json in [r#"{"idle_ms":999}"#, r#"{"idle_ms":43200001}"#] {
        let mut client = Client::raw(&listening).await;
        client.says(|out| request::connect(out, 1, json.as_bytes())).await;
        client.hears(&["REFUSED 0:0+0 106 Connection", "end"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_ms_outlasts_the_brokers_own_timeout() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let (address, ping_every) = (SocketAddr::from(([127, 0, 0, 1], 0)), Duration::from_millis(50));
    let options = NativeOptions { address, ping_every, ..NativeOptions::default() };
    let listening = native::listen(broker, options).await.unwrap();
    let mut patient = connect(&listening, r#"{"idle_ms":43200000}"#).await;
    let mut brief = connect(&listening, r#"{"idle_ms":1000}"#).await;
    brief.hears(&["PING", "REFUSED 0:0+0 112", "end"]).await;
    patient.says(|out| request::ping(out, 2)).await;
    patient.hears(&["PONG 2"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_are_marked_only_on_request() {
    let (_broker, listening) = open().await;
    let mut old = Client::new(&listening).await;
    let mut new = connect(&listening, r#"{"duplicates":true}"#).await;
    old.line("DECLARE queue:q").await;
    let publish = |out: &mut Vec<u8>| {
        let head = PublishHead { has_properties: true, ..to(QUEUE, "q", "") };
        let frame = request::begin_publish(out, 2, &head).unwrap();
        request::message_with(out, |out| Property::DedupKey(b"k").write(out), b"a").unwrap();
        frame.end(out);
    };
    new.says(publish).await;
    assert!(new.told().await.ends_with(" id"));
    new.says(publish).await;
    assert!(new.told().await.ends_with(" id duplicate"));
    old.says(publish).await;
    assert!(old.told().await.ends_with(" id"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fallback_delay_yields_to_the_retry_delay_of_the_queue() {
    let (_broker, listening) = open().await;
    let mut client = Client::new(&listening).await;
    for (sub, name, setting) in [(1, "plain", ""), (2, "own", "retry_delay:1")] {
        client.line(&format!("DECLARE queue:{name} {setting}")).await;
        client.publishes(0, to(QUEUE, name, ""), &[name]).await;
        client.subscribes(sub, QUEUE, name, false).await;
        client.hears(&["DELIVER"]).await;
    }
    // After this, a plain nack would not count as a failed attempt.
    client.says(|out| request::unsubscribe(out, 0, 2)).await;
    let handles = client.handles.clone();
    client
        .says(|out| {
            let frame = request::begin_fallback_nack(out, 3, 3_600_000, false, "busy");
            for handle in handles {
                request::handle(out, handle);
            }
            frame.end(out);
        })
        .await;
    client.hears(&["OK 3 2"]).await;
    client.says(|out| request::line(out, 4, b"STATS queue:plain")).await;
    client.hears(&["OK 4 0 ready:0 delayed:1 "]).await;
    client.subscribes(3, QUEUE, "own", false).await;
    client.hears(&["DELIVER 3 own/2"]).await;
    // The list reads the reason from the WAL, to which a nack is written a moment later.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    loop {
        client.says(|out| request::line(out, 5, b"LIST messages queue:own")).await;
        let item = client.told().await;
        if item.contains(" failed:1 reason:busy ") {
            break;
        }
        assert!(std::time::Instant::now() < deadline, "{item}");
        client.hears(&["OK 5"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_use_creates_queues_and_topics_and_keeps_the_order() {
    let (_broker, listening) = open().await;
    let mut client = connect(&listening, r#"{"declare":true}"#).await;
    client
        .says(|out| {
            for (queue, payload) in [("a", "1"), ("b", "2"), ("a", "3")] {
                publish(out, 0, to(QUEUE, queue, ""), &[payload]);
            }
            publish(out, 0, to(TOPIC, "t", ""), &["4"]);
            publish(out, 2, to(EXCHANGE, "x", ""), &["never created"]);
            publish(out, 3, to(QUEUE, "amq.gen-gone", ""), &["reserved"]);
            publish(out, 0, to(QUEUE, "a", ""), &["5"]);
            request::line(out, 4, b"STATS topic:t");
        })
        .await;
    client.hears(&["REFUSED 2:0+1 203", "REFUSED 3:0+1 201", "OK 4 0 kind:fanout"]).await;
    let get = |name| Get { is_auto: true, count: 9, destination: to(QUEUE, name, "").destination };
    client.publishes(5, to(QUEUE, "a", ""), &["6"]).await;
    client.hears(&["CONFIRM 5:0+1 committed 1"]).await;
    client.says(|out| request::get(out, 6, &get("a")).unwrap()).await;
    client.hears(&["DELIVER 0 1 3 5 6", "OK 6 4"]).await;

    client.line("DELETE queue:a").await;
    client.publishes(7, to(QUEUE, "a", ""), &["again"]).await;
    client.hears(&["CONFIRM 7:0+1 committed 1"]).await;
    client.says(|out| request::get(out, 8, &get("fetched")).unwrap()).await;
    client.hears(&["REFUSED 8:0+0 402"]).await;
    client.subscribes(1, QUEUE, "consumed", false).await;
    client.subscribes(2, TOPIC, "watched", true).await;
    client.subscribes(3, TOPIC, "sensors.*", true).await;
    let mut frames = Vec::new();
    publish(&mut frames, 0, to(QUEUE, "committed", ""), &["7"]);
    client.says(|out| request::commit(out, 9, &frames)).await;
    client.says(|out| request::line(out, 10, b"STATS topic:sensors.*")).await;
    client.hears(&["OK 9 0 messages:1", "REFUSED 10:0+0 202"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_overrides_the_brokers_default_for_first_use() {
    let (broker, listening) = open().await;
    let mut before = Client::new(&listening).await;
    broker.set_auto_declare(true);
    let mut declining = connect(&listening, r#"{"declare":false}"#).await;
    let mut after = Client::new(&listening).await;
    for (client, expected) in
        [(&mut before, "REFUSED 2:0+1 201"), (&mut declining, "REFUSED"), (&mut after, "CONFIRM")]
    {
        client.publishes(2, to(QUEUE, "q", ""), &["a"]).await;
        client.hears(&[expected]).await;
    }
}

#[test]
fn other_shards_behave_the_same() {
    crate::shards::run(&[
        duplicates_are_marked_only_on_request,
        a_fallback_delay_yields_to_the_retry_delay_of_the_queue,
        first_use_creates_queues_and_topics_and_keeps_the_order,
    ]);
}
