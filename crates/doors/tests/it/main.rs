//! Programs that were written for a released version must keep compiling.
//!
//! These modules name every public module, type, function, constant, variant, field and method of
//! the releases of the three stable libraries. The compiler does the checking. Never remove a name
//! from them: give a renamed item an alias instead.
//!
//! From 0.4.0 on, `record.py` generates one module for each release. It also has the signatures,
//! the types of fields, trait implementations, and the exhaustive patterns that users can write.

#![expect(clippy::unneeded_wildcard_pattern, reason = "the patterns prove that fields exist")]
#![allow(deprecated, unused_imports, reason = "naming the items is the test")]

/// Requires that a struct has these fields. Without `..` it must have no others, because users
/// build it with a literal. `courant::Options` has one more field with the `testing` feature, and
/// only the broker builds a `StatsSnapshot`.
macro_rules! fields {
    ($name:ident: $($field:ident)+ ..) => {
        const _: fn($name) = |$name { $($field: _,)+ .. }| ();
    };
    ($name:ident: $($field:ident)+) => {
        const _: fn($name) = |$name { $($field: _,)+ }| ();
    };
}

/// Requires that a type has these methods and constants.
macro_rules! members {
    ($name:ident: $($member:ident)+) => {
        const _: fn() = || {
            $(let _ = $name::$member;)+
        };
    };
}

/// Requires that an enum has these variants.
macro_rules! variants {
    ($name:ident: $($variant:ident)+) => {
        const _: () = {
            use $name::{$($variant),+};
        };
    };
}

/// Requires that a type implements these traits.
macro_rules! implements {
    ($($bound:tt)+) => {
        const _: () = {
            fn _holds() where $($bound)+ {}
        };
    };
}

mod broker;
mod client;
mod doors;
mod prelude;
mod v0_3;
#[allow(clippy::all, clippy::pedantic, non_snake_case, unused, reason = "the code is generated")]
mod v0_4;

#[test]
fn the_former_names_are_the_same_items() {
    let level: courant::Level = courant::ConfirmLevel::Committed;
    assert_eq!(level.word(), "committed");
    assert_eq!(courant::Room, courant::Backpressure);
    assert_eq!(courant_doors::NativeOptions::default().address.port(), 7530);
}
