//! Crashes of a whole broker, by seed. `COURANT_SEED` repeats one of them, `COURANT_RUNS`
//! multiplies their number.

use crate::campaign::{Counts, power, rot, run};
use courant_storage::suite::seeds;

#[test]
fn what_was_promised_is_kept_through_every_crash() {
    let mut total = Counts::default();
    let seeds = seeds(19, 100);
    let min = (seeds.end - seeds.start) / 10;
    for seed in seeds {
        total += run(seed, None).unwrap_or_else(|failure| panic!("{failure}"));
    }
    println!("{total:?}");
    if std::env::var_os("COURANT_SEED").is_none() {
        // A clean close needs a run without an injected fault, which depends on thread timing and
        // is rare in a short campaign. `upkeep::a_restart_gives_the_same_ledger` always covers it.
        let every_kind =
            [total.crashes, total.poisoned, total.lost, total.synced_acks, total.came_again];
        assert!(every_kind.iter().all(|count| *count > min), "{total:?}");
    }
}

#[test]
fn rot_is_refused_or_reported_and_the_rest_comes() {
    let mut total = rot::Counts::default();
    let seeds = seeds(200, 300);
    // Only about 3% of the seeds corrupt a message body.
    let min = (seeds.end - seeds.start) / 300;
    for seed in seeds {
        total += rot::run(seed, None).unwrap_or_else(|failure| panic!("{failure}"));
    }
    println!("{total:?}");
    if std::env::var_os("COURANT_SEED").is_none() {
        let every_kind = [total.refused, total.rotten, total.harmless];
        assert!(every_kind.iter().all(|count| *count > min), "{total:?}");
    }
}

#[test]
fn what_was_promised_comes_out_of_the_states_that_a_power_loss_may_leave() {
    let (mut total, mut states) = (Counts::default(), 0);
    for seed in seeds(1, 20) {
        let (counts, opened) = power::run(seed, None).unwrap_or_else(|failure| panic!("{failure}"));
        total += counts;
        states += opened;
    }
    println!("{states} states, {total:?}");
}
