//! Setting up a broker: built-in roles, an administrator from the environment, `--listen`, the
//! banner, and the older names of options.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use courant_e2e::binary;
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::server::{Launch, READY_WITHIN, Server};
use rustix::process::Signal;
use serde_json::{Value, json};

const USER: &str = "COURANT_ADMIN_USER";
const PASSWORD: &str = "COURANT_ADMIN_PASSWORD";
const PASSWORD_FILE: &str = "COURANT_ADMIN_PASSWORD_FILE";
/// A password with the spaces and quotes that other variables lose.
const SECRET: &str = " \"s3cret\" ";

/// Starts `courant` with the words of `line` as its arguments.
fn start(line: &str, variables: &[(&str, &str)]) -> Running {
    let mut command = Command::new(binary::path().unwrap());
    command.args(line.split(' ')).envs(variables.iter().copied());
    cli::start_command(command).unwrap()
}

fn run(line: &str, variables: &[(&str, &str)]) -> Ended {
    start(line, variables).end().unwrap()
}

fn start_as(server: &Server, user: &str, line: &str) -> Running {
    let address = server.address().unwrap().to_string();
    start(line, &[("COURANT_ADDR", &address), ("COURANT_USER", user), ("COURANT_PASSWORD", SECRET)])
}

fn run_as(server: &Server, user: &str, line: &str) -> Ended {
    start_as(server, user, line).end().unwrap()
}

fn write(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn hash() -> String {
    courant::access::hash_password(SECRET).unwrap()
}

fn user(name: &str, role: &str) -> String {
    format!("[[users]]\nname = '{name}'\npassword_hash = '{}'\nroles = ['{role}']\n", hash())
}

/// Returns the first line of the log that contains `part`, and waits for it if necessary.
fn logged(server: &Server, part: &str) -> String {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let log = server.stderr();
        let mut lines = log.split_inclusive('\n');
        if let Some(line) = lines.find(|it| it.contains(part) && it.ends_with('\n')) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "{part:?} is not in the log:\n{log}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn shown(arguments: &str, variables: &[(&str, &str)]) -> Vec<Value> {
    let lines = run(format!("config show --json {arguments}").trim_end(), variables);
    lines.success().unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn row<'a>(rows: &'a [Value], key: &str) -> &'a Value {
    rows.iter().find(|row| row["key"] == key).unwrap()
}

#[track_caller]
fn assert_fails(ended: &Ended, part: &str) {
    assert!(!ended.status.success() && ended.stderr.contains(part), "{part}: {ended:?}");
    assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
}

#[test]
fn an_admin_can_do_everything_and_a_monitor_can_only_look() {
    let directory = tempfile::tempdir().unwrap();
    let file = write(directory.path(), "a.toml", &(user("ann", "admin") + &user("mo", "monitor")));
    let launch = Launch::new(&directory.path().join("data")).unwrap();
    let server = launch.arguments(&["--config", &file]).start().unwrap();
    for line in ["declare namespace b", "pub queue:q body --declare --namespace b"] {
        run_as(&server, "ann", line).success().unwrap();
    }
    for line in ["ls queues", "stats", "show queue:q", "explain queue:q"] {
        let output = run_as(&server, "mo", &format!("{line} --namespace b")).success().unwrap();
        assert!(!output.is_empty(), "{line}");
    }
    for line in ["pub queue:q x", "sub queue:q -n 1", "ls messages queue:q", "declare queue r"] {
        assert_fails(&run_as(&server, "mo", &format!("{line} --namespace b")), "300");
    }
    let received = run_as(&server, "ann", "sub queue:q -n 1 --namespace b").success().unwrap();
    assert_eq!(received, "body\n");
}

#[test]
fn a_configured_role_keeps_its_meaning() {
    let directory = tempfile::tempdir().unwrap();
    let own = "[[roles]]\nname = 'admin'\ninspect = ['#']\n";
    let file = write(directory.path(), "a.toml", &(user("ann", "admin") + own));
    let launch = Launch::new(&directory.path().join("data")).unwrap();
    let launch = launch.arguments(&["--config", &file]).with(USER, &"root").with(PASSWORD, &SECRET);
    let server = launch.start().unwrap();
    run_as(&server, "root", "declare queue q").success().unwrap();
    assert_fails(&run_as(&server, "ann", "declare queue r"), "300");

    write(directory.path(), "a.toml", &user("ann", "admin"));
    server.signal(Signal::HUP).unwrap();
    logged(&server, "the built-in one would apply");
    assert_fails(&run_as(&server, "ann", "declare queue r"), "300");
}

