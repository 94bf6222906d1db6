//! `kill -9` under load, in two data directories at once: 5 cycles, or 30 with `SOAK_SEED`.
//!
//! `COURANT_SEED` takes a printed seed back; the campaign program (`cargo xtask kill9`) takes any
//! number of cycles.

use courant_e2e::campaign::{self, Plan};
use courant_e2e::random::{seed, soak_seed};
use indicatif::ProgressBar;

#[test]
fn nothing_confirmed_is_lost_in_repeated_kills() {
    let cycles = if soak_seed().is_some() { 30 } else { 5 };
    let plan = Plan { cycles, seed: seed(), ..Plan::default() };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let outcome = campaign::run(&plan, folder.path(), &ProgressBar::hidden());
    eprintln!("{}", outcome.counts);
    let explained = outcome.explain();
    assert!(outcome.is_good(), "{explained}\ndata kept in {}", folder.keep().display());
    assert_eq!(outcome.counts.cycles, u64::from(cycles));
}
