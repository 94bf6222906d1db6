//! The real binary with its write-ahead log in SQLite, and `courant copy`.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use courant_e2e::broker::{bodies, until};
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::client::Client;
use courant_e2e::server::{Launch, Server};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// A URL with a password. The tests never connect to it.
const UNREACHABLE: &str = "postgres://courant:hunter2@db.invalid/courant";

fn launch(root: &TempDir, file: &str) -> Launch {
    let url = format!("sqlite:{}", root.path().join(file).display());
    on_directory(&root.path().join("unused")).with("COURANT_STORAGE_URL", &url)
}

fn on_directory(path: &Path) -> Launch {
    Launch::new(path).unwrap().segments(256 << 10)
}

fn client(server: &Server) -> Client {
    Client::connect(server.address().unwrap()).unwrap()
}

fn body(number: u32) -> String {
    format!("{number:08}").repeat(1_000)
}

fn publish(server: &Server, numbers: Range<u32>) {
    let mut client = client(server);
    client.line("DECLARE queue:q").unwrap();
    for number in numbers {
        client.publish("queue:q", body(number).as_bytes()).unwrap();
    }
}

fn assert_drains(server: &Server, numbers: Range<u32>) {
    let found = bodies(&client(server).drain("q").unwrap());
    assert!(found.iter().cloned().eq(numbers.map(body)), "wrong messages: {} found", found.len());
}

fn shell(root: &TempDir, line: &str) -> Ended {
    let nobody = ([127, 0, 0, 1], 0).into();
    cli::shell(nobody, line, root.path()).and_then(Running::end).unwrap()
}

fn json(root: &TempDir, line: &str) -> Value {
    serde_json::from_str(&shell(root, line).success().unwrap()).unwrap()
}

fn assert_fails(root: &TempDir, line: &str, why: &str) {
    let ended = shell(root, line);
    assert!(ended.code() == Some(1) && ended.stderr.contains(why), "{line}: {ended:?}");
    assert!(!format!("{ended:?}").contains("hunter2"), "{line} printed the password: {ended:?}");
}

fn start_error(launch: &Launch) -> String {
    format!("{:#}", launch.start().unwrap_err())
}

#[test]
fn confirmed_messages_survive_a_restart_and_a_kill() {
    let root = tempfile::tempdir().unwrap();
    let launch = launch(&root, "a.db");
    let server = launch.start().unwrap();
    publish(&server, 0..30);
    server.stop().unwrap();
    let server = launch.start().unwrap();
    publish(&server, 30..60);
    assert!(!server.stderr().contains("unclean"), "{}", server.stderr());
    server.kill().unwrap();
    let server = launch.start().unwrap();
    until("the unclean shutdown is logged", || server.stderr().contains("unclean shutdown"));
    assert_drains(&server, 0..60);
    publish(&server, 60..90);
    until("space is reclaimed", || server.stderr().contains("reclaimed space"));
    assert_drains(&server, 60..90);
    server.stop().unwrap();
    assert!(!root.path().join("unused").exists(), "the broker created a data directory");
}

#[test]
fn a_second_broker_is_rejected_and_a_standby_takes_over() {
    let root = tempfile::tempdir().unwrap();
    let launch = launch(&root, "a.db");
    let first = launch.start().unwrap();
    publish(&first, 0..5);
    let error = start_error(&launch);
    assert!(error.contains("in use by another broker"), "{error}");
    let launch = launch.with("COURANT_STORAGE_STANDBY", &true);
    let (mut standby, spare) = (launch.spawn().unwrap(), launch.spawn().unwrap());
    for server in [&standby, &spare] {
        until("the standby waits", || server.stderr().contains("waiting as a standby"));
    }
    spare.stop().unwrap();
    publish(&first, 5..10);
    first.kill().unwrap();
    standby.wait_ready().unwrap();
    assert_drains(&standby, 0..10);
}

/// This waits for a whole lease of 10 s, so it runs only at full size.
#[test]
fn a_frozen_broker_is_replaced_and_exits_when_it_continues() {
    if courant_e2e::random::soak_seed().is_none() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let launch = launch(&root, "a.db");
    let mut first = launch.start().unwrap();
    publish(&first, 0..5);
    first.signal(Signal::STOP).unwrap();
    let second = launch.with("COURANT_STORAGE_STANDBY", &true).start().unwrap();
    first.signal(Signal::CONT).unwrap();
    assert!(first.wait_end(Duration::from_secs(30)));
    until("the cause is logged", || first.stderr().contains("another broker has taken it over"));
    assert_drains(&second, 0..5);
}

#[test]
fn a_round_trip_keeps_the_state_and_the_bodies() {
    let root = tempfile::tempdir().unwrap();
    let server = on_directory(&root.path().join("data")).start().unwrap();
    publish(&server, 0..100);
    assert_drains(&server, 0..100);
    publish(&server, 100..200);
    until("a snapshot is written", || server.stderr().contains("snapshot written"));
    publish(&server, 200..210);
    server.kill().unwrap();
    let before = json(&root, "courant inspect data --json");
    for places in ["data sqlite:a.db", "sqlite:a.db sqlite:b.db", "sqlite:b.db back", "back again"]
    {
        let copied = json(&root, &format!("courant copy {places} --json"));
        assert_eq!(copied["state_hash"], before["state_hash"], "{places}");
    }
    assert_eq!(json(&root, "courant inspect again --json")["state_hash"], before["state_hash"]);
    for launch in [launch(&root, "b.db"), on_directory(&root.path().join("again"))] {
        let server = launch.start().unwrap();
        until("the copy is as unclean as its source", || server.stderr().contains("unclean"));
        assert_drains(&server, 100..210);
    }
}

