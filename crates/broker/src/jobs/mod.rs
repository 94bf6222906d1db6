//! Background work.

pub(crate) mod compaction;
pub(crate) mod history;
pub(crate) mod mover;
pub(crate) mod sample;
pub(crate) mod shutdown;
