//! The `RabbitMQ` management API. The expected statuses and fields are those of `RabbitMQ` 4.2.

use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::http::Http;
use courant_wire::amqp::{Basic, Field, MethodId};
use serde_json::{Value, json};

pub(super) struct Api(pub(super) Http);

impl Api {
    /// Sends `METHOD /PATH [BODY]`, checks the status, and returns the JSON of the response.
    #[track_caller]
    pub(super) fn call(&mut self, status: u16, request: &str) -> Value {
        let words: Vec<_> = request.splitn(3, ' ').chain([""]).collect();
        let reply = self.0.call(&format!("{} /api{}", words[0], words[1]), words[2]).unwrap();
        assert_eq!(reply.status, status, "{request}: {}", reply.body);
        let body = reply.body.parse::<Value>().unwrap_or_default();
        assert!(status < 400 || body["reason"].is_string(), "{request}: {body}");
        body
    }

    /// Runs one request per line. Each line begins with the expected status.
    #[track_caller]
    pub(super) fn run(&mut self, lines: &str) {
        for (status, request) in lines.lines().filter_map(|line| line.trim().split_once(' ')) {
            self.call(status.parse().unwrap(), request);
        }
    }

    #[track_caller]
    pub(super) fn get(&mut self, path: &str) -> Value {
        self.call(200, &format!("GET {path}"))
    }

    #[track_caller]
    pub(super) fn publish(&mut self, exchange: &str, key: &str, properties: &Value) -> bool {
        let body = json!({"routing_key": key, "payload": "hello", "payload_encoding": "string",
                          "properties": properties});
        self.call(200, &format!("POST /exchanges/%2F/{exchange}/publish {body}"))["routed"] == true
    }

    #[track_caller]
    pub(super) fn fetch(&mut self, queue: &str, mode: &str) -> Vec<Value> {
        let body = json!({"count": "10", "ackmode": mode, "encoding": "auto"});
        self.call(200, &format!("POST /queues/%2F/{queue}/get {body}")).as_array().unwrap().clone()
    }
}

pub(super) fn start(configuration: &str) -> (Site, Api) {
    let site = Site::start(configuration);
    let api = Api(site.http(ADMIN));
    (site, api)
}

