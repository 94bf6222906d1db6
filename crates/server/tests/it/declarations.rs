//! A worker's declaration succeeds after an operator or a publisher has touched its queue.

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_wire::amqp::Field;
use courant_wire::amqp::method::id;
use serde_json::{Value, json};

fn shown(site: &Site, queue: &str) -> Value {
    site.http(ADMIN).call(&format!("GET /v1/queues/{queue}"), "").unwrap().is(200)["policies"]
        .take()
}

#[test]
fn the_changes_of_an_operator_stay_also_after_a_restart() {
    let mut broker = Broker::start();
    let declare = "declare queue q --max-attempts 5 --max-length 9 --retry-delay 10s";
    broker.done(declare);
    broker.done("pause queue:q");
    broker.done("set queue:q max-attempts=8 max-length=default visibility=5m");
    broker.kill();
    broker.done(declare);
    broker.done("declare queue q");
    let queue = &broker.json("ls queues --json")[0];
    let found = json!([queue["paused"], queue["max_attempts"], queue["max_length"]]);
    assert_eq!(found, json!([true, 8, null]));
    broker.refused("declare queue q --retry-delay 11s", "retry_delay");
    broker.refused("declare queue q --message-ttl 1s", "message_ttl");
}

#[test]
fn a_queue_without_settings_gets_those_of_the_first_declaration() {
    for site in [Site::start(""), Site::at_follower("")] {
        site.declare("DECLARE queue:q\nDECLARE queue:q change:yes max_length:7");
        site.declare("DECLARE topic:t\nDECLARE topic:t name:s\nDECLARE queue:q/results");
        site.amqp(ADMIN).declare("classic", 2, |_| {}).unwrap();
        let mut client = site.text(ADMIN);
        for (target, name) in
            [("queue:q", "q"), ("topic:t name:s", "t%2Fs"), ("queue:classic", "classic")]
        {
            client.line(&format!("DECLARE {target} max_attempts:5 max_length:9")).unwrap();
            assert_eq!(shown(&site, name)["max_attempts"], 5);
            let conflict = client.refused(&format!("DECLARE {target} max_attempts:6"));
            assert_eq!(conflict.unwrap().number, 205);
        }
        assert_eq!(shown(&site, "q")["max_length"], 7);
        assert_eq!(client.refused("DECLARE queue:q/results message_ttl:5").unwrap().number, 205);
    }
}

#[test]
fn a_worker_starts_whether_or_not_a_publisher_has_declared_some_of_its_settings_first() {
    let site = Site::start("");
    let [publisher, worker] = ["max_length:9", "max_length:9 max_attempts:5"];
    for (queue, first, second) in [("a", publisher, worker), ("b", worker, publisher)] {
        site.declare(&format!("DECLARE queue:{queue} {first}\nDECLARE queue:{queue} {second}"));
        assert_eq!(shown(&site, queue)["max_attempts"], 5);
    }
}

#[test]
fn amqp_rejects_only_what_conflicts_with_another_declaration() {
    let site = Site::start("");
    let declare = |queue, length| {
        let length = Field::Int(b'I', length);
        let reply =
            site.amqp(ADMIN).declare(queue, 2, |it| _ = it.add("x-max-length", length)).unwrap();
        assert!(reply.id == id::QUEUE_DECLARE_OK || reply.code() == 406, "{}", reply.text());
        reply.id == id::QUEUE_DECLARE_OK
    };
    assert!(declare("q", 5) && !declare("q", 6));
    site.declare("DECLARE queue:q change:yes max_length:50\nDECLARE queue:native");
    assert!(declare("q", 5));
    assert_eq!(shown(&site, "q")["max_length"], 50);
    assert!(declare("native", 5) && declare("native", 5) && !declare("native", 6));
    site.amqp(ADMIN).declare("classic", 2, |_| {}).unwrap();
    assert!(!declare("classic", 5));
}

