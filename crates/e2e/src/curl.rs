//! Calls the HTTP API of a real broker with `curl`, as a user would.

use crate::server::{Launch, Server};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

/// A broker with its HTTP door, and what `curl` is told of it.
#[derive(Debug)]
pub struct Broker {
    server: Server,
    folder: tempfile::TempDir,
    address: SocketAddr,
    base: String,
}

/// What came back.
#[derive(Debug)]
pub struct Answer {
    /// The number of the status.
    pub status: u16,
    /// The body, as text.
    pub body: String,
}

impl Answer {
    /// The body, which has to be JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The body of an answer that has to have this status; null if it has none.
    pub fn is(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        if self.body.is_empty() { Value::Null } else { self.json() }
    }

    /// An answer that has to have this status and nothing to say.
    pub fn is_empty(&self, status: u16) {
        assert_eq!((self.status, &self.body[..]), (status, ""));
    }
}

impl Broker {
    /// Starts one on a new folder.
    #[must_use]
    pub fn start() -> Self {
        Self::on(tempfile::tempdir().expect("a folder"), &[])
    }

    /// Starts one with more arguments.
    #[must_use]
    pub fn with(arguments: &[&str]) -> Self {
        Self::on(tempfile::tempdir().expect("a folder"), arguments)
    }

    fn on(folder: tempfile::TempDir, arguments: &[&str]) -> Self {
        let launch = Launch::new(folder.path()).expect("the binary").http().arguments(arguments);
        let server = launch.start().expect("a broker");
        let address = server.http_address().expect("an address");
        Self { server, folder, address, base: format!("http://{address}") }
    }

    /// Starts one with the door for AMQP, too, and says where that is.
    #[must_use]
    pub fn with_amqp() -> (Self, SocketAddr) {
        let folder = tempfile::tempdir().expect("a folder");
        let launch = Launch::new(folder.path()).expect("the binary").http().amqp();
        let server = launch.start().expect("a broker");
        let amqp = server.amqp_address().expect("an address");
        let address = server.http_address().expect("an address");
        (Self { server, folder, address, base: format!("http://{address}") }, amqp)
    }

    /// `kill -9`, and a start on the same folder.
    #[must_use]
    pub fn kill_and_start(self) -> Self {
        self.server.kill().expect("killed");
        Self::on(self.folder, &[])
    }

    /// What every address begins with: `http://127.0.0.1:PORT`.
    #[must_use]
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Where its HTTP door is.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its process.
    #[must_use]
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Ends it in order; its folder goes only then.
    pub fn stop(self) {
        let Self { server, folder: _folder, .. } = self;
        server.stop().expect("an orderly end");
    }

    /// Where its data is.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// `curl` with these arguments, the last of which stands behind the broker's address.
    #[must_use]
    pub fn curl(&self, arguments: &[&str]) -> Answer {
        let (path, options) = arguments.split_last().expect("a path");
        let output = Command::new("curl")
            .args(["--silent", "--show-error", "--max-time", "30", "--write-out", "\n%{http_code}"])
            .args(options)
            .arg(format!("{}{path}", self.base))
            .stdin(Stdio::null())
            .output()
            .expect("curl runs");
        let text = String::from_utf8(output.stdout).expect("text");
        let (body, status) = text.rsplit_once('\n').expect("a status");
        let status = status.parse().expect("a status");
        assert!(status > 0, "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Answer { status, body: body.to_owned() }
    }
}
