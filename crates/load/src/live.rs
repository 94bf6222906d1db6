//! The live workload: at-most-once delivery from publishers to subscribers at maximum throughput.
//!
//! One thread writes chunks for all publishers, and another reads for all subscribers. The writer
//! keeps at most [`LiveLoad::on_way_bytes`] in flight to the slowest subscriber, so that the broker
//! need not drop messages. A run with dropped messages fails. Received data is counted by length,
//! and its beginning and end are verified.

use std::net::Shutdown;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::event::{PollFd, PollFlags, poll};

use crate::chunk::{Chunk, body};
use crate::figure::float;
use crate::socket::{Got, Socket, read};
use crate::watch::{Span, Watch};
use crate::window::Window;
use crate::{Mark, Ran, clock};

const READ_BYTES: usize = 256 * 1024;
/// The interval between a subscriber's keepalives.
pub(crate) const SIGN_EVERY: Duration = Duration::from_secs(5);
/// The maximum number of messages per write.
const CHUNK_MESSAGES: usize = 8192;

/// A broker's route that delivers each message to all subscribers, and the protocol to use for it.
/// Messages of equal size must have frames of equal length.
pub trait LivePath: Sync {
    /// Opens a publisher connection.
    fn publisher(&self) -> Result<Box<dyn Socket>>;
    /// Opens a connection and subscribes.
    fn subscriber(&self) -> Result<Box<dyn Socket>>;
    /// Appends messages that are published together.
    fn publish(&self, out: &mut Vec<u8>, bodies: &[Vec<u8>]);
    /// Appends a message as it is delivered.
    fn deliver(&self, out: &mut Vec<u8>, body: &[u8]);
    /// Returns the byte range of a delivered message that the broker chooses.
    fn varies(&self) -> Range<usize> {
        0..0
    }
    /// Returns a keepalive that a subscriber can send at any time and that gets no response.
    fn sign_of_life(&self) -> &[u8];
    /// Returns the request that the broker may send to a subscriber between messages.
    fn asks(&self) -> &[u8] {
        b""
    }
    /// Returns the error, if any, in the bytes that a publisher received.
    fn refusal(&self, _said: &[u8]) -> Option<String> {
        None
    }
}

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct LiveLoad {
    /// The number of publisher connections.
    pub publishers: usize,
    /// The number of subscriber connections.
    pub subscribers: usize,
    /// The body size in bytes.
    pub body_bytes: usize,
    /// The bytes per write. A write contains at least one message.
    pub chunk_bytes: usize,
    /// The limit on bytes in flight to one subscriber. At least one write is allowed.
    pub on_way_bytes: u64,
    /// An additional limit in messages, which also limits the size of a write.
    pub window: Option<u64>,
    /// The duration of publishing.
    pub time: Duration,
}

impl LiveLoad {
    /// Messages of 16 bytes.
    #[must_use]
    pub fn new(publishers: usize, subscribers: usize, time: Duration) -> LiveLoad {
        let chunk_bytes = if publishers > 1 { 8 << 10 } else { 64 << 10 };
        let on_way_bytes = 1 << 20;
        let window = None;
        LiveLoad {
            publishers,
            subscribers,
            body_bytes: 16,
            chunk_bytes,
            on_way_bytes,
            window,
            time,
        }
    }
}

