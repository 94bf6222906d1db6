//! A loopback proxy between a broker and its database, which cuts connections during commits.
//!
//! Only a commit sends message bodies to the database, and most bodies of the campaign start with
//! a stamp. The proxy therefore treats a request that contains a stamp as a commit.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use crate::random::Random;
use crate::sql::Kind;

const BUFFER_BYTES: usize = 256 << 10;

/// A request is complete when the client has sent nothing for this long.
const QUIET: Duration = Duration::from_millis(20);

/// How long the server's connection stays open after a late request.
const RESPONSE_WITHIN: Duration = Duration::from_secs(1);

/// The longest delay of a request whose connection was cut.
const LATE_MICROS_MAX: u64 = 150_000;

/// The moment at which a connection is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// The server receives nothing of the request.
    Before,
    /// The server receives a part of the request.
    Middle,
    /// The server has committed, and the broker does not receive the response.
    After,
    /// The server receives the request only after the broker has lost the connection, so it races
    /// with the broker's retry.
    Late,
}

impl Cut {
    pub(super) const ALL: [Self; 4] = [Self::Before, Self::Middle, Self::After, Self::Late];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Before => "cuts before the request",
            Self::Middle => "cuts within the request",
            Self::After => "cuts after the commit",
            Self::Late => "cuts with a late request",
        }
    }
}

#[derive(Debug)]
struct State {
    random: Random,
    /// The number of cuts after which the proxy leaves commits alone.
    target: u64,
    counts: [u64; Cut::ALL.len()],
    last_commit: Instant,
}

#[derive(Debug)]
struct Shared {
    kind: Kind,
    server: SocketAddr,
    is_stopped: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    pub(super) fn start(kind: Kind, server: SocketAddr, seed: u64) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (random, last_commit) = (Random::new(seed), Instant::now());
        let state = Mutex::new(State { random, target: 0, counts: [0; 4], last_commit });
        let shared = Arc::new(Shared { kind, server, is_stopped: AtomicBool::new(false), state });
        let proxy = Self { address: listener.local_addr()?, shared: Arc::clone(&shared) };
        std::thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !shared.is_stopped.load(Ordering::SeqCst)) {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || match kind {
                    Kind::Turso => shared.relay_http(client),
                    _ => shared.relay(client),
                });
            }
        });
        Ok(proxy)
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Cuts every other commit on average, until there have been `target` cuts in total.
    pub(super) fn cut_until(&self, target: u64) {
        self.shared.state().target = target;
    }

    pub(super) fn count(&self, cut: Cut) -> u64 {
        self.shared.state().counts[cut as usize]
    }

    pub(super) fn total(&self) -> u64 {
        self.shared.state().counts.iter().sum()
    }

    pub(super) fn since_commit(&self) -> Duration {
        self.shared.state().last_commit.elapsed()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides the fate of a commit. Each type of cut is used equally often.
    fn choose(&self) -> Option<Cut> {
        let mut state = self.state();
        state.last_commit = Instant::now();
        let is_due = state.counts.iter().sum::<u64>() < state.target && state.random.one_in(2);
        Cut::ALL.into_iter().min_by_key(|cut| state.counts[*cut as usize]).filter(|_| is_due)
    }

    fn record(&self, cut: Cut) {
        self.state().counts[cut as usize] += 1;
    }

    /// Copies data in both directions. Returning closes both connections.
    fn relay(&self, mut client: TcpStream) -> io::Result<()> {
        let mut server = TcpStream::connect(self.server)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut buffer = vec![0; BUFFER_BYTES];
        // These describe the current request, which ends when the server responds.
        let (mut has_started, mut is_commit) = (false, false);
        // A cut that has been chosen, and happens later in the transaction.
        let mut pending = None;
        loop {
            let mut ready = [&client, &server].map(|socket| PollFd::new(socket, PollFlags::IN));
            poll(&mut ready, None)?;
            let is_request = ready[1].revents().is_empty();
            let length = if is_request { &client } else { &server }.read(&mut buffer)?;
            let data = &buffer[..length];
            if data.is_empty() {
                return Ok(());
            }
            if !is_request {
                if pending == Some(Cut::After) && reports_commit(self.kind, data) {
                    self.record(Cut::After);
                    return Ok(());
                }
                (has_started, is_commit) = (false, false);
                client.write_all(data)?;
                continue;
            }
            if !is_commit
                && pending.is_none()
                && let Some(at) = self.find_stamp(data)
            {
                is_commit = true;
                match self.choose() {
                    Some(Cut::Before) if !has_started => {
                        self.record(Cut::Before);
                        return Ok(());
                    }
                    Some(Cut::Before | Cut::Middle) => {
                        self.record(Cut::Middle);
                        return server.write_all(&data[..at]);
                    }
                    later => pending = later,
                }
            }
            // MySQL commits in a request of its own, which follows the rows.
            let is_mysql = self.kind != Kind::Postgres;
            if pending == Some(Cut::Late) && (!is_mysql || find(data, b"COMMIT").is_some()) {
                return self.deliver_late(client, server, data.to_vec());
            }
            has_started = true;
            server.write_all(data)?;
        }
    }

    /// Reads the rest of a request, closes the client's connection, and sends the request later.
    fn deliver_late(
        &self,
        mut client: TcpStream,
        mut server: TcpStream,
        mut request: Vec<u8>,
    ) -> io::Result<()> {
        client.set_read_timeout(Some(QUIET))?;
        // This ends with a timeout, and keeps the bytes that it has read.
        let _ = client.read_to_end(&mut request);
        self.cut_and_wait(client);
        server.write_all(&request)?;
        server.set_read_timeout(Some(RESPONSE_WITHIN))?;
        server.read_to_end(&mut request).map(drop)
    }

    fn cut_and_wait(&self, client: TcpStream) {
        self.record(Cut::Late);
        drop(client);
        let delay = Duration::from_micros(self.state().random.below(LATE_MICROS_MAX));
        std::thread::sleep(delay);
    }

    /// Forwards one HTTP request. It buffers the request and the response, because `tursodb` serves
    /// one connection at a time, and a stalled client would block all others.
    fn relay_http(&self, mut client: TcpStream) -> io::Result<()> {
        let mut request = read_http(&client)?;
        let stamp = self.find_stamp(&request);
        let send = |request: &[u8]| {
            let mut server = TcpStream::connect(self.server)?;
            server.write_all(request).map(|()| server)
        };
        match stamp.and_then(|at| Some((self.choose()?, at))) {
            None => return client.write_all(&read_http(&send(&request)?)?),
            Some((Cut::Before, _)) => self.record(Cut::Before),
            Some((Cut::Middle, at)) => {
                request.truncate(at);
                send(&request)?;
                self.record(Cut::Middle);
            }
            Some((Cut::After, _)) => {
                if reports_commit(self.kind, &read_http(&send(&request)?)?) {
                    self.record(Cut::After);
                }
            }
            Some((Cut::Late, _)) => {
                self.cut_and_wait(client);
                read_http(&send(&request)?)?;
            }
        }
        Ok(())
    }

    /// Returns the position of the first stamp.
    fn find_stamp(&self, data: &[u8]) -> Option<usize> {
        // These are "crnt" and the publisher 0 or 1. Turso's blobs are in Base64, which has three
        // possible alignments.
        let patterns: &[&[u8]] = match self.kind {
            Kind::Turso => &[b"Y3JudA", b"NybnQ", b"jcm50"],
            _ => &[b"crnt\0\0\0\0", b"crnt\x01\0\0\0"],
        };
        patterns.iter().find_map(|pattern| find(data, pattern))
    }
}

