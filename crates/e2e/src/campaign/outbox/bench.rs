//! Measures how fast the relay drains a backlog, and its latency at a fixed rate of inserts.
//!
//! The latency runs from the start of a row's `INSERT` until a consumer has received its message.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::{App, Plan, launch};
use crate::client::Client;
use crate::figures::Figures;
use crate::server::Server;
use crate::sql::DbServer;

const PAYLOAD_BYTES: usize = 256;
/// The rows in one transaction.
const BATCH: u32 = 100;

pub(super) fn run(
    plan: &Plan,
    server: &DbServer,
    directory: &Path,
    figures: &mut Figures,
) -> Result<()> {
    let (kind, url) = (server.kind(), server.database()?.url());
    let mut app = App::with_outbox(&url)?;
    let launch = launch(&url, directory)?;
    let broker = launch.start()?;
    Client::connect(broker.address()?)?.line("DECLARE queue:orders")?;
    broker.stop()?;
    let (batches, start) = (plan.rows.div_ceil(BATCH).max(1), Instant::now());
    let rows = batches * BATCH;
    for _ in 0..batches {
        insert(&mut app, start)?;
    }

    // The time includes the broker's startup.
    let started = Instant::now();
    let broker = launch.start()?;
    let mut consumer = subscribe(&broker)?;
    receive(&mut consumer, rows, start)?;
    let rate = f64::from(rows) / started.elapsed().as_secs_f64();
    figures.add(format!("{kind}: draining a backlog"), rate, "rows/s", None);

    let (started, interval) = (Instant::now(), Duration::from_secs(BATCH.into()) / plan.rate);
    let write = |writer: u32| -> Result<()> {
        let mut app = App::new(&url)?;
        for batch in (writer..batches).step_by(plan.writers as usize) {
            thread::sleep((interval * batch).saturating_sub(started.elapsed()));
            insert(&mut app, start)?;
        }
        Ok(())
    };
    let mut latencies = thread::scope(|scope| {
        let writers: Vec<_> =
            (0..plan.writers).map(|writer| scope.spawn(move || write(writer))).collect();
        let latencies = receive(&mut consumer, rows, start);
        for writer in writers {
            writer.join().map_err(|_| anyhow!("a writer panicked"))??;
        }
        latencies
    })?;
    let rate = f64::from(rows) / started.elapsed().as_secs_f64();
    figures.add(format!("{kind}: inserting {} per second", plan.rate), rate, "rows/s", None);
    latencies.sort_unstable();
    for percent in [50, 99] {
        let latency = latencies[(latencies.len() - 1) * percent / 100];
        figures.add(format!("{kind}: p{percent}"), latency.as_secs_f64() * 1000.0, "ms", None);
    }
    broker.stop().map(drop)
}

/// Inserts a batch whose payloads hold the microseconds since `start`.
fn insert(app: &mut App, start: Instant) -> Result<()> {
    let payload = format!("{:0PAYLOAD_BYTES$}", start.elapsed().as_micros());
    app.insert("queue:orders", &[payload.as_str(); BATCH as usize])
}

fn subscribe(broker: &Server) -> Result<Client> {
    let mut client = Client::connect(broker.address()?)?;
    client.line("SUB queue:orders ack:auto")?;
    Ok(client)
}

/// Receives messages, and returns their latencies.
fn receive(consumer: &mut Client, rows: u32, start: Instant) -> Result<Vec<Duration>> {
    let next = |_| {
        let message = consumer.message().context("a row did not arrive")?;
        let sent = Duration::from_micros(std::str::from_utf8(&message.body)?.parse()?);
        Ok(start.elapsed().saturating_sub(sent))
    };
    (0..rows).map(next).collect()
}
