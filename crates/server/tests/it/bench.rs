//! `courant bench` as a person uses it: every load, at a broker that runs and at one of its own.

use std::path::Path;
use std::process::Command;

use courant_e2e::binary;
use courant_e2e::broker::{Broker, until};
use courant_e2e::cli::{Ended, start_command};
use rustix::process::Signal;
use serde_json::Value;

const SHORT: &str = "--seconds 0.1 --rounds 2";

fn report(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The names of loads, each of which has to have figures.
fn names(report: &Value) -> Vec<&str> {
    let loads = report["loads"].as_array().expect("loads");
    for load in loads {
        let rounds = load["rounds"].as_array().expect("rounds");
        assert_eq!(rounds.len(), 2, "{load}");
        for round in rounds {
            assert!(round["per_second"].as_f64() > Some(0.0), "{load}");
            assert!(round["broker_cpu_us"].as_f64() > Some(0.0), "{load}");
        }
    }
    loads.iter().map(|load| load["name"].as_str().expect("a name")).collect()
}

/// Without a broker that it could find.
fn alone(folder: &Path, line: &str) -> Ended {
    let mut command = Command::new(binary::path().unwrap());
    command.args(line.split(' ')).arg("--data").arg(folder).env_remove("COURANT_ADDR");
    start_command(command).and_then(courant_e2e::cli::Running::end).unwrap()
}

/// What is left of it at a broker.
fn left(broker: &Broker) -> String {
    let lists = ["ls queues --json", "ls exchanges --json"].map(|line| broker.done(line));
    lists.concat()
}

#[test]
fn every_load_runs_in_the_binary_protocol_and_leaves_nothing() {
    run_every_load("");
}

#[test]
fn every_load_runs_in_the_text_protocol_and_leaves_nothing() {
    run_every_load(" --text");
}

fn run_every_load(protocol: &str) {
    let broker = Broker::start();
    broker.done("declare queue bench.mine");
    let before = left(&broker);
    let line = format!("bench --json --rate 2000 {SHORT}{protocol}");
    let report = report(&broker.done(&line));
    let all = [
        "live 1→1",
        "live 1→100",
        "live 100→1",
        "live 100→100",
        "queue",
        "durable 2,000/s",
        "request 2,000/s",
        "latency 2,000/s",
    ];
    assert_eq!(names(&report), all);
    assert_eq!(report["broker"]["address"], broker.address().to_string());
    assert_eq!(report["broker"]["is_own"], false);
    assert!(report["loads"][7]["rounds"][0]["latency_us"]["p99.9"].is_number(), "{report}");
    assert_eq!(left(&broker), before);
}

#[test]
fn several_connections_share_the_work() {
    let broker = Broker::start();
    let line = "bench queue durable request --json --publishers 3 --size 100 --window 50";
    let report = report(&broker.done(&format!("{line} {SHORT}")));
    assert_eq!(names(&report), ["queue 3→1", "durable 3→1", "request 3→1"]);
    let line = format!("bench queue durable --json --publishers 2 --subscribers 3 --text {SHORT}");
    let report = self::report(&broker.done(&line));
    assert_eq!(names(&report), ["queue 2→3", "durable 2→3"]);
}

#[test]
fn large_messages_arrive_whole() {
    let broker = Broker::start();
    for protocol in ["", " --text"] {
        let line = format!("bench live queue durable --json --size 3MiB {SHORT}{protocol}");
        assert_eq!(names(&report(&broker.done(&line))), ["live 1→1", "queue", "durable"]);
    }
}

#[test]
fn a_broker_of_its_own_goes_with_it_and_reports_are_compared() {
    let folder = tempfile::tempdir().unwrap();
    let (data, out) = (folder.path().join("data"), folder.path().join("out"));
    for folder in [&data, &out] {
        std::fs::create_dir(folder).unwrap();
    }
    let file = |name: &str| out.join(name).to_str().unwrap().to_owned();
    for name in ["a", "b"] {
        let (save, html) = (file(&format!("{name}.json")), file(&format!("{name}.html")));
        let line = format!("bench live durable {SHORT} --save {save} --html {html}");
        let table = alone(&data, &line).success().unwrap();
        assert!(table.contains("temporary broker") && table.contains("live 1→1"), "{table}");
        assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
        assert_eq!(std::fs::read_dir(&data).unwrap().count(), 0, "its folder is gone");
        let page = std::fs::read_to_string(html).unwrap();
        assert!(page.starts_with("<!doctype html>") && page.contains("live 1→1"), "{page}");
    }
    let (a, b, page) = (file("a.json"), file("b.json"), file("difference.html"));
    let broker = Broker::start();
    let table = broker.done(&format!("bench compare {a} {b} --html {page}"));
    assert!(table.contains("messages/s") && table.contains("live 1→1"), "{table}");
    assert!(std::fs::read_to_string(page).unwrap().contains("messages/s"));
    let compared = report(&broker.done(&format!("bench compare {a} {b} --json")));
    assert_eq!(compared["reports"], serde_json::json!(["a", "b"]));
    assert!(compared["figures"][0]["of"][1]["times_better"].is_number(), "{compared}");
    std::fs::write(&b, "{}").unwrap();
    let ended = broker.run(&format!("bench compare {a} {b}"));
    assert_eq!(ended.code(), Some(1));
    assert!(ended.stderr.contains("is not a valid report from `courant bench"), "{ended:?}");
}

#[test]
fn who_may_not_look_at_the_broker_still_measures_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary::path().unwrap());
    command.args(["user", "token"]);
    let made = start_command(command).and_then(courant_e2e::cli::Running::end).unwrap();
    let value = |key| made.stdout.lines().find_map(|line| line.strip_prefix(key)).unwrap().trim();
    let config = folder.path().join("courant.toml");
    let own = "[\"bench.#\"]";
    let text = format!(
        "[[users]]\nname = \"u\"\ntoken_hashes = [\"{}\"]\nroles = [\"r\"]\n\
         [[roles]]\nname = \"r\"\npublish = {own}\nconsume = {own}\nconfigure = {own}\n",
        value("hash:")
    );
    std::fs::write(&config, text).unwrap();
    let config = config.to_str().unwrap();
    let broker = Broker::launched(|launch| launch.arguments(&["--config", config]));
    let line = format!("bench live queue request --json --token {} {SHORT}", value("token:"));
    let report = report(&broker.done(&line));
    for load in report["loads"].as_array().unwrap() {
        assert!(load["rounds"][1]["messages"].as_u64() > Some(0), "{load}");
        assert!(load["rounds"][1]["broker_cpu_us"].is_null(), "{load}");
    }
    assert!(
        report["remarks"][0]
            .as_str()
            .unwrap()
            .contains("STATS failed: the broker returned error 300"),
        "{report}"
    );
}

