//! Tunnels another protocol over a WebSocket, for clients in browsers. Binary messages carry the
//! byte stream, which may be split at any point.
//!
//! The bytes pass through a [`Pipe`] to the listener of that protocol, which also handles the
//! login.

use super::caller::Connection;
use super::problem::Problem;
use crate::http::v1::websocket::bounded;
use crate::http::v1::websocket::close;
use crate::net::acceptor::Serve;
use crate::net::pipe::{FarEnd, Pipe};
use crate::net::socket::Stream;
use axum::extract::WebSocketUpgrade;
use axum::extract::ws::close_code;
use axum::extract::ws::{Message, WebSocket};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use courant::Refusal;
use courant::access::Source;
use courant::cluster::Carrier;
use futures_util::{SinkExt, StreamExt};
use std::sync::Arc;

/// Routes `/PROTOCOL` to the listener of that protocol.
pub(crate) fn route(protocol: &str, door: Arc<dyn Serve>) -> Router {
    let path = format!("/{protocol}");
    let protocol = protocol.to_owned();
    let open =
        async move |Extension(connection): Extension<Arc<Connection>>,
                    upgrade: WebSocketUpgrade| open((door, protocol), &connection, upgrade);
    Router::new().route(&path, get(open))
}

fn open(
    (door, protocol): (Arc<dyn Serve>, String),
    connection: &Connection,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Problem> {
    if connection.is_too_plain {
        return Err(Problem::about(Refusal::TlsRequired, ""));
    }
    let (source, carrier, port) = (connection.source, Carrier::current(), door.port());
    // A forwarded connection counts toward the limits of the node that accepted it.
    let permit = carrier.is_none().then(|| port.admit_socket().ok_or(Refusal::TooManyConnections));
    let permit = permit.transpose().map_err(|refusal| Problem::about(refusal, ""))?;
    let counted = match carrier {
        Some(_) => port.sources.admit_forwarded(Source::from(source)),
        None => port.sources.admit(Source::from(source)),
    };
    let counted = counted.map_err(|refusal| Problem::about(refusal, ""))?;
    // MQTT 3.1 clients use this subprotocol name.
    let upgrade = bounded(upgrade).protocols([protocol, "mqttv3.1".to_owned()]);
    let (pipe, far_end) = Pipe::new(connection.is_tls);
    let gate = Arc::clone(&connection.gate);
    Ok(upgrade.on_upgrade(async move |socket| {
        let work = Arc::clone(&door).serve(Stream::Pipe(Box::new(pipe)), source, counted);
        let served = tokio::spawn(Carrier::scope(carrier, work));
        if let Some(mut socket) = pump(socket, far_end).await {
            let is_shutdown =
                gate.is_stopped() || door.port().is_stopped() || gate.broker.is_closing();
            let code = if is_shutdown { close_code::AWAY } else { close_code::NORMAL };
            close(&mut socket, code, "").await;
        }
        let _ = served.await;
        drop(permit);
    }))
}

/// Carries bytes in both directions until one side closes. Neither direction waits for the other.
async fn pump(
    socket: WebSocket,
    FarEnd { from_client, mut to_client }: FarEnd,
) -> Option<WebSocket> {
    let (mut sink, mut messages) = socket.split();
    let incoming = async {
        while let Some(Ok(message)) = messages.next().await {
            match message {
                // A protocol that has stopped reading may still have something to send.
                Message::Binary(bytes) => drop(from_client.send(bytes).await),
                Message::Ping(_) | Message::Pong(_) => {}
                Message::Text(_) | Message::Close(_) => return,
            }
        }
    };
    let outgoing = async {
        while let Some(bytes) = to_client.recv().await {
            if sink.send(Message::Binary(bytes)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = incoming => {}
        () = outgoing => {}
    }
    drop((to_client, from_client));
    sink.reunite(messages).ok()
}
