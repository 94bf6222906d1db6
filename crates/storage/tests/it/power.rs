//! Every state in which a power loss may leave the disk, and an error at every operation, by seed.
//! `COURANT_SEED` repeats one of them, `COURANT_STATES` and `COURANT_RUNS` change their number.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation, reason = "tests panic")]

use courant_storage::Defect;
use courant_storage::sim::Fault;
use courant_storage::suite::{Failure, power, seed_from_environment, soak_seed};

/// Operations of the life in which each of them fails once.
const OPERATIONS: u64 = 2_000;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn what_was_promised_is_found_in_every_state_that_a_power_loss_may_leave() {
    let mut total = power::Counts::default();
    if let Some(seed) = seed_from_environment() {
        total = power::run(seed, None).unwrap();
        println!("{total:?}");
        return;
    }
    let states = number("COURANT_STATES").unwrap_or(soak_seed().map_or(1_000, |_| 10_000));
    let first = soak_seed().unwrap_or(0) / 2;
    let mut seeds = first..;
    while total.states < states {
        total += power::run(seeds.next().unwrap(), None).unwrap_or_else(|f| panic!("{f}"));
    }
    println!("{} lives: {total:?}", seeds.start - first);
}

#[test]
fn no_error_at_any_operation_of_a_long_life_loses_what_was_promised() {
    let runs = number("COURANT_RUNS").unwrap_or(1);
    let faults = [&Fault::ALL[..], &[Fault::FailedRead]].concat();
    let mut total = power::Counts::default();
    // The short run skips operations. Its step is a prime, so that every kind of fault occurs.
    let is_full = soak_seed().is_some() || number("COURANT_RUNS").is_some();
    let operations = (1..=OPERATIONS).step_by(if is_full { 1 } else { 37 });
    for run in 0..runs {
        for operation in operations.clone() {
            let fault = faults[((operation + run) % faults.len() as u64) as usize];
            // There are fewer reads than changes.
            let operation = if fault == Fault::FailedRead { operation / 3 } else { operation };
            let seed = seed_from_environment().unwrap_or(soak_seed().unwrap_or(0) / 2 + run);
            let counts = power::run_fault(seed, operation, fault, None);
            let counts = counts.unwrap_or_else(|failure| panic!("{failure}"));
            total += counts.unwrap_or_else(|| panic!("no operation {operation} for {fault:?}"));
        }
    }
    println!("{total:?}");
    let expected = operations.count() as u64 * runs;
    assert!(total.faults == expected && total.failed > total.faults / 3, "{total:?}");
}

/// Returns the first failure that one of eight seeds finds.
fn caught(defect: Defect) -> Failure {
    // Starting with a seed that is known to find the defect saves time.
    let first = match defect {
        Defect::ReserveNotReleased => 3,
        Defect::RewriteBeforeSync => 5,
        _ => 0,
    };
    let failure = (first..8).chain(0..first).find_map(|seed| power::run(seed, Some(defect)).err());
    let failure = failure.unwrap_or_else(|| panic!("{defect:?} was not caught"));
    println!("{defect:?}: {failure}");
    failure
}

#[test]
fn a_confirm_before_the_sync_is_caught() {
    let failure = caught(Defect::ConfirmBeforeSync);
    assert!(failure.what.contains("confirmed frames were lost"), "{failure}");
}

#[test]
fn a_skipped_sync_of_the_folder_is_caught() {
    caught(Defect::SkippedDirectorySync);
}

#[test]
fn a_list_of_segments_that_is_not_synced_is_caught() {
    caught(Defect::MissingManifestSync);
}

#[test]
fn a_rewritten_segment_that_is_not_synced_is_caught() {
    caught(Defect::RewriteBeforeSync);
}

#[test]
fn a_checkpoint_ahead_of_the_log_is_caught() {
    let failure = caught(Defect::CheckpointAhead);
    assert!(failure.what.contains("recovery failed"), "{failure}");
}

#[test]
fn an_origin_of_the_wrong_lane_is_caught() {
    let failure = caught(Defect::LaneMixedUp);
    assert!(failure.what.contains("origin"), "{failure}");
}

#[test]
fn a_write_without_room_that_is_taken_as_done_is_caught() {
    let defect = Some(Defect::NoSpaceTakenAsWritten);
    let faulty = |operation| power::run_fault(0, operation, Fault::NoSpace, defect).err();
    let failure = (1..200).find_map(faulty).expect("it was not caught");
    println!("{defect:?}: {failure}");
}

#[test]
fn a_reserve_that_is_not_given_back_is_caught() {
    caught(Defect::ReserveNotReleased);
}
