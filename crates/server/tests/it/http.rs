//! The HTTP door through the real binary, as people use it: with `curl`.

use courant_e2e::broker::until;
use courant_e2e::curl::Broker;
use courant_e2e::random::soak_seed;
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const JSON: &str = "Content-Type: application/json";

#[test]
#[ignore = "needs curl"]
fn the_commands_of_blockqueue() {
    let broker = Broker::start();
    let success = json!({"message": "success"});
    let new = r#"{
        "name": "cart",
        "subscribers": [
            {"name": "counter", "option": {"max_attempts": 5, "visibility_duration": "5m"}},
            {"name": "created", "option": {"max_attempts": 5, "visibility_duration": "5m"}}
        ]
    }"#;
    let post = |path, data| broker.curl(&["--location", "--header", JSON, "--data", data, path]);
    assert_eq!(post("/topics", new).is(200), success);
    let again = post("/topics", new).is(409);
    assert_eq!(again["message"], "Conflict");
    assert!(again["error"].as_str().unwrap().contains("cart"), "{again}");
    let more = r#"[{"name": "third", "option": {"max_attempts": 5, "visibility_duration": "5m"}}]"#;
    assert_eq!(post("/topics/cart/subscribers", more).is(200), success);
    assert_eq!(post("/topics/nowhere/subscribers", more).is(404)["message"], "Not Found");
    let deleted = broker.curl(&["--request", "DELETE", "/topics/cart/subscribers/third"]);
    assert_eq!(deleted.is(200), success);

    let message = r#"{"message": "hi message from topic cart"}"#;
    assert_eq!(post("/topics/cart/messages", message).is(200), success);
    assert_eq!(post("/topics/nowhere/messages", message).is(404)["message"], "Not Found");
    assert_eq!(post("/topics/cart/messages", "{").is(400)["message"], "Bad Request");
    let broker = broker.kill_and_start();
    let read = |broker: &Broker, timeout| {
        let path = format!("/topics/cart/subscribers/counter?timeout={timeout}");
        broker.curl(&["--location", &path]).is(200)
    };
    let claimed = read(&broker, "5s");
    assert_eq!(claimed["data"][0]["message"], "hi message from topic cart", "{claimed}");
    assert_eq!(read(&broker, "50ms")["data"], json!([]));
    let status = broker.curl(&["--location", "/topics/cart/subscribers"]).is(200);
    let expected = json!([
        {"name": "counter", "unpublished_message": 0, "unacked_message": 1},
        {"name": "created", "unpublished_message": 1, "unacked_message": 0}
    ]);
    assert_eq!(status["data"], expected);

    // The claim does not outlive the broker, but the id does.
    let broker = broker.kill_and_start();
    let id = claimed["data"][0]["id"].as_str().expect("an id");
    let message = format!("/topics/cart/subscribers/counter/messages/{id}");
    assert_eq!(broker.curl(&["--request", "DELETE", &message]).is(200), success);
    assert_eq!(read(&broker, "50ms")["data"], json!([]));
    let broker = broker.kill_and_start();
    assert_eq!(read(&broker, "50ms")["data"], json!([]));
    assert_eq!(broker.curl(&["/topics"]).is(200)["data"], json!([{"name": "cart"}]));
    assert_eq!(broker.curl(&["--request", "DELETE", "/topics/cart"]).is(200), success);
    assert_eq!(broker.curl(&["/topics"]).is(200)["data"], json!([]));
}

