//! Users give and see wall time, also after the broker has run with a wrong clock.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use courant_e2e::broker::{Broker, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::cli;
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::Cluster;
use courant_e2e::http::Http;
use courant_e2e::server::Launch;
use serde_json::Value;

const OFFSET: &str = "COURANT_CLOCK_OFFSET_MS";
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// 2027-03-01 00:00 UTC.
const BEGIN: u64 = 20_878 * DAY;

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

#[track_caller]
fn assert_near(object: &Value, pointer: &str, expected_ms: u64) {
    let value = object.pointer(pointer).unwrap_or(&Value::Null);
    let parsed =
        || value.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok();
    let is_near =
        value.as_u64().or_else(parsed).is_some_and(|ms| ms.abs_diff(expected_ms) < 5 * MINUTE);
    assert!(is_near, "{pointer} is not near {expected_ms} in {object}");
}

fn get(http: &mut Http, path: &str) -> Value {
    http.call(&format!("GET /v1/{path}"), "").unwrap().is(200)
}

/// Checks the times of a new queue and its messages. Two of them remain, due in 30 minutes.
fn check_messages(native: SocketAddr, http: &mut Http, name: &str) {
    let (mut client, queue) = (Client::connect(native).unwrap(), format!("queue:{name}"));
    let (now, half) = (now_ms(), HOUR / 2);
    client.line(&format!("DECLARE {queue} retain:{DAY} max_attempts:1")).unwrap();
    client.publish(&format!("{queue} deliver_at:{}", now + half), b"").unwrap();
    client.publish(&format!("{queue} delay:{half}"), b"").unwrap();
    let due = format!("{queue} deliver_at:{} ttl:{half}", now - MINUTE);
    let id = client.publish(&due, b"").unwrap();
    let listed = get(http, &format!("queues/{name}/messages"));
    assert_near(&listed, "/items/0/until", now + half);
    assert_near(&listed, "/items/1/until", now + half);
    assert_near(&listed, "/items/2/enqueued", now);
    assert_eq!(client.drain(name).unwrap().len(), 1, "{listed}");

    let enqueued = listed["items"][2]["enqueued"].as_u64().unwrap();
    for (since, count) in [(now - half, "1"), (enqueued, "1"), (now + half, "0")] {
        let reply = client.line(&format!("REWIND {queue} since:{since} dry_run:yes")).unwrap();
        assert_eq!(field(&reply, "messages"), Some(count), "{queue} since {since}");
    }
    let status = cli::run(native, &["status", &id.to_string(), "--json"]).unwrap().stdout;
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_near(&status, "/events/0/time", now);
    assert_near(&status, "/since", now);

    client.publish(&format!("{queue} ttl:1"), b"").unwrap();
    until("the message is dead-lettered", || {
        let listed = cli::run(native, &["ls", "messages", &format!("{queue}/dead"), "--json"]);
        !listed.unwrap().stdout.is_empty()
    });
    assert_near(
        &get(http, &format!("queues/{name}%2Fdead/messages")),
        "/items/0/message/headers/dead-letter-time",
        now,
    );
}

