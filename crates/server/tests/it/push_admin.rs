//! The management of push subscriptions: commands, routes, storage, owners and topology files.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::cli::Ended;
use courant_e2e::cluster::Cluster;
use serde_json::{Value, json};

const TOKEN: &str = "t0ps3cr3t-t0k3n";

/// A request that an endpoint has received.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    head: String,
    body: String,
}

impl Received {
    fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.head.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }
}

/// An HTTP server on the loopback interface. The path `/fail` responds with 500 and echoes the
/// `Authorization` header, `/gone` responds with 410, and any other path with 200.
pub(crate) struct Endpoint {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl Endpoint {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, requests) = (listener.local_addr().unwrap(), Arc::default());
        let all = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let all = Arc::clone(&all);
                std::thread::spawn(move || respond(&stream, &all));
            }
        });
        Self { address, requests }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the configuration that allows only this endpoint.
    pub(crate) fn allowlist(&self) -> String {
        format!("[push]\nallow = ['{}']\n", self.address)
    }

    pub(crate) fn requests(&self) -> Vec<Received> {
        self.requests.lock().unwrap().clone()
    }

    fn last(&self) -> Received {
        self.requests().pop().unwrap()
    }

    fn wait_for(&self, body: &str) {
        until("the message arrives", || self.requests().iter().any(|it| it.body == body));
    }
}

fn respond(mut stream: &TcpStream, all: &Mutex<Vec<Received>>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut request = Received { head: String::new(), body: String::new() };
    while !request.head.ends_with("\r\n\r\n") {
        reader.read_line(&mut request.head).ok().filter(|len| *len > 0)?;
    }
    let len = request.header("content-length")?.parse().ok()?;
    reader.take(len).read_to_string(&mut request.body).ok()?;
    let (status, body) = match request.head.split(' ').nth(1)? {
        "/fail" => (500, format!("\x1b[2Jno \"way\"\n{}", request.header("authorization")?)),
        "/gone" => (410, String::new()),
        _ => (200, "thanks".to_owned()),
    };
    all.lock().unwrap().push(request);
    let head =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
    write!(stream, "{head}\r\n\r\n{body}").ok()
}

fn start(users: &str) -> (Site, Endpoint) {
    let endpoint = Endpoint::start();
    let site = Site::launched(&(endpoint.allowlist() + users), |launch| launch.segments(1 << 20));
    site.declare("DECLARE queue:q");
    (site, endpoint)
}

/// Runs a shell line in which `courant` logs in as a user.
fn run_as(site: &Site, user: &str, line: &str) -> Ended {
    site.shell(&format!("export COURANT_USER={user} COURANT_PASSWORD={PASSWORD}; {line}"))
}

fn done(site: &Site, line: &str) -> String {
    run_as(site, ADMIN, line).success().unwrap_or_else(|error| panic!("{line}: {error:#}"))
}

fn fails(site: &Site, line: &str, part: &str) -> String {
    let ended = run_as(site, ADMIN, line);
    assert!(ended.code() == Some(1) && ended.stderr.contains(part), "{line}: {ended:?}");
    ended.stderr
}

fn show(site: &Site, name: &str) -> Value {
    site.http(ADMIN).call(&format!("GET /v1/pushes/{name}"), "").unwrap().is(200)
}

fn wait_for_state(site: &Site, name: &str, state: &str) {
    until(&format!("{name} is {state}"), || show(site, name)["state"] == state);
}

/// Returns true if one of the signatures of a request was made with this secret.
fn is_signed(site: &Site, request: &Received, secret: &str) -> bool {
    let [id, time, signatures] = ["webhook-id", "webhook-timestamp", "webhook-signature"]
        .map(|name| request.header(name).unwrap());
    std::fs::write(site.folder().join("signed"), format!("{id}.{time}.{}", request.body)).unwrap();
    let key = BASE64.decode(secret.trim().strip_prefix("whsec_").unwrap()).unwrap();
    let key = key.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let line =
        format!("openssl dgst -sha256 -mac HMAC -macopt hexkey:{key} -binary signed | base64");
    let expected = format!("v1,{}", done(site, &line).trim());
    signatures.split(' ').any(|signature| signature == expected)
}

