//! Results, dead letters and subscribers are treated as parts of their owners.

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;
use courant_e2e::http::Http;
use serde_json::Value;

/// The declarations of an SDK's worker.
const PAY: &str =
    "DECLARE queue:pay\nDECLARE queue:pay/results message_ttl:86400000 dead_letter:none";

/// Publishes jobs to `pay`, and completes each with a result.
fn run_jobs(client: &mut Client, count: usize) {
    for _ in 0..count {
        let id = client.publish("queue:pay", b"job").unwrap();
        client.line("GET queue:pay").unwrap();
        let handle = client.message().unwrap().handle.unwrap();
        client.lines(&format!("BEGIN\nACK msg_id:{handle}")).unwrap();
        client.put(&format!("queue:pay/results correlation_id:{id}"), b"42").unwrap();
        client.line("COMMIT").unwrap();
    }
}

fn show(broker: &Broker, queue: &str) -> Value {
    broker.json(&format!("show {queue} --json")).remove(0)
}

fn get(http: &mut Http, path: &str) -> Value {
    http.call(&format!("GET {path}"), "").unwrap().body.parse().unwrap()
}

/// Returns the stderr of a command that succeeds.
#[track_caller]
fn warnings(broker: &Broker, line: &str) -> String {
    let ended = broker.run(line);
    assert_eq!(ended.code(), Some(0), "{ended:?}");
    ended.stderr
}

#[test]
fn results_follow_only_the_policies_that_are_meant_for_them() {
    for flag in ["", " --operator"] {
        let broker = Broker::start();
        broker.done(&format!("policy set p ^pay max-length=2 max-bytes=9000 message-ttl=1h{flag}"));
        let mut client = broker.client();
        client.lines(PAY).unwrap();
        run_jobs(&mut client, 3);
        let results = show(&broker, "pay/results");
        assert_eq!(results["message_ttl"], 86_400_000);
        assert_ne!(results["max_bytes"], 9000);
        broker.done(&format!("policy set r /results$ max-length=3 --priority 1{flag}"));
        client.line("DECLARE queue:pay/results/results").unwrap();
        assert_eq!(show(&broker, "pay/results/results")["max_length"], 3);
        assert!(broker.done("explain pay").contains("Jobs cannot store their results"));
    }
}

#[test]
fn an_operator_limits_the_size_of_results_only_together_with_all_queues() {
    let broker = Broker::start();
    let declared = format!("{PAY}\nDECLARE queue:pay2\nDECLARE queue:pay2/results");
    broker.client().lines(&declared).unwrap();
    for (pattern, expected) in [("^pay", false), (".*", true)] {
        broker.done(&format!("policy set p {pattern} max-bytes=9000 --operator"));
        for queue in ["pay/results", "pay2/results"] {
            assert_eq!(show(&broker, queue)["max_bytes"] == 9000, expected, "{pattern} {queue}");
        }
    }
}

#[test]
fn results_that_never_expire_are_a_backlog() {
    let site = Site::start("");
    site.declare("DECLARE queue:lab\nDECLARE queue:lab/results");
    site.text(ADMIN).put("queue:lab/results", b"x").unwrap();
    assert_eq!(site.count("courant_queue_ready"), 1);
}

#[test]
fn a_name_alone_does_not_make_a_results_queue() {
    let mut broker = Broker::start();
    broker.done("policy set p ^ max-length=2 max-attempts=5");
    let declared = "DECLARE queue:lab/results\nDECLARE topic:t\nDECLARE topic:t name:results";
    broker.client().lines(declared).unwrap();
    for queue in ["lab/results", "t/results"] {
        assert_eq!(show(&broker, queue)["max_length"], 2);
    }
    for _ in 0..2 {
        broker.done("pub lab/results x");
    }
    // A replay and a snapshot derive the same settings as the running broker.
    for (change, is_limited) in [("declare lab", false), ("delete lab", true)] {
        broker.done(change);
        assert_eq!(show(&broker, "lab/results")["max_attempts"], 5);
        for next in [Broker::kill, Broker::restart, |_: &mut Broker| ()] {
            assert_eq!(broker.client().put("queue:lab/results", b"x").is_err(), is_limited);
            next(&mut broker);
        }
    }
}

#[test]
fn results_are_no_backlog() {
    let site = Site::start("");
    site.declare(PAY);
    run_jobs(&mut site.text(ADMIN), 3);
    let mut http = site.http(ADMIN);
    assert_eq!(get(&mut http, "/v1/overview")["ready"], 0);
    assert_eq!(get(&mut http, "/api/overview")["queue_totals"]["messages"], 0);
    assert_eq!((site.count("courant_queue_ready"), site.count("courant_queue_results")), (0, 3));
    let explained = site.done(&format!("explain pay/results --user {ADMIN} --password {PASSWORD}"));
    assert!(explained.contains("need no consumer"), "{explained}");
    let mut operator = site.text(ADMIN);
    operator.line("GET queue:pay/results").unwrap();
    let handle = operator.message().unwrap().handle.unwrap();
    operator.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    assert_eq!(site.count("courant_queue_ready"), 0);
    // A consumer makes them work again.
    let mut consumer = site.text(ADMIN);
    consumer.line("SUB queue:pay/results credit:1").unwrap();
    consumer.message().unwrap();
    assert_eq!(site.count("courant_queue_ready"), 1);
}

