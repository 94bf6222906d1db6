//! A webhook endpoint on a loopback port, which records its requests and responds as a test says.
//!
//! Only tests use it, so anything that fails panics.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use tokio::net::TcpSocket;

use crate::broker::until;

/// The number of bytes that are kept of a body.
const BODY_BYTES_MAX: u64 = 4096;

/// A request that the endpoint has read completely.
#[derive(Debug, Clone)]
pub struct Request {
    /// The request line.
    pub line: String,
    /// The headers in their order, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The start of the body.
    pub body: String,
    /// The number of its connection, starting at 0.
    pub connection: usize,
    /// The number of earlier requests on its connection.
    pub reuses: usize,
    /// The time at which it had arrived.
    pub at: Instant,
}

impl Request {
    /// Returns the values of a header, separated by commas.
    pub fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(it, _)| it == name).map(|(_, value)| &value[..]);
        values.collect::<Vec<_>>().join(",")
    }
}

/// What the endpoint does after a request.
#[derive(Debug, Clone)]
pub enum Response {
    /// Sends these bytes, and keeps the connection.
    Raw(String),
    /// Sends the first text, and then repeats the second one until the broker disconnects.
    Endless(&'static str, &'static str),
    /// Sends nothing until the broker disconnects.
    Silence,
    /// Closes the connection.
    Close,
}

impl Response {
    /// Returns a response without a body.
    pub fn status(status: u16) -> Self {
        Self::with(status, "", "")
    }

    /// Returns a response with a body and, unless it is empty, one header line.
    pub fn with(status: u16, header: &str, body: &str) -> Self {
        let (end, length) = (if header.is_empty() { "" } else { "\r\n" }, body.len());
        let head = format!("HTTP/1.1 {status} Test\r\n{header}{end}Content-Length: {length}");
        Self::Raw(format!("{head}\r\n\r\n{body}"))
    }
}

type Handler = dyn Fn(&Request) -> Response + Send + Sync;

#[derive(Default)]
struct Seen {
    requests: Vec<Request>,
    /// One entry per connection so far, which is `None` once it has ended.
    connections: Vec<Option<TcpStream>>,
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An HTTP server with one thread per connection.
pub struct Endpoint {
    /// Keeps the port while nothing listens, so that the broker never reaches another program.
    reservation: TcpSocket,
    listening: Option<(Arc<TcpListener>, JoinHandle<()>)>,
    handler: Arc<Handler>,
    seen: Arc<Mutex<Seen>>,
}

impl Endpoint {
    /// Starts an endpoint. The handler runs after its request has been recorded, and may block.
    pub fn start(handler: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let reservation = TcpSocket::new_v4().expect("a socket");
        reservation.set_reuseaddr(true).expect("a socket option");
        reservation.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        let (handler, seen) = (Arc::new(handler), Arc::default());
        let mut endpoint = Self { reservation, listening: None, handler, seen };
        endpoint.come_back();
        endpoint
    }

    /// Returns its address.
    pub fn address(&self) -> SocketAddr {
        self.reservation.local_addr().expect("an address")
    }

    /// Returns the URL for a push subscription.
    pub fn url(&self) -> String {
        format!("http://{}/hook", self.address())
    }

    /// Closes all connections, and rejects new ones.
    pub fn disappear(&mut self) {
        if let Some((listener, accepting)) = self.listening.take() {
            let _ = rustix::net::shutdown(&*listener, rustix::net::Shutdown::Read);
            let _ = accepting.join();
        }
        for stream in lock(&self.seen).connections.iter().flatten() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Accepts connections at the same address again.
    pub fn come_back(&mut self) {
        let listener = Arc::new(TcpListener::bind(self.address()).expect("the reserved port"));
        let (own, handler) = (Arc::clone(&listener), Arc::clone(&self.handler));
        let seen = Arc::clone(&self.seen);
        let accepting = std::thread::spawn(move || {
            while let Ok((stream, _)) = own.accept() {
                let number = lock(&seen).connections.len();
                lock(&seen).connections.push(stream.try_clone().ok());
                let (handler, seen) = (Arc::clone(&handler), Arc::clone(&seen));
                std::thread::spawn(move || {
                    let _ = serve(&stream, number, &*handler, &seen);
                    lock(&seen).connections[number] = None;
                });
            }
        });
        self.listening = Some((listener, accepting));
    }

    /// Returns the requests so far.
    pub fn requests(&self) -> Vec<Request> {
        lock(&self.seen).requests.clone()
    }

    /// Returns the number of requests so far.
    pub fn count(&self) -> usize {
        lock(&self.seen).requests.len()
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        lock(&self.seen).connections.len()
    }

    /// Waits until there have been at least so many requests, and returns all of them.
    pub fn wait_for(&self, count: usize) -> Vec<Request> {
        until(&format!("the endpoint has {count} requests"), || self.count() >= count);
        self.requests()
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.disappear();
    }
}

fn serve(
    mut stream: &TcpStream,
    connection: usize,
    handler: &Handler,
    seen: &Mutex<Seen>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    for reuses in 0..usize::MAX {
        let request = read_request(&mut reader, connection, reuses)?;
        lock(seen).requests.push(request.clone());
        match handler(&request) {
            Response::Raw(text) => stream.write_all(text.as_bytes())?,
            Response::Endless(start, part) => {
                stream.write_all(start.as_bytes())?;
                let parts = part.repeat(100);
                loop {
                    stream.write_all(parts.as_bytes())?;
                }
            }
            Response::Silence => return io::copy(&mut reader, &mut io::sink()).map(drop),
            Response::Close => break,
        }
    }
    Ok(())
}

/// Reads a request. A bare line feed ends a line too, as it does for lenient servers.
fn read_request(
    reader: &mut impl BufRead,
    connection: usize,
    reuses: usize,
) -> io::Result<Request> {
    let mut next_line = || {
        let mut line = String::new();
        match reader.read_line(&mut line)? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
            _ => Ok(line.trim_end().to_owned()),
        }
    };
    let (line, mut headers) = (next_line()?, Vec::new());
    while let Some((name, value)) = next_line()?.split_once(':') {
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let length = headers.iter().find(|(name, _)| name == "content-length");
    let length: u64 = length.and_then(|(_, value)| value.parse().ok()).unwrap_or_default();
    let (mut rest, mut body) = (reader.take(length), Vec::new());
    rest.by_ref().take(BODY_BYTES_MAX).read_to_end(&mut body)?;
    io::copy(&mut rest, &mut io::sink())?;
    if rest.limit() > 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    Ok(Request { line, headers, body, connection, reuses, at: Instant::now() })
}