#[test]
#[ignore = "needs openssl"]
fn secrets_are_shown_once_and_survive_a_crash_a_snapshot_and_a_backup() {
    let (mut site, endpoint) = start("");
    let url = endpoint.url();
    let set = format!("courant push set p --from q --url {url} -H 'Authorization: Bearer {TOKEN}'");
    let first = done(&site, &set);
    let repeated = run_as(&site, ADMIN, &set);
    assert!(repeated.stdout.is_empty(), "{repeated:?}");
    assert!(repeated.stderr.contains("run: courant push rotate push:p"), "{repeated:?}");
    let second = done(&site, "courant push rotate p");
    assert_ne!(first, second);
    let check = |site: &Site| {
        assert!(done(site, "courant push test p").starts_with("delivered (200) after "));
        let request = endpoint.last();
        assert!(is_signed(site, &request, &first) && is_signed(site, &request, &second));
        assert_eq!(request.header("authorization"), Some(&*format!("Bearer {TOKEN}")));
    };
    site.kill();
    check(&site);
    let views = "courant push ls && courant push show p && courant push ls --json && \
                 courant export && courant explain q && courant backup b.tar --data data";
    let mut shown = done(&site, views) + &site.server().stderr();
    site.terminate(Duration::from_secs(30));
    shown += &done(&site, "courant inspect data --records");
    assert!(shown.contains("authorization") && shown.contains("defined"), "{shown}");
    assert!(!shown.contains("whsec_") && !shown.contains(TOKEN), "{shown}");
    done(&site, "mv data old && courant restore b.tar --data data");
    site.start_again();
    check(&site);

    site.declare("DECLARE queue:filler");
    let mut client = site.text(ADMIN);
    for _ in 0..20 {
        client.put("queue:filler", &vec![b'x'; 1 << 20]).unwrap();
    }
    site.await_log(&["snapshot"]);
    site.restart();
    check(&site);
    done(&site, "courant push rotate p && courant push test p");
    assert!(!is_signed(&site, &endpoint.last(), &first));
    done(&site, "courant push rm p");
    site.kill();
    assert_eq!(done(&site, "courant push ls"), "no push subscriptions\n");
}

#[test]
fn invalid_definitions_are_rejected_with_a_fix() {
    let (site, endpoint) = start("");
    let (url, other) = (endpoint.url(), Endpoint::start());
    let set = |options: &str, part| fails(&site, &format!("courant push set p {options}"), part);
    let error = set(&format!("--from q --url {}", other.url()), "309 target-not-allowed");
    assert!(error.contains("allow") && error.contains(&other.address.to_string()), "{error}");
    set(&format!("--from nowhere --url {url}"), "201 no-such-queue");
    set(&format!("--url {url}"), "needs a queue. Specify it with --from");
    set("--from q", "223 no-such-push");
    set(&format!("--from q --url tcp://{}", endpoint.address), "--from does not apply");
    for (option, part) in [
        ("--concurrency 0", "concurrency must be from 1 to 1024"),
        ("--timeout 1h", "timeout must be from 100 ms to 30 minutes"),
        ("-H 'Webhook-Id: 1'", "the header webhook-id is reserved"),
        ("-H \"$(printf 'A: hidden\\r\\nB: 2')\"", "contains a line break"),
        ("-H hidden", "expected NAME=VALUE"),
    ] {
        assert!(!set(&format!("--from q --url {url} {option}"), part).contains("hidden"));
    }
    for command in ["show", "test", "rotate", "pause", "resume", "rm"] {
        let error = fails(&site, &format!("courant push {command} p"), "223 no-such-push");
        assert!(error.contains("\"p\"") && error.contains("run: courant push ls"), "{error}");
    }
    assert_eq!(done(&site, "courant push ls --json"), "");
    assert!(other.requests().is_empty());
}

