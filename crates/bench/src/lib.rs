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

#[cfg(feature = "rivals")]
pub mod amqp;
mod amqp_codec;
mod binary;
#[cfg(feature = "rivals")]
pub mod cluster;
#[cfg(feature = "rivals")]
pub mod comparison;
#[cfg(feature = "rivals")]
pub mod cost;
#[cfg(feature = "rivals")]
pub mod durable;
pub mod engine;
#[cfg(feature = "rivals")]
pub mod grpc;
#[cfg(feature = "rivals")]
pub mod jetstream;
#[cfg(feature = "rivals")]
pub mod link;
#[cfg(feature = "rivals")]
pub mod mqtt;
mod mqtt_codec;
#[cfg(feature = "rivals")]
pub mod own;
pub mod path;
#[cfg(feature = "rivals")]
pub mod peer;
#[cfg(feature = "rivals")]
pub mod protocol;
#[cfg(feature = "rivals")]
pub mod redis_stream;
#[cfg(feature = "rivals")]
pub mod relay;
pub mod route;
#[cfg(feature = "rivals")]
pub mod server;
#[cfg(feature = "broker")]
mod session;
