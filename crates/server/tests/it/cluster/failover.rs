//! What a leader change preserves, redelivers and ends, and what clients see without a leader.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{bodies, until};
use courant_e2e::client::{Client, ClientError, Message, field};
use courant_e2e::cluster::{Cluster, Node, WITHIN};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{GREETING, MethodId};
use courant_wire::mqtt::PacketKind::{ConnAck, PubAck, PubComp, PubRec, PubRel};
use courant_wire::mqtt::Version;

fn ready(client: &mut Client, queue: &str) -> u64 {
    let counts = client.line(&format!("STATS queue:{queue}")).unwrap();
    field(&counts, "ready").unwrap().parse().unwrap()
}

fn publish(client: &mut Client, queue: &str, bodies: &[&str]) {
    for body in bodies {
        client.publish(&format!("queue:{queue}"), body.as_bytes()).unwrap();
    }
}

/// Fetches one message, and acks, nacks or rejects it durably.
fn take(client: &mut Client, queue: &str, verb: &str) -> Message {
    client.line(&format!("GET queue:{queue}")).unwrap();
    let message = client.message().unwrap();
    client.line(&format!("{verb} msg_id:{} confirm:synced", message.handle.unwrap())).unwrap();
    message
}

fn prepare_durable_state(client: &mut Client) {
    let declarations = "DECLARE queue:tries max_attempts:2
        DECLARE queue:once
        DECLARE queue:history retain:3600000
        DECLARE queue:purged
        DECLARE queue:in
        DECLARE queue:out
        DECLARE queue:limited
        DECLARE policy:limit pattern:^limited max_length:1
        DECLARE topic:news
        DECLARE topic:news name:archive";
    client.lines(declarations).unwrap();
    publish(client, "tries", &["rejected", "failed"]);
    take(client, "tries", "REJECT");
    take(client, "tries", "NACK");
    until("the dead letter arrives", || {
        client.line("STATS queue:tries/dead").is_ok() && ready(client, "tries/dead") == 1
    });
    client.publish("queue:once dedup:key", b"first").unwrap();
    publish(client, "history", &["old"]);
    take(client, "history", "ACK");
    publish(client, "purged", &["gone"]);
    client.line("PURGE queue:purged").unwrap();
    publish(client, "limited", &["full"]);
    publish(client, "in", &["order"]);
    client.line("GET queue:in").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line("BEGIN").unwrap();
    client.put("queue:out", b"invoice").unwrap();
    client.lines(&format!("ACK msg_id:{handle}\nCOMMIT")).unwrap();
}

fn check_durable_state(client: &mut Client) {
    assert_eq!(take(client, "tries", "NACK").attempt, 2);
    until("the second failure is the last", || ready(client, "tries/dead") == 2);
    assert_eq!(bodies(&client.drain("tries/dead").unwrap()), ["rejected", "failed"]);
    let confirm = client.put("queue:once dedup:key", b"second").unwrap();
    assert_eq!(field(&confirm, "duplicate"), Some("yes"));
    assert_eq!(bodies(&client.drain("once").unwrap()), ["first"]);
    assert_eq!(ready(client, "history"), 0);
    client.line("REWIND queue:history").unwrap();
    assert_eq!(bodies(&client.drain("history").unwrap()), ["old"]);
    assert_eq!((ready(client, "purged"), ready(client, "in")), (0, 0));
    assert_eq!(bodies(&client.drain("out").unwrap()), ["invoice"]);
    assert_eq!(client.refused("PUB queue:limited 1\nx").unwrap().name, "queue-full");
    client.publish("topic:news", b"bound").unwrap();
    assert_eq!(bodies(&client.drain("news/archive").unwrap()), ["bound"]);
}

/// Returns the due times of the runs in the queue `ticks`.
pub(super) fn due_times(client: &mut Client) -> Vec<u64> {
    client.line("LIST messages queue:ticks count:1000").unwrap();
    client.told().iter().map(|item| item.field("timestamp").unwrap().parse().unwrap()).collect()
}

/// Declares a schedule that publishes to `ticks` every second, and waits for its first run.
pub(super) fn start_ticks(client: &mut Client) {
    let schedule = "DECLARE schedule:ticks cron:*%20*%20*%20*%20*%20* to:queue:ticks missed:all";
    client.lines(&format!("DECLARE queue:ticks\n{schedule}")).unwrap();
    until("the schedule runs", || !due_times(client).is_empty());
}

