//! Live subscribers while publishers send at full speed: one that reads all it can gets all, and
//! for one that does not read nobody waits for long.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use courant_e2e::broker::Broker;
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::random::soak_seed;

const PUBLISHERS: usize = 100;
/// The number of messages in one write.
const WRITE: usize = 1_000;
const BODY: &[u8] = b"0123456789abcdef";

/// Returns the number of writes of each publisher.
fn writes() -> usize {
    if soak_seed().is_some() { 10 } else { 3 }
}

/// Returns the number of messages of all publishers.
fn total() -> usize {
    PUBLISHERS * writes() * WRITE
}

fn counter(broker: &Broker, name: &str) -> usize {
    field(&broker.client().line("STATS").unwrap(), name).unwrap().parse().unwrap()
}

/// A live subscriber of the topic `t`, and how many bytes a message has there.
fn subscriber(broker: &Broker) -> (Client, usize) {
    let mut client = broker.client();
    client.line("SUB topic:t mode:live").unwrap();
    broker.client().put("topic:t", BODY).unwrap();
    let frame_bytes = client.raw_line().unwrap().len() + client.raw_line().unwrap().len();
    (client, frame_bytes)
}

/// Publishes as fast as the broker takes it.
fn publish(address: SocketAddr) {
    let mut client = Client::connect_quiet(address).unwrap();
    let one = [b"PUB topic:t 16\n", BODY, b"\n"].concat();
    let bytes = one.repeat(WRITE);
    for _ in 0..writes() {
        client.send(&bytes).unwrap();
    }
    // It ends when the broker has read everything.
    client.line("LIST namespaces").unwrap();
}

fn publish_all(broker: &Broker) {
    let address = broker.address();
    let publishers: Vec<_> =
        (0..PUBLISHERS).map(|_| thread::spawn(move || publish(address))).collect();
    for publisher in publishers {
        publisher.join().unwrap();
    }
}

/// Reads so many bytes, if they come.
fn read(mut socket: TcpStream, bytes: usize) -> usize {
    let mut buffer = vec![0; 4 << 10];
    let mut count = 0;
    while count < bytes {
        match socket.read(&mut buffer) {
            Ok(0) | Err(_) => return count,
            Ok(more) => count += more,
        }
    }
    count
}

#[test]
fn who_reads_all_it_can_gets_everything() {
    let broker = Broker::start();
    broker.client().line("DECLARE topic:t").unwrap();
    let (client, frame_bytes) = subscriber(&broker);
    let socket = client.socket().unwrap();
    let reader = thread::spawn(move || read(socket, total() * frame_bytes));
    publish_all(&broker);
    assert_eq!(counter(&broker, "published"), total() + 1);
    assert_eq!(counter(&broker, "live_delivered"), total() + 1);
    assert_eq!(reader.join().unwrap(), total() * frame_bytes);
}

#[test]
fn nobody_waits_for_long_for_one_that_does_not_read() {
    let broker = Broker::start();
    broker.client().line("DECLARE topic:t").unwrap();
    let (mut frozen, _) = subscriber(&broker);
    publish_all(&broker);
    let (delivered, dropped) =
        (counter(&broker, "live_delivered"), counter(&broker, "live_dropped_slow"));
    assert!(dropped > 0, "{delivered} are on their way");
    assert_eq!(delivered + dropped, total() + 1);
    for _ in 1..delivered {
        assert_eq!(frozen.message().unwrap().body, BODY);
    }
    broker.client().put("topic:t", b"again").unwrap();
    assert_eq!(frozen.message().unwrap().body, b"again");
}

/// A publisher that waits for room is there all the same.
#[test]
fn a_publisher_that_waits_is_answered() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.line("DECLARE queue:q max_length:1 overflow:block").unwrap();
    client.publish("queue:q", b"one").unwrap();
    client.socket().unwrap().write_all(b"PUB queue:q 3\ntwo\nPING\nPING\n").unwrap();
    for _ in 0..2 {
        assert_eq!(client.reply().unwrap(), Incoming::Pong);
    }
    assert_eq!(broker.done("get queue:q"), "one\n");
    assert!(matches!(client.reply().unwrap(), Incoming::Ok(_)));
}
