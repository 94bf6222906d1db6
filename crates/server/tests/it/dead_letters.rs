//! Dead letters through the real binary: none is lost, whatever is killed in between.

use courant_e2e::broker::site::{PASSWORD, Site, all_on, user};
use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::client::Client;

/// Takes a message and says something of it, on disk.
fn settle(client: &mut Client, queue: &str, how: &str) {
    client.line(&format!("GET queue:{queue}")).expect("there is one");
    let handle = client.message().expect("a message").handle.expect("a handle");
    let (verb, reason) = how.split_once(' ').unwrap_or((how, ""));
    client.line(&format!("{verb} msg_id:{handle} confirm:synced {reason}")).expect("a settle");
}

fn ready(broker: &Broker, queue: &str) -> u64 {
    let queues = broker.json("ls queues --json");
    let found = queues.iter().find(|item| item["queue"] == queue);
    found.and_then(|item| item["ready"].as_u64()).unwrap_or(0)
}

#[test]
fn dead_letters_outlive_kills_and_go_back_by_their_error() {
    let mut broker = Broker::start();
    broker.done("declare queue jobs --max-attempts 1");
    let mut client = broker.client();
    for body in ["one", "two", "three"] {
        client.put("queue:jobs h:kind=job", body.as_bytes()).expect("published");
    }
    settle(&mut client, "jobs", "NACK reason:timeout");
    settle(&mut client, "jobs", "REJECT reason:no%20such%20customer");
    settle(&mut client, "jobs", "NACK reason:timeout%20again");
    // Before they are moved, or after: they are dead letters, and nobody gets them again.
    broker.kill();
    until("all are there", || ready(&broker, "jobs/dead") == 3);
    assert_eq!(ready(&broker, "jobs"), 0);
    assert_eq!(
        broker.done("dlq redrive queue:jobs --error timeout --dry-run"),
        "2 dead letters in queue:jobs/dead would be redriven\n"
    );
    assert_eq!(broker.done("dlq redrive queue:jobs --error timeout"), "redriven 2\n");
    broker.kill();
    let mut client = broker.client();
    assert_eq!(bodies(&client.drain("jobs").expect("messages")), ["one", "three"]);
    let left = broker.json("dlq ls queue:jobs --json");
    assert_eq!((left.len(), &left[0]["payload"]), (1, &"two".into()));
    assert!(left[0]["h"].to_string().contains("dead-letter-error=no such customer"), "{left:?}");
    assert_eq!(left[0]["hi"], "dead-letter-attempts=0", "none failed before");
    assert_eq!(broker.done("dlq purge queue:jobs --cause rejected"), "purged 1\n");
    assert_eq!(broker.done("dlq ls queue:jobs"), "no dead letters in queue:jobs/dead\n");
}

#[test]
fn a_circle_without_a_consumer_ends() {
    let broker = Broker::start();
    let mut client = broker.client();
    let declared = "DECLARE queue:a message_ttl:50 dead_letter:queue:b
        DECLARE queue:b message_ttl:50 dead_letter:queue:a";
    client.lines(declared).expect("declared");
    client.put("queue:a", b"round and round").expect("published");
    let lost = || broker.json("stats --json")[0]["dead_letters_lost"].as_u64();
    until("it ended", || lost() == Some(1));
    assert_eq!(ready(&broker, "a") + ready(&broker, "b"), 0);
    until("it is logged", || broker.server().stderr().contains("dead-letter-unroutable"));
}

#[test]
fn what_finds_no_room_waits_in_its_old_queue() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    let declared = "DECLARE queue:small max_length:1
        DECLARE queue:q dead_letter:queue:small";
    client.lines(declared).expect("declared");
    for body in ["1", "2"] {
        client.put("queue:q", body.as_bytes()).expect("published");
        settle(&mut client, "q", "REJECT");
    }
    until("the first is there", || ready(&broker, "small") == 1);
    broker.kill();
    let mut client = broker.client();
    let mut got = Vec::new();
    until("both came", || {
        got.extend(bodies(&client.drain("small").expect("messages")));
        got.len() == 2
    });
    got.sort_unstable();
    assert_eq!(got, ["1", "2"]);
}

