//! Programs that were written for a released version must keep compiling.
//!
//! These modules name every public module, type, function, constant, variant, field and method of
//! the first release of the three stable libraries. The compiler does the checking. Never remove a
//! name from them: give a renamed item an alias instead.

#![allow(deprecated, unused_imports, reason = "naming the items is the test")]
#![allow(clippy::too_many_lines, clippy::items_after_statements, reason = "lists of names")]

/// Requires that a struct has these fields. Without `..` it must have no others, because users
/// build it with a literal. (`courant::Options` has one more field with the `testing` feature.)
macro_rules! fields {
    ($name:ident: $($field:ident)+ ..) => {
        let _ = |$name { $($field: _,)+ .. }| ();
    };
    ($name:ident: $($field:ident)+) => {
        let _ = |$name { $($field: _,)+ }| ();
    };
}

/// Requires that a type has these methods and constants.
macro_rules! members {
    ($name:ident: $($member:ident)+) => {
        $(let _ = $name::$member;)+
    };
}

mod broker;
mod client;
mod doors;
