//! A definition reads back as it was written, and an import keeps its behavior.

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::Site;
use courant_e2e::http::Http;
use serde_json::{Value, json};

use super::management::Api;
use super::program::Program;

fn start() -> Broker {
    Broker::launched(|launch| launch.http().amqp())
}

pub(super) fn api(broker: &Broker) -> Api {
    Api(Http::connect(broker.server().http_address().unwrap()).unwrap())
}

fn import(broker: &Broker, definitions: &Value) -> String {
    let file = broker.folder().join("definitions.json");
    std::fs::write(&file, definitions.to_string()).unwrap();
    broker.done(&format!("import rabbitmq {}", file.display()))
}

/// Returns a broker that has imported the definitions with the CLI, and one with the API.
fn imported(definitions: &Value) -> [Broker; 2] {
    let brokers = [start(), start()];
    for _ in 0..2 {
        import(&brokers[0], definitions);
        api(&brokers[1]).call(204, &format!("POST /definitions {definitions}"));
    }
    brokers
}

fn shown(broker: &Broker, queue: &str) -> Value {
    broker.json(&format!("show queue:{queue} --json")).remove(0)
}

fn queue(name: &str, arguments: &Value) -> Value {
    json!({"name": name, "vhost": "/", "durable": true, "auto_delete": false,
           "arguments": arguments})
}

#[test]
fn an_export_equals_the_import_after_a_crash() {
    let binding = |source, arguments| {
        json!({"source": source, "vhost": "/", "destination": "a", "destination_type": "queue",
               "routing_key": "k", "arguments": arguments})
    };
    let a = json!({"x-queue-type": "classic", "x-queue-mode": "lazy", "x-max-priority": 31,
                   "x-single-active-consumer": false, "x-max-length": i64::MAX,
                   "mine": {"list": [1.5, null, "é"]}});
    let b = json!({"x-queue-type": "quorum", "x-dead-letter-strategy": "at-least-once",
                   "x-delivery-limit": -1, "x-consumer-timeout": 86_400_000});
    let definitions = json!({
        "vhosts": [{"name": "/"}, {"name": "v", "metadata": {"description": "d", "tags": ["t"]}}],
        "policies": [{"name": "p", "vhost": "/", "pattern": "^b", "apply-to": "all", "priority": 0,
                      "definition": {"ha-mode": "all", "max-length": 5}}],
        "exchanges": [{"name": "h", "vhost": "/", "type": "headers", "durable": true,
                       "auto_delete": false, "internal": false,
                       "arguments": {"alternate-exchange": "x", "hash-header": "a", "size": 5}}],
        "queues": [queue("a", &a), queue("b", &b)],
        "bindings": [binding("amq.direct", json!({"a": 1})),
                     binding("h", json!({"list": [1], "ratio": 1.5}))],
    });
    for mut broker in imported(&definitions) {
        broker.kill();
        let export = api(&broker).get("/definitions");
        for (section, entries) in definitions.as_object().unwrap() {
            assert_eq!(&export[section], entries);
        }
    }
}

#[test]
fn an_argument_changes_only_with_its_setting() {
    let broker = start();
    let arguments = json!({"x-queue-mode": "lazy", "x-consumer-timeout": 86_400_000,
                           "x-message-ttl": 5000, "x-expires": 600_000});
    Program::on(&broker).queue("q", &arguments);
    broker.done("set queue:q message-ttl=9s expires=default");
    let expected = json!({"x-queue-mode": "lazy", "x-consumer-timeout": 86_400_000,
                          "x-message-ttl": 9000, "x-queue-type": "classic"});
    assert_eq!(api(&broker).get("/queues/%2F/q")["arguments"], expected);
    api(&broker).call(
        400,
        &format!("PUT /queues/%2F/large {}", queue("", &json!({"a": "x".repeat(61_000)}))),
    );
}

