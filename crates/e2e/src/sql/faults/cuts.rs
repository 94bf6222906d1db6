//! Cuts the broker's connections to the database during commits. The clients must notice nothing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::proxy::{Cut, Proxy};
use super::store::{Store, stop, tail};
use crate::client::Client;
use crate::watch::wait_until;

/// The broker restarts this often, because only recovery shows what the database really contains.
const ROUND: Duration = Duration::from_secs(8);

/// The load has ended if no commit has arrived for this long.
const IDLE: Duration = Duration::from_secs(2);

/// The campaign fails after this many rounds without a cut.
const EMPTY_ROUNDS_MAX: u32 = 10;

pub(super) fn run(mut store: Store<'_>, count: u32) -> Result<()> {
    let proxy = Proxy::start(store.database.kind, store.database.address, store.random.number())?;
    let mut url = store.database.url_via(proxy.address());
    if store.database.kind.has_users() {
        // The proxy has to read the requests.
        url.push_str("?sslmode=disable");
    }
    let (count, mut empty_rounds) = (u64::from(count), 0);
    while proxy.total() < count {
        let before = proxy.total();
        let broker = store.launch()?.with("COURANT_STORAGE_URL", &url).start()?;
        store.under_load(broker, |_, mut broker, load| {
            proxy.cut_until(count);
            let started = Instant::now();
            wait_until(ROUND, || {
                proxy.total() >= count || proxy.since_commit().min(started.elapsed()) > IDLE
            });
            proxy.cut_until(0);
            ensure!(broker.is_alive(), "the broker ended:\n{}", tail(&broker.stderr()));
            Client::connect(broker.address()?)?.line("DECLARE queue:probe")?;
            stop(broker, load)
        })?;
        store.stopped_cleanly();
        store.run.progress.inc(proxy.total() - before);
        empty_rounds = if proxy.total() == before { empty_rounds + 1 } else { 0 };
        ensure!(empty_rounds < EMPTY_ROUNDS_MAX, "the proxy recognizes no commits");
    }
    for cut in Cut::ALL {
        store.run.count(cut.name(), proxy.count(cut));
    }
    let broker = store.launch()?.start()?;
    store.finish(broker)
}
