//! A new user's first commands: `courant demo`, the help, and the tips for common mistakes.

use std::path::Path;
use std::process::Command;

use courant_e2e::binary;
use courant_e2e::broker::until;
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::server::Server;
use rustix::process::Signal;
use serde_json::Value;

/// Returns a command whose working directory and temporary directory are `directory`.
fn courant(directory: &Path, words: &str) -> Command {
    let mut command = Command::new(binary::path().unwrap());
    command.args(words.split(' ')).current_dir(directory).env("TMPDIR", directory);
    command
}

fn run(command: Command) -> Ended {
    cli::start_command(command).unwrap().end().unwrap()
}

fn shell(line: &Value) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", line.as_str().unwrap()]);
    run(command).success().unwrap()
}

/// Reads the demo's output up to the next event of this type.
fn event(demo: &Running, name: &str) -> Value {
    let next = || serde_json::from_str::<Value>(&demo.line().unwrap().expect(name)).unwrap();
    std::iter::repeat_with(next).find(|it| it["event"] == name).unwrap()
}

fn is_empty(directory: &Path) -> bool {
    std::fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn the_printed_commands_find_and_retry_the_failed_order() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = courant(directory.path(), "demo --free-ports --json");
    command.env("COURANT_CONFIG", "missing.toml").env("COURANT_URL", "not a URL");
    let demo = cli::start_command(command).unwrap();
    let commands = &event(&demo, "ready")["commands"];
    let letters = shell(&commands[0]);
    assert!(letters.contains("the bank declined the payment"), "{letters}");
    shell(&commands[1]);
    assert_eq!(event(&demo, "shipped")["order"], 1003);
    demo.signal(Signal::INT).unwrap();
    assert!(event(&demo, "ended")["shipped"].as_u64() >= Some(3));
    demo.end().unwrap().success().unwrap();
    assert!(is_empty(directory.path()));
}

#[test]
fn a_demo_with_a_duration_exits_and_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let output = run(courant(directory.path(), "demo --free-ports --duration 1s"));
    let output = output.success().unwrap();
    for text in ["order 1002 failed attempt 1", "order 1002 shipped", "1003 was dead-lettered"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert!(output.contains("Dashboard  http://127.0.0.1:"), "{output}");
    assert!(is_empty(directory.path()));
}

#[test]
fn a_demo_ends_with_its_reader() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#""$0" demo --free-ports | head -1"#]).arg(binary::path().unwrap());
    command.env("TMPDIR", directory.path());
    run(command).success().unwrap();
    assert!(is_empty(directory.path()));
}

#[test]
fn the_demo_continues_after_its_queue_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let demo = cli::start_command(courant(directory.path(), "demo --free-ports --json")).unwrap();
    let address = event(&demo, "ready")["native"].as_str().unwrap().parse().unwrap();
    cli::run(address, &["delete", "orders"]).unwrap().success().unwrap();
    let publish = || cli::run(address, &["pub", "orders", "mine"]).unwrap().status.success();
    until("the queue exists again", publish);
    assert_eq!(event(&demo, "received")["body"], "mine");
    demo.signal(Signal::TERM).unwrap();
    demo.end().unwrap().success().unwrap();
}

#[test]
fn a_killed_demo_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let demo = cli::start_command(courant(directory.path(), "demo --free-ports --json")).unwrap();
    event(&demo, "ready");
    assert!(!is_empty(directory.path()));
    demo.signal(Signal::KILL).unwrap();
    until("the broker has stopped and deleted its directory", || is_empty(directory.path()));
}

#[test]
fn a_temporary_broker_deletes_no_other_directory() {
    let directory = tempfile::tempdir().unwrap();
    let serve = "serve --until-stdin-ends --temporary --native 127.0.0.1:0 --http off --amqp off \
                 --mqtt off";
    run(courant(directory.path(), serve)).success().unwrap();
    assert!(directory.path().join("courant-data").is_dir());
}