#[test]
fn a_headers_binding_is_the_same_with_and_without_its_default_mode() {
    let broker = start();
    let (mut it, short) = (Program::on(&broker), json!({"a": "b"}));
    let long = json!({"a": "b", "x-match": "all"});
    let listed = || api(&broker).get("/bindings/%2F/e/amq.match/q/q?columns=arguments");
    it.queues(&["q"]);
    for (first, second) in [(&short, &long), (&long, &short)] {
        for key in ["", "k"] {
            it.bind("amq.match", "q", key, first);
            it.bind("amq.match", "q", key, second);
        }
        for (key, left) in [("k", json!([{"arguments": first}])), ("", json!([]))] {
            it.unbind("amq.match", "q", key, second);
            assert_eq!(listed(), left);
        }
    }
}

#[test]
fn the_default_queue_type_decides_which_policy_applies() {
    let definitions = json!({
        "vhosts": [{"name": "/", "metadata": {"default_queue_type": "quorum"}}],
        "queues": [queue("failed", &json!({}))],
        "policies": [{"name": "p", "vhost": "/", "pattern": "^jobs", "apply-to": "quorum_queues",
            "definition": {"dead-letter-exchange": "", "dead-letter-routing-key": "failed"}}],
    });
    for mut broker in imported(&definitions) {
        broker.kill();
        let mut it = Program::on(&broker);
        it.queues(&["jobs"]);
        it.queue("named", &json!({"x-queue-type": "classic"}));
        it.declare("transient", 0, &json!({})).unwrap();
        let types = ["quorum", "quorum", "classic", "classic"].map(|it| json!({"type": it}));
        assert_eq!(api(&broker).get("/queues?columns=type"), json!(types));
        it.send("jobs", "work");
        it.kill("jobs");
        assert_eq!(it.get("failed").body(), "work");
    }
}

#[test]
fn a_vhost_has_what_terraform_reads() {
    let broker = start();
    let mut api = api(&broker);
    api.run(
        r#"201 PUT /vhosts/v {"description":"old","default_queue_type":"quorum"}
           200 GET /vhost-limits/v
           404 GET /vhost-limits/none
           200 GET /user-limits/ann
           200 GET /parameters/shovel/v
           400 PUT /vhosts/v {"default_queue_type":"fast"}
           204 PUT /vhosts/v {"description":"new","tags":"a, b","tracing":true}"#,
    );
    let expected = json!({"description": "new", "tags": ["a", "b"], "tracing": true,
                          "default_queue_type": "quorum"});
    assert_eq!(api.get("/vhosts/v?columns=description,tags,tracing,default_queue_type"), expected);
}

