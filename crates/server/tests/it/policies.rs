//! Policies by name pattern, through the CLI, topology files and AMQP.

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{Site, all_on, user};
use courant_wire::amqp::Basic;
use serde_json::{Value, json};

use crate::rabbitmq::program::{DURABLE, Program, start};

fn shown(broker: &Broker, queue: &str) -> Value {
    broker.json(&["show", &format!("queue:{queue}"), "--json"]).remove(0)
}

#[test]
fn a_policy_applies_to_present_and_future_queues_until_it_is_deleted() {
    let (mut broker, mut it) = start();
    it.queues(&["orders.old", "dead", "other"]);
    broker.done(&["policy", "set", "keep", r"^orders\.", "dead-letter=queue:dead"]);
    broker.kill();
    let mut it = Program::on(&broker);
    it.queues(&["orders.new", "orders.old"]);
    it.declare("orders.transient", 0, &json!({})).unwrap();
    for queue in ["other", "orders.old", "orders.new", "orders.transient"] {
        it.send(queue, queue);
        it.kill(queue);
    }
    for queue in ["orders.old", "orders.new", "orders.transient"] {
        assert_eq!(it.get("dead").body(), queue);
    }
    broker.done(&["policy", "delete", "keep"]);
    broker.restart();
    assert!(shown(&broker, "orders.old").get("policy.dead_letter").is_none());
    assert!(broker.json(&["policy", "ls", "--json"]).is_empty());
    broker.refused(&["policy", "delete", "keep"], "does not exist");
}

