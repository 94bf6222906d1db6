//! Memory budgets through the real binary: paged backlogs, route caches, ordering keys, and memory
//! alarms that name their cause and end.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use std::fmt::Write as _;

const MIB: u64 = 1 << 20;

fn stat(broker: &Broker, name: &str) -> u64 {
    broker.json("stats --json")[0][name].as_u64().unwrap()
}

/// Publishes small messages in one write, and waits for the confirm of the last one.
fn fill(broker: &Broker, count: u64, target: impl Fn(u64) -> String) {
    let mut lines = String::new();
    for number in 0..count {
        let request = if number + 1 == count { " req:last" } else { "" };
        writeln!(lines, "PUB {}{request} 8\n{number:08}", target(number)).unwrap();
    }
    let mut client = Client::connect_quiet(broker.address()).unwrap();
    client.send(lines.as_bytes()).unwrap();
    let answer = client.incoming(std::time::Duration::from_mins(1)).unwrap();
    assert!(matches!(answer, Incoming::Ok(_)), "{answer:?}");
}

/// Takes messages, and nacks each with a long delay.
fn postpone(broker: &Broker, count: u64) -> Client {
    let mut worker = Client::connect_quiet(broker.address()).unwrap();
    worker.line("SUB queue:jobs req:sub credit:1000").unwrap();
    for _ in 0..count {
        let handle = worker.message().unwrap().handle.unwrap();
        worker.send(format!("NACK msg_id:{handle} delay:3600000\n").as_bytes()).unwrap();
    }
    worker
}

#[test]
fn retries_leave_memory_and_are_counted_after_a_kill() {
    const JOBS: u64 = 60_000;
    let mut broker = Broker::launched(|it| it.with("COURANT_MEMORY_QUEUE_INDEX_BYTES", &MIB));
    broker.done("declare queue jobs");
    fill(&broker, JOBS, |_| "queue:jobs".into());
    let _worker = postpone(&broker, JOBS);
    let delayed = |broker: &Broker| {
        let counts = broker.client().line("STATS queue:jobs").unwrap();
        field(&counts, "delayed").unwrap().parse::<u64>().unwrap()
    };
    until("all are delayed", || delayed(&broker) == JOBS);
    // The parts are measured once a second.
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    until("the index is within its budget", || stat(&broker, "memory_queue_index_bytes") <= MIB);
    assert!(stat(&broker, "memory_queue_summaries_bytes") < 2 * JOBS);
    broker.kill();
    assert_eq!(delayed(&broker), JOBS);
}

#[test]
fn devices_that_never_repeat_a_topic_share_one_cache_budget() {
    const LIMIT: u64 = 256 * MIB;
    let broker = Broker::launched(|it| it.mqtt().with("COURANT_LIMITS_MEMORY_MAX_BYTES", &LIMIT));
    let address = broker.server().mqtt_address().unwrap();
    let devices = (0..100).map(|number| {
        let id = format!("device-{number}");
        let hello = Hello { id: &id, is_clean: true, will: None, expiry_s: 0 };
        let mut device = Mqtt::open(address, Version::V5, &hello).unwrap().0;
        for request in 0..1_000 {
            device.publish((&format!("fleet/{id}/{request:0100}"), "on"), 0, 0).unwrap();
        }
        device.publish_acked(("fleet/done", ""), false, &[]).unwrap();
        device
    });
    let _devices: Vec<_> = devices.collect();
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    let held = stat(&broker, "memory_route_caches_bytes");
    // Each connection keeps a small table beyond the budget.
    assert!((LIMIT / 32..=LIMIT / 16 + MIB).contains(&held), "{held}");
}

