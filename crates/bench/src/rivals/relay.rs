//! The baseline for large messages: a process that only copies bytes from one socket to another.
//!
//! It has one thread, blocking sockets and one buffer, and it does not look at the bytes. Each of
//! its two clients first sends one byte that names its role.

use std::io::{Read, Write};
use std::net::TcpListener;

use anyhow::Result;

use crate::rivals::link::Answers;
use crate::rivals::protocol::{NATS, Protocol};

/// The argument that makes `rivals` run [`serve`]. The port follows it.
pub const ARGUMENT: &str = "--serve-relay";

const BUFFER_BYTES: usize = 256 << 10;

/// Messages arrive exactly as they were published.
pub const RELAY: Protocol = Protocol {
    name: "relay",
    answers: Answers::Bytes,
    publisher: &[(b"P", b"+")],
    subscriber: &[(b"S", b"+")],
    publish: NATS.publish,
    deliver: NATS.publish,
    varies: (0, 0),
    sign_of_life: b"",
    asks: b"",
};

/// Accepts a publisher and a subscriber, and relays until the publisher disconnects.
pub fn serve(listener: &TcpListener) -> Result<()> {
    let (mut publisher, mut subscriber) = (None, None);
    let (from, to) = loop {
        if let (Some(from), Some(to)) = (&mut publisher, &mut subscriber) {
            break (from, to);
        }
        let (mut stream, _) = listener.accept()?;
        let mut role = [0];
        // A connection without a role only checks that the port is open.
        if stream.read_exact(&mut role).is_ok() {
            stream.set_nodelay(true)?;
            stream.write_all(b"+")?;
            *(if role == *b"P" { &mut publisher } else { &mut subscriber }) = Some(stream);
        }
    };
    copy(from, to)
}

/// Unlike `io::copy`, this never uses `splice`, which a broker that parses the bytes cannot use.
fn copy(from: &mut impl Read, to: &mut impl Write) -> Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => to.write_all(&buffer[..count])?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rivals::link::Link;

    #[test]
    fn the_subscriber_receives_what_the_publisher_sends() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let relay = std::thread::spawn(move || serve(&listener));
        drop(Link::open(address).unwrap());
        let mut publisher = Link::greeted_in(address, RELAY.answers, RELAY.publisher).unwrap();
        let mut subscriber = Link::greeted_in(address, RELAY.answers, RELAY.subscriber).unwrap();
        publisher.write_all(b"hello").unwrap();
        drop(publisher);
        let mut received = Vec::new();
        subscriber.read_to_end(&mut received).unwrap();
        assert_eq!(received, b"hello");
        relay.join().unwrap().unwrap();
    }
}
