//! Tests that keep the data directory on `courant-faultfs`, which requires root and `/dev/fuse`.

mod powercut;
mod slow_disk;