#[test]
fn a_large_delivery_limit_is_kept_and_a_default_is_not_an_argument() {
    let (quorum, limit) = (json!({"x-queue-type": "quorum"}), json!({"delivery-limit": 100_000}));
    let definitions = json!({
        "rabbit_version": "4.1.0",
        "queues": [queue("endpoint", &quorum), queue("other", &quorum)],
        "policies": [{"name": "nsb", "vhost": "/", "pattern": "^endpoint$", "definition": limit}],
    });
    for broker in imported(&definitions) {
        let mut api = api(&broker);
        let queues = api.get("/queues");
        assert_eq!([&queues[0]["arguments"], &queues[1]["arguments"]], [&quorum; 2]);
        assert_eq!(queues[0]["effective_policy_definition"], limit);
        assert_eq!(shown(&broker, "endpoint")["max_attempts"], 65_534);
        api.run(r#"201 PUT /policies/%2F/p {"pattern":"^o","definition":{"delivery-limit":50}}"#);
        assert_eq!(shown(&broker, "other")["max_attempts"], 51);
    }
}

#[test]
fn the_export_of_one_vhost_says_where_it_goes() {
    let broker = start();
    let definitions = json!({"original_vhost_name": "shop", "queues": [{"name": "q"}],
                             "metadata": {"default_queue_type": "quorum"}});
    let report = import(&broker, &definitions);
    assert!(report.contains("add --namespace shop"), "{report}");
    assert_eq!(api(&broker).get("/definitions/%2F")["metadata"], definitions["metadata"]);
}

#[test]
fn the_api_asks_for_a_login_in_the_realm_of_rabbitmq() {
    let site = Site::start("");
    for (path, realm) in [("/api/overview", "rabbitmq management"), ("/v1/queues", "courant")] {
        let mut http = Http::connect(site.addresses().http).unwrap();
        assert_eq!(http.call(&format!("GET {path}"), "").unwrap().status, 401);
        assert!(http.head.contains(&format!("realm=\"{realm}\"")), "{}", http.head);
    }
}

#[test]
fn an_explicit_default_wins_over_a_policy_on_every_interface() {
    let mut broker = start();
    broker.done("policy set p .* max-length=1 overflow=drop-oldest");
    broker.done("declare queue cli --overflow reject");
    broker.client().lines("DECLARE queue:text overflow:reject\nDECLARE queue:set").unwrap();
    broker.done("set queue:set overflow=reject");
    api(&broker).0.call("PUT /v1/queues/http", r#"{"overflow":"reject"}"#).unwrap();
    let file =
        "[queues.file]\noverflow = 'reject'\n[queues.cli]\noverflow = 'reject'\npaused = false";
    broker.run_with(&["apply", "-"], file).success().unwrap();
    broker.done("set queue:text visibility=default");
    broker.kill();
    let mut it = Program::on(&broker);
    for queue in ["cli", "text", "set", "http", "file"] {
        assert_eq!([it.send(queue, "a"), it.send(queue, "b")], [true, false], "{queue}");
    }
    assert!(broker.run_with(&["plan", "-"], file).stdout.contains("nothing to do"));
    assert_eq!(broker.done("export").matches("overflow = \"reject\"").count(), 5);
    broker.done("set queue:set overflow=default");
    assert!(it.send("set", "c"));
}

#[test]
fn a_redeclaration_adds_an_explicit_default() {
    let mut broker = start();
    broker.done("policy set p .* max-length=1 overflow=drop-oldest");
    for settings in ["", " overflow:reject", " fair_share:no", ""] {
        broker.client().line(&format!("DECLARE queue:q{settings}")).unwrap();
    }
    broker.kill();
    let mut it = Program::on(&broker);
    assert_eq!([it.send("q", "a"), it.send("q", "b")], [true, false]);
}

#[test]
fn every_setting_with_a_default_can_be_declared_with_it() {
    let broker = start();
    broker.done(
        "policy set p .* visibility=1s retry-backoff=exponential retry-delay-max=1m \
         retry-jitter=yes single-active=yes paused=yes dedup-window=1s fair-share=yes",
    );
    let declare = "DECLARE queue:q retry_delay:5 visibility:300000 retry_backoff:fixed \
                   retry_delay_max:3600000 retry_jitter:no single_active:no paused:no \
                   dedup_window:300000 fair_share:no";
    broker.client().line(declare).unwrap();
    let queue = shown(&broker, "q").to_string();
    assert!(!queue.contains("policy."), "{queue}");
    Program::on(&broker).queue("amqp", &json!({"x-single-active-consumer": false}));
    assert!(shown(&broker, "amqp").get("policy.single_active").is_none());
}

#[test]
fn importing_an_export_does_not_change_a_blocking_queue() {
    let broker = start();
    broker.done("declare queue:q --max-length 5 --overflow block");
    let exported = api(&broker).call(200, "GET /definitions");
    api(&broker).call(204, &format!("POST /definitions {exported}"));
    assert_eq!(shown(&broker, "q")["overflow"], "block");
}

#[test]
fn an_exported_native_queue_does_not_take_the_default_type() {
    let broker = start();
    api(&broker).call(204, r#"PUT /vhosts/%2F {"default_queue_type":"quorum"}"#);
    broker.done("declare queue:q");
    let exported = api(&broker).call(200, "GET /definitions");
    api(&broker).call(204, &format!("POST /definitions {exported}"));
    for copy in imported(&exported) {
        assert_eq!(api(&copy).call(200, "GET /queues/%2F/q")["type"], "classic");
    }
}
