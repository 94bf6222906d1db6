//! The dashboard through the real binary: its files, and what its page asks.

use courant_e2e::curl::Broker;
use courant_e2e::random::soak_seed;
use courant_e2e::{binary, cli};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// Two rounds through all queues, on a loaded machine.
const PATIENCE: Duration = Duration::from_mins(1);

/// Waits until a route answers what is wanted.
fn wait(broker: &Broker, path: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let begun = Instant::now();
    loop {
        let answer = broker.curl(&[path]).is(200);
        if is_so(&answer) {
            return answer;
        }
        assert!(begun.elapsed() < PATIENCE, "{path}: {answer}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
#[ignore = "needs curl"]
fn the_page_comes_packed_and_loads_nothing_from_elsewhere() {
    let broker = Broker::start();
    let page = broker.curl(&["--include", "--compressed", "/"]);
    assert_eq!(page.status, 200);
    let (head, body) = page.body.split_once("\r\n\r\n").unwrap();
    let said = |name: &str| {
        let line = head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_else(|| panic!("no {name} in {head}"))
    };
    assert!(body.starts_with("<!doctype html>"), "{body}");
    assert_eq!(said("content-encoding"), "gzip");
    assert_eq!(said("cache-control"), "no-cache");
    assert_eq!(said("x-content-type-options"), "nosniff");
    let policy = said("content-security-policy");
    assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
    assert!(!policy.contains("unsafe") && policy.contains("frame-ancestors 'none'"), "{policy}");
    let same = format!("If-None-Match: {}", said("etag"));
    broker.curl(&["-H", &same, "/"]).is_empty(304);
    for (path, kind) in [("/app.js", "javascript"), ("/app.css", "css"), ("/icon.svg", "svg")] {
        let file = broker.curl(&["--head", path]);
        assert!(file.status == 200 && file.body.contains(kind), "{file:?}");
    }
}

#[test]
#[ignore = "needs curl"]
fn its_data_needs_a_login_and_no_box_of_the_browser_opens() {
    let mut command = Command::new(binary::path().unwrap());
    command.args(["user", "token"]);
    let made = cli::start_command(command).unwrap().end().unwrap().success().unwrap();
    let field = |name| made.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    let (token, hash) = (field("token:"), field("hash:"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("courant.toml");
    let user =
        format!("[[users]]\nname = \"ann\"\ntoken_hashes = [\"{hash}\"]\nroles = [\"all\"]\n");
    std::fs::write(&file, user + "[[roles]]\nname = \"all\"\ninspect = [\"#\"]\n").unwrap();
    let broker = Broker::with(&["--config", file.to_str().unwrap()]);
    assert_eq!(broker.curl(&["/"]).status, 200);
    let ways = |arguments: &[&str]| {
        let answer = broker.curl(&[arguments, &["--include", "/v1/me"]].concat());
        assert_eq!(answer.status, 401);
        answer.body.to_lowercase().contains("www-authenticate")
    };
    assert!(ways(&[]) && !ways(&["-H", "X-Requested-With: XMLHttpRequest"]));
    let bearer = format!("Authorization: Bearer {token}");
    let ask = |path| broker.curl(&["-H", &bearer, path]).is(200);
    let me = json!({"user": "ann", "login": true, "namespace": "/", "namespaces": ["/"],
        "may": ["inspect"], "may_all": ["inspect"], "sees_all": true, "admin": false});
    assert_eq!(ask("/v1/me"), me);
    let users = ask("/v1/users");
    assert_eq!(
        (&users["items"][0]["name"], &users["items"][0]["roles"]),
        (&json!("ann"), &json!(["all"]))
    );
    assert!(!users.to_string().contains(hash), "{users}");
}

#[test]
#[ignore = "needs curl"]
fn at_night_it_says_what_is_stuck_and_what_died_of_timeout() {
    let mut broker = Broker::start();
    let post = |broker: &Broker, path: &str, body: &Value| {
        broker.curl(&["-d", &body.to_string(), path]).is(200)
    };
    for queue in ["orders", "mail"] {
        broker
            .curl(&["-X", "PUT", "-d", r#"{"max_attempts": 3}"#, &format!("/v1/queues/{queue}")])
            .is(204);
    }
    let message = |number: u32| json!({"to": "queue:orders", "payload": number});
    let messages: Vec<_> = (0..4).map(message).collect();
    post(&broker, "/v1/publish", &json!({"messages": messages}));
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/orders/claim?max=3"]).is(200);
    for (message, reason) in
        claimed["messages"].as_array().unwrap().iter().zip(["timeout", "timeout", "x"])
    {
        post(
            &broker,
            "/v1/queues/orders/settle",
            &json!({"reject": [message["id"]], "reason": reason}),
        );
    }
    // A restart takes a new sample at once, and forgets that the queue was polled.
    let dead = || broker.curl(&["/v1/queues/orders%2Fdead"]).json()["ready"] == 3;
    courant_e2e::broker::until("the rejected messages are dead-lettered", dead);
    broker = broker.kill_and_start();
    // A queue counts as stuck after two samples, which takes 20 s. Only a soak run waits for that.
    if soak_seed().is_some() {
        let overview = wait(&broker, "/v1/overview", |it| it["stuck"] != json!([]));
        assert_eq!(overview["stuck"][0]["queue"], "orders");
        assert_eq!(overview["stuck"][0]["command"], "courant peek queue:orders");
    }
    let overview = wait(&broker, "/v1/overview", |it| it["dead_letters"] == 3);
    assert_eq!((&overview["dead_letters"], &overview["status"]), (&json!(3), &json!("ok")));
    let found = broker.curl(&["/v1/queues?search=ORD&sort=ready&descending=true"]).is(200);
    let items = found["items"].as_array().unwrap().iter();
    let names: Vec<_> = items.map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!((names, &found["total"]), (vec!["orders/dead", "orders"], &json!(2)));
    let history = broker.curl(&["/v1/history"]).is(200);
    assert_eq!(history["published"].as_array().map(Vec::len), Some(360));
    broker.curl(&["/v1/queues/orders/history"]).is(200);

    let groups = broker.curl(&["/v1/dead-letters"]).is(200);
    let group = &groups["groups"][0];
    assert_eq!(
        (&group["from"], &group["error"], &group["messages"]),
        (&json!("queue:orders"), &json!("timeout"), &json!(2))
    );
    let died = "/v1/queues/orders%2Fdead/messages?error=timeout&cause=rejected&from=queue:orders";
    assert_eq!(broker.curl(&[died]).is(200)["items"].as_array().map(Vec::len), Some(2));
    let wanted = |dry_run| json!({"queue": "orders/dead", "error": "timeout", "dry_run": dry_run});
    let planned = post(&broker, "/v1/dead-letters/redrive", &wanted(true));
    assert_eq!(planned, json!({"messages": 2, "to": [{"to": "queue:orders", "messages": 2}]}));
    assert!(post(&broker, "/v1/dead-letters/redrive", &wanted(false))["worker"].is_number());
    wait(&broker, "/v1/queues/orders", |it| it["ready"] == 3);
    let way = post(&broker, "/v1/route", &json!({"to": "queue:orders"}));
    assert_eq!(way, json!({"steps": [], "queues": ["orders"], "live": 0}));
}
