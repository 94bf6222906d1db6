//! The floor: a server that makes only the socket calls, writes and syncs that a guarantee needs.
//!
//! It has one thread, and understands just enough of each protocol for the clients of the ordinary
//! workloads. It checks nothing, and could not recover its file.

mod amqp;
mod log;
mod mqtt;

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, bail};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

use log::Log;

/// The argument that makes `rivals` run [`serve`]. The protocol, port and directory follow it.
pub const ARGUMENT: &str = "--serve-floor";

const LISTENER: Token = Token(usize::MAX);

/// The effects of the requests of one wakeup.
struct Effects {
    log: Log,
    /// The bytes for each connection. They are sent after the sync, if a request needs one.
    out: Vec<Vec<u8>>,
}

trait Dialect {
    /// Handles the first request of a connection, and returns its size if it is complete.
    fn take(&mut self, from: usize, input: &[u8], effects: &mut Effects) -> Option<usize>;
}

/// Courant's text protocol, for bodies without a line break.
struct Text;

impl Dialect for Text {
    fn take(&mut self, from: usize, input: &[u8], effects: &mut Effects) -> Option<usize> {
        let is_publish = input.starts_with(b"PUB");
        let size = memchr::memchr_iter(b'\n', input).nth(is_publish.into())? + 1;
        if is_publish {
            effects.log.append_synced(&input[..size]);
        }
        effects.out[from].extend(b"OK\n");
        Some(size)
    }
}

/// Serves clients until the process is killed.
pub fn serve(protocol: &str, port: u16, directory: &Path) -> Result<()> {
    let mut dialect: Box<dyn Dialect> = match protocol {
        "amqp" => Box::new(amqp::Amqp::default()),
        "mqtt" => Box::new(mqtt::Mqtt::default()),
        "native" => Box::new(Text),
        _ => bail!("the floor does not support the protocol {protocol}"),
    };
    let mut effects = Effects { log: Log::create(directory)?, out: Vec::new() };
    let mut listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], port)))?;
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1024));
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let (mut connections, mut buffer) = (Vec::<(TcpStream, Vec<u8>)>::new(), vec![0; 1 << 20]);
    loop {
        match poll.poll(&mut events, effects.log.time_left()) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        for Token(from) in events.iter().map(mio::event::Event::token) {
            let Some((stream, input)) = connections.get_mut(from) else {
                while let Ok((mut stream, _)) = listener.accept() {
                    stream.set_nodelay(true)?;
                    let token = Token(connections.len());
                    poll.registry().register(&mut stream, token, Interest::READABLE)?;
                    connections.push((stream, Vec::new()));
                    effects.out.push(Vec::new());
                }
                continue;
            };
            // The clients wait for replies, so one read empties the socket and no write blocks.
            let count = stream.read(&mut buffer).unwrap_or(0);
            input.extend_from_slice(&buffer[..count]);
            while let Some(size) = dialect.take(from, input, &mut effects) {
                input.drain(..size);
            }
        }
        effects.log.commit()?;
        for ((stream, _), out) in connections.iter_mut().zip(&mut effects.out) {
            stream.write_all(out)?;
            out.clear();
        }
    }
}
