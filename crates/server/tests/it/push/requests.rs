//! Requests that common servers accept, their IDs, and the secrets in their URLs.

use super::{
    ALLOW, accepting, change, create, dead_letters, definition, publish, show, stat, wait_count,
};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::cluster::Cluster;
use courant_e2e::cluster::shards::name_on;
use courant_e2e::http::Http;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Request, Response};
use courant_e2e::server::Launch;
use serde_json::{Value, json};

fn start(fields: Value) -> (Site, Endpoint) {
    let (endpoint, site) = (accepting(), Site::start(ALLOW));
    site.declare("DECLARE queue:q");
    create(&site, "q", &endpoint, fields);
    (site, endpoint)
}

/// Publishes a message with these properties, and returns its request.
fn request(site: &Site, endpoint: &Endpoint, properties: &Value) -> Request {
    let count = endpoint.count();
    let message = json!({"to": "queue:q", "properties": properties});
    let body = json!({"messages": [message]}).to_string();
    site.http(ADMIN).call("POST /v1/publish", body).unwrap().is(200);
    endpoint.wait_for(count + 1).remove(count)
}

fn run_as(site: &Site, user: &str, line: &str) -> String {
    let line = format!("export COURANT_USER={user} COURANT_PASSWORD={PASSWORD}; {line}");
    site.shell(&line).success().unwrap()
}

#[test]
fn only_content_codings_are_sent_as_content_encoding() {
    let (site, endpoint) = start(json!({}));
    for expected in [["", "utf-8"], ["", "binary"], ["", "gzip:UTF-8"], ["GZIP, br", ""]] {
        let sent = request(&site, &endpoint, &json!({"content_encoding": expected.concat()}));
        let names = ["content-encoding", "courant-content-encoding"];
        assert_eq!(names.map(|name| sent.header(name)), expected);
    }
}

#[test]
fn a_message_without_a_media_type_gets_that_of_the_subscription() {
    let (mut site, endpoint) = start(json!({"content_type": "application/json"}));
    site.kill();
    for (own, expected) in [
        (None, "application/json"),
        (Some("json"), "application/json"),
        (Some("text/plain"), "text/plain"),
    ] {
        let sent = request(&site, &endpoint, &json!({"content_type": own}));
        assert_eq!(sent.header("content-type"), expected);
    }
    for invalid in [json!({"content_type": "a/b\r\nc: d"}), json!({"message_headers": "all"})] {
        site.http(ADMIN).call("PUT /v1/pushes/q", invalid.to_string()).unwrap().is(400);
    }
    let line = "courant export > t.toml && \
                courant push set q --content-type '' --message-headers none && \
                courant apply t.toml";
    let applied = run_as(&site, ADMIN, line);
    assert!(
        applied.contains("content_type:application/json message_headers:separate"),
        "{applied}"
    );
    assert!(run_as(&site, ADMIN, "courant plan t.toml").starts_with("nothing to do"));
}

