//! Workloads in which every message gets a response. Publishers keep a window of outstanding
//! messages. Consumers verify each body against what was published, and then respond.
//!
//! The response depends on the path. For a queue, the publisher receives a confirm and the consumer
//! sends an ack. For a request, the response is a reply. Publishers that request no response limit
//! the number of messages in flight to the consumers instead.
//!
//! Each connection has its own thread. With one publisher and one consumer, the order is also
//! verified. Otherwise, the check counts how often each body arrived.

use std::collections::VecDeque;
use std::io::{IoSlice, Write};
use std::net::Shutdown;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};

use crate::chunk::{Chunk, circle, number};
use crate::figure::{Histogram, float, histogram};
use crate::pace::{Pace, nanoseconds};
use crate::socket::{Got, Socket, is_readable_by, read};
use crate::watch::{Span, Watch};
use crate::window::Window;
use crate::{Mark, Ran, clock};

const BUFFER_BYTES: usize = 512 * 1024;
/// The upper limit for the size of any frame.
const BUFFER_BYTES_MAX: usize = 64 << 20;
/// The limit on confirmed messages that consumers have not yet received. It is high enough not to
/// slow publishers, and low enough to keep consumers close.
const ANSWERED_ON_WAY: u64 = 50_000;
/// The same limit in bytes.
const ANSWERED_ON_WAY_BYTES: u64 = 256 << 20;
/// The time that the broker has to record the last acks.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);
/// The timeout for a response.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// A broker's route that delivers each message to one consumer, and the protocol to use for it.
/// Messages of equal size must have frames of equal length.
pub trait AnsweredPath: Sync {
    /// Opens a publisher connection. Publishers are numbered from 0 and are opened before
    /// consumers.
    fn publisher(&self, number: usize) -> Result<Box<dyn Socket>>;
    /// Opens a consumer connection.
    fn consumer(&self) -> Result<Box<dyn Socket>>;
    /// Appends a message as it is published by that publisher.
    fn publish(&self, publisher: usize, out: &mut Vec<u8>, body: &[u8]);
    /// Appends what stands before so many bytes of messages that are published together.
    fn before(&self, publisher: usize, out: &mut Vec<u8>, bytes: usize);
    /// Parses what the broker sends to a publisher under load.
    fn publisher_parser(&self) -> Box<dyn Parser>;
    /// Parses what the broker sends to a consumer under load.
    fn consumer_parser(&self) -> Box<dyn Parser>;
    /// Returns true if the broker has nothing left of what it delivered.
    fn is_settled(&self) -> Result<bool> {
        Ok(true)
    }
}

/// An event that a client received from the broker.
#[derive(Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// This many more messages were confirmed.
    Confirmed(u64),
    /// A message with this body arrived.
    Message(&'a [u8]),
}

