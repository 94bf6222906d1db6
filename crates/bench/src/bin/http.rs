//! Measures the broker's overhead on top of HTTP, by comparing its HTTP API with a handler in the
//! same web framework that only returns 200.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use courant_bench::rivals::server::binary;
use courant_load::figure::float;
use memchr::memmem;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Messages in a batch.
const BATCH: usize = 100;
/// Messages that wait before batches are claimed.
const BACKLOG: usize = 1_500_000;
/// What the broker and the bare handler say when they are ready.
const READY: &str = "http door ready on ";

/// Compare the HTTP door with a bare handler
#[derive(Debug, Parser)]
struct Arguments {
    /// Connections, each with one request at a time
    #[arg(long, default_value_t = 32)]
    connections: usize,
    /// How long each load lasts
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// How often each is run; the median is shown
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Be the bare handler
    #[arg(long, hide = true)]
    bare: bool,
}

struct Server(Child, SocketAddr);

impl Server {
    fn start(command: &mut Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
        let mut ready = lines.map_while(Result::ok).filter_map(|line| {
            line.strip_prefix(READY)?
                .split([':', ' '])
                .take(2)
                .collect::<Vec<_>>()
                .join(":")
                .parse()
                .ok()
        });
        let address = ready.next().context("it ended at once")?;
        Ok(Self(child, address))
    }

    fn courant(binary: &Path, data: &Path) -> Result<Self> {
        let (any, mut command) = ("127.0.0.1:0", Command::new(binary));
        let command = command.args([
            "serve", "--log", "warn", "--amqp", "off", "--mqtt", "off", "--native", any, "--http",
            any,
        ]);
        Self::start(command.arg("--data").arg(data))
    }

    fn bare() -> Result<Self> {
        Self::start(Command::new(std::env::current_exe()?).arg("--bare"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// One connection, with one request at a time.
struct Client(TcpStream, Vec<u8>);

impl Client {
    async fn new(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self(stream, Vec::new()))
    }

    /// The body of the answer, which has to be 200 or 204.
    async fn ask(&mut self, request: &[u8]) -> Result<&[u8]> {
        self.0.write_all(request).await?;
        self.1.clear();
        loop {
            ensure!(self.0.read_buf(&mut self.1).await? > 0, "the server closed");
            let Some(end) = memmem::find(&self.1, b"\r\n\r\n") else { continue };
            let head = std::str::from_utf8(&self.1[..end])?.to_ascii_lowercase();
            ensure!(head.starts_with("http/1.1 20"), "{}", String::from_utf8_lossy(&self.1));
            let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
            let length: usize = length.unwrap_or("0").parse()?;
            if self.1.len() >= end + 4 + length {
                return Ok(&self.1[end + 4..]);
            }
        }
    }
}

fn request(method: &str, path: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}")
        .into()
}

#[derive(Debug, Clone, Copy)]
enum Load {
    Publish,
    Batches,
}

/// Messages a second.
async fn measure(load: Load, address: SocketAddr, arguments: &Arguments) -> Result<f64> {
    let done = Arc::new(AtomicU64::new(0));
    let (start, within) = (Instant::now(), Duration::from_secs_f64(arguments.seconds));
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..arguments.connections {
        let done = Arc::clone(&done);
        let mut client = Client::new(address).await?;
        clients.spawn(async move {
            let publish =
                request("POST", "/v1/queues/q/messages?confirm=memory", "sixteen bytes ok");
            let claim = request("POST", &format!("/v1/queues/q/claim?max={BATCH}"), "");
            // What a bare handler is sent: as long as what settles a batch.
            let mut settle = request("POST", "/", &"x".repeat(22 * BATCH));
            while start.elapsed() < within {
                match load {
                    Load::Publish => drop(client.ask(&publish).await?),
                    Load::Batches => {
                        let answer = client.ask(&claim).await?;
                        let ids: Vec<_> = memmem::find_iter(answer, b"\"id\":")
                            .filter_map(|at| answer[at + 5..].split(|sign| *sign == b',').next())
                            .filter_map(|id| std::str::from_utf8(id).ok())
                            .collect();
                        if !answer.is_empty() {
                            // A backlog that is used up ends the load early.
                            if ids.is_empty() {
                                break;
                            }
                            let body = format!("{{\"ack\":[{}]}}", ids.join(","));
                            settle = request("POST", "/v1/queues/q/settle", &body);
                        }
                        client.ask(&settle).await?;
                    }
                }
                done.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    let batch = if matches!(load, Load::Batches) { BATCH as u64 } else { 1 };
    Ok(float(done.load(Ordering::Relaxed) * batch) / start.elapsed().as_secs_f64())
}

async fn fill(address: SocketAddr, messages: usize) -> Result<()> {
    let mut client = Client::new(address).await?;
    let policies = r#"{"durable":false,"max_length":2000000,"overflow":"drop-oldest"}"#;
    client.ask(&request("PUT", "/v1/queues/q", policies)).await?;
    let one = r#"{"to":"queue:q","payload":"sixteen bytes ok"}"#;
    let many = format!("{{\"messages\":[{}]}}", vec![one; 1_000].join(","));
    for _ in 0..messages / 1_000 {
        client.ask(&request("POST", "/v1/publish?confirm=memory", &many)).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if arguments.bare {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        writeln!(std::io::stdout(), "{READY}{}", listener.local_addr()?)?;
        let bare = axum::Router::new().fallback(async || axum::http::StatusCode::OK);
        return Ok(axum::serve(listener, bare).await?);
    }
    let binary = binary()?;
    for (load, name) in [(Load::Publish, "publish"), (Load::Batches, "claim and ack by 100")] {
        let mut shares = Vec::new();
        for _ in 0..arguments.rounds {
            let bare = measure(load, Server::bare()?.1, &arguments).await?;
            let data = tempfile::tempdir()?;
            let courant = Server::courant(&binary, data.path())?;
            fill(courant.1, if matches!(load, Load::Batches) { BACKLOG } else { 0 }).await?;
            let own = measure(load, courant.1, &arguments).await?;
            shares.push((own / bare, own, bare));
        }
        shares.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
        let (share, own, bare) = shares[shares.len() / 2];
        let percent = share * 100.0;
        writeln!(
            std::io::stdout(),
            "{name}: {own:.0} messages/s, {percent:.0} % of the {bare:.0} of a bare handler"
        )?;
    }
    Ok(())
}
