//! Runs a conversation that a person has written, for a rule that the other programs do not check.
//!
//! | Line | Meaning |
//! | --- | --- |
//! | `shards 2` | The number of shards. The default is 1, and 0 is a standalone broker |
//! | `a connects text 1` | The client `a` connects to a node, with `text` or `amqp` |
//! | `a uses mqtt 1` | The client `a` is a device of a node, with the commands of `device.rs` |
//! | `a uses embedded 1` | The client `a` runs inside a node, with the commands of `embedded.rs` |
//! | `a > COMMAND` | It sends a command, which must succeed |
//! | `a > COMMAND < WORDS` | The reply must contain these words, and none that starts with `!` |
//! | `a repeats COMMAND < WORDS` | It repeats the command until the reply matches |
//! | `a retries COMMAND < WORDS` | The same, with a new connection for each attempt |
//! | `a > VANISH` | It closes its connection without a word |
//! | `a < WORDS` | The next delivery or notice must match. `nothing` means that none arrives |
//! | `within 4000` | The next step must take at most this many milliseconds |
//! | `sleep 1000` | Waits for this many milliseconds |
//! | `node 2 leads shard 1` | Moves a leader, which the seed otherwise selects |
//! | `fault Crash 1 500` | A fault starts at a node and lasts this many milliseconds |
//! | `fault Transfer 0 1 within 40` | The same, at a time in the next 40 ms that the seed selects |
//! | `fault Crash 1` | The fault lasts until `heal` or `interrupt` |
//! | `fault StoppedShard shard 1` | The same, for a shard or its leader |
//! | `fault leader` | Shard 0 soon loses its leader, in a way that the seed selects |
//! | `interrupt purge_at RunAgain` | The leader changes in the next call with this name |
//! | `heal` | Ends the faults without a duration, and waits until all are over |
//!
//! In a command, `$x` is the handle of the message with the body `x`, and `@x` is its ID.
//!
//! An even seed interrupts calls before they run, and an odd one after their commit. If the results
//! differ, write them as `< BEFORE | AFTER`. A test of the broker compares the repeat rule after
//! the name with that of the call.

mod device;
mod embedded;
mod interruption;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use courant::testing::Moment;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::Stage;
use crate::client::mqtt::MqttClient;
use crate::client::{Client, Command, Delivery, Endpoint, Lost, Protocol, check_patience};
use crate::host::{below, now_ms, sleep_ms};
use crate::rules::Rule;
use crate::trace;
use crate::world::faults::{Fault, FaultKind, UNTIL_HEALED_MS};
use crate::world::{NODES, World};

/// How long a client waits to see that nothing arrives.
const SILENCE_MS: u64 = 3_000;
const POLL_MS: u64 = 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script(Vec<Step>);

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Step {
    Connect(String, Endpoint),
    AddDevice(String, usize),
    AddEmbedded(String, usize),
    Request { by: String, command: String, expected: String, attempts: Attempts },
    Receive { by: String, expected: String },
    Fault { kind: FaultKind, server: usize, lasts_ms: u64, within_ms: u64 },
    ShardFault(FaultKind, u16),
    Lead { node: usize, shard: u16 },
    ChangeLeader,
    Interrupt(String),
    Heal,
    Within(u64),
    Sleep(u64),
}

