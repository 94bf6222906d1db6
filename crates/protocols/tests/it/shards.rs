//! Runs tests a second time, on a shard that has to use links for most of their names.

use courant::cluster::shard_of;
use courant::{Broker, Options};
use std::cell::Cell;

const SHARDS: u16 = 4;

thread_local! {
    static IS_SHARDED: Cell<bool> = const { Cell::new(false) };
}

/// Returns a new broker in memory. Within [`run`], it is one of several shards.
pub(crate) fn broker() -> Broker {
    if !IS_SHARDED.get() {
        return Broker::in_memory(Options::default()).unwrap();
    }
    let owners = ["q", "t", "e"].map(|name| shard_of("/", name, SHARDS));
    let home = (0..SHARDS).rfind(|shard| !owners.contains(shard)).unwrap();
    courant::testing::shards(SHARDS).swap_remove(home.into())
}

/// Runs tests with several shards.
pub(crate) fn run(tests: &[fn()]) {
    IS_SHARDED.set(true);
    for test in tests {
        test();
    }
    IS_SHARDED.set(false);
}
