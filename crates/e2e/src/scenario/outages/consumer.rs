//! The consumers. Each has a durable subscription to the topic and shares the queue with the
//! others. They ack their messages, but requeue a few of them once.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use courant_client::{
    Client, Destination, EndOfSubscription, Message, Mode, SettleError, Subscribe,
};
use tokio::task::JoinHandle;

use crate::random::Random;
use crate::scenario::outages::oracle::{Arrival, Number, Oracle};
use crate::scenario::outages::{Connected, QUEUE, TOPIC};
use crate::traffic::number_of;

const CREDIT: u32 = 200;
/// One first arrival in so many is given back.
const GIVEN_BACK_ONE_IN: u64 = 200;

/// Declares what is needed, subscribes all, and starts to read.
pub(super) async fn start(
    consumers: &[Connected],
    oracle: &Arc<Oracle>,
    seed: u64,
) -> Result<Vec<JoinHandle<()>>> {
    let first = &consumers.first().context("no consumer")?.client;
    first.command(&format!("DECLARE topic:{TOPIC}")).await?;
    first.command(&format!("DECLARE queue:{QUEUE}")).await?;
    let (topic, queue) = (Destination::topic(TOPIC)?, Destination::queue(QUEUE)?);
    let mut tasks = Vec::new();
    for (index, Connected { client, .. }) in consumers.iter().enumerate() {
        let own = Subscribe::new(topic.clone()).mode(Mode::Durable(format!("consumer.{index}")));
        for (subscribe, is_shared) in [(own, false), (Subscribe::new(queue.clone()), true)] {
            let random = Random::part(seed, 1000 + tasks.len() as u64);
            let reader = Reader { index, is_shared, random, oracle: Arc::clone(oracle) };
            tasks.push(reader.start(client.clone(), subscribe.credit(CREDIT)).await?);
        }
    }
    Ok(tasks)
}

/// One subscription's end.
#[derive(Debug)]
struct Reader {
    index: usize,
    is_shared: bool,
    random: Random,
    oracle: Arc<Oracle>,
}

impl Reader {
    async fn start(mut self, client: Client, subscribe: Subscribe) -> Result<JoinHandle<()>> {
        let mut subscription = client.subscribe(subscribe).await?;
        Ok(tokio::spawn(async move {
            loop {
                let read = match subscription.next().await {
                    Ok(message) => self.take(&message).await,
                    Err(EndOfSubscription::Closed) => return,
                    Err(end) => Err(end.into()),
                };
                if let Err(error) = read {
                    return self.oracle.fault(format!("consumer {}: {error:#}", self.index));
                }
            }
        }))
    }

    async fn take(&mut self, message: &Message) -> Result<()> {
        let Some(word) = number_of(message.payload()) else { bail!("a damaged body") };
        let arrival = Arrival {
            number: Number::of(word),
            seq: message.id().context("a message without an id")?.seq,
            is_marked: message.may_be_repeated(),
        };
        if self.is_shared {
            self.oracle.shared(self.index, arrival);
        } else {
            self.oracle.own(self.index, arrival);
        }
        let is_given_back = !arrival.is_marked && self.random.one_in(GIVEN_BACK_ONE_IN);
        let settled = if is_given_back { message.nack().await } else { message.ack().await };
        match settled {
            // It comes again.
            Ok(()) | Err(SettleError::Stale) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
