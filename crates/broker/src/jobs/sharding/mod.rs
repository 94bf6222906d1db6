//! The messages that background jobs send to other shards.

pub(crate) mod crossing;
pub(crate) mod parcel;
