//! What queues remember, through the real binary, with a kill between cause and effect.

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::client::{Client, ClientError, Message, field};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

#[test]
fn a_message_is_published_once_also_over_a_kill() {
    let mut broker = Broker::start();
    broker.done("declare queue q");
    let first = broker.client().publish("queue:q dedup:order%2017", b"first").expect("published");
    broker.kill();
    let mut client = broker.client();
    let again = client.put("queue:q dedup:order%2017", b"again").expect("an answer");
    assert_eq!(field(&again, "msg_id"), Some(&*first.to_string()));
    assert_eq!(field(&again, "duplicate"), Some("yes"));
    client.publish("queue:q dedup:order%2018", b"other").expect("published");
    assert_eq!(bodies(&client.drain("q").expect("messages")), ["first", "other"]);
    // It is known as long as the window says, not as long as the message is there.
    client.put("queue:q dedup:order%2017", b"again").expect("an answer");
    assert!(client.drain("q").expect("nothing").is_empty());
    // A queue may want none of it.
    client.line("DECLARE queue:all dedup_window:0").expect("declared");
    for _ in 0..2 {
        client.publish("queue:all dedup:k", b"x").expect("published");
    }
    assert_eq!(client.drain("all").expect("messages").len(), 2);
}

#[test]
fn acknowledged_messages_come_again_and_go_into_a_fork() {
    let mut broker = Broker::start();
    broker.done("declare queue q --retain 1h");
    let mut client = broker.client();
    let ids = ["a", "b", "c"].map(|body| client.publish("queue:q", body.as_bytes()).expect("id"));
    client.drain("q").expect("messages");
    broker.kill();
    assert_eq!(broker.json("rewind queue:q --to 1h --json")[0]["messages"], 3);
    broker.kill();
    assert_eq!(bodies(&broker.client().drain("q").expect("messages")), ["a", "b", "c"]);
    let to_second = format!("rewind queue:q --to-message {}", ids[1]);
    assert_eq!(broker.done(&to_second), "redelivering 2 messages from queue:q\n");
    assert_eq!(
        broker.done("fork queue:q queue:copy"),
        "forked queue:q into queue:copy with 3 messages\n"
    );
    broker.kill();
    let mut client = broker.client();
    assert_eq!(bodies(&client.drain("copy").expect("messages")), ["a", "b", "c"]);
    assert_eq!(bodies(&client.drain("q").expect("messages")), ["b", "c"]);
    // A subscriber of a topic has a queue of its own.
    client.line("DECLARE topic:t").expect("declared");
    client.line("DECLARE topic:t name:s retain:3600000").expect("declared");
    client.put("topic:t", b"told").expect("published");
    client.drain("t/s").expect("messages");
    let rewound = broker.done("rewind topic:t --subscriber s --all");
    assert_eq!(rewound, "redelivering 1 message from topic:t subscriber s\n");
    broker.refused("rewind queue:nowhere --all", "201 no-such-queue");
    broker.done("declare queue plain");
    broker.refused("rewind queue:plain --all", "221 nothing-retained");
    broker.refused("fork queue:q queue:plain", "222 queue-exists");
}

const JOBS: usize = 3_000;

/// Takes jobs and publishes the result of each together with its ack, until the connection ends.
fn work(mut client: Client, committed: &AtomicU64) -> Result<(), ClientError> {
    client.line("SUB queue:jobs sub_id:s credit:20")?;
    loop {
        let Message { handle, body, .. } = client.message()?;
        let handle = handle.expect("a handle");
        client.line("BEGIN")?;
        client.put("queue:results", &body)?;
        client.line(&format!("ACK msg_id:{handle}"))?;
        client.line("COMMIT")?;
        committed.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_job_is_settled_with_its_result_or_not_at_all() {
    let mut broker = Broker::start();
    broker.done("declare queue jobs");
    broker.done("declare queue results");
    let mut client = broker.client();
    for number in 0..JOBS {
        // The last one waits for the disk, so that the first kill finds all of them there.
        let to = if number + 1 < JOBS { "queue:jobs confirm:memory" } else { "queue:jobs" };
        client.put(to, number.to_string().as_bytes()).expect("published");
    }
    for run in 0..6 {
        let (worker, committed) = (broker.client(), AtomicU64::new(0));
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| work(worker, &committed));
            until("some jobs are done", || committed.load(Ordering::Relaxed) >= 10 + 7 * run);
            broker.kill();
            worker.join().expect("it ends").expect_err("it was killed");
        });
    }
    let mut client = broker.client();
    let done = bodies(&client.drain("results").expect("results"));
    let left = bodies(&client.drain("jobs").expect("jobs"));
    let all: BTreeSet<_> = done.iter().chain(&left).collect();
    assert!(!done.is_empty() && !left.is_empty(), "{} done, {} left", done.len(), left.len());
    let lost: Vec<_> = (0..JOBS).filter(|number| !all.contains(&number.to_string())).collect();
    assert!(lost.is_empty(), "neither done nor left: {lost:?}");
    assert_eq!(done.len() + left.len(), JOBS, "once each, here or there");
}

#[test]
fn one_refusal_and_nothing_of_it_is_done() {
    let broker = Broker::start();
    broker.done("declare queue q");
    let mut client = broker.client();
    client.put("queue:q", b"job").expect("published");
    client.line("GET queue:q").expect("there is one");
    let handle = client.message().expect("a message").handle.expect("a handle");
    client.line("BEGIN").expect("begun");
    client.put("queue:q", b"result").expect("kept");
    client.put("queue:nowhere", b"result").expect("kept");
    client.line(&format!("ACK msg_id:{handle}")).expect("kept");
    let refused = client.refused("COMMIT").expect("refused");
    assert!(refused.sentence.contains("the transaction was rolled back"), "{refused}");
    assert!(client.drain("q").expect("nothing").is_empty());
    client.line(&format!("ACK msg_id:{handle} confirm:synced")).expect("it is still open");
    client.line("BEGIN").expect("begun");
    client.put("queue:q", b"forgotten").expect("kept");
    client.line("ROLLBACK").expect("forgotten");
    assert!(client.drain("q").expect("nothing").is_empty());
    client.refused("COMMIT").expect("there is nothing to commit");
}

#[test]
fn one_deduplication_key_on_two_topics_is_two_messages() {
    let broker = Broker::start();
    broker.done("declare queue:all");
    broker.done("bind exchange:amq.topic queue:all -k #");
    for topic in ["a", "b", "a"] {
        broker.done(&format!("pub exchange:amq.topic {topic} -k {topic} --dedup-key m1"));
    }
    assert_eq!(broker.done("get queue:all -n 9"), "a\nb\n");
}
