//! Every interface lists the objects of all shards, and names the shards that do not respond.

use std::collections::BTreeSet;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::until;
use courant_e2e::cluster::Cluster;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_wire::amqp::method::id;
use courant_wire::mqtt::Version;
use serde_json::{Value, json};

const SHARDS: u16 = 4;

fn get(cluster: &Cluster, node: usize, path: &str) -> Value {
    cluster[node].call(&format!("GET {path}"), "").unwrap().is(200)
}

fn column(items: &Value, field: &str) -> Vec<String> {
    let items = items.as_array().unwrap().iter();
    items.map(|item| item[field].as_str().unwrap().to_owned()).collect()
}

#[test]
fn every_interface_covers_all_shards() {
    let cluster = Cluster::sharded(3, SHARDS);
    let mut queues: Vec<_> = (0..SHARDS).map(|shard| cluster.name_on("q", shard)).collect();
    queues.sort();
    let exchange = cluster.name_on("fan", 1);
    let queue = |name| json!({"name": name, "durable": true, "arguments": {"x-max-length": 9}});
    let binding = |name| json!({"source": exchange, "destination": name, "arguments": {"a": 1}});
    let definitions = json!({
        "policies": [{"name": "ttl", "pattern": "^q", "definition": {"message-ttl": 600_000}}],
        "exchanges": [{"name": exchange, "type": "fanout", "durable": true}],
        "queues": queues.iter().map(queue).collect::<Vec<_>>(),
        "bindings": queues.iter().map(binding).collect::<Vec<_>>(),
    });
    cluster[0].call("POST /api/definitions/%2F", &definitions.to_string()).unwrap().is_empty(204);
    for name in &queues {
        cluster.client(1).publish(&format!("queue:{name}"), b"body").unwrap();
    }

    let exported = get(&cluster, 2, "/api/definitions/%2F");
    assert_eq!(column(&exported["queues"], "name"), queues);
    assert_eq!(column(&exported["exchanges"], "name"), [exchange.as_str()]);
    let bindings = exported["bindings"].as_array().unwrap();
    assert_eq!(bindings.iter().map(|it| &it["arguments"]["a"]).collect::<Vec<_>>(), [1; 4]);
    assert_eq!(column(&get(&cluster, 1, "/api/queues"), "policy"), ["ttl"; 4]);
    let exchanges = column(&get(&cluster, 1, "/api/exchanges"), "name");
    assert_eq!(exchanges.iter().collect::<BTreeSet<_>>().len(), exchanges.len(), "{exchanges:?}");
    let overview = get(&cluster, 2, "/api/overview");
    assert_eq!(overview["queue_totals"]["messages"], 4);
    assert_eq!(overview["message_stats"]["publish"], 4);
    get(&cluster, 0, "/api/health/checks/alarms");

    let page = get(&cluster, 2, "/v1/queues");
    assert_eq!(column(&page["items"], "name"), queues);
    assert_eq!(page.get("missing_shards"), None);
    assert_eq!(get(&cluster, 2, &format!("/v1/exchanges/{exchange}"))["bindings"], 4);
    assert_eq!(get(&cluster, 0, "/v1/stats")["published"], 4);
    for node in 0..3 {
        let listed = cluster.done(node, "ls queues --json");
        assert_eq!(listed.lines().count(), 4, "{listed}");
    }
    the_metrics_of_all_nodes_add_up(&cluster);
    sys_topics_count_all_shards(&cluster);
    a_connection_is_listed_once_and_can_be_closed(&cluster, &queues);
}

fn the_metrics_of_all_nodes_add_up(cluster: &Cluster) {
    let pages: Vec<_> =
        (0..3).map(|it| cluster[it].call("GET /metrics", "").unwrap().body).collect();
    let samples = |start: &str| -> Vec<&str> {
        let lines = pages.iter().flat_map(|page| page.lines());
        lines.filter_map(|line| line.strip_prefix(start)?.rsplit(' ').next()).collect()
    };
    assert_eq!(samples("courant_published_total{shard="), ["1"; 4]);
    assert_eq!(samples("courant_queue_ready{"), ["1"; 4]);
    assert_eq!(samples("courant_confirm_latency_seconds_count{shard=").len(), 4);
    for page in &pages {
        let series = page.lines().map(|line| line.rsplit_once(' ').unwrap().0);
        assert_eq!(series.collect::<BTreeSet<_>>().len(), page.lines().count(), "{page}");
    }
}

