//! `courant serve`, `pub` and `sub` as a person or a script uses them.

use std::time::Duration;

use courant_e2e::broker::{Broker, until};
use courant_e2e::cli::Ended;
use courant_e2e::client::{Client, field};
use courant_e2e::server::{DRAINED_WITHIN, Launch, Server};
use rustix::process::Signal;

/// Publishes to a topic until a message reaches a queue.
fn publish_until_queued(broker: &Broker, topic: &str, body: &str) {
    let mut client = broker.client();
    for _ in 0..3000 {
        let command = format!("PUB {topic} {}\n{body}\n", body.len());
        let fields = client.call(command.as_bytes()).expect("a confirm");
        if field(&fields, "queues") != Some("0") {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("nobody subscribed to {topic}");
}

#[test]
fn lines_in_and_lines_out() {
    let broker = Broker::start();
    let input = "one\ntwo\nthree\n";
    let published = broker.run_with(&["pub", "queue:orders", "--declare", "--lines"], input);
    assert_eq!(published.success().unwrap(), "");
    assert_eq!(broker.done(&["sub", "queue:orders", "--count", "3"]), input);
}

#[test]
fn a_body_may_be_an_argument_or_all_of_stdin() {
    let broker = Broker::start();
    broker.done(&["pub", "queue:a", "as argument", "--declare"]);
    for arguments in [&["pub", "queue:a", "-"][..], &["pub", "queue:a"]] {
        broker.run_with(arguments, "all\nof it").success().unwrap();
    }
    let out = broker.done(&["sub", "queue:a", "--count", "3"]);
    assert_eq!(out, "as argument\nall\nof it\nall\nof it\n");
}

#[test]
fn what_a_refusal_says_can_be_typed() {
    let broker = Broker::start();
    let ended = broker.run("pub queue:a%20b x");
    let said = "courant: error 201 no-such-queue: queue \"a b\" does not exist; declare it first: \
                courant declare queue:a%20b, or add --declare\n";
    assert_eq!(ended.stderr, said);
    broker.done("declare queue:a%20b");
    broker.done("pub queue:a%20b x");
}

#[test]
fn a_cause_is_said_once() {
    let broker = Broker::start();
    for (arguments, cause) in [
        ("inspect /nowhere", "No such file or directory"),
        ("serve --native 127.0.0.1:0 --data /dev/null", "File exists"),
        ("config import polestar /dev/null", "the file name must end in"),
        ("pub queue:q x --ca /nowhere", "No such file or directory"),
    ] {
        let ended = broker.run(arguments);
        assert_eq!(ended.stderr.matches(cause).count(), 1, "{arguments}: {ended:?}");
    }
}

#[test]
fn an_unknown_queue_is_a_refusal_that_says_how_to_declare_it() {
    let broker = Broker::start();
    for arguments in [&["pub", "queue:missing", "x"][..], &["sub", "queue:missing", "--count", "1"]]
    {
        let ended = broker.run(arguments);
        assert_eq!(ended.code(), Some(1), "{arguments:?}: {ended:?}");
        assert_eq!(ended.stdout, "");
        assert!(ended.stderr.contains("201"), "{ended:?}");
        assert!(ended.stderr.contains("no-such-queue"), "{ended:?}");
        assert!(ended.stderr.contains("missing"), "{ended:?}");
        let lower = ended.stderr.to_lowercase();
        assert!(lower.contains("declare"), "it says how to declare: {ended:?}");
    }
}

#[test]
fn an_unknown_topic_is_refused_too() {
    let broker = Broker::start();
    let ended = broker.run(&["pub", "topic:missing", "x"]);
    assert_eq!(ended.code(), Some(1), "{ended:?}");
    assert!(ended.stderr.contains("202 no-such-topic"), "{ended:?}");
}

#[test]
fn wrong_usage_ends_with_two_and_no_broker_with_one() {
    let broker = Broker::start();
    for arguments in [
        &["pub"][..],
        &["pub", "stack:orders", "x"],
        &["sub", "queue:a", "--count", "none"],
        &["sub", "queue:a", "--live"],
        &["frobnicate"],
    ] {
        let ended = broker.run(arguments);
        assert_eq!(ended.code(), Some(2), "{arguments:?}: {ended:?}");
        assert!(!ended.stderr.is_empty() && ended.stdout.is_empty(), "{ended:?}");
    }
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let nobody = free.unwrap().to_string();
    let ended = broker.run(&["pub", "queue:a", "x", "--addr", &nobody]);
    assert_eq!(ended.code(), Some(1), "{ended:?}");
    assert!(ended.stderr.contains("courant serve"), "it says how to start one: {ended:?}");
}

#[test]
fn headers_reach_the_consumer() {
    let broker = Broker::start();
    let arguments =
        ["pub", "queue:h", "x", "--declare", "--header", "source=web shop", "--header", "a%b=c=d"];
    broker.done(&arguments);
    let line = broker.done(&["sub", "queue:h", "--count", "1", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(json["headers"]["source"], "web shop", "{line}");
    assert_eq!(json["headers"]["a%b"], "c=d", "{line}");
}

#[test]
fn properties_reach_the_consumer() {
    let broker = Broker::start();
    let arguments = [
        "pub",
        "queue:p",
        "-5",
        "--declare",
        "-H",
        "x-source: web shop",
        "--content-type",
        "text/plain",
        "--correlation-id",
        "-7",
        "--reply-to",
        "queue:answers",
    ];
    broker.done(&arguments);
    let message = broker.json("sub queue:p -n 1 --json").remove(0);
    assert_eq!(message["body"], "-5");
    assert_eq!(message["headers"]["x-source"], "web shop", "{message}");
    let properties = serde_json::json!({"content_type": "text/plain", "correlation_id": "-7",
        "reply_to": "queue:answers"});
    assert_eq!(message["properties"], properties);
}

#[test]
fn json_has_one_object_a_line() {
    let broker = Broker::start();
    broker.done(&["pub", "queue:j", "line one\nline two", "--declare"]);
    let mut client = broker.client();
    client.publish("queue:j", b"\xff\x00binary").unwrap();
    let lines = broker.done(&["sub", "queue:j", "--count", "2", "--json"]);
    let objects: Vec<serde_json::Value> =
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(objects.len(), 2, "{lines}");
    assert_eq!(objects[0]["destination"], "queue:j");
    assert_eq!(objects[0]["body"], "line one\nline two");
    assert_eq!(objects[0]["attempt"], 1);
    assert!(objects[0]["msg_id"].as_str().unwrap().contains('.'), "{lines}");
    assert_eq!(objects[1]["body_base64"], "/wBiaW5hcnk=");
    assert!(objects[1].get("body").is_none_or(serde_json::Value::is_null), "{lines}");
}

#[test]
fn a_live_subscription_prints_what_is_published_meanwhile() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE topic:live").unwrap();
    let running = broker.begin(&["sub", "topic:live", "--live", "--count", "2"]);
    // Nothing tells when the subscription stands, so one publishes until it ends.
    let address = broker.address();
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send(running.end()));
        let mut client = Client::connect(address).unwrap();
        let mut number = 0;
        let ended = loop {
            let body = number.to_string();
            let command = format!("PUB topic:live {}\n{body}\n", body.len());
            client.call(command.as_bytes()).unwrap();
            number += 1;
            if let Ok(ended) = receiver.recv_timeout(Duration::from_millis(5)) {
                break ended.unwrap();
            }
        };
        let out = ended.success().unwrap();
        let numbers: Vec<u64> = out.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(numbers.len(), 2, "{out}");
        assert_eq!(numbers[1], numbers[0] + 1, "{out}");
    });
}

