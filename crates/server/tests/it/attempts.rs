//! What counts as a failed attempt at a message and what does not, over `kill -9` of the consumer
//! and of the broker: work that nobody tried is never given up.

use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, Message, field};
use courant_wire::{Handle, MessageId};

const MESSAGES: usize = 100;

/// A queue with messages 0, 1, …
fn fill(broker: &Broker, options: &str, messages: usize) {
    let mut client = broker.client();
    client.line(&format!("DECLARE queue:q {options}")).unwrap();
    for number in 0..messages {
        client.put("queue:q", number.to_string().as_bytes()).unwrap();
    }
}

fn ready(broker: &Broker) -> usize {
    let fields = broker.client().line("DECLARE queue:q passive:yes").unwrap();
    field(&fields, "ready").unwrap().parse().unwrap()
}

/// A consumer that has so many messages in its buffer when it is killed; the first of them.
fn crash(broker: &Broker, messages: usize) -> Message {
    let mut client = broker.client();
    client.line("SUB queue:q sub_id:s credit:1000").unwrap();
    let first = client.message().unwrap();
    (1..messages).for_each(|_| drop(client.message().unwrap()));
    first
}

fn claim(client: &mut Client) -> Message {
    client.line("GET queue:q").unwrap();
    client.message().unwrap()
}

/// With `confirm:synced` all that came back before is on disk, too.
fn settle(client: &mut Client, verb: &str, message: &Message) {
    client.line(&format!("{verb} msg_id:{} confirm:synced", message.handle.unwrap())).unwrap();
}

#[test]
fn who_looks_at_a_message_does_not_fail_at_it() {
    let mut broker = Broker::start();
    fill(&broker, "max_attempts:1", 1);
    for _ in 0..3 {
        broker.done("get queue:q --manual-ack");
        until("it comes back", || ready(&broker) == 1);
    }
    broker.kill();
    broker.done("get queue:q --manual-ack");
    until("it comes back", || ready(&broker) == 1);
    assert_eq!(broker.done("get queue:q"), "0\n");
}

#[test]
fn who_takes_a_few_does_not_fail_at_the_others() {
    let broker = Broker::start();
    fill(&broker, "max_attempts:2", MESSAGES);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let options = courant_client::Options::new(broker.address().to_string());
        let client = courant_client::Client::connect(options).await.unwrap();
        let queue = courant_client::Destination::queue("q").unwrap();
        for number in 0..20 {
            let subscribe = courant_client::Subscribe::new(queue.clone()).credit(1000);
            let mut subscription = client.subscribe(subscribe).await.unwrap();
            let message = subscription.next().await.unwrap();
            assert_eq!(message.payload(), &number.to_string());
            message.ack().await.unwrap();
            // Others are in the client's buffer or on their way to it.
            drop(subscription);
            until("the others come back", || ready(&broker) == MESSAGES - 1 - number);
        }
    });
}

#[test]
fn a_crash_fails_only_a_message_that_was_delivered_alone() {
    let broker = Broker::start();
    fill(&broker, "max_attempts:1", MESSAGES);
    for _ in 0..2 {
        assert_eq!(crash(&broker, MESSAGES).body, b"0");
        until("all come back", || ready(&broker) == MESSAGES);
    }
    assert_eq!(crash(&broker, 1).attempt, 3);
    until("it is dead-lettered", || broker.json("dlq ls queue:q --json").len() == 1);
    let next = crash(&broker, MESSAGES - 1);
    assert_eq!((&next.body[..], next.attempt), (&b"1"[..], 3));
    assert_eq!(next.redelivered.as_deref(), Some("yes"));
}

