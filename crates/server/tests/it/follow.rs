//! `find`, `status`, `retry` and `cancel` follow a message by the ID that its publisher got.

use std::collections::BTreeMap;

use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::{Cluster, Node};
use courant_e2e::http::Http;
use courant_e2e::random::{Random, soak_seed};
use serde_json::{Value, json};

#[expect(clippy::needless_pass_by_value, reason = "callers build the request in place")]
fn admin(http: &mut Http, request: Value) -> Value {
    let answer = http.call("POST /v1/admin", request.to_string()).unwrap();
    assert_eq!(answer.status, 200, "{request}: {}", answer.body);
    answer.body.parse().unwrap()
}

fn status(http: &mut Http, id: &str) -> Value {
    admin(http, json!({"op": "message_status", "id": id}))
}

fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    rows.as_array().unwrap().iter().map(|it| it[field].as_str().unwrap()).collect()
}

fn publish(client: &mut Client, head: &str, body: &str) -> String {
    client.publish(head, body.as_bytes()).unwrap().to_string()
}

/// Claims the next message of a queue, and returns its body and its handle.
fn get(client: &mut Client, queue: &str) -> (String, String) {
    client.line(&format!("GET queue:{queue}")).unwrap();
    let message = client.message().unwrap();
    (String::from_utf8(message.body).unwrap(), message.handle.unwrap().to_string())
}

/// Acks the next job of a queue together with a result for `id`. Returns the ID of that result.
fn complete(client: &mut Client, queue: &str, id: &str) -> String {
    let (_, handle) = get(client, queue);
    client.lines(&format!("BEGIN\nACK msg_id:{handle}")).unwrap();
    client.put(&format!("queue:{queue}/results correlation_id:{id}"), b"42").unwrap();
    field(&client.line("COMMIT").unwrap(), "msg_id").unwrap().to_owned()
}

#[test]
fn a_failed_order_is_found_explained_and_retried() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:jobs max_attempts:2 retry_delay:3600000").unwrap();
    let id = publish(&mut client, "queue:jobs", "order 1234");
    let status = |broker: &Broker| broker.json(&format!("status {id} --json")).remove(0);
    for state in ["delayed", "dead"] {
        until("it is ready", || status(&broker)["state"] == "ready");
        // A message that has become due can be claimed after the broker's next tick.
        until("it is claimed", || client.line("GET queue:jobs").is_ok());
        let handle = client.message().unwrap().handle.unwrap();
        client.line(&format!("NACK msg_id:{handle} reason:declined confirm:synced")).unwrap();
        until(state, || status(&broker)["state"] == state);
        if state == "delayed" {
            broker.done(&format!("retry {id}"));
        }
    }
    let events = &status(&broker)["events"];
    assert_eq!(column(events, "event"), ["failed", "failed", "dead_lettered"]);
    assert_eq!(column(events, "reason"), ["declined", "declined", ""]);

    broker.kill();
    let found = broker.done("find 1234");
    assert!([&id, "jobs/dead", "declined"].iter().all(|it| found.contains(it)), "{found}");
    assert!(broker.done(&format!("explain jobs {id}")).contains("now in queue jobs/dead"));
    broker.done(&format!("retry {id}"));
    let mut client = broker.client();
    let (_, handle) = get(&mut client, "jobs");
    broker.done(&format!("cancel {id}"));
    client.refused(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    until("it is canceled", || status(&broker)["state"] == "canceled");
    for command in ["cancel", "retry", "find"] {
        assert_eq!(broker.run(&format!("{command} {id}")).code(), Some(1), "{command}");
    }
}

#[test]
fn each_part_of_a_message_is_searched() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    let parts = [
        ("correlation-id", "correlation_id:x7"),
        ("dedup-key", "dedup:x7"),
        ("ordering-key", "ordering:x7"),
        ("header", "h:order=x7"),
    ];
    let ids = parts.map(|(_, option)| publish(&mut client, &format!("queue:q {option}"), "a"));
    let found = |arguments: &str| Value::from(broker.json(&format!("find {arguments} --json")));
    for ((by, _), id) in parts.iter().zip(&ids) {
        assert_eq!(column(&found(&format!("x7 --by {by}")), "id"), [id]);
    }
    assert_eq!(column(&found("order=x7"), "id"), [&ids[3]]);
    let bodies: Vec<_> = (0..120).map(|_| publish(&mut client, "queue:q", "an x7 b")).collect();
    assert_eq!(column(&found("x7 --by body -n 500"), "id"), bodies);
    assert_eq!(column(&found("x7 -n 4"), "id"), ids);
}

