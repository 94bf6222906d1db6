//! The hot paths that go through the sessions of an embedded broker.

use std::future::Future;
use std::hint::black_box;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use courant::{
    Alarm, Broker, Cause, ConfirmLevel, Destination, Flush, LiveFormat, LiveMessage, Message,
    Options, Outgoing, Outlet, Principal, Properties, Refusal, Session, SubscribeOptions,
    Subscribed, Tag,
};
use courant_wire::text::reply;

use crate::engine::BATCH;
use crate::path::batches;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn within_runtime(run: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(run)
}

/// A client that takes everything at once and forgets it.
#[derive(Debug, Default)]
struct Swallow {
    /// Handles of deliveries, to be acknowledged.
    open: Arc<std::sync::Mutex<Vec<courant::Handle>>>,
}

impl Outlet for Swallow {
    fn deliver(&mut self, _: Tag, message: &Message<'_>) {
        black_box(message.payload);
        if let Ok(mut open) = self.open.lock() {
            open.push(courant::Handle { seq: message.id.seq, lease: message.lease });
        }
    }

    fn cancelled(&mut self, _: Tag, _: Cause) {}

    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    fn refused(&mut self, _: Refusal) {}

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        black_box(&bytes[..]);
    }

    fn held_bytes(&self) -> usize {
        0
    }

    fn flush(&mut self) -> Flush {
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}

/// Live frames as the text door writes them.
struct TextFormat;

impl LiveFormat for TextFormat {
    fn door(&self) -> u8 {
        1
    }

    fn prefix(&self) -> &[u8] {
        b"MSG topic:x"
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        reply::live_msg(out, self.prefix(), message.payload);
    }
}

fn attach(broker: &Broker) -> Result<(Session, Arc<std::sync::Mutex<Vec<courant::Handle>>>)> {
    let outlet = Swallow::default();
    let open = Arc::clone(&outlet.open);
    let principal = Arc::new(Principal::unrestricted("bench"));
    Ok((broker.attach("/", &principal, Box::new(outlet))?, open))
}

/// Publish in batches to a topic with one live subscriber.
pub(crate) async fn live(messages: u64) -> Result<()> {
    let broker = Broker::in_memory(Options::default())?;
    let (mut subscriber, _) = attach(&broker)?;
    let (mut publisher, _) = attach(&broker)?;
    publisher.declare_topic("x").await?;
    let format = Arc::new(TextFormat);
    let options = SubscribeOptions::default();
    subscriber.subscribe(Subscribed::Live("x", b"", format), 1, options).await?;
    let properties = Properties::default();
    let to = publisher.destination(Destination::Topic("x"));
    let batch = [outgoing(to, &properties, &[b'x'; 16]); BATCH as usize];
    for _ in 0..batches(messages) {
        publisher.publish(black_box(&batch), false).ok().context("no room")?;
    }
    let delivered = broker.stats().live_delivered;
    ensure!(delivered == batches(messages) * u64::from(BATCH), "{delivered} were delivered");
    Ok(())
}

/// Publish in batches to a transient queue, deliver, acknowledge.
pub(crate) async fn transient(messages: u64) -> Result<()> {
    let broker = Broker::in_memory(Options::default())?;
    let (mut consumer, open) = attach(&broker)?;
    let (mut publisher, _) = attach(&broker)?;
    let transient = courant::QueueOptions { durable: false, ..courant::QueueOptions::default() };
    publisher.declare_queue("q", transient).await?;
    consumer.subscribe(Subscribed::Queue("q"), 1, SubscribeOptions::default()).await?;
    let properties = Properties::default();
    let to = publisher.destination(Destination::Queue("q"));
    let batch = [outgoing(to, &properties, &[b'x'; 16]); BATCH as usize];
    let (mut verdicts, mut results) = (Vec::new(), Vec::new());
    for _ in 0..batches(messages) {
        publisher.publish(black_box(&batch), false).ok().context("no room")?;
        verdicts.clear();
        // It is set only after a miss, so that the measured path does not read the clock.
        let mut deadline = None;
        loop {
            if let Ok(mut open) = open.lock() {
                let handles = open.drain(..).map(courant::Selector::One);
                verdicts.extend(handles.map(|handle| (handle, courant::Verdict::Ack)));
            }
            if verdicts.len() == BATCH as usize {
                break;
            }
            // If a thread of the broker is flushing the outbox, that thread delivers the batch.
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + DELIVERY_TIMEOUT);
            ensure!(Instant::now() < deadline, "{} were delivered", verdicts.len());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        results.clear();
        consumer.settle(&verdicts, &mut results);
        ensure!(results.iter().all(Result::is_ok), "a verdict was refused");
    }
    Ok(())
}

fn outgoing<'a>(
    to: courant::DestinationId,
    properties: &'a Properties<'a>,
    payload: &'a [u8],
) -> Outgoing<'a> {
    Outgoing { to, properties, payload, level: ConfirmLevel::Committed, is_durable: true }
}
