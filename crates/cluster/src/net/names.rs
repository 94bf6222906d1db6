//! Resolves the addresses of other nodes, and remembers the results for an outage of DNS.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;

/// How long a lookup may take if its name has been resolved before.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// What is known about each address.
#[derive(Default)]
pub(super) struct Names(Mutex<HashMap<String, watch::Sender<Name>>>);

#[derive(Default)]
struct Name {
    /// The result of the last lookup that succeeded.
    sockets: Vec<SocketAddr>,
    /// The error of the last one that failed.
    error: String,
    is_pending: bool,
}

impl Names {
    /// Connects to a host and port.
    pub(super) async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        if let Ok(socket) = address.parse::<SocketAddr>() {
            return TcpStream::connect(socket).await;
        }
        let name = self.0.lock().entry(address.to_owned()).or_default().clone();
        // A lookup holds a thread until the resolver gives up, so only one runs at a time.
        if name.send_if_modified(|it| !std::mem::replace(&mut it.is_pending, true)) {
            courant::tasks::spawn(look_up(address.to_owned(), name.clone()));
        }
        let (is_known, mut changes) = (!name.borrow().sockets.is_empty(), name.subscribe());
        let limit = if is_known { LOOKUP_TIMEOUT } else { Duration::MAX };
        drop(tokio::time::timeout(limit, changes.wait_for(|it| !it.is_pending)).await);
        let sockets = name.borrow().sockets.clone();
        if sockets.is_empty() {
            return Err(io::Error::other(name.borrow().error.clone()));
        }
        TcpStream::connect(&sockets[..]).await
    }
}

async fn look_up(address: String, name: watch::Sender<Name>) {
    let found = lookup_host(&address).await;
    name.send_modify(|it| {
        match found {
            Ok(sockets) => it.sockets = sockets.collect(),
            Err(error) => it.error = error.to_string(),
        }
        it.is_pending = false;
    });
}
