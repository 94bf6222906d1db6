//! Publishing over UDP: every datagram is published, or is counted with its cause.

use std::net::UdpSocket;

use courant_e2e::broker::site::{ADMIN, Site, user};
use courant_e2e::broker::udp::{address, explain, sender};
use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::cluster::Cluster;
use rustix::process::Signal;

const LISTENER: &str = "udp.address = '127.0.0.1:0'\n";

/// Starts a broker whose UDP user may publish only to names that begin with `own`.
fn start(options: &str) -> (Site, UdpSocket) {
    let sensor = user("sensor", "publish = ['own*']");
    let site = Site::start(&format!("{LISTENER}udp.user = 'sensor'\n{options}\n{sensor}"));
    site.declare("DECLARE queue:own\nDECLARE queue:secret");
    let socket = sender(1, address(&mut site.text(ADMIN)).unwrap()).unwrap();
    (site, socket)
}

fn dropped(site: &Site, cause: &str) -> u64 {
    site.count(&format!("courant_udp_dropped_total{{cause=\"{cause}\"}}"))
}

fn await_published(site: &Site, count: u64) {
    until("the messages are published", || site.count("courant_udp_published_total") == count);
}

#[test]
fn messages_arrive_in_order_with_their_properties_and_without_a_reply() {
    let (site, socket) = start("");
    let mut client = site.text(ADMIN);
    client.lines("DECLARE topic:own-t\nSUB topic:own-t").unwrap();
    socket.send(b"PUB queue:own 1\na\n").unwrap();
    socket.send(b"PUB queue:own req:1 h:unit=C 1\r\nb\r\nPUB queue:own 2\n\n\0").unwrap();
    socket.send(b"PUB topic:own-t 2\n21\n").unwrap();
    assert_eq!(client.message().unwrap().body, b"21");
    until("the queue has them", || site.count("courant_queue_ready") == 3);
    let messages = site.text(ADMIN).drain("own").unwrap();
    assert_eq!(bodies(&messages), ["a", "b", "\n\0"]);
    assert_eq!(messages[1].headers, [("unit".to_owned(), "C".to_owned())]);
    assert_eq!(site.count("courant_udp_datagrams_total"), 3);
    socket.set_nonblocking(true).unwrap();
    assert_eq!(socket.recv(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn a_malformed_datagram_is_dropped_as_a_whole() {
    let (site, socket) = start("");
    let large = vec![0xff; 65_000];
    for datagram in [
        &b""[..],
        &large,
        b"PUB queue:own 1\na\nDELETE queue:own\n",
        b"PUB queue:own 99999999999\na\n",
        b"PUB queue:own 9\na\n",
    ] {
        socket.send(datagram).unwrap();
    }
    socket.send(b"PUB queue:own 4\ngood").unwrap();
    until("the queue has it", || site.count("courant_queue_ready") == 1);
    assert_eq!(bodies(&site.text(ADMIN).drain("own").unwrap()), ["good"]);
    assert_eq!(dropped(&site, "malformed"), 5);
    let text = explain(&mut site.text(ADMIN), "udp").unwrap();
    assert!(text.contains("dropped 5 datagrams because of invalid syntax"), "{text}");
    site.await_log(&["UDP input dropped", "malformed", "127.0.0.1"]);
}

#[test]
fn the_users_current_permissions_apply() {
    let (site, socket) = start("");
    socket.send(b"PUB queue:secret 1\na\nPUB queue:own 1\nb\n").unwrap();
    await_published(&site, 1);
    assert_eq!(dropped(&site, "rejected"), 1);
    assert_eq!(site.count("courant_denials_total{protocol=\"udp\",permission=\"publish\"}"), 1);
    let text = explain(&mut site.text(ADMIN), "secret").unwrap();
    assert!(text.contains("user \"sensor\" lacks the publish permission"), "{text}");
    assert!(explain(&mut site.text("sensor"), "udp").is_err());

    site.reload(&format!(
        "{LISTENER}udp.user = 'sensor'\n{}",
        user("sensor", "publish = ['secret']")
    ));
    socket.send(b"PUB queue:own 1\nc\nPUB queue:secret 1\nd\n").unwrap();
    until("both queues have one", || site.count("courant_queue_ready") == 2);
    assert_eq!(bodies(&site.text(ADMIN).drain("secret").unwrap()), ["d"]);
    assert_eq!(dropped(&site, "rejected"), 2);
}

#[test]
fn a_full_queue_does_not_delay_other_destinations() {
    let (site, socket) = start("");
    site.declare("DECLARE queue:own-full max_length:1 overflow:block");
    socket.send(b"PUB queue:own-full 1\na\nPUB queue:own-full 1\nb\nPUB queue:own 1\nc\n").unwrap();
    await_published(&site, 2);
    assert_eq!(dropped(&site, "rejected"), 1);
}

#[test]
fn other_sources_and_datagrams_over_the_rate_are_counted() {
    let (site, socket) = start("udp.from = ['127.0.0.1']\nudp.rate = 5");
    sender(2, socket.peer_addr().unwrap()).unwrap().send(b"PUB queue:own 1\na\n").unwrap();
    for _ in 0..200 {
        socket.send(b"PUB queue:own 1\nb\n").unwrap();
    }
    let published = || site.count("courant_udp_published_total");
    until("all are counted", || published() + site.count("courant_udp_dropped_total") == 201);
    assert_eq!(dropped(&site, "source"), 1);
    assert!(published() >= 5 && dropped(&site, "rate") > 0);
}

#[test]
fn the_kernels_drops_are_counted() {
    let (site, socket) = start("");
    let datagram = [&b"PUB queue:own 60000\n"[..], &vec![b'x'; 60_000]].concat();
    site.server().signal(Signal::STOP).unwrap();
    for _ in 0..1000 {
        socket.send(&datagram).unwrap();
    }
    site.server().signal(Signal::CONT).unwrap();
    let published = || site.count("courant_udp_published_total");
    until("all are counted", || published() + site.count("courant_udp_dropped_total") == 1000);
    assert!(dropped(&site, "kernel") > 0);
}

#[test]
fn unsafe_settings_are_rejected() {
    let broker = Broker::start();
    assert!(explain(&mut broker.client(), "udp").is_err());
    let file = broker.folder().join("udp.toml");
    let sensor = user("sensor", "");
    let provider = "[[jwt]]\nissuer = 'http://127.0.0.1:1'\naudience = 'courant'\n";
    for (text, part) in [
        ("udp.address = '0.0.0.0:7534'".to_owned(), "a broker without users can use only loopback"),
        (format!("{LISTENER}{sensor}"), "udp.user: must name the user"),
        (format!("{LISTENER}{provider}"), "udp.user: must name the user"),
        (format!("{LISTENER}udp.user = 'nobody'\n{sensor}"), "there is no user \"nobody\""),
        (format!("{LISTENER}udp.from = ['lan']"), "udp.from: \"lan\" is not an IP address"),
    ] {
        std::fs::write(&file, text).unwrap();
        let ended = broker.run(&["config", "check", file.to_str().unwrap()]);
        assert!(ended.stderr.contains(part), "{}", ended.stderr);
    }
}

#[test]
fn a_follower_reports_its_counts_and_loses_nothing_at_a_leader_change() {
    let mut cluster = Cluster::launched(3, |node| {
        node.set("COURANT_UDP_ADDRESS", &node.addresses.native.clone());
    });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let socket = sender(1, cluster.nodes[follower].addresses.native).unwrap();
    cluster.client(leader).line("DECLARE queue:q").unwrap();
    socket.send(b"nonsense").unwrap();
    socket.send(b"PUB queue:q 1\na\n").unwrap();
    until("the leader reports both", || {
        let text = explain(&mut cluster.client(leader), "udp").unwrap();
        text.contains("read 2 datagrams and published 1 message") && text.contains("invalid syntax")
    });
    until("it is committed", || {
        explain(&mut cluster.client(leader), "q").unwrap().contains("1 ready message")
    });
    cluster[leader].kill();
    socket.send(b"PUB queue:q 1\nb\n").unwrap();
    cluster.leader();
    let mut seen = Vec::new();
    until("the new leader publishes", || {
        seen.extend(bodies(&cluster.client(follower).drain("q").unwrap()));
        seen.len() > 1
    });
    assert_eq!(seen, ["a", "b"]);
}

#[test]
fn a_leader_without_a_majority_does_not_count_messages_as_published() {
    let mut cluster = Cluster::launched(3, |node| {
        node.set("COURANT_UDP_ADDRESS", &node.addresses.native.clone());
    });
    let leader = cluster.leader();
    cluster.client(leader).line("DECLARE queue:q").unwrap();
    for follower in (0..3).filter(|index| *index != leader) {
        cluster.nodes[follower].kill();
    }
    let socket = sender(1, cluster.nodes[leader].addresses.native).unwrap();
    socket.send(&b"PUB queue:q 1\na\n".repeat(7)).unwrap();
    until("the messages are counted as dropped", || {
        cluster.nodes[leader].log().contains("dropped 7 messages because the leader was changing")
    });
}