#[test]
fn compressed_bodies_and_packed_integers_are_found() {
    use flate2::Compression;
    use flate2::read::{GzEncoder, ZlibEncoder};
    use std::io::Read as _;

    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    let (mut gzip, mut zlib, best) = (Vec::new(), Vec::new(), Compression::best());
    let body = |text: &str| format!("{}{text}", "padding ".repeat(50)).into_bytes();
    GzEncoder::new(&*body("first"), best).read_to_end(&mut gzip).unwrap();
    ZlibEncoder::new(&*body(r"Caf\u00e9"), best).read_to_end(&mut zlib).unwrap();
    let packed = "queue:q content_type:application/msgpack";
    client.publish("queue:q", b"\x81\xa1n\xcd\x04\xd2").unwrap();
    client.publish("queue:q", &gzip[..12]).unwrap();
    let mut cases = Vec::new();
    for (text, head, body) in [
        ("first", "queue:q", &*gzip),
        ("Café", "queue:q", &*zlib),
        ("1234", packed, b"\x81\xa1n\xcd\x04\xd2"),
        ("70000", packed, b"\x81\xa1n\xd3\0\0\0\0\0\x01\x11\x70"),
        // 110 is also the letter n, which is the key in the other bodies.
        ("110", packed, b"\x94\xcb\0\0\0\0\0\0\0\0\xc4\x01\xcc\xd4\x01\xcd\x6e"),
        ("-300", packed, b"\x81\xa1n\xd1\xfe\xd4"),
    ] {
        cases.push((text, client.publish(head, body).unwrap().to_string()));
    }
    for (text, id) in cases {
        let found = Value::from(broker.json(&format!("find --by body --json -- {text}")));
        assert_eq!(column(&found, "id"), [&id], "{text}");
    }
}

