//! Seeded defects: each is caught by a campaign that passes without it in `crash.rs`.

use crate::campaign;
use crate::campaign::{Failure, rot};
use courant::testing::Defect;

const SEEDS: u64 = 150;

/// Runs campaigns with a defect until one fails with one of these symptoms. The symptom that a seed
/// shows first depends on thread timing, so other failures are passed over.
fn caught(defect: Defect, symptoms: &[&str]) {
    let failures = (0..SEEDS).filter_map(|seed| campaign::run(seed, Some(defect)).err());
    let mut failures = failures.inspect(|failure| println!("{defect:?}: {failure}"));
    let is_expected = |failure: Failure| symptoms.iter().any(|it| failure.what.contains(it));
    assert!(failures.any(is_expected), "{defect:?} was not caught");
}

#[test]
fn a_confirm_before_the_sync_is_caught() {
    // A snapshot that counts may be what was not there.
    let symptoms = ["confirmed and not found", "after its ack was synced", "Snapshot(NotFound)"];
    caught(Defect::Log(courant_storage::Defect::ConfirmBeforeSync), &symptoms);
}

#[test]
fn a_skipped_sync_of_the_folder_is_caught() {
    // Any failure counts.
    caught(Defect::Log(courant_storage::Defect::SkippedDirectorySync), &[""]);
}

#[test]
fn an_id_that_is_used_twice_is_caught() {
    // The second message of a number goes nowhere, if nobody sees both.
    let symptoms = ["was given to two messages", "it never ends"];
    caught(Defect::ReusedBlock, &symptoms);
}

#[test]
fn a_cut_at_a_bad_checksum_is_caught() {
    let defect = Defect::Log(courant_storage::Defect::TruncateAtBadChecksum);
    let failure = (0..SEEDS).find_map(|seed| rot::run(seed, Some(defect)).err());
    let failure = failure.expect("the cut was not caught");
    println!("{defect:?}: {failure}");
    assert!(failure.what.contains("confirmed messages are there"), "{failure}");
}

#[test]
fn a_lost_bit_of_a_chunk_is_caught() {
    let symptoms = ["not found", "a replay differs", "was found in some"];
    caught(Defect::ChunkBitLost, &symptoms);
}

#[test]
fn a_lost_count_of_attempts_is_caught() {
    caught(Defect::AttemptLost, &[" is at "]);
}
