//! Dial-back, in which the broker opens the TCP connection and the client then logs in as usual.
//!
//! The client speaks first, and its first frame contains its credentials. It therefore checks the
//! peer's address, and with TLS its certificate, before it sends anything.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use courant_wire::admin::{Answer, NewPush, Request};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::connection::link::Link;
use crate::connection::transport::Transport;
use crate::error::ConnectError;
use crate::limits::{LOGINS_MAX, PAUSE_MIN};
use crate::options::{Listen, ListenError, Options};

/// A listening socket that turns the broker's connections into links.
#[derive(Debug)]
pub(crate) struct Acceptor {
    listener: TcpListener,
    listen: Arc<Listen>,
    options: Arc<Options>,
    logins: JoinSet<Result<Link, Rejected>>,
}

/// The reason that a connection did not become a link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejected {
    #[error(
        "closed a connection from {0}, which is not one of the broker's addresses. If the broker \
         connects from there, allow it with Listen::accept_from"
    )]
    Stranger(IpAddr),
    #[error("{0}")]
    Login(ConnectError),
}

impl Acceptor {
    /// Binds the address, sets the push subscription, and waits for the broker's first connection.
    pub(crate) async fn start(
        options: &Arc<Options>,
        listen: Listen,
    ) -> Result<(Self, Link), ListenError> {
        let failed = |error| ListenError::Bind { address: listen.address.clone(), error };
        let listener = TcpListener::bind(listen.address.as_str()).await.map_err(failed)?;
        let mut local = listener.local_addr().map_err(failed)?;
        let outbound = Client::connect(Options::clone(options)).await;
        let outbound = outbound.map_err(ListenError::Connect)?;
        if local.ip().is_unspecified()
            && let Some(reachable) = outbound.current_status().local_ip
        {
            local.set_ip(reachable);
        }
        let address = listen.advertised.clone().unwrap_or_else(|| local.to_string());
        let (listen, options) = (Arc::new(listen), Arc::clone(options));
        let mut acceptor = Self { listener, listen, options, logins: JoinSet::new() };
        let link = acceptor.first(&outbound, format!("tcp://{address}")).await;
        outbound.close().await;
        Ok((acceptor, link?))
    }

    async fn first(&mut self, outbound: &Client, url: String) -> Result<Link, ListenError> {
        let (name, within) = (self.listen.name.clone(), self.listen.timeout);
        let mut push = NewPush::new(name.as_str());
        push.url = Some(url.clone());
        outbound.admin(Request::SetPush(Box::new(push))).await.map_err(ListenError::Register)?;
        let mut cause = None;
        let accepted = timeout(within, async {
            loop {
                match self.next().await {
                    Ok(link) => return link,
                    Err(rejected) => cause = Some(rejected.to_string()),
                }
            }
        });
        if let Ok(link) = accepted.await {
            return Ok(link);
        }
        if cause.is_none()
            && let Ok(Answer::Push(push)) = outbound.admin(Request::ShowPush { name }).await
        {
            let paused = "the push subscription is paused. Resume it with `courant push resume`";
            cause = if push.paused { Some(paused.to_owned()) } else { push.problem };
        }
        let cause = cause.unwrap_or_else(|| "check that the broker can reach it".to_owned());
        Err(ListenError::TimedOut { url, cause })
    }

    /// Waits until a login succeeds or fails. This method is cancel safe.
    ///
    /// Logins run concurrently, so that a silent peer does not delay the broker.
    pub(crate) async fn next(&mut self) -> Result<Link, Rejected> {
        loop {
            let has_room = self.logins.len() < LOGINS_MAX;
            tokio::select! {
                accepted = self.listener.accept(), if has_room => match accepted {
                    Ok((stream, peer)) => {
                        let (options, listen) = (self.options.clone(), self.listen.clone());
                        self.logins.spawn(log_in(stream, peer, options, listen));
                    }
                    Err(error) => {
                        // The process may have run out of file descriptors.
                        sleep(PAUSE_MIN).await;
                        return Err(Rejected::Login(error.into()));
                    }
                },
                Some(finished) = self.logins.join_next() => {
                    let finished = finished.map_err(|error| ConnectError::Io(error.into()));
                    let link = finished.map_err(Rejected::Login)??;
                    self.logins = JoinSet::new();
                    return Ok(link);
                }
            }
        }
    }
}

async fn log_in(
    stream: TcpStream,
    peer: SocketAddr,
    options: Arc<Options>,
    listen: Arc<Listen>,
) -> Result<Link, Rejected> {
    let peer = peer.ip().to_canonical();
    let index = index_of(&options, peer).await;
    let index = index.or_else(|| listen.has_network_of(peer).then_some(0));
    let index = index.ok_or(Rejected::Stranger(peer))?;
    let address = options.addresses().get(index).map_or("", String::as_str);
    let transport = Transport::accepted(&options, address, stream).map_err(Rejected::Login)?;
    Link::accepted(transport, &options, index).await.map_err(Rejected::Login)
}

/// Returns the index of the broker's address that `peer` belongs to. Names are resolved each time,
/// because a node can move.
async fn index_of(options: &Options, peer: IpAddr) -> Option<usize> {
    let mut loopback = None;
    for (index, address) in options.addresses().iter().enumerate() {
        let resolved = timeout(options.timeouts.dial, lookup_host(address.as_str())).await;
        for ip in resolved.into_iter().flatten().flatten().map(|it| it.ip().to_canonical()) {
            if ip == peer {
                return Some(index);
            }
            // A local broker dials from whichever loopback address the kernel selects.
            if ip.is_loopback() && peer.is_loopback() {
                loopback.get_or_insert(index);
            }
        }
    }
    loopback
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::options::Login;

    /// Connects to an acceptor whose broker is not on loopback, and returns what it sends.
    async fn sent_to_loopback(listen: Listen) -> (Rejected, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let options = Arc::new(Options::new("192.0.2.1").login(Login::Token("hidden".to_owned())));
        let (listen, logins) = (Arc::new(listen), JoinSet::new());
        let mut acceptor = Acceptor { listener, listen, options, logins };
        let read = async move {
            let mut bytes = Vec::with_capacity(1024);
            peer.read_buf(&mut bytes).await.unwrap();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let (link, sent) = tokio::join!(acceptor.next(), read);
        (link.unwrap_err(), sent)
    }

    #[tokio::test]
    async fn only_an_accepted_address_receives_the_credentials() {
        let listen = Listen::new("worker", "127.0.0.1:0");
        let (rejected, sent) = sent_to_loopback(listen.clone()).await;
        assert!(matches!(rejected, Rejected::Stranger(_)), "{rejected}");
        assert_eq!(sent, "");

        let (_, sent) = sent_to_loopback(listen.accept_from([127, 0, 0, 0].into(), 8)).await;
        assert!(sent.contains("hidden"), "{sent}");
    }
}
