//! `courant explain` finds lost and late work that no single queue's last minute shows.

use courant_e2e::broker::{Broker, until};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::{PacketKind, Version};

fn start() -> Broker {
    Broker::launched(|it| it.arguments(&["--test-mode"]))
}

fn publish(broker: &Broker, count: usize, arguments: &str) {
    let command = format!("pub {arguments} --lines");
    broker.run_with(command.as_str(), &"job\n".repeat(count)).success().unwrap();
}

/// Lets time pass, and returns the explanation of the broker.
fn explain_after(broker: &Broker, time: &str) -> String {
    broker.done(&["test", "advance", time]);
    broker.done("explain")
}

#[test]
fn a_routing_key_that_matches_nothing_is_reported_for_ten_minutes() {
    let broker = start();
    broker.done("declare exchange orders --kind direct");
    publish(&broker, 3, "exchange:orders --key craeted");
    assert!(explain_after(&broker, "20s").starts_with("No problems"));
    publish(&broker, 20, "exchange:orders --key craeted");
    let said = explain_after(&broker, "1m");
    assert!(said.starts_with("orders: 23 messages were dropped"), "{said}");
    assert!(said.contains("courant ls bindings exchange:orders"), "{said}");
    assert!(said.contains(r#"The last routing key was "craeted"."#), "{said}");
    assert!(explain_after(&broker, "11m").starts_with("No problems"));
}

#[test]
fn a_batch_of_dead_letters_is_reported_until_it_is_gone() {
    let broker = start();
    broker.done("declare queue jobs --max-attempts 1");
    publish(&broker, 20, "jobs");
    let mut worker = broker.client();
    worker.line("SUB queue:jobs").unwrap();
    let handles: Vec<_> = (0..20).map(|_| worker.message().unwrap().handle.unwrap()).collect();
    for handle in handles {
        worker.line(&format!("NACK msg_id:{handle} confirm:synced")).unwrap();
    }
    explain_after(&broker, "2m");
    let said = explain_after(&broker, "2m");
    assert!(said.starts_with("jobs/dead: In the last 4 minutes, 20 dead letters"), "{said}");
    assert!(broker.done("dlq ls jobs/dead").contains("20"));
    broker.done("purge jobs/dead");
    until("the queue is empty", || broker.done("explain").starts_with("No problems"));
}

#[test]
fn the_stuck_queues_of_other_namespaces_are_counted() {
    let broker = start();
    broker.done("declare namespace shop");
    for queue in ["a", "b"] {
        publish(&broker, 1, &format!("{queue} --declare --namespace shop"));
    }
    let said = explain_after(&broker, "20s");
    assert!(said.starts_with(r#"Namespace "shop" has 2 stuck queues."#), "{said}");
    assert!(broker.done("explain --namespace=shop").contains("has no consumers"));
}

#[test]
fn a_loss_is_listed_before_ten_abandoned_queues() {
    let broker = start();
    for number in 0..10 {
        publish(&broker, 1, &format!("abandoned{number} --declare"));
    }
    publish(&broker, 7, "lossy --declare --ttl 5s");
    let said = explain_after(&broker, "20s");
    assert!(said.starts_with("lossy: Messages are being lost."), "{said}");
}

#[test]
fn an_mqtt_session_is_reported_if_it_overflows_or_hangs_but_not_if_it_waits() {
    let arguments = ["--test-mode", "--mqtt-session-max-length", "10"];
    let broker = Broker::launched(|it| it.mqtt().arguments(&arguments));
    let connect = |id: &str| {
        let hello = Hello { id, is_clean: false, will: None, expiry_s: 0 };
        let address = broker.server().mqtt_address().unwrap();
        let mut client = Mqtt::open(address, Version::V311, &hello).unwrap().0;
        client.subscribe(id, 1).unwrap();
        client
    };
    let mut publisher = connect("publisher");
    let mut send = |topic, count| {
        for _ in 0..count {
            publisher.publish_acked((topic, "value"), false, &[]).unwrap();
        }
    };
    connect("sleeper").disconnect().unwrap();
    send("sleeper", 10);
    assert!(explain_after(&broker, "5m").starts_with("No problems"));
    send("sleeper", 6);
    let said = explain_after(&broker, "20s");
    assert!(said.starts_with(r#"The MQTT client "sleeper" is offline. Messages are"#), "{said}");

    let mut hung = connect("hung");
    send("hung", 1);
    hung.message().unwrap();
    let said = explain_after(&broker, "61m");
    assert!(said.starts_with(r#"The MQTT client "hung" holds 1 message"#), "{said}");
}

#[test]
fn a_topic_is_reported_once_it_has_lost_its_durable_subscriber() {
    let broker = start();
    broker.done("declare topic orders");
    publish(&broker, 20, "topic:orders");
    assert!(explain_after(&broker, "20s").starts_with("No problems"));
    broker.done("declare queue billing");
    broker.done("bind topic:orders billing");
    broker.done("delete queue:billing");
    publish(&broker, 20, "topic:orders");
    let said = explain_after(&broker, "20s");
    assert!(said.starts_with("orders: 20 messages were dropped"), "{said}");
}

#[test]
fn a_constant_deduplication_key_is_reported() {
    let broker = start();
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    for is_different in [false, true] {
        for number in 0..30 {
            let body = format!("job {}", if is_different { number } else { 0 });
            client.publish("queue:q dedup:undefined", body.as_bytes()).unwrap();
        }
        let said = explain_after(&broker, "20s");
        assert_eq!(said.contains("had the same deduplication key"), is_different, "{said}");
    }
}

#[test]
fn a_queue_that_has_expired_with_its_messages_is_reported() {
    let broker = start();
    broker.done("declare queue exports --expires 5m");
    publish(&broker, 40, "exports");
    let said = explain_after(&broker, "6m");
    assert!(said.starts_with("exports: 40 messages were dropped"), "{said}");
    assert!(said.contains("expires setting"), "{said}");
    assert!(explain_after(&broker, "50m").contains("expires setting"));
    assert!(explain_after(&broker, "11m").starts_with("No problems"));
}

#[test]
fn a_retry_loop_through_a_delay_queue_is_reported() {
    let broker = start();
    broker.done("declare queue retry --message-ttl 30s --dead-letter queue:jobs");
    broker.done("declare queue jobs --dead-letter queue:retry");
    let mut worker = broker.client();
    let id = worker.publish("queue:jobs", b"poison").unwrap();
    worker.line("SUB queue:jobs").unwrap();
    for round in 1..=12 {
        for verb in ["REJECT", "ACK"] {
            let handle = worker.message().unwrap().handle.unwrap();
            worker.line(&format!("{verb} msg_id:{handle} confirm:synced")).unwrap();
            if verb == "REJECT" {
                worker.publish("queue:jobs", b"fine").unwrap();
            }
        }
        let said = explain_after(&broker, "31s");
        assert_eq!(said.contains(&format!("{id} is in a retry loop")), round == 12, "{said}");
    }
}

#[test]
fn rejected_messages_are_reported_until_their_queue_exists() {
    let broker = start();
    let mut client = broker.client();
    client.line("DECLARE queue:small max_message_bytes:100 max_length:1").unwrap();
    for _ in 0..10 {
        client.publish("queue:small", &[b'x'; 200]).unwrap_err();
        client.publish("queue:missing", b"job").unwrap_err();
    }
    let said = explain_after(&broker, "20s");
    assert!(said.starts_with("missing: 10 messages were rejected"), "{said}");
    assert!(said.contains("the message is too large for queue small"), "{said}");
    broker.done("declare queue missing");
    assert!(broker.done("explain").starts_with("small: 10 messages were rejected"));

    client.publish("queue:small", b"fits").unwrap();
    for _ in 0..11 {
        client.publish("queue:small", b"job").unwrap_err();
        client.publish("topic:odrers", b"event").unwrap_err();
    }
    broker.done("purge small");
    let said = explain_after(&broker, "20s");
    assert!(said.contains("small: 11 messages were rejected"), "{said}");
    assert!(said.contains("odrers: 11 messages were rejected"), "{said}");
}

#[test]
fn a_consumer_is_reported_whose_queue_has_lost_its_last_binding() {
    let broker = start();
    broker.done("declare exchange events --kind fanout");
    broker.done("declare queue billing");
    broker.done("bind exchange:events billing");
    publish(&broker, 20, "exchange:events");
    let mut worker = broker.client();
    worker.line("SUB queue:billing").unwrap();
    let handles: Vec<_> = (0..20).map(|_| worker.message().unwrap().handle.unwrap()).collect();
    for handle in handles {
        worker.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    }
    assert!(explain_after(&broker, "2m").starts_with("No problems"));
    broker.done("unbind exchange:events billing");
    let said = explain_after(&broker, "2m");
    assert!(said.starts_with("billing: The queue receives no messages, because it lost"), "{said}");
    broker.done("bind exchange:events billing");
    assert!(explain_after(&broker, "20s").starts_with("No problems"));
}

#[test]
fn a_topic_without_subscribers_is_reported_only_if_it_looks_misspelled() {
    let broker = Broker::launched(|it| it.mqtt().arguments(&["--test-mode"]));
    let connect = |id: &str| {
        let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
        Mqtt::open(broker.server().mqtt_address().unwrap(), Version::V311, &hello).unwrap().0
    };
    for (qos, filter, topic) in [(0, "sensors/+/temp", "sensor/1/temp"), (1, "doors/#", "Doors/1")]
    {
        let mut subscriber = connect("subscriber");
        subscriber.subscribe(filter, qos).unwrap();
        connect("first").publish_acked(("sensors/1/humidity", "50"), false, &[]).unwrap();
        assert!(explain_after(&broker, "20s").starts_with("No problems"));
        connect("second").publish_acked((topic, "20"), false, &[]).unwrap();
        let said = explain_after(&broker, "20s");
        assert!(said.contains(&format!("{topic:?} reach no")) && said.contains(filter), "{said}");
    }
}

#[test]
fn a_paused_queue_shows_the_age_of_its_messages() {
    let broker = start();
    broker.done("declare queue invoices");
    broker.done("pause invoices");
    publish(&broker, 3, "invoices");
    let said = explain_after(&broker, "1h");
    assert!(said.contains("has waited 60 minutes"), "{said}");
}

#[test]
fn a_topic_is_reported_for_an_hour_after_its_reliable_subscriber_has_left() {
    let broker = Broker::launched(|it| it.mqtt().arguments(&["--test-mode"]));
    let connect = |id: &str| {
        let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
        Mqtt::open(broker.server().mqtt_address().unwrap(), Version::V311, &hello).unwrap().0
    };
    let send = || connect("device").publish_acked(("sensors/1", "20"), false, &[]).unwrap();
    let mut backend = connect("backend");
    backend.subscribe("sensors/#", 1).unwrap();
    for _ in 0..25 {
        send();
        let id = backend.message().unwrap().id;
        backend.answer(PacketKind::PubAck, id).unwrap();
    }
    backend.disconnect().unwrap();
    until("the session has ended", || !broker.done("ls consumers").contains("backend"));
    for (time, is_reported) in [("2m", true), ("1h", false)] {
        explain_after(&broker, time);
        send();
        let said = broker.done("explain");
        assert_eq!(said.contains(r#"the filter "sensors/#" ended"#), is_reported, "{said}");
    }
}

#[test]
fn a_schedule_is_reported_after_a_long_pause() {
    let broker = start();
    broker.done("declare queue bills --message-ttl 1s");
    let cron = "--cron=*/10 * * * *";
    broker.done(&["schedule", "set", "billing", cron, "--to", "bills", "--body", "x"]);
    explain_after(&broker, "10m");
    broker.done("schedule pause billing");
    assert!(explain_after(&broker, "40m").starts_with("No problems"));
    let said = explain_after(&broker, "3h");
    assert!(said.starts_with(r#"The schedule "billing" is paused, and has not run"#), "{said}");
}
