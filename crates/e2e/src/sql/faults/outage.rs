//! Kills the database server under load, for less and for more than `storage.outage_max`.

use anyhow::{Context, Result};

use super::store::{Store, expect_failure, stop, tail};
use crate::client::Client;
use crate::sql::DbServer;

pub(super) fn run(mut store: Store<'_>, server: &DbServer, restarts: u32) -> Result<()> {
    for _ in 0..restarts {
        let broker = store.launch()?.with("COURANT_STORAGE_OUTAGE_MAX", &"5m").start()?;
        store.under_load(broker, |_, broker, load| {
            let mut probe = Client::connect(broker.address()?)?;
            probe.line("DECLARE queue:probe")?;
            server.restart()?;
            let confirmed = probe.publish("queue:probe", b"after the restart");
            confirmed.with_context(|| tail(&broker.stderr()))?;
            stop(broker, load)
        })?;
        store.stopped_cleanly();
        store.run.done("short database outages", 1);
    }
    let broker = store.launch()?.with("COURANT_STORAGE_OUTAGE_MAX", &"2s").start()?;
    store.under_load(broker, |_, broker, load| {
        load.expect_end();
        server.kill();
        expect_failure(broker, "outage_max")
    })?;
    server.restart()?;
    store.run.count("long database outages", 1);
    let broker = store.launch()?.start()?;
    store.stop_under_load(broker)?;
    let broker = store.launch()?.start()?;
    store.finish(broker)
}
