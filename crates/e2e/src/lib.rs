//! The harness for black-box tests and campaigns against the real binary.
//!
//! It shares only `courant_wire` with the broker, although [`scenario::outages`] also tests the
//! client library. Every wait has a deadline, every random choice comes from a printed seed, and a
//! missing binary is an error.
//!
//! [`server`] starts and stops a broker, [`client`] connects to it over a raw socket, and [`cli`]
//! runs its CLI. [`broker`] combines all three for a test. [`curl`] and [`browser`] test HTTP, and
//! [`amqp`] tests AMQP. [`stamp`] creates self-verifying messages, [`oracle`] checks the
//! deliveries, and [`campaign`] repeatedly kills a broker under load and consults the oracle.
//! [`cluster`] runs several brokers as one cluster, and [`sql`] runs database servers.

pub mod amqp;
pub mod binary;
pub mod broker;
pub mod browser;
pub mod campaign;
pub mod capture;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod curl;
pub mod figures;
pub mod http;
pub mod markdown;
pub mod mqtt;
pub mod oracle;
pub mod random;
pub mod scenario;
pub mod server;
pub mod sql;
pub mod stamp;
pub mod traffic;
pub mod transcript;
pub mod watch;
