//! Compares the rate of a webhook with the rate that `wrk` reaches against the same endpoint.
//!
//! The endpoint is nginx with one worker, which responds with 204. `wrk` has one thread, and both
//! senders use the same number of connections and the same body size. The broker sends a backlog of
//! durable messages, so it also reads, signs and acknowledges each of them.

pub mod endpoint;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::cli;
use crate::client::Client;
use crate::figures::Figures;
use crate::http::Http;
use crate::server::{Launch, Server};
use crate::traffic::Publisher;

/// The share of `wrk`'s rate that the broker has to reach.
const SHARE_MIN: f64 = 0.5;
const POLL_EVERY: Duration = Duration::from_millis(20);
const DRAINED_WITHIN: Duration = Duration::from_mins(10);

/// The options of the benchmark.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Numbers of connections, each of which is measured
    #[arg(long, value_delimiter = ',', default_value = "8,64")]
    pub connections: Vec<u32>,
    /// Messages per round
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub messages: u32,
    /// Seconds for which wrk runs per round
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=20))]
    pub seconds: u32,
    /// Rounds, of which the median is shown
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Bytes of each body
    #[arg(long, default_value_t = 256)]
    pub body_bytes: usize,
}

/// Runs the benchmark with its files in `directory`.
pub fn run(plan: &Plan, directory: &Path) -> Result<Figures> {
    let (_nginx, address) = super::nginx::start(directory, "client_max_body_size 0; return 204;")?;
    let configuration = directory.join("courant.toml");
    std::fs::write(&configuration, format!("[push]\nallow = ['{address}']\n"))?;
    let arguments = ["--config", configuration.to_str().context("a path")?];
    let server = Launch::new(&directory.join("data"))?.http().arguments(&arguments).start()?;
    Client::connect(server.address()?)?.line("DECLARE queue:bench")?;
    let script = directory.join("post.lua");
    let lua = format!("wrk.method = 'POST'\nwrk.body = string.rep('x', {})\n", plan.body_bytes);
    std::fs::write(&script, lua)?;
    let (url, mut figures) = (format!("http://{address}/hook"), Figures::default());
    for &connections in &plan.connections {
        let (mut of_wrk, mut of_broker) = (Vec::new(), Vec::new());
        for _ in 0..plan.rounds {
            of_wrk.push(wrk(plan, &script, &url, connections)?);
            of_broker.push(push(plan, &server, &url, connections)?);
        }
        let (of_wrk, of_broker) = (median(of_wrk), median(of_broker));
        figures.add(format!("{connections} connections: wrk, requests/s"), of_wrk, "", None);
        figures.add(format!("{connections} connections: webhook, requests/s"), of_broker, "", None);
        let name = format!("{connections} connections: webhook / wrk");
        figures.goal(name, of_broker / of_wrk, "x", SHARE_MIN);
    }
    server.stop()?;
    Ok(figures)
}

fn median(mut rates: Vec<f64>) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates[rates.len() / 2]
}

/// Returns the requests per second of `wrk`.
fn wrk(plan: &Plan, script: &Path, url: &str, connections: u32) -> Result<f64> {
    let mut command = Command::new("wrk");
    command.args(["-t1", &format!("-c{connections}"), &format!("-d{}s", plan.seconds), "-s"]);
    command.arg(script).arg(url);
    let report =
        cli::start_command(command).context("install the package wrk")?.end()?.success()?;
    ensure!(!report.contains("errors") && !report.contains("Non-2xx"), "wrk failed: {report}");
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:"));
    Ok(rate.with_context(|| format!("wrk printed no rate: {report}"))?.trim().parse()?)
}

/// Fills the queue, and returns the requests per second of a subscription that empties it.
fn push(plan: &Plan, server: &Server, url: &str, connections: u32) -> Result<f64> {
    let mut publisher = Publisher::new(server.address()?, "queue:bench", plan.body_bytes)?;
    let mut confirmed = 0;
    let mut count = |_, outcome: Result<(), _>| confirmed += u32::from(outcome.is_ok());
    publisher.publish(plan.messages.into(), &mut count)?;
    publisher.finish(&mut count)?;
    ensure!(confirmed == plan.messages, "only {confirmed} messages were confirmed");
    let mut http = Http::connect(server.http_address()?)?;
    let definition = json!({"from": "queue:bench", "url": url, "concurrency": connections});
    let start = Instant::now();
    let created = http.call("PUT /v1/pushes/bench", definition.to_string())?;
    ensure!(created.status == 201, "cannot create the subscription: {created:?}");
    loop {
        std::thread::sleep(POLL_EVERY);
        let push = http.call("GET /v1/pushes/bench", "")?.json();
        ensure!(push["last_failure"].is_null(), "a request failed: {push}");
        ensure!(start.elapsed() < DRAINED_WITHIN, "the queue was not emptied: {push}");
        if push["counts"]["delivered"] == plan.messages {
            break;
        }
    }
    let rate = f64::from(plan.messages) / start.elapsed().as_secs_f64();
    ensure!(http.call("DELETE /v1/pushes/bench", "")?.status == 204, "cannot remove it");
    Ok(rate)
}
