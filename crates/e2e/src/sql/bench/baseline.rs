//! A plain queue in a Postgres table, to compare Courant with.
//!
//! `pgbench` runs it over loopback TCP with prepared statements. Each client inserts 256-byte
//! messages in one transaction. In a second one, it claims the oldest with `SKIP LOCKED`,
//! reads and deletes them in a single statement, and commits as its ack.

use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};

use crate::sql::process::output;
use crate::sql::{DbServer, programs};

/// The numbers of connections to try.
const CLIENTS: [u32; 3] = [4, 16, 64];

/// The rough speed without batches, which sets the length of a run. With a time limit instead,
/// `pgbench` would spend a part of it on logging in.
const ROUNDS_PER_SECOND: u32 = 4000;

/// Returns the messages per second with the best number of connections, each on an empty table.
pub(super) fn best_rate(server: &DbServer, batch: u32, seconds: u32) -> Result<f64> {
    let mut script = tempfile::NamedTempFile::new()?;
    let payload = "x".repeat(256);
    writeln!(
        script,
        "INSERT INTO jobs (payload) SELECT '{payload}' FROM generate_series(1, {batch});
         BEGIN;
         DELETE FROM jobs WHERE id = ANY (ARRAY(
             SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED LIMIT {batch}
         )) RETURNING id, payload;
         COMMIT;"
    )?;
    let mut best = 0.0_f64;
    for clients in CLIENTS {
        let database = server.database()?;
        database.query("CREATE TABLE jobs (id bigserial PRIMARY KEY, payload bytea NOT NULL)")?;
        let rounds = (seconds * ROUNDS_PER_SECOND / batch.isqrt()).div_ceil(clients);
        let mut pgbench = Command::new(programs::pgbench()?);
        pgbench.args(["-n", "-Mprepared", &format!("-c{clients}"), &format!("-t{rounds}"), "-f"]);
        // The planner would scan the table, because it has no statistics yet.
        pgbench.env("PGOPTIONS", "-c enable_seqscan=off -c jit=off");
        let report = output(pgbench.arg(script.path()).arg(database.url()))?;
        let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
        let rate: f64 = rate.with_context(|| report.clone())?.parse()?;
        best = best.max(rate * f64::from(batch));
    }
    Ok(best)
}