#[test]
fn times_are_right_after_one_start_with_a_wrong_clock() {
    for offset_ms in [3_600_000, -3_600_000] {
        let directory = tempfile::tempdir().unwrap();
        let [data, config, db] = ["data", "c.toml", "app.db"].map(|it| directory.path().join(it));
        let url = format!("sqlite:{}", db.display());
        let mut app = App::with_outbox(&url).unwrap();
        std::fs::write(&config, format!("[[outboxes]]\nname = 'app'\nurl = '{url}'")).unwrap();
        let launch = || Launch::testing(&data).unwrap().http();
        launch().with(OFFSET, &offset_ms).start().unwrap().stop().unwrap();
        let server = launch().with("COURANT_CONFIG", &config.display()).start().unwrap();
        let native = server.address().unwrap();
        let http = &mut Http::connect(server.http_address().unwrap()).unwrap();
        check_messages(native, http, "q");

        app.run(
            "INSERT INTO courant_outbox (destination, payload, deliver_at) \
             VALUES ('queue:q', 'row', datetime('now', '+30 minutes'))",
        )
        .unwrap();
        until("the row is relayed", || app.pending() == Some(0));
        assert_near(&get(http, "queues/q/messages"), "/items/2/until", now_ms() + HOUR / 2);

        let mut client = Client::connect(native).unwrap();
        client.line("SUB queue:q/dead").unwrap();
        client.message().unwrap();
        for (path, pointer) in [
            ("overview", "/now"),
            ("overview", "/started"),
            ("history", "/end"),
            ("sessions", "/items/0/since"),
            ("subscriptions", "/items/0/oldest"),
        ] {
            assert_near(&get(http, path), pointer, now_ms());
        }
        server.stop().unwrap();
        let report = cli::run(native, &["inspect", data.to_str().unwrap(), "--json"]).unwrap();
        assert!(report.stdout.contains(r#""delayed":3"#), "{report:?}");
    }
}

#[test]
fn times_are_right_on_shards_whose_engine_times_differ() {
    let mut cluster =
        Cluster::sharded_with(3, 3, |node| node.set_testing(OFFSET, "-3600000").unwrap());
    (0..3).for_each(|node| cluster[node].kill());
    for node in 0..3 {
        // This node's clock stays wrong, so it has to use that of the majority.
        cluster[node].set(OFFSET, &if node == 2 { DAY } else { 0 });
        // Without its reading, a shard starts from the wall clock, as one that is added does.
        std::fs::remove_file(cluster[node].shard_directory(1).join("clock")).unwrap();
    }
    cluster.start_all();
    cluster.wait_balanced();
    for node in 0..3 {
        let knows_clocks = |status: &Value| {
            (0..3).all(|other| status["nodes"][other]["clock_skew_ms"].is_number())
        };
        cluster.wait_status(node, "the clocks are compared", knows_clocks);
    }
    for (node, shard) in [(0, 0), (0, 1), (1, 1), (2, 1), (2, 2)] {
        let (name, node) = (cluster.name_on(&format!("q{node}"), shard), &cluster[node]);
        check_messages(node.addresses.native, &mut node.http().unwrap(), &name);
    }
}

/// Returns a broker whose hourly schedule has run once, at `ran_ms`.
fn scheduled(ran_ms: u64) -> Broker {
    let mut broker = Broker::at(ran_ms - MINUTE);
    let declare =
        "DECLARE queue:q\nDECLARE schedule:s cron:0%20*%20*%20*%20* to:queue:q missed:all";
    broker.client().lines(declare).unwrap();
    restart_at(&mut broker, ran_ms);
    assert_runs(&broker, &[ran_ms]);
    broker
}

fn restart_at(broker: &mut Broker, now_ms: u64) {
    broker.terminate(Duration::from_secs(30));
    broker.set_clock(now_ms);
    broker.start_again();
}

fn assert_runs(broker: &Broker, expected: &[u64]) {
    let mut runs = Vec::new();
    until("the schedule runs", || {
        runs = broker.json("ls messages queue:q --json");
        runs.len() >= expected.len()
    });
    let due = |it: &Value| it["timestamp"].to_string().trim_matches('"').parse().unwrap();
    assert_eq!(runs.iter().map(due).collect::<Vec<u64>>(), expected);
}

fn await_listed(broker: &Broker, text: &str) {
    until(text, || broker.done("schedule ls --json").contains(text));
}

#[test]
fn a_schedule_continues_after_a_clock_that_was_a_day_ahead() {
    let mut broker = scheduled(BEGIN + DAY);
    restart_at(&mut broker, BEGIN + MINUTE);
    await_listed(&broker, &format!(r#""next":[{}"#, BEGIN + HOUR));
    until("the log reports it", || broker.server().stderr().contains("clock was set back"));
    restart_at(&mut broker, BEGIN + 2 * HOUR);
    assert_runs(&broker, &[BEGIN + DAY, BEGIN + HOUR, BEGIN + 2 * HOUR]);
    await_listed(&broker, &format!(r#""ran":{}"#, BEGIN + 2 * HOUR));
}

#[test]
fn a_clock_that_was_a_day_behind_causes_no_missed_runs() {
    let mut broker = scheduled(BEGIN + DAY);
    broker.set_clock(BEGIN + MINUTE);
    await_listed(&broker, &format!(r#""next":[{}"#, BEGIN + HOUR));
    restart_at(&mut broker, BEGIN + DAY + HOUR);
    assert_runs(&broker, &[BEGIN + DAY, BEGIN + DAY + HOUR]);
}

#[test]
fn a_schedule_reports_that_it_waits_after_a_small_step_back() {
    let broker = scheduled(BEGIN + HOUR);
    broker.set_clock(BEGIN + MINUTE);
    await_listed(&broker, "the clock was set back");
    until("the log reports it", || broker.server().stderr().contains("clock was set back"));
    until("the overview reports it", || broker.done("top --json").contains("clock was set back"));
    broker.done(&format!("health --addr {}", broker.address()));
    broker.done("schedule pause s");
    broker.done("schedule resume s");
    // The scheduler has to read the change before the clock jumps, which can take it a second.
    std::thread::sleep(Duration::from_millis(1500));
    broker.set_clock(BEGIN + HOUR);
    assert_runs(&broker, &[BEGIN + HOUR, BEGIN + HOUR]);
}

#[test]
fn a_step_of_the_clock_is_logged_and_releases_no_message() {
    let mut broker = Broker::at(BEGIN);
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    client.publish(&format!("queue:q deliver_at:{}", BEGIN + HOUR), b"").unwrap();
    let is_logged = |it: &Broker| it.server().stderr().contains("keep their remaining delay");
    assert!(!is_logged(&broker));
    broker.set_clock(BEGIN + DAY);
    until("the log reports it", || is_logged(&broker));
    assert!(client.drain("q").unwrap().is_empty());
    restart_at(&mut broker, BEGIN);
    until("the log reports it", || is_logged(&broker));
}