#[test]
fn expiry_in_a_queue_that_is_only_named_like_results_is_reported() {
    let site = Site::start("");
    site.declare("DECLARE queue:lab/results message_ttl:1");
    site.text(ADMIN).put("queue:lab/results", b"x").unwrap();
    site.await_log(&["expired", "lab/results"]);
}

#[test]
fn a_full_namespace_can_store_results() {
    let site = Site::start("[limits]\nqueues_per_namespace_max = 1\n");
    let mut client = site.text(ADMIN);
    client.lines(PAY).unwrap();
    for name in ["other", "other/results", "pay/results/results"] {
        client.refused(&format!("DECLARE queue:{name}")).unwrap();
    }
}

#[test]
fn a_topology_file_and_a_deletion_keep_results() {
    let broker = Broker::start();
    broker.client().lines(PAY).unwrap();
    run_jobs(&mut broker.client(), 1);
    broker.run_with("apply - --delete", "[queues.pay]\n").success().unwrap();
    assert_eq!(show(&broker, "pay/results")["ready"], 1);
    assert!(!broker.done("export").contains("results"));
    broker.done("set pay/results message-ttl=default");
    assert!(broker.done("export").contains("pay/results"));
    assert!(warnings(&broker, "delete pay").contains("queue:pay/results was kept, with 1 message"));
}

/// Deletes a topic while its subscriber holds a message, and declares it again.
fn replace_topic(admin: &mut Client, subscriber: &mut Client, topic: &str) {
    let topic = format!("topic:{topic}");
    admin.line(&format!("DECLARE {topic}")).unwrap();
    subscriber.line(&format!("SUB {topic} name:a sub_id:s")).unwrap();
    admin.put(&topic, b"1").unwrap();
    let handle = subscriber.message().unwrap().handle.unwrap();
    admin.lines(&format!("DELETE {topic}\nDECLARE {topic}")).unwrap();
    let notice = subscriber.notice().unwrap();
    assert_eq!((notice.verb, notice.field("sub_id")), ("CANCEL", Some("s")));
    subscriber.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    subscriber.line(&format!("SUB {topic} name:a sub_id:s")).unwrap();
    admin.put(&topic, b"2").unwrap();
    assert_eq!(subscriber.message().unwrap().body, b"2");
}

#[test]
fn a_subscriber_learns_that_its_topic_was_deleted() {
    let broker = Broker::start();
    replace_topic(&mut broker.client(), &mut broker.client(), "t");
}

/// Replaces a topic while its subscribers' queues are consumed by their own names.
fn replace_topic_of_queues(admin: &mut Client, consumer: &mut Client, topic: &str) {
    let replace = format!("DELETE topic:{topic}\nDECLARE topic:{topic}");
    for name in ["running", "transient durable:no", "polled", "abandoned"] {
        admin.line(&format!("DECLARE topic:{topic} name:{name}")).unwrap();
    }
    admin.line(&format!("DECLARE queue:{topic}/unrelated")).unwrap();
    for name in ["running", "transient"] {
        consumer.line(&format!("SUB queue:{topic}/{name} sub_id:{name}")).unwrap();
    }
    let poll = |it: &mut Client, name: &str| it.drain(&format!("{topic}/{name}")).unwrap().len();
    assert_eq!(["polled", "unrelated"].map(|name| poll(admin, name)), [0, 0]);
    admin.lines(&replace).unwrap();
    admin.put(&format!("topic:{topic}"), b"1").unwrap();
    assert_eq!(["polled", "unrelated", "abandoned"].map(|name| poll(admin, name)), [1, 0, 0]);
    assert_eq!([(); 2].map(|()| consumer.message().unwrap().body), [b"1", b"1"]);

    admin.line(&format!("UNBIND exchange:{topic} queue:{topic}/polled")).unwrap();
    admin.lines(&format!("DECLARE topic:{topic}\n{replace}")).unwrap();
    admin.put(&format!("topic:{topic}"), b"2").unwrap();
    assert_eq!(poll(admin, "polled"), 0);
}

#[test]
fn a_new_topic_binds_the_subscribers_that_are_still_consumed() {
    let broker = Broker::start();
    broker.done("declare topic t");
    replace_topic_of_queues(&mut broker.client(), &mut broker.client(), "t");
}

