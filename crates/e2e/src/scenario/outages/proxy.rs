//! A proxy between the clients and the broker that simulates network failures. A failure does not
//! affect connections that are opened after it.

use std::io;
use std::net::SocketAddr;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch::{Receiver, Sender};

const READ_BYTES: usize = 64 << 10;

/// What happens to the connections that there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProxyFault {
    /// Nothing.
    None,
    /// They end after half of what is being sent.
    Cut,
    /// They stay, and nothing comes through any more, not even their end.
    Silence,
}

/// He lives as long as the runtime.
#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    trouble: Sender<ProxyFault>,
}

impl Proxy {
    /// Listens, and connects whoever comes with the broker.
    pub(super) async fn start(broker: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let trouble = Sender::new(ProxyFault::None);
        let makes = trouble.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, broker, makes.subscribe()));
            }
        });
        Ok(Self { address, trouble })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// To all connections that there are now.
    pub(super) fn make(&self, trouble: ProxyFault) {
        self.trouble.send_replace(trouble);
    }
}

/// Both directions of one connection, until one of them has ended.
async fn carry(client: TcpStream, broker: SocketAddr, trouble: Receiver<ProxyFault>) {
    // A client whose broker is gone is sent away.
    let Ok(broker) = TcpStream::connect(broker).await else { return };
    let (from_client, to_client) = client.into_split();
    let (from_broker, to_broker) = broker.into_split();
    tokio::select! {
        _ = pass(from_client, to_broker, trouble.clone()) => {}
        _ = pass(from_broker, to_client, trouble) => {}
    }
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    trouble: Receiver<ProxyFault>,
) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let read = from.read(&mut buffer).await;
        // What was sent before this connection was made is no change to it.
        let is_new = trouble.has_changed().unwrap_or(false);
        let trouble = if is_new { *trouble.borrow() } else { ProxyFault::None };
        if trouble == ProxyFault::Silence {
            return std::future::pending().await;
        }
        let count = match read? {
            0 => return Ok(()),
            count if trouble == ProxyFault::Cut => count / 2,
            count => count,
        };
        to.write_all(buffer.get(..count).unwrap_or_default()).await?;
        if trouble == ProxyFault::Cut {
            return Ok(());
        }
    }
}