/// Waits for one more run, and checks that each second has exactly one. Returns the last.
pub(super) fn check_ticks(client: &mut Client) -> u64 {
    let before = due_times(client).len();
    until("the schedule continues", || due_times(client).len() > before);
    let due = due_times(client);
    assert!(due.is_sorted_by(|earlier, later| earlier + 1000 == *later), "{due:?}");
    due[due.len() - 1]
}

#[test]
fn durable_state_survives_the_leader_and_the_state_of_its_clients_ends() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let mut client = cluster.client(follower);
    prepare_durable_state(&mut client);
    start_ticks(&mut client);
    let leader = cluster.leader();
    let mut session = cluster.client(leader);
    let declarations = "DECLARE queue:transient durable:no
        DECLARE queue:exclusive durable:no exclusive:yes
        DECLARE queue:auto auto_delete:yes
        SUB queue:auto
        DECLARE queue:claims
        DECLARE queue:work";
    session.lines(declarations).unwrap();
    publish(&mut session, "work", &["unacked", "backlog"]);
    publish(&mut session, "claims", &["claimed"]);
    session.lines("GET queue:work\nBEGIN").unwrap();
    session.put("queue:out", b"never committed").unwrap();
    let claims = cluster[follower].call("POST /v1/queues/claims/claim", "").unwrap().is(200);
    let claim = claims["messages"][0]["id"].as_str().unwrap();

    cluster.kill_leader();

    session.rest(WITHIN).unwrap();
    let follower = cluster.follower();
    let mut client = cluster.client(follower);
    check_durable_state(&mut client);
    check_ticks(&mut client);
    assert_eq!(client.refused("STATS queue:exclusive").unwrap().name, "no-such-queue");
    client.lines("STATS queue:auto\nSTATS queue:transient").unwrap();
    let work = client.drain("work").unwrap();
    assert_eq!(bodies(&work), ["unacked", "backlog"]);
    assert!(work.iter().all(|message| message.redelivered.is_some()), "{work:?}");
    assert_eq!(ready(&mut client, "claims"), 0);
    let ack = format!("DELETE /v1/queues/claims/messages/{claim}");
    assert_eq!(cluster[follower].call(&ack, "").unwrap().status, 204);
}

fn resume(cluster: &Cluster, node: usize, id: &str) -> (Mqtt, bool) {
    let hello = Hello { id, is_clean: false, will: None, expiry_s: 3600 };
    Mqtt::open(cluster[node].addresses.mqtt, Version::V5, &hello).unwrap()
}

#[test]
fn mqtt_sessions_survive_the_leader_and_wills_are_published_once() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let mut client = cluster.client(follower);
    client.lines("DECLARE queue:wills\nBIND exchange:amq.topic queue:wills key:gone").unwrap();
    let hello = Hello { id: "device", is_clean: true, will: Some(("gone", "device")), expiry_s: 0 };
    let leader = cluster.leader();
    let (mut device, _) = Mqtt::open(cluster[leader].addresses.mqtt, Version::V5, &hello).unwrap();
    assert!(device.publish_acked(("state", "retained"), true, &[]).unwrap() < 0x80);
    let (mut subscriber, _) = resume(&cluster, follower, "subscriber");
    subscriber.subscribe("data", 1).unwrap();
    subscriber.disconnect().unwrap();
    let (mut publisher, _) = resume(&cluster, follower, "publisher");
    publisher.publish(("data", "exactly once"), 2, 7).unwrap();
    assert_eq!(publisher.number(PubRec).unwrap(), 7);
    // A follower that starts must not publish the wills that it finds.
    cluster.restart(3 - leader - follower);
    assert_eq!(ready(&mut client, "wills"), 0);

    cluster.kill_leader();

    let follower = cluster.follower();
    let (mut publisher, is_resumed) = resume(&cluster, follower, "publisher");
    assert!(is_resumed);
    publisher.send(&packet(0x3c, &[&text("data"), &[0, 7, 0], b"exactly once"])).unwrap();
    assert_eq!(publisher.number(PubRec).unwrap(), 7);
    publisher.answer(PubRel, 7).unwrap();
    assert_eq!(publisher.number(PubComp).unwrap(), 7);
    assert_eq!(publisher.publish_acked(("data", "last"), false, &[]).unwrap(), 0);
    let (mut subscriber, is_resumed) = resume(&cluster, follower, "subscriber");
    assert!(is_resumed);
    for expected in ["exactly once", "last"] {
        let message = subscriber.message().unwrap();
        assert_eq!(message.payload, expected);
        subscriber.answer(PubAck, message.id).unwrap();
    }
    subscriber.subscribe("state", 0).unwrap();
    assert_eq!(subscriber.message().unwrap().payload, "retained");
    let mut client = cluster.client(follower);
    until("the will is published", || ready(&mut client, "wills") > 0);
    assert_eq!(bodies(&client.drain("wills").unwrap()), ["device"]);
}