/// The callback for events.
pub type OnEvent<'a> = &'a mut dyn FnMut(Event<'_>) -> Result<()>;

/// The number of bytes that a parser consumed, or `None` if the first reply is incomplete.
pub type Parsed = Result<Option<usize>>;

/// Parses what the broker sends on one connection.
pub trait Parser: Send {
    /// Parses at least the first reply in the input, if it is complete, and returns the bytes
    /// consumed. Reports events and appends any response.
    ///
    /// # Errors
    /// Fails if the reply is an error or is unknown.
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed;
}

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct AnsweredLoad {
    /// The number of publisher connections.
    pub publishers: usize,
    /// The number of consumer connections.
    pub consumers: usize,
    /// The body size in bytes.
    pub body_bytes: usize,
    /// Whether publishers receive a confirm for each message.
    pub is_confirmed: bool,
    /// The limit on unconfirmed messages per publisher. Without confirms, it limits the messages in
    /// flight from all publishers.
    pub window: u64,
    /// The total messages per second, or `None` for no limit. It applies only with confirms.
    pub rate: Option<u64>,
    /// The duration of publishing.
    pub time: Duration,
}

/// The results of a run.
#[derive(Debug)]
pub struct AnsweredRun {
    /// Measured until the broker recorded the last ack.
    pub ran: Ran,
    /// The time until the last confirm arrived, or the last message was written.
    pub published_seconds: f64,
    /// The confirm latency in nanoseconds, measured from a message's due time if there is a rate,
    /// and otherwise from its write. Empty without confirms.
    pub answered_ns: Histogram,
    /// The nanoseconds from a message's due time to its write. Recorded only with a rate.
    pub late_ns: Histogram,
}

/// Runs the load.
pub fn run(
    path: &dyn AnsweredPath,
    load: &AnsweredLoad,
    watch: &Watch,
    mark: Mark<'_>,
) -> Result<AnsweredRun> {
    let publishers = (0..load.publishers).map(|number| Publisher::new(path, load, number));
    let publishers = publishers.collect::<Result<Vec<_>>>()?;
    let (mut consumers, mut ends) = (Vec::new(), Vec::new());
    for _ in 0..load.consumers {
        let consumer = path.consumer()?;
        ends.push(consumer.tcp().try_clone()?);
        consumers.push(Connection::new(consumer, path.consumer_parser()));
    }
    let bodies = Chunk::new(circle(load.body_bytes), load.body_bytes, Vec::extend_from_slice);
    let window = &Window::default();

    mark()?;
    let begun = clock::now();
    let span = watch.span(load.time);
    let (published, consumed) = std::thread::scope(|scope| {
        let consumers: Vec<_> = consumers
            .into_iter()
            .map(|connection| {
                let tally = Tally::new(&bodies, load);
                scope.spawn(move || consume(connection, tally, window, watch))
            })
            .collect();
        let publishers: Vec<_> = publishers
            .into_iter()
            .map(|publisher| scope.spawn(move || publisher.run(window, span)))
            .collect();
        let published = join(publishers, "publisher");
        let seconds = clock::since(begun).as_secs_f64();
        let drained = published.iter().all(Result::is_ok).then(|| window.drain());
        let settled = if let Some(Ok(_)) = drained { settle(path) } else { Ok(()) };
        for end in &ends {
            let _ = end.shutdown(Shutdown::Read);
        }
        let consumed = join(consumers, "consumer");
        ((published, seconds, drained.transpose(), settled), consumed)
    });
    let seconds = clock::since(begun).as_secs_f64();
    mark()?;
    let (published, published_seconds, drained, settled) = published;
    // Report a consumer's error first, because it causes the publishers' errors.
    let consumed = consumed.into_iter().collect::<Result<Vec<_>>>()?;
    let arrived: u64 = consumed.iter().map(|tally| tally.consumed).sum();
    let published = published.into_iter().collect::<Result<Vec<_>>>();
    let published = published
        .with_context(|| format!("publishing failed (messages received so far: {arrived})"))?;
    drained?;
    settled?;
    check(&published, &consumed, bodies.messages() as u64)?;
    sum(published, Ran { messages: arrived, seconds, sent_bytes: 0.0 }, published_seconds)
}

/// Waits for all threads. A panic becomes an error that names the thread's role.
fn join<T>(threads: Vec<ScopedJoinHandle<'_, Result<T>>>, role: &str) -> Vec<Result<T>> {
    threads.into_iter().map(|it| it.join().map_err(|_| anyhow!("a {role} panicked"))?).collect()
}

/// Combines the results of all publishers.
fn sum(published: Vec<Published>, ran: Ran, published_seconds: f64) -> Result<AnsweredRun> {
    let (answered_ns, late_ns) = (histogram()?, histogram()?);
    let mut run = AnsweredRun { ran, published_seconds, answered_ns, late_ns };
    for one in published {
        run.answered_ns.add(one.answered_ns)?;
        run.late_ns.add(one.late_ns)?;
        run.ran.sent_bytes += one.sent_bytes;
    }
    Ok(run)
}

/// Returns true if each body arrived as often as it was published.
fn check(published: &[Published], consumed: &[Tally<'_>], circle: u64) -> Result<()> {
    let sent: u64 = published.iter().map(|one| one.messages).sum();
    let arrived: u64 = consumed.iter().map(|tally| tally.consumed).sum();
    ensure!(sent == arrived, "message counts differ: {sent} published, {arrived} received");
    for number in 0..circle {
        let often = |messages: u64| messages / circle + u64::from(number < messages % circle);
        let sent: u64 = published.iter().map(|one| often(one.messages)).sum();
        let counts =
            consumed.iter().filter_map(|tally| tally.counts.get(usize::try_from(number).ok()?));
        let arrived: u64 = counts.sum();
        let is_counted = consumed.iter().any(|tally| !tally.is_ordered);
        ensure!(
            !is_counted || sent == arrived,
            "counts differ for body {number}: {sent} published, {arrived} received"
        );
    }
    Ok(())
}

/// Waits until the broker has no unacked messages.
fn settle(path: &dyn AnsweredPath) -> Result<()> {
    let begun = clock::now();
    while !path.is_settled()? {
        ensure!(clock::since(begun) < SETTLED_WITHIN, "the broker still has unacked messages");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The results of one publisher.
struct Published {
    messages: u64,
    sent_bytes: f64,
    answered_ns: Histogram,
    late_ns: Histogram,
}

struct Publisher<'a> {
    path: &'a dyn AnsweredPath,
    load: &'a AnsweredLoad,
    number: usize,
    connection: Connection,
    chunk: Chunk,
    head: Vec<u8>,
    sent: u64,
}

impl<'a> Publisher<'a> {
    fn new(path: &'a dyn AnsweredPath, load: &'a AnsweredLoad, number: usize) -> Result<Self> {
        let connection = Connection::new(path.publisher(number)?, path.publisher_parser());
        let chunk = Chunk::new(circle(load.body_bytes), load.body_bytes, |out, body| {
            path.publish(number, out, body);
        });
        Ok(Publisher { path, load, number, connection, chunk, head: Vec::new(), sent: 0 })
    }

    fn run(mut self, window: &Window, span: Span<'_>) -> Result<Published> {
        let (answered_ns, late_ns) = if self.load.is_confirmed {
            self.run_answered(window, span)?
        } else {
            let many = (self.chunk.messages() as u64).min(self.load.window);
            while self.sent == 0 || span.goes_on() {
                self.write(many, window, self.load.window)?;
            }
            (histogram()?, histogram()?)
        };
        let sent_bytes = float(self.sent) * float(self.chunk.frame_bytes as u64);
        Ok(Published { messages: self.sent, sent_bytes, answered_ns, late_ns })
    }

    /// Keeps the window full, or sends what is due: writes, then reads answers.
    fn run_answered(&mut self, window: &Window, span: Span<'_>) -> Result<(Histogram, Histogram)> {
        let publishers = self.load.publishers as u64;
        let pace = self.load.rate.map(|rate| Pace::new((rate / publishers).max(1)));
        if pace.is_some() {
            crate::machine::use_precise_timers();
        }
        let on_way = ANSWERED_ON_WAY_BYTES / self.load.body_bytes.max(1) as u64;
        let on_way = on_way.min(ANSWERED_ON_WAY);
        let mut flight =
            Flight { pace, sent: VecDeque::new(), answered: 0, waited_ns: histogram()? };
        let mut late_ns = histogram()?;
        loop {
            let is_over = self.sent > 0 && !span.goes_on();
            if is_over && flight.answered == self.sent {
                return Ok((flight.waited_ns, late_ns));
            }
            let now = clock::now();
            let due = pace.map_or(u64::MAX, |pace| pace.count(now).saturating_sub(self.sent));
            let room = (self.load.window - (self.sent - flight.answered)).min(due);
            let many = if is_over { 0 } else { room.min(self.chunk.messages() as u64) };
            if many > 0 {
                if let Some(pace) = pace {
                    late_ns.saturating_record(pace.late_ns(self.sent, now));
                }
                flight.sent.push_back((self.sent + many, now));
                self.write(many, window, on_way)?;
            }
            // There may be more to write before there is something to read.
            let is_full = self.sent - flight.answered >= self.load.window;
            let until = match pace {
                _ if is_over || is_full => None,
                Some(pace) => Some(pace.due(self.sent)),
                None => Some(now),
            };
            let tcp = self.connection.socket.tcp();
            if until.is_none_or(|until| is_readable_by(tcp, until).unwrap_or(true)) {
                self.read_answers(&mut flight)?;
            }
        }
    }

    fn read_answers(&mut self, flight: &mut Flight) -> Result<()> {
        let mut more = 0;
        let is_open = self.connection.read_events(|event| {
            if let Event::Confirmed(count) = event {
                more += count;
            }
            Ok(())
        })?;
        ensure!(
            flight.answered + more <= self.sent,
            "more responses ({}) than published messages ({})",
            flight.answered + more,
            self.sent
        );
        let now = clock::now();
        flight.note(more, now);
        let oldest = flight.sent.front().map_or(now, |(_, written)| *written);
        ensure!(
            now.saturating_duration_since(oldest) < ANSWER_WITHIN,
            "timed out waiting for the broker (responses received: {} of {})",
            flight.answered,
            self.sent
        );
        ensure!(
            is_open,
            "the broker closed the connection (responses received: {})",
            flight.answered
        );
        Ok(())
    }

    /// Publishes the next messages of the cycle as soon as the window has capacity for them.
    fn write(&mut self, many: u64, window: &Window, on_way: u64) -> Result<()> {
        window.send(many, on_way)?;
        let circle = self.chunk.messages() as u64;
        let until = self.sent + many;
        while self.sent < until {
            let start = self.sent % circle;
            let many = (until - self.sent).min(circle - start);
            let frames = usize::try_from(start)?..usize::try_from(start + many)?;
            let frames = self.chunk.frames(frames);
            self.head.clear();
            self.path.before(self.number, &mut self.head, frames.len());
            self.connection.write(&self.head, frames)?;
            self.sent += many;
        }
        Ok(())
    }
}

/// Unconfirmed messages, and the confirm latencies.
struct Flight {
    pace: Option<Pace>,
    /// The end position and the time of each write.
    sent: VecDeque<(u64, Instant)>,
    answered: u64,
    waited_ns: Histogram,
}

impl Flight {
    /// Records confirms, which arrive in message order.
    fn note(&mut self, more: u64, now: Instant) {
        let until = self.answered + more;
        if let Some(pace) = self.pace {
            for number in self.answered..until {
                self.waited_ns.saturating_record(pace.late_ns(number, now));
            }
        }
        while let Some(&(end, written)) = self.sent.front().filter(|_| self.answered < until) {
            let many = end.min(until) - self.answered;
            if self.pace.is_none() {
                self.waited_ns.saturating_record_n(nanoseconds(written, now), many);
            }
            self.answered += many;
            if self.answered == end {
                self.sent.pop_front();
            }
        }
    }
}

/// The messages that a consumer received.
struct Tally<'a> {
    bodies: &'a Chunk,
    /// Whether the bodies must arrive in order.
    is_ordered: bool,
    consumed: u64,
    /// The number of times each body arrived, if they are unordered.
    counts: Vec<u64>,
}

impl<'a> Tally<'a> {
    fn new(bodies: &'a Chunk, load: &AnsweredLoad) -> Self {
        let is_ordered = load.publishers == 1 && load.consumers == 1;
        let counts = if is_ordered { Vec::new() } else { vec![0; bodies.messages()] };
        Tally { bodies, is_ordered, consumed: 0, counts }
    }

    #[inline]
    fn note(&mut self, body: &[u8]) -> Result<()> {
        let number = if self.is_ordered {
            usize::try_from(self.consumed % self.bodies.messages() as u64)?
        } else {
            number(body).unwrap_or(usize::MAX)
        };
        if number >= self.bodies.messages() || body != self.bodies.frames(number..number + 1) {
            let start = &body[..body.len().min(64)];
            let (consumed, text) = (self.consumed, String::from_utf8_lossy(start));
            bail!("message {consumed} differs from the one that was sent: it starts with {text:?}");
        }
        if let Some(count) = self.counts.get_mut(number) {
            *count += 1;
        }
        self.consumed += 1;
        Ok(())
    }
}

/// Consumes until the stream is ended.
fn consume<'a>(
    mut connection: Connection,
    mut tally: Tally<'a>,
    window: &Window,
    watch: &Watch,
) -> Result<Tally<'a>> {
    loop {
        let before = tally.consumed;
        let is_open = connection.read_events(|event| match event {
            Event::Message(body) => tally.note(body),
            Event::Confirmed(_) => Ok(()),
        });
        let more = tally.consumed - before;
        window.arrived_more(more);
        watch.note_arrived(more);
        if !matches!(is_open, Ok(true)) {
            window.close();
            return is_open.map(|_| tally);
        }
    }
}

