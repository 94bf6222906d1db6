//! Runs a conversation that a person has written, for a rule that the other programs do not check.
//!
//! | Line | Meaning |
//! | --- | --- |
//! | `shards 2` | The number of shards. The default is 1, and 0 is a standalone broker |
//! | `a connects text 1` | The client `a` connects to a node, with `text` or `amqp` |
//! | `a > COMMAND` | It sends a command, which must succeed. `$x` is the handle of message `x` |
//! | `a > COMMAND < WORDS` | The reply must contain these words, and none that starts with `!` |
//! | `a repeats COMMAND < WORDS` | It repeats the command until the reply matches |
//! | `a < WORDS` | The next delivery or notice must match. `nothing` means that none arrives |
//! | `fault Crash 1 500` | A fault starts at a node and lasts this many milliseconds |
//! | `fault Transfer 0 1 within 40` | The same, at a time in the next 40 ms that the seed selects |
//! | `fault leader` | Shard 0 soon loses its leader, in a way that the seed selects |
//! | `heal` | Waits until all faults are over |

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::Stage;
use crate::client::{Client, Delivery, Endpoint, Protocol, check_patience};
use crate::host::{below, now_ms, sleep_ms};
use crate::rules::Rule;
use crate::trace;
use crate::world::faults::{Fault, FaultKind};
use crate::world::{NODES, World};

/// How long a client waits to see that nothing arrives.
const SILENCE_MS: u64 = 3_000;
const POLL_MS: u64 = 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script(Vec<Step>);

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Step {
    Connect(String, Endpoint),
    Request { by: String, command: String, expected: String, repeats: bool },
    Receive { by: String, expected: String },
    Fault { kind: FaultKind, server: usize, lasts_ms: u64, within_ms: u64 },
    ChangeLeader,
    Heal,
}

impl Script {
    /// Returns a script and its number of shards.
    pub(crate) fn parse(text: &str) -> Result<(Self, u16)> {
        let (mut steps, mut shards) = (Vec::new(), 1);
        for (number, line) in (1..).zip(text.lines()) {
            let problem = || format!("line {number} is not valid: {line}");
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {}
                ["shards", count] => shards = count.parse().with_context(problem)?,
                ref words => steps.push(Step::parse(words, &steps).with_context(problem)?),
            }
        }
        ensure!(!steps.is_empty(), "the scenario has no steps");
        Ok((Self(steps), shards))
    }
}

impl Step {
    fn parse(words: &[&str], earlier: &[Self]) -> Result<Self> {
        let client = |name: &str| {
            let is_known =
                earlier.iter().any(|it| matches!(it, Self::Connect(by, _) if by == name));
            is_known.then(|| name.to_owned()).with_context(|| format!("{name} has not connected"))
        };
        let node = |word: &str| {
            let number = word.parse().ok().filter(|it| *it < NODES);
            number.with_context(|| format!("the node must be a number below {NODES}"))
        };
        Ok(match *words {
            ["heal"] => Self::Heal,
            ["fault", "leader"] => Self::ChangeLeader,
            ["fault", kind, server, lasts_ms, ref rest @ ..] => Self::Fault {
                kind: serde_json::from_value(kind.into())?,
                server: node(server)?,
                lasts_ms: lasts_ms.parse()?,
                within_ms: match rest {
                    [] => 0,
                    ["within", ms] => ms.parse()?,
                    _ => bail!("only `within MILLISECONDS` can follow the duration of a fault"),
                },
            },
            [by, "connects", protocol @ ("text" | "amqp"), server] => {
                let protocol = if protocol == "text" { Protocol::Text } else { Protocol::Amqp };
                Self::Connect(by.to_owned(), Endpoint { protocol, server: node(server)? })
            }
            [by, verb @ (">" | "repeats"), _, ..] => {
                let rest = words[2..].join(" ");
                let (command, expected) = rest.split_once(" < ").unwrap_or((&rest, "OK"));
                let (command, expected) = (command.to_owned(), expected.to_owned());
                Self::Request { by: client(by)?, command, expected, repeats: verb == "repeats" }
            }
            [by, "<", _, ..] => Self::Receive { by: client(by)?, expected: words[2..].join(" ") },
            _ => bail!(
                "a line must have connects, >, repeats or <, or start with shards, fault or heal"
            ),
        })
    }
}