#[test]
fn text_is_found_however_json_escapes_it() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    for (text, head, body) in [
        ("Café", "queue:q", r#"{"shop":"Caf\u00e9"}"#),
        ("INV/2027/17", "queue:q", r#"{"invoice":"INV\/2027\/17"}"#),
        ("R&D", "queue:q", r#"{"team":"R\u0026D"}"#),
        ("ok😀", "queue:q", r#"["ok\uD83D\uDE00"]"#),
        (r"App\Jobs\Mail", "queue:q", r#"{"job":"App\\Jobs\\Mail"}"#),
        ("Zoë", "queue:q", r#"{"message":"{\"name\":\"Zo\\u00eb\"}"}"#),
        ("Köln", r#"queue:q h:arguments=["K\u00f6ln"]"#, "a"),
        (r"C:\new", "queue:q", r"C:\new"),
    ] {
        let id = publish(&mut client, head, body);
        let found = Value::from(broker.json(&format!("find {text} --json")));
        assert_eq!(column(&found, "id"), [&id], "{text}");
    }
}

#[test]
fn a_delayed_message_is_delivered_now_with_its_routing_key() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE queue:q\nDECLARE exchange:x\nBIND exchange:x queue:q key:k").unwrap();
    let id = publish(&mut client, "exchange:x key:k delay:3600000", "late");
    broker.done(&format!("retry {id}"));
    let status = broker.json(&format!("status {id} --json")).remove(0);
    assert_eq!([&status["state"], &status["copies"][0]["key"]], ["ready", "k"]);
}

#[test]
fn nothing_is_revealed_of_a_queue_that_the_user_may_not_read() {
    let site = Site::start(&user("ann", &all_on("'own'")));
    site.declare("DECLARE queue:own\nDECLARE queue:secret");
    let (mut client, mut ann) = (site.text(ADMIN), site.http("ann"));
    publish(&mut client, "queue:own", "order");
    let search = json!({"op": "find", "text": "order"});
    let (before, invented) = (admin(&mut ann, search.clone()), status(&mut ann, "4zzzzzz"));
    let ids = [(); 2].map(|()| publish(&mut client, "queue:secret", "order"));
    let (_, handle) = get(&mut client, "secret");
    client.line(&format!("REJECT msg_id:{handle} confirm:synced")).unwrap();
    assert_eq!(before["scanned"], 1);
    assert_eq!(admin(&mut ann, search), before);
    for (id, state) in ids.iter().zip(["discarded", "ready"]) {
        assert_eq!(status(&mut ann, id), invented);
        assert_eq!(admin(&mut ann, json!({"op": "cancel", "id": id}))["messages"], 0);
        assert_eq!(status(&mut site.http(ADMIN), id)["state"], state);
    }
}

#[test]
fn an_ack_does_not_hide_a_copy_that_failed_before_a_restart() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE topic:t\nDECLARE queue:a max_attempts:1\nDECLARE queue:b").unwrap();
    client.lines("BIND topic:t queue:a\nBIND topic:t queue:b").unwrap();
    let id = publish(&mut client, "topic:t", "order");
    let (_, handle) = get(&mut client, "a");
    client.line(&format!("REJECT msg_id:{handle} confirm:synced")).unwrap();
    until("it is dead", || broker.done("find order").contains("a/dead"));
    broker.kill();
    let mut client = broker.client();
    let (_, handle) = get(&mut client, "b");
    client.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    assert_eq!(broker.json(&format!("status {id} --json"))[0]["state"], "dead");
}

#[test]
fn a_message_that_waits_for_a_full_queue_is_not_reported_as_gone() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:full max_length:1 overflow:block").unwrap();
    client.line("DECLARE queue:q dead_letter:queue:full").unwrap();
    let [_, id] = ["queue:full", "queue:q"].map(|to| publish(&mut client, to, "order"));
    let (_, handle) = get(&mut client, "q");
    client.line(&format!("REJECT msg_id:{handle} confirm:synced")).unwrap();
    broker.refused(&format!("cancel {id}"), "queue-full");
}

#[test]
fn the_owner_of_a_delayed_exchange_controls_the_messages_that_it_holds() {
    let site = Site::start(&user("ann", "consume = ['#']\nconfigure = ['#']"));
    site.declare("DECLARE exchange:x delayed:yes\nDECLARE queue:q\nBIND exchange:x queue:q key:k");
    let (mut client, mut http) = (site.text(ADMIN), site.http(ADMIN));
    for (op, state) in [("retry", "ready"), ("cancel", "canceled")] {
        let id = publish(&mut client, "exchange:x key:k delay:3600000", "late");
        assert_eq!(admin(&mut site.http("ann"), json!({"op": op, "id": id}))["messages"], 0);
        assert_eq!(status(&mut http, &id)["state"], "delayed");
        admin(&mut http, json!({"op": op, "id": id}));
        assert_eq!(status(&mut http, &id)["state"], state);
    }
}

#[test]
fn a_delayed_exchange_releases_a_message_that_is_due_as_it_arrives() {
    let broker = Broker::start();
    let mut client = broker.client();
    client
        .lines("DECLARE exchange:x delayed:yes\nDECLARE queue:q\nBIND exchange:x queue:q")
        .unwrap();
    client.line("SUB queue:q sub_id:s credit:100").unwrap();
    for _ in 0..20 {
        // The engine's time falls behind the clock while the broker is idle.
        std::thread::sleep(std::time::Duration::from_millis(10));
        let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        publish(&mut client, &format!("exchange:x deliver_at:{now_ms}"), "due");
        assert_eq!(client.message().unwrap().body, b"due");
    }
}

#[test]
fn a_retry_does_not_multiply_a_dead_letter() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE topic:t\nDECLARE topic:t name:a\nDECLARE topic:t name:b").unwrap();
    client.line("DECLARE queue:q dead_letter:topic:t").unwrap();
    let id = publish(&mut client, "queue:q", "order");
    let (_, handle) = get(&mut client, "q");
    client.line(&format!("REJECT msg_id:{handle} confirm:synced")).unwrap();
    until("both have it", || broker.json("find order --json").len() == 2);
    broker.refused(&format!("retry {id}"), "ambiguous");
    broker.done(&format!("retry {id} --queue t/a"));
    assert_eq!(column(&broker.json("find order --json").into(), "queue"), ["q", "t/b"]);
}

#[test]
fn a_result_is_found_whatever_happens_to_another_copy() {
    let mut site = Site::start("");
    site.declare("DECLARE topic:t\nDECLARE topic:t name:a\nDECLARE topic:t name:b");
    site.declare("DECLARE queue:t/a/results");
    let mut client = site.text(ADMIN);
    let id = publish(&mut client, "topic:t", "order");
    let result = complete(&mut client, "t/a", &id);
    let request = json!({"op": "message_status", "id": id, "result": true});
    assert_eq!(admin(&mut site.http(ADMIN), request.clone())["result"]["id"], result);
    site.kill();
    let mut http = site.http(ADMIN);
    for _ in 0..2 {
        assert_eq!(admin(&mut http, request.clone())["result"]["id"], result);
    }
    let mut client = site.text(ADMIN);
    let (_, failed) = get(&mut client, "t/b");
    client.line(&format!("REJECT msg_id:{failed} confirm:synced")).unwrap();
    assert_eq!(admin(&mut site.http(ADMIN), request.clone())["result"]["id"], result);
    site.kill();
    assert_eq!(admin(&mut site.http(ADMIN), request)["result"]["id"], result);
}

#[test]
fn a_result_is_found_beside_one_that_the_user_may_not_read() {
    let site = Site::start(&user("ann", "consume = ['t/a', 't/b', 't/b/results']"));
    site.declare("DECLARE topic:t\nDECLARE topic:t name:a\nDECLARE topic:t name:b");
    site.declare("DECLARE queue:t/a/results\nDECLARE queue:t/b/results");
    let mut client = site.text(ADMIN);
    let id = publish(&mut client, "topic:t", "order");
    let [_, result] = ["t/a", "t/b"].map(|queue| complete(&mut client, queue, &id));
    let request = json!({"op": "message_status", "id": id, "result": true});
    assert_eq!(admin(&mut site.http("ann"), request)["result"]["id"], result);
}

#[test]
fn another_queue_cannot_supply_the_result_of_a_forgotten_job() {
    let mut cluster = Cluster::sharded(1, 3);
    let [other, jobs] = [0, 2].map(|shard| cluster.name_on("q", shard));
    let mut client = cluster.client(0);
    let [_, id] = [&other, &jobs].map(|queue| {
        client.lines(&format!("DECLARE queue:{queue}\nDECLARE queue:{queue}/results")).unwrap();
        publish(&mut client, &format!("queue:{queue}"), "order")
    });
    cluster.done(0, &format!("mv {jobs} {id} --to queue:{jobs}"));
    publish(&mut client, &format!("queue:{other}/results correlation_id:{id}"), "forged");
    complete(&mut client, &other, &id);
    let result = complete(&mut client, &jobs, &id);
    cluster.restart(0);
    let request = json!({"op": "message_status", "id": id, "result": true});
    assert_eq!(admin(&mut cluster[0].http().unwrap(), request)["result"]["id"], result);
}

#[test]
fn a_republished_dead_letter_is_a_new_job() {
    for (options, delay) in [("", ""), (" delayed:yes", " delay:1")] {
        let cluster = Cluster::sharded(1, 3);
        let (mut client, mut http) = (bind_subsets(&cluster, options), cluster[0].http().unwrap());
        let headers = "h:dead-letter-queue=other h:dead-letter-cause=rejected";
        let id = publish(&mut client, &format!("exchange:x key:7 {headers}{delay}"), "order");
        until("all copies are ready", || {
            let copies = &status(&mut http, &id)["copies"];
            let has_arrived = column(copies, "queue").iter().all(|it| it.starts_with('q'));
            has_arrived && column(copies, "state") == ["ready"; 3]
        });
    }
}

#[test]
fn redeliveries_are_counted_apart_from_failures() {
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let (mut client, mut http) = (site.text(ADMIN), site.http(ADMIN));
    let mut rate = |name| admin(&mut http, json!({"op": "outcomes"}))["counters"][name].as_u64();
    publish(&mut client, "queue:q", "order");
    let (_, handle) = get(&mut client, "q");
    client.line(&format!("NACK msg_id:{handle} confirm:synced")).unwrap();
    until("the failure is counted", || rate("failed") > Some(0));
    assert_eq!(rate("redelivered"), Some(0));
    get(&mut client, "q");
    until("the redelivery is counted", || rate("redelivered") > Some(0));
}

/// Declares the exchange `x`, and a queue on each shard. Bit N of a key selects the one on shard N.
fn bind_subsets(cluster: &Cluster, options: &str) -> Client {
    let mut client = cluster.client(0);
    client.line(&format!("DECLARE exchange:x{options}")).unwrap();
    for shard in 0..3 {
        let queue = cluster.name_on("q", shard);
        client.line(&format!("DECLARE queue:{queue}")).unwrap();
        for key in (1..8).filter(|key| key >> shard & 1 == 1) {
            client.line(&format!("BIND exchange:x queue:{queue} key:{key}")).unwrap();
        }
    }
    client
}

#[test]
fn one_id_covers_the_copies_on_all_shards() {
    let mut cluster = Cluster::sharded(1, 3);
    bind_subsets(&cluster, "");
    let keys = [4_u32, 7, 2, 6, 1, 3, 5];
    let messages =
        keys.map(|it| json!({"to": "exchange:x", "key": it.to_string(), "payload": "a"}));
    let (mut http, batch) = (cluster[0].http().unwrap(), json!({"messages": messages}));
    let answer = http.call("POST /v1/publish", batch.to_string()).unwrap().json();
    let ids = column(&answer["outcomes"], "id");
    for (id, key) in ids.iter().zip(keys) {
        let copies = vec![*id; key.count_ones() as usize];
        assert_eq!(column(&status(&mut http, id)["copies"], "first_id"), copies);
    }
    cluster[0].kill();
    cluster.start_all();
    let mut http = cluster[0].http().unwrap();
    for (id, key) in ids.iter().zip(keys) {
        let copies = vec![*id; key.count_ones() as usize];
        assert_eq!(column(&status(&mut http, id)["copies"], "first_id"), copies);
        let canceled = admin(&mut http, json!({"op": "cancel", "id": id}));
        assert_eq!(canceled["messages"], key.count_ones());
    }
}

#[test]
fn the_copies_of_a_resent_message_share_its_id() {
    let cluster = Cluster::sharded(1, 3);
    let (mut client, mut http) = (bind_subsets(&cluster, ""), cluster[0].http().unwrap());
    for shard in 0..3 {
        let (full, head) =
            (cluster.name_on("full", shard), format!("exchange:x key:7 dedup:{shard}"));
        client.line(&format!("DECLARE queue:{full} max_length:1")).unwrap();
        client.line(&format!("BIND exchange:x queue:{full} key:7")).unwrap();
        publish(&mut client, &format!("queue:{full}"), "first");
        client.publish(&head, b"order").unwrap_err();
        client.line(&format!("DELETE queue:{full}")).unwrap();
        let id = publish(&mut client, &head, "order");
        assert_eq!(column(&status(&mut http, &id)["copies"], "first_id"), [&id; 3]);
    }
}

#[test]
fn the_id_of_a_partial_duplicate_leads_to_the_older_copy() {
    let cluster = Cluster::sharded(1, 3);
    let (mut client, mut http) = (bind_subsets(&cluster, ""), cluster[0].http().unwrap());
    publish(&mut client, "exchange:x key:1 dedup:a", "order");
    client.line(&format!("BIND exchange:x queue:{} key:1", cluster.name_on("q", 2))).unwrap();
    let id = publish(&mut client, "exchange:x key:1 dedup:a", "order");
    assert_eq!(column(&status(&mut http, &id)["copies"], "state"), ["ready"; 2]);
}

#[test]
fn a_delayed_exchange_is_controlled_on_all_shards() {
    let cluster = Cluster::sharded(1, 3);
    let (mut client, mut http) =
        (bind_subsets(&cluster, " delayed:yes"), cluster[0].http().unwrap());
    for key in 1..8_u32 {
        let id = publish(&mut client, &format!("exchange:x key:{key} delay:3600000"), "late");
        let retried = admin(&mut http, json!({"op": "retry", "id": id}));
        assert_eq!(retried["messages"], 1);
        let (status, count) = (status(&mut http, &id), key.count_ones() as usize);
        assert_eq!(column(&status["copies"], "state"), vec!["ready"; count]);
        assert_eq!(column(&status["events"], "event"), ["moved"]);
    }
    let id = publish(&mut client, "exchange:x key:unbound delay:3600000", "late");
    let retried = http.call("POST /v1/admin", json!({"op": "retry", "id": id}).to_string());
    assert_eq!(retried.unwrap().status, 404);
    assert_eq!(column(&status(&mut http, &id)["copies"], "state"), ["delayed"]);
    let mistyped = json!({"op": "cancel", "id": id, "queue": "$delayed/typo"});
    assert_eq!(admin(&mut http, mistyped)["messages"], 0);
    let queue = &status(&mut http, &id)["copies"][0]["queue"];
    assert_eq!(admin(&mut http, json!({"op": "cancel", "id": id, "queue": queue}))["messages"], 1);
    let id = publish(&mut client, "exchange:x key:7 delay:3600000", "late");
    admin(&mut http, json!({"op": "retry", "id": id}));
    let named = admin(&mut http, json!({"op": "message_status", "id": id, "queue": queue}));
    assert_eq!((&named["copies"], column(&named["events"], "event").len()), (&json!([]), 1));
}

/// Where the model has a message.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Place {
    /// In the work queue with this index, after this many failures.
    Work(usize, u8),
    /// Dead-lettered by the work queue with this index.
    Dead(usize),
    Gone(&'static str),
}

/// A cluster, and a model of its messages. Each body is the key of the message in `messages`.
struct Model {
    cluster: Cluster,
    /// Two work queues, their dead-letter queue, and a queue that holds one message.
    queues: [String; 4],
    messages: BTreeMap<String, (String, Place)>,
    random: Random,
}

impl Model {
    fn step(&mut self, client: &mut Client, http: &mut Http) {
        let (index, body) = (self.random.index(2), self.messages.len().to_string());
        let (action, nth) =
            (self.random.index(12), self.random.index(self.messages.len().max(1)).to_string());
        let (queue, small) = (&self.queues[index], &self.queues[3]);
        let has_any =
            self.messages.values().any(|it| matches!(it.1, Place::Work(at, _) if at == index));
        let (key, id, place) = match (action, self.messages.get(&nth).cloned()) {
            (0..=3, _) if has_any => {
                let (key, handle) = get(client, queue);
                let (id, before) = self.messages[&key].clone();
                let (verb, place) = match action {
                    0 => ("ACK", Place::Gone("acked")),
                    1 => ("REJECT", Place::Dead(index)),
                    _ if before == Place::Work(index, 0) => ("NACK", Place::Work(index, 1)),
                    _ => ("NACK", Place::Dead(index)),
                };
                client.line(&format!("{verb} msg_id:{handle} confirm:synced")).unwrap();
                (key, id, place)
            }
            (4, Some((id, Place::Work(..) | Place::Dead(_)))) => {
                assert_eq!(admin(http, json!({"op": "cancel", "id": id}))["messages"], 1);
                (nth, id, Place::Gone("canceled"))
            }
            (5..=8, Some((id, Place::Dead(from)))) => {
                assert_eq!(admin(http, json!({"op": "retry", "id": id}))["messages"], 1);
                (nth, id, Place::Work(from, 0))
            }
            (5..=7, Some((id, Place::Work(from, _)))) if from != index => {
                let (ids, from) =
                    ([status(http, &id)["copies"][0]["id"].take()], &self.queues[from]);
                let to = format!("queue:{queue}");
                admin(http, json!({"op": "move", "queue": from, "ids": ids, "to": to}));
                (nth, id, Place::Work(index, 0))
            }
            (9, _) => {
                let id = publish(client, &format!("queue:{small} ttl:1"), &body);
                (body, id, Place::Gone("discarded"))
            }
            (10, _) => {
                let [id, _] = [(); 2].map(|()| publish(client, &format!("queue:{small}"), &body));
                (body, id, Place::Gone("discarded"))
            }
            _ => (
                body.clone(),
                publish(client, &format!("queue:{queue}"), &body),
                Place::Work(index, 0),
            ),
        };
        until(&format!("{id} is {place:?}"), || {
            let status = status(http, &id);
            assert_ne!(status["state"], "unknown", "{id} should become {place:?}");
            self.fits(&status, place)
        });
        self.messages.insert(key, (id, place));
    }

    fn fits(&self, status: &Value, place: Place) -> bool {
        let (state, queues) = match place {
            Place::Work(index, _) => ("ready", vec![&self.queues[index]]),
            Place::Dead(_) => ("dead", vec![&self.queues[2]]),
            Place::Gone(state) => (state, vec![]),
        };
        status["state"] == state && column(&status["copies"], "queue") == queues
    }

    fn check(&self, http: &mut Http) {
        for (id, place) in self.messages.values() {
            let status = status(http, id);
            assert!(self.fits(&status, *place), "{id} is {place:?}: {status}");
        }
    }
}

fn compare_with_the_model(cluster: Cluster, wait: fn(&mut Cluster)) {
    let name = |(stem, shard): (_, u16)| cluster.name_on(stem, shard % cluster.shards());
    let queues = [("a", 0), ("b", 1), ("failed", 2), ("small", 1)].map(name);
    let [a, b, dead, small] = &queues;
    let work = format!("max_attempts:2 dead_letter:queue:{dead}");
    let declarations = format!(
        "DECLARE queue:{dead}\nDECLARE queue:{a} {work}\nDECLARE queue:{b} {work}
         DECLARE queue:{small} max_length:1 overflow:drop-oldest"
    );
    cluster.client(0).lines(&declarations).unwrap();
    let random = Random::new(soak_seed().unwrap_or(1));
    let mut model = Model { cluster, queues, messages: BTreeMap::new(), random };
    for round in 0..if soak_seed().is_some() { 8 } else { 2 } {
        if round > 0 {
            model.cluster.nodes.iter_mut().for_each(Node::kill);
            wait(&mut model.cluster);
        }
        let (mut client, mut http) = (model.cluster.client(0), model.cluster[0].http().unwrap());
        model.check(&mut http);
        for _ in 0..70 {
            model.step(&mut client, &mut http);
        }
        model.check(&mut http);
    }
}

#[test]
fn the_status_of_every_message_is_true_on_one_shard() {
    let mut standalone = Cluster::new(1);
    standalone[0].peers.clear();
    standalone[0].start().unwrap();
    compare_with_the_model(standalone, |it| it[0].start().unwrap());
}

#[test]
fn the_status_of_every_message_is_true_on_three_shards() {
    compare_with_the_model(Cluster::sharded(1, 3), Cluster::start_all);
}

#[test]
fn a_follower_finds_and_cancels_messages_on_all_shards() {
    let cluster = Cluster::sharded(3, 3);
    for shard in 0..3 {
        let (queue, mut client) = (cluster.name_on("q", shard), cluster.client(0));
        client.line(&format!("DECLARE queue:{queue}")).unwrap();
        publish(&mut client, &format!("queue:{queue}"), "order");
    }
    let found = cluster.done(1, "find order");
    let ids: Vec<_> = found.lines().skip(1).filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(cluster.done(2, &format!("cancel {}", ids.join(" "))).lines().count(), 3);
    cluster.wait_status(0, "every node reports its storage", |status| {
        let has_figures =
            |it: &Value| it["memory_bytes"].is_u64() && it["disk_free_bytes"].is_u64();
        status["nodes"].as_array().unwrap().iter().all(has_figures)
    });
}
