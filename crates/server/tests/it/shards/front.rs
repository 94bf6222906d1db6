//! The listeners and commands of a node that leads several shards.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, all_on, authorization, user};
use courant_e2e::broker::udp::sender;
use courant_e2e::broker::{bodies, until};
use courant_e2e::cluster::Cluster;
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use rustix::process::Signal;
use serde_json::{Value, json};

const SHARDS: u16 = 6;

#[test]
fn every_node_serves_all_shards() {
    let mut cluster = Cluster::sharded_with(3, SHARDS, |node| {
        node.configuration = user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
        node.set("COURANT_UDP_ADDRESS", &node.addresses.native.clone());
        node.set("COURANT_UDP_USER", ADMIN);
    });
    let queues: Vec<_> = (0..SHARDS).map(|shard| cluster.name_on("q", shard)).collect();
    let node = (cluster.leader_of(0) + 1) % 3;
    let mut http = cluster[node].http().unwrap();
    for queue in &queues {
        http.call(&format!("PUT /v1/queues/{queue}"), "{}").unwrap().is(204);
        http.call(&format!("POST /v1/queues/{queue}/messages"), "http").unwrap().is(200);
    }
    datagrams_reach_every_shard(&cluster, node, &queues);
    mqtt_has_one_home(&cluster);
    commands_show_the_shards(&mut cluster, &queues);
    metrics_have_the_led_shards(&cluster, node);
    new_users_reach_every_shard(&cluster, &queues);
    the_shards_of_a_node_share_a_login_backoff(&cluster, node, &queues);
    an_alarm_is_shown_on_its_own_node(&mut cluster, node);
}

fn an_alarm_is_shown_on_its_own_node(cluster: &mut Cluster, node: usize) {
    let limit = "limits.disk_free_min_bytes = '900000GiB'";
    let configuration = format!("{limit}\n{}", cluster[node].configuration);
    cluster[node].reload(configuration).unwrap();
    let name = format!("courant@{}", cluster[node].cluster_address);
    until("only that node has the alarm", || {
        let nodes = cluster[0].call("GET /api/nodes", "").unwrap().json();
        let alarmed = nodes.as_array().into_iter().flatten();
        let alarmed = alarmed.filter(|it| it["disk_free_alarm"] == true);
        alarmed.map(|it| &it["name"]).eq([&json!(name)])
    });
}

fn datagrams_reach_every_shard(cluster: &Cluster, node: usize, queues: &[String]) {
    let socket = sender(1, cluster[node].addresses.native).unwrap();
    let mut expected = vec!["http".to_owned()];
    for number in 0..5 {
        let commands = queues.iter().map(|queue| format!("PUB queue:{queue} 1\n{number}\n"));
        socket.send(commands.collect::<Vec<_>>().concat().as_bytes()).unwrap();
        expected.push(number.to_string());
    }
    let mut client = cluster.client(node);
    for queue in queues {
        let mut seen = Vec::new();
        until("the datagrams are published", || {
            seen.extend(bodies(&client.drain(queue).unwrap()));
            seen.len() >= expected.len()
        });
        assert_eq!(seen, expected, "{queue}");
    }
    assert!(!cluster[node].log().contains("dropped"), "{}", cluster[node].log_tail());
}

/// A session that was started through one node is resumed through the others.
fn mqtt_has_one_home(cluster: &Cluster) {
    let hello = Hello { id: "device", is_clean: false, will: None, expiry_s: 60 };
    for node in 0..3 {
        let mut mqtt = Mqtt::raw(cluster[node].addresses.mqtt, Version::V5).unwrap();
        assert_eq!(mqtt.log_in(&hello, ADMIN, PASSWORD).unwrap(), (0, node > 0));
    }
}

