//! The load generator of `courant bench`.
//!
//! It uses blocking sockets, few threads and frames that are encoded before timing starts, so that
//! it does not become the bottleneck. It verifies what it receives, and a run that loses a message
//! fails.
//!
//! - [`live`] and [`latency`] drive a [`live::LivePath`], at full speed and at a steady rate.
//! - [`answered`] drives an [`answered::AnsweredPath`], for queues and request/reply.
//! - [`courant`] implements both traits for Courant, and `crates/bench` does so for other brokers.
//! - [`plan`] runs several workloads in rounds and produces a [`report::Report`], which [`table`]
//!   and [`comparison`] display.

pub mod answered;
pub mod chunk;
mod clock;
pub mod comparison;
pub mod courant;
pub mod figure;
pub mod latency;
pub mod live;
pub mod machine;
mod pace;
pub mod plan;
pub mod report;
pub mod socket;
pub mod table;
pub mod watch;
mod window;

/// Called just before a load begins and just after it has ended: whoever measures something beside
/// it looks then.
pub type Mark<'a> = &'a mut dyn FnMut() -> anyhow::Result<()>;

/// What every load comes to.
#[derive(Debug, Clone, Copy)]
pub struct Ran {
    /// Messages that arrived; copies count.
    pub messages: u64,
    /// How long it took.
    pub seconds: f64,
    /// Bytes that were published.
    pub sent_bytes: f64,
}
