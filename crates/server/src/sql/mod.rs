//! The broker's work in SQL databases, apart from storing its write-ahead log.
//!
//! `outbox/` publishes the rows of an application's table, and `summary.rs` keeps tables that
//! describe the queues. `schema.rs` and `report_table.rs` define these tables.

mod outbox;
pub(crate) mod report_table;
pub(crate) mod schema;
mod summary;

use std::time::Duration;

use anyhow::Context;
use courant::Broker;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Outbox;
use outbox::{Claims, Relay, Settings};

/// The longest wait for a relay to finish its batch. Interrupting it is safe.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// Checks the outboxes of a configuration without connecting to their databases.
pub(crate) fn check(outboxes: &[Outbox]) -> anyhow::Result<()> {
    for (index, outbox) in outboxes.iter().enumerate() {
        let name = &outbox.name;
        Settings::new(outbox).with_context(|| format!("outbox {name:?} is not valid"))?;
        for earlier in &outboxes[..index] {
            anyhow::ensure!(
                (&earlier.url, &earlier.table) != (&outbox.url, &outbox.table),
                "the outboxes {:?} and {name:?} use the same table. Remove one of them, or give \
                 it another table",
                earlier.name
            );
        }
    }
    Ok(())
}

/// The SQL tasks of one broker. Dropping this value interrupts them.
#[derive(Debug)]
pub(crate) struct Tasks {
    stop: watch::Sender<bool>,
    running: JoinSet<()>,
}

impl Tasks {
    /// Starts a relay for each outbox, which must have passed [`check`]. With `summary_url`, it
    /// also keeps the summary tables there, and creates them if `migrate` is true.
    pub(crate) fn start(
        broker: &Broker,
        outboxes: &[Outbox],
        summary_url: Option<&str>,
        migrate: bool,
    ) -> Self {
        let (stop, stopping) = watch::channel(false);
        let (mut running, claims) = (JoinSet::new(), Claims::default());
        for outbox in outboxes {
            let relay = Settings::new(outbox).and_then(|it| Relay::new(broker, it, claims.clone()));
            match relay {
                Ok(relay) => drop(running.spawn(relay.run(Stop(stopping.clone())))),
                Err(error) => tracing::error!("cannot start outbox {:?}: {error:#}", outbox.name),
            }
        }
        if let Some(url) = summary_url.and_then(|url| courant_sql::Url::parse(url).ok()) {
            running.spawn(summary::run(broker.clone(), url, migrate, Stop(stopping)));
        }
        Self { stop, running }
    }

    /// Stops the tasks. When this returns, they no longer use the broker.
    pub(crate) async fn stop(mut self) {
        self.stop.send_replace(true);
        let finished = async { while self.running.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(STOP_TIME_MAX, finished).await;
        self.running.shutdown().await;
    }
}

/// A task's view of the request to stop.
struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Runs `work` to its end, or returns `None` as soon as the task has to stop.
    async fn unless_requested<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.0.wait_for(|is_requested| *is_requested) => None,
            result = work => Some(result),
        }
    }
}