#[test]
fn a_session_subscription_acks_and_ends_at_its_count() {
    let broker = Broker::start();
    broker.client().line("DECLARE topic:news").unwrap();
    let running = broker.begin(&["sub", "topic:news", "--count", "1"]);
    publish_until_queued(&broker, "topic:news", "first");
    assert_eq!(running.end().and_then(Ended::success).unwrap(), "first\n");
}

#[test]
fn a_named_subscriber_survives_a_restart() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE topic:events").unwrap();
    let running = broker.begin(&["sub", "topic:events", "--name", "billing", "--count", "1"]);
    publish_until_queued(&broker, "topic:events", "while there");
    assert_eq!(running.end().and_then(Ended::success).unwrap(), "while there\n");
    broker.done(&["pub", "topic:events", "while away"]);
    broker.restart();
    broker.done(&["pub", "topic:events", "after the restart"]);
    let out = broker.done(&["sub", "topic:events", "--name", "billing", "--count", "2"]);
    assert_eq!(out, "while away\nafter the restart\n");
}

/// A broker that comes back on the same port.
fn broker_that_stays() -> Broker {
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let address = free.unwrap().to_string();
    Broker::launched(|launch| launch.native(&address))
}

#[test]
fn a_subscription_goes_on_when_the_broker_was_killed() {
    let mut broker = broker_that_stays();
    let running = broker.begin("sub queue:jobs --declare");
    // It is printed once the queue is there.
    until("the queue is declared", || broker.run("pub queue:jobs before").code() == Some(0));
    assert_eq!(running.line().unwrap().as_deref(), Some("before"));
    for round in 0..2 {
        broker.kill();
        let body = format!("after {round}");
        broker.done(&["pub", "queue:jobs", &body]);
        // A message comes again if its ack was not on disk yet.
        while running.line().unwrap().expect("it goes on") != body {}
    }
    running.signal(Signal::TERM).unwrap();
    let ended = running.end().unwrap();
    assert_eq!(ended.code(), Some(0), "{ended:?}");
    assert_eq!(ended.stderr.matches(". Reconnecting").count(), 2, "{ended:?}");
    assert_eq!(ended.stderr.matches("reconnected").count(), 2, "{ended:?}");
}

