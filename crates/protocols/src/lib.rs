//! The doors: one folder per protocol. Each translates and nothing more.
//!
//! Reading order: `gate.rs` (what all doors have in common), `listener.rs` (who is let in),
//! `source.rs` (connections by where they come from), `log.rs` (what the log says of them),
//! `refusal.rs` (what can be wrong). Then `http/`, which has an order of its own, or the native
//! port: [`native`], `socket.rs` and [`tls`] (what bytes go through), `handshake.rs` (TLS, CONNECT
//! and the login), `connection.rs` (bytes in, whatever the protocol), `hold.rs` and `ping.rs` (what
//! is done while something waits), `sending.rs` (what goes out). Its protocols share `consumer.rs`
//! (subscriptions, GET, settling) and `admin.rs` (DECLARE, LIST and the like). Then `text/` and
//! `binary/`: `handler.rs` (the state of a connection), `intake.rs` (bytes to commands),
//! `publish.rs` and `command.rs` (what each command asks of the broker), `message.rs` and
//! `outlet.rs` (bytes out).
//!
//! [`otlp`] leads out: it sends spans and `metrics.rs` to an OpenTelemetry collector.

pub mod amqp;
mod clock;
mod consumer;
pub mod http;
pub mod mqtt;
pub mod native;
mod net;
mod publish;
mod refusal;
mod subscriptions;
mod telemetry;

pub use net::tls;
pub use telemetry::otlp;

pub use amqp::AmqpOptions;
pub use http::HttpOptions;
pub use mqtt::MqttOptions;
pub use net::acceptor::Listening;
pub use net::options::NativeOptions;
pub use net::source::SourceCaps;
pub use net::tls::{Authorities, Certificate, CertificateError};
