//! `courant health`: asks the broker of this machine how it is, where there is no `curl`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cli::folder_report::print;
use crate::config::Sources;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 64 << 10;

const HELP: &str = "\
It finds the HTTP door in the configuration and the environment, as the broker
does, and asks /readyz. It needs no login.

Exit codes:
  0  the broker takes messages
  1  it does not, or does not answer; the reason is on stderr
  2  wrong usage";

/// Ask whether the broker of this machine is well
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Health {
    /// The configuration of the broker
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Ask /livez: only a broker that needs a restart fails, not one that is full
    #[arg(long)]
    live: bool,
}

#[derive(Deserialize)]
struct Answer {
    problems: Vec<String>,
}

impl Health {
    /// Fails with what is wrong.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let config = Sources::of_file(self.config).load().context("invalid configuration")?;
        let door =
            config.settings.http_address.context("the HTTP door is off: see http.address")?;
        let mut address = door.first;
        match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        let path = if self.live { "/livez" } else { "/readyz" };
        let answer = tokio::time::timeout(ANSWER_WITHIN, ask(address, path)).await;
        let answer = answer.unwrap_or_else(|_| Err(anyhow!("no answer within {ANSWER_WITHIN:?}")));
        let Answer { problems } = answer.with_context(|| format!("cannot ask {address}"))?;
        if !problems.is_empty() {
            bail!("{}", problems.join("; "));
        }
        print("ok\n")
    }
}

/// In HTTP/1.0, whose answer ends with the connection.
async fn ask(address: SocketAddr, path: &str) -> anyhow::Result<Answer> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    let status = answer.lines().next().unwrap_or_default();
    serde_json::from_str(body).map_err(|_| anyhow!("it answers {status:?}"))
}
