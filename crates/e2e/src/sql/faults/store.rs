//! One store in a database, with the oracle that follows it through all runs of its brokers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Run;
use crate::campaign::drain;
use crate::campaign::load::Load;
use crate::campaign::topology::Topology;
use crate::client::ANSWER_WITHIN;
use crate::oracle::Oracle;
use crate::random::Random;
use crate::server::{Launch, Server};
use crate::sql::{Database, DbServer};
use crate::watch::wait_until;

/// Small segments are created, compacted and removed within one run.
const SEGMENT_BYTES: [u64; 3] = [256 << 10, 1 << 20, 4 << 20];

/// The longest time from the first confirm to a fault.
const LOAD_MICROS_MAX: u64 = 200_000;

/// The number of log lines that an error shows.
const LOG_LINES: usize = 12;

#[derive(Debug)]
pub(super) struct Store<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) database: Database,
    pub(super) random: Random,
    topology: Topology,
    oracle: Mutex<Oracle>,
}

impl<'a> Store<'a> {
    /// Creates a database, and declares the campaign's queues in it.
    pub(super) fn new(run: &'a Run<'a>, server: &DbServer, random: Random) -> Result<Self> {
        // With one consumer per queue, a broker that closes its connections redelivers nothing.
        let topology = Topology::new(2, 1);
        let (database, oracle) = (server.database()?, Mutex::new(topology.oracle()));
        let broker = database.launch()?.start()?;
        drain::prepare(broker.address()?, &topology)?;
        broker.stop()?;
        Ok(Self { run, database, random, topology, oracle })
    }

    /// Returns the settings for a broker on this store, with a random segment size.
    pub(super) fn launch(&mut self) -> Result<Launch> {
        Ok(self.database.launch()?.segments(SEGMENT_BYTES[self.random.index(SEGMENT_BYTES.len())]))
    }

    /// Puts load on a broker, and calls `fault` soon after the first confirm. That function must
    /// end the broker, and call [`Load::expect_end`] first.
    pub(super) fn under_load<T>(
        &mut self,
        broker: Server,
        fault: impl FnOnce(&Self, Server, &Load<'_>) -> Result<T>,
    ) -> Result<T> {
        let pause = Duration::from_micros(self.random.below(LOAD_MICROS_MAX));
        let seed = self.random.number();
        let this = &*self;
        let before = this.confirmed();
        this.oracle().started();
        let load = Load::new(&this.topology, &this.oracle, broker.address()?, seed);
        let result = std::thread::scope(|scope| {
            load.start(scope);
            load.wait_started();
            wait_until(ANSWER_WITHIN, || this.confirmed() > before)
                .with_context(|| format!("nothing was confirmed\n{}", tail(&broker.stderr())))?;
            std::thread::sleep(pause);
            fault(this, broker, &load)
        });
        match (result, this.verdict()) {
            (Err(error), Err(faults)) => Err(error.context(faults)),
            (result, verdict) => verdict.and(result),
        }
    }

    /// Stops a broker that is under load with SIGTERM, after which all of its acks must persist.
    pub(super) fn stop_under_load(&mut self, broker: Server) -> Result<()> {
        self.under_load(broker, |_, broker, load| stop(broker, load))?;
        self.stopped_cleanly();
        Ok(())
    }

    pub(super) fn stopped_cleanly(&self) {
        self.oracle().stopped_cleanly();
    }

    /// Drains every queue through `broker`, restarts it, and verifies that nothing is missing or
    /// delivered again.
    pub(super) fn finish(mut self, broker: Server) -> Result<()> {
        self.drain(broker).context("the drain")?;
        let broker = self.launch()?.start()?;
        self.drain(broker).context("the second drain")?;
        self.oracle().finish();
        self.verdict()?;
        let unused = self.database.file.with_extension("unused");
        ensure!(!unused.exists(), "the broker created a data directory");
        let counts = self.oracle().counts().clone();
        self.run.totals().oracle.add(&counts);
        Ok(())
    }

    fn drain(&self, broker: Server) -> Result<()> {
        self.oracle().started();
        let drained = drain::run(broker.address()?, &self.topology, &self.oracle);
        drained.with_context(|| tail(&broker.stderr()))?;
        broker.stop()?;
        self.stopped_cleanly();
        Ok(())
    }

    /// Fails if the oracle has found a violation.
    fn verdict(&self) -> Result<()> {
        let oracle = self.oracle();
        let faults: Vec<_> = oracle.faults().iter().map(ToString::to_string).collect();
        ensure!(faults.is_empty(), "{}\n{}", oracle.counts(), faults.join("\n"));
        Ok(())
    }

    fn confirmed(&self) -> u64 {
        self.oracle().counts().confirmed
    }

    fn oracle(&self) -> MutexGuard<'_, Oracle> {
        self.oracle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends the load, and stops its broker with SIGTERM.
pub(super) fn stop(broker: Server, load: &Load<'_>) -> Result<()> {
    load.expect_end();
    broker.stop().map(drop)
}

/// Waits for a broker to exit with an error, and verifies that its log contains `cause`.
pub(super) fn expect_failure(broker: Server, cause: &str) -> Result<()> {
    let exit = broker.wait_exit(ANSWER_WITHIN)?;
    let log = tail(&exit.stderr);
    ensure!(exit.status.code() == Some(1), "the broker ended with {}:\n{log}", exit.status);
    ensure!(log.contains(cause), "the broker's log does not contain {cause:?}:\n{log}");
    Ok(())
}

/// Returns the last lines of a log.
pub(super) fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
}