#[test]
#[ignore = "needs curl"]
fn the_routes_of_pub_sub() {
    let broker = Broker::start();
    let post = |broker: &Broker, path: &str, data: &Value| {
        let data = data.to_string();
        let answer = broker.curl(&["--header", JSON, "--data", &data, path]);
        assert_eq!((answer.status, &answer.body[..]), (200, ""), "{path} {data}");
    };
    assert_eq!(broker.curl(&["/ping"]).is(200), json!({"message": "PONG"}));
    post(&broker, "/exchanges", &json!({"name": "news", "type": "fanout"}));
    post(&broker, "/exchanges", &json!({"name": "jobs", "type": "direct"}));
    post(&broker, "/queues", &json!({"name": "all", "durable": true}));
    let binding = json!({"exchange_name": "news", "queue_name": "all", "key": ""});
    post(&broker, "/bindings", &binding);
    let binding = json!({"exchange_name": "jobs", "queue_name": "all", "key": "print"});
    post(&broker, "/bindings", &binding);
    let broker = broker.kill_and_start();
    for (exchange, key, payload) in [
        ("news", "", json!({"a": [1, null]})),
        ("jobs", "print", json!("text")),
        ("jobs", "scan", json!("nobody hears it")),
    ] {
        let message = json!({"exchange_name": exchange, "key": key, "payload": payload});
        post(&broker, "/publish", &message);
    }
    let queue = broker.curl(&["/v1/queues/all"]).is(200);
    assert_eq!((&queue["ready"], &queue["policies"]["durable"]), (&json!(2), &json!(true)));
}

#[test]
#[ignore = "needs curl"]
fn a_message_from_hand_to_hand() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/a%2Fb"]).is(204);
    let twice = ["-H", "Courant-Delay: 1s", "-H", "Courant-Deliver-At: 9", "-d", "x"];
    let twice = broker.curl(&[&twice[..], &["/v1/queues/a%2Fb/messages"]].concat()).is(400);
    let detail = "cannot set both delay and deliver_at; remove one of them";
    assert_eq!(twice["detail"], detail, "{twice}");
    let sent = broker.curl(&["-d", "plain text", "/v1/queues/a%2Fb/messages"]).is(200);
    assert_eq!((&sent["confirm"], &sent["queues"]), (&json!("committed"), &json!(1)), "{sent}");
    let claim = ["-X", "POST", "/v1/queues/a%2Fb/claim?max=10&lease=30s"];
    let claimed = broker.curl(&claim).is(200);
    let message = &claimed["messages"][0];
    assert_eq!((&message["payload"], &message["attempt"]), (&json!("plain text"), &json!(1)));
    // Over another connection, as every command of curl is.
    let id = message["id"].as_str().expect("an id");
    let settled =
        broker.curl(&["-d", &json!({"nack": [id]}).to_string(), "/v1/queues/a%2Fb/settle"]);
    assert_eq!(settled.is(200), json!({"settled": 1, "refused": []}));
    let again = broker.curl(&claim).is(200);
    assert_eq!(again["messages"][0]["attempt"], 2, "{again}");
    let stale = broker.curl(&["-X", "DELETE", &format!("/v1/queues/a%2Fb/messages/{id}")]).is(409);
    assert_eq!(stale["number"], 502);
    let id = again["messages"][0]["id"].as_str().expect("an id");
    let both = json!({"ack": [id], "reject": [id]}).to_string();
    broker.curl(&["-d", &both, "/v1/queues/a%2Fb/commit"]).is(400);
    broker.curl(&["-X", "DELETE", &format!("/v1/queues/a%2Fb/messages/{id}")]).is(204);
    let gone = broker.curl(&["-X", "DELETE", &format!("/v1/queues/a%2Fb/messages/{id}")]).is(404);
    assert_eq!(gone["name"], "no-such-message");
    assert_eq!(broker.curl(&claim).is(200), json!({"messages": []}));
}

#[test]
#[ignore = "needs curl"]
fn what_fails_too_often_becomes_a_dead_letter() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", r#"{"max_attempts": 2}"#, "/v1/queues/q"]).is(204);
    broker.curl(&["-d", "hello", "/v1/queues/q/messages"]).is(200);
    for attempt in [1, 2] {
        let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim?timeout=5s"]).is(200);
        let message = &claimed["messages"][0];
        assert_eq!(message["attempt"], attempt);
        let nack = json!({"nack": [message["id"]]}).to_string();
        broker.curl(&["-d", &nack, "/v1/queues/q/settle"]).is(200);
    }
    let dead = || broker.curl(&["/v1/queues/q%2Fdead/messages"]).json();
    until("it is a dead letter", || dead()["items"][0]["message"]["payload"] == "hello");
}

