//! Measures the CPU time of `status`, `cancel` and `result` after a restart, beside many messages.
//!
//! The jobs end first, and the other messages follow. Each request is for another job, so none
//! gains from an earlier one, except for the pages that the broker has loaded.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use courant_wire::MessageId;
use indicatif::ProgressBar;
use serde_json::{Value, json};

use crate::client::{ANSWER_WITHIN, Client, Incoming};
use crate::figures::Figures;
use crate::http::Http;
use crate::random::mix;
use crate::scenario::scale::cpu;
use crate::server::{Launch, Server};

/// The number of jobs with each outcome.
const JOBS: usize = 20;
const CPU_MS_MAX: f64 = 10.0;
const RESIDENT_BYTES_MAX: u64 = 150 << 20;

/// The options of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Messages beside the jobs
    #[arg(long, default_value_t = 1_000_000)]
    pub messages: u64,
}

/// The messages beside the jobs.
#[derive(Clone, Copy, PartialEq)]
enum Others {
    Backlog,
    Results,
    /// Results of jobs that were delayed at random, so that every chunk has to be examined.
    ScatteredResults,
}

/// Runs each case in a directory of its own.
pub fn run(plan: &Plan, folder: &Path, progress: &ProgressBar) -> Result<Figures> {
    let mut figures = Figures::default();
    progress.set_length(3 * plan.messages);
    for (others, name) in [
        (Others::Backlog, "backlog"),
        (Others::Results, "results"),
        (Others::ScatteredResults, "scattered results"),
    ] {
        let launch = Launch::new(&folder.join(name))?.http();
        let server = launch.start()?;
        let mut client = Client::connect(server.address()?)?;
        let jobs = run_jobs(&mut client)?;
        fill(&mut client, (others, jobs[0][0]), plan.messages, progress)?;
        server.kill()?;
        let server = launch.start()?;
        let limit = (others != Others::ScatteredResults).then_some(CPU_MS_MAX);
        for (request, time) in measure(&server, &jobs)? {
            figures.add(format!("{name}: {request}"), time.as_secs_f64() * 1000.0, "ms", limit);
        }
        let resident = server.resident_bytes()?;
        figures.bytes(format!("{name}: resident"), resident, Some(RESIDENT_BYTES_MAX));
        server.stop()?;
    }
    progress.finish_and_clear();
    Ok(figures)
}

/// Returns the IDs of the jobs that were acked, dead-lettered, completed and delayed.
fn run_jobs(client: &mut Client) -> Result<[Vec<MessageId>; 4]> {
    client.lines("DECLARE queue:jobs max_attempts:1\nDECLARE queue:jobs/results")?;
    let mut jobs = [const { Vec::new() }; 4];
    for _ in 0..JOBS {
        for (ids, verb) in jobs.iter_mut().zip(["ACK", "NACK", "COMMIT"]) {
            let id = client.publish("queue:jobs", b"job")?;
            client.line("GET queue:jobs")?;
            let handle = client.message()?.handle.context("a delivery has no handle")?;
            if verb == "COMMIT" {
                client.lines(&format!("BEGIN\nACK msg_id:{handle}"))?;
                client.put(&format!("queue:jobs/results correlation_id:{id}"), b"42")?;
                client.line(verb)?;
            } else {
                client.line(&format!("{verb} msg_id:{handle} confirm:synced"))?;
            }
            ids.push(id);
        }
        jobs[3].push(client.publish("queue:jobs delay:86400000", b"job")?);
    }
    Ok(jobs)
}

fn fill(
    client: &mut Client,
    (others, first): (Others, MessageId),
    count: u64,
    progress: &ProgressBar,
) -> Result<()> {
    const BURST: u64 = 1000;
    let body = "x".repeat(256);
    for start in (0..count).step_by(1000) {
        let mut commands = String::new();
        for number in start..start + BURST {
            // No result belongs to a measured job.
            let seq = match others {
                Others::ScatteredResults if number % 100 == 0 => first.seq - 1,
                Others::ScatteredResults => first.seq + BURST + mix(number) % (number + 1),
                Others::Backlog | Others::Results => first.seq + BURST + number,
            };
            let to = if others == Others::Backlog { "jobs" } else { "jobs/results" };
            let id = MessageId { seq, ..first };
            writeln!(commands, "PUB queue:{to} correlation_id:{id} 256\n{body}")?;
        }
        client.send(commands.as_bytes())?;
        for _ in 0..BURST {
            let answer = client.incoming(ANSWER_WITHIN)?;
            ensure!(matches!(answer, Incoming::Ok(_)), "a publish has failed: {answer:?}");
        }
        progress.inc(BURST);
    }
    Ok(())
}

/// Returns the mean CPU time of each kind of request, after checking its answers.
fn measure(server: &Server, jobs: &[Vec<MessageId>; 4]) -> Result<Vec<(&'static str, Duration)>> {
    let [acked, dead, completed, delayed] = jobs;
    let status = json!({"op": "message_status"});
    let result = json!({"op": "message_status", "result": true});
    let cases = [
        ("status, acked", acked, &status, "/state", json!("acked")),
        ("status, dead", dead, &status, "/state", json!("dead")),
        ("status, delayed", delayed, &status, "/state", json!("delayed")),
        ("result", completed, &result, "/result/message/payload", json!("42")),
        ("result, none stored", acked, &result, "/result", Value::Null),
        ("cancel", delayed, &json!({"op": "cancel"}), "/messages", json!(1)),
    ];
    let (mut http, mut times) = (Http::connect(server.http_address()?)?, Vec::new());
    for (name, ids, request, pointer, expected) in cases {
        let (mut request, before) = (request.clone(), cpu(server.pid())?);
        for id in ids {
            request["id"] = id.to_string().into();
            let answer: Value = http.call("POST /v1/admin", request.to_string())?.body.parse()?;
            ensure!(answer.pointer(pointer) == Some(&expected), "{request} has returned {answer}");
        }
        times.push((name, cpu(server.pid())?.saturating_sub(before) / u32::try_from(JOBS)?));
    }
    Ok(times)
}
