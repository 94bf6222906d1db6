//! The former name of [`courant_protocols`]. New programs should depend on that crate instead.

pub use courant_protocols::*;
