//! Speed figures and instruction counts.
//!
//! The program `counts` runs the hot paths of [`path`] one at a time, for callgrind. [`engine`] and
//! [`route`] are those of the engine alone.
//!
//! The program `rivals` measures the real binary, [`own`], and other brokers, [`peer`], under the
//! loads of `crates/load`, which are those of `courant bench`. [`protocol`] and [`durable`] are how
//! others are spoken to, [`cost`] is what the load cost, [`comparison`] shows all side by side.

pub mod amqp;
mod amqp_codec;
mod binary;
pub mod comparison;
pub mod cost;
pub mod durable;
pub mod engine;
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