#[test]
fn a_failed_message_is_kept_if_its_destination_does_not_exist() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q max_attempts:1 dead_letter:queue:deleted").unwrap();
    for how in ["REJECT", "NACK"] {
        client.put("queue:q", how.as_bytes()).unwrap();
        settle(&mut client, "q", how);
    }
    until("both are kept", || ready(&broker, "q/dead") == 2);
    assert!(broker.json("show queue:q/dead --json")[0]["max_length"].is_null());
    until("it is logged", || broker.server().stderr().contains("did not accept a message"));

    // The commands cover both places, also after the destination has been created.
    assert_eq!(broker.json("dlq ls q --json").len(), 2);
    client.line("DECLARE queue:deleted").unwrap();
    client.put("queue:q", b"third").unwrap();
    settle(&mut client, "q", "REJECT");
    until("it has been moved", || ready(&broker, "deleted") == 1);
    let preview = "3 dead letters in queue:deleted and queue:q/dead would be redriven\n";
    assert_eq!(broker.done("dlq redrive q --dry-run"), preview);
    assert_eq!(broker.done("dlq redrive q"), "redriven 3\n");
}

#[test]
fn the_commands_find_their_own_dead_letters_in_the_queue_of_a_policy() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE queue:q\nDECLARE queue:q2\nDECLARE queue:failed").unwrap();
    broker.done("policy set p ^q dead-letter=queue:failed");
    for queue in ["q", "q2"] {
        client.put(&format!("queue:{queue}"), b"job").unwrap();
        settle(&mut client, queue, "REJECT");
    }
    until("both have been moved", || ready(&broker, "failed") == 2);
    let listed = broker.json("dlq ls q --json");
    assert_eq!(listed.len(), 1);
    let id = listed[0]["msg_id"].as_str().unwrap();
    let error = broker.run(&format!("mv failed {id} --to missing")).stderr;
    assert!(error.contains("The destination does not exist"), "{error}");
    assert_eq!(broker.done("dlq purge q2"), "purged 1\n");
    assert_eq!(broker.done("dlq redrive q"), "redriven 1\n");
    assert_eq!(["q", "q2", "failed"].map(|it| ready(&broker, it)), [1, 0, 0]);
}

#[test]
fn a_dead_letter_that_waits_for_capacity_is_not_overtaken() {
    let broker = Broker::start();
    let mut client = broker.client();
    let declared = "DECLARE queue:small max_bytes:3000
        DECLARE queue:q dead_letter:queue:small
        DECLARE queue:other max_attempts:1";
    client.lines(declared).unwrap();
    for (queue, size) in [("q", 1500), ("q", 2000), ("q", 1), ("other", 1)] {
        client.put(&format!("queue:{queue}"), &vec![b'x'; size]).unwrap();
        settle(&mut client, queue, "REJECT");
    }
    until("another queue does not wait", || ready(&broker, "other/dead") == 1);
    broker.done("set queue:small max-bytes=1MiB");
    until("all have moved", || ready(&broker, "small") == 3);
    let sizes: Vec<_> = client.drain("small").unwrap().iter().map(|it| it.body.len()).collect();
    assert_eq!(sizes, [1500, 2000, 1]);
}

#[test]
fn messages_with_a_short_ttl_are_dead_lettered_in_order() {
    let broker = Broker::start();
    let lines = (0..10_000).map(|number| number.to_string()).collect::<Vec<_>>().join("\n") + "\n";
    for kind in ["classic", "native"] {
        let declared = format!(
            "DECLARE queue:late
            DECLARE queue:{kind} queue_type:{kind} message_ttl:10 dead_letter:queue:late"
        );
        broker.client().lines(&declared).unwrap();
        broker.run_with(&format!("pub queue:{kind} --lines"), &lines).success().unwrap();
        assert!(broker.done("sub queue:late -n 10000") == lines, "out of order in a {kind} queue");
    }
}

#[test]
fn expired_messages_do_not_push_failed_ones_out_of_the_default_queue() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q max_attempts:1").unwrap();
    client.put("queue:q", b"first").unwrap();
    settle(&mut client, "q", "NACK");
    until("it is dead-lettered", || ready(&broker, "q/dead") == 1);
    broker.run_with("pub queue:q/dead --lines", &"x\n".repeat(99_999)).success().unwrap();
    broker.done("pub queue:q late --ttl 1ms");
    until("it has expired", || ready(&broker, "q") == 0);
    client.put("queue:q", b"second").unwrap();
    settle(&mut client, "q", "NACK");
    until("only the failed one is added", || ready(&broker, "q/dead") == 100_001);
    assert_eq!(broker.done("get queue:q/dead"), "first\n");
}

#[test]
fn a_missing_permission_is_reported_if_the_setting_names_the_default_queue() {
    let site = Site::start(&user("app", &all_on("'q'")));
    site.declare("DECLARE queue:q/dead\nDECLARE queue:q dead_letter:queue:q/dead");
    let listed = site.run(&format!("dlq ls q --user app --password {PASSWORD}")).success();
    let error = format!("{:#}", listed.unwrap_err());
    assert!(error.contains("q/dead") && error.contains("permission"), "{error}");
}
