//! The documented names of the latest release. The other modules also have the hidden aliases.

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
        const _: fn() = || _ = $function($(crate::latest::any::<$argument>()),+);
    };
}

fn any<T>() -> T {
    unreachable!("the calls are only compiled")
}

mod broker;
mod client;
mod protocols;
