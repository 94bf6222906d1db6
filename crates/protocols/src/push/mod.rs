//! Runs push subscriptions: sends webhooks, and dials consumers that cannot connect themselves.
//!
//! [`Pusher`] keeps one task per stored subscription (`task.rs`). Every connection is made by
//! `dialer.rs`, and only to an address that the [`Allowlist`] permits.
//!
//! A webhook is an ordinary consumer (`webhook.rs`). `inbox.rs` receives its deliveries, which
//! `request.rs` encodes, and `pace.rs` decides when they are sent. `endpoint.rs` signs and sends
//! a request, `connection.rs` reads the response, and `outcome.rs` decides what it means.
//! `pool.rs` keeps the connections, and `suspects.rs` keeps bad messages from stopping the others.
//! `flow.rs` applies each outcome to the pace and the suspects.
//! `dial_back.rs` passes its socket to the native adapter.

mod allowlist;
mod connection;
mod dial_back;
mod dialer;
mod endpoint;
mod flow;
mod inbox;
mod mismatch;
mod outcome;
mod pace;
mod pool;
mod pusher;
mod request;
mod signature;
#[cfg(test)]
mod simulation;
mod suspects;
mod target;
mod task;
mod webhook;

pub use allowlist::{Allowlist, InvalidEntry};
pub use pusher::{PushOptions, Pusher};
