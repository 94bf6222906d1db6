//! The clients of a surviving node see a leader change as a pause.

mod http;
mod mqtt;
mod transactions;
mod websocket;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::{Cluster, Node};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use rustix::process::Signal;

const PATIENCE: Duration = Duration::from_secs(30);

fn long_drain(node: &mut Node) {
    node.set("COURANT_DRAIN", "60s");
}

fn amqp(node: &Node) -> Amqp {
    let client = Amqp::open(node.addresses.amqp).unwrap();
    client.set_timeout(PATIENCE).unwrap();
    client
}

/// Returns a worker that holds a job, and the command that acks it.
fn worker(cluster: &Cluster, node: usize, queue: &str) -> (Client, String) {
    let mut client = cluster.client(node);
    client.line(&format!("DECLARE queue:{queue}")).unwrap();
    client.publish(&format!("queue:{queue}"), b"job").unwrap();
    client.line(&format!("SUB queue:{queue} visibility:3600000")).unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    (client, format!("ACK msg_id:{handle} confirm:synced"))
}

fn counts(client: &mut Client, queue: &str) -> [String; 2] {
    let stats = client.line(&format!("STATS queue:{queue}")).unwrap();
    ["ready", "open"].map(|key| field(&stats, key).unwrap().to_owned())
}

fn cluster_with(shards: u16) -> Cluster {
    if shards > 1 { Cluster::sharded(3, shards) } else { Cluster::busy(|_| {}) }
}

/// Publishes numbers with confirms, 20 at a time, and then an empty message.
fn publish(mut client: Amqp, is_over: &AtomicBool) {
    client.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    let (basic, mut sent) = (Basic { delivery_mode: Some(2), ..Basic::default() }, 0_u64);
    while !is_over.load(SeqCst) {
        for _ in 0..20 {
            sent += 1;
            client.publish(("amq.fanout", ""), basic, sent.to_string().as_bytes()).unwrap();
        }
        while client.expect(id::ACK).unwrap().tag() < sent {}
    }
    client.publish(("amq.fanout", ""), basic, b"").unwrap();
    client.expect(id::ACK).unwrap();
}

/// Acks each number once, in order. `longest_ms` gets the longest pause.
fn consume(client: &mut Amqp, queue: &str, received: &AtomicU64, longest_ms: &AtomicU64) {
    client.call(1, MethodId(60, 10), |it| it.u32(0).u16(50).u8(0)).unwrap();
    let (consume, queue) = (MethodId(60, 20), queue.as_bytes());
    client.call(1, consume, |it| it.u16(0).short(queue).short(b"").u8(0).u32(0)).unwrap();
    for tag in 1_u64.. {
        let start = Instant::now();
        let body = client.expect(id::DELIVER).unwrap().body();
        longest_ms.fetch_max(start.elapsed().as_millis().try_into().unwrap(), SeqCst);
        client.say(1, id::ACK, |it| it.u64(tag).u8(0)).unwrap();
        if body.is_empty() {
            return;
        }
        assert_eq!(body, tag.to_string());
        received.store(tag, SeqCst);
    }
}

/// Waits until each counter has grown.
fn all_grow(counters: &[AtomicU64], by: u64) {
    for counter in counters {
        let before = counter.load(SeqCst);
        until("messages flow", || counter.load(SeqCst) > before + by);
    }
}

