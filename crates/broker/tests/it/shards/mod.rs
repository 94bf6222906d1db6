//! Several shards that are linked within one process.

mod admin;
mod exchanges;
mod forwarding;
mod links;
mod policies;
mod views;