/// What a client does if a reply does not match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Attempts {
    One,
    Repeated,
    Reconnected,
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
            let is_it = |it: &Self| match it {
                Self::Connect(by, _) | Self::AddDevice(by, _) | Self::AddEmbedded(by, _) => {
                    by == name
                }
                _ => false,
            };
            let is_known = earlier.iter().any(is_it);
            is_known.then(|| name.to_owned()).with_context(|| format!("{name} has not connected"))
        };
        let node = |word: &str| {
            let number = word.parse().ok().filter(|it| *it < NODES);
            number.with_context(|| format!("the node must be a number below {NODES}"))
        };
        Ok(match *words {
            ["heal"] => Self::Heal,
            ["fault", "leader"] => Self::ChangeLeader,
            ["interrupt", name, _] => Self::Interrupt(name.to_owned()),
            [by, "uses", "embedded", server] => Self::AddEmbedded(by.to_owned(), node(server)?),
            [by, "uses", "mqtt", server] => Self::AddDevice(by.to_owned(), node(server)?),
            ["node", number, "leads", "shard", shard] => {
                Self::Lead { node: node(number)?, shard: shard.parse()? }
            }
            ["within", ms] => Self::Within(ms.parse()?),
            ["sleep", ms] => Self::Sleep(ms.parse()?),
            ["fault", kind, "shard", shard] => {
                Self::ShardFault(serde_json::from_value(kind.into())?, shard.parse()?)
            }
            ["fault", kind, server] => Self::Fault {
                kind: serde_json::from_value(kind.into())?,
                server: node(server)?,
                lasts_ms: UNTIL_HEALED_MS,
                within_ms: 0,
            },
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
            [by, verb @ (">" | "repeats" | "retries"), _, ..] => {
                let rest = words[2..].join(" ");
                let (command, expected) = rest.split_once(" < ").unwrap_or((&rest, "OK"));
                let (command, expected) = (command.to_owned(), expected.to_owned());
                let attempts = match verb {
                    ">" => Attempts::One,
                    "repeats" => Attempts::Repeated,
                    _ => Attempts::Reconnected,
                };
                Self::Request { by: client(by)?, command, expected, attempts }
            }
            [by, "<", _, ..] => Self::Receive { by: client(by)?, expected: words[2..].join(" ") },
            _ => bail!(
                "a line must have connects, uses, >, repeats, retries or <, or start with shards, \
                 node, fault, interrupt, heal, within or sleep"
            ),
        })
    }
}

fn matches(seen: &str, expected: &str) -> bool {
    let has = |word: &str| seen.split([' ', ';']).any(|it| it == word);
    expected.split(' ').all(|word| word.strip_prefix('!').map_or_else(|| has(word), |it| !has(it)))
}

/// Returns the side of `BEFORE | AFTER` that applies.
fn choose(expected: &str, moment: Moment) -> &str {
    let (before, after) = expected.split_once(" | ").unwrap_or((expected, expected));
    if moment == Moment::BeforeRun { before } else { after }
}

fn differ(by: &str, seen: &str, expected: &str) -> ! {
    trace::fail(Rule::Equality, &format!("{by} has received `{seen}` instead of `{expected}`"))
}

struct Conversation {
    world: &'static World,
    clients: BTreeMap<String, Client>,
    endpoints: BTreeMap<String, Endpoint>,
    devices: BTreeMap<String, MqttClient>,
    /// The node of each embedded client.
    embedded: BTreeMap<String, usize>,
    /// The ID of the last publish of each body.
    ids: BTreeMap<String, String>,
    /// The handle of the last delivery of each body, by client.
    handles: BTreeMap<(String, String), String>,
    faults: Vec<JoinHandle<()>>,
}

impl Conversation {
    fn client(&mut self, name: &str) -> &mut Client {
        self.clients.get_mut(name).expect("a client that has connected")
    }

    async fn connect(&mut self, name: &str, endpoint: Endpoint) {
        self.clients.insert(name.to_owned(), Client::connect(self.world, endpoint, name).await);
        self.endpoints.insert(name.to_owned(), endpoint);
    }

    fn keep_handle(&mut self, by: &str, delivery: &Delivery) {
        self.handles.insert((by.to_owned(), delivery.body.clone()), delivery.handle.clone());
    }

    async fn send(&mut self, by: &str, command: &str) -> Result<String, Lost> {
        if let Some(device) = self.devices.get_mut(by) {
            return device::request(device, command).await.map(str::to_owned);
        }
        if let Some(server) = self.embedded.get(by) {
            return Ok(embedded::request(self.world, *server, command).await);
        }
        if command == "VANISH" {
            self.clients.remove(by).inspect(|it| it.note("drops its connection"));
            return Ok("OK".to_owned());
        }
        let reply = self.client(by).request(command).await?;
        reply.messages.iter().for_each(|it| self.keep_handle(by, it));
        if let Some(id) = reply.field("msg_id").filter(|_| Command(command).verb() == "PUB") {
            self.ids.insert(Command(command).body().to_owned(), id.to_owned());
        }
        Ok(reply.to_string())
    }

    /// Returns the next delivery or notice if it has arrived.
    fn try_receive(&mut self, by: &str) -> Option<String> {
        if let Some(device) = self.devices.get_mut(by) {
            return device::try_receive(device);
        }
        let Some(delivery) = self.client(by).try_receive() else {
            return self.client(by).notices.pop_front();
        };
        self.keep_handle(by, &delivery);
        let flag = if delivery.is_flagged { " redelivered" } else { "" };
        Some(format!("MSG {}{flag}", delivery.body))
    }

