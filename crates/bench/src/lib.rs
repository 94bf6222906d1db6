//! Performance benchmarks and instruction counts.
//!
//! The `counts` program runs the hot paths in [`path`] one at a time, for callgrind. [`engine`] and
//! [`route`] contain the paths that involve only the engine. The `rivals` program and the module of
//! that name compare the real binary with other brokers.

mod amqp_codec;
mod binary;
pub mod engine;
mod mqtt_codec;
pub mod path;
#[cfg(feature = "rivals")]
pub mod rivals;
pub mod route;
#[cfg(feature = "broker")]
mod session;