/// A queue that goes with its last consumer does not go with a claim.
#[test]
#[ignore = "needs curl"]
fn who_claims_is_no_consumer_that_leaves() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", r#"{"auto_delete": true}"#, "/v1/queues/q"]).is(204);
    broker.curl(&["-d", "x", "/v1/queues/q/messages"]).is(200);
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim"]).is(200);
    let id = claimed["messages"][0]["id"].as_str().expect("an id");
    broker.curl(&["-X", "DELETE", &format!("/v1/queues/q/messages/{id}")]).is(204);
    broker.curl(&["/v1/queues/q"]).is(200);
    let refused = broker.curl(&["-X", "PUT", "-d", r#"{"exclusive": true}"#, "/v1/queues/own"]);
    assert_eq!(refused.is(400)["name"], "not-supported");
}

#[test]
#[ignore = "needs curl"]
fn many_at_a_time() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let messages: Vec<_> =
        (0..500).map(|number| json!({"to": "queue:q", "payload": number})).collect();
    let body = json!({ "messages": messages }).to_string();
    let sent = broker.curl(&["-d", &body, "/v1/publish"]).is(200);
    assert_eq!(sent["outcomes"].as_array().map(Vec::len), Some(500));
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim?max=500"]).is(200);
    let claimed = claimed["messages"].as_array().expect("a list").clone();
    let payloads = claimed.iter().map(|message| message["payload"].as_str().unwrap().to_owned());
    assert_eq!(payloads.collect::<Vec<_>>(), (0..500).map(|n| n.to_string()).collect::<Vec<_>>());
    let ids: Vec<_> = claimed.iter().map(|message| message["id"].clone()).collect();
    let settled = broker.curl(&["-d", &json!({ "ack": ids }).to_string(), "/v1/queues/q/settle"]);
    assert_eq!(settled.is(200)["settled"], 500);
    let refused = json!({"messages": [{"to": "queue:q", "payload": 1}, {"to": "queue:none"}]});
    let sent = broker.curl(&["-d", &refused.to_string(), "/v1/publish"]).is(200);
    assert_eq!(
        (&sent["outcomes"][0]["queues"], &sent["outcomes"][1]["name"]),
        (&json!(1), &json!("no-such-queue"))
    );
}

#[test]
#[ignore = "needs curl"]
fn a_claim_waits_for_a_message_and_goes_back_if_nobody_hears_the_answer() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let subscriptions = || broker.curl(&["/v1/queues/q"]).is(200)["subscriptions"].clone();
    std::thread::scope(|scope| {
        let start = Instant::now();
        let waiting =
            scope.spawn(|| broker.curl(&["-X", "POST", "/v1/queues/q/claim?timeout=20s"]));
        until("the claim waits", || subscriptions() == 1);
        broker.curl(&["-d", "x", "/v1/queues/q/messages"]).is(200);
        let claimed = waiting.join().expect("an answer").is(200);
        assert_eq!(claimed["messages"][0]["payload"], "x");
        if soak_seed().is_some() {
            assert!(start.elapsed() < Duration::from_secs(15), "it waited to the end");
        }
    });
    // One that gives up while it waits takes nothing with it.
    until("the first claim has ended", || subscriptions() == 0);
    let mut abandoned = std::net::TcpStream::connect(broker.address()).expect("a connection");
    let request = b"POST /v1/queues/q/claim?timeout=20s HTTP/1.1\r\nHost: localhost\r\n\r\n";
    std::io::Write::write_all(&mut abandoned, request).expect("the request is sent");
    until("the second claim waits", || subscriptions() == 1);
    drop(abandoned);
    until("the broker notices the disconnect", || subscriptions() == 0);
    broker.curl(&["-d", "y", "/v1/queues/q/messages"]).is(200);
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim?timeout=5s"]).is(200);
    assert_eq!(
        (&claimed["messages"][0]["payload"], &claimed["messages"][0]["attempt"]),
        (&json!("y"), &json!(1))
    );
}

