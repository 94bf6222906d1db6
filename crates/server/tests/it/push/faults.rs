//! Delivery, order and memory with unreliable endpoints, crashes and leader changes.

use super::{
    ALLOW, accepting, create, dead_letters, definition, publish, publish_all, show, wait_count,
    wait_empty, wait_state,
};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;
use courant_e2e::random::soak_seed;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Request, Response};
use courant_e2e::watch::{Watch, memory};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const QUEUE: &str = "DECLARE queue:q max_attempts:10 retry_delay:1";
const KEYS: usize = 7;

/// Every 50th message always fails.
fn is_poison(number: usize) -> bool {
    number % 50 == 49
}

fn number_of(request: &Request) -> usize {
    request.body.parse().unwrap()
}

/// An endpoint that misbehaves in several ways the first time that it sees a message.
struct Unreliable {
    endpoint: Endpoint,
    /// The messages for which it responded with 2xx, in that order.
    accepted: Arc<Mutex<Vec<usize>>>,
    /// It responds to no further message once it has accepted this many.
    quota: Arc<AtomicUsize>,
}

impl Unreliable {
    fn start() -> Self {
        let (accepted, quota) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicUsize::new(0)));
        let (log, limit, seen) = (Arc::clone(&accepted), Arc::clone(&quota), Mutex::default());
        let endpoint = Endpoint::start(move |request| {
            let number = number_of(request);
            if log.lock().unwrap().len() >= limit.load(Ordering::SeqCst) {
                return Response::Silence;
            }
            let is_first = BTreeSet::insert(&mut seen.lock().unwrap(), number);
            match number % 50 {
                _ if is_poison(number) => return Response::with(500, "", "poison"),
                _ if is_first && number == 30 => return Response::with(429, "Retry-After: 1", ""),
                3 | 13 if is_first => return Response::status(502),
                5 if is_first => return Response::with(302, "Location: /other", ""),
                7 if is_first => return Response::Close,
                9 if is_first => return Response::Endless("HTTP/1.1 500 X\r\n\r\n", "x"),
                11 => std::thread::sleep(Duration::from_millis(20)),
                _ => {}
            }
            log.lock().unwrap().push(number);
            Response::status(204)
        });
        Self { endpoint, accepted, quota }
    }

    /// Accepts messages up to a total. Later requests stay in flight.
    fn accept(&self, total: usize) {
        self.quota.store(total, Ordering::SeqCst);
    }

    fn wait_quota(&self) {
        let is_used = || self.accepted.lock().unwrap().len() >= self.quota.load(Ordering::SeqCst);
        until("the endpoint has accepted its quota", is_used);
    }

    /// Checks that every message was accepted or dead-lettered, and in the order of its key.
    fn verify(&self, client: &mut Client, count: usize) {
        let poison: BTreeSet<_> = (0..count).filter(|number| is_poison(*number)).collect();
        let letters = dead_letters(client, "q", poison.len() as u64);
        wait_empty(client, "q");
        assert!(letters.iter().all(|(_, reason)| reason == "HTTP 500: poison"), "{letters:?}");
        assert_eq!(letters.iter().map(|it| it.0.parse().unwrap()).collect::<BTreeSet<_>>(), poison);
        // A crash can repeat messages whose acks were not on disk, but none may come too early.
        let mut done = poison;
        for number in self.accepted.lock().unwrap().iter().copied() {
            let mut earlier = (number % KEYS..number).step_by(KEYS);
            assert!(earlier.all(|it| done.contains(&it)), "{number} overtook its key");
            done.insert(number);
        }
        assert_eq!(done.len(), count);
        let mut ids = BTreeMap::new();
        for request in self.endpoint.requests() {
            let first = *ids.entry(request.header("webhook-id")).or_insert(number_of(&request));
            assert_eq!((first, &request.line[..]), (number_of(&request), "POST /hook HTTP/1.1"));
        }
        assert_eq!(ids.len(), count, "a message changed its ID");
    }
}

