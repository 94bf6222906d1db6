//! Blocks a random stream of commands at each of its messages, in every streaming protocol. Each
//! command must take effect exactly once, and the replies must keep their order.

mod amqp;
mod binary;
mod mqtt;
mod text;

use std::ops::Range;

use courant_e2e::broker::site::{ADMIN, Addresses, Site};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::cluster::Cluster;
use courant_e2e::random::{Random, seed, soak_seed};

/// The number of messages in a stream.
const MESSAGES: u16 = 12;
/// The number of deliveries that a stream acknowledges.
const ACKS: usize = 6;
const PONG: &str = "pong";
const END: &str = "end";

#[derive(Debug, Clone)]
enum Step {
    /// Publishes the messages with these numbers.
    Publish(Range<u16>, Style),
    /// Publishes a message to a queue that does not exist.
    Misroute,
    /// Acknowledges the delivery with this index.
    Ack(usize),
    /// Like `Ack`, with a reply if the protocol has one.
    AnsweredAck(usize),
    Ping,
    /// A command that overtakes nothing, and whose reply is [`END`].
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    Plain,
    /// With a TTL, and with its number in the header `n`.
    Described,
    /// In whatever way takes the protocol's slow path.
    Unusual,
}

/// A client of one protocol.
trait Speaker {
    /// Connects, and receives [`ACKS`] deliveries from a queue.
    fn open(at: Addresses, work: &str) -> Self;

    /// Encodes a step, and adds the replies that it must get. `queue` is also bound to that topic.
    fn encode(&mut self, step: &Step, queue: &str, out: &mut Vec<u8>, replies: &mut Vec<String>);

    fn send(&mut self, bytes: &[u8]);

    /// Reads a reply, which can stand for several.
    fn receive(&mut self) -> Vec<String>;
}

fn steps(random: &mut Random) -> Vec<Step> {
    let (mut publishes, mut next) = (Vec::new(), 0);
    while next < MESSAGES {
        let end = MESSAGES.min(next + [1, 1, 3][random.index(3)]);
        let style = [Style::Plain, Style::Described, Style::Unusual][publishes.len() % 3];
        publishes.push(Step::Publish(std::mem::replace(&mut next, end)..end, style));
    }
    let mut steps = publishes;
    let others = [Step::Misroute, Step::Ping].into_iter().cycle().take(6);
    for step in others.chain((0..ACKS).map(Step::Ack)) {
        steps.insert(random.index(steps.len() + 1), step);
    }
    steps.push(Step::End);
    steps
}

/// Returns the numbers of ready and unacked messages.
fn counts(admin: &mut Client, queue: &str) -> [u16; 2] {
    let fields = admin.line(&format!("STATS queue:{queue}")).unwrap();
    ["ready", "open"].map(|name| field(&fields, name).unwrap().parse().unwrap())
}

/// Runs a stream against a queue that is full after `capacity` messages.
fn run<S: Speaker>(at: Addresses, seed: u64, capacity: u16) {
    let mut random = Random::part(seed, capacity.into());
    let name = format!("{seed}-{capacity}-{}", std::any::type_name::<S>().replace(':', ""));
    let (queue, work, mut admin) =
        (format!("q{name}"), format!("w{name}"), at.text(ADMIN).unwrap());
    admin.line(&format!("DECLARE queue:{queue} max_length:{capacity} overflow:block")).unwrap();
    admin.line(&format!("BIND exchange:amq.topic queue:{queue} key:{queue}")).unwrap();
    admin.line(&format!("DECLARE queue:{work}")).unwrap();
    for _ in 0..ACKS {
        admin.publish(&format!("queue:{work}"), b"job").unwrap();
    }
    let (mut speaker, steps) = (S::open(at, &work), steps(&mut random));
    let context = format!("seed {seed}, capacity {capacity}: {steps:?}");
    let (mut bytes, mut expected) = (Vec::new(), Vec::new());
    for step in &steps {
        speaker.encode(step, &queue, &mut bytes, &mut expected);
    }
    let (first, second) = bytes.split_at(random.index(bytes.len()));
    speaker.send(first);
    // The round trip gives the broker time to read the first part by itself.
    counts(&mut admin, &queue);
    speaker.send(second);

    until(&format!("the queue is full, {context}"), || counts(&mut admin, &queue)[0] == capacity);
    let is_blocked = |it: &Step| matches!(it, Step::Publish(numbers, _) if numbers.end > capacity);
    let waiting = steps.iter().skip_while(|it| !is_blocked(it));
    let waiting_acks = waiting.filter(|it| matches!(it, Step::Ack(_))).count();
    assert!(usize::from(counts(&mut admin, &work)[1]) >= waiting_acks, "{context}");
    // Each ack frees one place, so every later message is blocked too.
    admin.line(&format!("SUB queue:{queue} credit:1")).unwrap();
    for step in &steps {
        let Step::Publish(numbers, style) = step else { continue };
        for number in numbers.clone().map(|number| number.to_string()) {
            let message = admin.message().unwrap();
            assert_eq!(message.body, format!("message {number}").as_bytes(), "{context}");
            let has_header = message.headers.contains(&("n".to_owned(), number));
            assert_eq!(has_header, *style == Style::Described, "{context}");
            admin.line(&format!("ACK msg_id:{}", message.handle.unwrap())).unwrap();
        }
    }

    expect_replies(&mut speaker, expected, &context);
    assert_eq!(counts(&mut admin, &queue), [0, 0], "{context}");
    until(&format!("no job remains, {context}"), || counts(&mut admin, &work) == [0, 0]);
}

