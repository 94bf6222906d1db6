//! Reads datagrams, checks their source, rate and syntax, and collects them in batches.

use super::Shared;
use super::counters::Cause;
use crate::clock;
use courant_wire::Limits;
use courant_wire::text::append_datagram;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::time::Instant;

/// No datagram is larger.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// A batch ends after this many datagrams, or when it has reached [`BATCH_BYTES`].
const BATCH_DATAGRAMS_MAX: u64 = 512;
const BATCH_BYTES: usize = 64 << 10;
/// The requested size of the kernel's buffer, which absorbs bursts.
const SOCKET_BUFFER_BYTES: usize = 16 << 20;
/// The interval between checks for drops that have to be logged.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a batch, in which the next one collects. Waking up for each datagram would cost
/// more than publishing it.
const BUSY_PAUSE: Duration = Duration::from_micros(200);
/// The longest wait for a datagram, which is also how long it takes to notice a shutdown.
const IDLE_WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// Complete PUB commands.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) commands: Vec<u8>,
    pub(super) messages: u64,
}

pub(super) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    super::platform::set_receive_buffer(&socket, SOCKET_BUFFER_BYTES);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Reads until `Shared::is_stopping` is set.
pub(super) fn run(socket: UdpSocket, shared: Arc<Shared>, batches: &Sender<Batch>) {
    let mut reader = Reader {
        socket,
        buffer: vec![0; DATAGRAM_BYTES_MAX],
        rate: Rate::new(shared.options.rate, clock::now()),
        shared,
        batch: Batch::default(),
    };
    let mut ticked = clock::now();
    while !reader.shared.is_stopping.load(Ordering::Relaxed) {
        let is_empty = reader.read();
        // A batch that finds no free slot keeps growing, up to its size limit.
        let has_batch = reader.batch.messages > 0;
        if has_batch && let Ok(slot) = batches.try_reserve() {
            slot.send(std::mem::take(&mut reader.batch));
        }
        if clock::since(ticked) >= TICK {
            reader.shared.counters.tick();
            ticked = clock::now();
        }
        if is_empty && has_batch {
            std::thread::sleep(BUSY_PAUSE);
        } else if is_empty {
            let _ = poll(&mut [PollFd::new(&reader.socket, PollFlags::IN)], Some(&IDLE_WAIT));
        }
    }
    reader.read();
    if reader.batch.messages > 0 {
        let _ = batches.blocking_send(reader.batch);
    }
}

struct Reader {
    socket: UdpSocket,
    shared: Arc<Shared>,
    buffer: Vec<u8>,
    rate: Rate,
    batch: Batch,
}

impl Reader {
    /// Adds the datagrams that have arrived to the batch. Returns true if no more are waiting.
    fn read(&mut self) -> bool {
        let Shared { options, counters, .. } = &*self.shared;
        let (is_overloaded, mut received) = (self.batch.commands.len() >= BATCH_BYTES, 0);
        self.rate.refill(clock::now());
        let is_empty = loop {
            if received == BATCH_DATAGRAMS_MAX
                || !is_overloaded && self.batch.commands.len() >= BATCH_BYTES
            {
                break false;
            }
            let Ok((bytes, source)) = self.socket.recv_from(&mut self.buffer) else { break true };
            received += 1;
            let source = source.ip().to_canonical();
            if !options.from.contains(source) {
                counters.dropped(Cause::Source, 1, || format!("The last came from {source}."));
            } else if !self.rate.take() {
                counters.dropped(Cause::Rate, 1, String::new);
            } else if is_overloaded {
                counters.dropped(Cause::Overload, 1, String::new);
            } else {
                let datagram = self.buffer.get(..bytes).unwrap_or_default();
                match append_datagram(&mut self.batch.commands, datagram, &Limits::DEFAULT) {
                    Ok(messages) => self.batch.messages += messages as u64,
                    Err(error) => counters.dropped(Cause::Malformed, 1, || {
                        format!("The last came from {source}: {error}.")
                    }),
                }
            }
        };
        counters.received(received);
        is_empty
    }
}

/// A token bucket that holds one second's worth of datagrams.
struct Rate {
    /// 0 means no limit.
    per_second: u64,
    /// In millionths of a datagram.
    tokens: u64,
    refilled: Instant,
}

const MICRO: u64 = 1_000_000;

impl Rate {
    fn new(per_second: u64, now: Instant) -> Self {
        Self { per_second, tokens: per_second.saturating_mul(MICRO), refilled: now }
    }

    fn refill(&mut self, now: Instant) {
        let passed_us = u64::try_from((now - self.refilled).as_micros()).unwrap_or(u64::MAX);
        self.refilled += Duration::from_micros(passed_us);
        let tokens = self.tokens.saturating_add(passed_us.saturating_mul(self.per_second));
        self.tokens = tokens.min(self.per_second.saturating_mul(MICRO));
    }

    fn take(&mut self) -> bool {
        let left = self.tokens.checked_sub(MICRO);
        self.tokens = left.unwrap_or(self.tokens);
        left.is_some() || self.per_second == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_allows_a_burst_of_one_second() {
        let start = clock::now();
        let mut rate = Rate::new(10, start);
        let mut taken_at = |ms| {
            rate.refill(start + Duration::from_millis(ms));
            (0..100).filter(|_| rate.take()).count()
        };
        assert_eq!([0, 50, 100, 350, 60_000].map(&mut taken_at), [10, 0, 1, 2, 10]);
        assert!(Rate::new(0, start).take());
    }
}
