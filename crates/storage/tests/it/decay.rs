//! Bytes of a folder changed in turn, files cut at many lengths. `COURANT_SEED` chooses another
//! folder, `COURANT_STRIDE=1` takes every byte and every length.

use courant_storage::suite::{decay, seed_from_environment, soak_seed};

#[test]
fn a_changed_byte_and_a_cut_are_found_or_do_not_matter() {
    let stride = std::env::var("COURANT_STRIDE").ok().and_then(|stride| stride.parse().ok());
    let stride: usize = stride.unwrap_or(if soak_seed().is_some() { 5 } else { 47 });
    let seed = seed_from_environment().or_else(soak_seed).unwrap_or(0);
    let total = std::thread::scope(|scope| {
        let half = |first| decay::run(seed, first, stride * 2).unwrap_or_else(|f| panic!("{f}"));
        let other = scope.spawn(move || half(stride));
        let mut total = half(0);
        total += other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        total
    });
    println!("{total:?}");
    // Not every seed produces a directory in which all outcomes are possible.
    if seed == 0 {
        let every_kind = [total.refused, total.reported, total.found_by_reads, total.whole];
        assert!(every_kind.iter().all(|&count| count > 0), "{total:?}");
    }
}
