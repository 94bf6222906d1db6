//! The topic, queue and request/reply workloads for Courant, over the text or binary protocol.

mod access;
mod control;
mod link;
mod queue;
mod requests;
mod topic;

pub use access::{Access, Door, Place};
pub use control::Control;
pub use link::{Answer, Link, Refused};
pub use queue::{Queue, QueueOptions};
pub use requests::Requests;
pub use topic::Topic;