#[test]
fn copy_rejects_unsuitable_sources_and_targets() {
    let root = tempfile::tempdir().unwrap();
    let servers = [on_directory(&root.path().join("data")), launch(&root, "a.db")];
    let servers = servers.map(|launch| launch.start().unwrap());
    assert_fails(&root, "courant copy data new", "in use. Stop the broker first");
    assert_fails(&root, "courant copy sqlite:a.db new", "in use. Stop the broker first");
    for server in servers {
        server.stop().unwrap();
    }
    assert_fails(&root, "courant copy data sqlite:a.db", "not empty");
    assert_fails(&root, "courant copy sqlite:a.db data", "not empty");
    assert_fails(&root, "courant copy data data", "not empty");
    assert_fails(&root, "courant copy sqlite:a.db sqlite:./a.db", "to itself");
    assert_fails(&root, "courant copy sqlite:none.db new", "does not exist");
    assert_fails(&root, "courant copy a.db new", "needs the prefix sqlite:");
    assert_fails(&root, "courant copy data oracle://courant:hunter2@localhost/db", "invalid TO");
    assert_fails(&root, "courant copy data new.db", "as in sqlite:new.db");
    assert_fails(
        &root,
        "touch e.db && courant copy sqlite:e.db new",
        "not contain a Courant store",
    );
    shell(&root, "mkdir a:b@c && courant copy data a:b@c && courant check a:b@c")
        .success()
        .unwrap();
    assert_fails(&root, "mkdir data/raft && courant copy data new", "cluster member");
    assert!(!root.path().join("new").exists() && !root.path().join("none.db").exists());
}

#[test]
fn commands_for_directories_reject_a_url_and_suggest_copy() {
    let root = tempfile::tempdir().unwrap();
    let config = format!("[storage]\nurl = \"{UNREACHABLE}\"\n");
    std::fs::write(root.path().join("sql.toml"), config).unwrap();
    for command in ["check", "inspect", "backup b.tar --data", "backup", "restore b.tar --data"] {
        assert_fails(&root, &format!("courant {command} {UNREACHABLE}"), "courant copy");
    }
    assert_fails(&root, "courant backup b.tar --config sql.toml", "pg_dump");
}

#[test]
fn a_connection_string_is_neither_created_nor_printed() {
    let root = tempfile::tempdir().unwrap();
    for text in ["jdbc:h2:mem:w;password=hunter2", "host=h password=hunter2", "u:hunter2@h/d"] {
        for command in ["copy a", "check", "inspect", "backup", "restore b.tar --data"] {
            assert_fails(&root, &format!("courant {command} '{text}'"), "invalid database URL");
        }
        assert_fails(&root, &format!("courant config show --data '{text}'"), "storage.url");
    }
    let names: Vec<_> = root.path().read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(names, ["bin"]);
}

#[test]
fn a_broker_on_a_database_warns_of_a_store_in_its_directory() {
    let root = tempfile::tempdir().unwrap();
    on_directory(&root.path().join("unused")).start().unwrap().stop().unwrap();
    let server = launch(&root, "a.db").start().unwrap();
    until("the warning is logged", || server.stderr().contains("courant copy DIR URL"));
}

#[test]
fn a_publisher_learns_that_the_store_has_failed() {
    let root = tempfile::tempdir().unwrap();
    let mut server = launch(&root, "a.db").start().unwrap();
    publish(&server, 0..1);
    // The transaction keeps the message from being committed.
    let url = courant_sql::Url::parse(&format!("sqlite:{}", root.path().join("a.db").display()));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut other = runtime.block_on(courant_sql::Connection::connect(&url.unwrap())).unwrap();
    runtime
        .block_on(other.script("BEGIN IMMEDIATE; UPDATE courant_owner SET owner = 1, epoch = 0"))
        .unwrap();
    let address = server.address().unwrap();
    let publisher = cli::shell(address, "courant pub q late", root.path()).unwrap();
    until("the publisher is connected", || server.stderr().contains("courant pub"));
    until("the outage is logged", || server.stderr().contains("cannot use the database"));
    runtime.block_on(other.script("COMMIT")).unwrap();
    let stderr = publisher.end().unwrap().stderr;
    assert!(stderr.contains("log has failed") && stderr.contains("may or may not"), "{stderr}");
    assert!(server.wait_end(Duration::from_secs(30)));
    until("the cause is logged", || server.stderr().contains("confirmed as durable are safe"));
}

#[test]
fn a_broker_names_the_reason_why_it_cannot_use_a_file() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("text.db"), "This is not a database. ".repeat(100)).unwrap();
    let error = start_error(&launch(&root, "text.db"));
    assert!(error.contains("text.db") && error.contains("not a database"), "{error}");
    std::fs::write(root.path().join("a.db"), "").unwrap();
    let error = start_error(&launch(&root, "a.db").with("COURANT_STORAGE_MIGRATE", &false));
    assert!(error.contains("courant sql schema"), "{error}");
}

#[test]
fn ordering_keys_do_not_reorder_a_stored_backlog_for_an_auto_ack_consumer() {
    let root = tempfile::tempdir().unwrap();
    let server = launch(&root, "a.db").start().unwrap();
    client(&server).line("DECLARE queue:keyed").unwrap();
    for (number, key) in (0_u8..).zip(["a", "a", "b"]) {
        client(&server).publish(&format!("queue:keyed ordering:{key}"), &[number]).unwrap();
    }
    server.stop().unwrap();
    let server = launch(&root, "a.db").start().unwrap();
    let mut consumer = client(&server);
    consumer.line("SUB queue:keyed ack:auto").unwrap();
    for number in 0..3 {
        assert_eq!(consumer.message().unwrap().body, [number]);
    }
}
