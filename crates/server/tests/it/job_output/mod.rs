//! A job is not gone before its output is stored, and no worker waits for its own ack.

mod amqp;
mod closed_clients;
mod faults;
mod named;
mod worker;

use std::thread::sleep;
use std::time::Duration;

use courant_e2e::broker::site::{ADMIN, Addresses, Site, all_on, user};
use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::cluster::{Cluster, poll};
use courant_e2e::mqtt::{packet, text};
use courant_wire::amqp::Basic;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::mqtt::PacketKind;
use worker::{Protocol, Worker};

/// Thresholds that no ack can get below.
const ALARMS: [&str; 2] =
    ["limits.disk_free_min_bytes = '1000TiB'", "limits.memory_max_bytes = '1MiB'"];
/// The time that an ack gets to take effect by mistake.
const GRACE: Duration = Duration::from_millis(400);
/// This is shorter than the wait of a publish for a full queue.
const PROMPTLY: Duration = Duration::from_secs(20);

/// Returns the number of ready and unacked messages.
fn length(admin: &mut Client, queue: &str) -> u32 {
    let fields = admin.line(&format!("STATS queue:{queue}")).unwrap();
    ["ready", "open"].iter().map(|it| field(&fields, it).unwrap().parse::<u32>().unwrap()).sum()
}

fn await_length(admin: &mut Client, queue: &str, count: u32) {
    let reached = poll(PROMPTLY, || (length(admin, queue) == count).then_some(()));
    assert!(reached.is_some(), "{queue} has {} messages, not {count}", length(admin, queue));
}

/// Declares a queue with one message.
fn declare(admin: &mut Client, queue: &str, settings: &str) {
    admin.line(&format!("DECLARE queue:{queue} {settings}")).unwrap();
    admin.publish(&format!("queue:{queue}"), b"job").unwrap();
}

/// Declares one queue of jobs for each protocol, which has its name.
fn declare_jobs(admin: &mut Client) -> [String; 5] {
    let queues = Protocol::ALL.map(|protocol| format!("{protocol:?}"));
    for queue in &queues {
        declare(admin, queue, "");
    }
    queues
}

/// Lets a worker of each protocol publish to `results` and ack its job.
fn forward_jobs(at: Addresses) -> [Box<dyn Worker>; 5] {
    let workers = Protocol::ALL.map(|protocol| {
        let mut worker = protocol.connect(at, &format!("{protocol:?}")).unwrap();
        worker.forward("results").unwrap();
        worker
    });
    sleep(GRACE);
    workers
}

/// Applies a threshold, and waits until the alarms have followed.
fn set_alarm(site: &Site, threshold: &str) {
    site.reload(&format!("{threshold}\n{}", user(&format!("u{}", threshold.len()), "")));
    until("the alarm changes", || (site.count("courant_alarm{") == 0) == threshold.is_empty());
}

#[test]
fn a_shutdown_that_drops_a_result_keeps_its_job() {
    let mut site = Site::launched("", |it| it.with("COURANT_DRAIN", &"1s"));
    let jobs = declare_jobs(&mut site.text(ADMIN));
    declare(&mut site.text(ADMIN), "results", "max_length:1 overflow:block");
    let _workers = forward_jobs(site.addresses());
    site.restart();
    let mut admin = site.text(ADMIN);
    assert_eq!(jobs.map(|it| length(&mut admin, &it)), [1; 5]);
}

#[test]
fn a_queue_that_rejects_publishes_takes_an_unconfirmed_result() {
    let site = Site::start("");
    let mut admin = site.text(ADMIN);
    declare_jobs(&mut admin);
    declare(&mut admin, "results", "max_length:1");
    let _workers = forward_jobs(site.addresses());
    await_length(&mut admin, "results", 6);
    assert!(admin.put("queue:results", b"no job").is_err());
}

#[test]
fn a_full_queue_among_several_takes_unconfirmed_results_until_its_overdraft_is_used_up() {
    let site = Site::start("");
    let (mut admin, mut worker) = (site.text(ADMIN), site.amqp(ADMIN));
    declare(&mut admin, "jobs", "");
    for (queue, settings) in [("results", "max_length:1"), ("audit", "")] {
        declare(&mut admin, queue, settings);
        admin.line(&format!("BIND exchange:amq.fanout queue:{queue}")).unwrap();
    }
    worker
        .call(1, MethodId(60, 20), |it| it.u16(0).short(b"jobs").short(b"").u8(0).u32(0))
        .unwrap();
    worker.expect(id::DELIVER).unwrap();
    for _ in 0..10_001 {
        worker.publish(("amq.fanout", ""), Basic::default(), b"result").unwrap();
    }
    worker.say(1, id::ACK, |it| it.u64(1).u8(0)).unwrap();
    await_length(&mut admin, "jobs", 0);
    await_length(&mut admin, "audit", 10_002);
    await_length(&mut admin, "results", 10_001);
}