#[test]
#[ignore = "needs curl"]
fn the_end_of_the_broker_answers_those_who_wait() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let waiting = Command::new("curl")
        .args(["--silent", "--max-time", "30", "-X", "POST"])
        .arg(format!("{}/v1/queues/q/claim?timeout=25s", broker.base()))
        .stdout(Stdio::piped())
        .spawn()
        .expect("curl runs");
    until("it waits", || broker.curl(&["/v1/queues/q"]).is(200)["subscriptions"] == 1);
    // Within the time that every end has.
    broker.stop();
    let answer = waiting.wait_with_output().expect("its end").stdout;
    assert_eq!(String::from_utf8(answer).expect("text"), r#"{"messages":[]}"#);
}

/// What `curl` prints while it listens.
struct Listening(std::process::Child);

impl Listening {
    fn new(broker: &Broker, arguments: &[&str], path: &str) -> Self {
        let listening = Command::new("curl")
            .args(["--silent", "--no-buffer", "--max-time", "20"])
            .args(arguments)
            .arg(format!("{}{path}", broker.base()))
            .stdout(Stdio::piped())
            .spawn();
        Self(listening.expect("curl runs"))
    }

    /// The ids and payloads of so many events; nothing more is read.
    fn events(mut self, count: usize) -> Vec<(String, Value)> {
        use std::io::BufRead as _;
        let stdout = self.0.stdout.take().expect("a pipe");
        let (mut id, mut events) = (String::new(), Vec::new());
        for line in std::io::BufReader::new(stdout).lines() {
            let line = line.expect("text");
            if let Some(text) = line.strip_prefix("id: ") {
                text.clone_into(&mut id);
            } else if let Some(text) = line.strip_prefix("data: ") {
                let event: Value = serde_json::from_str(text).expect("JSON");
                events.push((std::mem::take(&mut id), event["payload"].clone()));
                if events.len() == count {
                    break;
                }
            }
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
        events
    }
}

#[test]
#[ignore = "needs curl"]
fn events_go_on_behind_the_last_one_that_was_heard() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "/v1/topics/news"]).is(204);
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/topics/news/subscribers/ann"]).is(200);
    let publish =
        |payload: &str| drop(broker.curl(&["-d", payload, "/v1/topics/news/messages"]).is(200));
    ["1", "2", "3"].into_iter().for_each(publish);
    let path = "/v1/topics/news/subscribers/ann/events";
    let heard = Listening::new(&broker, &[], path).events(3);
    assert_eq!(heard.iter().map(|(_, it)| it).collect::<Vec<_>>(), ["1", "2", "3"]);
    publish("4");
    let last = format!("Last-Event-ID: {}", heard[1].0);
    let again = Listening::new(&broker, &["-H", &last], path).events(2);
    assert_eq!(again.iter().map(|(_, it)| it).collect::<Vec<_>>(), ["3", "4"]);
    let queue = broker.curl(&["/v1/topics/news/subscribers/ann"]).is(200);
    assert_eq!(queue["ready"].as_u64().unwrap() + queue["open"].as_u64().unwrap(), 2, "{queue}");
}

