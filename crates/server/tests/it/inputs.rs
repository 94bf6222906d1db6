//! Commands accept ordinary files and values, name the cause if they cannot, and escape what they
//! print.

use courant_e2e::broker::Broker;
use courant_e2e::cli::Ended;
use serde_json::json;

/// Runs `courant COMMAND FILE` on a file with this name and content.
fn with_file(broker: &Broker, command: &str, name: &str, content: impl AsRef<[u8]>) -> Ended {
    std::fs::write(broker.folder().join(name), content).unwrap();
    broker.shell(&format!("courant {command} {name}"))
}

fn import(format: &str, name: &str, content: impl AsRef<[u8]>) -> Ended {
    with_file(&Broker::start(), &format!("config import {format}"), name, content)
}

fn assert_fails(ended: &Ended, cause: &str) {
    assert!(ended.code() == Some(1) && ended.stderr.contains(cause), "{cause}: {ended:?}");
}

fn assert_escaped(output: &str, escape: &str) {
    let is_raw = output.contains(['\u{1b}', '\u{9b}', '\u{202e}']);
    assert!(!is_raw && output.contains(escape), "{escape}: {output:?}");
}

#[test]
fn blockqueue_secrets_are_not_copied() {
    let yaml = "http:\n  port: 8080\nturso:\n  url: x?authToken=s3cret\npgsql:\n  password: s3cret";
    let text = import("blockqueue", "c.yaml", yaml).success().unwrap();
    assert!(text.contains("pgsql.password") && !text.contains("s3cret"), "{text}");
}

#[test]
fn pub_sub_lines_can_end_in_carriage_returns() {
    let text = import("pub-sub", ".env", "HTTP_PORT=8060\rALLOWED_HOSTS=a\r").success().unwrap();
    assert!(text.contains("\"127.0.0.1:8060\"") && text.contains("hosts = \"a\""), "{text}");
    assert_fails(&import("pub-sub", ".env", "HTTP_PORT=http\n"), "a port number");
}

#[test]
fn pub_sub_keeps_its_default_port_and_database() {
    let text = import("pub-sub", ".env", "ALLOWED_HOSTS=a\n").success().unwrap();
    assert!(text.contains("127.0.0.1:8060") && text.contains("pub-sub-courant.db"), "{text}");
}

#[test]
fn an_empty_file_is_not_imported() {
    assert_fails(&import("pub-sub", ".env", ""), "no settings");
    assert_fails(&import("blockqueue", "c.yaml", ""), "no settings");
}

#[test]
fn comments_need_not_be_utf8() {
    let conf = b"# Caf\xe9\nlistener 1884 127.0.0.1\nallow_anonymous true\n";
    assert!(import("mosquitto", "m.conf", conf).success().unwrap().contains("127.0.0.1:1884"));
    import("pub-sub", ".env", b"# Caf\xe9\nHTTP_PORT=1\n").success().unwrap();
    assert_fails(&import("mosquitto", "m.conf", b"#\nacl_file \xe9"), "line 2 is not UTF-8");
}

