//! `kill -9` under load, 30 cycles against the real binary in two data directories at once.
//!
//! `COURANT_SEED` takes a printed seed back; the campaign program (`cargo xtask kill9`) takes any
//! number of cycles.

use courant_e2e::campaign::{self, Plan};
use courant_e2e::random::seed;
use indicatif::ProgressBar;

#[test]
fn nothing_confirmed_is_lost_in_thirty_kills() {
    let plan = Plan { cycles: 30, seed: seed(), ..Plan::default() };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let outcome = campaign::run(&plan, folder.path(), &ProgressBar::hidden());
    eprintln!("{}", outcome.counts);
    let explained = outcome.explain();
    assert!(outcome.is_good(), "{explained}\ndata kept in {}", folder.keep().display());
    assert_eq!(outcome.counts.cycles, 30);
}
