//! Tests that keep the data directory on `courant-faultfs`, which requires root and `/dev/fuse`.

mod powercut;
mod shared_syncs;
mod slow_disk;
