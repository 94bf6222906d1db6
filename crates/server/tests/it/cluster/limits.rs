//! A cluster has the limits and the results of one node.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{bodies, until};
use courant_e2e::cli;
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::Cluster;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use serde_json::{Value, json};

fn count(client: &mut Client, queue: &str, state: &str) -> u64 {
    let counts = client.line(&format!("STATS queue:{queue}")).unwrap();
    field(&counts, state).unwrap().parse().unwrap()
}

/// Declares one queue on each of three shards.
fn queues(cluster: &Cluster) -> [String; 3] {
    let (mut client, queues) = (cluster.client(0), [0, 1, 2].map(|it| cluster.name_on("q", it)));
    for queue in &queues {
        client.line(&format!("DECLARE queue:{queue}")).unwrap();
    }
    queues
}

/// Calls `step` in a loop while `work` runs.
fn beside(mut step: impl FnMut() + Send, work: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| (0..100_000).take_while(|_| !is_over.load(SeqCst)).for_each(|_| step()));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, SeqCst);
        result.unwrap();
    });
}

#[test]
fn an_unread_exclusive_queue_stops_at_the_limit_for_transient_queues() {
    let mut cluster = Cluster::launched(3, |it| it.set("COURANT_MEMORY_TRANSIENT_BYTES", "1MiB"));
    let node = cluster.follower();
    let (mut client, body) = (cluster.client(node), vec![b'x'; 20_000]);
    client.line("DECLARE queue:unread durable:no exclusive:yes overflow:reject").unwrap();
    let error = (0..2000).find_map(|_| client.publish("queue:unread", &body).err());
    assert!(format!("{error:?}").contains("memory-full"), "{error:?}");
    client.line("PURGE queue:unread").unwrap();
    until("it has capacity again", || client.publish("queue:unread", &body).is_ok());
}

#[test]
fn a_global_prefetch_applies_to_all_shards_together() {
    let mut cluster = Cluster::sharded(3, 3);
    let (queues, mut admin) = (queues(&cluster), cluster.client(0));
    let mut worker = Amqp::open(cluster[0].addresses.amqp).unwrap();
    worker.call(1, MethodId(60, 10), |it| it.u32(0).u16(1).u8(1)).unwrap();
    for queue in queues.iter().map(String::as_bytes) {
        worker
            .call(1, MethodId(60, 20), |it| it.u16(0).short(queue).short(b"").u8(0).u32(0))
            .unwrap();
    }
    for (number, queue) in (0..30).zip(queues.iter().cycle()) {
        admin.publish(&format!("queue:{queue}"), number.to_string().as_bytes()).unwrap();
    }
    let mut received = [const { Vec::new() }; 3];
    for tag in 1..=30 {
        let delivery = worker.expect(id::DELIVER).unwrap();
        let number: usize = delivery.body().parse().unwrap();
        received[number % 3].push(number);
        // The first jobs are slow, so the other messages have to be free for other workers.
        if tag <= 6 {
            until("only one job is unacked", || {
                queues.iter().map(|it| count(&mut admin, it, "open")).sum::<u64>() == 1
            });
        }
        if tag == 3 {
            cluster[1].kill();
        }
        // A second delivery would precede this reply.
        let reply = worker.declare(&queues[0], 1, |_| {}).unwrap();
        assert_ne!(reply.id, id::DELIVER);
        let is_redelivered = delivery.arguments[usize::from(delivery.arguments[0]) + 9] != 0;
        assert!(!is_redelivered || tag > 3);
        worker.say(1, id::ACK, |it| it.u64(tag).u8(0)).unwrap();
    }
    assert!(received.iter().all(|it| it.len() == 10 && it.is_sorted()), "{received:?}");
}

#[test]
fn a_commit_across_shards_names_the_option_that_allows_it() {
    let mut cluster =
        Cluster::sharded_with(3, 3, |it| "[cluster]".clone_into(&mut it.configuration));
    let (queues, mut client) = (queues(&cluster), cluster.client(0));
    let begin = |client: &mut Client| {
        client.line("BEGIN").unwrap();
        for queue in &queues {
            client.put(&format!("queue:{queue}"), b"part").unwrap();
        }
    };
    begin(&mut client);
    let error = client.line("COMMIT").unwrap_err().to_string();
    assert!(error.contains("cluster.split_commits"), "{error}");
    cluster[0].reload("[cluster]\nsplit_commits = true\n".to_owned()).unwrap();
    begin(&mut client);
    client.line("COMMIT").unwrap();
    assert_eq!(queues.each_ref().map(|it| count(&mut client, it, "ready")), [1; 3]);

    let call = |action: &str, body: &Value| {
        let request = format!("POST /v1/queues/{}/{action}", queues[0]);
        cluster[0].call(&request, &body.to_string()).unwrap()
    };
    let claimed = call("claim", &Value::Null).is(200)["messages"][0]["id"].take();
    let commit = |acks: &[&Value], to: &str| {
        let messages =
            [&queues[1], to].map(|it| json!({"to": format!("queue:{it}"), "payload": "x"}));
        call("commit", &json!({"ack": acks, "messages": messages}))
    };
    commit(&[&claimed], "missing").is(404);
    commit(&[&claimed], &queues[2]).is(200);
    commit(&[&claimed], &queues[2]).is(409);
    assert_eq!(queues.each_ref().map(|it| count(&mut client, it, "ready")), [0, 2, 2]);
}

