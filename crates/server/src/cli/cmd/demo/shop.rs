//! The demo's application: a publisher and a worker that use the Rust client like any other.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use courant::tasks;
use courant_client::{
    Client, Destination, Job, JobError, MessageId, NewMessage, Options, QueueSettings, ResultError,
    WorkerError,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::report::{Report, Totals};
use crate::cli::folder_report::warn;

pub(super) const QUEUE: &str = "orders";
/// The README's worker declares the queue with the same value, so it can join the demo.
pub(super) const ATTEMPTS_MAX: u16 = 5;
/// The order that fails until it is dead-lettered.
pub(super) const DECLINED_ORDER: u64 = 1003;

const FIRST_ORDER: u64 = 1001;
const ORDER_EVERY: Duration = Duration::from_millis(200);
const PACKING_TIME: Duration = Duration::from_millis(30);
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// The longest wait for one of the first orders.
const ORDER_TIME_MAX: Duration = Duration::from_secs(20);
/// A publish that takes this long is reported as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

const ITEMS: [&str; 5] = ["kettle", "desk lamp", "notebook", "backpack", "umbrella"];
const CITIES: [&str; 7] = ["Lisbon", "Osaka", "Nairobi", "Toronto", "Lima", "Oslo", "Perth"];

/// The body of a message.
#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    item: String,
    city: String,
}

impl Order {
    fn new(id: u64) -> Self {
        let index = usize::try_from(id).unwrap_or_default();
        let (item, city) = (ITEMS[index % ITEMS.len()], CITIES[index % CITIES.len()]);
        Self { id, item: item.to_owned(), city: city.to_owned() }
    }

    /// Returns why the order fails after this many earlier failures, if it does.
    fn problem(&self, failures: u16) -> Option<&'static str> {
        match self.id {
            DECLINED_ORDER if failures < ATTEMPTS_MAX => Some("the bank declined the payment"),
            id if id % 10 == 2 && failures == 0 => Some("the carrier's API timed out"),
            _ => None,
        }
    }
}

/// The state that the handlers share.
#[derive(Default)]
struct Warehouse {
    /// The failures of each order that has not shipped. A redrive resets the broker's own count.
    failures: HashMap<u64, u16>,
    totals: Totals,
}

/// A connected publisher and its running worker.
pub(super) struct Shop {
    client: Client,
    queue: Destination,
    report: Report,
    warehouse: Arc<Mutex<Warehouse>>,
    worker: JoinHandle<Result<(), WorkerError>>,
    next_order: u64,
}

impl Shop {
    /// Connects, declares the queue and starts the worker.
    pub(super) async fn open(address: &str, report: Report) -> anyhow::Result<Self> {
        let client = Client::connect(Options::new(address)).await?;
        let warehouse = Arc::default();
        let worker = start_worker(&client, &warehouse, report).await?;
        let queue = Destination::queue(QUEUE)?;
        Ok(Self { client, queue, report, warehouse, worker, next_order: FIRST_ORDER })
    }

    /// Runs the first orders one at a time, up to the one that is dead-lettered.
    pub(super) async fn introduce(&mut self) -> anyhow::Result<()> {
        let mut state = String::new();
        while self.next_order <= DECLINED_ORDER {
            let id = self.publish().await?;
            // The worker stores no results, so this returns the final state of the message.
            match self.client.result::<()>(id, ORDER_TIME_MAX).await {
                Err(ResultError::NoResult(status)) => state = status.state,
                other => other?,
            }
        }
        ensure!(state == "dead", "order {DECLINED_ORDER} was not dead-lettered, but is {state}");
        self.report.dead_lettered(DECLINED_ORDER)
    }

    /// Publishes orders forever. It outlasts whatever the user does to the queue.
    pub(super) async fn trade(&mut self) {
        let mut ticks = interval(ORDER_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_failing = false;
        loop {
            ticks.tick().await;
            let mut publishing = pin!(async {
                if self.worker.is_finished() {
                    self.worker = start_worker(&self.client, &self.warehouse, self.report).await?;
                    warn("restarted the worker, whose subscription had ended");
                }
                self.publish().await
            });
            let error = if let Ok(published) = timeout(BLOCKED_AFTER, &mut publishing).await {
                published.err()
            } else {
                warn("the broker has blocked the orders. The dashboard shows the cause");
                publishing.await.err()
            };
            if let Some(error) = error.as_ref().filter(|_| !was_failing) {
                warn(&format!("cannot publish an order, but the demo keeps trying: {error:#}"));
            }
            was_failing = error.is_some();
        }
    }

    async fn publish(&mut self) -> anyhow::Result<MessageId> {
        let message = NewMessage::json(&Order::new(self.next_order))?;
        let receipt = self.client.publish(&self.queue, message).await?;
        self.next_order += 1;
        self.warehouse.lock().totals.published += 1;
        receipt.id.context("the broker did not store the order")
    }

    /// Stops the worker, and returns what it has done.
    pub(super) fn close(self) -> Totals {
        self.worker.abort();
        self.warehouse.lock().totals
    }
}

/// Declares the queue if it is missing, and starts a worker for it.
async fn start_worker(
    client: &Client,
    warehouse: &Arc<Mutex<Warehouse>>,
    report: Report,
) -> anyhow::Result<JoinHandle<Result<(), WorkerError>>> {
    // A queue that the user has created keeps its settings.
    if client.queue(QUEUE).await.is_err() {
        client.declare_queue(QUEUE, QueueSettings::new().max_attempts(ATTEMPTS_MAX)).await?;
    }
    let queue = Destination::queue(QUEUE)?;
    let worker = client.worker(&queue).concurrency(4).backoff(RETRY_DELAY, RETRY_DELAY);
    let warehouse = Arc::clone(warehouse);
    Ok(tasks::spawn(worker.run(move |job: Job| ship(job, warehouse, report))))
}

/// Handles one message. Returning `Ok` acks it, and an error makes the broker retry it.
async fn ship(job: Job, warehouse: Arc<Mutex<Warehouse>>, report: Report) -> Result<(), JobError> {
    let Ok(order) = job.json::<Order>() else {
        return Ok(report.received(&String::from_utf8_lossy(job.payload()))?);
    };
    sleep(PACKING_TIME).await;
    // Later orders would scroll the instructions off the screen.
    let is_shown = order.id <= DECLINED_ORDER;
    let Warehouse { failures, totals } = &mut *warehouse.lock();
    let earlier = failures.remove(&order.id).unwrap_or(0);
    if let Some(problem) = order.problem(earlier) {
        failures.insert(order.id, earlier + 1);
        totals.failed_attempts += 1;
        if is_shown {
            report.failed(order.id, job.attempt(), problem)?;
        }
        return Err(problem.into());
    }
    totals.shipped += 1;
    if is_shown {
        report.shipped(order.id, &order.item, &order.city)?;
    }
    Ok(())
}