/// Sets a flag when it is dropped, so that a failed test still ends.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Sends numbers to a queue on each shard. Those on the odd shards are exclusive.
fn see_no_close_gap_or_second_delivery(shards: u16) {
    let mut cluster = cluster_with(shards);
    let (mut slow, ack) = worker(&cluster, 0, "slow");
    let queues: Vec<_> = (0..shards).map(|shard| cluster.name_on("numbers", shard)).collect();
    let mut consumers: Vec<_> = queues.iter().map(|_| amqp(&cluster[0])).collect();
    for ((queue, consumer), flags) in queues.iter().zip(&mut consumers).zip([2, 4].repeat(8)) {
        consumer.declare(queue, flags, |_| {}).unwrap();
        let bound = consumer.call(1, MethodId(50, 20), |it| {
            it.u16(0).short(queue.as_bytes()).short(b"amq.fanout").short(b"").u8(0).u32(0)
        });
        assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
    }
    let received: Vec<_> = queues.iter().map(|_| AtomicU64::new(0)).collect();
    let (publisher, is_over, longest_ms) =
        (amqp(&cluster[0]), AtomicBool::new(false), &AtomicU64::new(0));
    let mut pauses = BTreeMap::<_, Vec<_>>::new();
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| publish(publisher, &is_over));
        for ((consumer, queue), received) in consumers.iter_mut().zip(&queues).zip(&received) {
            scope.spawn(move || consume(consumer, queue, received, longest_ms));
        }
        cluster.change_leaders(100, |change| {
            all_grow(&received, 100);
            assert_eq!(counts(&mut slow, "slow"), ["0", "1"]);
            pauses.entry(change.to_owned()).or_default().push(longest_ms.swap(0, SeqCst));
        });
    });
    slow.line(&ack).unwrap();
    assert_eq!(counts(&mut slow, "slow"), ["0", "0"]);
    for queue in &queues {
        until("all numbers are acked", || counts(&mut slow, queue) == ["0", "0"]);
    }
    for (change, mut pauses) in pauses {
        pauses.sort_unstable();
        println!("pauses after a {change}, in ms: {pauses:?}");
    }
}

#[test]
fn amqp_clients_see_no_close_gap_or_second_delivery() {
    see_no_close_gap_or_second_delivery(1);
}

#[test]
fn amqp_clients_of_six_shards_see_no_close_gap_or_second_delivery() {
    see_no_close_gap_or_second_delivery(6);
}

/// Starts an auto-ack consumer.
fn listen(client: &mut Amqp, queue: &str) {
    let reply = client
        .call(1, MethodId(60, 20), |it| it.u16(0).short(queue.as_bytes()).short(b"").u8(2).u32(0));
    assert_eq!(reply.unwrap().id, id::CONSUME_OK);
}

/// Sends each request back to its reply address, until two callers have sent an empty one.
fn echo(mut server: Amqp) {
    let mut callers = 2;
    while callers > 0 {
        let request = server.expect(id::DELIVER).unwrap();
        let to = request.basic().reply_to.unwrap();
        server.publish(("", to), Basic::default(), request.body().as_bytes()).unwrap();
        callers -= usize::from(request.body().is_empty());
    }
}

/// Makes five calls at a time, and expects each reply once and in order.
fn call(mut client: Amqp, reply_to: &str, replies: &AtomicU64, is_over: &AtomicBool) {
    listen(&mut client, reply_to);
    let basic = Basic { reply_to: Some(reply_to), ..Basic::default() };
    let mut exchange = |bodies: Vec<String>| {
        for body in &bodies {
            client.publish(("", "requests"), basic, body.as_bytes()).unwrap();
        }
        for body in bodies {
            assert_eq!(client.expect(id::DELIVER).unwrap().body(), body);
        }
    };
    while !is_over.load(SeqCst) {
        let first = replies.load(SeqCst);
        exchange((first..first + 5).map(|it| it.to_string()).collect());
        replies.store(first + 5, SeqCst);
    }
    exchange(vec![String::new()]);
}

#[test]
fn rpc_clients_get_every_reply_once() {
    let mut cluster = cluster_with(1);
    let [mut server, mut exclusive, direct] = [0; 3].map(|node| amqp(&cluster[node]));
    server.declare("requests", 8, |_| {}).unwrap();
    listen(&mut server, "requests");
    exclusive.declare("replies", 4, |_| {}).unwrap();
    let (is_over, replies): (AtomicBool, [AtomicU64; 2]) = Default::default();
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| echo(server));
        scope.spawn(|| call(exclusive, "replies", &replies[0], &is_over));
        scope.spawn(|| call(direct, "amq.rabbitmq.reply-to", &replies[1], &is_over));
        cluster.change_leaders(10, |_| all_grow(&replies, 10));
    });
    let names = || cluster[0].call("GET /api/queues", "").unwrap().json();
    until("the queues end with their clients", || names() == serde_json::json!([]));
}

#[test]
fn transient_queues_end_with_the_whole_cluster() {
    let mut cluster = Cluster::start(3);
    cluster.client(0).lines("DECLARE queue:transient durable:no\nDECLARE queue:durable").unwrap();
    (0..3).for_each(|node| cluster[node].stop().unwrap());
    cluster.start_all();
    let listed = cluster.done(0, "ls queues");
    assert!(listed.contains("durable") && !listed.contains("transient"), "{listed}");
}

