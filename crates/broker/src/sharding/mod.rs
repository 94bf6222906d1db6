//! The steps that the shards of a cluster take together.
//!
//! | Entry | Subject |
//! | --- | --- |
//! | `topology/` | Declarations and bindings across shards, and the routing table |
//! | `messages/` | Messages and transactions that concern several shards |
//! | `growth.rs` | The broker's part in adding shards |
//!
//! A shard asks the others through its `Partition`, over links that belong to no client.

pub(crate) mod growth;
pub(crate) mod messages;
pub(crate) mod topology;
