//! Ten situations in which somebody waits for a message, or to get rid of one: `courant explain`
//! names the cause, and the command that helps.

use crate::push_admin::Endpoint;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;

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
    assert!(said.contains("the queue has no consumers.") && !said.contains("courant "), "{said}");
}

fn run_as(site: &Site, user: &str, line: &str) -> String {
    let line = format!("export COURANT_USER={user} COURANT_PASSWORD={PASSWORD}; {line}");
    site.shell(&line).success().unwrap()
}

#[test]
fn the_advice_ends_a_loop_and_keeps_the_message() {
    let directory = tempfile::tempdir().unwrap();
    let sql = format!("storage.url = 'sqlite:{}/db'\n", directory.path().display());
    let viewer = user("viewer", "inspect = ['#']");
    for site in [Site::start(&(sql + &viewer)), Site::at_follower(&viewer)] {
        let mut client = site.text(ADMIN);
        client.line("DECLARE queue:q").unwrap();
        let id = client.publish("queue:q", b"poison").unwrap();
        put(&mut client, "queue:q", "next");
        client.line("SUB queue:q sub_id:s credit:1").unwrap();
        let mut nack = || {
            let handle = client.message().unwrap().handle.unwrap();
            client.line(&format!("NACK msg_id:{handle} reason:card-4711 confirm:synced")).unwrap();
        };
        (0..12).for_each(|_| nack());
        let [said, seen] = [ADMIN, "viewer"].map(|it| run_as(&site, it, "courant explain q"));
        let cause = format!("Message {id} has been requeued 12 times");
        assert!(said.starts_with(&cause) && said.contains("card-4711"), "{said}");
        assert!(seen.starts_with(&cause) && !seen.contains("card-4711"), "{seen}");
        let moved = run_as(&site, ADMIN, &format!("! courant mv q {id} --to queue:q 2>&1"));
        assert!(moved.contains("courant pause"), "{moved}");
        run_as(&site, ADMIN, said.lines().nth(1).unwrap());
        nack();
        assert_eq!(client.message().unwrap().body, b"next");
        until("it is kept", || run_as(&site, ADMIN, "courant peek q/dead || true") == "poison\n");
    }
}

#[test]
fn a_failing_webhook_is_listed_only_for_users_who_may_inspect_its_queue() {
    // The port is taken, but nothing listens on it.
    let (endpoint, closed) = (Endpoint::start(), tokio::net::TcpSocket::new_v4().unwrap());
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let down = closed.local_addr().unwrap();
    let allow = endpoint.allowlist().replace("']", &format!("', '{down}']"));
    let site = Site::start(&(allow + &user("other", "inspect = ['other']")));
    site.declare("DECLARE queue:q");
    assert!(run_as(&site, ADMIN, "courant explain").starts_with("No problems"));
    let set = format!("courant push set p --from q --url {}/fail", endpoint.url());
    run_as(&site, ADMIN, &(set + " -H 'Authorization: Bearer x'"));
    (0..5).for_each(|_| put(&mut site.text(ADMIN), "queue:q", "job"));
    run_as(&site, ADMIN, "courant pub queue:r job --declare");
    run_as(&site, ADMIN, &format!("courant push set down --from r --url http://{down}"));
    until("both queues are stuck", || site.count("courant_queue_stuck") >= 2);
    until("both causes are named", || {
        let said = run_as(&site, ADMIN, "courant explain");
        said.contains("status 500") && said.contains(r#"r: The push subscription "down" cannot"#)
    });
    assert!(run_as(&site, "other", "courant explain").starts_with("No problems"));
}

#[test]
fn an_offline_node_is_named() {
    let mut cluster = Cluster::sharded_with(3, 2, |_| {});
    let leaders = [0, 1].map(|shard| cluster.leader_of(shard));
    let offline = (0..3).find(|it| !leaders.contains(it)).unwrap();
    cluster[offline].kill();
    let problem = format!("Cluster: {} is offline", cluster[offline].cluster_address);
    until("it is named", || cluster.run(leaders[1], "explain").stdout.contains(&problem));
}
