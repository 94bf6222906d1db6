//! Tests of the engine through its public API. `log` is a shared helper.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod acked;
mod attempts;
mod expiry;
mod fairness;
mod golden;
mod in_flight;
mod layout;
mod limited;
mod limits;
mod log;
mod looking;
mod model;
mod pushes;
mod restored_keys;
mod roots;
mod routing;
mod snapshot;
