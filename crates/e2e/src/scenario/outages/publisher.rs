//! A publisher that sends bursts of numbered messages to the topic and the queue until the test
//! ends.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::{Context, Result};
use courant_client::{Client, Destination, PublisherOptions, WindowSize};
use tokio::task::JoinHandle;

use crate::random::Random;
use crate::scenario::outages::oracle::Number;
use crate::scenario::outages::{Plan, QUEUE, TOPIC};
use crate::traffic::{BODY_BYTES_MIN, append_body};

/// Messages that may be unconfirmed, for each destination. So many may be there twice after a
/// disconnect.
pub(super) const WINDOW: u32 = 500;
const BURSTS_PER_SECOND: u64 = 50;
/// The usual body has at most so many bytes; one in [`LARGE_ONE_IN`] may be much larger.
const BODY_BYTES_MAX: u64 = 500;
const LARGE_ONE_IN: u64 = 500;
const LARGE_BYTES: u64 = 100_000;

/// How many messages it sent to each destination; all are confirmed.
pub(super) async fn run(
    client: Client,
    index: usize,
    plan: Plan,
    is_over: Arc<AtomicBool>,
) -> Result<u64> {
    let mut random = Random::part(plan.seed, index as u64);
    let window = WindowSize { messages: WINDOW, bytes: 8 << 20 };
    let options = PublisherOptions { window, ..PublisherOptions::default() };
    let mut topic = client.publisher(&Destination::topic(TOPIC)?, options);
    let mut queue = client.publisher(&Destination::queue(QUEUE)?, options);
    let burst = (plan.rate / BURSTS_PER_SECOND).max(1);
    let mut pace =
        tokio::time::interval(Duration::from_secs(1) / u32::try_from(BURSTS_PER_SECOND)?);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sent = 0;
    while !is_over.load(SeqCst) {
        for _ in 0..burst {
            let large = random.one_in(LARGE_ONE_IN);
            let bytes_max = if large { LARGE_BYTES } else { BODY_BYTES_MAX };
            let bytes = random.between(BODY_BYTES_MIN as u64, bytes_max);
            let mut body = Vec::new();
            append_body(
                Number { publisher: index, nth: sent }.word(),
                usize::try_from(bytes)?,
                &mut body,
            );
            topic.send(body.clone()).await?;
            queue.send(body).await?;
            sent += 1;
        }
        pace.tick().await;
    }
    topic.flush().await?;
    queue.flush().await?;
    Ok(sent)
}

/// Waits for all of them; what each sent.
pub(super) async fn sent(
    publishing: Vec<JoinHandle<Result<u64>>>,
    within: Duration,
) -> Result<Vec<u64>> {
    let mut sent = Vec::new();
    for (index, publisher) in publishing.into_iter().enumerate() {
        let ended = tokio::time::timeout(within, publisher).await;
        let ended = ended.with_context(|| format!("publisher {index} waits for confirms"))?;
        sent.push(ended?.with_context(|| format!("publisher {index}"))?);
    }
    Ok(sent)
}