#[test]
fn a_permission_that_is_revoked_during_a_leader_change_ends_its_deliveries() {
    let users = |consume: &str| {
        let own = "configure = ['jobs', 'own']\npublish = ['own']";
        let ann = user("ann", &format!("{own}\nconsume = ['own', {consume}]"));
        format!("{ann}{}", user(ADMIN, &all_on("'#'")))
    };
    let mut cluster = Cluster::launched(3, |node| {
        (node.configuration, node.user) = (users("'jobs', 'amq.fanout'"), Some(ADMIN.to_owned()));
    });
    let node = cluster.follower();
    let address = cluster[node].addresses.amqp;
    let [mut ann, mut admin] =
        ["ann", ADMIN].map(|name| Amqp::raw(address).unwrap().open_as(name, PASSWORD).unwrap());
    for client in [&ann, &admin] {
        client.set_timeout(PATIENCE).unwrap();
    }
    ann.declare("jobs", 2, |_| {}).unwrap();
    listen(&mut ann, "jobs");
    ann.declare("own", 4, |_| {}).unwrap();
    let bound = ann.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(b"own").short(b"amq.fanout").short(b"").u8(0).u32(0)
    });
    assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);

    let killed = cluster.leader();
    cluster[killed].kill();
    for other in cluster.running() {
        cluster[other].reload(users("")).unwrap();
    }
    assert_eq!(ann.hear().unwrap().id, id::CANCEL);
    // On a slow machine, the reload comes after the election. The unbinding then takes a commit.
    admin.declare("committed", 2, |_| {}).unwrap();
    admin.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    admin.publish(("amq.fanout", ""), Basic::default(), b"secret").unwrap();
    admin.expect(id::ACK).unwrap();
    assert!(ann.get("own").unwrap().is_none());
}

#[test]
fn the_metrics_count_a_denial_at_a_follower() {
    let mut cluster = Cluster::launched(3, |node| {
        node.configuration = user("ann", "publish = ['q']") + &user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
    });
    let (leader, node) = (cluster.leader(), cluster.follower());
    let mut ann =
        Amqp::raw(cluster[node].addresses.amqp).unwrap().open_as("ann", PASSWORD).unwrap();
    assert_eq!(ann.declare("q", 2, |_| {}).unwrap().code(), 403);
    let line = r#"courant_denials_total{protocol="amqp",permission="configure"} 1"#;
    until("the leader has the count", || {
        cluster[leader].call("GET /metrics", "").unwrap().body.contains(line)
    });
}

#[test]
fn a_dead_client_with_a_blocked_publish_releases_its_jobs() {
    let mut cluster = Cluster::start(3);
    let node = cluster.follower();
    let (mut dying, _) = worker(&cluster, node, "jobs");
    dying.line("DECLARE queue:full max_length:1 overflow:block").unwrap();
    dying.publish("queue:full", b"first").unwrap();
    dying.send(b"PUB queue:full 6\r\nsecond\r\n").unwrap();
    drop(dying);
    let mut other = cluster.client(node);
    other.line("SUB queue:jobs").unwrap();
    // Without this rule, the job would come when the publish gives up, after 30 seconds.
    assert!(other.message_within(Duration::from_secs(20)).is_ok());
}

#[test]
fn a_stopping_leader_hands_over_first_and_waits_only_for_its_own_clients() {
    let mut cluster = Cluster::launched(3, long_drain);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut own, own_ack) = worker(&cluster, leader, "own");
    let (mut other, other_ack) = worker(&cluster, follower, "other");
    cluster[leader].signal(Signal::TERM).unwrap();
    until("the node fails readiness", || !cluster[leader].is_ready());
    until("another node leads", || cluster.leader() != leader);
    own.line(&own_ack).unwrap();
    assert!(cluster[leader].wait_exit().unwrap().success());
    other.line(&other_ack).unwrap();
    assert_eq!(["own", "other"].map(|queue| counts(&mut other, queue)), [["0", "0"], ["0", "0"]]);
    other.publish("queue:other", b"next").unwrap();
    assert_eq!(other.message().unwrap().redelivered, None);
}