#[test]
fn the_highest_priority_and_the_lowest_limit_win_and_show_names_the_source() {
    let (mut broker, mut it) = start();
    let arguments =
        json!({"x-max-length": 100, "x-message-ttl": 5000, "x-dead-letter-exchange": "own"});
    it.queue("q", &arguments);
    broker.done(&["policy", "set", "low", ".*", "expires=1h", "--priority", "-1"]);
    let settings = ["max-length=2", "message-ttl=1m", "dead-letter=queue:d", "max-bytes=1MiB"];
    broker.done(&[&["policy", "set", "high", "^q$"][..], &settings].concat()[..]);
    broker.done(&["policy", "set", "cap", "", "max-bytes=1KiB", "--operator"]);
    broker.restart();
    let text = broker.done(&["show", "queue:q"]);
    let lines: Vec<_> =
        text.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for line in [
        "max_length 2 (from policy high, declared as 100)",
        "max_bytes 1.0 KiB (from operator policy cap)",
        "message_ttl 5s (declared)",
        "dead_letter exchange:own (declared)",
    ] {
        assert!(lines.iter().any(|it| it == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("expires"), "{text}");
    let mut it = Program::on(&broker);
    assert!(it.declare("q", DURABLE, &arguments).is_ok(), "the arguments still match");
    for body in ["a", "b", "c"] {
        it.send("q", body);
    }
    assert_eq!(it.drain("q"), ["b", "c"]);
}

#[test]
fn a_definition_of_rabbitmq_has_its_meaning_there() {
    let (broker, mut it) = start();
    let definition =
        r#"{"max-length": 1, "delivery-limit": 0, "alternate-exchange": "amq.fanout"}"#;
    broker.done(&["policy", "set", "p", "^app", "--definition", definition]);
    it.queues(&["app.drops", "rest"]);
    it.queue("app.rejects", &json!({"x-overflow": "reject-publish", "x-queue-type": "quorum"}));
    broker.done(&["declare", "queue:app.native"]);
    for (queue, is_acked) in [("app.drops", true), ("app.rejects", false), ("app.native", false)] {
        assert_eq!([it.send(queue, "a"), it.send(queue, "b")], [true, is_acked], "{queue}");
    }
    assert!(shown(&broker, "app.drops").get("policy.max_attempts").is_none());
    assert_eq!(shown(&broker, "app.rejects")["policy.max_attempts"], 1);
    it.exchange("app.x", "direct", 0, &json!({})).unwrap();
    it.bind("amq.fanout", "rest", "", &json!({}));
    it.publish(("app.x", "k"), Basic::default(), "with").unwrap();
    broker.done(&["policy", "delete", "p"]);
    it.publish(("app.x", "k"), Basic::default(), "without").unwrap();
    assert_eq!(it.drain("rest"), ["with"]);
}

#[test]
fn topology_files_carry_policies_and_the_options_of_amqp() {
    let (source, mut it) = start();
    it.queue("zero", &json!({"x-max-length": 0, "x-message-ttl": 0, "x-queue-type": "quorum"}));
    it.exchange("later", "x-delayed-message", 0, &json!({"x-delayed-type": "topic"})).unwrap();
    it.exchange("spread", "x-consistent-hash", 0, &json!({"hash-header": "user"})).unwrap();
    source.done(&["policy", "set", "a.b", r"^a\.b c%", "retry-delay=10s", "--priority", "3"]);
    source.done(&[
        "policy",
        "set",
        "a.b",
        "",
        "--definition",
        r#"{"max-length": 5}"#,
        "--operator",
    ]);
    let file = source.done(&["export"]);
    let target = Broker::start();
    assert!(target.run_with(&["apply", "-"], &file).stdout.contains("5 changes made"), "{file}");
    assert_eq!(target.done(&["export"]), file);
    assert!(target.run_with(&["plan", "-"], &file).stdout.contains("nothing to do"));
    let plan = target.run_with(&["plan", "-", "--delete"], "[queues.other]").stdout;
    assert!(
        plan.contains("- policy:a.b\n") && plan.contains("- policy:a.b operator:yes"),
        "{plan}"
    );
}

#[test]
fn invalid_policies_are_rejected_with_the_cause() {
    let broker = Broker::start();
    broker.refused(&["policy", "set", "p", "(", "max-length=1"], "not a valid regular expression");
    broker.refused(
        &["policy", "set", "p", "", "--definition", r#"{"max-length": "x"}"#],
        "x-max-length",
    );
    assert!(
        broker.run(&["policy", "set", "p", "", "durable=no"]).stderr.contains("cannot set durable")
    );
    assert!(broker.json(&["policy", "ls", "--json"]).is_empty());
}

#[test]
fn a_policy_does_not_reach_the_state_of_mqtt() {
    let site = Site::start("");
    site.text("admin")
        .line("DECLARE policy:all pattern:.* max_length:1 overflow:drop-oldest")
        .unwrap();
    let denied =
        site.text("admin").line("DECLARE policy:p pattern:.* dead_letter:queue:$mqtt/wills");
    assert!(denied.is_err(), "{denied:?}");
    drop(site.mqtt("admin", "device", 60));
    let stats = site.text("admin").line("STATS queue:$mqtt/state/device").unwrap();
    assert!(!format!("{stats:?}").contains("policy"), "{stats:?}");
}

#[test]
fn a_policy_reaches_a_dead_letter_queue_only_if_it_does_not_match_the_source() {
    let (broker, mut it) = start();
    broker.done(&["policy", "set", "short", "^m", "max-attempts=1", "message-ttl=10ms"]);
    it.queues(&["m"]);
    it.send("m", "kept");
    assert_eq!(it.get("m/dead").body(), "kept");
    assert!(shown(&broker, "m/dead").get("policy").is_none());
    broker.done(&["policy", "set", "dead", "/dead$", "max-length=7"]);
    let queue = shown(&broker, "m/dead");
    assert_eq!(queue["max_length"], 7);
    assert!(queue["declared.max_length"].is_null());
    assert_eq!(broker.json("ls queues --json")[1]["max_length"], 7);
}

#[test]
fn an_operator_policy_needs_a_permission_beyond_its_namespace() {
    let site = Site::start(&user("tenant", &format!("namespace = '/'\n{}", all_on("'#'"))));
    site.declare("DECLARE policy:cap pattern:.* max_length:1 operator:yes");
    let mut tenant = site.text("tenant");
    tenant.line("DECLARE policy:own pattern:.* max_length:9").unwrap();
    for command in ["DELETE policy:cap", "DECLARE policy:cap pattern:.* max_length:9"] {
        assert_eq!(tenant.refused(&format!("{command} operator:yes")).unwrap().number, 300);
    }
}

#[test]
fn explain_and_resume_name_the_policy_that_pauses_a_queue() {
    let (broker, mut it) = start();
    broker.done(&["policy", "set", "hold", "^q", "paused=yes"]);
    it.queues(&["q"]);
    it.send("q", "m");
    assert!(broker.done("explain queue:q").contains("the policy \"hold\" pauses the queue"));
    broker.refused("resume queue:q", "queue \"q\": the policy \"hold\" pauses it");
}

#[test]
fn the_management_api_imports_its_own_export_without_a_change() {
    let site = Site::start("");
    site.declare(
        "DECLARE policy:a pattern:a max_attempts:3 retry_delay:5000 max_length:9 overflow:block \
         dead_letter:topic:t\nDECLARE policy:b pattern:b dead_letter:queue:d\nDECLARE queue:a",
    );
    let settings = || site.text("admin").line("STATS queue:a").map(|it| format!("{it:?}")).unwrap();
    let before = settings();
    let mut http = site.http("admin");
    let export = http.call("GET /api/definitions", "").unwrap().is(200);
    assert_eq!(export["policies"][0]["definition"]["max-length"], 9);
    assert_eq!(export["policies"][1]["definition"]["dead-letter-routing-key"], "d");
    http.call("POST /api/definitions", export.to_string()).unwrap().is(204);
    assert_eq!(settings(), before);
}