#[test]
#[ignore = "needs curl"]
fn an_event_stream_delivers_all_messages_of_an_ordering_key() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "/v1/topics/news"]).is(204);
    for (name, settings) in
        [("plain", "{}"), ("fair", r#"{"fair_share":true,"key_concurrency":1}"#)]
    {
        let path = format!("/v1/topics/news/subscribers/{name}");
        broker.curl(&["-X", "PUT", "-d", settings, &path]).is(200);
        for body in ["1", "2", "3"] {
            let key = "Courant-Ordering-Key: k";
            broker.curl(&["-H", key, "-d", body, "/v1/topics/news/messages"]).is(200);
        }
        let events = Listening::new(&broker, &[], &format!("{path}/events")).events(3);
        assert_eq!(events.iter().map(|(_, it)| it).collect::<Vec<_>>(), ["1", "2", "3"]);
    }
}

#[test]
#[ignore = "needs curl"]
fn a_live_stream_has_what_comes_from_now_on() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "/v1/topics/news"]).is(204);
    let listening = Listening::new(&broker, &[], "/v1/topics/news/events");
    until("it listens", || {
        let clients = broker.curl(&["/v1/subscriptions"]).is(200);
        clients["items"].as_array().is_some_and(|items| !items.is_empty())
    });
    broker.curl(&["-d", "now", "/v1/topics/news/messages"]).is(200);
    assert_eq!(listening.events(1), [(String::new(), json!("now"))]);
}

#[test]
#[ignore = "needs curl"]
fn pages_of_other_sites_are_refused() {
    let broker = Broker::start();
    let foreign = broker.curl(&["-H", "Host: evil.example", "/v1/queues"]).is(421);
    assert_eq!(foreign["name"], "host-not-allowed");
    let origin = "Origin: https://evil.example";
    assert_eq!(broker.curl(&["-H", origin, "/v1/queues"]).is(403)["name"], "origin-not-allowed");
    assert_eq!(broker.curl(&["-H", origin, "-X", "OPTIONS", "/v1/queues"]).status, 403);
    assert_eq!(broker.curl(&["--path-as-is", "/docs/../../../etc/passwd"]).status, 404);
}

#[test]
#[ignore = "needs curl"]
fn ordinary_variants_work() {
    let broker = Broker::start();
    let put = |arguments: &[&str]| {
        let body = ["-X", "PUT"].iter().chain(arguments).copied().collect::<Vec<_>>();
        broker.curl(&body)
    };
    for kind in ["", "text/plain", "application/json; charset=utf-8"] {
        let kind = format!("Content-Type: {kind}");
        put(&["-H", &kind, "-d", "{}", "/v1/queues/a"]).is(204);
    }
    put(&["-d", "\u{feff}{}", "/v1/queues/a/"]).is(204);
    put(&["-H", "Transfer-Encoding: chunked", "-d", "{}", "/v1/queues/a"]).is(204);
    put(&["--http1.0", "-d", "{}", "/v1/queues/a"]).is(204);
    put(&["--http2-prior-knowledge", "-d", "{}", "/v1/queues/a"]).is(204);
    assert_eq!(broker.curl(&["--head", "/v1/queues/a"]).status, 200);
    let packed = broker.folder().join("packed.gz");
    let gzip = Command::new("sh")
        .args(["-c", "printf '{\"max_length\": 5}' | gzip > \"$0\""])
        .arg(&packed)
        .status();
    assert!(gzip.expect("gzip runs").success());
    let data = format!("@{}", packed.display());
    put(&["-H", "Content-Encoding: gzip", "--data-binary", &data, "/v1/queues/b"]).is(204);
    assert_eq!(broker.curl(&["/v1/queues/b"]).is(200)["policies"]["max_length"], 5);
    assert_eq!(broker.curl(&["-X", "POST", "/v1/queues/b"]).status, 405);
}

