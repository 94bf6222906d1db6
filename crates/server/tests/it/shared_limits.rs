//! No single queue or client can use up something that all share, and cost grows with the work.

use std::time::Instant;

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::client::ClientError;
use courant_e2e::random::soak_seed;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::amqp::properties::Basic;

const SMALL_POOL: &str = "[memory]\ntransient_bytes = '4MiB'";

#[test]
fn a_forgotten_non_durable_queue_blocks_only_its_own_publishers_and_raises_an_alarm() {
    let site = Site::start(SMALL_POOL);
    site.declare("DECLARE queue:forgotten durable:no\nDECLARE queue:busy durable:no");
    let mut text = site.text(ADMIN);
    let error = (0..500).find_map(|_| text.put("queue:forgotten", &vec![0; 50_000]).err());
    assert!(
        matches!(&error, Some(ClientError::Refused(it)) if it.sentence.contains("forgotten")),
        "{error:?}"
    );
    // Without confirms, a message that is passed over would be lost.
    let mut blocked = site.amqp(ADMIN);
    blocked.publish(("", "forgotten"), Basic::default(), b"waits").unwrap();
    blocked.publish(("", "busy"), Basic::default(), b"behind").unwrap();
    blocked.expect(id::BLOCKED).unwrap();
    site.await_log(&["share of memory", "forgotten"]);
    assert_eq!(site.count("courant_alarm{of=\"transient\"}"), 1);
    let mut other = site.amqp(ADMIN);
    other.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    other.publish(("", "busy"), Basic::default(), b"first").unwrap();
    other.expect(id::ACK).unwrap();
    text.line("PURGE queue:forgotten").unwrap();
    blocked.expect(id::UNBLOCKED).unwrap();
    until("the alarm ends", || site.count("courant_alarm{") == 0);
    let bodies = |queue| courant_e2e::broker::bodies(&site.text(ADMIN).drain(queue).unwrap());
    assert_eq!([bodies("forgotten"), bodies("busy")].concat(), ["waits", "first", "behind"]);
}

#[test]
fn an_mqtt_subscriber_that_never_acks_loses_only_its_own_messages() {
    let site = Site::start(SMALL_POOL);
    let (mut stalled, mut healthy, mut publisher) =
        (site.mqtt(ADMIN, "stalled", 0), site.mqtt(ADMIN, "healthy", 0), site.mqtt(ADMIN, "p", 0));
    stalled.subscribe("t", 1).unwrap();
    healthy.subscribe("t", 1).unwrap();
    let payload = "x".repeat(50_000);
    for _ in 0..200 {
        assert_eq!(publisher.publish_acked(("t", &payload), false, &[]).unwrap(), 0);
        let id = healthy.message().unwrap().id;
        healthy.answer(courant_wire::mqtt::packet::PacketKind::PubAck, id).unwrap();
    }
    site.await_log(&["messages dropped", "slow-subscriber", "stalled"]);
}

#[test]
fn expired_and_replaced_retained_messages_free_their_quota() {
    let site = Site::start("");
    let mut client = site.mqtt(ADMIN, "a", 0);
    client.publish_acked(("lasting", "x"), true, &[]).unwrap();
    client.publish_acked(("brief", "x"), true, &[2, 0, 0, 0, 1]).unwrap();
    until("it has left memory", || {
        let mut reader = site.mqtt(ADMIN, "", 0);
        reader.subscribe("$SYS/broker/retained messages/count", 0).unwrap();
        reader.message().unwrap().payload == "1"
    });
}

#[test]
fn values_are_counted_at_every_depth_before_they_are_parsed() {
    let site = Site::start("");
    site.declare("DECLARE queue:q\nDECLARE topic:t");
    let list = format!("[{}0]", "0,".repeat(1_100_000));
    let requests = [
        (
            "POST /v1/publish",
            r#"{"messages":[{"to":"queue:q","properties":{"headers":{"payload":LIST}}}]}"#,
        ),
        (
            "POST /v1/queues/q/commit",
            r#"{"messages":[{"to":"queue:q","properties":{"ttl":LIST}}]}"#,
        ),
        ("POST /v1/queues/q/settle", r#"{"delay":LIST}"#),
        ("PATCH /v1/queues/q", r#"{"payload":LIST}"#),
        ("POST /topics/t/messages/batch", "LIST"),
    ];
    for (request, body) in requests {
        assert_eq!(
            site.http(ADMIN).call(request, body.replace("LIST", &list)).unwrap().status,
            413,
            "{request}"
        );
    }
    let body = format!(r#"{{"messages":[{{"to":"queue:q","payload":{list}}}]}}"#);
    assert_eq!(
        site.http(ADMIN).call("POST /v1/publish", body).unwrap().json()["outcomes"][0]["queues"],
        1
    );
}

/// Adds items in ten rounds, and requires that the last rounds cost about as much as the first.
/// Times are compared only in a soak run.
fn assert_linear(site: &Site, total: usize, mut add: impl FnMut(std::ops::Range<usize>)) {
    let written = || {
        let io = std::fs::read_to_string(format!("/proc/{}/io", site.server().pid())).unwrap();
        io.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse::<u64>().unwrap()
    };
    let round = |number| {
        let (start, before) = (Instant::now(), written());
        add(number * total / 10..(number + 1) * total / 10);
        (written() - before, start.elapsed())
    };
    let rounds: Vec<_> = (0..10).map(round).collect();
    println!("{total} items; bytes written and time of each tenth: {rounds:?}");
    // The least of three rounds leaves out the preallocation of a segment and snapshots.
    let least = |some: &[(u64, std::time::Duration)]| {
        (some.iter().map(|it| it.0).min().unwrap(), some.iter().map(|it| it.1).min().unwrap())
    };
    // Only the first round can use the space that was preallocated at startup.
    let (first, last) = (least(&rounds[1..4]), least(&rounds[7..]));
    assert!(last.0 <= 2 * first.0, "{rounds:?}");
    assert!(soak_seed().is_none() || last.1 <= 3 * first.1, "{rounds:?}");
}

#[test]
fn a_subscription_costs_the_same_however_many_the_session_has() {
    let mut site = Site::start("");
    let total = if soak_seed().is_some() { 10_000 } else { 1_000 };
    let mut client = site.mqtt(ADMIN, "hub", 600);
    assert_linear(&site, total, |numbers| {
        numbers.for_each(|number| {
            assert_eq!(client.subscribe(&format!("devices/{number}/+"), 1).unwrap(), 1);
        });
    });
    let batches = site.count("courant_batches_committed_total");
    client.subscribe("devices/7/+", 1).unwrap();
    assert_eq!(site.count("courant_batches_committed_total"), batches, "nothing has changed");
    site.kill();
    let mut client = site.mqtt(ADMIN, "hub", 600);
    site.text(ADMIN).put(&format!("topic:devices.{}.x", total - 1), b"last").unwrap();
    assert_eq!(client.message().unwrap().payload, "last");
}

#[test]
fn a_schedule_costs_the_same_however_many_there_are() {
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let (mut client, mut http) = (site.text(ADMIN), site.http(ADMIN));
    let total = if soak_seed().is_some() { 100_000 } else { 1_000 };
    assert_linear(&site, total, |numbers| {
        for number in numbers {
            client
                .line(&format!("DECLARE schedule:s{number} cron:0%200%2029%202%20* to:queue:q"))
                .unwrap();
            if number % 100 == 0 {
                http.call("GET /v1/schedules?count=1", "").unwrap().is(200);
            }
        }
    });
}
