//! Calls the routes under `/v1/cluster` on the first suitable node.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use clap::parser::ValueSource;
use courant::cluster::ClusterStatus;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::cli::endpoint::Endpoint;
use crate::cli::http::{HTTP_HELP, NoResponse, Nodes, Response};
use crate::cli::refused::with_login_flags;
use crate::config::{Environment, Sources};

const STATUS_WITHIN: Duration = Duration::from_secs(8);
/// A change waits for a leader, and then until the change is committed.
const CHANGE_WITHIN: Duration = Duration::from_mins(1);

// The options that select the nodes to contact.
#[derive(Debug, Args)]
pub(super) struct Target {
    #[arg(long, value_name = "ADDR", help = HTTP_HELP)]
    http: Option<String>,

    /// Configuration file of the local node, which specifies its HTTP address
    #[arg(long, value_name = "FILE", conflicts_with = "http")]
    config: Option<PathBuf>,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// A client for the cluster's routes.
pub(super) struct Api {
    nodes: Nodes,
    /// The query that selects the namespace.
    query: String,
}

/// A status, with the JSON that it was parsed from. A newer node can send more fields.
pub(super) struct Reply {
    pub(super) status: ClusterStatus,
    json: String,
}

/// An error that a node returned.
#[derive(Debug, Deserialize)]
pub(super) struct Problem {
    number: u16,
    name: String,
    detail: String,
}

impl Target {
    pub(super) fn namespace(&self) -> &str {
        self.endpoint.namespace()
    }

    fn nodes(&self) -> anyhow::Result<Nodes> {
        if let Some(list) = &self.http {
            return Nodes::listed(list, &self.endpoint);
        }
        let environment = Environment::read();
        let has_listener = environment.get("COURANT_HTTP_ADDRESS").is_some_and(|it| !it.is_empty());
        let is_addressed = match self.endpoint.address_source() {
            Some(ValueSource::CommandLine) => true,
            Some(_) => self.config.is_none() && !has_listener,
            None => false,
        };
        if is_addressed {
            return Nodes::of_native(&self.endpoint);
        }
        let config = Sources::of_file(self.config.clone()).load().context(
            "cannot load the configuration to find the HTTP address, so specify it with --http",
        )?;
        let listener = config.settings.http_address.context(
            "this command uses HTTP, but http.address is off. Name another node with --http",
        )?;
        Nodes::local(listener.first, &self.endpoint)
    }
}

impl Api {
    pub(super) fn of(target: &Target) -> anyhow::Result<Self> {
        let api = Self { nodes: target.nodes()?, query: String::new() };
        Ok(api.with("?namespace=", target.endpoint.namespace()))
    }

    /// Adds a query parameter to all requests. `key` includes its separators.
    pub(super) fn with(mut self, key: &str, value: &str) -> Self {
        self.query.push_str(key);
        self.query.extend(value.bytes().map(percent_encoding::percent_encode_byte));
        self
    }

    /// Returns the status from the first node that knows a leader, or else from the first that
    /// responds. A node that is cut off must not hide that the others work.
    pub(super) async fn status(&self) -> anyhow::Result<Reply> {
        let path = format!("/v1/cluster{}", self.query);
        let (mut leaderless, mut failures) = (None, Vec::new());
        for node in self.nodes.iter() {
            let response = node.request(Method::GET, &path, "", STATUS_WITHIN).await;
            match response.map_err(anyhow::Error::from).and_then(Reply::of) {
                Ok(reply) if reply.status.leader.is_some() => return Ok(reply),
                Ok(reply) => leaderless = leaderless.or(Some(reply)),
                Err(error) if error.is::<Problem>() => return Err(error),
                Err(error) => failures.push(format!("{node}: {error}")),
            }
        }
        leaderless.ok_or_else(|| unavailable(&failures))
    }

    /// Requests a change. It tries the next node only if the request certainly had no effect.
    pub(super) async fn change(&self, action: &str, body: &Value) -> anyhow::Result<Reply> {
        let path = format!("/v1/cluster/{action}{}", self.query);
        let body = body.to_string();
        let (mut leaderless, mut failures) = (None, Vec::new());
        for node in self.nodes.iter() {
            match node.request(Method::POST, &path, &body, CHANGE_WITHIN).await.map(Reply::of) {
                Ok(Err(error)) if is_no_leader(&error) => leaderless = Some(error),
                Ok(reply) => return reply,
                Err(error @ NoResponse::NotSent(_)) => failures.push(format!("{node}: {error}")),
                Err(NoResponse::Unknown(why)) => bail!(
                    "{node}: {why}. The change may have been made, so check with `courant cluster \
                     status`"
                ),
            }
        }
        Err(leaderless.unwrap_or_else(|| unavailable(&failures)))
    }
}

fn is_no_leader(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Problem>().is_some_and(|problem| problem.name == "no-leader")
}

fn unavailable(failures: &[String]) -> anyhow::Error {
    anyhow!(
        "cannot reach a node over HTTP:\n{}\nStart the node, or pass the HTTP address of a running \
         one with --http.",
        failures.join("\n")
    )
}

impl Reply {
    fn of(response: Response) -> anyhow::Result<Self> {
        if response.status != 200 {
            return Err(response.json::<Problem>()?.into());
        }
        Ok(Self { status: response.json()?, json: response.body })
    }

    /// Returns the node's JSON, with a final line break.
    pub(super) fn json_line(&self) -> String {
        format!("{}\n", self.json.trim_end())
    }
}

impl fmt::Display for Problem {
    /// Replaces advice for HTTP clients with the flags that fix the error.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, name, detail } = self;
        if name == "unknown-verb" {
            return formatter.write_str(
                "the broker has no route for clusters. Upgrade it, or check the path in --http",
            );
        }
        write!(formatter, "error {number} {name}: {}", with_login_flags(name, detail))
    }
}

impl std::error::Error for Problem {}
