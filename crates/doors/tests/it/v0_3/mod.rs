//! The documented names of 0.3.0. The modules of the first release also have the hidden aliases.

/// Requires that a trait has these methods.
macro_rules! methods {
    ($name:ident: $($method:ident)+) => {
        const _: () = {
            fn _methods<T: $name>() {
                $(let _ = T::$method;)+
            }
        };
    };
}

/// Requires that a generic function accepts arguments of these types.
macro_rules! call {
    ($function:path, $($argument:ty),+) => {
        const _: fn() = || _ = $function($(crate::prelude::any::<$argument>()),+);
    };
}

mod broker;
mod client;
mod protocols;