    async fn request(&mut self, by: &str, command: &str, expected: &str, attempts: Attempts) {
        let (start_ms, mut command) = (now_ms(), command.to_owned());
        for ((_, body), handle) in self.handles.iter().rev().filter(|it| it.0.0 == by) {
            command = command.replace(&format!("${body}"), handle);
        }
        for (body, id) in self.ids.iter().rev() {
            command = command.replace(&format!("@{body}"), id);
        }
        loop {
            if attempts == Attempts::Reconnected {
                self.connect(by, self.endpoints[by]).await;
            }
            let reply = self.send(by, &command).await;
            let seen = reply.clone().unwrap_or("lost".to_owned());
            if matches(&seen, expected) {
                return;
            }
            if attempts == Attempts::One || attempts == Attempts::Repeated && reply.is_err() {
                differ(by, &seen, expected);
            }
            check_patience(self.world, start_ms, || format!("{by} keeps receiving `{seen}`"));
            sleep_ms(POLL_MS).await;
        }
    }

    async fn receive(&mut self, by: &str, expected: &str) {
        let start_ms = now_ms();
        let seen = loop {
            if let Some(seen) = self.try_receive(by) {
                break seen;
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
        self.world.is_healing.send_replace(true);
        futures_util::future::join_all(self.faults.drain(..)).await;
        self.world.is_healing.send_replace(false);
    }
}

pub(super) async fn run(stage: &Stage, script: &Script) {
    let mut talk = Conversation {
        world: stage.world,
        clients: BTreeMap::new(),
        endpoints: BTreeMap::new(),
        devices: BTreeMap::new(),
        embedded: BTreeMap::new(),
        ids: BTreeMap::new(),
        handles: BTreeMap::new(),
        faults: Vec::new(),
    };
    let moment = if stage.seed.is_multiple_of(2) { Moment::BeforeRun } else { Moment::AfterRun };
    let mut limit_ms = None;
    for step in &script.0 {
        let deadline_ms = limit_ms.take().map(|ms| now_ms() + ms);
        match step {
            Step::Connect(name, endpoint) => talk.connect(name, *endpoint).await,
            Step::Request { by, command, expected, attempts } => {
                talk.request(by, command, choose(expected, moment), *attempts).await;
            }
            Step::Receive { by, expected } => talk.receive(by, choose(expected, moment)).await,
            &Step::Fault { kind, server, lasts_ms, within_ms } => {
                let (server, after_ms) = (Some(server), below(within_ms + 1));
                talk.strike(Fault { after_ms, server, ..Fault::now(kind, lasts_ms) });
                sleep_ms(1).await;
            }
            &Step::ShardFault(kind, shard) => {
                // The parity decides whether a stopped shard also loses its leader.
                let lasts_ms = UNTIL_HEALED_MS + stage.seed % 2;
                talk.strike(Fault { shard, ..Fault::now(kind, lasts_ms) });
                sleep_ms(1).await;
            }
            &Step::Lead { node, shard } => talk.world.lead(shard, node).await,
            Step::ChangeLeader => {
                let kind = FaultKind::LEADER_CHANGES[usize::try_from(below(4)).unwrap_or(0)];
                talk.strike(Fault { after_chunks: below(8), ..Fault::now(kind, 1 + below(200)) });
            }
            Step::AddDevice(name, server) => {
                let device = MqttClient::new(talk.world, name, *server, true, true);
                talk.devices.insert(name.clone(), device);
            }
            Step::AddEmbedded(name, server) => _ = talk.embedded.insert(name.clone(), *server),
            Step::Interrupt(name) => {
                talk.heal().await;
                let change = interruption::start(talk.world, name.clone(), moment);
                talk.faults.push(tokio::spawn(change));
            }
            Step::Heal => talk.heal().await,
            Step::Within(ms) => limit_ms = Some(*ms),
            Step::Sleep(ms) => sleep_ms(*ms).await,
        }
        if let Some(late_ms @ 1..) = deadline_ms.map(|ms| now_ms().saturating_sub(ms)) {
            trace::fail(Rule::Liveness, &format!("{step:?} has ended {late_ms} ms too late"));
        }
    }
    talk.heal().await;
    stage.finish_steps().await;
}