#[test]
fn message_headers_can_be_bundled_or_omitted() {
    let (site, endpoint) = start(json!({"message_headers": "json"}));
    let kept = json!({"tenant_id": 7, "a.b": "5% é😀\r\n\u{7f}"});
    let mut message = json!({"headers": kept});
    message["headers"]["stack"] = "x".repeat(14_000).into();
    message["headers"]["traceparent"] = "00-ab".into();
    let sent = request(&site, &endpoint, &message);
    let bundle = sent.header("courant-headers");
    assert!(bundle.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{bundle}");
    assert_eq!(bundle.parse::<Value>().unwrap(), kept);
    assert_eq!(sent.header("courant-headers-omitted"), "1");
    assert!(sent.headers.iter().all(|(name, _)| !name.starts_with("courant-header-")));
    change(&site, "q", &json!({"message_headers": "none"}));
    until("the headers are omitted", || {
        let sent = request(&site, &endpoint, &message);
        assert_eq!(sent.header("traceparent"), "00-ab");
        sent.headers.iter().all(|(name, _)| !name.starts_with("courant-header"))
    });
}

#[test]
fn a_webhook_publishes_to_another_broker() {
    let (other, site) = (Broker::launched(Launch::http), Site::start(ALLOW));
    other.client().line("DECLARE queue:in").unwrap();
    let address = other.server().http_address().unwrap();
    let url = format!("http://{address}/v1/queues/in/messages");
    for (name, fields) in [("a", json!({})), ("b", json!({"message_headers": "json"}))] {
        site.declare(&format!("DECLARE queue:{name}\nDECLARE topic:{name}"));
        site.declare(&format!("BIND topic:{name} queue:{name}"));
        let push = definition(name, &url, fields);
        site.http(ADMIN).call(&format!("PUT /v1/pushes/{name}"), push).unwrap().is(201);
        let properties = json!({
            "content_type": "text/plain",
            "content_encoding": "utf-8", "correlation_id": "5% é", "headers": {"a b": "é%41"},
        });
        let to = format!("topic:{name}");
        let message = json!({"to": to, "payload": "hello", "properties": properties});
        let body = json!({"messages": [message]}).to_string();
        site.http(ADMIN).call("POST /v1/publish", body).unwrap().is(200);
        wait_count(&site, name, "delivered", 1);
        let claim = Http::connect(address).unwrap().call("POST /v1/queues/in/claim", "");
        let arrived = &claim.unwrap().is(200)["messages"][0];
        assert_eq!(arrived["payload"], "hello");
        for key in ["content_type", "content_encoding", "correlation_id", "headers"] {
            assert_eq!(arrived[key], properties[key], "{arrived}");
        }
    }
    assert_eq!(site.http(ADMIN).call("POST /v1/pushes/a/test", "").unwrap().is(200)["status"], 200);
}

#[test]
fn a_redriven_message_keeps_its_id() {
    let (endpoint, mut site) = (Endpoint::start(|_| Response::status(500)), Site::start(ALLOW));
    site.declare("DECLARE queue:q max_attempts:1");
    create(&site, "q", &endpoint, json!({}));
    site.text(ADMIN).publish("queue:q ttl:600000 h:a=b", b"same").unwrap();
    for _ in 0..2 {
        until("it is dead-lettered", || stat(&mut site.text(ADMIN), "q/dead", "ready") == 1);
        site.restart();
        run_as(&site, ADMIN, "courant dlq redrive queue:q");
    }
    let ids: Vec<_> = endpoint.wait_for(3).iter().map(|it| it.header("webhook-id")).collect();
    assert_eq!(ids, [&ids[0][..]; 3]);
    site.text(ADMIN).publish("queue:q ttl:600000 h:a=b", b"same").unwrap();
    assert_ne!(endpoint.wait_for(4)[3].header("webhook-id"), ids[0]);
}

#[test]
fn the_id_survives_a_dead_letter_queue_on_another_shard() {
    let endpoint = Endpoint::start(|_| Response::status(500));
    let mut cluster = Cluster::sharded_with(1, 2, |node| {
        node.set("COURANT_PUSH_ALLOW", &endpoint.address());
    });
    let [node, _] = [0, 1].map(|shard| cluster.leader_of(shard));
    let mut client = cluster.client(node);
    client.line("DECLARE queue:failed").unwrap();
    for name in [0, 1].map(|shard| name_on("q", shard, 2)) {
        client
            .line(&format!("DECLARE queue:{name} max_attempts:1 dead_letter:queue:failed"))
            .unwrap();
        cluster.done(node, &format!("push set {name} --from {name} --url {}", endpoint.url()));
        client.publish(&format!("queue:{name}"), b"x").unwrap();
    }
    until("all are dead-lettered", || stat(&mut client, "failed", "ready") == 2);
    cluster[node].call("POST /v1/dead-letters/redrive", r#"{"queue":"failed"}"#).unwrap();
    let ids: Vec<_> = endpoint.wait_for(4).iter().map(|it| it.header("webhook-id")).collect();
    assert!(ids[2..].iter().all(|id| ids[..2].contains(id)), "{ids:?}");
}

#[test]
fn the_dead_letters_of_one_message_from_two_queues_have_different_ids() {
    let (endpoint, site) = (Endpoint::start(|_| Response::status(500)), Site::start(ALLOW));
    site.declare("DECLARE topic:t\nDECLARE queue:q max_attempts:1");
    create(&site, "q", &endpoint, json!({}));
    for name in ["a", "b"] {
        site.declare(&format!("DECLARE queue:{name} message_ttl:1 dead_letter:queue:q"));
        site.declare(&format!("BIND topic:t queue:{name}"));
    }
    site.text(ADMIN).publish("topic:t", b"x").unwrap();
    until("both have failed", || stat(&mut site.text(ADMIN), "q/dead", "ready") == 2);
    let redrive = json!({"queue": "q/dead"}).to_string();
    site.http(ADMIN).call("POST /v1/dead-letters/redrive", redrive).unwrap();
    let mut ids: Vec<_> = endpoint.wait_for(4).iter().map(|it| it.header("webhook-id")).collect();
    ids.sort();
    assert!(ids[0] == ids[1] && ids[1] != ids[2] && ids[2] == ids[3], "{ids:?}");
}

#[test]
fn only_a_user_who_can_change_a_url_sees_its_path_and_query() {
    let endpoint = Endpoint::start(|it| Response::with(404, "", &format!("{} s3cret-b", it.line)));
    let reader = user("reader", "inspect = ['#']\nconsume = ['#']");
    let site = Site::start(&format!("{ALLOW}\n{reader}"));
    site.declare("DECLARE queue:q max_attempts:1");
    let url = format!("{}/s3cret-a?key=s3cret-b", endpoint.url());
    site.http(ADMIN).call("PUT /v1/pushes/q", definition("q", &url, json!({}))).unwrap().is(201);
    publish(&site, "q", 1);
    let reason = dead_letters(&mut site.text("reader"), "q", 1).remove(0).1;
    let views =
        "courant push ls --json && courant push show q && courant explain q && courant export";
    let shown = run_as(&site, "reader", views) + &reason + &site.server().stderr();
    assert!(!shown.contains("s3cret"), "{shown}");
    let hidden =
        &site.http("reader").call("GET /v1/pushes", "").unwrap().is(200)["items"][0]["url"];
    assert_eq!(*hidden, format!("http://{}/<hidden>", endpoint.address()));
    site.http(ADMIN).call("PUT /v1/pushes/q", json!({"url": hidden}).to_string()).unwrap().is(400);
    assert_eq!(show(&site, "q")["url"], url);
    run_as(&site, ADMIN, "courant export > t.toml");
    assert!(run_as(&site, "reader", "courant plan t.toml").starts_with("nothing to do"));
}
