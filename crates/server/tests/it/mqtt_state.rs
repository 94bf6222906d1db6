//! MQTT sessions, retained messages and wills: out of reach of clients, and migrated from old
//! names.

use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::server::Launch;
use courant_wire::mqtt::packet::PacketKind;
use courant_wire::mqtt::{Version, reason};

#[test]
fn only_a_pattern_with_their_prefix_reaches_internal_queues() {
    let site = Site::start(
        &(user("dollar", &all_on("'$*', '$*.#'")) + &user("keeper", &all_on("'#', '$mqtt/*.#'"))),
    );
    let mut device = site.mqtt(ADMIN, "pump", 60);
    device.subscribe("t", 1).unwrap();
    device.publish_acked(("r", "x"), true, &[]).unwrap();
    for name in [ADMIN, "dollar"] {
        for command in [
            "GET queue:Q",
            "PURGE queue:Q",
            "DELETE queue:Q",
            "PUB queue:Q 1\nx",
            "FORK queue:Q queue:copy",
            "DECLARE queue:d dead_letter:queue:Q",
        ] {
            for queue in ["$mqtt/session/pump", "$mqtt/state/pump", "$mqtt/retained"] {
                let command = command.replace('Q', queue);
                assert_eq!(
                    site.text(name).refused(&command).unwrap().number,
                    300,
                    "{name}: {command}"
                );
            }
        }
    }
    let mut keeper = site.text("keeper");
    keeper.line("DECLARE queue:mqtt/pump change:yes max_length:5").unwrap();
    keeper.lines("LIST bindings queue:mqtt/pump\nLIST subscriptions queue:mqtt/pump").unwrap();
    keeper.told();
    assert_eq!(keeper.refused("PUB queue:$mqtt/state/pump 1\nx").unwrap().number, 300);
    let mut own = site.mqtt("keeper", "own", 60);
    for queue in ["$mqtt/session/pump", "$mqtt/state/own", "$mqtt/retained"] {
        let topic = format!("$queue/{queue}");
        assert_eq!(own.subscribe(&topic, 1).unwrap(), reason::NOT_AUTHORIZED, "{queue}");
        assert_eq!(
            own.publish_acked((&topic, "x"), false, &[]).unwrap(),
            reason::NOT_AUTHORIZED,
            "{queue}"
        );
    }
    assert_eq!(own.subscribe("$share/own/$mqtt.state", 1).unwrap(), reason::NOT_AUTHORIZED);
    // A message's own key cannot lead its dead letter there.
    site.declare(
        "DECLARE queue:brief message_ttl:1 dead_letter:exchange:\n\
     DECLARE topic:in\nBIND exchange:in queue:brief",
    );
    site.text(ADMIN).put("exchange:in key:$mqtt/session/pump", b"x").unwrap();
    site.await_log(&["dead-letter-unroutable"]);
}

#[test]
fn internal_queues_are_hidden_and_never_look_like_a_problem() {
    let site = Site::start("");
    let mut device = site.mqtt(ADMIN, "pump", 60);
    device.subscribe("t", 1).unwrap();
    for payload in ["1", "2", "3"] {
        device.publish_acked(("r", payload), true, &[]).unwrap();
    }
    for path in [
        "/v1/queues",
        "/v1/queues?search=m",
        "/v1/bindings",
        "/api/queues",
        "/v1/overview",
        "/metrics",
    ] {
        let body = site.http(ADMIN).call(&format!("GET {path}"), "").unwrap().body;
        assert!(!body.contains("mqtt/"), "{path}: {body}");
    }
    assert_eq!((site.count("courant_purged_total"), site.count("courant_published_total")), (0, 3));
    let all = site.http(ADMIN).call("GET /v1/queues?internal=true", "").unwrap().body;
    assert!(all.contains("$mqtt/session/pump"), "{all}");
}

#[test]
fn only_an_accepted_message_is_retained() {
    let site = Site::start("");
    site.declare("DECLARE queue:full max_length:1\nBIND exchange:amq.topic queue:full key:t");
    let mut client = site.mqtt(ADMIN, "a", 0);
    assert_eq!(client.publish_acked(("t", "accepted"), true, &[]).unwrap(), 0);
    assert_eq!(client.publish_acked(("t", "rejected"), true, &[]).unwrap(), reason::QUOTA);
    client.subscribe("t", 0).unwrap();
    assert_eq!(client.message().unwrap().payload, "accepted");
}

#[test]
fn a_deduplication_key_belongs_to_its_topic_on_every_protocol() {
    let site = Site::start("");
    site.declare("DECLARE topic:news\nDECLARE queue:q\nBIND exchange:amq.topic queue:q key:#");
    let key = [&[38][..], &text("x-dedup-key"), &text("m1")].concat();
    for topic in ["news", "undeclared"] {
        site.text(ADMIN).put(&format!("topic:{topic} dedup:m1"), topic.as_bytes()).unwrap();
        site.mqtt(ADMIN, "a", 0).publish_acked((topic, "again"), false, &key).unwrap();
    }
    assert_eq!(bodies(&site.text(ADMIN).drain("q").unwrap()), ["news", "undeclared"]);
}

