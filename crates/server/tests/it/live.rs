//! Live subscribers while publishers send at full speed: one that reads all it can gets all, and
//! for one that does not read nobody waits for long.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_e2e::server::Launch;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::Version;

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

/// At full size, this outlasts the timeout for a client that reads nothing.
#[test]
fn a_steady_subscriber_stays_connected_while_it_slows_its_publisher() {
    const BYTES_PER_MS: usize = 12_000;
    let broker = Broker::launched(|it| it.arguments(&["--limits-slow-subscriber-timeout", "10s"]));
    let (mut reader, mut writer) = (broker.client(), broker.client());
    reader.lines("DECLARE topic:t\nSUB topic:t mode:live").unwrap();
    let count = if soak_seed().is_some() { 3_500 } else { 100 };
    let publisher = thread::spawn(move || {
        let body = vec![b'x'; 10 * BYTES_PER_MS];
        (0..count).for_each(|_| drop(writer.put("topic:t", &body).unwrap()));
    });
    for _ in 0..count {
        assert_eq!(reader.message().unwrap().body.len(), 10 * BYTES_PER_MS);
        thread::sleep(std::time::Duration::from_millis(10));
    }
    publisher.join().unwrap();
    assert_eq!(counter(&broker, "live_dropped_slow"), 0);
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

fn mqtt(broker: &Broker, id: &str) -> Mqtt {
    let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
    Mqtt::open(broker.server().mqtt_address().unwrap(), Version::V5, &hello).unwrap().0
}

/// Returns the number of sockets that the broker has open.
fn sockets(broker: &Broker) -> usize {
    let files = std::fs::read_dir(format!("/proc/{}/fd", broker.server().pid())).unwrap();
    let targets = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
}

#[test]
fn the_socket_of_a_subscriber_closes_while_its_publisher_stays_connected() {
    let broker = Broker::launched(Launch::mqtt);
    let mut publisher = broker.client();
    publisher.line("DECLARE topic:t").unwrap();
    let before = sockets(&broker);
    let (mut text, mut device) = (broker.client(), mqtt(&broker, "device"));
    text.line("SUB topic:t mode:live").unwrap();
    device.subscribe("t", 0).unwrap();
    publisher.put("topic:t", b"hello").unwrap();
    assert_eq!(text.message().unwrap().body, b"hello");
    assert_eq!(device.message().unwrap().payload, "hello");

    drop(text);
    device.send(&[0xe0, 0]).unwrap();
    assert_eq!(device.hear().unwrap_err().to_string(), "the broker closed the connection");
    until("both sockets are closed", || sockets(&broker) <= before);
}

/// Bodies around the sizes at which the broker changes how it buffers them.
fn large_bodies() -> Vec<String> {
    let sizes = [16 << 10, 5, 64 << 10, 131_000, 131_064, 131_065, 4096, 300_000, 2 << 20, 1];
    let letters = |(skipped, size)| ('a'..='w').cycle().skip(skipped).take(size).collect();
    sizes.into_iter().enumerate().map(letters).collect()
}

#[test]
fn large_messages_arrive_intact_and_in_order_on_every_protocol() {
    let broker = Broker::launched(|launch| launch.mqtt().amqp());
    let amqp = || Amqp::open(broker.server().amqp_address().unwrap()).unwrap();
    let (mut text, mut device, mut worker) = (broker.client(), mqtt(&broker, "device"), amqp());
    text.lines("DECLARE topic:t\nSUB topic:t mode:live").unwrap();
    device.subscribe("t", 0).unwrap();
    worker.declare("q", 2, |_| ()).unwrap();
    let bound = worker.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(b"q").short(b"amq.topic").short(b"t").u8(0).u32(0)
    });
    assert_eq!(bound.unwrap().id, MethodId(50, 21));
    worker.call(1, MethodId(60, 20), |it| it.u16(0).short(b"q").short(b"c").u8(2).u32(0)).unwrap();

    let (mut by_text, mut by_mqtt, mut by_amqp) = (broker.client(), mqtt(&broker, "p"), amqp());
    let publishers: [&mut dyn FnMut(&str); 3] = [
        &mut |body| drop(by_text.put("topic:t", body.as_bytes()).unwrap()),
        &mut |body| by_mqtt.publish(("t", body), 0, 0).unwrap(),
        &mut |body| by_amqp.publish(("amq.topic", "t"), Basic::default(), body.as_bytes()).unwrap(),
    ];
    let bodies = large_bodies();
    for publish in publishers {
        // A large body ends its group, so no subscriber is a whole outbox behind when more arrives.
        for group in bodies.split_inclusive(|body| body.len() > 1 << 20) {
            for body in group {
                publish(body);
            }
            for body in group {
                assert!(text.message().unwrap().body == body.as_bytes(), "{}", body.len());
                assert!(device.message().unwrap().payload == *body, "{}", body.len());
                assert!(worker.hear().unwrap().body() == *body, "{}", body.len());
            }
        }
    }
}

#[test]
fn the_largest_amqp_body_is_16_mib() {
    let broker = Broker::launched(Launch::amqp);
    let mut client = Amqp::open(broker.server().amqp_address().unwrap()).unwrap();
    client.declare("q", 0, |_| ()).unwrap();
    let body = vec![b'x'; (16 << 20) + 1];
    client.publish(("", "q"), Basic::default(), &body[1..]).unwrap();
    let mut got = None;
    until("the message is in the queue", || {
        got = client.get("q").unwrap();
        got.is_some()
    });
    assert_eq!(got.unwrap().body().len(), 16 << 20);
    client.publish(("", "q"), Basic::default(), &body).unwrap();
    let closed = client.hear().unwrap();
    assert_eq!(closed.code(), 406);
    assert!(closed.text().ends_with("configured max size 16777216"), "{}", closed.text());
}