#[test]
fn the_job_of_a_worker_that_dies_with_a_blocked_result_is_redelivered() {
    let (site, follower) = (Site::start(""), Site::at_follower(""));
    let forwarding = Cluster::sharded_with(1, 3, |node| {
        node.forward_connections();
        node.configuration = user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
    });
    for at in [site.addresses(), follower.addresses(), forwarding[0].addresses] {
        let mut admin = at.text(ADMIN).unwrap();
        let jobs = declare_jobs(&mut admin);
        declare(&mut admin, "results", "max_length:1 overflow:block");
        for queue in &jobs {
            // A client that gives up on a blocked connection has not crashed.
            admin.line(&format!("DECLARE queue:{queue} change:yes max_attempts:1")).unwrap();
        }
        drop(forward_jobs(at));
        for queue in jobs {
            admin.line(&format!("SUB queue:{queue}")).unwrap();
            assert!(admin.message_within(PROMPTLY).is_ok(), "{queue}");
        }
    }
}

#[test]
fn a_result_and_its_ack_wait_for_the_end_of_an_alarm() {
    for threshold in ALARMS {
        let site = Site::start("");
        let mut admin = site.text(ADMIN);
        let jobs = declare_jobs(&mut site.text(ADMIN));
        site.declare("DECLARE queue:results");
        set_alarm(&site, threshold);
        let _workers = forward_jobs(site.addresses());
        assert_eq!(jobs.each_ref().map(|it| length(&mut admin, it)), [1; 5], "{threshold}");
        set_alarm(&site, "");
        await_length(&mut admin, "results", 5);
        for queue in &jobs {
            await_length(&mut admin, queue, 0);
        }
    }
}

#[test]
fn only_workers_publish_during_a_disk_alarm_that_their_acks_could_end() {
    only_workers_publish("courant_disk_free_bytes", |free| {
        format!("limits.disk_free_min_bytes = {}", free * 2)
    });
}

#[test]
fn only_workers_publish_during_a_memory_alarm_that_their_acks_could_end() {
    let site = only_workers_publish("courant_memory_bytes", |used| {
        format!("limits.memory_max_bytes = {}", used * 3 / 4)
    });
    // Celery's workers greet each other like this before they consume.
    let mut worker = site.amqp(ADMIN);
    worker.publish(("amq.fanout", ""), Basic::default(), b"hello").unwrap();
    worker.say(1, MethodId(50, 10), |it| it.u16(0).short(b"reply").u8(8).u32(0)).unwrap();
    // `connection.blocked` comes first.
    worker.expect(MethodId(10, 60)).unwrap();
    worker.expect(id::QUEUE_DECLARE_OK).unwrap();
    worker.publish(("", "reply"), Basic::default(), b"hello").unwrap();
    await_length(&mut site.text(ADMIN), "reply", 1);
    worker.publish(("", "results"), Basic::default(), b"no job").unwrap();
    sleep(GRACE);
    assert_eq!(length(&mut site.text(ADMIN), "results"), 5);
}

fn only_workers_publish(metric: &str, threshold: fn(u64) -> String) -> Site {
    let site = Site::start("");
    let jobs = declare_jobs(&mut site.text(ADMIN));
    site.declare("DECLARE queue:results");
    // The margin is a share of the threshold, so it needs a broker that is not empty.
    site.declare("DECLARE queue:backlog durable:no");
    let mut admin = site.text(ADMIN);
    for _ in 0..128 {
        admin.publish("queue:backlog", &vec![1; 1 << 19]).unwrap();
    }
    until("the backlog is measured", || site.count(metric) > 64 << 20);
    set_alarm(&site, &threshold(site.count(metric)));
    let _workers = forward_jobs(site.addresses());
    await_length(&mut admin, "results", 5);
    for queue in &jobs {
        await_length(&mut admin, queue, 0);
    }
    assert!(admin.put("queue:results", b"no job").is_err());
    site
}

