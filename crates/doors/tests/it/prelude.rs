//! The names that the modules of the releases share.

pub(crate) use {courant as broker, courant_client as client, courant_doors as protocols};

pub(crate) type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub(crate) fn any<T>() -> T {
    unreachable!("the calls are only compiled")
}

/// Requires an exact type. A reference would also accept whatever dereferences to it.
pub(crate) fn is<T>(_: *const T) {}

/// Requires that a future can run in a spawned task.
pub(crate) fn sendable<F: Send>(future: F) -> F {
    future
}