fn sys_topics_count_all_shards(cluster: &Cluster) {
    let hello = Hello { id: "monitor", is_clean: true, will: None, expiry_s: 0 };
    let (mut mqtt, _) = Mqtt::open(cluster[1].addresses.mqtt, Version::V5, &hello).unwrap();
    mqtt.subscribe("$SYS/broker/store/messages/count", 0).unwrap();
    assert_eq!(mqtt.message().unwrap().payload, "4");
    mqtt.disconnect().unwrap();
}

fn a_connection_is_listed_once_and_can_be_closed(cluster: &Cluster, queues: &[String]) {
    let connections = || get(cluster, 0, "/v1/sessions")["items"].as_array().unwrap().clone();
    for node in 0..3 {
        until("the other connections have ended", || connections().is_empty());
        let mut client = cluster.client(node);
        for queue in queues {
            client.line(&format!("SUB queue:{queue} sub_id:{queue}")).unwrap();
            client.message().unwrap();
        }
        let [connection] = &connections()[..] else { panic!("{:?}", connections()) };
        assert_eq!([&connection["subscriptions"], &connection["open"]], [4, 4]);
        let id = connection["session"].as_str().unwrap();
        assert_eq!(column(&get(cluster, 1, "/v1/subscriptions")["items"], "session"), [id; 4]);
        let mut tags = column(&get(cluster, 2, "/api/consumers"), "consumer_tag");
        tags.sort();
        assert_eq!(tags, queues);
        for queue in queues {
            let list = json!({"op": "list", "what": "messages", "of": format!("queue:{queue}")});
            let messages = cluster[2].call("POST /v1/admin", &list.to_string()).unwrap().is(200);
            assert_eq!(messages["items"][0]["session"], id, "{messages}");
        }
        cluster[1].call(&format!("DELETE /v1/sessions/{id}"), "").unwrap().is_empty(204);
        until("the connection has ended", || connections().is_empty());
    }
}

/// Every request waits for the missing shard, so this runs only in a soak.
#[test]
fn a_shard_without_a_majority_is_named() {
    if soak_seed().is_none() {
        return;
    }
    let mut cluster = Cluster::sharded(5, 2);
    let queues = [0, 1].map(|shard| cluster.name_on("q", shard));
    for queue in &queues {
        cluster.done(0, &format!("declare queue {queue}"));
    }
    let (node, lost) = super::stopped::choose_nodes(&mut cluster);
    for voter in lost {
        cluster[voter].kill();
    }
    until("the shard is missing", || {
        get(&cluster, node, "/v1/queues")["missing_shards"] == json!([1])
    });
    cluster[node].wait_ready().expect("the other shard keeps its clients");
    for path in ["overview", "history", "users", "sessions", "queues?sort=ready"] {
        assert_eq!(get(&cluster, node, &format!("/v1/{path}"))["missing_shards"], json!([1]));
    }
    for path in ["/v1/stats", "/api/queues", "/api/definitions", "/api/health/checks/alarms"] {
        let error = cluster[node].call(&format!("GET {path}"), "").unwrap().is(503);
        assert!(error.to_string().contains("shard 1 did not respond"), "{error}");
    }
    let fields = cluster.client(node).line("STATS").unwrap();
    assert!(fields.contains(&("missing_shards".into(), "1".into())), "{fields:?}");
    for (command, shown) in
        [("ls queues", queues[0].as_str()), ("stats", "published"), ("export", "")]
    {
        let ended = cluster.run(node, command);
        assert!(ended.code() != Some(0) && ended.stdout.contains(shown), "{ended:?}");
        assert!(ended.stderr.contains("shard 1 did not respond"), "{ended:?}");
    }
    assert!(cluster.done(node, "top").contains("missing shards: 1"));
    let ended = cluster.run(node, &format!("pub {} lost", queues[1]));
    assert!(ended.stderr.contains("no majority for shard 1"), "{ended:?}");
    // Generated names avoid the shard.
    let mut amqp = Amqp::open(cluster[node].addresses.amqp).unwrap();
    for _ in 0..20 {
        assert_eq!(amqp.declare("", 4, |_| {}).unwrap().id, id::QUEUE_DECLARE_OK);
    }
}