#[test]
fn the_consumers_of_a_stopping_node_get_no_new_job() {
    let mut cluster = Cluster::launched(3, long_drain);
    let (leader, node) = (cluster.leader(), cluster.follower());
    let ((mut slow, last), (mut idle, ack)) =
        (worker(&cluster, node, "slow"), worker(&cluster, node, "idle"));
    cluster[node].signal(Signal::TERM).unwrap();
    until("the node fails readiness", || !cluster[node].is_ready());
    idle.line(&ack).unwrap();
    let mut admin = cluster.client(leader);
    until("the consumer is paused", || {
        admin.publish("queue:idle", b"next").unwrap();
        let Ok(job) = idle.message_within(Duration::from_secs(1)) else { return true };
        idle.line(&format!("ACK msg_id:{}", job.handle.unwrap())).is_err()
    });
    assert!(idle.message_within(Duration::from_secs(3)).is_err());
    slow.line(&last).unwrap();
    assert!(cluster[node].wait_exit().unwrap().success());
}

#[test]
fn a_stopping_node_passes_on_no_ack_without_the_publish_before_it() {
    let mut cluster = Cluster::launched(3, |node| node.set("COURANT_DRAIN", "0s"));
    let (leader, node) = (cluster.leader(), cluster.follower());
    let (mut admin, mut worker) = (cluster.client(leader), amqp(&cluster[node]));
    admin.lines("DECLARE queue:jobs\nDECLARE queue:results").unwrap();
    admin.send("PUB queue:jobs 1\r\nx\r\n".repeat(300).as_bytes()).unwrap();
    let mut admin = cluster.client(leader);
    until("the jobs are stored", || counts(&mut admin, "jobs")[0] == "300");
    worker
        .call(1, MethodId(60, 20), |it| it.u16(0).short(b"jobs").short(b"").u8(0).u32(0))
        .unwrap();
    (0..300).for_each(|_| drop(worker.expect(id::DELIVER).unwrap()));
    for tag in 1..=300 {
        if tag == 10 {
            cluster[node].signal(Signal::TERM).unwrap();
        }
        let _ = worker.publish(("", "results"), Basic::default(), b"result");
        let _ = worker.say(1, id::ACK, |it| it.u64(tag).u8(0));
        std::thread::sleep(Duration::from_millis(2));
    }
    cluster[node].wait_exit().unwrap();
    until("the jobs are requeued", || counts(&mut admin, "jobs")[1] == "0");
    let [jobs, results] =
        ["jobs", "results"].map(|it| counts(&mut admin, it)[0].parse::<u32>().unwrap());
    assert!(results > 0 && jobs + results >= 300, "{jobs} jobs and {results} results");
}

#[test]
fn a_stopping_node_closes_a_blocked_publisher_after_its_idle_clients() {
    // The node waits for one second, which a busy machine can exceed. Such an attempt is repeated.
    let mut cluster = Cluster::launched(3, |node| node.set("COURANT_DRAIN", "0s"));
    for queue in (0..10).map(|attempt| format!("results{attempt}")) {
        let (leader, node) = (cluster.leader(), cluster.follower());
        let (mut admin, mut worker) = (cluster.client(leader), amqp(&cluster[node]));
        admin.line(&format!("DECLARE queue:{queue} max_length:1 overflow:block")).unwrap();
        admin.publish(&format!("queue:{queue}"), b"first").unwrap();
        worker.publish(("", &queue), Basic::default(), b"second").unwrap();
        admin.line(&format!("SUB queue:{queue}")).unwrap();
        let first = admin.message().unwrap().handle.unwrap();
        let mut idle = cluster.client(node);
        let start = Instant::now();
        cluster[node].signal(Signal::TERM).unwrap();
        idle.rest(PATIENCE).unwrap();
        admin.line(&format!("ACK msg_id:{first} confirm:synced")).unwrap();
        let is_in_time = start.elapsed() < Duration::from_millis(700);
        assert!(cluster[node].wait_exit().unwrap().success());
        if is_in_time {
            return assert_eq!(admin.message().unwrap().body, b"second");
        }
        cluster.restart(node);
    }
    panic!("every attempt took too long");
}

