//! Performance benchmarks and instruction counts.
//!
//! The `counts` program runs the hot paths in [`path`] one at a time, for callgrind. [`engine`] and
//! [`route`] contain the paths that involve only the engine.
//!
//! The `rivals` program measures the real binary ([`own`]) and other brokers ([`peer`]) with the
//! workloads of `crates/load`, which `courant bench` also uses. [`protocol`] and [`durable`]
//! implement the protocols of the other brokers. [`cost`] measures CPU time, and [`comparison`]
//! shows the results side by side. [`cluster`] makes the same comparison with three nodes of each
//! broker, and [`grpc`] compares two of Courant's own protocols.

pub mod amqp;
mod amqp_codec;
mod binary;
pub mod cluster;
pub mod comparison;
pub mod cost;
pub mod durable;
pub mod engine;
pub mod grpc;
pub mod jetstream;
pub mod link;
pub mod mqtt;
mod mqtt_codec;
pub mod own;
pub mod path;
pub mod peer;
pub mod protocol;
pub mod redis_stream;
pub mod relay;
pub mod route;
pub mod server;
#[cfg(feature = "broker")]
mod session;