fn matches(seen: &str, expected: &str) -> bool {
    let has = |word: &str| seen.split([' ', ';']).any(|it| it == word);
    expected.split(' ').all(|word| word.strip_prefix('!').map_or_else(|| has(word), |it| !has(it)))
}

fn differ(by: &str, seen: &str, expected: &str) -> ! {
    trace::fail(Rule::Equality, &format!("{by} has received `{seen}` instead of `{expected}`"))
}

struct Conversation {
    world: &'static World,
    clients: BTreeMap<String, Client>,
    /// The handle of the last delivery of each body, by client.
    handles: BTreeMap<(String, String), String>,
    faults: Vec<JoinHandle<()>>,
}

impl Conversation {
    fn client(&mut self, name: &str) -> &mut Client {
        self.clients.get_mut(name).expect("a client that has connected")
    }

    fn keep_handle(&mut self, by: &str, delivery: &Delivery) {
        self.handles.insert((by.to_owned(), delivery.body.clone()), delivery.handle.clone());
    }

    async fn request(&mut self, by: &str, command: &str, expected: &str, repeats: bool) {
        let (start_ms, mut command) = (now_ms(), command.to_owned());
        for ((_, body), handle) in self.handles.iter().rev().filter(|it| it.0.0 == by) {
            command = command.replace(&format!("${body}"), handle);
        }
        loop {
            let reply = self.client(by).request(&command).await;
            reply.iter().flat_map(|it| &it.messages).for_each(|it| self.keep_handle(by, it));
            let seen = reply.as_ref().map_or("lost".to_owned(), ToString::to_string);
            if matches(&seen, expected) {
                return;
            }
            if !repeats || reply.is_err() {
                differ(by, &seen, expected);
            }
            check_patience(self.world, start_ms, || format!("{by} keeps receiving `{seen}`"));
            sleep_ms(POLL_MS).await;
        }
    }

    async fn receive(&mut self, by: &str, expected: &str) {
        let start_ms = now_ms();
        let seen = loop {
            let client = self.client(by);
            if let Some(delivery) = client.try_receive() {
                self.keep_handle(by, &delivery);
                let flag = if delivery.is_flagged { " redelivered" } else { "" };
                break format!("MSG {}{flag}", delivery.body);
            }
            if let Some(notice) = client.notices.pop_front() {
                break notice;
            }
            if expected == "nothing" && now_ms() > start_ms + SILENCE_MS {
                return;
            }
            check_patience(self.world, start_ms, || format!("{by} does not receive `{expected}`"));
            sleep_ms(POLL_MS).await;
        };
        if !matches(&seen, expected) {
            differ(by, &seen, expected);
        }
    }

    fn strike(&mut self, fault: Fault) {
        let world = self.world;
        self.faults.push(tokio::spawn(async move { world.inject(&[fault], || true).await }));
    }

    async fn heal(&mut self) {
        futures_util::future::join_all(self.faults.drain(..)).await;
    }
}

pub(super) async fn run(stage: &Stage, script: &Script) {
    let (clients, handles, faults) = Default::default();
    let mut talk = Conversation { world: stage.world, clients, handles, faults };
    for step in &script.0 {
        match step {
            Step::Connect(name, endpoint) => {
                let client = Client::connect(talk.world, *endpoint, name).await;
                talk.clients.insert(name.clone(), client);
            }
            Step::Request { by, command, expected, repeats } => {
                talk.request(by, command, expected, *repeats).await;
            }
            Step::Receive { by, expected } => talk.receive(by, expected).await,
            &Step::Fault { kind, server, lasts_ms, within_ms } => {
                let (server, after_ms) = (Some(server), below(within_ms + 1));
                talk.strike(Fault { server, after_ms, ..Fault::now(kind, lasts_ms) });
                sleep_ms(1).await;
            }
            Step::ChangeLeader => {
                let kind = FaultKind::LEADER_CHANGES[usize::try_from(below(4)).unwrap_or(0)];
                talk.strike(Fault { after_chunks: below(8), ..Fault::now(kind, 1 + below(200)) });
            }
            Step::Heal => talk.heal().await,
        }
    }
    talk.heal().await;
    stage.finish_steps().await;
}
