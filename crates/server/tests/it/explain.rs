//! Ten situations in which somebody waits for a message, or to get rid of one: `courant explain`
//! names the cause, and the command that helps.

use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;

fn put(client: &mut Client, head: &str, body: &str) {
    client.put(head, body.as_bytes()).unwrap_or_else(|error| panic!("{head}: {error}"));
}

/// What is said of something has this cause, and this command below it.
#[track_caller]
fn explains(broker: &Broker, what: &str, cause: &str, command: &str) {
    let said = broker.done(&format!("explain {what}"));
    let found = said.lines().position(|line| line.contains(cause));
    let found = found.unwrap_or_else(|| panic!("nothing about \"{cause}\" in:\n{said}"));
    let below = said.lines().nth(found + 1).unwrap_or_default().trim();
    assert_eq!(below, command, "{said}");
}

#[test]
fn what_a_queue_waits_for_is_named() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    let declared = "DECLARE queue:alone
        DECLARE queue:busy
        DECLARE queue:paused paused:yes
        DECLARE queue:late
        DECLARE queue:keys
        DECLARE queue:full max_length:1 overflow:block
        DECLARE queue:dead max_attempts:1
        DECLARE exchange:x
        BIND exchange:x queue:alone key:k";
    client.lines(declared).expect("declared");
    for queue in ["alone", "busy", "busy", "paused", "full", "dead"] {
        put(&mut client, &format!("queue:{queue}"), "1");
    }
    put(&mut client, "queue:late delay:3600000", "1");
    for body in ["1", "2"] {
        put(&mut client, "queue:keys ordering:anna", body);
    }
    broker.kill();
    let mut client = broker.client();
    client.line("GET queue:dead").expect("there is one");
    let handle = client.message().expect("a message").handle.expect("a handle");
    client.line(&format!("NACK msg_id:{handle} confirm:synced")).expect("a settle");
    client.line("SUB queue:busy sub_id:b credit:1").expect("subscribed");
    client.line("SUB queue:keys sub_id:k credit:10").expect("subscribed");
    for _ in 0..2 {
        client.message().expect("one of each");
    }
    for (what, cause, command) in [
        ("queue:alone", "has no consumers", "courant peek queue:alone"),
        ("queue:busy", "reached their prefetch limit", "courant ls consumers queue:busy"),
        ("queue:paused", "the queue is paused", "courant resume queue:paused"),
        ("queue:late", "All messages are delayed. The next", "courant peek queue:late --verbose"),
        ("queue:keys", "the same ordering key", "courant peek queue:keys --verbose"),
        ("queue:full", "Publishers are blocked", "courant set queue:full max-length=2"),
        ("queue:dead", "has dead-lettered 1 message", "courant dlq ls queue:dead"),
        ("exchange:x --key other", "no binding", "courant ls bindings exchange:x"),
    ] {
        explains(&broker, what, cause, command);
    }
    let waiting = broker.json("ls messages queue:keys --json");
    let id = waiting[1]["msg_id"].as_str().expect("an id");
    let said = broker.done(&format!("explain queue:keys {id}"));
    assert!(said.starts_with("The message is waiting for an earlier message"), "{said}");
    assert!(broker.done("explain exchange:x --key k").contains("1 queue: alone"));
}

#[test]
fn an_alarm_is_named() {
    let broker = Broker::launched(|launch| {
        launch.arguments(&[
            "--limits-memory-max-bytes",
            "1MiB",
            "--limits-disk-free-min-bytes",
            "0",
        ])
    });
    broker.done("declare queue q");
    until("the alarm is on", || broker.done("explain queue:q").contains("low on memory"));
    explains(&broker, "queue:q", "An alarm is raised", "courant stats");
}

/// A broker with one user, who may do these things, the folder of its configuration, and that one's
/// token.
fn broker_of(user: &str, permissions: &str) -> (Broker, (tempfile::TempDir, String)) {
    let made = Broker::start().done("user token");
    let field = |name: &str| {
        let line = made.lines().find_map(|line| line.strip_prefix(name)).expect("a field");
        line.trim().to_owned()
    };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("courant.toml");
    let config = format!(
        "[[users]]\nname = \"{user}\"\ntoken_hashes = [\"{}\"]\nroles = [\"role\"]\n\
         [[roles]]\nname = \"role\"\n{permissions}",
        field("hash:")
    );
    std::fs::write(&file, config).expect("a file");
    let path = file.to_str().expect("a path as text");
    let broker = Broker::launched(|launch| launch.arguments(&["--config", path]));
    let token = field("token:");
    (broker, (folder, token))
}

#[test]
fn a_permission_that_lacks_is_named() {
    let (broker, (_folder, token)) =
        broker_of("reader", "configure = [\"#\"]\ninspect = [\"#\"]\n");
    broker.done(&format!("declare exchange x --token {token}"));
    let said = broker.done(&format!("explain exchange:x --token {token}"));
    let expected = "You lack the publish permission for exchange x. Ask an administrator for a \
                    role whose publish patterns match it.\n";
    assert_eq!(said, expected);
}

#[test]
fn a_message_knows_who_published_it_also_as_a_dead_letter() {
    let all = "configure = [\"#\"]\ninspect = [\"#\"]\npublish = [\"#\"]\nconsume = [\"#\"]\n";
    let (mut broker, (_folder, token)) = broker_of("anna", all);
    let done = |broker: &Broker, what: &str| broker.done(&format!("{what} --token {token}"));
    done(&broker, "declare queue q --message-ttl 1ms");
    done(&broker, "declare queue dead");
    done(&broker, "set queue:q dead-letter=queue:dead");
    done(&broker, "pub queue:q hello");
    broker.kill();
    until("it is dead", || done(&broker, "ls messages queue:dead").contains("hello"));
    let dead = done(&broker, "ls messages queue:dead --json");
    let dead: serde_json::Value = serde_json::from_str(&dead).expect("one line");
    assert_eq!((&dead["user"], &dead["client_id"]), (&"anna".into(), &"courant pub".into()));
    let id = dead["msg_id"].as_str().expect("an id");
    let said = done(&broker, &format!("explain queue:dead {id}"));
    let publisher = "The message was published by user anna, client courant pub.\n";
    assert!(said.starts_with(publisher), "{said}");
}

#[test]
fn the_suggested_command_names_the_namespace_and_removes_nothing() {
    let broker = Broker::start();
    broker.done("declare namespace shop");
    broker.done("pub queue:orders kept --declare --namespace shop");
    let explained = broker.done("explain queue:orders --namespace shop");
    let command = explained.lines().find_map(|line| line.find("courant ").map(|at| &line[at..]));
    assert!(broker.shell(command.unwrap()).success().unwrap().contains("kept"), "{explained}");
    assert_eq!(broker.done("get queue:orders --namespace shop"), "kept\n");
}

#[test]
fn the_holder_of_an_unacked_message_is_named() {
    let broker = Broker::start();
    broker.done("pub queue:q x --declare");
    let mut client = broker.client();
    client.line("SUB queue:q sub_id:s credit:5").expect("subscribed");
    client.message().expect("a message");
    explains(&broker, "queue:q", "message is held by ", "courant ls consumers queue:q");
}

#[test]
fn a_user_who_cannot_read_messages_is_not_told_to() {
    let grants = "configure = ['#']\ninspect = ['#']\npublish = ['#']\n";
    let (broker, (_folder, token)) = broker_of("viewer", grants);
    broker.done(&format!("pub queue:q x --declare --token {token}"));
    let said = broker.done(&format!("explain queue:q --token {token}"));
    assert!(said.ends_with("the queue has no consumers.\n"), "{said}");
}
