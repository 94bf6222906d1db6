//! An imported configuration, and the commands in its comments, work as they are printed.

use std::fmt::Write as _;

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::PASSWORD;
use courant_e2e::cli;
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_e2e::server::Launch;
use courant_wire::mqtt::Version;

/// Runs `courant ARGUMENTS` in a directory with these files, and returns its stdout.
fn import(arguments: &str, files: &[(&str, &str)]) -> String {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let line = format!("exec courant {arguments} > out");
    let running = cli::shell(([127, 0, 0, 1], 0).into(), &line, directory.path());
    running.unwrap().end().unwrap().success().unwrap();
    std::fs::read_to_string(directory.path().join("out")).unwrap()
}

/// Starts a broker with a configuration, but on free ports and in its own data directory.
fn serve(text: &str, change: impl FnOnce(Launch) -> Launch) -> Broker {
    let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    std::fs::write(&file, text).unwrap();
    let arguments = ["--config", file.path().to_str().unwrap(), "--storage-url", ""];
    Broker::launched(|launch| change(launch.http().mqtt().arguments(&arguments)))
}

/// Returns the printed policy command, without its address.
fn policy(text: &str) -> &str {
    let line = text.lines().find(|it| it.contains("courant policy set")).expect("a command");
    line[1..].split(" --addr").next().unwrap()
}

#[test]
fn an_absent_polestar_subscriber_loses_only_its_own_oldest_messages() {
    for more in [r#", "clientQueueFullBehaviour": "dropold""#, "", r#", "maxRetries": 3"#] {
        let hub = format!(r#"{{"ip": "127.0.0.1", "port": 24353, "clientQueueSize": 5{more}}}"#);
        let text = import("config import polestar hub.json", &[("hub.json", &hub)]);
        let broker = serve(&text, |it| it);
        broker.shell(policy(&text)).success().unwrap();
        for object in ["topic t", "subscriber t absent", "subscriber t present"] {
            broker.done(&format!("declare {object}"));
        }
        for lines in ["1\n2\n3\n4\n", "5\n6\n7\n8\n", "9\n10\n11\n12\n"] {
            broker.run_with("pub topic:t --lines", lines).success().unwrap();
            assert_eq!(broker.done("sub topic:t --name present -n 4"), lines);
        }
        assert_eq!(broker.done("sub topic:t --name absent -n 5"), "8\n9\n10\n11\n12\n");
    }
}

#[test]
fn the_commands_of_an_import_with_an_anonymous_network_work() {
    let files = [("a.json", r#"{"ip": "10.0.0.5", "port": 1, "queueSize": 5}"#), ("env", "A=1")];
    for source in ["polestar a.json", "pub-sub env"] {
        let text = import(&format!("config import {source} --anonymous 10.0.0.0/8"), &files);
        let [user, password] = ["COURANT_ADMIN_USER", "COURANT_ADMIN_PASSWORD"];
        let broker = serve(&text, |it| it.with(user, &"root").with(password, &PASSWORD));
        let line = format!("export {user}=root {password}={PASSWORD}; {}", policy(&text));
        broker.shell(&line).success().unwrap();
        assert!(!text.contains("--addr localhost"), "{text}");
        broker.refused("ls queues", "303");
    }
}

#[test]
fn the_policy_for_pub_sub_keeps_an_unconsumed_queue_from_filling() {
    let text = import("config import pub-sub env", &[("env", "HTTP_PORT=1")]);
    let broker = serve(&text, |it| it.with("COURANT_MEMORY_TRANSIENT_BYTES", &"1MiB"));
    broker.shell(policy(&text)).success().unwrap();
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    let mut post = |path: &str, body: &str| {
        assert_eq!(http.call(&format!("POST {path}"), body).unwrap().status, 200);
    };
    post("/exchanges", r#"{"name": "x", "type": "fanout"}"#);
    post("/queues", r#"{"name": "q"}"#);
    post("/bindings", r#"{"exchange_name": "x", "queue_name": "q"}"#);
    broker.run_with("pub q --lines", &format!("{:0300}\n", 0).repeat(4000)).success().unwrap();
    post("/publish", r#"{"exchange_name": "x", "payload": 1}"#);
}

#[test]
fn anonymous_mosquitto_clients_keep_their_topics() {
    let acl = "topic open\npattern c/%c\npattern u/%u\nuser anonymous\ntopic own\n";
    for (command, restriction, expected) in
        [("import", "acl_file acl", [true, true, false, false]), ("config import", "", [true; 4])]
    {
        let conf = format!("listener 1883\nallow_anonymous true\n{restriction}");
        let command = format!("{command} mosquitto m.conf --anonymous 127.0.0.0/8");
        let text = import(&command, &[("m.conf", &conf), ("acl", acl)]);
        assert!(text.contains(r#"address = "0.0.0.0:1883""#), "{text}");
        let broker = serve(&text, |it| it);
        let hello = Hello { id: "id", is_clean: true, expiry_s: 0, will: None };
        let address = broker.server().mqtt_address().unwrap();
        let (mut mqtt, _) = Mqtt::open(address, Version::V5, &hello).unwrap();
        let accepts = |topic| mqtt.publish_acked((topic, "x"), false, &[]).unwrap() < 0x80;
        assert_eq!(["open", "c/id", "u/anonymous", "own"].map(accepts), expected, "{text}");
    }
}

#[test]
fn a_tls_listener_that_required_a_login_admits_no_anonymous_clients() {
    let conf = "per_listener_settings true\nlistener 1883\nallow_anonymous true\n\
                listener 8883\ncertfile a\nkeyfile b\nallow_anonymous false\n";
    let text = import("import mosquitto m.conf --anonymous 10.0.0.0/8", &[("m.conf", conf)]);
    assert!(!text.contains("anonymous_user =") && text.contains("8883 would deny"), "{text}");
}

/// With quadratic time, the command exceeds its limit of 30 s.
#[test]
fn a_large_mosquitto_acl_is_imported() {
    let count = if soak_seed().is_some() { 100_000 } else { 25_000 };
    let (mut passwords, mut acl) = (String::new(), "pattern read all/%u\n".to_owned());
    for nth in 0..count {
        writeln!(passwords, "d{nth}:$6${nth:016}${nth:085}A==").unwrap();
        writeln!(acl, "user d{nth}\ntopic write up/{nth}\ntopic read down/{nth}").unwrap();
    }
    let conf = "password_file passwords\nacl_file acl\n";
    let files = [("m.conf", conf), ("passwords", &passwords), ("acl", &acl)];
    assert_eq!(import("import mosquitto m.conf", &files).matches("[[roles]]").count(), count + 1);
}
