//! Measures the latency of the live path at a steady rate, from each message's scheduled send time
//! (see `pace`). The sender sleeps between messages and then sends all that are due. Its own lag is
//! also reported.

use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use crate::chunk::{Chunk, circle};
use crate::figure::{Histogram, float, histogram};
use crate::live::{LivePath, SIGN_EVERY};
use crate::pace::Pace;
use crate::socket::{Got, Socket, read};
use crate::watch::Watch;
use crate::window::Window;
use crate::{Mark, Ran, clock};

/// The first messages are not counted.
const WARM: Duration = Duration::from_millis(500);
/// The sender has no window, so that any delay appears in the results.
const ON_WAY: u64 = u64::MAX;

/// The parameters of a run with one publisher and one subscriber.
#[derive(Debug, Clone, Copy)]
pub struct LatencyLoad {
    /// Messages per second.
    pub rate: u64,
    /// The body size in bytes.
    pub body_bytes: usize,
    /// How long messages are counted.
    pub time: Duration,
}

/// The results of a run, in nanoseconds.
#[derive(Debug)]
pub struct LatencyRun {
    /// Includes the warm-up messages.
    pub ran: Ran,
    /// From when a message was due to when it had been read.
    pub latency_ns: Histogram,
    /// From when a message was due to when the sender woke.
    pub late_ns: Histogram,
}

/// Runs the load.
pub fn run(
    path: &dyn LivePath,
    load: &LatencyLoad,
    watch: &Watch,
    mark: Mark<'_>,
) -> Result<LatencyRun> {
    let (publisher, subscriber) = (path.publisher()?, path.subscriber()?);
    let end = subscriber.tcp().try_clone()?;
    let out = Chunk::new(circle(load.body_bytes), load.body_bytes, |out, body| {
        path.publish(out, &[body.to_vec()]);
    });
    let expected = Chunk::new(1, load.body_bytes, |out, body| path.deliver(out, body));
    let warm = WARM.min(load.time);
    let warm_count = load.rate * u64::try_from(warm.as_millis())? / 1000;
    mark()?;
    let begun = clock::now();
    let run =
        Run { path, watch, window: Window::default(), pace: Pace::new(load.rate), warm_count };
    let (sent, received) = std::thread::scope(|scope| {
        let receiving = scope.spawn(|| {
            let received = run.receive(subscriber, expected.frame_bytes as u64);
            run.window.close();
            received
        });
        let sent = run.send(publisher, &out, warm + load.time);
        let sent = sent.and_then(|late| Ok((run.window.drain()?, late)));
        let _ = end.shutdown(Shutdown::Read);
        (sent, receiving.join().map_err(|_| anyhow!("the receiver panicked")))
    });
    let seconds = clock::since(begun).as_secs_f64();
    mark()?;
    let (latency_ns, rest) = received??;
    let (messages, late_ns) = sent?;
    ensure!(rest == 0, "unexpected data after the last message (length {rest})");
    let sent_bytes = float(messages) * float(out.frame_bytes as u64);
    Ok(LatencyRun { ran: Ran { messages, seconds, sent_bytes }, latency_ns, late_ns })
}

/// The state that the sender and the receiver share.
struct Run<'a> {
    path: &'a dyn LivePath,
    watch: &'a Watch,
    window: Window,
    pace: Pace,
    warm_count: u64,
}

impl Run<'_> {
    /// Sends messages when they are due until the time is up. Returns the sender's lag.
    fn send(
        &self,
        mut socket: Box<dyn Socket>,
        chunk: &Chunk,
        time: Duration,
    ) -> Result<Histogram> {
        let (pace, span) = (self.pace, self.watch.span(time));
        crate::machine::use_precise_timers();
        let mut late = histogram()?;
        let circle = chunk.messages() as u64;
        let mut sent = 0;
        while sent == 0 || span.goes_on() {
            let (next, mut now) = (pace.due(sent), clock::now());
            if now < next {
                std::thread::sleep(next - now);
                now = clock::now();
            }
            if sent >= self.warm_count {
                late.saturating_record(pace.late_ns(sent, now));
            }
            let until = pace.count(now).max(sent + 1);
            self.window.send(until - sent, ON_WAY)?;
            while sent < until {
                let start = sent % circle;
                let many = (until - sent).min(circle - start);
                let frames = usize::try_from(start)?..usize::try_from(start + many)?;
                socket.write_all(chunk.frames(frames)).context("cannot write to the broker")?;
                sent += many;
            }
        }
        Ok(late)
    }

    /// Reads until the stream ends. Returns the number of bytes after the last complete message.
    fn receive(&self, mut socket: Box<dyn Socket>, frame_bytes: u64) -> Result<(Histogram, u64)> {
        let mut latency = histogram()?;
        let mut buffer = vec![0; 256 * 1024];
        let (mut bytes, mut done) = (0, 0);
        let mut signed = clock::now();
        loop {
            let got = read(socket.as_mut(), &mut buffer)?;
            let now = clock::now();
            match got {
                Got::Bytes(count) => bytes += count as u64,
                Got::Nothing => {}
                Got::End => break,
            }
            let arrived = bytes / frame_bytes;
            for number in done.max(self.warm_count)..arrived {
                latency.saturating_record(self.pace.late_ns(number, now));
            }
            self.watch.note_arrived(arrived - done);
            self.window.arrived_more(arrived - done);
            done = arrived;
            if now.saturating_duration_since(signed) > SIGN_EVERY {
                signed = now;
                socket.write_all(self.path.sign_of_life())?;
            }
        }
        Ok((latency, bytes % frame_bytes))
    }
}
