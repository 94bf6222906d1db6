//! The real binary from outside: what its tests and campaigns need, and nothing of its insides.
//!
//! Only `courant_wire` is shared with it; [`scenario::outages`] tests the client library, too.
//! Every wait has a deadline, every random choice comes from a seed that is printed, and a missing
//! binary is an error.
//!
//! Reading order: [`server`] starts and ends a broker, [`client`] speaks to it over a raw socket,
//! [`cli`] runs its command line; [`broker`] has all three for a test. [`curl`] and [`browser`] are
//! for its HTTP door, [`amqp`] for that of `RabbitMQ`'s clients. [`stamp`] makes messages that
//! prove what they are, [`oracle`] judges what came out, [`counts`] are its numbers, and
//! [`campaign`] kills a broker under load again and again and asks the oracle.

pub mod amqp;
pub mod binary;
pub mod broker;
pub mod browser;
pub mod campaign;
pub mod capture;
pub mod cli;
pub mod client;
pub mod counts;
pub mod curl;
pub mod figures;
pub mod http;
pub mod markdown;
pub mod mqtt;
pub mod oracle;
pub mod progress;
pub mod random;
pub mod scenario;
pub mod server;
pub mod stamp;
pub mod traffic;
pub mod transcript;
pub mod watch;