#[test]
fn a_subscription_that_waits_for_the_broker_can_be_ended() {
    let mut broker = broker_that_stays();
    let running = broker.begin("sub queue:jobs --declare");
    until("the queue is declared", || broker.run("pub queue:jobs one").code() == Some(0));
    assert_eq!(running.line().unwrap().as_deref(), Some("one"));
    broker.terminate(DRAINED_WITHIN);
    running.signal(Signal::INT).unwrap();
    let ended = running.end().unwrap();
    assert!(matches!(ended.code(), Some(0 | 1)), "{ended:?}");
}

#[test]
fn a_subscription_ends_when_nothing_has_come_for_a_while() {
    let broker = Broker::start();
    assert_eq!(broker.done("sub queue:q --declare --timeout 50ms"), "");
    assert_eq!(broker.done("sub topic:t --declare --live --timeout 50ms"), "");
    broker.run_with("pub queue:q --lines", "1\n2\n").success().unwrap();
    let ended = broker.run("sub queue:q -n 3 --timeout 2s");
    assert_eq!((ended.code(), ended.stdout.as_str()), (Some(1), "1\n2\n"), "{ended:?}");
    assert_eq!(ended.stderr, "courant: timed out after 2s without a message: received 2 of 3\n");
    broker.refused("get queue:q", "402 nothing-waiting");
}

#[test]
fn a_pattern_hears_every_topic_that_matches() {
    let broker = Broker::start();
    for mode in ["", " --live"] {
        let running = broker.begin(&format!("sub topic:sensors.* -n 2 --json{mode}"));
        until("it listens", || !broker.json("ls subscriptions --json").is_empty());
        broker.done("pub topic:sensors.temp 21");
        broker.done("pub topic:sensors.door open");
        let out = running.end().and_then(Ended::success).unwrap();
        let messages: Vec<serde_json::Value> =
            out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(messages[0]["destination"], "topic:sensors.temp", "{out}");
        assert_eq!(messages[1]["destination"], "topic:sensors.door", "{out}");
        assert_eq!(messages[1]["body"], "open", "{out}");
    }
}