#[test]
fn claims_that_no_home_holds_stay_hidden_through_a_transfer_and_a_stop() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.iter_mut().for_each(long_drain);
    cluster[0].forward_connections();
    cluster.start_all();
    cluster.lead(1);
    let claim = |cluster: &Cluster| {
        let claimed = cluster[0].call("POST /v1/queues/jobs/claim?lease=1h", "").unwrap().is(200);
        claimed["messages"][0]["id"].as_str().map(str::to_owned)
    };
    let call = |cluster: &Cluster, route: &str, action: &str, id: &str| {
        let body = serde_json::json!({action: [id]}).to_string();
        cluster[0].call(&format!("POST /v1/queues/jobs/{route}"), &body).unwrap()
    };
    let settle = |cluster: &Cluster, action: &str, id: &str| {
        assert_eq!(call(cluster, "settle", action, id).is(200)["settled"], 1, "{action}");
    };
    let mut client = cluster.client(0);
    client.line("DECLARE queue:jobs visibility:3600000").unwrap();
    let [earlier, late, nacked] = [b"a", b"c", b"b"].map(|body| {
        client.publish("queue:jobs", body).unwrap();
        claim(&cluster).unwrap()
    });
    settle(&cluster, "snooze", &earlier);
    let committed = claim(&cluster).unwrap();
    settle(&cluster, "snooze", &late);
    claim(&cluster).unwrap();
    cluster.lead(2);
    let mut client = cluster.client(1);
    assert_eq!(counts(&mut client, "jobs"), ["0", "0"]);
    settle(&cluster, "nack", &earlier);
    for action in ["reject", "extend"] {
        let response = call(&cluster, "settle", action, &earlier).is(200);
        assert_eq!(response["refused"][0]["problem"]["number"], 502, "{action}: {response}");
    }
    call(&cluster, "commit", "ack", &earlier).is(409);
    settle(&cluster, "ack", &late);
    assert_eq!(claim(&cluster), None);
    settle(&cluster, "extend", &committed);
    cluster[2].signal(Signal::TERM).unwrap();
    assert!(cluster[2].wait_exit().unwrap().success());
    assert_eq!(claim(&cluster), None);
    call(&cluster, "commit", "ack", &committed).is(200);
    settle(&cluster, "nack", &nacked);
    client.line("SUB queue:jobs").unwrap();
    let again = client.message().unwrap();
    assert_eq!((&again.body[..], again.redelivered.is_some()), (&b"b"[..], true));
    assert_eq!(counts(&mut client, "jobs"), ["0", "1"]);
}

#[test]
fn a_connection_administers_its_exclusive_queues_on_every_shard() {
    let mut cluster = Cluster::sharded(3, 3);
    let mut client = cluster.client(0);
    let queues = [0, 1, 2].map(|shard| cluster.name_on("own", shard));
    for queue in &queues {
        client.line(&format!("DECLARE queue:{queue} durable:no exclusive:yes")).unwrap();
        client.publish(&format!("queue:{queue}"), b"x").unwrap();
    }
    client.line("DECLARE queue: durable:no exclusive:yes").unwrap();
    let listed = cluster[0].call("GET /api/connections", "").unwrap().json();
    cluster[1].kill();
    for queue in &queues {
        client.line(&format!("LIST messages queue:{queue}")).unwrap();
        assert_eq!(client.told().len(), 1);
        client.lines(&format!("EXPLAIN queue:{queue}\nPURGE queue:{queue}")).unwrap();
    }
    let name = listed[0]["name"].as_str().unwrap().replace(' ', "%20").replace('>', "%3E");
    cluster[0].call(&format!("DELETE /api/connections/{name}"), "").unwrap().is(204);
    client.rest(PATIENCE).unwrap();
    let names = || cluster[0].call("GET /api/queues", "").unwrap().json();
    until("the queues end with their client", || names() == serde_json::json!([]));
}

#[test]
fn hundreds_of_busy_queues_resume_after_a_crash() {
    // The first workers answer no pings while the others connect.
    let mut cluster = Cluster::busy(|node| node.set("COURANT_NATIVE_PING_INTERVAL", "1h"));
    let node = cluster.follower();
    let mut workers: Vec<_> =
        (0..200).map(|it| worker(&cluster, node, &format!("q{it}"))).collect();
    for (number, (client, _)) in workers.iter_mut().enumerate() {
        client.publish(&format!("queue:q{number}"), b"next").unwrap();
    }
    cluster.kill_leader();
    for (client, ack) in &mut workers {
        client.line(ack).unwrap();
        assert_eq!(client.message().unwrap().body, b"next");
    }
}