fn publish_keyed(client: &mut Client) -> usize {
    let count = if soak_seed().is_some() { 3000 } else { 300 };
    let message = |number| (format!("queue:q ordering:k{}", number % KEYS), format!("{number}"));
    publish_all(client, (0..count).map(message));
    count
}

#[test]
fn every_message_arrives_in_the_order_of_its_key_despite_crashes() {
    let (mut unreliable, mut site) = (Unreliable::start(), Site::start(ALLOW));
    site.declare(QUEUE);
    let count = publish_keyed(&mut site.text(ADMIN));
    unreliable.accept(count / 4);
    create(&site, "q", &unreliable.endpoint, json!({"timeout": "10m"}));
    for quota in [count / 2, count * 3 / 4] {
        unreliable.wait_quota();
        site.server().signal(rustix::process::Signal::KILL).unwrap();
        site.wait_end();
        unreliable.accept(quota);
        site.start_again();
    }
    unreliable.wait_quota();
    unreliable.endpoint.disappear();
    wait_state(&site, "q", "unreachable");
    unreliable.accept(usize::MAX);
    unreliable.endpoint.come_back();
    unreliable.verify(&mut site.text(ADMIN), count);
}

#[test]
fn a_new_leader_continues_the_webhook() {
    let (unreliable, mut cluster) = (Unreliable::start(), Cluster::with_users(3, ALLOW));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.client(follower).line(QUEUE).unwrap();
    let count = publish_keyed(&mut cluster.client(follower));
    unreliable.accept(count / 2);
    let definition = definition("q", &unreliable.endpoint.url(), json!({"timeout": "10m"}));
    cluster[follower].call("PUT /v1/pushes/q", &definition).unwrap().is(201);
    unreliable.wait_quota();
    cluster[leader].kill();
    unreliable.accept(usize::MAX);
    let leader = cluster.leader();
    unreliable.verify(&mut cluster.client(leader), count);
}

#[test]
fn bad_endpoints_hold_little_memory_and_do_not_block_a_good_one() {
    const LARGE: usize = 2 << 20;
    const COUNT: usize = 48;
    let silent = Endpoint::start(|_| Response::Silence);
    let endless = Endpoint::start(|_| Response::Endless("HTTP/1.1 500 X\r\n\r\n", "xxxxxxxx"));
    // The kernel completes connections to this one, but nothing reads from them.
    let deaf = TcpListener::bind("127.0.0.1:0").unwrap();
    let (good, mut site) = (accepting(), Site::start(ALLOW));
    site.declare("DECLARE topic:large\nDECLARE queue:endless\nDECLARE queue:good");
    for name in ["silent", "deaf"] {
        site.declare(&format!("DECLARE queue:{name}\nBIND topic:large queue:{name}"));
    }
    let mut client = site.text(ADMIN);
    for _ in 0..COUNT {
        client.publish("topic:large", &vec![b'x'; LARGE]).unwrap();
    }
    publish(&site, "endless", 20);
    // After a restart, the bodies are only on disk.
    site.restart();
    let (before, watch) = (memory(site.server().pid()).unwrap(), Watch::start(site.server().pid()));
    let patient = json!({"concurrency": COUNT, "timeout": "10m"});
    create(&site, "silent", &silent, patient.clone());
    let url = format!("http://{}/", deaf.local_addr().unwrap());
    site.http(ADMIN)
        .call("PUT /v1/pushes/deaf", definition("deaf", &url, patient))
        .unwrap()
        .is(201);
    create(&site, "endless", &endless, json!({}));
    create(&site, "good", &good, json!({}));
    silent.wait_for(COUNT);
    endless.wait_for(20);
    publish(&site, "good", 500);
    wait_count(&site, "good", "delivered", 500);
    assert_eq!(show(&site, "silent")["in_flight"], COUNT);
    let grown = watch.take_peak().anonymous.saturating_sub(before.anonymous);
    assert!(grown < (COUNT * LARGE * 3 / 4) as u64, "the broker grew by {} MiB", grown >> 20);
}
