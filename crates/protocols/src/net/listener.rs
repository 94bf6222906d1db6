//! The accept loop: a bounded number of connections, a task each.

use crate::net::acceptor::Serve;
use crate::net::log::{self, Stranger};
use crate::net::socket::Stream;
use crate::refusal::Refused;
use courant::Refusal;
use courant::access::Source;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// How long accepting waits after an error such as "too many open files", instead of spinning.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The most connections that wait to be accepted. With the default of 128, the kernel drops part of
/// a burst of reconnects, and those clients stall for a second or more.
const BACKLOG: u32 = 4096;

/// Binds a listening socket.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts connections until the door stops.
pub(crate) fn start(listener: TcpListener, door: Arc<dyn Serve>) {
    tokio::spawn(async move {
        let mut log_period = tokio::time::interval(log::PERIOD);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = log_period.tick() => {
                    door.gate().log.restart();
                    continue;
                }
                () = door.gate().stopped() => return door.gate().log.restart(),
            };
            match accepted {
                Ok((stream, peer)) => admit(stream, peer.ip(), &door).await,
                Err(error) => {
                    tracing::warn!(%error, "no connection can be accepted now");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
}

async fn admit(stream: TcpStream, source: IpAddr, door: &Arc<dyn Serve>) {
    let permit = Arc::clone(&door.gate().permits).try_acquire_owned();
    let entered = permit.map_err(|_| Refused::about(Refusal::TooManyConnections, ""));
    let entered = entered.and_then(|permit| {
        let place = Source::from(source);
        let counted = door
            .gate()
            .sources
            .admit(place)
            .map_err(|refusal| Refused::from_source(refusal, place));
        Ok((permit, counted?))
    });
    let (permit, counted) = match entered {
        Ok(entered) => entered,
        Err(refused) => {
            let stranger = Stranger { source, user: None, client_id: None };
            door.gate().log.refused(stranger, refused.refusal);
            return refuse(&stream, &door.refusal(&refused)).await;
        }
    };
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "a connection went away at once");
        return;
    }
    let door = Arc::clone(door);
    tokio::spawn(async move {
        door.serve(Stream::Tcp(stream), source, counted).await;
        drop(permit);
    });
}

/// Sends the reason why a connection is not accepted, before anything is read from it.
async fn refuse(stream: &TcpStream, reason: &[u8]) {
    // A fresh socket takes a line at once; nobody may hold up the others.
    let _ = tokio::time::timeout(ACCEPT_PAUSE, stream.writable()).await;
    let _ = stream.try_write(reason);
}