#[test]
fn the_jobs_of_a_lost_node_go_to_other_consumers() {
    let mut cluster = Cluster::start(3);
    for kills_leader in [false, true] {
        let (leader, follower) = (cluster.leader(), cluster.follower());
        let (lost, queue) =
            (if kills_leader { leader } else { follower }, kills_leader.to_string());
        let _worker = worker(&cluster, lost, &queue);
        let mut other = cluster.client(3 - leader - follower);
        other.line(&format!("SUB queue:{queue}")).unwrap();
        cluster[lost].kill();
        assert!(other.message_within(PATIENCE).unwrap().redelivered.is_some());
        cluster.restart(lost);
    }
}

#[test]
fn only_the_connections_that_use_a_queue_in_memory_close() {
    let mut cluster = Cluster::launched(3, |node| {
        node.set("COURANT_CLUSTER_TRANSIENT_QUEUES", "memory");
    });
    for is_killed in [false, true] {
        let (leader, node) = (cluster.leader(), cluster.follower());
        let (mut transient, mut durable) = (amqp(&cluster[node]), amqp(&cluster[node]));
        transient.declare("", 4, |_| {}).unwrap();
        transient.call(1, MethodId(20, 40), |it| it.u16(200).short(b"").u32(0)).unwrap();
        durable.declare("q", 2, |_| {}).unwrap();
        if is_killed {
            cluster[leader].kill();
        } else {
            cluster.lead(3 - leader - node);
        }
        assert_eq!(transient.expect(id::CLOSE).unwrap().code(), 320);
        assert!(durable.get("q").unwrap().is_none());
    }
}

#[test]
fn without_a_majority_clients_learn_why_they_are_closed() {
    let mut cluster = Cluster::start(3);
    let node = cluster.follower();
    let mut client = amqp(&cluster[node]);
    (0..3).filter(|it| *it != node).for_each(|it| cluster[it].kill());
    let close = client.expect(id::CLOSE).unwrap();
    assert!(close.text().contains("no majority"), "{}", close.text());
    cluster.start_all();
    cluster.client(node).line("DECLARE queue:q").unwrap();
}

#[test]
fn a_handshake_that_loses_the_leader_gets_a_code_that_clients_retry() {
    let mut cluster =
        Cluster::launched(3, |node| node.set("COURANT_NATIVE_HANDSHAKE_TIMEOUT", "60s"));
    let node = cluster.follower();
    let mut client = Amqp::raw(cluster[node].addresses.amqp).unwrap();
    client.set_timeout(PATIENCE).unwrap();
    client.greet().unwrap();
    (0..3).filter(|it| *it != node).for_each(|it| cluster[it].kill());
    let close = client.call(0, MethodId(10, 40), |it| it.short(b"/").short(b"").u8(0)).unwrap();
    assert_eq!((close.id, close.code()), (id::CLOSE, 320), "{}", close.text());
}

#[test]
fn a_resumed_connection_is_listed_and_can_be_closed() {
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader(), cluster.follower());
    let mut client = amqp(&cluster[node]);
    cluster.lead(3 - leader - node);
    let listed = cluster[node].call("GET /api/connections", "").unwrap().json();
    assert_eq!(listed[0]["channels"], 1, "{listed}");
    let name = listed[0]["name"].as_str().unwrap().replace(' ', "%20").replace('>', "%3E");
    cluster[node].call(&format!("DELETE /api/connections/{name}"), "").unwrap().is(204);
    let close = client.expect(id::CLOSE).unwrap();
    assert_eq!(close.text(), "CONNECTION_FORCED - an administrator closed the connection");
}

#[test]
fn clients_outlast_an_election_with_a_long_timeout() {
    let mut cluster = Cluster::launched(3, |it| it.set("COURANT_CLUSTER_ELECTION_TIMEOUT", "5s"));
    let node = cluster.follower();
    let mut client = amqp(&cluster[node]);
    client.declare("own", 4, |_| {}).unwrap();
    client.publish(("", "own"), Basic::default(), b"kept").unwrap();
    cluster.kill_leader();
    assert_eq!(client.get("own").unwrap().unwrap().body(), "kept");
}