/// One connection under load.
struct Connection {
    socket: Box<dyn Socket>,
    parser: Box<dyn Parser>,
    buffer: Vec<u8>,
    filled: usize,
    answer: Vec<u8>,
}

impl Connection {
    fn new(socket: Box<dyn Socket>, parser: Box<dyn Parser>) -> Connection {
        Connection { socket, parser, buffer: vec![0; BUFFER_BYTES], filled: 0, answer: Vec::new() }
    }

    /// Writes both parts, usually in one system call.
    fn write(&mut self, head: &[u8], frames: &[u8]) -> Result<()> {
        let mut parts = [IoSlice::new(head), IoSlice::new(frames)];
        let mut left = &mut parts[..];
        while !left.is_empty() {
            let count = self.socket.write_vectored(left).context("cannot write to the broker")?;
            ensure!(count > 0, "cannot write to the broker");
            IoSlice::advance_slices(&mut left, count);
        }
        Ok(())
    }

    /// Reads once and sends all responses together. Returns false at the end of the stream.
    fn read_events(&mut self, mut on_event: impl FnMut(Event<'_>) -> Result<()>) -> Result<bool> {
        if self.filled == self.buffer.len() {
            ensure!(
                self.filled < BUFFER_BYTES_MAX,
                "the broker sent a frame of at least {BUFFER_BYTES_MAX} bytes"
            );
            self.buffer.resize(2 * self.filled, 0);
        }
        match read(self.socket.as_mut(), &mut self.buffer[self.filled..])? {
            Got::Bytes(count) => self.filled += count,
            Got::Nothing => return Ok(true),
            Got::End => return Ok(false),
        }
        let mut at = 0;
        while let Some(bytes) =
            self.parser.take(&self.buffer[at..self.filled], &mut self.answer, &mut on_event)?
        {
            at += bytes;
        }
        self.buffer.copy_within(at..self.filled, 0);
        self.filled -= at;
        if !self.answer.is_empty() {
            self.socket.write_all(&self.answer).context("cannot write to the broker")?;
            self.answer.clear();
        }
        Ok(true)
    }
}

/// Runs a parser on input that is split in two at every possible offset.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use super::{Event, Parser};

    /// Returns true if it is an error.
    pub fn is_refused(parser: impl Fn() -> Box<dyn Parser>, input: &[u8]) -> bool {
        parser().take(input, &mut Vec::new(), &mut |_| Ok(())).is_err()
    }

    /// Returns the events and the response, which must not depend on where the input is split.
    pub fn cut_anywhere(
        parser: impl Fn() -> Box<dyn Parser>,
        input: &[u8],
    ) -> (Vec<String>, Vec<u8>) {
        let run = |cut: usize| {
            let (mut parser, mut all, mut answer) = (parser(), Vec::new(), Vec::new());
            let mut at = 0;
            for end in [cut, input.len()] {
                let mut on_event = |event: Event<'_>| {
                    all.push(format!("{event:?}"));
                    Ok(())
                };
                while let Ok(Some(bytes)) = parser.take(&input[at..end], &mut answer, &mut on_event)
                {
                    at += bytes;
                }
            }
            assert_eq!(at, input.len(), "cut at {cut}");
            (all, answer)
        };
        let whole = run(input.len());
        for cut in 0..input.len() {
            assert_eq!(run(cut), whole, "cut at {cut}");
        }
        whole
    }
}
