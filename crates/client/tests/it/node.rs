//! A listener whose side of the binary protocol the test plays frame by frame.

use courant_wire::binary::{Closes, Confirmed, Refused, Retry, reply};
use courant_wire::text::Confirm;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct Node(TcpListener);

/// An accepted connection.
pub(crate) struct Peer {
    stream: TcpStream,
    /// The request number of the latest frame.
    req: u32,
}

impl Node {
    pub(crate) async fn new() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    pub(crate) fn address(&self) -> String {
        self.0.local_addr().unwrap().to_string()
    }

    /// Accepts a connection, and returns it with the contents of its CONNECT.
    pub(crate) async fn accept(&self) -> (Peer, String) {
        let mut peer = Peer { stream: self.0.accept().await.unwrap().0, req: 0 };
        let connect = peer.read().await;
        (peer, connect)
    }

    /// Accepts a connection and its login.
    pub(crate) async fn admit(&self) -> Peer {
        let (mut peer, _) = self.accept().await;
        peer.ok().await;
        peer
    }

    /// Accepts a connection and responds to its login with an error.
    pub(crate) async fn reject(&self, number: u16, retry: Retry) {
        self.accept().await.0.fail(number, retry).await;
    }
}

impl Peer {
    /// Reads a frame, and returns its body after the request number.
    pub(crate) async fn read(&mut self) -> String {
        String::from_utf8_lossy(&self.read_bytes().await).into_owned()
    }

    pub(crate) async fn read_bytes(&mut self) -> Vec<u8> {
        self.stream.read_u8().await.unwrap();
        let mut body = vec![0; self.stream.read_u32().await.unwrap() as usize - 4];
        self.req = self.stream.read_u32().await.unwrap();
        self.stream.read_exact(&mut body).await.unwrap();
        body
    }

    pub(crate) async fn write(&mut self, frames: &[u8]) {
        self.stream.write_all(frames).await.unwrap();
    }

    pub(crate) async fn ok(&mut self) {
        self.ok_with("").await;
    }

    pub(crate) async fn ok_with(&mut self, fields: &str) {
        let mut out = Vec::new();
        reply::ok(&mut out, self.req, 0, fields.as_bytes());
        self.write(&out).await;
    }

    pub(crate) async fn confirm(&mut self) {
        let (req, level, mut out) = (self.req, Confirm::Committed, Vec::new());
        let frame = reply::begin_confirm(&mut out);
        let entry =
            Confirmed { req, index: 0, count: 1, level, queues: 1, id: None, is_duplicate: false };
        reply::confirmed(&mut out, &entry);
        frame.end(&mut out);
        self.stream.write_all(&out).await.unwrap();
    }

    /// Responds to the latest frame with an error.
    pub(crate) async fn fail(&mut self, number: u16, retry: Retry) {
        let (req, closes, name, sentence) = (self.req, Closes::Connection, "error", "scripted");
        let refused = Refused { req, index: 0, count: 0, number, closes, retry, name, sentence };
        let mut out = Vec::new();
        reply::refused(&mut out, &refused);
        self.stream.write_all(&out).await.unwrap();
    }
}
