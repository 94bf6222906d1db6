//! Importing users from a file, from `RabbitMQ` and from Mosquitto.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant_e2e::broker::site::PASSWORD;
use courant_e2e::random::soak_seed;
use courant_e2e::scenario::logins::ADDED_BYTES_MAX;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Login, ROOT, accounts, call, done, fails, hash_of, password_hash, site, write};

/// The user `ann` with [`PASSWORD`], in the format of `mosquitto_passwd` 2.0.
const MOSQUITTO_PASSWORDS: &str = "ann:$7$101$MDEyMzQ1Njc4OWFi$EO/lLlkeUgIiBaS8G8UK0ZMP1u508TA7\
                                   Tl+AdJ1cEsmlbGyEPAERErpfq84j1kepISs0UzmcdL4ucgZ2uodxfQ==\n";

/// Returns the lines of the users `d0`, `d1` and so on, whose tokens are `t0`, `t1` and so on.
pub(super) fn devices(count: usize) -> String {
    let line = |nth| {
        let hashes = [hash_of(&format!("t{nth}"))];
        json!({"name": format!("d{nth}"), "token_hashes": hashes, "roles": ["member"]}).to_string()
    };
    (0..count).map(line).collect::<Vec<_>>().join("\n")
}

/// Returns an export of `RabbitMQ` in which `ann` and `guest` have [`PASSWORD`].
pub(super) fn definitions(tags: &str) -> Value {
    let hash = BASE64.encode([&b"salt"[..], &Sha256::digest(format!("salt{PASSWORD}"))].concat());
    let user = |name| json!({"name": name, "password_hash": hash, "tags": tags});
    json!({
        "users": [user("ann"), user("guest")],
        "vhosts": [{"name": "/"}],
        "permissions": [
            {"user": "ann", "vhost": "/", "configure": "^ann\\..*", "write": ".*", "read": ".*"}
        ],
    })
}

#[test]
fn a_file_can_have_a_bom_crlf_and_empty_lines() {
    let site = site("");
    let at = site.addresses();
    let hash = password_hash(PASSWORD);
    let ann = json!({"name": "Änn", "password_hash": hash, "roles": ["member"]});
    write(&site, "users", &format!("\u{feff}{ann}\r\n\r\n  \r\n{}\r\n\r\n", devices(1)));
    assert!(done(&site, "courant user import users").contains("imported 2 users"));
    let imported = accounts(at);
    assert_eq!([Login::of("Änn"), Login::token("d0", "t0")].map(|it| it.outcome(at)), ["ok"; 2]);
    done(&site, "courant user import users; : >empty; courant user import empty");
    assert_eq!(accounts(at), imported);
}

#[test]
fn a_bad_line_is_named_and_changes_nothing() {
    let site = site("");
    let before = accounts(site.addresses());
    let taken = json!({"name": "x", "token_hashes": [hash_of("t0")]}).to_string();
    let bad_lines = [
        "{",
        "[1]",
        "{}",
        r#"{"name":"x","role":"member"}"#,
        r#"{"name":"x","roles":["none"]}"#,
        r#"{"name":"x","password":"plain"}"#,
        r#"{"name":"x","password_hash":"plain"}"#,
        r#"{"name":"x","token_hashes":["plain"]}"#,
        r#"{"name":"root"}"#,
        r#"{"name":"d1"}"#,
        &taken,
        &json!({"name": "x", "token_hashes": [hash_of("")]}).to_string(),
    ];
    // The last file takes several requests.
    for (count, bad) in bad_lines.map(|it| (2, it)).into_iter().chain([(4000, bad_lines[4])]) {
        write(&site, "users", &format!("{}\n\n{bad}\n", devices(count)));
        let error = fails(&site, ROOT, "courant user import users", &format!("line {}", count + 2));
        assert!(!error.contains("plain"), "{error}");
        assert_eq!(accounts(site.addresses()), before, "{bad}");
    }
}