/// Runs the load. Copies count as messages.
pub fn run(path: &dyn LivePath, load: &LiveLoad, watch: &Watch, mark: Mark<'_>) -> Result<Ran> {
    let mut publishers =
        (0..load.publishers).map(|_| path.publisher()).collect::<Result<Vec<_>>>()?;
    let (mut subscribers, mut ends) = (Vec::new(), Vec::new());
    for _ in 0..load.subscribers {
        let subscriber = path.subscriber()?;
        ends.push(subscriber.tcp().try_clone()?);
        subscribers.push(subscriber);
    }
    let out = outgoing(path, load);
    let expected = Chunk::new(out.messages(), load.body_bytes, |out, body| path.deliver(out, body));
    let window = Window::default();

    mark()?;
    let begun = clock::now();
    let (sent, arrived) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let (sockets, buffer) = (subscribers.as_mut_slice(), vec![0; READ_BYTES]);
            let (bytes, tails) = (vec![0; sockets.len()], vec![Vec::new(); sockets.len()]);
            let mut reading = Reading { sockets, expected: &expected, path, bytes, tails, buffer };
            let read = reading.run(&window, watch);
            window.close();
            read.map(|arrived| (arrived, reading.tails))
        });
        let on_way = load.on_way_bytes / expected.frame_bytes as u64;
        let on_way = on_way.min(load.window.unwrap_or(u64::MAX));
        let sent = publish(&mut publishers, &out, (&window, on_way), watch.span(load.time));
        // The end of publishing is the end of the streams' growth: the reader stops by itself.
        for end in &ends {
            let _ = end.shutdown(Shutdown::Read);
        }
        (sent, reader.join().map_err(|_| anyhow!("the reader panicked")))
    });
    let seconds = clock::since(begun).as_secs_f64();
    mark()?;
    let (arrived, tails) = arrived??;
    let sent = sent.with_context(|| match refusal(path, &mut publishers) {
        Some(refusal) => format!("the broker returned an error: {refusal}"),
        None => format!("publishing failed (messages received by one subscriber: {arrived})"),
    })?;
    ensure!(sent == arrived, "message counts differ: {sent} published, {arrived} received");
    check_ends(path, &expected, &tails)?;
    let sent_bytes = float(sent) * float(out.bytes.len() as u64) / float(out.messages() as u64);
    Ok(Ran { messages: sent * load.subscribers as u64, seconds, sent_bytes })
}

/// Builds the chunk that is written repeatedly.
fn outgoing(path: &dyn LivePath, load: &LiveLoad) -> Chunk {
    // Measure the size of one more message, because a frame may have a shared header.
    let bytes_of = |messages| {
        let mut frames = Vec::new();
        path.publish(&mut frames, &vec![body(0, load.body_bytes); messages]);
        frames.len()
    };
    let more = bytes_of(2) - bytes_of(1);
    let window = load.window.and_then(|window| usize::try_from(window).ok());
    let most = CHUNK_MESSAGES.min(window.unwrap_or(CHUNK_MESSAGES));
    let messages = (load.chunk_bytes / more.max(1)).clamp(1, most.max(1));
    let bodies: Vec<_> = (0..messages).map(|n| body(n as u64, load.body_bytes)).collect();
    let mut bytes = Vec::new();
    path.publish(&mut bytes, &bodies);
    Chunk::of(bytes, messages)
}

/// Returns the error that a publisher received, if any.
fn refusal(path: &dyn LivePath, publishers: &mut [Box<dyn Socket>]) -> Option<String> {
    publishers.iter_mut().find_map(|publisher| {
        publisher.tcp().set_nonblocking(true).ok()?;
        let mut said = [0; 4096];
        let Ok(Got::Bytes(count)) = read(publisher.as_mut(), &mut said) else { return None };
        path.refusal(&said[..count])
    })
}

/// Returns true if each stream ended with the last message of a chunk.
fn check_ends(path: &dyn LivePath, expected: &Chunk, tails: &[Vec<u8>]) -> Result<()> {
    let last = expected.messages() - 1;
    let last = expected.frames(last..last + 1);
    for tail in tails {
        let is_last = match tail.strip_suffix(path.asks()) {
            Some(before) if before.len() < tail.len() => last.ends_with(before),
            _ => tail.len() == last.len() && begins(path, last, tail),
        };
        ensure!(
            tail.is_empty() || is_last,
            "the last frame is {:?}",
            String::from_utf8_lossy(&tail[..tail.len().min(200)])
        );
    }
    Ok(())
}

/// Returns true if these bytes are the beginning of a message as it is delivered.
fn begins(path: &dyn LivePath, message: &[u8], got: &[u8]) -> bool {
    let varies = path.varies();
    let mut pairs = message.iter().zip(got).enumerate();
    pairs.all(|(at, (ours, theirs))| ours == theirs || varies.contains(&at))
}