#[test]
fn a_consumer_connects_and_subscribes_during_an_alarm() {
    for limit in ["memory_max_bytes = '1MiB'", "disk_free_min_bytes = '1TiB'"] {
        let site = Site::start("");
        site.mqtt(ADMIN, "pump", 600).subscribe("t", 2).unwrap();
        let mut publisher = site.mqtt(ADMIN, "p", 0);
        publisher.publish_acked(("r", "retained"), true, &[]).unwrap();
        publisher.publish(("t", "queued"), 2, 1).unwrap();
        publisher.expect(PacketKind::PubRec).unwrap();
        site.reload(&format!("[limits]\n{limit}\n{}", user("other", "")));
        until("the alarm is on", || site.count("courant_alarm{") == 1);
        let hello = Hello { id: "pump", is_clean: false, will: Some(("w", "gone")), expiry_s: 600 };
        let mut pump = site.addresses().mqtt(ADMIN, Version::V5, &hello).unwrap();
        let message = pump.message().unwrap();
        pump.answer(PacketKind::PubRec, message.id).unwrap();
        pump.expect(PacketKind::PubRel).unwrap();
        pump.answer(PacketKind::PubComp, message.id).unwrap();
        assert_eq!(
            (pump.subscribe("t", 2).unwrap(), pump.subscribe("r", 1).unwrap()),
            (2, 1),
            "{limit}"
        );
        assert_eq!(pump.message().unwrap().payload, "retained");
    }
}

#[test]
fn an_undelayed_will_is_retained_before_the_next_connection_can_publish() {
    let broker = Broker::launched(Launch::mqtt);
    let address = broker.server().mqtt_address().unwrap();
    let send_connect = |device: usize| {
        let head = [&text("MQTT")[..], &[4, 0b10_1110, 0, 30]].concat();
        let will = [text(&format!("status/{device}")), text("offline")].concat();
        let mut client = Mqtt::raw(address, Version::V311).unwrap();
        client.send(&packet(0x10, &[&head, &text(&format!("d{device}")), &will])).unwrap();
        client
    };
    // Many wills at once have to wait for each other, which gives a new connection time to pass.
    let mut connected = Vec::new();
    for round in 0..4 {
        let mut devices: Vec<_> = (0..150).map(send_connect).collect();
        for (device, client) in devices.iter_mut().enumerate() {
            let topic = text(&format!("status/{device}"));
            client.send(&packet(0x33, &[&topic, &[0, 1], b"online"])).unwrap();
        }
        for client in &mut devices {
            client.expect(PacketKind::ConnAck).unwrap();
            client.expect(PacketKind::PubAck).unwrap();
        }
        connected = devices;
        let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
        let mut watcher = Mqtt::open(address, Version::V311, &hello).unwrap().0;
        watcher.subscribe("status/+", 0).unwrap();
        for _ in 0..150 {
            assert_eq!(watcher.message().unwrap().payload, "online", "round {round}");
        }
        assert!(watcher.is_quiet().unwrap(), "a will was late in round {round}");
    }
    drop(connected);
}

/// Each fixture is a backup that was taken while the client `lost` was connected with a will. The
/// persistent clients `pump`, `plant/7` and `a.b` subscribe to `for/ID` at `QoS` 1 and to `all` at
/// `QoS` 0, and each has one queued message. The topic `kept/1` has a retained message.
#[test]
fn the_state_of_earlier_formats_is_migrated() {
    let fixtures: [&[u8]; 2] = [
        include_bytes!("../fixtures/mqtt-format-6.tar"),
        include_bytes!("../fixtures/mqtt-format-7.tar"),
    ];
    for fixture in fixtures {
        let mut broker = Broker::launched(Launch::mqtt);
        broker.terminate(std::time::Duration::from_secs(30));
        std::fs::write(broker.folder().join("old.tar"), fixture).unwrap();
        broker.shell("rm -r data && courant restore old.tar --data data").success().unwrap();
        broker.start_again();
        let open = |broker: &Broker, id| {
            let hello = Hello { id, is_clean: false, will: None, expiry_s: 0 };
            Mqtt::open(broker.server().mqtt_address().unwrap(), Version::V311, &hello).unwrap()
        };
        until("the will is published", || {
            broker.json("show queue:watched --json")[0]["ready"] == 1
        });
        assert_eq!(broker.done("ls queues --json").lines().count(), 1, "only `watched` is listed");
        for id in ["pump", "plant/7", "a.b"] {
            let (mut client, is_resumed) = open(&broker, id);
            let message = client.message().unwrap();
            assert_eq!((is_resumed, &*message.payload), (true, id));
            client.answer(PacketKind::PubAck, message.id).unwrap();
            client.send(&packet(0xa2, &[&[0, 2], &text(&format!("for/{id}"))])).unwrap();
            client.expect(PacketKind::UnsubAck).unwrap();
        }
        // These are ordinary names now, also after the next start.
        broker.client().lines("DECLARE queue:mqtt/retained\nDECLARE queue:mqtt/wills").unwrap();
        broker.kill();
        assert_eq!(broker.done("ls queues --json").lines().count(), 3);
        let (mut client, is_resumed) = open(&broker, "pump");
        let mut publisher = open(&broker, "publisher").0;
        for topic in ["for/pump", "all"] {
            publisher.publish_acked((topic, topic), false, &[]).unwrap();
        }
        assert_eq!((is_resumed, &*client.message().unwrap().payload), (true, "all"));
        client.subscribe("kept/+", 0).unwrap();
        assert_eq!(client.message().unwrap().payload, "retained");
    }
}

#[test]
fn an_ordinary_queue_with_an_old_internal_name_is_not_migrated() {
    let mut broker = Broker::start();
    broker.client().lines("DECLARE queue:mqtt/wills").unwrap();
    broker.client().put("queue:mqtt/wills", b"mine").unwrap();
    broker.kill();
    assert_eq!(bodies(&broker.client().drain("mqtt/wills").unwrap()), ["mine"]);
}