#[test]
fn polestar_keys_can_be_snake_case() {
    let json = r#"{"name": "n", "hub_address": "hub", "hub_port": 1, "address": "me",
                   "topics": ["a"], "api_key": "s3cret"}"#;
    let text = import("polestar", "p.json", json).success().unwrap();
    assert!(text.contains("courant sub topic:a --declare --name n --addr hub:1"), "{text}");
    assert!(!text.contains("s3cret"), "{text}");
    assert_fails(&import("polestar", "p.json", r#"{"address": "me", "topics": []}"#), "missing");
}

#[test]
fn polestar_files_can_have_comments() {
    let json = "{\"name\": \"a//\\\"b,\", // Required, größe\n /* \"x\" */\n\
                \"hubAddress\": \"hub\", \"hubPort\": 1, \"topics\": [\"t\",], // Required\n}";
    let text = import("polestar", "p.json", json).success().unwrap();
    assert!(text.contains(r#"--name "a//\"b," --addr hub:1"#), "{text}");
}

#[test]
fn polestar_numbers_can_be_text() {
    let json = r#"{"ip": "127.0.0.1", "port": 24353.0, "readTimeout": "30000"}"#;
    let text = import("polestar", "p.json", json).success().unwrap();
    assert!(text.contains(":24353\"") && text.contains("ping_interval = \"15000ms\""), "{text}");
}

#[test]
fn a_syntax_error_names_a_cause_that_is_hard_to_see() {
    let broker = Broker::start();
    for (command, name, content, cause) in [
        ("config check", "c.toml", "drain\u{a0}= \"1s\"", "line 1 contains a no-break space"),
        ("config check", "c.yaml", "log:\n\tlevel: warn", "indent line 2 with spaces"),
        ("config check", "c.json", "// mine\n{}", "not a comment in this format"),
        ("plan", "t.toml", "```toml\n[queues.a]\n```", "Markdown fence"),
        ("import rabbitmq", "d.json", "", "the file is empty"),
    ] {
        assert_fails(&with_file(&broker, command, name, content), cause);
    }
}

#[test]
fn config_check_escapes_values() {
    let json = r#"{"log": {"level": "\u001b[31minfo\nsecond line"}, "\u202ekey": 1}"#;
    let ended = with_file(&Broker::start(), "config check", "c.json", json);
    assert_escaped(&ended.stderr, r"\u001b[31minfo\nsecond line");
}

#[test]
fn import_reports_escape_names() {
    let broker = Broker::start();
    let definitions = json!({"exchanges": [{"name": "a\u{202e}\u{9b}\u{1b}\nb", "type": "odd"}]});
    for command in ["import rabbitmq", "import rabbitmq --json"] {
        let ended = with_file(&broker, command, "d.json", definitions.to_string());
        assert_escaped(&ended.stdout, r"a\u202e\u009b\u001b\nb");
    }
    let ended = with_file(&broker, "import mosquitto", "m.conf", "log_dest \u{202e}\nx\u{9b}");
    assert_escaped(&(ended.stdout + &ended.stderr), r"\u202e");
}

#[test]
fn tables_and_json_escape_names_and_bodies() {
    let broker = Broker::start();
    broker.done("pub queue:a\u{202e}b \u{9b}\u{1b} --declare");
    for command in ["ls queues", "ls queues --json", "show queue:a\u{202e}b", "export"] {
        assert_escaped(&broker.done(command), r"a\u202eb");
    }
    assert_eq!(broker.json("ls queues --json")[0]["queue"], "a\u{202e}b");
    assert_escaped(&broker.done("get queue:a\u{202e}b --json"), r"\u009b\u001b");
    assert_escaped(&broker.refused("get queue:a\u{202e}b", "402 "), "queue:a%E2%80%AEb");
}

#[test]
fn inspect_escapes_records() {
    let mut broker = Broker::start();
    broker.done("declare queue:a\u{202e}b");
    broker.terminate(std::time::Duration::from_secs(30));
    for flags in ["--records", "--records --json", "--json"] {
        let ended = broker.shell(&format!("courant inspect data {flags}"));
        assert_escaped(&ended.success().unwrap(), "202e");
    }
}

#[test]
fn wide_characters_are_aligned() {
    let broker = Broker::start();
    broker.done("declare queue:队列队列");
    broker.done("declare queue:abcdefgh");
    let table = broker.done("ls queues");
    let rest = |name| table.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    assert_eq!(rest("队列队列"), rest("abcdefgh"));
}

#[test]
fn durations_have_one_grammar() {
    let broker = Broker::start();
    broker.done("declare queue:flag --message-ttl 1h30m");
    with_file(&broker, "apply", "t.toml", "queues.file.message_ttl = '1.5h'").success().unwrap();
    let queues = broker.json("ls queues --json");
    assert!(queues.len() == 2 && queues.iter().all(|queue| queue["message_ttl"] == 5_400_000));
    let shown = with_file(&broker, "config show --config", "c.toml", "drain = '1m30s'");
    assert!(shown.success().unwrap().contains(" 90s "));
    broker.done("top --json --every 1m30s");
}

#[test]
fn a_cron_description_states_that_either_day_field_matches() {
    let text = Broker::start().done(&["schedule", "next", "0 0 1-7 * */7"]);
    assert!(text.starts_with("At 00:00, on day 1-7, or on Sunday\n"), "{text}");
}

#[test]
fn the_file_of_another_broker_gets_its_import_command() {
    let broker = Broker::start();
    for (name, content, command) in [
        ("a.json", "{\"ip\": \"::1\", // hub\n\"port\": 1}", "config import polestar"),
        (
            "c.json",
            r#"{"name": "n", "hub_address": "h", "hub_port": 1, "topics": ["a"]}"#,
            "config import polestar",
        ),
        ("a.yaml", "http:\n  port: 1\nsqlite:\n  db_name: a\n", "config import blockqueue"),
        ("a.env", "HTTP_PORT=1\n", "config import pub-sub"),
        ("a.conf", "listener 1 127.0.0.1\n", "config import mosquitto"),
        ("b.json", r#"{"vhosts": [{"name": "a"}]}"#, "import rabbitmq"),
    ] {
        let advice = format!("run: courant {command} {name}");
        assert_fails(&with_file(&broker, "config check", name, content), &advice);
        with_file(&broker, command, name, content).success().unwrap();
    }
    assert!(!with_file(&broker, "config check", "a.toml", "ip = 1").stderr.contains("import"));
}

#[test]
fn a_polestar_hub_keeps_its_unquoted_variables_and_the_limits_of_its_subscribers() {
    let hub = r#"{"ip": "127.0.0.1", "port": ${PORT:-1}, "clientQueueSize": 5, "maxRetries": 3}"#;
    let imported = import("polestar", "hub.json", hub).success().unwrap();
    for part in ["127.0.0.1:${PORT:-1}", "max-length=5 max-attempts=4"] {
        assert!(imported.contains(part), "{imported}");
    }
    let command = imported.lines().find_map(|line| line.strip_prefix('#')?.split_once(" --addr"));
    Broker::start().shell(command.unwrap().0).success().unwrap();
}

#[test]
fn a_wildcard_in_a_direct_exchange_causes_a_warning() {
    let broker = Broker::start();
    for (kind, is_warned) in [("", true), ("type = 'topic'", false)] {
        let file = format!(
            "[queues.q]\n[exchanges.x]\n{kind}\n[[bindings]]\nfrom = 'x'\nto = 'q'\nkey = '*.a'"
        );
        let planned = with_file(&broker, "plan", "t.toml", file);
        assert_eq!(planned.stderr.contains("no special meaning"), is_warned, "{planned:?}");
    }
}

#[test]
fn blank_lines_are_not_json_messages_but_keep_their_numbers() {
    let broker = Broker::start();
    broker.done("declare queue:q --max-length 2");
    let ended = broker.run_with("pub q --lines --content-type application/json", "1\n \n\n2\n3\n");
    assert_fails(&ended, "line 5");
    assert_eq!(broker.done("sub q -n 2"), "1\n2\n");
    broker.run_with("pub q --lines", "\n1\n").success().unwrap();
    assert_eq!(broker.done("sub q -n 2"), "\n1\n");
}

#[test]
fn an_open_mosquitto_listener_stays_closed_and_names_the_anonymous_user() {
    let ended = import("mosquitto", "m.conf", "listener 1883\nallow_anonymous true\n");
    assert!(ended.stdout.contains("127.0.0.1:1883"), "{ended:?}");
    assert!(format!("{ended:?}").contains("mqtt.anonymous_user"), "{ended:?}");
}