/// Publishes until the time is up, then waits for delivery. Returns the message count.
fn publish(
    publishers: &mut [Box<dyn Socket>],
    chunk: &Chunk,
    (window, on_way): (&Window, u64),
    span: Span<'_>,
) -> Result<u64> {
    loop {
        for publisher in &mut *publishers {
            window.send(chunk.messages() as u64, on_way)?;
            publisher.write_all(&chunk.bytes).context("cannot write to the broker")?;
        }
        if !span.goes_on() {
            return window.drain();
        }
    }
}

/// Reads for all subscribers.
struct Reading<'a> {
    sockets: &'a mut [Box<dyn Socket>],
    expected: &'a Chunk,
    path: &'a dyn LivePath,
    /// The bytes that each subscriber received.
    bytes: Vec<u64>,
    /// The last frame's worth of bytes that each subscriber received.
    tails: Vec<Vec<u8>>,
    buffer: Vec<u8>,
}

impl Reading<'_> {
    /// Reads until the streams end. Returns the lowest message count of any subscriber.
    fn run(&mut self, window: &Window, watch: &Watch) -> Result<u64> {
        let frame = self.expected.frame_bytes as u64;
        let copies = self.sockets.len() as u64;
        let mut signed = clock::now();
        let mut ready = vec![0];
        let mut is_open = true;
        let mut noted = 0;
        if copies > 1 {
            for socket in &*self.sockets {
                socket.tcp().set_nonblocking(true)?;
            }
        }
        while is_open {
            if copies > 1 {
                self.wait(&mut ready)?;
            }
            for &at in &ready {
                is_open &= self.read(at)?;
            }
            let least = self.bytes.iter().min().copied().unwrap_or_default() / frame;
            window.arrived_more(least - noted);
            watch.note_arrived((least - noted) * copies);
            noted = least;
            self.sign(&mut signed)?;
        }
        Ok(self.bytes.iter().min().copied().unwrap_or_default() / frame)
    }

    fn sign(&mut self, signed: &mut Instant) -> Result<()> {
        if clock::since(*signed) > SIGN_EVERY {
            *signed = clock::now();
            for socket in &mut *self.sockets {
                socket.write_all(self.path.sign_of_life())?;
            }
        }
        Ok(())
    }

    /// Waits until a stream is readable.
    fn wait(&self, ready: &mut Vec<usize>) -> Result<()> {
        let sockets = self.sockets.iter();
        let mut polled: Vec<PollFd<'_>> =
            sockets.map(|socket| PollFd::new(socket.tcp(), PollFlags::IN)).collect();
        match poll(&mut polled, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        ready.clear();
        ready.extend((0..polled.len()).filter(|at| !polled[*at].revents().is_empty()));
        Ok(())
    }

    /// Reads from one stream. Returns true if it is still open.
    fn read(&mut self, at: usize) -> Result<bool> {
        let count = match read(self.sockets[at].as_mut(), &mut self.buffer)? {
            Got::Bytes(count) => count,
            Got::Nothing => return Ok(true),
            Got::End => return Ok(false),
        };
        let frame = self.expected.frame_bytes;
        let got = &self.buffer[..count];
        if self.bytes[at] == 0 {
            let first = self.expected.frames(0..1);
            let start = &got[..count.min(frame)];
            if !begins(self.path, first, start) {
                let start = &start[..start.len().min(200)];
                bail!(
                    "unexpected data from the broker, starting with {:?}",
                    String::from_utf8_lossy(start)
                );
            }
        }
        self.bytes[at] += count as u64;
        let tail = &mut self.tails[at];
        if count >= frame {
            tail.clear();
        } else {
            tail.drain(..(tail.len() + count).saturating_sub(frame).min(tail.len()));
        }
        tail.extend_from_slice(&got[count - count.min(frame)..]);
        Ok(true)
    }
}
