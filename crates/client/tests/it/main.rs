//! Tests of the client against scripted nodes. Tests with a real broker are in
//! `crates/server/tests/it` and `sdk/scenarios.json`.

#![allow(clippy::unwrap_used, reason = "tests panic")]

mod failover;
mod node;
mod sql;
mod webhook;
mod worker;

#[test]
fn the_readme_starts_with_the_worker_example() {
    let example = include_str!("../../examples/worker.rs");
    let example = &example[example.find("use courant_client").unwrap()..];
    let shown = include_str!("../../README.md").split("```rust\n").nth(1).unwrap();
    assert_eq!(shown.split("```").next().unwrap(), example);
}
