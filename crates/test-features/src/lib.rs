//! Makes `cargo run` share its build with `cargo test --workspace`.
//!
//! Cargo compiles a crate again for each set of features. This default member of the workspace has
//! no code, and only enables the features that the tests add to the broker and its dependencies.
