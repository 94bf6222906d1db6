//! The management API reports the actual nodes, connections and consumers.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, authorization};
use courant_e2e::broker::until;
use courant_e2e::cluster::Cluster;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::amqp::{Basic, Field, MethodId};
use courant_wire::mqtt::Version;
use serde_json::json;

use super::management::{Api, start};

const CRITICAL: &str = "node-is-quorum-critical";

fn passes(api: &mut Api, check: &str) -> bool {
    let reply = api.0.call(&format!("GET /api/health/checks/{check}"), "").unwrap();
    assert!([200, 503].contains(&reply.status), "{reply:?}");
    reply.status == 200
}

fn a_dead_node_is_reported(mut cluster: Cluster) {
    let dead = cluster.follower();
    let mut apis = [1, 2].map(|next| Api(cluster[(dead + next) % 3].http().unwrap()));
    let name = cluster[dead].call("GET /api/overview", "").unwrap().is(200)["node"].take();
    apis[0].run(r#"201 PUT /queues/%2F/q {"durable":true,"arguments":{"x-queue-type":"quorum"}}"#);
    for api in &mut apis {
        api.0.headers += &authorization("guest", "guest");
        until("the node can be stopped", || passes(api, CRITICAL));
    }
    cluster[dead].kill();
    for api in &mut apis {
        until("the node is critical", || !passes(api, CRITICAL));
    }
    let mut get = |path: &str| apis[0].0.call(&format!("GET /api/{path}"), "").unwrap().json();
    until("only the dead node is not running", || {
        get("nodes").as_array().is_some_and(|all| {
            all.len() == 3 && all.iter().all(|it| it["running"] == (it["name"] != name))
        })
    });
    until("the queue has lost a member", || {
        let queue = get("queues/%2F/q");
        ["members", "online"].map(|it| queue[it].as_array().map(Vec::len)) == [Some(3), Some(2)]
    });
    cluster[(dead + 2) % 3].kill();
    for check in ["is-in-service", "quorum-queues-without-elected-leaders/all-vhosts"] {
        until(check, || !passes(&mut apis[0], check));
    }
    assert!(passes(&mut apis[0], "protocol-listener/amqp"));
}

#[test]
fn a_dead_node_makes_the_others_critical() {
    a_dead_node_is_reported(Cluster::start(3));
}

#[test]
fn a_dead_node_makes_the_others_critical_with_shards() {
    a_dead_node_is_reported(Cluster::sharded(3, 2));
}

#[test]
fn a_node_reports_its_memory() {
    let (_site, mut api) = start("");
    let memory = api.get("/nodes/courant@localhost/memory");
    assert!(memory["memory"]["total"]["rss"].as_u64() > Some(0), "{memory}");
    api.run("404 GET /nodes/other/memory\n200 GET /federation-links");
    assert!(passes(&mut api, CRITICAL));
}

#[test]
fn a_full_listener_fails_its_check() {
    let (site, mut api) = start("[native]\nconnections_max = 5\n");
    assert!(passes(&mut api, "below-node-connection-limit"));
    let _clients = [(); 5].map(|()| Amqp::raw(site.addresses().amqp).unwrap());
    until("the check fails", || !passes(&mut api, "below-node-connection-limit"));
}

#[test]
fn a_connection_has_its_properties_channels_and_consumers() {
    for launch in [Site::start, Site::at_follower] {
        let site = launch("");
        let (mut client, mut api) = (site.amqp(ADMIN), Api(site.http(ADMIN)));
        client
            .declare("q", 2, |it| _ = it.add("x-single-active-consumer", Field::Bool(true)))
            .unwrap();
        client.call(7, MethodId(20, 10), |it| it.short(b"")).unwrap();
        for channel in [1, 7] {
            client
                .call(channel, MethodId(60, 20), |it| {
                    it.u16(0).short(b"q").short(b"c").u8(0).table(|_| {})
                })
                .unwrap();
        }
        let connection = api.get("/connections?sort=protocol")[0].take();
        assert_eq!(connection["client_properties"]["capabilities"]["connection.blocked"], true);
        assert_eq!([&connection["channels"], &connection["frame_max"]], [2, 131_072]);
        let name = connection["name"].as_str().unwrap();
        assert_eq!(api.get(&format!("/channels/{name}%20(7)"))["consumer_count"], 1);
        let consumers = api.get("/consumers?sort=channel_details.number");
        assert_eq!(consumers[1]["channel_details"]["number"], 7);
        assert_eq!(json!([consumers[0]["active"], consumers[1]["active"]]), json!([true, false]));
    }
}

#[test]
fn an_alarm_shows_a_publisher_as_blocked() {
    let (site, mut api) = start("");
    let mut client = site.amqp(ADMIN);
    client.declare("q", 2, |_| {}).unwrap();
    let mut state = || api.get("/connections?sort=protocol")[0]["state"].take();
    assert_eq!(state(), "running");
    site.reload("[limits]\ndisk_free_min_bytes = '1024 TiB'\n");
    client.publish(("", "q"), Basic::default(), b"m").unwrap();
    until("the connection is blocked", || state() == "blocked");
}

#[test]
fn clients_have_their_ports_and_consumers_their_arguments() {
    let header = |port: u16| format!("PROXY TCP4 127.0.0.1 127.0.0.1 {port} 1\r\n").into_bytes();
    for launch in [Site::start, Site::at_follower] {
        let site = launch("proxy.trusted = ['127.0.0.1']");
        let (at, mut api, text) = (site.addresses(), Api(site.http(ADMIN)), site.text(ADMIN));
        let (mut amqp, mut mqtt) =
            (Amqp::raw(at.amqp).unwrap(), Mqtt::raw(at.mqtt, Version::V5).unwrap());
        amqp.send(&header(11)).and(mqtt.send(&header(12))).unwrap();
        let hello = Hello { id: "a", is_clean: true, will: None, expiry_s: 0 };
        mqtt.log_in(&hello, ADMIN, PASSWORD).unwrap();
        let mut amqp = amqp.open_as(ADMIN, PASSWORD).unwrap();
        let ports = api.get("/connections?columns=peer_port");
        for port in [11, 12, text.socket().unwrap().local_addr().unwrap().port()] {
            assert!(ports.as_array().unwrap().contains(&json!({"peer_port": port})), "{ports}");
        }
        amqp.declare("q", 2, |_| {}).unwrap();
        amqp.call(1, MethodId(60, 20), |it| {
            it.u16(0).short(b"q").short(b"c").u8(0).table(|it| _ = it.add("a", Field::Bool(true)))
        })
        .unwrap();
        let mut consumer = || api.get("/queues/%2F/q")["consumer_details"][0].clone();
        until("the arguments are listed", || consumer()["arguments"] == json!({"a": true}));
        assert_eq!(consumer()["channel_details"]["peer_port"], 11);
    }
}