fn expect_replies(speaker: &mut impl Speaker, mut expected: Vec<String>, context: &str) {
    let mut received = Vec::new();
    while received.last().is_none_or(|last| last != END) {
        received.extend(speaker.receive());
    }
    // Only pongs may change their place.
    for replies in [&mut received, &mut expected] {
        replies.sort_by_key(|reply| reply != PONG);
    }
    assert_eq!(received, expected, "{context}");
}

/// Runs streams against the client's own full queue, which its acks free only afterward.
fn into_its_own_queue<S: Speaker>() {
    let site = Site::start("");
    let mut admin = site.addresses().text(ADMIN).unwrap();
    for round in 0..10 {
        let queue = format!("own{round}");
        admin.line(&format!("DECLARE queue:{queue} max_length:{ACKS} overflow:block")).unwrap();
        for _ in 0..ACKS {
            admin.publish(&format!("queue:{queue}"), b"job").unwrap();
        }
        let (mut random, mut published) = (Random::part(seed(), round), 0);
        let mut steps = steps(&mut random);
        steps.retain_mut(|step| {
            match *step {
                Step::Publish(ref numbers, _) if usize::from(numbers.end) > ACKS => return false,
                Step::Publish(ref numbers, _) => published = numbers.end,
                Step::Ack(index) if index % 3 > 0 => *step = Step::AnsweredAck(index),
                _ => {}
            }
            true
        });
        let (mut speaker, mut bytes) = (S::open(site.addresses(), &queue), Vec::new());
        let (mut expected, context) = (Vec::new(), format!("seed {}: {steps:?}", seed()));
        for step in &steps {
            speaker.encode(step, &queue, &mut bytes, &mut expected);
        }
        speaker.send(&bytes);
        expect_replies(&mut speaker, expected, &context);
        // The confirm of a message can precede its commit.
        until(&format!("all messages are stored, {context}"), || {
            counts(&mut admin, &queue).iter().sum::<u16>() == published
        });
    }
}

#[test]
fn text_acks_free_the_queue_that_blocks_their_connection() {
    into_its_own_queue::<text::Text>();
}

#[test]
fn binary_acks_free_the_queue_that_blocks_their_connection() {
    into_its_own_queue::<binary::Binary>();
}

#[test]
fn an_answered_ack_for_another_queue_waits_behind_a_blocked_publish() {
    let broker = Broker::start();
    let (mut admin, mut worker) = (broker.client(), broker.client());
    admin.lines("DECLARE queue:full max_length:1 overflow:block\nDECLARE queue:work").unwrap();
    admin.publish("queue:full", b"first").unwrap();
    admin.publish("queue:work", b"job").unwrap();
    worker.line("SUB queue:work").unwrap();
    let handle = worker.message().unwrap().handle.unwrap();
    worker.send(format!("PUB queue:full 1\nx\nACK msg_id:{handle}\n").as_bytes()).unwrap();
    drop(worker);
    until("the job is requeued", || counts(&mut admin, "work") == [1, 0]);
}

fn at_every_position<S: Speaker>() {
    let site = Site::start("");
    for round in 0..if soak_seed().is_some() { 10 } else { 1 } {
        for capacity in 1..MESSAGES {
            run::<S>(site.addresses(), seed().wrapping_add(round), capacity);
        }
    }
}