#[test]
fn the_routes_manage_a_subscription() {
    let (site, endpoint) = start("");
    let mut http = site.http(ADMIN);
    let mut call = |request: &str, body: &Value| http.call(request, body.to_string()).unwrap();
    let (url, none) = (endpoint.url(), json!({}));
    let new = json!({"from": "queue:q", "url": url, "timeout": "2s", "rate": 50});
    let created = call("PUT /v1/pushes/a%2Fb", &new).is(201);
    assert_eq!((&created["timeout_ms"], &created["concurrency"]), (&json!(2000), &json!(8)));
    assert!(created["secret"].is_string());
    let changed = call("PUT /v1/pushes/a%2Fb", &json!({"rate": 0, "headers": {"A": "1"}})).is(200);
    assert_eq!((changed.get("rate"), changed.get("secret")), (None, None));
    assert_eq!((&changed["headers"], &changed["timeout_ms"]), (&json!(["a"]), &json!(2000)));
    let moved = call("PUT /v1/pushes/a%2Fb", &json!({"url": format!("{url}/other")})).is(400);
    assert_eq!(moved["name"], "bad-push");
    assert_eq!(call("POST /v1/pushes/a%2Fb/pause", &none).is(200)["state"], "paused");
    assert_eq!(call("POST /v1/pushes/a%2Fb/test", &none).is(200)["status"], 200);
    assert_eq!(call("POST /v1/pushes/a%2Fb/resume", &none).is(200)["paused"], false);
    assert_ne!(call("POST /v1/pushes/a%2Fb/rotate", &none).is(200)["secret"], created["secret"]);
    let dial_back = json!({"url": format!("tcp://{}", endpoint.address), "paused": true});
    assert_eq!(call("PUT /v1/pushes/z", &dial_back).is(201).get("secret"), None);
    call("POST /v1/pushes/z/rotate", &none).is(400);
    assert_eq!(call("GET /v1/pushes?count=1", &none).is(200)["next"], "a/b");
    let page = call("GET /v1/pushes?count=1&after=a%2Fb", &none).is(200);
    assert_eq!((&page["items"][0]["name"], &page["next"]), (&json!("z"), &Value::Null));
    call("PUT /v1/namespaces/other", &none);
    assert_eq!(call("GET /v1/pushes?namespace=other", &none).is(200)["items"], json!([]));
    call("DELETE /v1/pushes/z", &none).is(204);
    call("GET /v1/pushes/z", &none).is(404);
}

#[test]
fn a_subscription_runs_with_the_current_permissions_of_its_owner() {
    let (site, endpoint) = start(&user("ann", &all_on("'#'")));
    let set = format!("courant push set p --from q --url {}", endpoint.url());
    run_as(&site, "ann", &set).success().unwrap();
    done(&site, "courant push pause p && courant push resume p");
    assert_eq!(show(&site, "p")["owner"], "ann");
    wait_for_state(&site, "p", "active");
    site.reload(&(endpoint.allowlist() + &user("ann", "configure = ['#']")));
    wait_for_state(&site, "p", "unauthorized");
    let explained = done(&site, "courant pub q held > /dev/null && courant explain q");
    assert!(explained.contains("\"ann\"") && explained.contains("courant push set push:p"));
    assert!(endpoint.requests().is_empty());
    done(&site, "courant push set push:p");
    assert_eq!(show(&site, "p")["owner"], ADMIN);
    endpoint.wait_for("held");
}

#[test]
fn a_subscription_waits_for_a_deleted_queue() {
    let (site, endpoint) = start("");
    done(&site, &format!("courant push set p --from q --url {}", endpoint.url()));
    site.declare("DELETE queue:q");
    wait_for_state(&site, "p", "no_queue");
    done(&site, "courant push pause p");
    for view in ["push ls", "push show p", "explain q"] {
        let shown = done(&site, &format!("courant {view}"));
        assert!(shown.contains("paused") && shown.contains("\"q\" does not exist"), "{shown}");
    }
    done(&site, "courant push resume p");
    done(&site, "courant push set p --from q --rate 10 && courant pub q again --declare");
    endpoint.wait_for("again");
}

#[test]
fn a_dial_back_connects_and_does_not_deliver() {
    let (site, endpoint) = start("");
    done(&site, &format!("courant push set p --url tcp://{} --paused", endpoint.address));
    assert!(done(&site, "courant push test p").starts_with("connected after "));
}

#[test]
fn a_restored_disk_snapshot_repeats_message_ids_but_not_webhook_ids() {
    let (mut site, endpoint) = start("");
    let send = |site: &Site, body: &str| {
        done(site, &format!("courant pub q {body}"));
        endpoint.wait_for(body);
        let request = endpoint.last();
        ["courant-message-id", "webhook-id"].map(|name| request.header(name).unwrap().to_owned())
    };
    done(&site, &format!("courant push set p --from q --url {}", endpoint.url()));
    site.terminate(Duration::from_secs(30));
    done(&site, "cp -a data copy");
    site.start_again();
    let [message_id, webhook_id] = send(&site, "before");
    site.terminate(Duration::from_secs(30));
    done(&site, "mv data old && mv copy data");
    site.start_again();
    let after = send(&site, "after");
    assert!(after[0] == message_id && after[1] != webhook_id, "{after:?} {webhook_id}");
}

