//! Only the values of format 14 raise a directory to it, and its fixture opens.

use std::fs;
use std::path::Path;
use std::time::Duration;

use courant_e2e::broker::{Broker, until};
use serde_json::{Value, json};

const ROOT: &str = "--user root --password long-password";
const HOUR: u64 = 3_600_000;
/// 2027-03-01 00:00 UTC.
const BEGIN: u64 = 20_878 * 24 * HOUR;

fn version(data: &Path) -> u8 {
    fs::read(data.join("manifest")).unwrap()[8]
}

#[test]
fn a_changed_setting_or_a_drill_raises_the_version() {
    let broker = Broker::start();
    broker.done("declare queue q --max-attempts 3");
    broker.shell("courant backup b.tar --data data").success().unwrap();
    for (name, is_raised) in [("drill", true), ("no-drill", false)] {
        broker.shell(&format!("courant restore b.tar --{name} --data {name}")).success().unwrap();
        assert_eq!(version(&broker.folder().join(name)) == 14, is_raised);
    }
    broker.done("set queue:q max-attempts=8");
    assert_eq!(version(&broker.data()), 14);
}

#[test]
fn a_corrected_schedule_raises_the_version() {
    let broker = Broker::at(BEGIN);
    let declare = "DECLARE queue:q\nDECLARE schedule:s cron:0%20*%20*%20*%20* to:queue:q";
    broker.client().lines(declare).unwrap();
    assert!(version(&broker.data()) < 14);
    broker.set_clock(BEGIN - 24 * HOUR);
    until("the version is raised", || version(&broker.data()) == 14);
}

fn with_administrator() -> Broker {
    Broker::launched(|it| {
        it.with("COURANT_ADMIN_USER", &"root").with("COURANT_ADMIN_PASSWORD", &"long-password")
    })
}

#[test]
fn the_new_values_of_a_user_raise_the_version() {
    let hash = format!("rabbitmq-sha512:{}", "0".repeat(136));
    for (key, value, change, expected) in [
        ("tags", json!(["management"]), "--role monitor", 13),
        ("tags", json!(["limit:max-channels=5"]), "--role monitor", 14),
        ("password_hash", json!(hash), "--role monitor", 14),
        ("roles", json!(["admin"]), "--role monitor", 14),
        ("token_hashes", json!([]), "--role monitor", 14),
        ("disabled", json!(false), "--disable", 14),
        ("disabled", json!(true), "--role monitor", 13),
    ] {
        let broker = with_administrator();
        let mut user = json!({"name": "ann", "token_hashes": ["ab".repeat(32)]});
        user[key] = value;
        fs::write(broker.folder().join("users"), user.to_string()).unwrap();
        let line =
            format!("courant user import users {ROOT} && courant user set ann {change} {ROOT}");
        broker.shell(&line).success().unwrap();
        assert_eq!(version(&broker.data()), expected, "{user}");
    }
}

/// Restarts a broker from a backup among the fixtures.
fn restore(broker: &mut Broker, name: &str) {
    broker.terminate(Duration::from_secs(30));
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    fs::copy(fixture, broker.folder().join("old.tar")).unwrap();
    broker.shell("rm -r data && courant restore old.tar --data data").success().unwrap();
    assert_eq!(version(&broker.data()), 14);
    broker.start_again();
}

/// `user set` created `d` without credentials, replaced its role `admin`, and disabled it.
#[test]
fn the_fixture_with_import_hints_opens() {
    let mut broker = with_administrator();
    restore(&mut broker, "format-14-users.tar");
    let user = json!({"name": "d", "roles": ["admin", "monitor"], "disabled": false,
        "token_hashes": ["ab".repeat(32)]});
    let file = broker.folder().join("users");
    fs::write(&file, user.to_string()).unwrap();
    let report = broker.json(&format!("user import {} --json {ROOT}", file.display()));
    assert_eq!(report[0]["users"][0]["kept"], json!(["state", "roles"]));
    assert_eq!(report[0]["users"][0]["replaced"], json!(["tokens"]));
}

/// The fixture is a backup. The hourly schedule `s` had reached `BEGIN` before the clock was set
/// back by a day. An operator changed `max_attempts` of `q` from 3 to 8. The administrator `ann`
/// has a SHA-512 hash of `secret`, a limit and a former password.
#[test]
fn the_fixture_opens() {
    let mut broker = Broker::at(BEGIN + HOUR);
    restore(&mut broker, "format-14.tar");
    let run = |line: &str| broker.json(&format!("{line} --json --user ann --password secret"));
    let user = &run("user ls")[0];
    assert!(user.to_string().contains("max-channels"), "{user}");
    assert!(user["tokens"].as_array().is_none_or(Vec::is_empty), "{user}");
    broker.done("declare queue q --max-attempts 3 --user ann --password secret");
    assert_eq!(run("ls queues")[0]["max_attempts"], 8);
    until("the schedule runs", || !run("ls messages queue:q").is_empty());
    let due = |it: &Value| it["timestamp"].to_string().trim_matches('"').parse().unwrap();
    assert_eq!(run("ls messages queue:q").iter().map(due).collect::<Vec<u64>>(), [BEGIN + HOUR]);
}