#[test]
fn an_import_assigns_no_built_in_role() {
    let directory = tempfile::tempdir().unwrap();
    let definitions = json!({
        "users": [{"name": "admin", "password": "x", "tags": ["administrator", "monitoring"]}],
        "permissions": [{"user": "admin", "vhost": "/", "configure": "", "write": "",
            "read": "^a$"}],
    });
    let definitions = write(directory.path(), "definitions.json", &definitions.to_string());
    let from_rabbitmq = directory.path().join("rabbitmq.toml").display().to_string();
    let server = Server::start(&directory.path().join("data")).unwrap();
    let address = server.address().unwrap();
    let line = format!("import rabbitmq {definitions} --users {from_rabbitmq} --addr {address}");
    run(&line, &[]).success().unwrap();
    write(directory.path(), "passwd", &format!("admin:{0}\nmonitor:{0}\n", hash()));
    let conf = write(directory.path(), "mosquitto.conf", "password_file passwd\n");
    let converted = run(&format!("import mosquitto {conf}"), &[]).success().unwrap();
    for file in [from_rabbitmq, write(directory.path(), "mosquitto.toml", &converted)] {
        let rows = shown(&format!("--config {file}"), &[]);
        let roles: Vec<_> = rows.iter().filter(|row| row["role"].is_string()).collect();
        assert!(matches!(roles[..], [role] if role["built_in"] == false), "{roles:?}");
    }
}

#[test]
fn the_administrator_from_the_environment_survives_a_reload() {
    let directory = tempfile::tempdir().unwrap();
    let file = write(directory.path(), "password", &format!("{SECRET}\r\n"));
    let launch = Launch::new(&directory.path().join("data")).unwrap();
    let server = launch.with(USER, &"root").with(PASSWORD_FILE, &file).start().unwrap();
    run_as(&server, "root", "pub queue:q first --declare").success().unwrap();
    let consumer = start_as(&server, "root", "sub queue:q -n 2");
    assert_eq!(consumer.line().unwrap().as_deref(), Some("first"));
    server.signal(Signal::HUP).unwrap();
    logged(&server, "configuration: reloaded");
    assert!(!server.stderr().contains("users and roles"), "{}", server.stderr());
    run_as(&server, "root", "pub queue:q second").success().unwrap();
    assert_eq!(consumer.end().unwrap().success().unwrap(), "first\nsecond\n");

    write(directory.path(), "password", "rotated");
    server.signal(Signal::HUP).unwrap();
    logged(&server, "users and roles updated");
    assert_fails(&run_as(&server, "root", "ls queues"), "301");
    assert!(!server.stop().unwrap().stderr.contains("s3cret"));
}

#[test]
fn an_incomplete_or_conflicting_administrator_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let config = write(directory.path(), "a.toml", &user("root", "monitor"));
    let empty = write(directory.path(), "empty", "\n");
    let missing = format!("{empty}-missing");
    let (name, password) = ((USER, "root"), (PASSWORD, SECRET));
    for (variables, part) in [
        (&[name][..], "has no password"),
        (&[name, (PASSWORD, "")], "has no password"),
        (&[password], "has no name"),
        (&[name, password, (PASSWORD_FILE, &empty)], "only one of the two"),
        (&[name, (PASSWORD_FILE, &empty)], "is empty"),
        (&[name, (PASSWORD_FILE, &missing)], "cannot read"),
        (&[name, password, ("COURANT_CONFIG", &config)], "is also defined"),
    ] {
        assert_fails(&run("config show", variables), part);
    }
    let table = run("config show", &[name, password]).success().unwrap();
    assert!(table.contains("user root: roles admin") && !table.contains("s3cret"), "{table}");
}

#[test]
fn the_container_needs_the_variables_or_the_hash_file() {
    let directory = tempfile::tempdir().unwrap();
    let config = binary::workspace().join("packaging/container/courant.toml");
    let config = ("COURANT_CONFIG", config.to_str().unwrap());
    let file = directory.path().join("hash").display().to_string();
    let file = ("COURANT_ADMIN_HASH_FILE", file.as_str());
    let users = |variables: &[(&str, &str)]| {
        let rows = shown("", variables);
        assert_eq!(row(&rows, "http.address")["value"], "0.0.0.0:7531");
        rows.iter().filter_map(|row| Some(row["user"].as_str()?.to_owned())).collect::<Vec<_>>()
    };
    assert_fails(&run("config show", &[config, file]), "Set COURANT_ADMIN_USER");
    assert_eq!(users(&[config, file, (USER, "root"), (PASSWORD, SECRET)]), ["root"]);
    write(directory.path(), "hash", &format!("{}\n", hash()));
    assert_eq!(users(&[config, file]), ["admin"]);
}