#[test]
fn wrong_usage_and_a_missing_broker_are_told_apart() {
    let broker = Broker::start();
    let ended = broker.run("bench live --rate 5");
    assert_eq!(ended.code(), Some(2), "{ended:?}");
    assert!(ended.stderr.contains("courant bench latency --rate"), "{ended:?}");
    // No server can listen on port 0.
    let ended = broker.run("bench live --addr 127.0.0.1:0");
    assert_eq!(ended.code(), Some(1), "{ended:?}");
    assert!(ended.stderr.contains("no broker is listening on 127.0.0.1:0"), "{ended:?}");
}

#[test]
fn a_broker_that_dies_is_said_to_be_gone() {
    for load in ["live", "queue", "durable", "request", "latency"] {
        let broker = Broker::start();
        let mut control = broker.client();
        let running = broker.begin(&format!("bench {load} --seconds 60"));
        until("messages flow", || {
            let counts = control.line("STATS").expect("counts");
            let is_flowing = |key| courant_e2e::client::field(&counts, key) != Some("0");
            is_flowing("live_delivered") || is_flowing("delivered")
        });
        broker.server().signal(Signal::KILL).unwrap();
        let ended = running.end().unwrap();
        assert_eq!(ended.code(), Some(1), "{load}: {ended:?}");
        let told = format!("{}: {load}", broker.address());
        assert!(ended.stderr.contains(&told), "{ended:?}");
        assert!(ended.stderr.contains("lost the connection to the broker"), "{ended:?}");
        assert!(ended.stdout.contains("failed"), "{ended:?}");
    }
}

#[test]
fn an_interrupt_gives_the_figures_so_far_and_cleans_up() {
    let broker = Broker::start();
    let mut control = broker.client();
    let running = broker.begin("bench queue durable --seconds 60 --json");
    until("messages flow", || {
        let counts = control.line("STATS").expect("counts");
        let delivered = courant_e2e::client::field(&counts, "delivered").expect("a count");
        delivered.parse::<u64>().expect("a number") > 0
    });
    // A round that was much shorter has no figures.
    let begun = std::time::Instant::now();
    until("a round is long enough", || begun.elapsed().as_secs() >= 1);
    running.signal(Signal::INT).unwrap();
    let ended = running.end().unwrap();
    let report = report(&ended.success().unwrap());
    assert_eq!(report["is_interrupted"], true);
    assert_eq!(report["loads"][0]["rounds"].as_array().map(Vec::len), Some(1), "{report}");
    assert_eq!(report["loads"][1]["rounds"].as_array().map(Vec::len), Some(0), "{report}");
    assert_eq!(broker.done("ls queues --json"), "");
}