#[test]
fn an_alarm_names_its_cause_and_ends_with_it() {
    let broker = Broker::launched(|launch| {
        let launch = launch.with("COURANT_LIMITS_MEMORY_MAX_BYTES", &(200 * MIB));
        launch.with("COURANT_MEMORY_TRANSIENT_BYTES", &(2048 * MIB))
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.server().pid()));
    assert!(!status.unwrap_or_default().contains("THP_enabled:\t1"), "huge pages are enabled");
    let mut client = broker.client();
    client.line("DECLARE queue:big durable:no").unwrap();
    let body = vec![b'x'; 40_000];
    until("publishing is blocked", || {
        (0..500).any(|_| client.publish("queue:big", &body).is_err())
    });
    until("the alarm is reported", || stat(&broker, "memory_alarm_since") > 0);
    let explained = broker.run("explain queue:big").stdout;
    assert!(explained.contains("mainly because of transient messages"), "{explained}");
    broker.done("purge queue:big");
    until("the alarm has ended", || stat(&broker, "memory_alarm_since") == 0);
    broker.client().publish("queue:big", &body).unwrap();
}

#[test]
fn explain_names_the_limit_on_ordering_keys() {
    const LIMIT: u64 = 128 * MIB;
    // Keys take an eighth of the limit, at 128 bytes each.
    const KEYS: u64 = LIMIT / 8 / 128;
    let broker = Broker::launched(|it| it.with("COURANT_LIMITS_MEMORY_MAX_BYTES", &LIMIT));
    broker.done("declare queue jobs");
    fill(&broker, KEYS + 10, |number| format!("queue:jobs ordering:{number}"));
    let _worker = postpone(&broker, KEYS);
    until("the limit is named", || {
        let explained = broker.run("explain queue:jobs").stdout;
        explained.contains("no memory for more keys") && explained.contains(&KEYS.to_string())
    });
}

#[test]
fn unacked_messages_share_a_limit_that_starves_nobody() {
    const LIMIT: u64 = 112 * MIB;
    const SHARED: u64 = LIMIT / 8 / 128;
    const IDLE: u64 = SHARED / 2 / 256;
    let broker = Broker::launched(|it| it.http().with("COURANT_LIMITS_MEMORY_MAX_BYTES", &LIMIT));
    let mut admin = broker.client();
    admin.lines("DECLARE queue:jobs\nDECLARE queue:other\nDECLARE queue:fresh").unwrap();
    (0..IDLE).for_each(|number| drop(admin.line(&format!("DECLARE queue:idle{number}")).unwrap()));
    fill(&broker, IDLE * 256, |number| format!("queue:idle{}", number / 256));
    fill(&broker, 2, |_| "queue:fresh".into());
    fill(&broker, 1_000, |_| "queue:other".into());
    fill(&broker, 2 * SHARED, |_| "queue:jobs".into());
    let take =
        |client: &mut Client, count| (0..count).for_each(|_| drop(client.message().unwrap()));
    let subscriber = |queue: &str, count| {
        let mut client = Client::connect_quiet(broker.address()).unwrap();
        client.line(&format!("SUB queue:{queue} req:sub credit:60000")).unwrap();
        take(&mut client, count);
        client
    };
    let (first, _second) = (subscriber("jobs", 60_000), subscriber("jobs", SHARED - 60_000));
    let _many = [(); 200].map(|()| subscriber("jobs", 1));
    let mut other = subscriber("other", 256);
    let explained = broker.done("explain queue:other");
    assert!(explained.contains("256 unacked") && explained.contains("no memory"), "{explained}");
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    let claim = http.call("POST /v1/queues/other/claim", "").unwrap();
    assert_eq!(claim.status, 429);
    // Once the reserves are used up too, a queue without unacked messages can still be claimed.
    let _idle: Vec<_> = (0..IDLE).map(|number| subscriber(&format!("idle{number}"), 1)).collect();
    let claims = [(); 2].map(|()| http.call("POST /v1/queues/fresh/claim", "").unwrap().status);
    assert_eq!(claims, [200, 429]);
    broker.done("pause queue:jobs");
    drop(first);
    take(&mut other, 1_000 - 256);
}