fn commands_show_the_shards(cluster: &mut Cluster, queues: &[String]) {
    let login =
        format!("--http {} --user {ADMIN} --password {PASSWORD}", cluster[0].addresses.http);
    let owner = |cluster: &Cluster, name: &str| -> Value {
        let text = cluster.done(0, &format!("cluster where {name} --json {login}"));
        serde_json::from_str(&text).unwrap()
    };
    for (shard, queue) in (0..).zip(queues) {
        let id = cluster.client(0).publish(&format!("queue:{queue}"), b"").unwrap();
        assert_eq!(id.seq >> 56, u64::from(shard));
        let leader = cluster.leader_of(shard);
        let found = owner(cluster, &format!("{queue}/dead"));
        assert_eq!(found["shard"], shard);
        assert_eq!(found["leader"], json!(cluster[leader].cluster_address));
        assert_eq!(found["replicas"].as_array().unwrap().len(), 3);
    }
    assert_eq!(owner(cluster, "topic:q-1.*")["shard"], 0);
    let in_shop = courant_e2e::cluster::shards::shard_of("shop", "q", SHARDS);
    assert_eq!(owner(cluster, "exchange:q --namespace shop")["shard"], in_shop);
    let status = cluster.done(0, &format!("cluster status {login}"));
    assert!(status.contains("6, balanced"), "{status}");
}

fn metrics_have_the_led_shards(cluster: &Cluster, node: usize) {
    let page = cluster[node].call("GET /metrics", "").unwrap().body;
    let led = cluster.led_by(node);
    for shard in 0..SHARDS {
        let (label, is_led) = (format!("{{shard=\"{shard}\"}}"), led.contains(&shard));
        let leader = format!("courant_cluster_shard_leader{label} {}\n", u8::from(is_led));
        assert!(page.contains(&leader), "{page}");
        assert_eq!(page.contains(&format!("courant_up{label} 1\n")), is_led, "{page}");
    }
    Http::connect(cluster[node].addresses.http).unwrap().call("GET /metrics", "").unwrap().is(401);
}

fn get_as(cluster: &Cluster, node: usize, login: (&str, &str), queue: &str) -> (u16, String) {
    let mut http = Http::connect(cluster[node].addresses.http).unwrap();
    http.headers += &authorization(login.0, login.1);
    let answer = http.call(&format!("GET /v1/queues/{queue}"), "").unwrap();
    (answer.status, answer.body)
}

fn new_users_reach_every_shard(cluster: &Cluster, queues: &[String]) {
    for node in &cluster.nodes {
        let configuration = format!("{}{}", node.configuration, user("ann", &all_on("'#'")));
        std::fs::write(node.log_path().with_file_name("courant.toml"), configuration).unwrap();
        node.signal(Signal::HUP).unwrap();
    }
    for queue in queues {
        until("the user can log in", || get_as(cluster, 0, ("ann", PASSWORD), queue).0 == 200);
    }
}

fn the_shards_of_a_node_share_a_login_backoff(cluster: &Cluster, node: usize, queues: &[String]) {
    let led = cluster.led_by(node);
    let [one, other] = [0, 1].map(|at| &queues[usize::from(led[at])]);
    let mut guess = 0;
    until("guesses on one shard lock the user out of another", || {
        for _ in 0..10 {
            guess += 1;
            get_as(cluster, node, ("ann", &guess.to_string()), one);
        }
        get_as(cluster, node, ("ann", PASSWORD), other).1.contains("locked-out")
    });
}

/// Follows the steps for moving a single-shard installation, to a cluster of one node.
#[test]
fn a_single_shard_installation_moves_to_several_shards() {
    let (cluster, old) = (Cluster::sharded(1, 3), Site::start(""));
    let queues = [1, 2].map(|shard| cluster.name_on("orders", shard));
    let mut source = old.http(ADMIN);
    old.declare("DECLARE topic:news");
    for queue in &queues {
        old.declare(&format!("DECLARE queue:{queue}\nBIND exchange:news queue:{queue}"));
    }
    source.call("POST /v1/topics/news/messages", "old").unwrap().is(200);
    let file = cluster.directory().join("topology.toml");
    let topology = old.done(&format!("export --user {ADMIN} --password {PASSWORD}"));
    std::fs::write(&file, topology).unwrap();
    cluster.done(0, &["apply", file.to_str().unwrap()]);

    for queue in &queues {
        let claimed = source.call(&format!("POST /v1/queues/{queue}/claim"), "").unwrap().json();
        let payload = &claimed["messages"][0]["payload"];
        let batch = json!({"messages": [{"to": format!("queue:{queue}"), "payload": payload}]});
        let published = cluster[0].call("POST /v1/publish", &batch.to_string()).unwrap().json();
        assert_eq!(published["outcomes"][0]["queues"], 1, "{published}");
    }
    let mut client = cluster.client(0);
    client.publish("topic:news", b"new").unwrap();
    for queue in &queues {
        assert_eq!(bodies(&client.drain(queue).unwrap()), ["old", "new"]);
    }
}
