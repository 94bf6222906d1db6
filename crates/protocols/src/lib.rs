//! Courant's protocol adapters: [`native`] (text and binary), [`amqp`], [`mqtt`] and [`http`].
//!
//! Each module has a `listen` function that serves a [`courant::Broker`] on one port. An adapter
//! only translates between its protocol and a [`courant::Session`]. [`tls`] loads certificates, and
//! [`otlp`] exports spans and metrics to an OpenTelemetry collector. [`udp`] publishes datagrams,
//! and [`push`] sends messages to webhooks.

pub mod amqp;
mod clock;
#[doc(hidden)]
pub mod cluster;
mod consumer;
pub mod http;
#[doc(hidden)]
pub mod jwt;
pub mod mqtt;
pub mod native;
mod net;
mod publish;
pub mod push;
mod refusal;
mod status;
mod subscriptions;
mod telemetry;
pub mod udp;

pub use net::tls;
pub use telemetry::otlp;

pub use amqp::AmqpOptions;
pub use http::HttpOptions;
pub use mqtt::MqttOptions;
pub use net::acceptor::Listening;
pub use net::descriptors::set_socket_limit;
pub use net::options::NativeOptions;
pub use net::proxy::{InvalidProxy, TrustedProxies};
pub use net::source::SourceCaps;
pub use net::tls::{Authorities, Certificate, CertificateError};
