//! Clients that do not read: what they miss is counted by cause, and everybody sees whose it is.

use courant_client::{Client as Binary, Options};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, field};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::server::Launch;
use courant_wire::mqtt::{PacketKind, Version};
use courant_wire::text::Login;
use serde_json::json;

static BODY: [u8; 64 << 10] = [b'x'; 64 << 10];

fn named(broker: &Broker, name: &str) -> Client {
    let login = Login { client_id: Some(name.to_owned()), ..Login::default() };
    Client::login(broker.address(), &login).unwrap()
}

fn counter(broker: &Broker, name: &str) -> u64 {
    field(&broker.client().line("STATS").unwrap(), name).unwrap().parse().unwrap()
}

#[test]
fn a_live_subscriber_that_does_not_read_is_seen_with_what_it_missed() {
    let broker = Broker::start();
    let (mut client, mut frozen) = (broker.client(), named(&broker, "frozen"));
    client.line("DECLARE topic:t").unwrap();
    frozen.line("SUB topic:t sub_id:f mode:live").unwrap();
    assert_eq!(broker.done("ls sessions --slow"), "no slow connections\n");
    let mut sent = 0;
    until("something is dropped", || {
        client.put("topic:t", &BODY).unwrap();
        sent += 1;
        counter(&broker, "live_dropped_slow") >= 5
    });
    let dropped = counter(&broker, "live_dropped_slow");
    assert_eq!(counter(&broker, "live_delivered") + dropped, sent);

    let listed = broker.json("ls subscriptions topic:t --slow --json");
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(listed[0]["sub_id"], "f");
    assert_eq!(listed[0]["stalled"], true);
    assert_eq!(listed[0]["dropped"], json!(dropped));
    let shown = broker.done("stats");
    let (_, slow) = shown.split_once("Slow clients").expect("who it is");
    assert!(slow.contains("frozen") && slow.contains(&dropped.to_string()), "{shown}");
    let shown = broker.done("show topic:t");
    assert!(shown.contains("Dropped") && shown.contains(&dropped.to_string()), "{shown}");

    // The binary door says the same.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listed = runtime.block_on(async {
        let binary = Binary::connect(Options::new(broker.address().to_string())).await.unwrap();
        binary.command("LIST sessions slow:yes").await.unwrap().items
    });
    assert!(listed.len() == 1 && listed[0].contains("client_id:frozen"), "{listed:?}");

    for _ in dropped..sent {
        assert_eq!(frozen.message().unwrap().body, BODY);
    }
    until("it keeps up again", || {
        let listed = broker.json("ls sessions --slow --json");
        listed[0].get("stalled").is_none() && listed[0]["dropped"] == json!(dropped)
    });
    client.put("topic:t", b"again").unwrap();
    assert_eq!(frozen.message().unwrap().body, b"again");
}

#[test]
fn a_consumer_that_does_not_read_is_seen_and_loses_nothing() {
    let broker = Broker::start();
    let (mut client, mut frozen) = (broker.client(), named(&broker, "frozen"));
    client.line("DECLARE queue:q durable:no").unwrap();
    frozen.line("SUB queue:q sub_id:f ack:auto").unwrap();
    let mut sent = 0;
    until("it is stalled", || {
        for _ in 0..16 {
            client.put("queue:q", &BODY).unwrap();
            sent += 1;
        }
        !broker.json("ls subscriptions queue:q --slow --json").is_empty()
    });
    let shown = broker.done("stats");
    let (_, slow) = shown.split_once("Slow clients").expect("who it is");
    assert!(slow.contains("frozen") && slow.contains("yes"), "{shown}");
    for _ in 0..sent {
        assert_eq!(frozen.message().unwrap().body, BODY);
    }
    until("it keeps up again", || broker.json("ls sessions --slow --json").is_empty());
    assert!(client.refused("LIST queues slow:yes").unwrap().sentence.contains("slow:"));
}

#[test]
fn the_keep_alive_of_an_mqtt_client_applies_while_it_does_not_read() {
    let broker = Broker::launched(Launch::mqtt);
    let address = broker.server().mqtt_address().unwrap();
    let hello = Hello { id: "watcher", is_clean: true, will: None, expiry_s: 0 };
    let (mut watcher, _) = Mqtt::open(address, Version::V5, &hello).unwrap();
    watcher.subscribe("wills", 0).unwrap();
    // Both have a keep-alive of one second and a will, and neither reads.
    let [mut silent, mut pinging] = ["silent", "pinging"].map(|id| {
        let mut client = Mqtt::raw(address, Version::V5).unwrap();
        let (head, will) = ([5, 0b110, 0, 1, 0], [&[0][..], &text("wills"), &text(id)].concat());
        client.send(&packet(0x10, &[&text("MQTT"), &head, &text(id), &will])).unwrap();
        client.expect(PacketKind::ConnAck).unwrap();
        client.subscribe("t", 0).unwrap();
        client
    });
    let (ping, body) = ([0xc0, 0], "x".repeat(1 << 20));
    until("both have fallen behind", || {
        silent.send(&ping).unwrap();
        pinging.send(&ping).unwrap();
        watcher.publish_acked(("t", &body), false, &[]).unwrap();
        counter(&broker, "live_dropped_slow") >= 4
    });
    let sessions = || broker.done("ls sessions");
    until("the silent client is disconnected", || {
        pinging.send(&ping).unwrap();
        !sessions().contains("silent")
    });
    assert_eq!(watcher.message().unwrap().payload, "silent");
    assert!(sessions().contains("pinging"));
    // The write timeout would also have ended it, but much later.
    assert!(!broker.server().stderr().contains("read nothing"));
}