#[test]
fn each_text_command_takes_effect_once() {
    at_every_position::<text::Text>();
}

#[test]
fn each_binary_command_takes_effect_once() {
    at_every_position::<binary::Binary>();
}

#[test]
fn each_amqp_command_takes_effect_once() {
    at_every_position::<amqp::Channel>();
}

#[test]
fn each_mqtt_command_takes_effect_once() {
    at_every_position::<mqtt::Device>();
}

#[test]
fn each_command_takes_effect_once_across_shards() {
    let cluster = Cluster::sharded_with_users(1, 3, "");
    for capacity in [1, 2, 5, 8] {
        let at = cluster[0].addresses;
        run::<text::Text>(at, seed(), capacity);
        run::<binary::Binary>(at, seed(), capacity);
        run::<amqp::Channel>(at, seed(), capacity);
        run::<mqtt::Device>(at, seed(), capacity);
    }
}

#[test]
fn the_time_to_live_of_a_blocked_message_starts_when_it_is_stored() {
    const START_MS: u64 = 1_800_000_000_000;
    let broker = Broker::at(START_MS);
    let (mut publisher, mut consumer) = (broker.client(), broker.client());
    publisher.line("DECLARE queue:q max_length:1 overflow:block").unwrap();
    publisher.publish("queue:q", b"first").unwrap();
    publisher.send(b"PUB queue:q ttl:10000 6\nsecond\nPING\n").unwrap();
    assert!(matches!(publisher.reply().unwrap(), Incoming::Pong));
    consumer.line("DECLARE queue:control").unwrap();
    consumer.publish("queue:control ttl:10000", b"expires").unwrap();
    broker.skip_time(20_000);
    assert!(consumer.drain("control").unwrap().is_empty());
    consumer.line("SUB queue:q ack:auto").unwrap();
    assert_eq!([(); 2].map(|()| consumer.message().unwrap().body), [&b"first"[..], b"second"]);
}

#[test]
fn a_blocked_client_that_dies_releases_its_deliveries() {
    let broker = Broker::start();
    let mut admin = broker.client();
    admin.lines("DECLARE queue:full max_length:1 overflow:block\nDECLARE queue:work").unwrap();
    admin.publish("queue:full", b"first").unwrap();
    admin.publish("queue:work", b"job").unwrap();
    // The larger stream exceeds what the broker reads ahead.
    for (round, count) in [(1, 1), (2, 400)] {
        let mut worker = broker.client();
        worker.line("SUB queue:work").unwrap();
        worker.message().unwrap();
        let publish = format!("PUB queue:full 1000\n{}\n", "x".repeat(1000));
        worker.send(format!("{publish}PING\n").as_bytes()).unwrap();
        assert!(matches!(worker.reply().unwrap(), Incoming::Pong));
        if count > 1 {
            // Closing a socket with an unread reply resets the connection.
            worker.send(format!("PING\n{}", publish.repeat(count)).as_bytes()).unwrap();
            worker.socket().unwrap().peek(&mut [0]).unwrap();
        }
        drop(worker);
        until("the job is requeued", || counts(&mut admin, "work") == [1, 0]);
        // A publish that had waited for its full time would have been rejected instead.
        let dropped = || broker.server().stderr().matches("dropped the blocked publishes").count();
        until("the publishes are reported", || dropped() == round);
    }
}

#[test]
fn a_blocked_publish_outlives_a_client_that_has_quit() {
    let broker = Broker::start();
    let mut admin = broker.client();
    admin.lines("DECLARE queue:full max_length:1 overflow:block\nDECLARE queue:work").unwrap();
    admin.publish("queue:full", b"first").unwrap();
    for last in ["QUIT", "PONG"] {
        admin.publish("queue:work", b"job").unwrap();
        let mut worker = broker.client();
        worker.line("GET queue:work").unwrap();
        worker.message().unwrap();
        worker.send(format!("PUB queue:full 1\nx\nPING\n{last}\n").as_bytes()).unwrap();
        // Closing a socket with an unread reply resets the connection.
        worker.socket().unwrap().peek(&mut [0]).unwrap();
    }
    // Only the last client is given up, and it was the last to go.
    until("one job is requeued", || counts(&mut admin, "work") == [1, 1]);
    admin.line("SUB queue:full ack:auto").unwrap();
    assert_eq!([(); 2].map(|()| admin.message().unwrap().body), [&b"first"[..], b"x"]);
}