#[test]
fn responses_appear_in_explanations_and_metrics() {
    let (mut site, endpoint) = start(&user("watcher", "inspect = ['#']"));
    let url = endpoint.url();
    done(&site, &format!("echo 'Authorization: Bearer {TOKEN}' > headers"));
    done(&site, &format!("courant push set p --from q --url {url}/fail -H @headers"));
    fails(&site, "courant push test p", "did not accept");
    done(&site, "courant pub q failing");
    until("a request has failed", || show(&site, "p")["last_failure"]["status"] == 500);
    assert_eq!(show(&site, "p")["last_failure"]["text"], " [2Jno \"way\" Bearer (hidden)");
    let explained = done(&site, "courant explain q");
    assert!(explained.contains("got the status 500") && explained.contains("way"), "{explained}");
    let watched = run_as(&site, "watcher", "courant explain q && courant push show p");
    let watched = watched.success().unwrap();
    assert!(watched.contains("failed (500)") && !watched.contains("way"), "{watched}");
    let failed = r#"courant_push_requests_total{namespace="/",push="p",outcome="failed"}"#;
    assert!(site.count(failed) > 0);

    done(&site, &format!("courant push set p --url {url}/gone --no-headers && courant pub q x"));
    wait_for_state(&site, "p", "paused");
    site.kill();
    let explained = done(&site, "courant explain q");
    assert!(explained.contains("410") && explained.contains("push resume push:p"), "{explained}");
    assert_eq!(site.count(r#"courant_pushes{namespace="/",state="paused"}"#), 1);
}

#[test]
fn topology_files_manage_subscriptions_without_their_secrets() {
    let (site, endpoint) = start("");
    let url = endpoint.url();
    let write = |text: &str| std::fs::write(site.folder().join("t.toml"), text).unwrap();
    let table = format!("[queues.new]\n\n[pushes.p]\nfrom = \"queue:new\"\nurl = \"{url}\"\n");
    write(&format!("{table}rate = 5\nheaders = {{ Authorization = \"Bearer ${{TOKEN}}\" }}\n"));
    fails(&site, "courant plan t.toml", "the variable TOKEN is not set");
    let applied = run_as(&site, ADMIN, &format!("TOKEN={TOKEN} courant apply t.toml --delete"));
    let line = format!("+ push:p from:queue:new url:{url} rate:5 headers:authorization\n");
    assert!(
        applied.stdout.contains(&line) && applied.stderr.contains("push rotate"),
        "{applied:?}"
    );
    assert!(!format!("{applied:?}").contains("whsec_") && !format!("{applied:?}").contains(TOKEN));
    assert!(done(&site, "courant plan t.toml").starts_with("nothing to do"));
    assert_eq!(done(&site, "courant export"), format!("{table}rate = 5\n"));

    write(&table);
    assert_eq!(done(&site, "courant apply t.toml"), "~ push:p rate:0\n1 change made\n");
    done(&site, "courant push test p");
    assert_eq!(endpoint.last().header("authorization"), Some(&*format!("Bearer {TOKEN}")));
    write(&table.replace(&url, &format!("{url}/other")));
    fails(&site, "courant plan t.toml", "its headers are not carried over");
    write(&table.replace("queue:new", "typo"));
    fails(&site, "courant plan t.toml", "push subscription \"p\" needs queue \"typo\"");
    write("[queues.new]\n");
    assert_eq!(done(&site, "courant apply t.toml --delete"), "0 changes made\n");
    write("[queues.new]\n[pushes]\n");
    assert_eq!(done(&site, "courant apply t.toml --delete"), "- push:p\n1 change made\n");
}

#[test]
fn a_new_leader_has_the_subscriptions() {
    let endpoint = Endpoint::start();
    let mut cluster =
        Cluster::launched(3, |node| node.set("COURANT_PUSH_ALLOW", &endpoint.address));
    let follower = cluster.follower();
    cluster.done(follower, "declare queue q");
    let set = format!("push set p --from q --url {} --header a={TOKEN}", endpoint.url());
    assert!(cluster.done(follower, &set).starts_with("whsec_"));
    cluster.kill_leader();
    let leader = cluster.leader();
    assert_eq!(cluster.done(leader, &set), "");
    cluster.done(leader, "pub q replicated");
    endpoint.wait_for("replicated");
    assert_eq!(endpoint.last().header("a"), Some(TOKEN));
}