#[test]
fn many_users_are_imported_listed_and_recovered() {
    let (mut site, count) = (site(""), if soak_seed().is_some() { 100_000 } else { 4000 });
    let start = |site: &mut courant_e2e::broker::site::Site| {
        let started = Instant::now();
        site.kill();
        (started.elapsed(), site.server().resident_bytes().unwrap())
    };
    let (empty_time, empty_bytes) = start(&mut site);
    write(&site, "users", &devices(count));
    // A command that takes more than 30 s fails.
    done(&site, "courant user import users");
    let (time, bytes) = start(&mut site);
    if soak_seed().is_some() {
        assert!(time < empty_time + Duration::from_secs(2), "the start took {time:?}");
        assert!(bytes < empty_bytes + ADDED_BYTES_MAX, "{bytes} bytes, {empty_bytes} if empty");
    }
    // The whole list is larger than the output that a test keeps.
    assert_eq!(done(&site, "courant user ls --json | grep -c stored").trim(), count.to_string());
    for nth in [0, count / 2, count - 1] {
        let login = Login::password(&format!("d{nth}"), &format!("t{nth}"));
        assert_eq!(login.outcome(site.addresses()), "ok");
    }
}

#[test]
fn rabbitmq_definitions_store_users_by_cli_and_by_api() {
    let document = definitions("monitoring");
    for is_cli in [true, false] {
        let site = site("");
        let at = site.addresses();
        write(&site, "definitions.json", &document.to_string());
        let before = accounts(at);
        done(&site, "courant import rabbitmq definitions.json --store --dry-run");
        assert_eq!(accounts(at), before);
        for _ in 0..2 {
            if is_cli {
                let said = done(&site, "courant import rabbitmq definitions.json --store 2>&1");
                assert!(said.contains("stored 1 user (") && said.contains(" and 1 role"), "{said}");
            } else {
                call(at, &format!("POST /api/definitions {document}")).is(204);
            }
        }
        let mut ann = site.text("ann");
        ann.line("DECLARE queue:ann.q").unwrap();
        assert_eq!(ann.refused("DECLARE queue:other").unwrap().name, "not-allowed");
        assert_eq!(call(at, "GET /api/permissions/%2F/ann").is(200), document["permissions"][0]);
        assert_eq!(call(at, "GET /api/users/ann").is(200)["tags"], json!(["monitoring"]));
        assert_eq!(Login::of("guest").outcome(at), "bad-credentials");
    }
}

#[test]
fn a_mosquitto_import_stores_users_and_prints_the_rest() {
    let site = site("");
    write(&site, "passwd", MOSQUITTO_PASSWORDS);
    write(&site, "acl", "user ann\ntopic write sensors/#\n");
    write(&site, "mosquitto.conf", "listener 1884\npassword_file passwd\nacl_file acl\n");
    let rest = done(&site, "courant import mosquitto mosquitto.conf --store");
    assert!(rest.contains("1884") && !rest.contains("ann"), "{rest}");
    let mut ann = site.mqtt("ann", "ann", 0);
    assert!(ann.publish_acked(("sensors/1", "x"), false, &[]).unwrap() < 0x80);
    assert_eq!(ann.publish_acked(("news", "x"), false, &[]).unwrap(), 0x87);
}

#[test]
fn an_import_keeps_an_administrator_and_reports_the_limits_of_an_export() {
    let site = site("");
    let ann = super::add_user(site.addresses(), "ann", ROOT);
    let mut document = definitions("");
    document["vhosts"][0]["metadata"] = json!({"limits": {"max-queues": 7}});
    write(&site, "definitions.json", &document.to_string());
    let ended = super::run(&site, "ann", "courant import rabbitmq definitions.json --store");
    assert!(ended.stderr.contains(r#""ann" is already an administrator"#), "{ended:?}");
    assert!(ended.stdout.contains("max-queues 7"), "{ended:?}");
    let roles = &call(site.addresses(), "GET /v1/users/ann").is(200)["roles"];
    assert_eq!(*roles, json!([ROOT]));
    document["users"] = json!([{"name": "ann", "password_hash": "", "tags": []}]);
    ann.call(site.addresses(), &format!("POST /api/definitions {document}")).is(204);
    assert_eq!(ann.outcome(site.addresses()), "ok");
}
