//! Dead letters through the real binary: none is lost, whatever is killed in between.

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
