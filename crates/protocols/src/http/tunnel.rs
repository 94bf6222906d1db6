//! Tunnels another protocol over a WebSocket, for clients in browsers. Binary messages carry the
//! byte stream, which may be split at any point.
//!
//! The bytes pass through a [`Pipe`] to the listener of that protocol, which also handles the
//! login.

use super::caller::{Common, Connection};
use super::problem::Problem;
use super::socket::{Piece, Socket, Upgrade};
use crate::net::acceptor::Serve;
use crate::net::pipe::{FarEnd, Pipe};
use crate::net::socket::Stream;
use axum::extract::State;
use axum::extract::ws::close_code;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use courant::Refusal;
use courant::access::Source;
use courant::cluster::Carrier;
use courant::tasks;
use std::sync::Arc;

/// Routes `/PROTOCOL` to the listener of that protocol.
pub(crate) fn route(protocol: &str, door: Arc<dyn Serve>) -> Router {
    Router::new().route(&format!("/{protocol}"), get(open)).with_state((door, protocol.to_owned()))
}

async fn open(
    State((door, protocol)): State<(Arc<dyn Serve>, String)>,
    Extension(connection): Extension<Arc<Connection>>,
    uri: Uri,
    headers: HeaderMap,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    connection.check_tls()?;
    let (source, carrier, port) = (connection.source, Carrier::current(), door.port());
    // A forwarded connection counts toward the limits of the node that accepted it.
    let permit = carrier.is_none().then(|| port.admit_socket().ok_or(Refusal::TooManyConnections));
    let permit = permit.transpose()?;
    let counted = match carrier {
        Some(_) => port.sources.admit_forwarded(Source::from(source)),
        None => port.sources.admit(Source::from(source)),
    }?;
    // MQTT 3.1 clients use this subprotocol name.
    let protocols = [protocol, "mqttv3.1".to_owned()];
    let (mut pipe, far_end) = Pipe::new(connection.is_tls);
    pipe.writer.is_websocket = true;
    pipe.writer.has_http_credentials = Common::has_credentials(&uri, &headers);
    let gate = Arc::clone(&connection.gate);
    Ok(upgrade.accept(&protocols, async move |mut socket| {
        let work = Arc::clone(&door).serve(Stream::Pipe(Box::new(pipe)), source, counted);
        let served = tasks::spawn(Carrier::scope(carrier, work));
        pump(&mut socket, far_end).await;
        let is_shutdown = gate.is_stopped() || door.port().is_stopped() || gate.broker.is_closing();
        let code = if is_shutdown { close_code::AWAY } else { close_code::NORMAL };
        socket.close(code, "").await;
        let _ = served.await;
        drop(permit);
    }))
}

/// Carries bytes in both directions until one side closes. Neither direction waits for the other.
async fn pump(
    Socket { reader, writer }: &mut Socket,
    FarEnd { from_client, mut to_client }: FarEnd,
) {
    let incoming = async {
        let mut bytes = Vec::new();
        while let Some(Piece::Data { is_text: false, .. } | Piece::Control) =
            reader.read(&mut bytes).await
        {
            // A protocol that has stopped reading may still have something to send.
            if !bytes.is_empty() {
                let _ = from_client.send(std::mem::take(&mut bytes).into()).await;
            }
        }
    };
    let outgoing = async {
        while let Some(Some(bytes)) = writer.flush_until(to_client.recv()).await {
            writer.binary(&bytes);
        }
    };
    tokio::select! {
        () = incoming => {}
        () = outgoing => {}
    }
}