#[test]
fn a_crash_does_not_fail_the_job_of_another_queue() {
    let broker = Broker::start();
    fill(&broker, "max_attempts:1", 1);
    broker.done("declare queue bad --max-attempts 1");
    broker.done("pub queue:bad poison");
    let subscribe = || {
        let mut worker = broker.client();
        worker.lines("SUB queue:q sub_id:q\nSUB queue:bad sub_id:bad").unwrap();
        let job = worker.message().unwrap();
        assert_eq!(job.body, b"0");
        (worker, job)
    };
    for _ in 0..2 {
        assert_eq!(subscribe().0.message().unwrap().body, b"poison");
        until("the healthy job is back", || {
            broker.json("ls queues --json").iter().all(|it| it["ready"] == 1)
        });
    }
    let (mut worker, job) = subscribe();
    assert_eq!(broker.json("show queue:bad --json")[0]["ready"], 1, "it waits for the job");
    settle(&mut worker, "ACK", &job);
    assert_eq!(worker.message().unwrap().body, b"poison");
    drop(worker);
    until("it is dead-lettered", || broker.json("dlq ls queue:bad --json").len() == 1);
}

#[test]
fn with_fair_share_a_delayed_retry_keeps_its_place_in_its_key() {
    let mut broker = Broker::start();
    fill(&broker, "fair_share:yes key_concurrency:1 retry_delay:600000", 0);
    broker.run_with("pub queue:q --lines --ordering-key k", "1\n2\n3\n").success().unwrap();
    let mut client = broker.client();
    client.line("SUB queue:q sub_id:s").unwrap();
    let first = client.message().unwrap();
    settle(&mut client, "NACK delay:100", &first);
    let retry = client.message().unwrap();
    assert_eq!(retry.body, b"1");
    settle(&mut client, "NACK", &retry);
    broker.kill();
    assert!(broker.client().drain("q").unwrap().is_empty(), "2 and 3 wait for the retry");
    broker.done(&format!("purge queue:q {}", retry.handle.unwrap().id));
    assert_eq!(broker.done("sub queue:q -n 2"), "2\n3\n");
}

#[test]
fn deliveries_and_failed_attempts_are_two_numbers_over_a_kill() {
    let mut broker = Broker::start();
    fill(&broker, "max_attempts:2", 1);
    for attempt in 1..=2 {
        let mut client = broker.client();
        assert_eq!(claim(&mut client).attempt, attempt);
        client.line("QUIT").unwrap();
        until("it comes back", || ready(&broker) == 1);
    }
    let mut client = broker.client();
    let message = claim(&mut client);
    settle(&mut client, "NACK", &message);
    broker.kill();
    let mut client = broker.client();
    let message = claim(&mut client);
    assert_eq!((message.attempt, message.redelivered.as_deref()), (4, Some("yes")));
    settle(&mut client, "NACK", &message);
    assert_eq!(ready(&broker), 0);
}

#[test]
fn a_broker_that_ends_fails_nobody() {
    let mut broker = Broker::start();
    fill(&broker, "max_attempts:1", 2);
    for _ in 0..2 {
        let mut client = broker.client();
        client.line("SUB queue:q sub_id:s").unwrap();
        assert_eq!(client.message().unwrap().body, b"0");
        broker.restart();
    }
    assert_eq!(ready(&broker), 2);
}

/// Its deadlines pass again and again while it is stuck with the first one.
#[test]
fn what_waits_behind_a_stuck_message_does_not_fail() {
    let broker = Broker::start();
    fill(&broker, "max_attempts:3 visibility:100", 3);
    let mut client = broker.client();
    client.line("SUB queue:q sub_id:s").unwrap();
    while client.message().unwrap().attempt < 4 {}
}

#[test]
fn a_delivery_of_another_shard_is_not_open() {
    let broker = Broker::start();
    fill(&broker, "", 1);
    let mut client = broker.client();
    let Handle { id, lease } = claim(&mut client).handle.unwrap();
    let id = MessageId { shard: 1, ..id };
    for verb in ["EXTEND", "NACK", "REJECT", "ACK"] {
        for lease in [lease, None] {
            let foreign = Handle { id, lease };
            let refused = client.refused(&format!("{verb} msg_id:{foreign}")).unwrap();
            assert_eq!(refused.number, 502, "{verb} {foreign}");
        }
    }
}