#[test]
fn declarations_and_deletions_have_the_statuses_of_rabbitmq() {
    let (_site, mut api) = start("");
    api.run(
        r#"201 PUT /vhosts/v
           204 PUT /vhosts/v {}
           404 GET /vhosts/none
           404 PUT /queues/none/q {}
           201 PUT /queues/v/q {"durable":true,"arguments":{"x-max-length":5}}
           204 PUT /queues/v/q {"durable":"true","arguments":{"x-max-length":5},"node":null}
           400 PUT /queues/v/q {"durable":true,"arguments":{"x-max-length":6}}
           400 PUT /queues/v/bad {"arguments":{"x-max-length":"many"}}
           400 PUT /queues/v/bad {"durable":"maybe"}
           400 PUT /queues/v/bad {
           401 PUT /queues/v/amq.mine {}
           201 PUT /queues/v/plain {"arguments":[]}
           201 PUT /exchanges/v/x {"type":"topic"}
           204 PUT /exchanges/v/x {"type":"topic"}
           400 PUT /exchanges/v/x {"type":"direct"}
           400 PUT /exchanges/v/bad {"type":"none"}
           401 PUT /exchanges/v/amq.mine {"type":"topic"}
           401 DELETE /exchanges/v/amq.direct
           201 POST /bindings/v/e/x/q/q {}
           404 POST /bindings/v/e/x/q/none {}
           401 POST /bindings/v/e/amq.default/q/q {}
           200 POST /exchanges/v/x/publish {"routing_key":"","payload":"a"}
           404 POST /exchanges/v/none/publish {"routing_key":"","payload":"a"}
           400 POST /exchanges/v/x/publish {}
           400 DELETE /exchanges/v/x?if-unused=true
           400 DELETE /queues/v/q?if-empty=true
           204 DELETE /queues/v/q/contents
           204 DELETE /bindings/v/e/x/q/q/~
           404 DELETE /bindings/v/e/x/q/q/~
           204 DELETE /queues/v/q?if-empty=true
           404 DELETE /queues/v/q
           204 DELETE /vhosts/v
           404 GET /queues/v/plain
           404 GET /exchanges/v/x"#,
    );
    let error = api.call(401, r#"PUT /users/ann {"password":"pw","tags":""}"#);
    assert!(error["reason"].as_str().unwrap().contains("the built-in role admin"), "{error}");
}

/// Terraform replaces an object whose fields differ from those that it declared.
#[test]
fn objects_are_shown_as_they_were_declared() {
    let (mut site, mut api) = start("");
    let queue = |arguments| json!({"durable": true, "auto_delete": false, "arguments": arguments});
    let exchange =
        |kind, arguments| json!({"type": kind, "durable": false, "arguments": arguments});
    let objects = [
        ("queues/%2F/a", queue(json!({"x-queue-type": "quorum", "x-delivery-limit": 3}))),
        ("queues/%2F/b", queue(json!({"x-queue-type": "classic", "x-dead-letter-exchange": "h"}))),
        ("exchanges/%2F/h", exchange("headers", json!({"alternate-exchange": "later"}))),
        ("exchanges/%2F/c", exchange("x-consistent-hash", json!({"hash-header": "id"}))),
        ("exchanges/%2F/d", exchange("x-delayed-message", json!({"x-delayed-type": "topic"}))),
    ];
    for (path, fields) in &objects {
        api.call(201, &format!("PUT /{path} {fields}"));
    }
    site.kill();
    let mut api = Api(site.http(ADMIN));
    for (path, fields) in &objects {
        let shown = api.get(&format!("/{path}"));
        for (key, value) in fields.as_object().unwrap() {
            assert_eq!(&shown[key], value, "{key} of {path}");
        }
    }
    assert_eq!(api.get("/queues/%2F/a")["type"], "quorum");
}

#[test]
fn a_binding_is_found_by_the_location_of_its_creation() {
    let (_site, mut api) = start("");
    api.call(201, r#"PUT /queues/%2F/q {"durable":true}"#);
    for (source, key, arguments) in [
        ("amq.topic", "a.# ~/é", json!({})),
        ("amq.topic", "k", json!({"a": 1})),
        ("amq.match", "k", json!({"x-match": "any", "a": 1})),
        ("amq.match", "", json!({"a": "b", "x-match": "all"})),
        ("amq.fanout", "k", json!({})),
    ] {
        let (path, fields) = (
            format!("/bindings/%2F/e/{source}/q/q"),
            json!({"routing_key": key, "arguments": arguments}),
        );
        api.call(201, &format!("POST {path} {fields}"));
        let location = api.0.head.split("location: q/").nth(1).unwrap().lines().next().unwrap();
        let (location, listed) = (location.to_owned(), api.get(&path)[0].clone());
        assert_eq!([&listed["routing_key"], &listed["arguments"]], [&json!(key), &arguments]);
        // The test client returns headers in lowercase.
        let key =
            listed["properties_key"].as_str().unwrap().replace('%', "%25").replace('+', "%2B");
        assert_eq!(location, key.to_lowercase());
        assert_eq!(api.get(&format!("{path}/{key}")), listed);
        api.call(204, &format!("DELETE {path}/{key}"));
        assert_eq!(api.get(&path), json!([]));
    }
    assert_eq!(api.get("/queues/%2F/q/bindings?columns=source"), json!([{"source": ""}]));
}

#[test]
fn lists_are_paged_filtered_sorted_and_reduced() {
    let (site, mut api) = start("");
    site.declare("DECLARE queue:job.a\nDECLARE queue:job.b\nDECLARE queue:job.c\nDECLARE queue:m");
    api.publish("amq.default", "job.b", &json!({}));
    let page = api.get("/queues/%2F?page=2&page_size=2&use_regex=true&name=%5EJOB&columns=name");
    let expected = json!({"items": [{"name": "job.c"}], "item_count": 1, "filtered_count": 3,
                          "total_count": 4, "page": 2, "page_size": 2, "page_count": 2});
    assert_eq!(page, expected);
    assert_eq!(api.get("/queues?page=1&name=%5Ejob")["page_count"], 0);
    let sorted = api.get("/queues?sort=messages&sort_reverse=true&columns=name,messages,no.such");
    assert_eq!(sorted[0], json!({"name": "job.b", "messages": 1}));
    api.run(
        "400 GET /queues?page=0
         400 GET /queues?page=2
         400 GET /queues?page=1&page_size=501
         400 GET /queues?page=1&use_regex=true&name=(",
    );
}

#[test]
fn messages_keep_their_properties_and_follow_the_ack_mode() {
    let (site, mut api) = start("");
    site.declare("DECLARE queue:q max_attempts:1");
    let properties = json!({"delivery_mode": 2, "message_id": "m", "timestamp": 5, "type": "t",
                            "expiration": "600000", "headers": {"n": {"list": [1, "x"]}}});
    assert!(api.publish("amq.default", "q", &properties));
    assert!(!api.publish("amq.default", "none", &json!({})));
    assert!(!api.publish("amq.direct", "q", &json!({})));
    let binary = r#"{"routing_key":"q","payload":"/w==","payload_encoding":"base64"}"#;
    api.call(200, &format!("POST /exchanges/%2F//publish {binary}"));
    let first = api.fetch("q", "ack_requeue_true");
    let expected = json!({"exchange": "", "routing_key": "q", "message_count": 1,
                          "redelivered": false, "properties": properties, "payload": "hello",
                          "payload_bytes": 5, "payload_encoding": "string"});
    assert_eq!(first[0], expected);
    assert_eq!([&first[1]["payload"], &first[1]["payload_encoding"]], ["/w==", "base64"]);
    assert_eq!(api.fetch("q", "reject_requeue_true")[0]["redelivered"], true);
    assert_eq!(api.fetch("q", "ack_requeue_false").len(), 2);
    assert!(api.fetch("q", "ack_requeue_true").is_empty());

    api.publish("amq.default", "q", &json!({"headers": {"a": "b"}}));
    let got = site.amqp(ADMIN).get("q").unwrap().unwrap();
    assert_eq!(got.basic().headers.unwrap().get("a"), Some(Field::Text(b"b")));
    let forged = r#"{"routing_key":"q","payload":"","properties":{"user_id":"ann"}}"#;
    api.call(400, &format!("POST /exchanges/%2F/amq.default/publish {forged}"));
}

#[test]
fn monitoring_tools_find_rates_consumers_and_resources() {
    let (site, mut api) = start("");
    site.declare("DECLARE queue:q");
    let mut amqp = site.amqp(ADMIN);
    amqp.call(1, MethodId(60, 20), |it| it.u16(0).short(b"q").short(b"tag").u8(0).table(|_| {}))
        .unwrap();
    amqp.publish(("", "q"), Basic::default(), b"work").unwrap();
    amqp.hear().unwrap();
    let consumer = api.get("/consumers/%2F")[0].clone();
    assert_eq!([&consumer["consumer_tag"], &consumer["queue"]["name"]], ["tag", "q"]);
    let name = consumer["channel_details"]["connection_name"].as_str().unwrap();
    assert_eq!(api.get(&format!("/connections/{name}"))["protocol"], "AMQP 0-9-1");
    assert_eq!(api.get(&format!("/channels/{name}%20(1)"))["messages_unacknowledged"], 1);
    let node = api.get("/nodes")[0].clone();
    assert!(node["mem_limit"].as_u64() > Some(0) && node["disk_free"].as_u64() > Some(0), "{node}");
    assert_eq!(api.get("/overview")["disable_stats"], false);
    assert_eq!(api.get("/feature-flags?page=1&name=stream_queue")["items"][0]["state"], "enabled");
    for check in ["is-in-service", "certificate-expiration/1/days", "protocol-listener/amqp,mqtt"] {
        assert_eq!(api.get(&format!("/health/checks/{check}")), json!({"status": "ok"}));
    }
    until("the queue has been sampled", || {
        api.get("/queues/%2F/q")["message_stats"]["publish_details"]["rate"].as_f64() > Some(0.0)
    });
    assert_eq!(api.get("/queues/%2F/q")["message_stats"]["deliver_get"], 1);
}

#[test]
fn a_user_of_one_vhost_sees_only_that_vhost() {
    let grants = format!("namespace = 'shop'\n{}", all_on("'app.#'"));
    let (site, mut admin) = start(&user("ann", &grants));
    let mut ann = Api(site.http("ann"));
    assert_eq!(ann.get("/vhosts"), json!([]));
    admin.run("201 PUT /vhosts/shop\n201 PUT /queues/shop/other\n201 PUT /queues/%2F/app.root");
    ann.call(201, "PUT /queues/shop/app.mine");
    assert_eq!(ann.get("/overview")["object_totals"]["queues"], 1);
    assert_eq!(ann.get("/vhosts?columns=name"), json!([{"name": "shop"}]));
    assert_eq!(ann.get("/queues?columns=name"), json!([{"name": "app.mine"}]));
    assert_eq!(ann.get("/nodes?columns=running,mem_used"), json!([{"running": true}]));
    assert_eq!(site.count("courant_denials_total"), 0);
    assert_eq!(admin.get("/permissions/shop/ann")["read"], r"^(app(\..*)?)$");
    admin.call(404, "GET /permissions/%2F/ann");
}

#[test]
fn a_page_of_another_site_cannot_write() {
    let (site, mut api) = start("");
    site.declare("DECLARE queue:q");
    api.publish("amq.default", "q", &json!({}));
    for (request, body) in [
        ("POST /api/queues/%2F/q/get", r#"{"ackmode":"ack_requeue_false"}"#),
        ("POST /api/exchanges/%2F/amq.default/publish", r#"{"routing_key":"q","payload":""}"#),
        ("POST /api/definitions", r#"{"vhosts":[{"name":"v"}]}"#),
        ("DELETE /api/queues/%2F/q", ""),
    ] {
        let reply = api.0.call(&format!("{request}\nOrigin: http://other.example"), body).unwrap();
        assert_eq!(reply.status, 403, "{request}");
    }
    assert_eq!(api.get("/vhosts?columns=messages"), json!([{"messages": 1}]));
}

#[test]
fn a_policy_applies_to_queues_that_are_declared_later() {
    let (_site, mut api) = start("");
    api.run(
        r#"201 PUT /policies/%2F/short {"pattern":"^q","definition":{"max-length":9}}
           204 PUT /policies/%2F/short {"pattern":"^q","definition":{"max-length":2},"priority":1}
           400 PUT /policies/%2F/bad {"pattern":"(","definition":{"max-length":2}}
           400 PUT /policies/%2F/bad {"pattern":"q","definition":{"max-lenght":2}}
           400 PUT /policies/%2F/bad {"pattern":"q","definition":{}}
           404 GET /operator-policies/%2F/short
           201 PUT /operator-policies/%2F/cap {"pattern":"","definition":{"message-ttl":600000}}
           201 PUT /queues/%2F/q {"durable":true,"arguments":{"x-max-length":50}}
           204 PUT /queues/%2F/q {"durable":true,"arguments":{"x-max-length":50}}"#,
    );
    let expected = json!([{"vhost": "/", "name": "short", "pattern": "^q", "apply-to": "all",
                           "priority": 1, "definition": {"max-length": 2}}]);
    assert_eq!(api.get("/policies"), expected);
    for _ in 0..3 {
        api.publish("amq.default", "q", &json!({}));
    }
    let columns = "messages,policy,operator_policy,arguments,effective_policy_definition";
    let expected = json!({"messages": 2, "policy": "short", "operator_policy": "cap",
        "arguments": {"x-max-length": 50, "x-queue-type": "classic"},
        "effective_policy_definition": {"max-length": 2, "message-ttl": 600_000}});
    assert_eq!(api.get(&format!("/queues/%2F/q?columns={columns}")), expected);
    api.run("204 DELETE /policies/%2F/short\n404 DELETE /policies/%2F/short");
    assert_eq!(api.get("/queues/%2F/q")["policy"], Value::Null);
}

#[test]
fn the_http_api_shows_where_each_setting_comes_from() {
    let (site, mut api) = start("");
    let policy =
        r#"{"pattern":"^q","settings":{"max_length":9,"message_ttl":"1h"},"alternate":"a"}"#;
    for (request, body, status) in [
        ("PUT /v1/policies/p", policy, 204),
        ("PUT /v1/policies/p?operator=true", r#"{"pattern":"","settings":{"max_bytes":999}}"#, 204),
        ("PUT /v1/policies/bad", r#"{"pattern":"","settings":{"durable":false}}"#, 400),
        ("DELETE /v1/policies/bad", "", 404),
    ] {
        assert_eq!(api.0.call(request, body).unwrap().status, status, "{request}");
    }
    site.declare("DECLARE queue:q max_length:5\nDECLARE exchange:qx");
    let definition = json!({"max-length": 9, "message-ttl": 3_600_000, "alternate-exchange": "a"});
    assert_eq!(api.get("/policies/%2F/p")["definition"], definition);
    let mut get = |path: &str| api.0.call(&format!("GET /v1/{path}"), "").unwrap().json();
    assert_eq!(get("policies")["items"][1], get("policies/p?operator=true"));
    assert_eq!(get("exchanges/qx")["policy_alternate"], "a");
    let applied = get("queues/q")["applied"].clone();
    let sources = json!({"message_ttl": "policy", "max_bytes": "operator_policy"});
    assert_eq!([&applied["policy"], &applied["sources"]], [&json!("p"), &sources]);
    assert_eq!(applied["settings"]["max_length"], 5);
}

#[test]
fn exported_definitions_recreate_the_topology() {
    let (_site, mut api) = start("");
    api.run(
        r#"201 PUT /vhosts/v
           201 PUT /policies/v/p {"pattern":"^q","definition":{"dead-letter-exchange":"x"}}
           201 PUT /operator-policies/v/o {"pattern":"^q","definition":{"max-length":7}}
           201 PUT /queues/v/q {"durable":true,"arguments":{"x-queue-type":"quorum"}}
           201 PUT /exchanges/v/x {"type":"headers","durable":true}
           201 POST /bindings/v/e/x/q/q {"arguments":{"x-match":"any","a":1}}
           201 POST /bindings/v/e/amq.topic/e/x {"routing_key":"a.*"}"#,
    );
    let (all, one) = (api.get("/definitions"), api.get("/definitions/v"));
    assert_eq!(all["bindings"].as_array().unwrap().len(), 2);
    let (site, mut other) = start("");
    for _ in 0..2 {
        other.call(204, &format!("POST /definitions {all}"));
    }
    assert_eq!(other.get("/definitions"), all);
    other.call(204, &format!("POST /definitions/%2F {one}"));
    assert_eq!(other.get("/definitions/%2F"), one);
    other.call(400, r#"POST /definitions {"queues":[{"name":"q","vhost":"none"}]}"#);
    other.call(204, r#"POST /definitions {"users":[{"name":"ann"}]}"#);
    assert!(other.0.head.contains("courant-skipped: users"), "{}", other.0.head);
    site.await_log(&["imported definitions without", "users"]);
}

#[test]
fn a_headers_binding_without_arguments_is_named_by_its_key() {
    let ((_site, mut api), path) = (start(""), "/bindings/%2F/e/amq.headers/q/q");
    api.run("201 PUT /queues/%2F/q");
    // The last name is that of earlier releases.
    for (key, name) in [("", "~"), ("k", "k"), ("k", "k~b2f01832")] {
        api.call(201, &format!("POST {path} {}", json!({"routing_key": key})));
        api.call(204, &format!("DELETE {path}/{name}"));
        assert_eq!(api.get(path), json!([]));
    }
}

/// An export in which a quorum queue has the default delivery limit.
const OF_VERSION_4: &str = r#"{"rabbit_version":"4.1.0",
    "queues":[{"name":"q","vhost":"/","durable":true,"arguments":{"x-queue-type":"quorum"}}]}"#;

#[test]
fn an_import_reports_the_policy_for_the_default_delivery_limit() {
    let (site, mut api) = start("");
    api.call(204, &format!("POST /definitions {OF_VERSION_4}"));
    assert!(api.0.head.contains("courant-warning"), "{}", api.0.head);
    site.await_log(&["20 redeliveries", "delivery-limit"]);
    let policy = api.0.head.split_once("/delivery-limit ").unwrap().1.lines().next().unwrap();
    let request = format!("PUT /policies/%2F/p {policy}");
    api.call(201, &request);
    api.call(204, &format!("POST /definitions \u{feff}{OF_VERSION_4}"));
    assert!(!api.0.head.contains("courant-warning"), "{}", api.0.head);
}

#[test]
fn the_import_command_prints_the_policy_for_the_default_delivery_limit() {
    let broker = courant_e2e::broker::Broker::start();
    std::fs::write(broker.folder().join("d.json"), OF_VERSION_4).unwrap();
    let report = broker.shell("courant import rabbitmq d.json").stdout;
    let command = report.split_once("each namespace: ").unwrap().1.lines().next().unwrap();
    let ended = broker.shell(command);
    assert!(ended.status.success(), "{ended:?}");
}