/// Reads an HTTP message whose body has a `Content-Length`.
fn read_http(stream: &TcpStream) -> io::Result<Vec<u8>> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let lowercase = head.to_ascii_lowercase();
    let length = lowercase.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length: usize = length.unwrap_or("0").parse().map_err(io::Error::other)?;
    let (start, mut message) = (head.len(), head.into_bytes());
    message.resize(start + length, 0);
    reader.read_exact(&mut message[start..])?;
    Ok(message)
}

fn find(data: &[u8], pattern: &[u8]) -> Option<usize> {
    data.windows(pattern.len()).position(|part| part[0] == pattern[0] && part == pattern)
}

/// Returns true if a response reports success, and leaves no transaction open.
fn reports_commit(kind: Kind, response: &[u8]) -> bool {
    match kind {
        // `CommandComplete`, and then `ReadyForQuery` with the status "idle".
        Kind::Postgres => {
            let has = |tag: &[u8]| find(response, tag).is_some();
            response.ends_with(b"Z\0\0\0\x05I") && (has(b"INSERT 0 ") || has(b"COMMIT"))
        }
        // An OK packet with small counts, whose status lacks `SERVER_STATUS_IN_TRANS`.
        Kind::Mariadb | Kind::Mysql => {
            matches!(response, [_, _, _, _, 0, ..0xfb, ..0xfb, status, ..] if status & 1 == 0)
        }
        Kind::Sqlite | Kind::Turso => {
            response.starts_with(b"HTTP/1.1 200") && find(response, b"\"message\"").is_none()
        }
    }
}
