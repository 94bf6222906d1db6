//! The code that only a cluster with several shards needs.
//!
//! | Entry | Subject |
//! | --- | --- |
//! | `partition.rs` | The shard of a name, and the way to the other shards |
//! | `topology/` | Declarations and bindings across shards, and the routing table |
//! | `messages/` | The shards of a message, and the messages that the broker itself sends to them |
//! | `admin/` | Lookups on the owner of a name, and lists that cover all shards |
//! | `growth.rs` | The broker's part in adding shards |
//! | `legacy/` | Routing while a node runs the previous release |
//!
//! Most files add methods to `Session` or `Shard`. They reach other shards over the links that the
//! homes of every cluster use (`delivery/link/`, `session/linked/` and `cluster/link/`).

pub(crate) mod admin;
pub(crate) mod growth;
pub(crate) mod legacy;
pub(crate) mod messages;
pub(crate) mod partition;
pub(crate) mod topology;
