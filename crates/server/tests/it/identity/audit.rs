//! The audit log.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use courant_e2e::broker::grpc::{Grpc, pb};
use courant_e2e::broker::site::{ADMIN, Addresses, PASSWORD, Site};
use courant_e2e::broker::until;
use courant_e2e::cli;
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::provider::Provider;
use super::{Login, ROOT, add_token, add_user, call, configuration, done};

/// The protocol in the audit log, and a function that deletes a queue as [`ADMIN`].
type Deletion = (&'static str, fn(Addresses, &str));

const DELETIONS: [Deletion; 6] = [
    ("text", |at, queue| at.text(ADMIN).unwrap().lines(&format!("DELETE queue:{queue}")).unwrap()),
    ("binary", |at, queue| {
        let arguments = ["delete", queue, "--user", ADMIN, "--password", PASSWORD];
        cli::run(at.native, &arguments).unwrap().success().unwrap();
    }),
    ("amqp", |at, queue| {
        let mut client = at.amqp(ADMIN).unwrap();
        client.say(1, MethodId(50, 40), |it| it.u16(0).short(queue.as_bytes()).u8(0)).unwrap();
        client.expect(id::QUEUE_DELETE_OK).unwrap();
    }),
    ("http", |at, queue| delete(at, &format!("/v1/queues/{queue}"))),
    ("http", |at, queue| delete(at, &format!("/api/queues/%2F/{queue}"))),
    ("grpc", |at, queue| {
        let request = pb::DeleteRequest { target: format!("queue:{queue}"), ..Default::default() };
        Grpc::connect(at.http).login(ADMIN).call::<pb::DeleteResponse>("Delete", &request).unwrap();
    }),
];

fn delete(at: Addresses, path: &str) {
    let response = Login::of(ADMIN).call(at, &format!("DELETE {path}"));
    assert!(response.status < 300, "{response:?}");
}

/// Removes the entries from audit files, and returns them without their times.
pub(super) fn take(files: &[PathBuf]) -> Vec<Value> {
    let mut entries = Vec::new();
    for file in files {
        for line in fs::read_to_string(file).unwrap().lines() {
            let mut entry: Value = line.parse().unwrap();
            let time = entry.as_object_mut().unwrap().remove("time").unwrap();
            time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
            entries.push(entry);
        }
        File::create(file).unwrap();
    }
    entries
}

/// Like [`take`], but returns only the action and the object of each entry.
pub(super) fn take_actions(files: &[PathBuf]) -> Vec<String> {
    let action = |it: &Value| ["action", "object"].map(|key| it[key].as_str().unwrap()).join(" ");
    take(files).iter().map(action).collect()
}

/// Requires that deleting a queue over each protocol writes one entry before the response.
pub(super) fn check_deletions(at: Addresses, queue: &str, files: &[PathBuf]) {
    for (protocol, delete) in DELETIONS {
        at.text(ADMIN).unwrap().line(&format!("DECLARE queue:{queue}")).unwrap();
        assert_eq!(take_actions(files), [format!("declare queue:{queue}")]);
        delete(at, queue);
        let expected = json!({"user": ADMIN, "credential": "password", "source": "127.0.0.1",
            "protocol": protocol, "namespace": "/", "action": "delete",
            "object": format!("queue:{queue}"), "outcome": "ok"});
        assert_eq!(take(files), [expected]);
    }
}

fn with_file(path: &Path, more: &str) -> String {
    configuration(&format!("[audit]\nfile = '{}'\n{more}", path.display()))
}

/// Starts a broker that has an audit file.
fn start(more: &str) -> (Site, [PathBuf; 1], TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("audit.jsonl");
    (Site::start(&with_file(&file, more)), [file], directory)
}

#[test]
fn deleting_a_queue_over_each_protocol_writes_one_entry() {
    let (site, files, _directory) = start("");
    check_deletions(site.addresses(), "q", &files);
    assert!(!site.server().stderr().contains("audit:"));
}

#[test]
fn each_change_of_a_user_has_an_entry_of_its_own() {
    let (site, files, _directory) = start("");
    let tokens = |token| json!({"token_hashes": [super::hash_of(token)]});
    for (change, entries) in [
        (json!({"password": "pw"}), &["set password:u"][..]),
        (json!({"disabled": true}), &["disable user:u"]),
        (json!({"disabled": false, "password": ""}), &["enable user:u", "delete password:u"]),
        (json!({"roles": ["member"]}), &["grant role:member -> user:u"]),
        (json!({"roles": []}), &["revoke role:member -> user:u"]),
        (tokens("first"), &["create token:u/1"]),
        (tokens("second"), &["delete token:u/1", "create token:u/1"]),
    ] {
        let request = format!("PUT /v1/users/u {change}");
        call(site.addresses(), &request).is(204);
        assert_eq!(take_actions(&files), [&["set user:u"], entries].concat());
        call(site.addresses(), &request).is(204);
        assert_eq!(take_actions(&files), [""; 0], "{request} again");
    }
}

#[test]
fn each_change_has_an_entry_and_an_unchanged_redeclaration_has_none() {
    let (site, files, _directory) = start("");
    let at = site.addresses();
    let send = |request| {
        let response = call(at, request);
        assert!(response.status < 300, "{request}: {response:?}");
        take_actions(&files)
    };
    for (request, entry) in [
        ("PUT /v1/namespaces/n", "declare namespace:n"),
        ("PUT /v1/queues/q {}", "declare queue:q"),
        ("PUT /v1/exchanges/x {}", "declare exchange:x"),
        (r#"POST /v1/bind {"from":"exchange:x","to":"queue:q"}"#, "bind exchange:x -> queue:q []"),
        (r#"PUT /v1/policies/p {"pattern":"^none"}"#, "set policy:p"),
        ("PUT /v1/roles/r {}", "set role:r"),
        ("PUT /v1/users/u {}", "set user:u"),
        (r#"PATCH /v1/queues/q {"max_length":9}"#, "change queue:q"),
        (r#"PUT /v1/schedules/s {"cron":"@yearly","to":"queue:q"}"#, "set schedule:s"),
    ] {
        assert_eq!(send(request), [entry]);
        assert_eq!(send(request), [""; 0], "{request} again");
    }
    for (request, entry) in [
        (r#"POST /v1/users/u/tokens {"name":"t"}"#, "create token:u/t"),
        ("DELETE /v1/users/u/tokens/t", "delete token:u/t"),
        ("DELETE /v1/users/u", "delete user:u"),
        ("DELETE /v1/roles/r", "delete role:r"),
        ("DELETE /v1/schedules/s", "delete schedule:s"),
        ("DELETE /v1/policies/p", "delete policy:p"),
        ("DELETE /v1/queues/q/messages", "purge queue:q"),
        ("DELETE /v1/exchanges/x", "delete exchange:x"),
    ] {
        assert_eq!(send(request), [entry]);
    }
}

#[test]
fn an_entry_names_the_credential_and_a_denial() {
    let provider = Provider::start();
    let (site, files, _directory) = start(&provider.entry(""));
    let at = site.addresses();
    let (ann, token) = (add_user(at, "ann", "member"), add_token(at, "ann", "main"));
    take(&files);
    for (login, user, credential) in
        [(token.as_password(), "ann", "token:main"), (provider.token(&json!({})), "joe", "jwt")]
    {
        login.call(at, &format!("PUT /v1/queues/{user} {{}}")).is(204);
        let entry = take(&files).pop().unwrap();
        assert_eq!([&entry["user"], &entry["credential"]], [user, credential]);
    }
    ann.call(at, "DELETE /v1/users/ann").is(403);
    until("the denial is logged", || fs::read_to_string(&files[0]).unwrap().contains("denied"));
    let entry = take(&files).pop().unwrap();
    assert_eq!([&entry["user"], &entry["outcome"]], ["ann", "denied"]);
}

#[test]
fn the_normal_log_has_one_line_per_entry_at_any_level() {
    for (level, format) in [("error", "human"), ("off", "human"), ("error", "json")] {
        let mut site = Site::launched(&configuration(""), |launch| {
            launch.with("COURANT_LOG_LEVEL", &level).with("COURANT_LOG_FORMAT", &format)
        });
        let at = site.addresses();
        call(at, "PUT /v1/exchanges/x {}").is(204);
        let name = "<b>x\" outcome=\"denied\u{2028}";
        let declare = json!({"op": "declare_queue", "name": name});
        let bind = json!({"op": "bind", "from": "exchange:x", "to": format!("queue:{name}"),
            "rule": {"key": "a\r\nforged\u{1b}[0m"}});
        for request in [declare, bind] {
            call(at, &format!("POST /v1/admin {request}")).is(200);
        }
        let log = site.terminate(courant_e2e::cluster::WITHIN).stderr;
        let lines: Vec<_> = log.lines().collect();
        assert!(lines.len() == 3 && lines.iter().all(|it| it.contains("audit")), "{log}");
        assert!(!log.contains(['\r', '\u{1b}']) && lines[2].contains("forged"), "{log}");
        if format == "json" {
            let entry = lines[1].parse::<Value>().unwrap().to_string();
            assert!(entry.contains(&json!(format!("queue:{name}")).to_string()), "{entry}");
        } else {
            assert!(!log.contains(r#"outcome="denied"#) && !log.contains('\u{2028}'), "{log}");
        }
    }
}

#[test]
fn a_name_with_a_line_break_stays_in_one_line_of_the_file() {
    let (site, files, _directory) = start("");
    site.declare("DECLARE exchange:x\nDECLARE queue:<b>\"}");
    site.declare("BIND exchange:x queue:<b>\"} key:a%0Ab");
    let expected = [r#"declare queue:<b>"}"#, r#"bind exchange:x -> queue:<b>"} [a\nb]"#];
    assert_eq!(take_actions(&files)[1..], expected);
}

#[test]
fn sighup_reopens_the_file() {
    let (site, files, directory) = start("");
    let rotated = [directory.path().join("audit.1")];
    fs::rename(&files[0], &rotated[0]).unwrap();
    site.declare("DECLARE queue:before");
    site.reload(&with_file(&files[0], ""));
    until("the reload is logged", || fs::metadata(&files[0]).is_ok_and(|it| it.len() > 0));
    site.declare("DECLARE queue:after");
    assert_eq!(take_actions(&rotated), ["declare queue:before"]);
    assert_eq!(take_actions(&files), ["reload configuration", "declare queue:after"]);

    site.reload(&configuration(""));
    site.await_log(&["audit", "reload"]);
    done(&site, "courant user set ann");
    site.await_log(&["audit", ROOT, "user:ann"]);
    assert!(take(&files).is_empty());
}

#[test]
fn a_failed_write_is_counted_and_blocks_nothing() {
    const FAILURES: &str = "courant_audit_failures_total";
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = File::options().read(true).write(true).open(&pipe).unwrap();
    let site = Site::start(&with_file(&pipe, ""));
    site.declare("DECLARE queue:written");
    assert_eq!(site.count(FAILURES), 0);
    // Writing to a pipe without a reader fails.
    drop(reader);
    // A process that another test has just forked can still have the reader.
    let mut names = 0..;
    until("a write fails", || {
        site.declare(&format!("DECLARE queue:lost-{}", names.next().unwrap()));
        site.count(FAILURES) == 1
    });
    site.await_log(&["audit", "queue:lost"]);
}