#[test]
fn a_port_that_was_asked_for_has_to_be_free() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let folder = tempfile::tempdir().expect("a folder");
    let start = |arguments: &[&str]| {
        let mut command = Command::new(courant_e2e::binary::path().expect("the binary"));
        command
            .args(["serve", "--amqp", "off", "--mqtt", "off", "--native", "127.0.0.1:0", "--data"])
            .arg(folder.path());
        command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("it runs")
    };
    let refused = start(&["--http", &address]).wait_with_output().expect("its end");
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("change --http"), "{said}");
    // The default port may be in use. If another process holds it and then exits, try again.
    courant_e2e::broker::until("the broker starts without its default HTTP port", || {
        let _held = std::net::TcpListener::bind("127.0.0.1:7531");
        let mut broker = start(&[]);
        let (stdout, stderr) = (broker.stdout.take(), broker.stderr.take());
        let first = |pipe: Box<dyn std::io::Read>| {
            let mut line = String::new();
            let mut lines = std::io::BufReader::new(pipe);
            std::io::BufRead::read_line(&mut lines, &mut line).expect("a line");
            line
        };
        let ready = first(Box::new(stdout.expect("a pipe")));
        let logged = first(Box::new(stderr.expect("a pipe")));
        let _ = broker.kill();
        let _ = broker.wait();
        assert!(ready.starts_with("native door ready"), "{logged}");
        logged.contains("starting without HTTP")
    });
}

#[test]
#[ignore = "needs curl"]
fn health_and_metrics() {
    let broker = Broker::start();
    for path in ["/livez", "/readyz"] {
        assert_eq!(broker.curl(&[path]).is(200), json!({"status": "ok", "problems": []}));
    }
    let odd = "a \"b\" \\";
    let body = json!({"messages": [{"to": format!("queue:{odd}"), "payload": "x"}]}).to_string();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/a%20%22b%22%20%5C"]).is(204);
    broker.curl(&["-d", &body, "/v1/publish"]).is(200);
    let metrics = broker.curl(&["/metrics"]);
    let line = r#"courant_queue_ready{namespace="/",queue="a \"b\" \\"} 1"#;
    assert!(metrics.status == 200 && metrics.body.contains(line), "{}", metrics.body);
}

/// What probes, autoscalers and libraries of `RabbitMQ` ask for, with the login that they always
/// send.
#[test]
#[ignore = "needs curl"]
fn tools_of_rabbitmq_find_what_they_ask_for() {
    let (broker, amqp) = Broker::with_amqp();
    broker.curl(&["-X", "PUT", "-d", r#"{"max_length": 5}"#, "/v1/queues/a%2Fb"]).is(204);
    broker.curl(&["-d", "x", "/v1/queues/a%2Fb/messages"]).is(200);
    let ask = |path: &str| broker.curl(&["-u", "guest:guest", path]);
    let queue = ask("/api/queues/%2F/a%2Fb").is(200);
    let shown = ["messages", "messages_ready", "consumers"].map(|key| queue[key].clone());
    assert_eq!(shown, [json!(1), json!(1), json!(0)], "{queue}");
    assert_eq!(queue["arguments"]["x-max-length"], 5, "{queue}");
    assert_eq!(ask("/api/queues").is(200), json!([queue]));
    assert_eq!(ask("/api/overview").is(200)["queue_totals"]["messages"], 1);
    for check in ["alarms", "virtual-hosts", &format!("port-listener/{}", amqp.port())] {
        let path = format!("/api/health/checks/{check}");
        assert_eq!(ask(&path).is(200), json!({"status": "ok"}), "{check}");
    }
    ask("/api/health/checks/port-listener/1").is(503);
    ask("/api/queues/%2F/none").is(404);
}

#[test]
#[ignore = "needs curl"]
fn parsing_stops_at_the_first_message_past_the_limit() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let file = broker.folder().join("many.json");
    let post = |count: usize, end: &str, path: &str| {
        let messages = vec![r#"{"to":"queue:q"}"#; count].join(",");
        std::fs::write(&file, format!(r#"{{"messages":[{messages}{end}"#)).unwrap();
        broker.curl(&["--data-binary", &format!("@{}", file.display()), path])
    };
    post(10_000, "]}", "/v1/publish").is(200);
    for path in ["/v1/publish", "/v1/queues/q/commit"] {
        let problem = post(10_001, ", this is never read", path).is(400);
        assert!(problem["detail"].as_str().unwrap().contains("at most 10000"), "{problem}");
    }
}
