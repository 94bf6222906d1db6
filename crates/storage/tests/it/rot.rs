//! Damage to folders at rest, by seed. `COURANT_SEED` repeats one of them, `COURANT_RUNS`
//! multiplies their number.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation, reason = "tests panic")]

use courant_storage::suite::{Failure, rot, seed_from_environment};
use courant_storage::wal::Defect;

const ROT_SEEDS: u64 = 3_000;

fn seeds(count: u64) -> std::ops::Range<u64> {
    let runs = std::env::var("COURANT_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(1);
    seed_from_environment().map_or(0..count * runs, |seed| seed..seed + 1)
}

fn rots(count: u64, defect: Option<Defect>) -> Result<rot::Counts, Failure> {
    let mut total = rot::Counts::default();
    for seed in seeds(count) {
        total += rot::run(seed, defect)?;
    }
    Ok(total)
}

#[test]
fn rot_is_refused_or_reported_and_never_taken_for_a_torn_tail() {
    let counts = rots(ROT_SEEDS, None).unwrap();
    println!("{counts:?}");
    if seed_from_environment().is_none() {
        let every_kind = [counts.refused, counts.rotten_bodies, counts.torn, counts.harmless];
        assert!(every_kind.iter().all(|&count| count > ROT_SEEDS / 500), "{counts:?}");
    }
}

#[test]
fn a_cut_at_a_bad_checksum_is_caught() {
    let failure = rots(1_000, Some(Defect::TruncateAtBadChecksum)).unwrap_err();
    assert!(failure.what.contains("sealed frames"), "{failure}");
}