#[test]
fn a_new_leader_starts_with_the_alarms_of_its_node() {
    let mut cluster = Cluster::launched(3, |it| "[limits]".clone_into(&mut it.configuration));
    let (leader, node) = (cluster.leader(), cluster.follower());
    cluster[node].call("PUT /v1/queues/jobs", "{}").unwrap().is(204);
    for index in 0..3 {
        cluster[index].reload("[limits]\ndisk_free_min_bytes = \"900 TiB\"\n".to_owned()).unwrap();
    }
    let publish = |it: &Cluster| it[node].call("POST /v1/queues/jobs/messages", "job").unwrap();
    until("the disk alarm starts", || publish(&cluster).status == 507);
    cluster.lead(3 - leader - node);
    publish(&cluster).is(507);
}

#[test]
fn rebinding_loses_no_message_although_another_queue_has_the_same_key() {
    let cluster = Cluster::sharded(3, 3);
    let [old, new, other] = &queues(&cluster);
    cluster.done(0, "declare exchange shop --type direct");
    cluster.done(0, "declare topic news");
    for binding in [
        format!("shop {old} -k order"),
        format!("shop {other} -k order"),
        format!("topic:news {old}"),
    ] {
        cluster.done(0, &format!("bind {binding}"));
    }
    let (mut publisher, mut client, mut sent) = (cluster.client(1), cluster.client(0), 0_usize);
    let publish = || {
        publisher.publish("exchange:shop key:order", sent.to_string().as_bytes()).unwrap();
        sent += 1;
    };
    beside(publish, || {
        until("the old queue gets messages", || count(&mut client, old, "ready") > 5);
        let moved = cluster.done(2, &format!("rebind {old} {new}"));
        assert_eq!(moved, format!("moved 2 bindings from queue:{old} to queue:{new}\n"));
        let before = count(&mut client, new, "ready");
        until("the new queue gets messages", || count(&mut client, new, "ready") > before + 5);
    });
    let [old_bodies, new_bodies] = [old, new].map(|it| bodies(&client.drain(it).unwrap()));
    assert!(old_bodies.len() < sent && count(&mut client, other, "ready") == sent as u64);
    assert_eq!(old_bodies.iter().chain(&new_bodies).collect::<BTreeSet<_>>().len(), sent);
    assert!(cluster.done(0, &format!("rebind {old} {new}")).starts_with("moved 0 bindings"));
    assert_eq!(cluster.run(0, &format!("rebind {new} missing")).code(), Some(1));
}

#[test]
fn a_backup_has_every_job_that_passes_between_shards() {
    const JOBS: u64 = 30;
    let cluster = Cluster::sharded(3, 3);
    let (queues, mut worker) = (queues(&cluster), cluster.client(1));
    for queue in &queues {
        worker.line(&format!("SUB queue:{queue} credit:{JOBS}")).unwrap();
    }
    for _ in 0..JOBS {
        worker.publish(&format!("queue:{}", queues[0]), &[0]).unwrap();
    }
    let pass_on = || {
        let job = worker.message().unwrap();
        let next = (job.body[0] + 1) % 3;
        worker.publish(&format!("queue:{}", queues[usize::from(next)]), &[next]).unwrap();
        worker.line(&format!("ACK msg_id:{}", job.handle.unwrap())).unwrap();
    };
    let shell = |line: String| {
        let running = cli::shell(cluster[0].addresses.native, &line, cluster.directory());
        running.unwrap().end().unwrap().success().unwrap()
    };
    beside(pass_on, || {
        for round in 0..6 {
            shell(format!("courant backup b{round}/ --data {}", cluster[0].data.display()));
            let report = shell(format!("courant inspect b{round} --json"));
            let report: Value = serde_json::from_str(&report).unwrap();
            let shards = report["shards"].as_array().unwrap();
            let jobs: u64 = shards.iter().map(|it| it["queued_messages"].as_u64().unwrap()).sum();
            assert!(jobs >= JOBS, "backup {round} has {jobs} jobs");
        }
    });
}

#[test]
fn without_a_majority_publishers_are_blocked_and_learn_why() {
    let mut cluster = Cluster::busy(|_| {});
    let node = cluster.follower();
    cluster.client(node).line("DECLARE queue:q").unwrap();
    let (addresses, body) = (cluster[node].addresses, vec![b'x'; 100_000]);
    let mut amqp = Amqp::open(addresses.amqp).unwrap();
    amqp.set_timeout(Duration::from_secs(30)).unwrap();
    let mut http = cluster[node].http().unwrap();
    http.call("POST /v1/queues/q/messages", &body).unwrap().is(200);
    (0..3).filter(|it| *it != node).for_each(|it| cluster[it].kill());
    let before = cluster[node].peak_resident_bytes().unwrap();
    std::thread::scope(|scope| {
        // This would be 1 GB.
        scope.spawn(|| {
            (0..10_000).try_for_each(|_| amqp.publish(("", "q"), Basic::default(), &body))
        });
        let problem = http.call("POST /v1/queues/q/messages", &body).unwrap().is(503);
        assert!(problem["detail"].as_str().unwrap().contains("no majority"), "{problem}");
    });
    let grown = cluster[node].peak_resident_bytes().unwrap() - before;
    assert!(grown < 64 << 20, "the node grew by {grown} bytes");
}

#[test]
fn adding_shards_outlasts_a_node_that_responds_late() {
    let mut cluster = Cluster::busy(|_| {});
    let (leader, slow) = (cluster.leader(), cluster.follower());
    cluster[slow].pause().unwrap();
    std::thread::scope(|scope| {
        let adding =
            scope.spawn(|| cluster[leader].call("POST /v1/cluster/shards", r#"{"count":2}"#));
        std::thread::sleep(Duration::from_secs(6));
        cluster[slow].signal(rustix::process::Signal::CONT).unwrap();
        adding.join().unwrap().unwrap().is(200);
    });
}
