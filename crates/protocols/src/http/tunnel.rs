//! Another protocol of the broker over a WebSocket, for clients in browsers: its bytes, in binary
//! messages cut anywhere.
//!
//! The other door gets a socket of its own, whose far end is in this process. Logging in is that
//! protocol's business.

use super::caller::Connection;
use super::problem::Problem;
use crate::http::v1::websocket::bounded;
use crate::net::acceptor::Serve;
use axum::extract::WebSocketUpgrade;
use axum::extract::ws::{Message, WebSocket};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use courant::Refusal;
use courant::access::Source;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Most that one message carries to the client.
const PART_BYTES: usize = 16 << 10;

/// Leads the path with the name of a protocol to its door.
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
    let source = connection.source;
    let permit = Arc::clone(&door.gate().permits).try_acquire_owned();
    let permit = permit.map_err(|_| Problem::about(Refusal::TooManyConnections, ""))?;
    let counted = door.gate().sources.admit(Source::from(source));
    let counted = counted.map_err(|refusal| Problem::about(refusal, ""))?;
    // Before there was a standard, MQTT's was called so.
    let upgrade = bounded(upgrade).protocols([protocol, "mqttv3.1".to_owned()]);
    Ok(upgrade.on_upgrade(async move |socket| {
        let Ok((near, far)) = pair().await else { return };
        let served = tokio::spawn(door.serve(far, source, counted));
        pump(socket, near).await;
        let _ = served.await;
        drop(permit);
    }))
}

/// Two ends of a connection within this process.
async fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    let near = TcpStream::connect(listener.local_addr()?).await?;
    near.set_nodelay(true)?;
    let own = near.local_addr()?;
    loop {
        let (far, from) = listener.accept().await?;
        // Another process may have found the port.
        if from == own {
            far.set_nodelay(true)?;
            return Ok((near, far));
        }
    }
}

/// Carries bytes both ways until one end closes.
async fn pump(mut socket: WebSocket, near: TcpStream) {
    let (mut from_door, mut to_door) = near.into_split();
    let mut part = vec![0; PART_BYTES];
    loop {
        let is_done = tokio::select! {
            said = socket.recv() => match said {
                Some(Ok(Message::Binary(bytes))) => to_door.write_all(&bytes).await.is_err(),
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => false,
                Some(Ok(Message::Text(_) | Message::Close(_)) | Err(_)) | None => true,
            },
            read = from_door.read(&mut part) => if let Ok(count @ 1..) = read {
                let bytes = axum::body::Bytes::copy_from_slice(&part[..count]);
                socket.send(Message::Binary(bytes)).await.is_err()
            } else {
                let _ = socket.send(Message::Close(None)).await;
                true
            },
        };
        if is_done {
            return;
        }
    }
}