#[test]
fn a_clean_transfer_marks_only_unacked_messages_as_redelivered() {
    let mut cluster = Cluster::launched(3, Node::forward_connections);
    for (queue, is_sigterm) in [("transferred", false), ("stopped", true)] {
        let (leader, follower) = (cluster.leader(), cluster.follower());
        let mut consumer = cluster.client(follower);
        consumer.line(&format!("DECLARE queue:{queue}")).unwrap();
        publish(&mut consumer, queue, &["unacked", "second", "third"]);
        consumer.line(&format!("GET queue:{queue}")).unwrap();
        if is_sigterm {
            cluster[leader].stop().unwrap();
        } else {
            cluster.lead(follower);
        }
        let leader = cluster.leader();
        let messages = cluster.client(leader).drain(queue).unwrap();
        assert_eq!(bodies(&messages), ["unacked", "second", "third"]);
        let marks: Vec<_> = messages.iter().map(|it| it.redelivered.is_some()).collect();
        assert_eq!(marks, [true, false, false], "{queue}");
    }
}

#[test]
fn without_a_majority_nothing_is_confirmed_and_every_protocol_reports_it() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    client.line("DECLARE queue:q").unwrap();
    for follower in (0..3).filter(|node| *node != leader) {
        cluster[follower].kill();
    }
    match client.put("queue:q", b"unknown") {
        Err(ClientError::Refused(error)) => assert_eq!(error.number, 705, "{error}"),
        other => assert!(matches!(other, Err(ClientError::Closed)), "{other:?}"),
    }
    cluster.wait_status(leader, "no majority", |status| status["state"] == "no-majority");
    let node = &cluster[leader];
    assert!(!node.is_ready());
    assert_eq!(node.call("GET /livez", "").unwrap().status, 200);
    // Each client waits for five seconds.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let error = Client::raw(node.addresses.native).unwrap().refused("CONNECT").unwrap();
            assert!(error.number == 704 && error.sentence.starts_with("no majority:"), "{error}");
        });
        scope.spawn(|| {
            let problem = node.call("POST /v1/queues/q/messages", "rejected").unwrap().is(503);
            assert_eq!(problem["name"], "no-leader");
        });
        scope.spawn(|| {
            let mut mqtt = Mqtt::raw(node.addresses.mqtt, Version::V5).unwrap();
            let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
            mqtt.send(&hello.packet(Version::V5)).unwrap();
            assert_eq!(mqtt.expect(ConnAck).unwrap().body[1], 0x88);
        });
        scope.spawn(|| assert_eq!(amqp_close_code(Amqp::raw(node.addresses.amqp).unwrap()), 320));
    });
    cluster.start_all();
    assert!(!bodies(&cluster.client(leader).drain("q").unwrap()).contains(&"rejected".to_owned()));
}

/// Follows the handshake until the broker closes the connection.
fn amqp_close_code(mut amqp: Amqp) -> u16 {
    amqp.send(&GREETING).unwrap();
    loop {
        let method = amqp.hear().unwrap();
        if method.id == id::START {
            amqp.say(0, MethodId(10, 11), |it| {
                it.table(|_| {}).short(b"PLAIN").long(b"\0guest\0guest").short(b"en_US")
            })
            .unwrap();
        } else if method.id == id::TUNE {
            amqp.say(0, MethodId(10, 31), |it| it.u16(2047).u32(131_072).u16(0)).unwrap();
            amqp.say(0, MethodId(10, 40), |it| it.short(b"/").short(b"").u8(0)).unwrap();
        } else {
            assert_eq!(method.id, id::CLOSE);
            return method.code();
        }
    }
}
