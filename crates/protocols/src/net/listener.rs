//! The accept loop, which starts one task per connection, up to the connection limit.

use crate::net::acceptor::{Serve, Work};
use crate::net::descriptors::Descriptor;
use crate::net::log::{self, Stranger};
use crate::net::proxy;
use crate::net::socket::Stream;
use crate::net::source::PeerPort;
use crate::refusal::about_source;
use courant::access::Source;
use courant::tasks;
use courant::{Refusal, Refused};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// How long accepting waits after an error such as "too many open files", instead of spinning.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The most connections that wait to be accepted. With the default of 128, the kernel drops part of
/// a burst of reconnects, and those clients stall for a second or more.
const BACKLOG: u32 = 4096;

/// The longest wait for the first bytes from a trusted proxy, which may open connections in
/// advance.
const PROXY_HEADER_WITHIN: Duration = Duration::from_secs(75);

/// Binds a listening socket.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // `[::]` also accepts IPv4, whatever the default of the system is.
        socket2::SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts connections until the door stops.
pub(crate) fn start(listener: TcpListener, door: Arc<dyn Serve>) {
    tasks::spawn(async move {
        let mut log_period = tokio::time::interval(log::PERIOD);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = log_period.tick() => {
                    door.port().log.restart();
                    continue;
                }
                () = door.port().stopped() => return door.port().log.restart(),
            };
            match accepted {
                Ok((stream, peer)) => admit(stream, peer, &door).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections at the moment");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
}

async fn admit(mut stream: TcpStream, address: SocketAddr, door: &Arc<dyn Serve>) {
    let peer = address.ip().to_canonical();
    let Some(permit) = door.port().admit_socket() else {
        return refuse(&stream, &**door, peer, &Refused::about(Refusal::TooManyConnections, ""))
            .await;
    };
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "a connection closed while it was being accepted");
        return;
    }
    if !door.port().is_trusted(peer) {
        if let Some(work) = enter(stream, address, permit, door).await {
            // The work is already boxed.
            tokio::spawn(work);
        }
        return;
    }
    let door = Arc::clone(door);
    tasks::spawn(async move {
        let header = tokio::select! {
            header = timeout(PROXY_HEADER_WITHIN, proxy::read_header(&mut stream)) => header,
            () = door.port().stopped() => return,
        };
        let source = match header {
            Ok(Ok(source)) => source.unwrap_or(address),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                let stranger = Stranger { source: peer, user: None, client_id: None };
                return door.port().log.refused_because(
                    stranger,
                    Refusal::BadFrame,
                    Some(&error.to_string()),
                );
            }
            // A health check has connected and left.
            _ => return,
        };
        if let Some(work) = enter(stream, source, permit, &door).await {
            work.await;
        }
    });
}

/// Counts a connection for its source, and returns the work that serves it.
async fn enter(
    stream: TcpStream,
    address: SocketAddr,
    (permit, socket): (OwnedSemaphorePermit, Descriptor),
    door: &Arc<dyn Serve>,
) -> Option<Work> {
    let source = address.ip().to_canonical();
    let place = Source::from(source);
    match door.port().sources.admit(place) {
        Ok(counted) => {
            let mut counted = counted.holding(permit, Some(socket));
            counted.peer_port = PeerPort(address.port());
            Some(Arc::clone(door).serve(Stream::Tcp(stream), source, counted))
        }
        Err(refusal) => {
            refuse(&stream, &**door, source, &about_source(refusal, place)).await;
            None
        }
    }
}

/// Sends the reason why a connection is not accepted, before anything is read from it.
async fn refuse(stream: &TcpStream, door: &dyn Serve, source: IpAddr, refused: &Refused) {
    door.port().log.refused(Stranger { source, user: None, client_id: None }, refused.refusal);
    // A fresh socket takes a line at once; nobody may hold up the others.
    let _ = timeout(ACCEPT_PAUSE, stream.writable()).await;
    let _ = stream.try_write(&door.refusal(refused));
}
