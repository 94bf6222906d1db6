//! A well-behaved publisher and consumer that exchange a message every few milliseconds. Latency is
//! measured from the scheduled send time, so it includes any time that the publisher was blocked.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::client::{Client, Message};
use crate::scenario::abuse::{HEALTHY, HEALTHY_LIVE};
use crate::traffic::{Consumer, Publisher, number_of};

const PAUSE: Duration = Duration::from_millis(4);
const BODY_BYTES: usize = 256;

/// Times from the publisher to the consumer.
#[derive(Debug)]
pub(super) struct Latencies(Vec<Duration>);

impl Latencies {
    /// What `percent` of the messages did not exceed.
    pub(super) fn at(&self, percent: usize) -> Duration {
        let index = (self.0.len() * percent / 100).min(self.0.len().saturating_sub(1));
        self.0.get(index).copied().unwrap_or_default()
    }
}

/// How the messages go.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    /// Through a durable queue, each acked.
    Queue,
    /// Straight to the consumer.
    Live,
}

/// One of the two.
#[derive(Debug)]
enum Reader {
    Queue(Consumer),
    Live(Client),
}

impl Reader {
    fn new(address: SocketAddr, way: Way) -> Result<Self> {
        Ok(match way {
            Way::Queue => Self::Queue(Consumer::new(address, HEALTHY, 100)?),
            Way::Live => {
                let mut client = Client::connect(address)?;
                client.line(&format!("SUB {HEALTHY_LIVE} mode:live"))?;
                Self::Live(client)
            }
        })
    }

    fn take(&mut self) -> Result<Message> {
        Ok(match self {
            Self::Queue(consumer) => consumer.take()?,
            Self::Live(client) => client.message()?,
        })
    }

    /// Each ack by itself, as such a consumer would.
    fn settle(&mut self, message: &Message) -> Result<()> {
        if let (Self::Queue(consumer), Some(handle)) = (self, message.handle) {
            consumer.ack(handle)?;
            consumer.send_acks()?;
        }
        Ok(())
    }
}

/// Runs until told to stop; every message has to arrive, in order.
pub(super) fn run(address: SocketAddr, way: Way, is_over: &AtomicBool) -> Result<Latencies> {
    let reader = Reader::new(address, way)?;
    let count = AtomicU64::new(u64::MAX);
    let started = Instant::now();
    std::thread::scope(|scope| {
        let consuming = scope.spawn(|| consume(reader, started, &count));
        let published = publish(address, way, started, is_over, &count);
        let consumed = consuming.join().unwrap_or_else(|_| bail!("the consumer panicked"));
        published.context("the publisher")?;
        consumed.context("the consumer")
    })
}

/// When a message is due.
fn due(started: Instant, number: u64) -> Instant {
    started + PAUSE.saturating_mul(u32::try_from(number).unwrap_or(u32::MAX))
}

/// `count` is set before the last message goes.
fn publish(
    address: SocketAddr,
    way: Way,
    started: Instant,
    is_over: &AtomicBool,
    count: &AtomicU64,
) -> Result<()> {
    let to = match way {
        Way::Queue => HEALTHY,
        Way::Live => HEALTHY_LIVE,
    };
    let mut publisher = Publisher::new(address, to, BODY_BYTES)?;
    let mut refused = None;
    let mut answer = |_, answer: Result<(), _>| refused = refused.take().or(answer.err());
    loop {
        std::thread::sleep(
            due(started, publisher.sent()).saturating_duration_since(Instant::now()),
        );
        let is_last = is_over.load(Ordering::SeqCst);
        if is_last {
            count.store(publisher.sent() + 1, Ordering::SeqCst);
        }
        publisher.publish(1, &mut answer)?;
        if is_last {
            break;
        }
    }
    publisher.finish(&mut answer)?;
    match refused {
        Some(refused) => bail!("refused: {refused}"),
        None => Ok(()),
    }
}

fn consume(mut reader: Reader, started: Instant, count: &AtomicU64) -> Result<Latencies> {
    let mut times = Vec::new();
    loop {
        let message = reader.take()?;
        let number = number_of(&message.body).context("a damaged body")?;
        times.push(due(started, number).elapsed());
        ensure!(number + 1 == times.len() as u64, "{number} came as number {}", times.len() - 1);
        reader.settle(&message)?;
        if times.len() as u64 == count.load(Ordering::SeqCst) {
            if let Reader::Queue(consumer) = &mut reader {
                consumer.finish()?;
            }
            times.sort_unstable();
            return Ok(Latencies(times));
        }
    }
}
