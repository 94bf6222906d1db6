//! The HTTP routes as a router, for an application that embeds the broker in its own server.

use super::problem::Problem;
use super::{HttpOptions, ProxyOptions};
use crate::net::acceptor::Gate;
use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use courant::{Broker, Refusal};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// Returns all routes of the HTTP listener as an [`axum`] router.
///
/// The router authenticates requests and checks their host and origin as [`listen`](super::listen)
/// does. It needs each client's address for that, so serve the application with
/// `into_make_service_with_connect_info::<SocketAddr>()`. Without users, it accepts only local
/// clients. A reverse proxy on the same machine makes every client local, so configure users there.
///
/// It uses `hosts`, `origins`, `requests_per_second` and `per_source` of the options, and counts
/// each request in progress as a connection. Addresses and TLS are the application's concern.
///
/// ```no_run
/// use courant::{Broker, Options};
/// use courant_protocols::{HttpOptions, http};
/// use std::net::SocketAddr;
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let broker = Broker::in_memory(Options::default())?;
/// let app = axum::Router::new()
///     .route("/hello", axum::routing::get(async || "hello"))
///     .nest_service("/mq", http::router(broker, &HttpOptions::default())?);
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
/// axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Fails if `tls_required` is set, because the router cannot tell whether a client uses TLS.
pub fn router(broker: Broker, options: &HttpOptions) -> io::Result<Router> {
    if options.tls_required {
        let text = "a router cannot require TLS. Unset tls_required, and require it in your server";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let limits = HttpOptions { per_source: options.per_source, ..HttpOptions::default() };
    let gate = Gate::new(broker, &limits.listener())?;
    let adapter = Arc::new(super::Door::new(gate, options, ProxyOptions::default(), Vec::new()));
    Ok(Router::new().fallback(move |request: Request| {
        let adapter = Arc::clone(&adapter);
        async move {
            match request.extensions().get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip()) {
                Some(source) => adapter.serve_request(request, source.to_canonical()).await,
                None => no_address().into_response(),
            }
        }
    }))
}

fn no_address() -> Problem {
    let detail = "the broker's router does not know the client's address. Serve the application \
                  with into_make_service_with_connect_info::<SocketAddr>()";
    Problem::new(Refusal::NotSupported, detail.to_owned()).with(StatusCode::INTERNAL_SERVER_ERROR)
}
