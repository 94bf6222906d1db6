//! Measures the real binary ([`own`]) and other brokers ([`peer`]) with the workloads of
//! `crates/load`, which `courant bench` also uses.
//!
//! [`protocol`] and [`durable`] implement the protocols of the other brokers. [`cost`] measures CPU
//! time, and [`comparison`] shows the results side by side. [`cluster`] makes the same comparison
//! with three nodes of each broker, and [`grpc`] compares two of Courant's own protocols.
//! [`ordinary`] has the workloads without pipelining.

pub mod amqp;
pub mod chart;
pub mod cluster;
pub mod comparison;
pub mod cost;
pub mod durable;
pub mod floor;
pub mod grpc;
pub mod jetstream;
pub mod link;
pub mod mqtt;
pub mod ordinary;
pub mod own;
pub mod peer;
pub mod protocol;
pub mod redis_stream;
pub mod relay;
pub mod server;
