//! An HTTP client, for the commands that must work while a cluster has no leader.
//! The native protocol cannot serve them, because a node forwards it to the leader.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use courant::tasks;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::cli::endpoint::Endpoint;
use crate::cli::session::tls_failure;
use crate::cli::url::PORT_DEFAULT as NATIVE_PORT;

/// The help of the `--http` flag.
pub(crate) const HTTP_HELP: &str =
    "HTTP addresses of brokers, separated by commas: HOST, HOST:PORT or https://HOST:PORT";

const HTTP_PORT: u16 = 7531;
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The HTTP listeners of one or more brokers, in the order in which they were given.
#[derive(derive_more::Deref)]
pub(crate) struct Nodes(Vec<Node>);

/// The HTTP listener of a broker. It has no `Debug`, because it contains credentials.
pub(crate) struct Node {
    location: Location,
    tls: Option<Arc<ClientConfig>>,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
}

/// A parsed address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Location {
    /// A name or an IP address, without brackets.
    host: String,
    port: u16,
    /// The path under which a reverse proxy serves the broker, without a final slash.
    base_path: String,
    is_https: bool,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoResponse {
    /// The request was not sent, so it is safe to send it to another node.
    #[error("cannot connect: {0}")]
    NotSent(io::Error),
    /// The broker may have executed the request.
    #[error("{0}")]
    Unknown(String),
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Nodes {
    /// Parses the value of `--http`.
    pub(crate) fn listed(list: &str, endpoint: &Endpoint) -> anyhow::Result<Self> {
        let locations = entries(list).map(|entry| Location::parse(entry, HTTP_PORT));
        // The error does not quote the value, which could contain a password.
        let locations = locations.collect::<Option<Vec<_>>>().context(
            "invalid address in --http: it must be HOST, HOST:PORT, or an http:// or https:// URL \
             without credentials",
        )?;
        Self::new(locations, endpoint)
    }

    /// Returns the default HTTP port on each host of `--addr`. If the native port is not the
    /// default, the default HTTP port could belong to another broker, so that is an error.
    pub(crate) fn of_native(endpoint: &Endpoint) -> anyhow::Result<Self> {
        // This reports an invalid address.
        endpoint.login("")?;
        let mut locations = Vec::new();
        for entry in entries(&endpoint.addr) {
            let native = Location::parse(entry, NATIVE_PORT).filter(|it| it.port == NATIVE_PORT);
            let native = native.with_context(|| {
                format!(
                    "this command uses HTTP, and cannot tell the HTTP port of the broker at \
                     {entry}. Pass it with --http HOST:PORT"
                )
            })?;
            locations.push(Location { port: HTTP_PORT, ..native });
        }
        Self::new(locations, endpoint)
    }

    /// Returns the listener of a broker on this machine.
    pub(crate) fn local(listener: SocketAddr, endpoint: &Endpoint) -> anyhow::Result<Self> {
        Self::new(vec![Node::local(listener).location], endpoint)
    }

    fn new(locations: Vec<Location>, endpoint: &Endpoint) -> anyhow::Result<Self> {
        ensure!(!locations.is_empty(), "the list of addresses is empty. Pass --http HOST:PORT");
        let login = endpoint.login("")?;
        let authorization = match (login.token, login.user.zip(login.password)) {
            (Some(token), _) if token.contains(char::is_control) => {
                bail!("the token contains a control character. Check COURANT_TOKEN or --token")
            }
            (Some(token), _) => Some(format!("Bearer {token}")),
            (None, Some((user, password))) => {
                Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
            }
            (None, None) => None,
        };
        let cannot = "cannot set up TLS";
        let requested = endpoint.tls_config().context(cannot)?;
        let mut nodes = Vec::new();
        for location in locations {
            let mut tls = requested.clone();
            if tls.is_none() && location.is_https {
                tls = Some(courant_client::tls_config(None).context(cannot)?);
            }
            nodes.push(Node { location, tls, authorization: authorization.clone() });
        }
        Ok(Self(nodes))
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

impl Location {
    /// Parses `HOST`, `HOST:PORT` or a URL. A URL without a port uses that of its scheme.
    fn parse(text: &str, port_default: u16) -> Option<Self> {
        let (port_default, is_https, rest) = match text.split_once("://") {
            None => (port_default, false, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (80, false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (443, true, rest),
            Some(_) => return None,
        };
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let is_bare_ipv6 = address.parse::<Ipv6Addr>().is_ok();
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !is_bare_ipv6 && !address.ends_with(']') => {
                (host, port.parse().ok()?)
            }
            _ => (address, port_default),
        };
        let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
        let has_only = |text: &str, signs: &str| {
            text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
        };
        let is_host = !host.is_empty() && has_only(host, "-._") || host.parse::<Ipv6Addr>().is_ok();
        (is_host && has_only(path, "/-_.~")).then(|| Self {
            host: host.to_owned(),
            port,
            base_path: path.trim_end_matches('/').to_owned(),
            is_https,
        })
    }
}

/// A connection with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl Node {
    /// Returns the listener of a broker on this machine, without TLS or credentials.
    pub(crate) fn local(listener: SocketAddr) -> Self {
        let host = match listener {
            _ if !listener.ip().is_unspecified() => listener.ip().to_string(),
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.to_string(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.to_string(),
        };
        let location =
            Location { host, port: listener.port(), base_path: String::new(), is_https: false };
        Self { location, tls: None, authorization: None }
    }

    /// Sends a request whose body is JSON or empty, and waits up to `limit` for the response.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: &str,
        limit: Duration,
    ) -> Result<Response, NoResponse> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.location.base_path))
            .header(HOST, self.to_string())
            .header(CONTENT_TYPE, "application/json");
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let request = request.body(body.to_owned()).map_err(io::Error::other);
        let request = request.map_err(NoResponse::NotSent)?;
        let stream = self.open(limit).await.map_err(NoResponse::NotSent)?;
        let why = match timeout(limit, exchange(stream, request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => format!(
                "the connection ended without an HTTP response ({error}). Either the broker has \
                 stopped, or this is not its HTTP port, which is {HTTP_PORT} by default"
            ),
            Err(_) => format!("no response within {} seconds", limit.as_secs()),
        };
        Err(NoResponse::Unknown(why))
    }

    /// Connects, and waits up to `limit` for the TLS handshake if there is one.
    async fn open(&self, limit: Duration) -> io::Result<Box<dyn Stream>> {
        let socket = self.connect().await?;
        let Some(config) = &self.tls else { return Ok(Box::new(socket)) };
        let name = ServerName::try_from(self.location.host.clone()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(Arc::clone(config)).connect(name, socket);
        let stream = timeout(limit, handshake).await?.map_err(|error| {
            let (why, fix) = tls_failure(&error);
            let fix = fix.replace("courants://", "https://");
            io::Error::other(format!("the TLS handshake failed: {why}. {fix}"))
        })?;
        Ok(Box::new(stream))
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let mut failure = io::Error::other("the host has no address");
        for address in lookup_host((self.location.host.as_str(), self.location.port)).await? {
            match timeout(CONNECT_WITHIN, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return Ok(socket),
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }
}

async fn exchange(stream: Box<dyn Stream>, request: Request<String>) -> anyhow::Result<Response> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tasks::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
    Ok(Response { status: head.status.as_u16(), body: String::from_utf8_lossy(&body).into_owned() })
}

impl fmt::Display for Node {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Location { host, port, .. } = &self.location;
        if host.contains(':') {
            write!(formatter, "[{host}]:{port}")
        } else {
            write!(formatter, "{host}:{port}")
        }
    }
}

impl Response {
    /// Parses the body.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_str(&self.body).map_err(|_| {
            anyhow!(
                "unexpected response with HTTP status {}. Check that the address belongs to a \
                 Courant broker",
                self.status
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_urls_are_parsed() {
        for (text, host, port, base_path) in [
            ("mq", "mq", 7531, ""),
            ("10.0.0.1:80", "10.0.0.1", 80, ""),
            ("::1", "::1", 7531, ""),
            ("[::1]", "::1", 7531, ""),
            ("[::1]:9", "::1", 9, ""),
            ("HTTP://mq/", "mq", 80, ""),
            ("https://mq.example.com/a/b/", "mq.example.com", 443, "/a/b"),
        ] {
            let parsed = Location::parse(text, HTTP_PORT).unwrap();
            assert_eq!((&*parsed.host, parsed.port, &*parsed.base_path), (host, port, base_path));
            assert_eq!(parsed.is_https, text.starts_with("https"), "{text}");
        }
        for text in [":1", "mq:", "mq:70000", "a b", "amqp://mq", "http://u:p@mq", "mq/a\r\nb: c"] {
            assert_eq!(Location::parse(text, HTTP_PORT), None, "{text}");
        }
    }

    async fn exchange_with(response: &'static str) -> anyhow::Result<Response> {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let (client, mut server) = tokio::io::duplex(1024);
        tokio::spawn(async move {
            server.read_u8().await?;
            server.write_all(response.as_bytes()).await
        });
        exchange(Box::new(client), Request::default()).await
    }

    #[tokio::test]
    async fn other_protocols_are_not_taken_for_http() {
        let chunked = "HTTP/1.1 503 No\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n";
        let response = exchange_with(chunked).await.unwrap();
        assert_eq!((response.status, &*response.body), (503, "{}"));
        for received in ["", "INFO 200\r\n\r\n", "HTTP/1.0 200 OK\r\n"] {
            assert!(exchange_with(received).await.is_err(), "{received}");
        }
    }
}
