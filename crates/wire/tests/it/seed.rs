//! Random tests that print their seed and take it back: `PROPTEST_RNG_SEED=<seed>` repeats a run,
//! `PROPTEST_CASES` sets its length. `SOAK_SEED` overrides the seed.

use proptest::test_runner::{Config, RngSeed};

/// Returns the settings of one test. A soak run has `cases` cases, and a normal run an eighth.
pub(crate) fn config(cases: u32) -> Config {
    let mut config = Config::default();
    if std::env::var_os("PROPTEST_CASES").is_none() {
        config.cases = if std::env::var_os("SOAK_SEED").is_some() { cases } else { cases / 8 };
    }
    let seed = match (std::env::var("SOAK_SEED"), config.rng_seed) {
        (Ok(text), _) => text.parse().expect("SOAK_SEED must be an unsigned 64-bit integer"),
        (_, RngSeed::Fixed(seed)) => seed,
        (_, RngSeed::Random) => 1,
    };
    // Shown when the test fails.
    eprintln!("PROPTEST_RNG_SEED={seed}");
    config.rng_seed = RngSeed::Fixed(seed);
    config.failure_persistence = None;
    config
}
