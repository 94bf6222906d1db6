//! The three groups of checks besides `cargo test --workspace`. None of them changes the tree.
//!
//! `.ci/run` runs the tests, the lints and the external checks. The soak runs before a release.

mod containers;
pub(crate) mod external;
pub(crate) mod lint;
mod platforms;
pub(crate) mod sim;
pub(crate) mod soak;
mod upgrade;
pub(crate) mod webhooks;