#[test]
fn a_worker_can_publish_to_its_own_full_queue() {
    let (site, cluster) = (Site::start(""), Cluster::sharded_with_users(1, 3, ""));
    for at in [site.addresses(), cluster[0].addresses] {
        let mut admin = at.text(ADMIN).unwrap();
        for protocol in Protocol::ALL {
            let queue = cluster.name_on(&format!("{protocol:?}"), 1);
            declare(&mut admin, &queue, "max_length:1 overflow:block");
            let mut worker = protocol.connect(at, &queue).unwrap();
            worker.take().unwrap();
            (0..4).for_each(|_| worker.publish(&queue, &"x".repeat(100_000)).unwrap());
            if protocol == Protocol::Mqtt {
                // Messages with `QoS` 0 leave the queue as soon as they are delivered.
                (0..4).for_each(|_| assert_eq!(worker.take().unwrap().len(), 100_000));
                continue;
            }
            await_length(&mut admin, &queue, 5);
            worker.ack().unwrap();
            await_length(&mut admin, &queue, 4);
        }
    }
}

#[test]
fn two_workers_can_publish_to_the_full_queues_of_each_other() {
    let site = Site::start("");
    let mut workers = ["a", "b"].map(|queue| {
        declare(&mut site.text(ADMIN), queue, "max_length:1 overflow:block");
        Protocol::WebSocket.connect(site.addresses(), queue).unwrap()
    });
    for round in 1..=5 {
        workers[0].forward("b").unwrap();
        workers[1].forward("a").unwrap();
        let acks = || site.count("courant_settled_total");
        assert!(poll(PROMPTLY, || (acks() == 2 * round).then_some(())).is_some());
    }
}

#[test]
fn a_worker_can_publish_to_a_full_queue_that_shares_its_prefetch() {
    let site = Site::start("");
    let (mut admin, mut worker) = (site.text(ADMIN), site.amqp(ADMIN));
    declare(&mut admin, "a", "");
    declare(&mut admin, "b", "max_length:1 overflow:block");
    worker.call(1, MethodId(60, 10), |it| it.u32(0).u16(1).u8(1)).unwrap();
    worker.call(1, MethodId(60, 20), |it| it.u16(0).short(b"a").short(b"").u8(0).u32(0)).unwrap();
    worker.expect(id::DELIVER).unwrap();
    worker.call(1, MethodId(60, 20), |it| it.u16(0).short(b"b").short(b"").u8(0).u32(0)).unwrap();
    worker.publish(("", "b"), Basic::default(), b"result").unwrap();
    worker.say(1, id::ACK, |it| it.u64(1).u8(0)).unwrap();
    await_length(&mut admin, "a", 0);
    await_length(&mut admin, "b", 2);
}

#[test]
fn a_retained_result_is_the_output_of_its_job() {
    for site in [Site::start(""), Site::at_follower("")] {
        let (mut admin, mut worker) = (site.text(ADMIN), site.mqtt(ADMIN, "", 0));
        declare(&mut admin, "jobs", "");
        declare(&mut admin, "results", "max_length:1");
        admin.line("BIND exchange:amq.topic queue:results key:done").unwrap();
        worker.subscribe("$queue/jobs", 1).unwrap();
        let job = worker.message().unwrap();
        worker.send(&packet(0x33, &[&text("done"), &[0, 1, 0], b"result"])).unwrap();
        worker.answer(PacketKind::PubAck, job.id).unwrap();
        await_length(&mut admin, "results", 2);
        await_length(&mut admin, "jobs", 0);
    }
}

#[test]
fn a_queue_that_rejects_publishes_takes_the_result_of_a_plain_mqtt_subscriber() {
    for site in [Site::start(""), Site::at_follower("")] {
        let (mut admin, mut worker) = (site.text(ADMIN), site.mqtt(ADMIN, "worker", 60));
        declare(&mut admin, "results", "max_length:1");
        worker.subscribe("jobs", 1).unwrap();
        admin.publish("exchange:amq.topic key:jobs", b"job").unwrap();
        worker.message().unwrap();
        for qos in [0, 1] {
            worker.publish(("$queue/results", "result"), qos, qos.into()).unwrap();
        }
        await_length(&mut admin, "results", 3);
    }
}

#[test]
fn a_slow_listener_does_not_stop_a_worker() {
    let broker = Broker::start();
    let (mut admin, mut listener) = (broker.client(), broker.client());
    broker.done("policy set all .* max-length=5 --operator");
    declare(&mut admin, "jobs", "");
    listener.lines("DECLARE topic:events\nSUB topic:events credit:1").unwrap();
    let mut worker = Client::connect_quiet(broker.address()).unwrap();
    worker.line("SUB queue:jobs req:1").unwrap();
    let handle = worker.message().unwrap().handle.unwrap();
    worker.send("PUB topic:events 1\nx\n".repeat(10_010).as_bytes()).unwrap();
    worker.send(format!("ACK msg_id:{handle}\n").as_bytes()).unwrap();
    await_length(&mut admin, "jobs", 0);
}

