//! A temporary broker for an application's tests.

use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::client::Client;
use crate::error::ConnectError;
use crate::options::Options;

/// The text before the address in the broker's first line of output.
const READY_ON: &str = " ready on ";

/// A `courant serve` process with a free loopback port and an empty data directory. Dropping this
/// value stops the process and deletes the directory.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let broker = courant_client::testing::TestBroker::start()?;
/// let client = broker.connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestBroker {
    child: Child,
    directory: PathBuf,
    address: String,
}

impl TestBroker {
    /// Starts the program that `COURANT_BIN` names, or else `courant` from the `PATH`. This blocks
    /// until the broker accepts connections.
    pub fn start() -> io::Result<Self> {
        Self::start_program(std::env::var_os("COURANT_BIN").unwrap_or_else(|| "courant".into()))
    }

    /// Starts the given `courant` program.
    pub fn start_program(program: impl AsRef<Path>) -> io::Result<Self> {
        let program = program.as_ref();
        let tag = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let directory = std::env::temp_dir().join(format!("courant-test-{tag:016x}"));
        // The broker exits when its stdin closes, so it does not outlive a test that crashes.
        let child = Command::new(program)
            .args(["serve", "--until-stdin-ends", "--native", "127.0.0.1:0", "--log", "error"])
            .args(["--amqp", "off", "--mqtt", "off", "--http", "off", "--data"])
            .arg(&directory)
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| {
                let program = program.display();
                let fix = "Install courant, or set COURANT_BIN to its path";
                io::Error::new(error.kind(), format!("cannot start {program}: {error}. {fix}"))
            })?;
        let mut broker = Self { child, directory, address: String::new() };
        let mut line = String::new();
        if let Some(stdout) = &mut broker.child.stdout {
            BufReader::new(stdout.by_ref()).read_line(&mut line)?;
        }
        let address =
            line.split_once(READY_ON).and_then(|(_, rest)| rest.split_whitespace().next());
        let failed = || io::Error::other("the test broker did not start; see its error on stderr");
        broker.address.push_str(address.ok_or_else(failed)?);
        Ok(broker)
    }

    /// Returns the broker's address as `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the broker's URL, for example to pass it in `COURANT_URL`.
    pub fn url(&self) -> String {
        format!("courant://{}", self.address)
    }

    /// Connects a client that creates queues and topics on first use.
    pub async fn connect(&self) -> Result<Client, ConnectError> {
        Client::connect(Options::new(&self.address).declare_on_first_use()).await
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        // The process may have exited already, and may not have created the directory.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