#[test]
fn a_declaration_does_not_delete_a_backlog() {
    let broker = Broker::start();
    broker.done("pub queue:q one --declare");
    broker.done("pub queue:q two");
    broker.refused("declare queue q --max-length 1 --overflow drop-oldest", "205 ");
    broker.refused("declare queue q --expires 1s", "205 ");
    broker.done("declare queue q --max-length 2 --overflow drop-oldest");
    assert_eq!(broker.done("get queue:q"), "one\n");
}

#[test]
fn a_declaration_does_not_delete_messages_together_with_a_policy() {
    let broker = Broker::start();
    broker.run_with("pub queue:q --lines --declare", "1\n2\n3\n").success().unwrap();
    broker.done("policy set p ^q max-length=9 overflow=drop-oldest");
    broker.refused("declare queue q --max-length 1", "205 ");
    broker.done("policy set p ^q max-length=1 overflow=reject retain=1h");
    broker.refused("declare queue q --overflow drop-oldest", "205 ");
    assert_eq!(broker.client().drain("q").unwrap().len(), 3);
    broker.done("pub queue:q retained");
    broker.client().drain("q").unwrap();
    broker.refused("declare queue q --retain 1s", "205 ");
    broker.done("declare queue q --max-attempts 5");
}

#[test]
fn declare_warns_about_a_value_that_is_overridden() {
    let broker = Broker::start();
    let declare = "declare queue q --max-attempts 5 --retry-delay 10s --overflow reject \
                   --max-bytes 1MiB --dead-letter none --visibility 30s";
    assert_eq!(broker.run(declare).stderr, "");
    broker.done("set queue:q max-attempts=default");
    let ended = broker.run(declare);
    assert_eq!((ended.code(), ended.stderr.lines().count()), (Some(0), 1), "{ended:?}");
    assert!(ended.stderr.contains("max_attempts (current: not set, requested: 5)"), "{ended:?}");
}

#[test]
fn workers_start_on_a_topology_that_was_exported_with_the_changes_of_an_operator() {
    let (first, second) = (Site::start(""), Site::start(""));
    let start_workers = |site: &Site| {
        for name in ["set", "reset"] {
            site.declare(&format!("DECLARE queue:{name} max_attempts:5 max_length:5"));
            let (name, length) = (format!("amqp-{name}"), Field::Int(b'I', 5));
            let reply = site.amqp(ADMIN).declare(&name, 2, |it| _ = it.add("x-max-length", length));
            assert!(reply.unwrap().id == id::QUEUE_DECLARE_OK, "{name}");
        }
    };
    start_workers(&first);
    for prefix in ["", "amqp-"] {
        first.declare(&format!("DECLARE queue:{prefix}set change:yes max_length:50"));
        first.declare(&format!("DECLARE queue:{prefix}reset change:yes max_length:default"));
    }
    let login = format!("--user {ADMIN} --password {PASSWORD}");
    let file = first.done(&format!("export {login}"));
    second.run_with(&format!("apply - {login}"), &file).success().unwrap();
    assert_eq!(second.done(&format!("export {login}")), file);
    start_workers(&second);
    for name in ["set", "amqp-set"] {
        assert_eq!(shown(&second, name)["max_length"], 50);
    }
}

#[test]
fn a_conflict_explains_how_to_keep_the_current_value() {
    let site = Site::start("");
    site.declare("DECLARE queue:q max_attempts:8");
    let reply = site.http(ADMIN).call("PUT /v1/queues/q", r#"{"max_attempts":5}"#).unwrap();
    assert!(reply.body.contains("To keep the current value"), "{}", reply.body);
    site.declare("DECLARE queue:q change:yes max_attempts:8\nDECLARE queue:q max_attempts:5");
    assert_eq!(shown(&site, "q")["max_attempts"], 8);
}

#[test]
fn apply_creates_a_queue_that_its_user_cannot_inspect() {
    let site = Site::start(&user("ann", "configure = ['q']\ninspect = ['other']"));
    let apply = format!("apply - --user ann --password {PASSWORD}");
    site.run_with(&apply, "queues.q.max_length = 5").success().unwrap();
    assert_eq!(shown(&site, "q")["max_length"], 5);
}
