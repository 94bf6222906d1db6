//! The engine against a naive model: the same operations, the same log, restarts in between.
//!
//! A run prints its seeds. By default it is short and its seeds are fixed. `SOAK_SEED` selects the
//! full size and other seeds, `COURANT_OPS` sets the number of operations, and `COURANT_SEED` runs
//! one seed at full size. A failing run is shrunk to a short list of operations, which is printed.
//! A full run also fails if one of the expected events never happened.

mod choices;
mod consumers;
mod coverage;
mod crashes;
mod draw;
mod memory;
mod op;
mod oracle;
mod publishing;
mod queue;
mod requests;
mod rig;
mod routing;
mod shelf;
mod workers;

use courant_engine::limits::CHUNK_ENTRIES;
use op::Op;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rig::Rig;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Operations of one case; a run has as many cases as its number of operations asks for.
const CASE_OPS: usize = 2_000;
/// The number of operations in a short run, over all its seeds.
const OPS_SHORT: usize = 20_000;
/// The number of operations in a full run.
const OPS_FULL: usize = 200_000;
const SEEDS: u64 = 4;
/// So many at most, as long as something rare did not happen yet: each of a few things is missing
/// from one run of some hundred.
const SEEDS_MAX: u64 = 16;

fn number_from<N: std::str::FromStr>(name: &str) -> Option<N> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a whole number, not {text}")))
}

/// Returns `SOAK_SEED`. When it is set, tests run at full size and derive their seeds from it.
pub(crate) fn soak_seed() -> Option<u64> {
    number_from("SOAK_SEED")
}

fn is_full_run() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    soak_seed().is_some() || is_set("COURANT_OPS") || is_set("COURANT_SEED")
}

fn ops_total() -> usize {
    number_from("COURANT_OPS").unwrap_or(if is_full_run() { OPS_FULL } else { OPS_SHORT })
}

fn run(ops: &[Op]) -> BTreeMap<&'static str, u64> {
    let mut rig = Rig::new();
    for op in ops {
        rig.run(op);
    }
    rig.seen
}

fn fails(ops: &[Op]) -> bool {
    catch_unwind(AssertUnwindSafe(|| run(ops))).is_err()
}

/// Leaves out operations, in ever smaller pieces, as long as the run still fails.
fn shrink(mut ops: Vec<Op>) -> Vec<Op> {
    let mut tries = 3_000;
    let mut piece = ops.len() / 2;
    while piece > 0 && tries > 0 {
        let mut at = 0;
        while at < ops.len() && tries > 0 {
            let mut fewer = ops.clone();
            fewer.drain(at..ops.len().min(at + piece));
            tries -= 1;
            if fails(&fewer) {
                ops = fewer;
            } else {
                at += piece;
            }
        }
        piece /= 2;
    }
    ops
}

#[test]
fn the_engine_does_what_the_naive_model_does() {
    agree((ops_total(), CASE_OPS), coverage::EVERYTHING, draw::any_op);
}

#[test]
fn long_queues_that_are_hardly_in_memory_do_what_the_naive_model_does() {
    // The same work, whatever the size of a chunk.
    let ops_total = ops_total() * 64 / CHUNK_ENTRIES;
    // Whole chunks come and go often enough only where they are small.
    let expected = if CHUNK_ENTRIES < 1000 { coverage::DEEP } else { &[] };
    agree((ops_total, CASE_OPS / 5), expected, draw::deep_op);
}

/// The seeds below reproduce past defects only with the small chunks of the unit tests. With large
/// chunks, a short run therefore uses fewer operations.
fn regression_ops() -> usize {
    if is_full_run() || CHUNK_ENTRIES < 1000 { OPS_FULL / 4 } else { CASE_OPS }
}

/// This seed evicts a chunk between the return of a message and its record.
#[test]
fn a_message_that_came_back_beyond_the_cursor_keeps_its_attempts() {
    run_seed(26, (regression_ops(), CASE_OPS), draw::any_op());
}

/// This seed evicts a chunk of a long queue between the return of a message and its record.
#[test]
fn a_message_that_came_back_to_a_long_queue_keeps_its_attempts() {
    run_seed(52, (regression_ops() * 64 / CHUNK_ENTRIES, CASE_OPS / 5), draw::deep_op());
}

/// This seed tries to fork a queue with a damaged message whose ack is not in the log.
const FORK_SEED: u64 = 7_439_490_976_404_014_089;

#[test]
fn forking_a_queue_with_a_damaged_message_agrees_with_the_model() {
    run_seed(FORK_SEED, (regression_ops(), CASE_OPS), draw::any_op());
}

#[test]
fn forking_a_long_queue_with_a_damaged_message_agrees_with_the_model() {
    run_seed(FORK_SEED, (regression_ops() * 64 / CHUNK_ENTRIES, CASE_OPS / 5), draw::deep_op());
}

/// Runs operations from a few seeds, and sees to it that everything happened that is expected to.
fn agree<S: Strategy<Value = Op>>(
    (ops_total, case_ops): (usize, usize),
    expected: &[&str],
    any_op: impl Fn() -> S,
) {
    let given = number_from("COURANT_SEED");
    let new = std::env::var_os("COURANT_OPS").map(|_| RandomState::new().hash_one(0) / 2);
    let first = given.or(soak_seed().map(|seed| seed / 2)).or(new).unwrap_or(1);
    let (least, most) = if given.is_some() { (1, 1) } else { (SEEDS, SEEDS_MAX) };
    let is_judged =
        is_full_run() && given.is_none() && ops_total >= 64 * OPS_FULL / CHUNK_ENTRIES.max(64);
    let ops = ops_total / usize::try_from(SEEDS).expect("few");
    let mut seen = BTreeMap::new();
    let mut missing = if is_judged { expected.to_vec() } else { Vec::new() };
    for seed in first..first + most {
        if seed >= first + least && missing.is_empty() {
            break;
        }
        eprintln!("COURANT_SEED={seed}, {ops} operations");
        for (what, count) in run_seed(seed, (ops, case_ops), any_op()) {
            *seen.entry(what).or_insert(0) += count;
        }
        missing.retain(|what| seen.get(what).copied().unwrap_or(0) == 0);
    }
    eprintln!("{seen:#?}");
    assert!(missing.is_empty(), "never happened, from seed {first} on: {missing:?}");
}

fn run_seed(
    seed: u64,
    (mut left, case_ops): (usize, usize),
    any_op: impl Strategy<Value = Op>,
) -> BTreeMap<&'static str, u64> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let mut seen = BTreeMap::new();
    while left > 0 {
        let case: Vec<Op> = (0..left.min(case_ops))
            .map(|_| any_op.new_tree(&mut runner).expect("an operation").current())
            .collect();
        left -= case.len();
        match catch_unwind(AssertUnwindSafe(|| run(&case))) {
            Ok(counts) => {
                for (what, count) in counts {
                    *seen.entry(what).or_insert(0) += count;
                }
            }
            Err(_) => report(seed, case),
        }
    }
    seen
}

fn report(seed: u64, case: Vec<Op>) -> ! {
    let loud = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let short = shrink(case);
    std::panic::set_hook(loud);
    let list: Vec<String> = short.iter().map(|op| format!("{op:?}")).collect();
    let list = format!("{} operations:\n{}", list.len(), list.join("\n"));
    eprintln!("COURANT_SEED={seed} fails with {list}");
    run(&short);
    panic!("the failure did not come again");
}