#[test]
fn a_publish_with_a_confirm_overdraws_its_own_queue_for_an_ack_or_after_a_moment() {
    let broker = Broker::start();
    let (mut admin, mut client) = (broker.client(), broker.client());
    declare(&mut admin, "q", "max_length:1 overflow:block");
    client.line("SUB queue:q credit:1").unwrap();
    for acks in [true, false] {
        let handle = client.message().unwrap().handle.unwrap();
        client.send(b"PUB queue:q 1\nx\nPING\n").unwrap();
        assert!(matches!(client.reply().unwrap(), Incoming::Pong));
        if acks {
            client.line(&format!("ACK msg_id:{handle}")).unwrap();
        }
        assert!(matches!(client.reply().unwrap(), Incoming::Ok(_)));
        await_length(&mut admin, "q", if acks { 1 } else { 2 });
    }
}

#[test]
fn a_worker_that_exhausts_the_overdraft_gives_its_job_back() {
    let broker = Broker::start();
    let (mut admin, mut worker) =
        (broker.client(), Client::connect_quiet(broker.address()).unwrap());
    declare(&mut admin, "q", "max_length:1 overflow:block");
    worker.line("SUB queue:q credit:1 req:1").unwrap();
    let handle = worker.message().unwrap().handle.unwrap();
    worker.send("PUB queue:q 1\nx\n".repeat(10_000).as_bytes()).unwrap();
    await_length(&mut admin, "q", 10_001);
    worker.send(format!("PUB queue:q 1\nx\nACK msg_id:{handle}\n").as_bytes()).unwrap();
    let last = String::from_utf8(worker.rest(PROMPTLY).unwrap()).unwrap();
    assert!(last.contains("queue-full"), "{last}");
    // The job makes way for the backlog, and then returns.
    admin.line("SUB queue:q credit:1").unwrap();
    assert_eq!(admin.message().unwrap().body, b"x");
    await_length(&mut admin, "q", 10_001);
}

#[test]
fn the_ack_of_a_later_delivery_overtakes_a_blocked_publish() {
    for site in [Site::start(""), Site::at_follower("")] {
        let mut admin = site.text(ADMIN);
        declare(&mut admin, "full", "max_length:1 overflow:block");
        for protocol in [Protocol::Text, Protocol::Binary, Protocol::Amqp, Protocol::Mqtt] {
            let queue = format!("{protocol:?}");
            admin.line(&format!("DECLARE queue:{queue}")).unwrap();
            admin.line(&format!("DECLARE queue:{queue}-seen")).unwrap();
            let mut worker = protocol.connect(site.addresses(), &queue).unwrap();
            worker.publish(&format!("{queue}-seen"), "ready").unwrap();
            await_length(&mut admin, &format!("{queue}-seen"), 1);
            worker.publish("full", "unrelated").unwrap();
            sleep(GRACE * 2);
            admin.publish(&format!("queue:{queue}"), b"job").unwrap();
            worker.take().unwrap();
            worker.ack().unwrap();
            await_length(&mut admin, &queue, 0);
        }
    }
}

#[test]
fn neither_a_blocked_result_nor_its_job_times_out() {
    let broker = Broker::start();
    let (mut admin, mut worker) = (broker.client(), broker.client());
    declare(&mut admin, "results", "max_length:1 overflow:block");
    declare(&mut admin, "jobs", "visibility:8000 max_attempts:1");
    worker.line("SUB queue:jobs").unwrap();
    let handle = worker.message().unwrap().handle.unwrap();
    worker.send(format!("PUB queue:results 1\nx\nPING\nACK msg_id:{handle}\n").as_bytes()).unwrap();
    assert!(matches!(worker.reply().unwrap(), Incoming::Pong));
    let stored = poll(PROMPTLY * 3, || {
        sleep(GRACE);
        worker.send(b"PONG\n").unwrap();
        (length(&mut admin, "results") == 2).then_some(())
    });
    assert!(stored.is_some());
    for _ in ["PUB", "ACK"] {
        assert!(matches!(worker.reply().unwrap(), Incoming::Ok(_)));
    }
}
