//! Damage to folders at rest, by seed. `COURANT_SEED` repeats one of them, `COURANT_RUNS`
//! multiplies their number.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation, reason = "tests panic")]

use courant_storage::suite::{Failure, rot, seed_from_environment, seeds};
use courant_storage::wal::Defect;

fn rots(seeds: std::ops::Range<u64>, defect: Option<Defect>) -> Result<rot::Counts, Failure> {
    let mut total = rot::Counts::default();
    for seed in seeds {
        total += rot::run(seed, defect)?;
    }
    Ok(total)
}

#[test]
fn rot_is_refused_or_reported_and_never_taken_for_a_torn_tail() {
    let seeds = seeds(400, 3_000);
    let min = (seeds.end - seeds.start) / 500;
    let counts = rots(seeds, None).unwrap();
    println!("{counts:?}");
    if seed_from_environment().is_none() {
        let every_kind = [counts.refused, counts.rotten_bodies, counts.torn, counts.harmless];
        assert!(every_kind.iter().all(|&count| count > min), "{counts:?}");
    }
}

#[test]
fn a_cut_at_a_bad_checksum_is_caught() {
    let failure = rots(
        seed_from_environment().map_or(0..1_000, |seed| seed..seed + 1),
        Some(Defect::TruncateAtBadChecksum),
    )
    .unwrap_err();
    assert!(failure.what.contains("sealed frames"), "{failure}");
}