#[test]
fn a_demo_under_nohup_survives_a_hangup() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("nohup");
    command.arg(binary::path().unwrap()).args(["demo", "--free-ports", "--json"]);
    command.env("TMPDIR", directory.path());
    let demo = cli::start_command(command).unwrap();
    let redrive = &event(&demo, "ready")["commands"][1];
    demo.signal(Signal::HUP).unwrap();
    shell(redrive);
    assert_eq!(event(&demo, "shipped")["order"], 1003);
    demo.signal(Signal::TERM).unwrap();
    demo.end().unwrap().success().unwrap();
}

#[test]
fn the_demo_reports_that_its_orders_are_blocked() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" demo --free-ports --json 2>&1"#]).arg(binary::path().unwrap());
    command.env("TMPDIR", directory.path());
    let demo = cli::start_command(command).unwrap();
    let address = event(&demo, "ready")["native"].as_str().unwrap().parse().unwrap();
    let block = ["set", "orders", "--paused", "--max-length", "1", "--overflow", "block"];
    cli::run(address, &block).unwrap().success().unwrap();
    let warning = demo.line().unwrap().unwrap();
    assert!(warning.contains("has blocked the orders"), "{warning}");
    demo.signal(Signal::TERM).unwrap();
    demo.end().unwrap().success().unwrap();
}

#[test]
fn the_short_help_of_serve_fits_a_screen_and_the_long_one_has_everything() {
    let help = |words| {
        let mut command = courant(Path::new("/"), words);
        command.env("COLUMNS", "80");
        run(command).success().unwrap()
    };
    let short = help("serve -h");
    assert!(short.lines().count() <= 60 && short.contains("--listen"), "{short}");
    assert!(help("serve --help").contains("COURANT_OTEL_ENDPOINT"));
    assert!(help("--help").contains("\nManage access:\n  user "));
}

#[test]
fn words_from_other_programs_get_a_tip() {
    for (words, tip) in [
        ("start", "'courant serve'"),
        ("--port 5672", "'courant serve -h'"),
        ("--json user ls", "options follow the command"),
        ("--addr host declare queue q", "options follow the command"),
        ("--verison", "'--version'"),
        ("-v", "'courant --version'"),
        ("serve /etc/broker.toml", "'--config FILE'"),
        ("set q --transient", "durability cannot change"),
        ("policy set p q --max-length 5", "'max-length=1000'"),
        ("serve --port 5672", "'--native 127.0.0.1:PORT'"),
        ("serve --host=0.0.0.0", "'--listen HOST'"),
        ("ls queues --port 5672", "'--addr HOST:PORT'"),
    ] {
        let ended = run(courant(Path::new("/"), words));
        assert_eq!((ended.code(), ended.stderr.matches("tip:").count()), (Some(2), 1), "{ended:?}");
        assert!(ended.stderr.contains(tip), "{ended:?}");
    }
}

#[test]
fn an_unused_configuration_file_gets_a_hint() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("courant.toml"), "drain = \"1s\"\n").unwrap();
    let serve = "serve --until-stdin-ends --native 127.0.0.1:0 --http off --amqp off --mqtt off";
    for words in [serve, "config show"] {
        let has_hint = |flags| {
            let ended = run(courant(directory.path(), &format!("{words}{flags}")));
            assert!(ended.status.success(), "{ended:?}");
            ended.stderr.contains("add --config courant.toml")
        };
        assert!(has_hint("") && !has_hint(" --config courant.toml"), "{words}");
    }
}

#[test]
fn set_accepts_the_flags_of_declare() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("data")).unwrap();
    let done = |words: &str| {
        let words: Vec<_> = words.split(' ').collect();
        cli::run(server.address().unwrap(), &words).unwrap().success().unwrap()
    };
    let settings = || {
        let export = done("export");
        ["max_length = 7", "retry_delay", "single_active = true"].map(|it| export.contains(it))
    };
    done("declare orders");
    done("set orders --max-length 7 --single-active retry-delay=10s");
    assert_eq!(settings(), [true; 3]);
    done("set orders --max-length default --single-active=no");
    assert_eq!(settings(), [false, true, false]);
    server.stop().unwrap();
}