#[test]
fn a_long_purge_delivers_none_of_its_messages() {
    let broker = Broker::start();
    broker.done("declare queue jobs");
    fill(&broker, 200_000, |_| "queue:jobs".into());
    let mut client = broker.client();
    client.lines("PURGE queue:jobs\nSUB queue:jobs").unwrap();
    broker.client().publish("queue:jobs", b"new").unwrap();
    assert_eq!(client.message().unwrap().body, b"new");
}

#[test]
fn dead_letters_wait_on_disk_for_a_full_destination_and_arrive_in_order() {
    const JOBS: u64 = 100_000;
    let mut broker = Broker::launched(|it| {
        it.with("COURANT_LIMITS_MEMORY_MAX_BYTES", &(128 * MIB))
            .with("COURANT_MEMORY_QUEUE_INDEX_BYTES", &MIB)
    });
    let declarations = "DECLARE queue:failed\nDECLARE queue:jobs dead_letter:queue:failed\n\
                        DECLARE policy:cap pattern:^failed$ max_length:10";
    broker.client().lines(declarations).unwrap();
    fill(&broker, JOBS, |_| "queue:jobs".into());
    let mut worker = Client::connect_quiet(broker.address()).unwrap();
    worker.line("SUB queue:jobs req:sub credit:1000").unwrap();
    for _ in 0..JOBS {
        let handle = worker.message().unwrap().handle.unwrap();
        worker.send(format!("REJECT msg_id:{handle}\n").as_bytes()).unwrap();
    }
    let all_wait = |broker: &Broker| {
        let sentence = format!("still holds {} dead letters", JOBS - 10);
        until("all wait", || broker.done("explain queue:jobs").contains(&sentence));
    };
    all_wait(&broker);
    until("the log warns", || broker.server().stderr().contains("too many dead letters"));
    // This is confirmed after the rejections are stored.
    broker.done("declare queue later");
    broker.kill();
    all_wait(&broker);
    let mut reader = broker.client();
    reader.lines("DELETE policy:cap\nSUB queue:failed ack:auto").unwrap();
    for number in 0..JOBS {
        assert_eq!(reader.message().unwrap().body, format!("{number:08}").as_bytes());
    }
}

/// The broker's threads have small stacks, and this pattern is compiled recursively.
#[test]
fn a_policy_with_a_long_chain_of_subroutines_is_applied_and_restored() {
    let groups = (2..=50).fold(String::new(), |all, next| format!(r"{all}(a\g<{next}>)"));
    let mut broker = Broker::start();
    let policy = format!("DECLARE policy:deep pattern:(?(DEFINE){groups}(a))x max_length:7");
    broker.client().lines(&format!("DECLARE queue:x\n{policy}")).unwrap();
    broker.kill();
    assert!(broker.done("show queue:x").contains("deep"));
}

#[test]
#[cfg(target_os = "linux")]
fn new_queues_are_rejected_while_the_broker_can_still_restart() {
    let mut broker = Broker::launched(|it| it.amqp().capped(256 * MIB, 1024));
    let declare = |client: &mut Client, name: &str| client.line(&format!("DECLARE queue:{name}"));
    let errors = std::thread::scope(|scope| {
        let (address, declare) = (broker.address(), &declare);
        let clients = (0..32).map(|index| {
            scope.spawn(move || {
                let mut client = Client::connect(address).unwrap();
                (0..5_000).find_map(|it| declare(&mut client, &format!("q{index}.{it}")).err())
            })
        });
        clients.collect::<Vec<_>>().into_iter().map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(errors.iter().all(Option::is_some));
    let errors = format!("{errors:?}");
    assert!(errors.contains("no memory for new queues"), "{errors}");
    let (mut client, mut names) = (broker.client(), (0..).map(|number| format!("r{number}")));
    until("explain names the limit", || {
        names.find(|name| declare(&mut client, name).is_err());
        broker.run("explain").stdout.contains("no memory for new queues")
    });
    Amqp::open(broker.server().amqp_address().unwrap()).expect("the first AMQP client can connect");
    broker.kill();
    declare(&mut broker.client(), "q0.0").unwrap();
    broker.done("delete queue:q0.0");
}
