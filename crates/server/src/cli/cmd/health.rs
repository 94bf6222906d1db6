//! `courant health`: checks a broker on hosts that have no `curl`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use clap::parser::ValueSource;
use courant_wire::admin::Request;
use hyper::Method;
use serde::Deserialize;

use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::http::{HTTP_HELP, Node, Nodes};
use crate::cli::refused::Refused;
use crate::cli::session::{Session, expect_answer};
use crate::config::{Address, Config, Origin, Sources};

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// A cluster node waits five seconds for a leader before it rejects a login.
const LOGIN_WITHIN: Duration = Duration::from_secs(8);
/// The numbers of the errors about logins and permissions.
const ACCESS_ERRORS: std::ops::Range<u16> = 300..400;
/// The number of the error with which a cluster node reports that there is no leader.
const NO_LEADER: u16 = 704;

const HELP: &str = "\
By default, this command finds the HTTP listener of the local broker in the
configuration and the environment, and requests /readyz. That needs no login.

If --addr or COURANT_ADDR names another broker, the command checks that broker
over the native protocol. It then needs a login, except with --live. --config
takes precedence over COURANT_ADDR.

--cluster and --http always use HTTP, and need no login.

Exit codes:
  0  The broker is healthy
  1  The broker is unhealthy or does not respond
  2  Invalid usage";

/// Check whether a broker is healthy
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Health {
    /// The broker's configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Check liveness (/livez), which fails if the broker needs a restart but not during an alarm
    #[arg(long)]
    live: bool,

    /// Check that a cluster node has caught up and reaches the leader (/readyz/cluster)
    #[arg(long, conflicts_with = "live")]
    cluster: bool,

    #[arg(long, value_name = "ADDR", help = HTTP_HELP)]
    http: Option<String>,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Deserialize)]
struct Answer {
    problems: Vec<String>,
}

impl Health {
    /// Prints `ok`, or fails with the broker's problems.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let sources = Sources::of_file(self.config.clone());
        let is_addressed = match self.endpoint.address_source() {
            Some(ValueSource::CommandLine) => true,
            Some(_) if self.config.is_none() => {
                !sources.load().is_ok_and(|config| self.is_address_of(&config))
            }
            _ => false,
        };
        let problems = if self.http.is_some() || is_addressed && self.cluster {
            self.check_remote().await?
        } else if is_addressed {
            self.check_native().await?
        } else {
            self.check_http(&sources).await?
        };
        ensure!(problems.is_empty(), "{}", problems.join("; "));
        print("ok\n")
    }

    /// Returns true if `COURANT_ADDR` is the configured broker, which can be checked without a
    /// login. For a local address, an explicit `COURANT_HTTP_ADDRESS` also identifies the broker.
    fn is_address_of(&self, config: &Config) -> bool {
        let addresses = self.endpoint.addresses();
        let [address] = addresses.as_slice() else { return false };
        let Some(address) = Address::resolve(address) else { return false };
        let native = &config.settings.native_address;
        let is_same = |address: SocketAddr, own: SocketAddr| {
            let is_covered = own.ip().is_unspecified() && address.ip().is_loopback();
            address == own || is_covered && address.port() == own.port()
        };
        let is_http_explicit = matches!(config.origin("http.address"), Origin::Variable(_));
        address.all().any(|address| native.all().any(|own| is_same(address, own)))
            || is_http_explicit && address.first.ip().is_loopback()
    }

    fn path(&self) -> &'static str {
        match (self.live, self.cluster) {
            (true, _) => "/livez",
            (false, true) => "/readyz/cluster",
            (false, false) => "/readyz",
        }
    }

    /// Checks every broker that the options name, over HTTP.
    async fn check_remote(&self) -> anyhow::Result<Vec<String>> {
        let nodes = match &self.http {
            Some(list) => Nodes::listed(list, &self.endpoint)?,
            None => Nodes::of_native(&self.endpoint)?,
        };
        let mut problems = Vec::new();
        for node in nodes.iter() {
            let found = self.check_node(node).await?;
            problems.extend(found.iter().map(|problem| format!("{node}: {problem}")));
        }
        Ok(problems)
    }

    async fn check_http(&self, sources: &Sources) -> anyhow::Result<Vec<String>> {
        let config = sources.load().context("invalid configuration")?;
        let listener = config.settings.http_address.context(
            "cannot check the broker because http.address is off. Use --addr to check it over the \
             native protocol",
        )?;
        self.check_node(&Node::local(listener.first)).await
    }

    async fn check_node(&self, node: &Node) -> anyhow::Result<Vec<String>> {
        let failed = || format!("the health check of {node} failed");
        let response = node.request(Method::GET, self.path(), "", ANSWER_WITHIN).await;
        Ok(response.with_context(failed)?.json::<Answer>().with_context(failed)?.problems)
    }

    async fn check_native(&self) -> anyhow::Result<Vec<String>> {
        let problems = tokio::time::timeout(LOGIN_WITHIN, async {
            let session = Session::open(&self.endpoint, "courant health").await?;
            let request = Request::Overview { sort: Some("ready".to_owned()), count: Some(0) };
            let mut problems = expect_answer!(Overview, session.admin(request).await?)?.problems;
            problems.retain(|it| !courant::NOTICES.iter().any(|notice| it.ends_with(notice)));
            anyhow::Ok(problems)
        });
        let timed_out = |_| Err(anyhow!("no response within {} seconds", LOGIN_WITHIN.as_secs()));
        let is_denied = |error: &anyhow::Error| {
            let number = error.downcast_ref::<Refused>().map(Refused::number);
            number.is_some_and(|number| number == NO_LEADER || ACCESS_ERRORS.contains(&number))
        };
        match problems.await.unwrap_or_else(timed_out) {
            // A broker that needs a restart exits, so one that responds is alive.
            Ok(_) if self.live => Ok(Vec::new()),
            Err(error) if self.live && is_denied(&error) => Ok(Vec::new()),
            problems => problems.context("the health check failed"),
        }
    }
}
