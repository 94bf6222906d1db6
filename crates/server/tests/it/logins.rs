//! Who is let in by the real binary, what its log says of that, and what keeps it from starting.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use courant_e2e::binary;
use courant_e2e::cli;
use courant_e2e::client::Client;
use courant_e2e::random::soak_seed;
use courant_e2e::server::{Launch, Server};
use rustix::process::Signal;

/// How long anything may take, on a loaded machine.
const PATIENCE: Duration = Duration::from_mins(1);

/// Starts a broker that knows Ann and Bob, whose password is `secret`.
fn start(folder: &Path, arguments: &[&str]) -> Server {
    let mut command = Command::new(binary::path().unwrap());
    command.args(["user", "hash"]);
    let mut running = cli::start_command(command).unwrap();
    running.feed(b"secret\n").unwrap();
    let hash = running.end().unwrap().success().unwrap();
    let user = |name| {
        let hash = hash.trim();
        format!("[[users]]\nname = \"{name}\"\npassword_hash = '{hash}'\nroles = [\"shop\"]\n")
    };
    let role = "[[roles]]\nname = \"shop\"\npublish = [\"#\"]\n";
    let file = folder.join("courant.toml");
    std::fs::write(&file, user("ann") + &user("bob") + role).unwrap();
    let launch = Launch::new(&folder.join("data")).unwrap();
    let launch = launch.arguments(&["--config", file.to_str().unwrap()]).arguments(arguments);
    launch.start().unwrap()
}

/// What a client is told that says who it is.
fn log_in(address: SocketAddr, user: &str, password: &str) -> String {
    let mut client = Client::raw(address).unwrap();
    let login = format!(
        "CONNECT {{\"user\":\"{user}\",\"password\":\"{password}\",\"client_id\":\"job\"}}\nQUIT\n"
    );
    client.send(login.as_bytes()).unwrap();
    String::from_utf8(client.raw_line().unwrap()).unwrap().trim_end().to_owned()
}

/// Waits until the log has a line with all of these.
fn logged(server: &Server, words: &[&str]) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let log = server.stderr();
        let is_it = |line: &&str| words.iter().all(|word| line.contains(word));
        if let Some(line) = log.lines().find(is_it) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "no line with {words:?} in:\n{log}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_job_with_an_old_password_keeps_nobody_out() {
    let folder = tempfile::tempdir().unwrap();
    let server = start(folder.path(), &[]);
    let address = server.address().unwrap();
    for _ in 0..50 {
        let told = log_in(address, "ann", "old secret");
        assert!(told.starts_with("ERR 301 bad-credentials "), "{told}");
    }
    assert_eq!(log_in(address, "bob", "secret"), "OK");
    assert_eq!(log_in(address, "ann", "secret"), "OK");
    // Whoever guesses has to wait, and nobody else.
    for nth in 0..10 {
        log_in(address, "ann", &format!("guess {nth}"));
    }
    let told = log_in(address, "ann", "another guess");
    assert!(told.starts_with("ERR 302 locked-out "), "{told}");
    assert_eq!(log_in(address, "bob", "secret"), "OK");
}

#[test]
fn the_log_says_who_came_and_who_was_refused() {
    let folder = tempfile::tempdir().unwrap();
    let server = start(folder.path(), &[]);
    let address = server.address().unwrap();
    assert_eq!(log_in(address, "ann", "secret"), "OK");
    let who = ["user=\"ann\"", "source=127.0.0.1", "door=\"text\"", "client_id=\"job\""];
    logged(&server, &[&["logged in"], &who[..]].concat());
    let end = ["connection ended", "reason=\"quit\"", "seconds="];
    logged(&server, &[&end, &who[..]].concat());
    for _ in 0..300 {
        log_in(address, "eve", "hunter2");
    }
    let reason = "reason=\"301 bad-credentials\"";
    logged(&server, &["login refused", "user=\"eve\"", "source=127.0.0.1", reason]);
    // The broker logs the summary every 10 s. Only a soak run waits for it.
    if soak_seed().is_some() {
        logged(&server, &["suppressed log lines", "refused="]);
    }
    let log = server.stderr();
    assert!(log.matches("login refused").count() < 300, "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn the_log_has_the_same_fields_in_json() {
    let folder = tempfile::tempdir().unwrap();
    let server = start(folder.path(), &["--log-format", "json"]);
    let address = server.address().unwrap();
    log_in(address, "ann", "old secret");
    log_in(address, "ann", "secret");
    let lines: [(&str, &[&str]); 3] = [
        ("login refused", &["user", "source", "client_id", "reason"]),
        ("logged in", &["user", "source", "door", "client_id"]),
        ("connection ended", &["user", "source", "door", "client_id", "reason", "seconds"]),
    ];
    for (words, names) in lines {
        let line = logged(&server, &[words]);
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        for name in names {
            assert!(line.get(name).is_some(), "no {name} in {line}");
        }
        assert_eq!(line["user"], "ann");
    }
}

#[test]
fn a_damaged_certificate_is_refused_at_the_start_and_by_a_reload() {
    let folder = tempfile::tempdir().unwrap();
    let (chain, key) = (folder.path().join("chain.pem"), folder.path().join("key.pem"));
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let pem = made.cert.pem();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let mut damaged: Vec<_> = pem.lines().collect();
    damaged.remove(3);
    let damaged = damaged.join("\n") + "\n";
    let launch = Launch::new(&folder.path().join("data")).unwrap();
    let launch = launch.with("COURANT_TLS_CERTIFICATE", &chain.display());
    let launch = launch.with("COURANT_TLS_KEY", &key.display());
    let said = format!("certificate 2 in {} is corrupt", chain.display());

    std::fs::write(&chain, format!("{pem}{damaged}{pem}")).unwrap();
    let refused = launch.start().unwrap_err();
    assert!(format!("{refused:#}").contains(&said), "{refused:#}");

    std::fs::write(&chain, &pem).unwrap();
    let server = launch.start().unwrap();
    std::fs::write(&chain, format!("{pem}{damaged}{pem}")).unwrap();
    server.signal(Signal::HUP).unwrap();
    logged(&server, &[&said]);
    logged(&server, &["nothing was changed"]);

    // One that is too old is shown all the same: some clients do not look.
    let mut old = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    std::fs::write(&chain, old.self_signed(&made.signing_key).unwrap().pem()).unwrap();
    server.signal(Signal::HUP).unwrap();
    logged(&server, &["WARN", "expired", chain.to_str().unwrap()]);
}