#[test]
fn an_exchange_can_be_listened_to() {
    let broker = Broker::start();
    broker.done("declare exchange:logs --kind topic");
    let running = broker.begin("sub exchange:logs -k app.*.error -n 1");
    until("it is bound", || !broker.json("ls bindings exchange:logs --json").is_empty());
    broker.done("pub exchange:logs fine -k app.web.info");
    broker.done("pub exchange:logs broken -k app.web.error");
    assert_eq!(running.end().and_then(Ended::success).unwrap(), "broken\n");
}

#[test]
fn declare_leaves_a_queue_with_other_options_alone() {
    let broker = Broker::start();
    broker.done("declare queue small --max-length 5");
    broker.done("pub queue:small x --declare");
    assert_eq!(broker.done("sub queue:small --declare -n 1"), "x\n");
    assert_eq!(broker.json("ls queues --json")[0]["max_length"], 5);
}

#[test]
fn acked_messages_are_gone_after_a_restart_and_others_are_not() {
    let mut broker = Broker::start();
    let input = "1\n2\n3\n4\n";
    broker.run_with(&["pub", "queue:q", "--declare", "--lines"], input).success().unwrap();
    assert_eq!(broker.done(&["sub", "queue:q", "--count", "2"]), "1\n2\n");
    broker.restart();
    assert_eq!(broker.done(&["sub", "queue:q", "--count", "2"]), "3\n4\n");
}