#[test]
fn explain_finds_a_subscriber_that_has_lost_its_topic() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE topic:t\nDECLARE topic:t name:a\nDELETE topic:t").unwrap();
    assert!(broker.done("explain t/a").contains("topic t was deleted"));
    client.line("DECLARE topic:t").unwrap();
    client.line("SUB queue:t/a").unwrap();
    assert!(broker.done("explain t/a").starts_with("The subscriber receives no new messages"));
    assert!(client.told().is_empty());
    broker.restart();
    let explained = broker.done("explain t/a");
    let bind = explained.lines().find(|line| line.contains("courant bind")).unwrap();
    broker.shell(bind).success().unwrap();
    assert!(!broker.done("explain t/a").contains("not bound"));
}

#[test]
fn another_exchange_is_not_deleted_as_a_topic() {
    let site = Site::start("");
    for options in ["kind:direct", "kind:topic", "kind:fanout internal:yes"] {
        site.declare(&format!("DECLARE exchange:x {options}"));
        assert_eq!(site.text(ADMIN).refused("DELETE topic:x").unwrap().number, 202);
        assert_eq!(site.http(ADMIN).call("DELETE /v1/topics/x", "").unwrap().status, 404);
        site.declare("DELETE exchange:x");
    }
}

#[test]
fn topics_on_other_shards_behave_alike() {
    let cluster = Cluster::sharded(1, 2);
    let (name, mut client) = (cluster.name_on("t", 1), cluster.client(0));
    client.lines(&format!("DECLARE exchange:{name}\nDECLARE queue:q")).unwrap();
    assert_eq!(client.refused(&format!("DELETE topic:{name}")).unwrap().number, 202);
    let ended = cluster.run(0, &format!("bind {name} q -k *.error"));
    assert!(ended.stderr.contains("matches only itself"), "{ended:?}");
    client.line(&format!("DELETE exchange:{name}")).unwrap();
    replace_topic(&mut client, &mut cluster.client(0), &name);
    replace_topic_of_queues(&mut client, &mut cluster.client(0), &name);
}

#[test]
fn a_misleading_binding_key_gets_a_warning() {
    let broker = Broker::start();
    let declared =
        "DECLARE queue:q\nDECLARE exchange:d\nDECLARE exchange:p kind:topic\nDECLARE topic:f";
    broker.client().lines(declared).unwrap();
    for (line, warning) in [
        ("bind d q -k *.error", "matches only itself"),
        ("bind d q -k app.>", "matches only itself"),
        ("sub exchange:d -k # --timeout 1ms", "matches only itself"),
        ("bind p q -k app*", "takes literally"),
        ("bind p q -k a/+/b", "takes literally"),
        ("bind f q -k error", "filters nothing"),
        ("bind d q -k error", ""),
        ("bind p q -k *.error", ""),
        ("unbind d q -k *.error", ""),
    ] {
        let stderr = warnings(&broker, line);
        assert!(
            stderr.contains(warning) && stderr.is_empty() == warning.is_empty(),
            "{line}: {stderr}"
        );
    }
}

#[test]
fn a_script_is_warned_about_a_message_that_reaches_no_queue() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE queue:q\nDECLARE exchange:d\nDECLARE topic:t").unwrap();
    client.line("BIND exchange:d queue:q key:error").unwrap();
    for line in ["pub exchange:d x -k eror", "pub exchange:d x --json", "pub topic:t x"] {
        assert!(warnings(&broker, line).contains("not routed to any queue"), "{line}");
    }
    assert_eq!(broker.run_with("pub topic:t --lines", "1\n2\n").stderr.lines().count(), 1);
    client.line("SUB topic:t mode:live").unwrap();
    for line in ["pub topic:t x", "pub exchange:d x -k error", "pub q x --dedup-key k"].repeat(2) {
        assert_eq!(warnings(&broker, line), "", "{line}");
    }
}

#[test]
fn a_warning_causes_no_denial() {
    let site = Site::start(&user("ann", "publish = ['t']"));
    site.declare("DECLARE topic:t");
    let stderr = warnings(&site, &format!("pub topic:t x --user ann --password {PASSWORD}"));
    assert!(stderr.contains("not routed to any queue"), "{stderr}");
    assert_eq!(site.count("courant_denials_total"), 0);
}

#[test]
fn a_policy_that_excludes_a_queue_skips_its_dead_letters_and_results() {
    for flag in ["", " --operator"] {
        let broker = Broker::start();
        broker
            .client()
            .lines(&format!("{PAY}\nDECLARE queue:pay/dead\nDECLARE queue:tmp"))
            .unwrap();
        for (pattern, expected) in [
            ("^(?!pay$)", [false, false, true]),
            ("^pay/", [true, true, false]),
            ("^pay.+", [true, true, false]),
            ("/dead$", [true, false, false]),
        ] {
            broker.done(&format!("policy set idle {pattern} expires=1h{flag}"));
            let expires = |queue| show(&broker, queue)["expires"] == 3_600_000;
            assert_eq!(["pay/dead", "pay/results", "tmp"].map(expires), expected, "{pattern}");
        }
    }
}