#[test]
fn listen_sets_the_host_of_listeners_without_an_address() {
    for (host, expected) in [("127.0.0.2", "127.0.0.2"), ("::", "[::]"), ("[::1]", "[::1]")] {
        let own = [("COURANT_HTTP_ADDRESS", "127.0.0.1:80"), ("COURANT_MQTT_ADDRESS", "off")];
        let rows = shown(&format!("--listen {host}"), &own);
        let value = |key| row(&rows, key)["value"].as_str().unwrap();
        assert_eq!(value("native.address"), format!("{expected}:7530"));
        assert_eq!(value("amqp.address"), format!("{expected}:5672"));
        assert_eq!((value("http.address"), value("mqtt.address")), ("127.0.0.1:80", "off"));
    }
    for host in ["0.0.0.0:7530", "[::]:7530", "7530"] {
        assert_fails(&run("config show", &[("COURANT_LISTEN", host)]), "without a port");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = write(directory.path(), "a.toml", "listen = '0.0.0.0'");
    let ended = run(&format!("config check {file}"), &[]);
    assert_fails(&ended, "listen: cannot listen on 0.0.0.0: a broker without users");
}

#[test]
fn the_banner_follows_the_ready_lines_and_json_logs_get_an_event() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::new(directory.path()).unwrap().http();
    let server = launch.start().unwrap();
    let url = format!("http://{}/", server.http_address().unwrap());
    let mut banner = String::new();
    while !banner.contains("Dashboard") {
        banner += &server.stdout_line(Duration::from_secs(30)).unwrap().unwrap();
    }
    let (data, native) = (directory.path().display().to_string(), server.address().unwrap());
    for part in [env!("CARGO_PKG_VERSION"), &data, &native.to_string(), &url] {
        assert!(banner.contains(part), "{part}: {banner}");
    }
    server.stop().unwrap();

    let server = launch.arguments(&["--log-format", "json"]).start().unwrap();
    let event: Value = serde_json::from_str(&logged(&server, "dashboard")).unwrap();
    assert_eq!(event["dashboard"], format!("http://{}/", server.http_address().unwrap()));
    for line in server.stop().unwrap().stderr.lines() {
        serde_json::from_str::<Value>(line).unwrap();
    }
}

#[test]
fn an_option_has_two_names_but_a_source_may_use_only_one() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["timeout", "within"] {
        let file = write(directory.path(), "a.toml", &format!("native.handshake_{name} = '3s'"));
        let variable = format!("COURANT_NATIVE_HANDSHAKE_{}", name.to_uppercase());
        let overridden = [("COURANT_NATIVE_HANDSHAKE_WITHIN", "9s")];
        for rows in [
            shown(&format!("--config {file}"), &[]),
            shown("", &[(&variable, "3s")]),
            shown(&format!("--native-handshake-{name} 3s"), &overridden),
        ] {
            let row = row(&rows, "native.handshake_within");
            assert_eq!(row["name"], "native.handshake_timeout");
            assert_eq!(row["value"], "3s");
        }
    }
    let both = "[native]\nping_every = '1s'\nping_interval = '1s'";
    let file = write(directory.path(), "a.toml", both);
    assert_fails(&run(&format!("config show --config {file}"), &[]), "Remove native.ping_every");
    let both = [("COURANT_NATIVE_PING_EVERY", "1s"), ("COURANT_NATIVE_PING_INTERVAL", "1s")];
    assert_fails(&run("config show", &both), "Remove COURANT_NATIVE_PING_EVERY");
    let both = "config show --native-ping-every 1s --native-ping-interval 1s";
    assert_fails(&run(both, &[]), "cannot be used with");
}

#[test]
fn a_setting_that_cannot_have_its_effect_causes_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let text = "[native]\nanonymous_user = 'a'\nanonymous_networks = '10.0.0.0/8'\n\
        [[users]]\nname = 'a'\nroles = ['admin']\n\
        [[outboxes]]\nname = 'a'\nuser = 'a'\nurl = 'sqlite:///courant-test.db'\n\
        [[outboxes]]\nname = 'b'\nuser = 'a'\nurl = 'postgres:///a?host=/nonexistent'\n";
    let launch = Launch::new(&directory.path().join("data")).unwrap();
    let launch = launch.arguments(&["--config", &write(directory.path(), "c.toml", text)]);
    let server = launch.with("PGSSLMODE", &"require").with("PGSSLROOTCERT", &"a").start().unwrap();
    for part in
        ["change native.address", "write sqlite:courant-test.db", "PGSSLMODE", "PGSSLROOTCERT"]
    {
        courant_e2e::broker::until(part, || server.stderr().contains(part));
    }
}

#[test]
fn the_banner_shows_the_anonymous_user_of_an_import() {
    for (format, name, content) in [
        ("polestar", "hub.json", r#"{"ip": "127.0.0.1", "port": 1}"#),
        ("pub-sub", ".env", "HTTP_PORT=1"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let file = write(directory.path(), name, content);
        let imported = run(&format!("config import {format} {file} --anonymous 127.0.0.0/8"), &[]);
        let file = write(directory.path(), "c.toml", &imported.success().unwrap());
        let store = format!("sqlite:{}/store.db", directory.path().display());
        let launch = Launch::new(&directory.path().join("data")).unwrap().http();
        let launch = launch.arguments(&["--config", &file]).with("COURANT_STORAGE_URL", &store);
        let server = launch.start().unwrap();
        let mut lines = std::iter::from_fn(|| server.stdout_line(READY_WITHIN).unwrap());
        let row = lines.find(|line| line.contains("Anonymous")).unwrap();
        assert!(row.contains("127.0.0.0/8"), "{format}: {row}");
    }
}
