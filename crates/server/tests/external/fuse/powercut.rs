//! Power cuts of the real binary: that nothing is lost, and that the harness would see it.
//!
//! `COURANT_SEED` takes a printed seed back; the campaign program (`cargo xtask powercut`) takes
//! any number of cuts.

use courant_e2e::campaign::data_disk::SeededFault;
use courant_e2e::campaign::{self, Outcome, Plan};
use courant_e2e::random::{seed, soak_seed};
use courant_faultfs::mount::why_not;
use indicatif::ProgressBar;

fn cut(plan: &Plan) -> Outcome {
    assert_eq!(why_not(), None, "this test has to mount a FUSE file system");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let outcome = campaign::run(plan, folder.path(), &ProgressBar::hidden());
    eprintln!("{}", outcome.counts);
    outcome
}

#[test]
fn nothing_confirmed_is_lost_in_repeated_power_cuts() {
    let cycles = if soak_seed().is_some() { 10 } else { 5 };
    let plan = Plan { cycles, seed: seed(), power: true, ..Plan::default() };
    let outcome = cut(&plan);
    assert!(outcome.is_good(), "{}", outcome.explain());
}

/// A sync left out, by the broker or by the disk, is seen: mostly within ten cuts, so that the test
/// above would be red. What a cut finds unsynced is chance; a run ends with the first thing seen.
#[test]
fn a_sync_that_is_left_out_is_seen() {
    for wrong in [SeededFault::SegmentSyncs, SeededFault::AllSyncs, SeededFault::NameSyncs] {
        let wrong = Some(wrong);
        let plan = Plan { cycles: 60, seed: seed(), power: true, wrong, ..Plan::default() };
        let outcome = cut(&plan);
        let ends_early = |error: &anyhow::Error| format!("{error:#}").contains("cannot open");
        let is_refused = outcome.failures.iter().any(|(_, error)| ends_early(error));
        let is_seen = is_refused || outcome.counts.faults() > 0;
        assert!(is_seen, "{wrong:?} was not seen: {:?}", outcome.failures);
    }
}