#[test]
fn manual_ack_takes_nothing_without_a_verdict() {
    let broker = Broker::start();
    broker.done(&["pub", "queue:m", "body", "--declare"]);
    let line = broker.done(&["sub", "queue:m", "--count", "1", "--manual-ack"]);
    let (handle, body) = line.trim_end().split_once('\t').unwrap();
    assert!(courant_wire::Handle::parse(handle.as_bytes()).is_ok(), "{line}");
    assert_eq!(body, "body");
    let line = broker.done(&["sub", "queue:m", "--count", "1", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(json["body"], "body");
    assert_eq!(json["attempt"], 2, "{line}");
}

#[test]
fn a_reader_that_leaves_ends_sub_quietly_and_loses_nothing() {
    let broker = Broker::start();
    // Together more than the pipe and the command hold.
    let line = |number: u64| format!("{number:0>400}");
    let lines = (0..2000).map(line).collect::<Vec<_>>().join("\n");
    broker.run_with(&["pub", "queue:p", "--declare", "--lines"], &lines).success().unwrap();
    let ended = broker.shell("courant sub queue:p | head -1");
    assert_eq!(ended.stdout.trim_end(), line(0), "{ended:?}");
    assert_eq!(ended.stderr, "", "{ended:?}");
    assert_eq!(ended.code(), Some(0), "{ended:?}");
    // What the pipe swallowed may be gone; the last message can't be, and order holds.
    let mut client = broker.client();
    client.line("SUB queue:p sub_id:s credit:5000").unwrap();
    let mut last = None;
    while last != Some(1999) {
        let message = client.message().unwrap();
        let number: u64 = String::from_utf8(message.body).unwrap().parse().unwrap();
        assert!(last.is_none_or(|last| number > last), "{number} after {last:?}");
        last = Some(number);
    }
}

#[test]
fn a_reader_that_leaves_is_noticed_without_another_message() {
    let broker = Broker::start();
    broker.run_with(&["pub", "queue:few", "--declare", "--lines"], "a\nb\n").success().unwrap();
    // Both lines are in the pipe before its reader goes: no write will ever fail.
    let ended = broker.shell("courant sub queue:few | (read line; sleep 1; echo $line)");
    assert_eq!((ended.stdout.as_str(), ended.code()), ("a\n", Some(0)), "{ended:?}");
}

#[test]
fn a_refusal_in_the_middle_of_lines_counts_the_confirmed() {
    let broker = Broker::start();
    let mut lines = "short\n".repeat(3);
    lines.push_str(&"x".repeat(17 << 20));
    let mut running = broker.begin("pub queue:big --declare --lines");
    // The client may end before it has read all.
    let _ = running.feed(lines.as_bytes());
    let ended = running.end().unwrap();
    assert_eq!(ended.code(), Some(1), "{}", ended.stderr);
    assert!(ended.stderr.contains("3 of 3"), "{}", ended.stderr);
    assert_eq!(broker.done(&["sub", "queue:big", "--count", "3"]), "short\n".repeat(3));
}

#[test]
fn signals_end_a_subscription() {
    let broker = Broker::start();
    broker.done(&["pub", "queue:s", "x", "--declare"]);
    for signal in [Signal::TERM, Signal::INT] {
        broker.done(&["pub", "queue:s", "x"]);
        let running = broker.begin(&["sub", "queue:s"]);
        assert_eq!(running.line().unwrap().as_deref(), Some("x"));
        running.signal(signal).unwrap();
        let ended = running.end().unwrap();
        assert!(matches!(ended.code(), Some(0 | 130)), "{ended:?}");
    }
}

#[test]
fn sigterm_drains_and_ends_with_zero() {
    let mut broker = Broker::start();
    broker.done(&["pub", "queue:d", "kept", "--declare"]);
    // Idle connections, open deliveries and a half-sent command must not hold it up.
    let mut idle = broker.client();
    idle.line("SUB queue:d sub_id:s credit:10").unwrap();
    idle.message().unwrap();
    let mut half = broker.client();
    half.send(b"PUB queue:d 100\nhalf").unwrap();
    let silent = Client::raw(broker.address()).unwrap();
    let exit = broker.terminate(DRAINED_WITHIN);
    assert_eq!(exit.status.code(), Some(0), "{exit:?}");
    drop(silent);
    broker.start_again();
    assert_eq!(broker.done(&["sub", "queue:d", "--count", "1"]), "kept\n");
}

#[test]
fn serve_says_what_to_type_next() {
    let broker = Broker::start();
    let line = broker.server().stdout_line(Duration::from_secs(30)).unwrap().unwrap();
    assert!(line.contains("courant pub"), "{line:?}");
}

#[test]
fn a_second_broker_on_the_folder_is_refused() {
    let broker = Broker::start();
    let second = Server::start(&broker.data());
    let error = format!("{:#}", second.expect_err("two brokers on one folder"));
    assert!(error.contains("ended before it was ready"), "{error}");
    broker.done(&["pub", "queue:still", "there", "--declare"]);
    assert_eq!(broker.done(&["sub", "queue:still", "--count", "1"]), "there\n");
}

#[test]
fn a_suggested_declaration_is_safe_to_paste_and_has_the_namespace() {
    let broker = Broker::start();
    broker.done(&["declare", "namespace", "my shop;"]);
    let (queue, namespace) = ("queue:a$(id>ran)'", "my%20shop;");
    let error = broker.refused(&["get", queue, "--namespace", namespace], "201 ");
    broker.shell(error.split_once("declare it first: ").unwrap().1).success().unwrap();
    assert!(!broker.folder().join("ran").exists());
    broker.done(&["show", queue, "--namespace", namespace]);
}

#[test]
fn other_suggested_commands_are_quoted_and_have_the_namespace() {
    let broker = Broker::start();
    broker.done("declare namespace shop");
    broker.done("declare queue:a$(x) --namespace shop");
    let suggestion = "courant sub 'queue:a$(x)' -n 1 --namespace shop\n";
    broker.refused("get queue:a$(x) --namespace shop", suggestion);

    std::fs::write(broker.folder().join("my file.toml"), "[queues.new]").unwrap();
    let line = "addr=$COURANT_ADDR; COURANT_ADDR=127.0.0.1:0 \
                courant plan 'my file.toml' --namespace shop --addr $addr";
    let plan = broker.shell(line).success().unwrap();
    let command = plan.split_once("To apply exactly this plan, run: ").unwrap().1;
    broker.shell(&format!("COURANT_ADDR=127.0.0.1:0 {command}")).success().unwrap();
    broker.done("show queue:new --namespace shop");
}

#[test]
fn health_checks_the_broker_that_the_address_names() {
    let local = Broker::launched(Launch::http);
    let (native, http) = (local.address(), local.server().http_address().unwrap());
    let config = local.folder().join("c.toml");
    std::fs::write(&config, format!("native.address = '{native}'\nhttp.address = '{http}'"))
        .unwrap();
    let health = format!("COURANT_CONFIG={} courant health", config.display());

    let full =
        Broker::launched(|launch| launch.with("COURANT_LIMITS_DISK_FREE_MIN_BYTES", &"999TiB"));
    until("the alarm is reported", || full.shell(&health).stderr.contains("disk"));
    assert_eq!(full.shell(&format!("{health} --live")).success().unwrap(), "ok\n");
    full.shell(&format!("{health} --config {}", config.display())).success().unwrap();
    full.shell(&format!("{health} --addr {native}")).success().unwrap();
    local.shell(&health).success().unwrap();

    let users = format!("[[users]]\nname = 'a'\ntoken_hashes = ['{}']", "ab".repeat(32));
    let file = local.folder().join("users.toml");
    std::fs::write(&file, users).unwrap();
    let guarded = Broker::launched(|launch| launch.with("COURANT_CONFIG", &file.display()));
    guarded.shell(&format!("{health} --live")).success().unwrap();
    assert!(guarded.shell(&health).stderr.contains("303 "));
}

#[test]
fn rewind_warns_if_the_queue_can_discard_the_messages() {
    let broker = Broker::start();
    broker.done("policy set p ^ruled message-ttl=2h");
    for (queue, flags, warning) in [
        ("ruled", "--max-length 1", "has a message_ttl of 2h"),
        ("ttl", "--message-ttl 1h", "has a message_ttl of 1h"),
        ("full", "--max-length 1 --overflow drop-oldest", "max_length 1 with overflow drop-oldest"),
        ("safe", "--max-length 1", ""),
    ] {
        broker.done(&format!("declare queue:{queue} --retain 1d {flags}"));
        let ended = broker.run(&format!("rewind queue:{queue} --all"));
        assert_eq!(ended.code(), Some(0), "{ended:?}");
        assert!(ended.stderr.contains(warning), "{ended:?}");
        assert_eq!(ended.stderr.is_empty(), warning.is_empty(), "{ended:?}");
    }
}

#[test]
fn deduplication_can_be_turned_off() {
    let broker = Broker::start();
    broker.done("declare queue:a --dedup-window 0");
    broker.done("declare queue:b --dedup-window 1h");
    broker.done("set queue:b dedup-window=0s");
    assert!(broker.json("ls queues --json").iter().all(|queue| queue["dedup_window"] == 0));
    let plan = broker.shell("courant export | courant plan -").success().unwrap();
    assert!(plan.starts_with("nothing to do"), "{plan}");
    assert_eq!(broker.run("set queue:b retain=0").code(), Some(2));
}

#[test]
fn dlq_show_labels_headers_by_name() {
    let broker = Broker::start();
    broker.done("declare queue:q --message-ttl 1ms --max-attempts 1 --dead-letter queue:q/dead");
    broker.done("declare queue:q/dead");
    broker.done("pub queue:q body -H color=red");
    until("it expires", || !broker.json("dlq ls queue:q --json").is_empty());
    let id = broker.json("dlq ls queue:q --json")[0]["msg_id"].as_str().unwrap().to_owned();
    let shown = broker.done(&format!("dlq show queue:q {id}"));
    let rows: Vec<Vec<_>> = shown.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(rows.contains(&vec!["Header", "color", "red"]), "{shown}");
    assert!(rows.iter().all(|row| !["H", "Hi", "Headers", "Integer"].contains(&row[0])), "{shown}");
}
