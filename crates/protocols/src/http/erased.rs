//! Hides the type of a route's handler from the router.
//!
//! The router wraps each handler in a dozen generic types. For each of them, the compiler proves
//! again that the handler's future is `Send`, which took a third of this crate's build time.

use std::pin::Pin;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;

type Responding = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A handler of any type. Create one with [`erased`].
#[derive(Clone, Copy)]
pub(super) struct Erased(pub(super) fn(Request) -> Responding);

impl Handler<Self, ()> for Erased {
    type Future = Responding;

    fn call(self, request: Request, (): ()) -> Responding {
        self.0(request)
    }
}

/// Converts an `async fn` to an [`Erased`].
macro_rules! erased {
    ($handler:path) => {
        $crate::http::erased::Erased(|request| axum::handler::Handler::call($handler, request, ()))
    };
}
pub(super) use erased;
