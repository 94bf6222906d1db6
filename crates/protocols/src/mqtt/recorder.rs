//! Stores the packet IDs of a persistent session's `QoS` 2 deliveries before they are sent.
//!
//! It runs concurrently with the handler, which may be waiting for something else. All deliveries
//! that are ready at the same time share one disk sync.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use courant::Refusal;
use courant::persistent::DeliveryLog;

use super::deliveries::{Deliveries, Unrecorded};
use super::handler::Handler;

/// The interval at which suspended subscriptions are tried again.
const RETRY_EVERY: Duration = Duration::from_secs(1);

impl Handler {
    /// Returns the work that has to run for as long as the connection does.
    pub(super) fn recorder(&self) -> impl Future<Output = Infallible> + use<> {
        let work = self.state.is_persistent().then(|| {
            Box::pin(run(self.state.delivery_log(&self.session), Arc::clone(&self.deliveries)))
        });
        async move {
            if let Some(work) = work {
                let refusal = work.await;
                tracing::debug!(error = %refusal, "cannot store a QoS 2 delivery");
            }
            std::future::pending().await
        }
    }
}

/// Runs until a record cannot be written, which also ends the connection.
async fn run(mut log: DeliveryLog, deliveries: Arc<Deliveries>) -> Refusal {
    let mut retry = tokio::time::interval(RETRY_EVERY);
    retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let has_suspended = deliveries.lock().has_suspended;
        tokio::select! {
            () = deliveries.to_record.notified() => {}
            _ = retry.tick(), if has_suspended => {
                deliveries.lock().is_retry_due = true;
                deliveries.bell.notify_one();
            }
        }
        if let Err(refusal) = record(&mut log, &deliveries).await {
            // A canceled subscription ends the connection too, with a better explanation.
            if deliveries.lock().cancelled.is_empty() {
                log.outbox().close(refusal);
                log.outbox().flush();
            }
            return refusal;
        }
    }
}

async fn record(log: &mut DeliveryLog, deliveries: &Deliveries) -> Result<(), Refusal> {
    let all = std::mem::take(&mut deliveries.lock().unrecorded);
    let count = all.len();
    if count == 0 {
        return Ok(());
    }
    // The acks in shared queues must not make room for other deliveries.
    let prefetch = {
        let (mut state, mut moved) =
            (deliveries.lock(), all.iter().filter(|it| it.moved.is_some()));
        moved.clone().for_each(|it| state.update(it.sent.packet_id, |open| open.handle = None));
        moved.next().and_then(|_| state.take_prefetch())
    };
    if let Some(messages) = prefetch {
        log.set_prefetch(messages);
    }
    let records = all.iter().map(|it| (it.sent.clone(), it.moved.as_ref().map(|it| (it.0, &it.1))));
    let results = log.append_all(records.collect()).await?;
    for (Unrecorded { sent, moved }, result) in all.into_iter().zip(results) {
        let (record, handle) = match result {
            Ok(record) => (Some(record), None),
            // A consumer has to be able to drain a full disk, so the delivery continues.
            Err(Refusal::DiskFull | Refusal::MessageTooLarge) => (None, moved.map(|it| it.0)),
            Err(refusal) => return Err(refusal),
        };
        deliveries.lock().update(sent.packet_id, |open| {
            (open.record, open.handle) = (record, open.handle.or(handle));
        });
    }
    deliveries.lock().recorded.extend(std::iter::repeat_n(log.last_ticket, count));
    // The commit may be complete already. An empty notice makes the flush visit the outlet.
    log.outbox().notice(&[]);
    log.outbox().flush();
    Ok(())
}
