//! A minimal HTTP/1.1 client that keeps its connection, for tests that send many requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::curl::Answer;

/// One connection.
#[derive(Debug)]
pub struct Http {
    stream: BufReader<TcpStream>,
    /// The header lines that every request has.
    pub headers: String,
    /// The status line and the headers of the last response, in lowercase.
    pub head: String,
}

impl Http {
    /// Connects.
    pub fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            headers: "Host: localhost\r\n".to_owned(),
            head: String::new(),
        })
    }

    /// Limits how long a read waits.
    pub fn set_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.stream.get_ref().set_read_timeout(Some(timeout))?)
    }

    /// Sends bytes.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.get_mut().write_all(bytes)?)
    }

    /// Sends a request such as `GET /v1/queues`, and reads the response. Further lines of `request`
    /// are headers. The body of a stream is left unread.
    pub fn call(&mut self, request: &str, body: impl AsRef<[u8]>) -> Result<Answer> {
        let (line, more) = request.split_once('\n').unwrap_or((request, ""));
        let (more, body): (Vec<_>, _) =
            (more.lines().map(|it| format!("{it}\r\n")).collect(), body.as_ref());
        let head = format!(
            "{line} HTTP/1.1\r\n{}{}Content-Length: {}\r\n\r\n",
            self.headers,
            more.concat(),
            body.len()
        );
        self.send(&[head.as_bytes(), body].concat())?;
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            ensure!(self.stream.read_line(&mut self.head)? > 0, "the broker closed the connection");
        }
        self.head.make_ascii_lowercase();
        let status = self.head.split(' ').nth(1).context("a status")?.parse()?;
        let length = self.head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(Ok(0), str::parse)?];
        self.stream.read_exact(&mut body)?;
        Ok(Answer { status, body: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Reads the next server-sent event, and returns its ID and its payload.
    pub fn event(&mut self) -> Result<(String, String)> {
        let mut id = String::new();
        loop {
            let mut line = String::new();
            ensure!(self.stream.read_line(&mut line)? > 0, "the stream has ended");
            if let Some(text) = line.strip_prefix("id: ") {
                text.trim().clone_into(&mut id);
            } else if let Some(data) = line.strip_prefix("data: ") {
                let message: serde_json::Value = serde_json::from_str(data)?;
                return Ok((id, message["payload"].as_str().context("a payload")?.to_owned()));
            }
        }
    }

    /// Reads until the broker closes the connection.
    pub fn rest(&mut self) -> Result<Vec<u8>> {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest)?;
        Ok(rest)
    }
}
