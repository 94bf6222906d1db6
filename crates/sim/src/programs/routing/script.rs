//! Draws random commands on a few names, which are spread over some of the shards.
//!
//! Every name ends in `@`, which the run replaces with a tag of its own.

use courant::cluster::shard_of;
use serde::{Deserialize, Serialize};

use crate::client::Endpoint;
use crate::plan::{Draw, Feature};

/// The number of connections. The first one speaks the text protocol.
pub(super) const CLIENTS: usize = 3;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script {
    pub(super) endpoints: [Endpoint; CLIENTS],
    /// The shards that have the names, as bits.
    pub(super) shards: u16,
    /// The steps that run first with each new set of names.
    #[serde(default)]
    pub(crate) setup: Vec<Step>,
    pub(crate) steps: Vec<Step>,
}

/// The numbers are those of clients.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    Request(usize, String),
    /// All these clients publish at the same time, each without waiting for its confirms.
    Publish(Vec<(usize, Vec<String>)>),
    /// Takes all messages of a queue, rejects the first if the flag is set, and acks the others.
    Drain(usize, String, bool),
    /// One client removes a binding. The next one adds it again after a pause, and then publishes.
    Rebind {
        by: usize,
        binding: String,
        after_ms: u64,
        publish: String,
    },
    Reconnect(usize),
    /// Compares the lists of queues, exchanges and bindings.
    List,
}

/// The kinds of steps. A script gives each a weight, so that some scripts do much of one.
#[derive(Clone, Copy)]
enum Kind {
    DeclareExchange,
    DeclareQueue,
    Delete,
    Bind,
    Unbind,
    Rebind,
    Policy,
    Subscribe,
    Unsubscribe,
    Listen,
    Reconnect,
    Publish,
    Drain,
    List,
}

const WEIGHTS: [(Kind, usize); 14] = [
    (Kind::DeclareExchange, 6),
    (Kind::DeclareQueue, 5),
    (Kind::Delete, 2),
    (Kind::Bind, 12),
    (Kind::Unbind, 4),
    (Kind::Rebind, 5),
    (Kind::Policy, 1),
    (Kind::Subscribe, 3),
    (Kind::Unsubscribe, 2),
    (Kind::Listen, 3),
    (Kind::Reconnect, 1),
    (Kind::Publish, 14),
    (Kind::Drain, 6),
    (Kind::List, 1),
];

/// A binding, and a publish that matches it without its body.
#[derive(Clone)]
struct Binding {
    words: String,
    publish: String,
}

struct Writer<'a> {
    draw: &'a mut Draw,
    prefixes: Vec<String>,
    /// The type of each exchange name, and whether it is auto-delete.
    exchanges: Vec<(String, &'static str, bool)>,
    has_temporary_queues: bool,
    bindings: Vec<Binding>,
    subscriptions: Vec<(usize, String)>,
    messages: usize,
    steps: Vec<Step>,
}

impl Script {
    pub(crate) fn draw(draw: &mut Draw) -> Self {
        let shards: Vec<_> = (0..draw.pick(&[1, 2, 2, 3])).map(|_| draw.shard()).collect();
        let prefixes: Vec<_> = shards.iter().map(|it| draw.prefix(*it)).collect();
        let auto_delete_percent = draw.pick(&[0, 0, 30, 80]);
        let mut exchanges = Vec::new();
        for name in prefixes.iter().flat_map(|it| [format!("{it}/x1.@"), format!("{it}/x2.@")]) {
            let kind = draw.pick(&["direct", "fanout", "topic", "headers"]);
            exchanges.push((name, kind, draw.chance(auto_delete_percent)));
        }
        let mut kinds = Vec::new();
        for (kind, weight) in WEIGHTS {
            let factor = draw.pick(&[0, 1, 1, 1, 4]);
            kinds.extend(std::iter::repeat_n(kind, weight * factor));
        }
        kinds.push(Kind::Publish);
        let owner_of_direct = shard_of("/", "amq.direct", draw.shards.max(1));
        let endpoints = [Endpoint::text(draw.server()), draw.endpoint(), draw.endpoint()];
        let (has_temporary_queues, count) = (draw.chance(50), draw.pick(&[60, 120, 200]));
        let (bindings, subscriptions, messages, steps) = Default::default();
        let mut writer = Writer {
            draw,
            prefixes,
            exchanges,
            has_temporary_queues,
            bindings,
            subscriptions,
            messages,
            steps,
        };
        for _ in 0..writer.draw.below(4) {
            writer.bind(0, 100);
        }
        let setup = std::mem::take(&mut writer.steps);
        while writer.steps.len() < count {
            let kind = writer.draw.pick(&kinds);
            writer.add(kind);
        }
        Self {
            endpoints,
            shards: shards.iter().fold(1 | 1 << owner_of_direct, |bits, it| bits | 1 << it),
            setup,
            steps: writer.steps,
        }
    }
}

impl Writer<'_> {
    fn name(&mut self, stems: &[&str]) -> String {
        format!("{}/{}.@", self.draw.pick(&self.prefixes), self.draw.pick(stems))
    }

    fn queue(&mut self) -> String {
        self.name(&["q1", "q2"])
    }

    fn topic(&mut self) -> String {
        self.name(&["t.a", "t.b"])
    }

    fn topic_or_pattern(&mut self) -> String {
        match self.draw.below(4) {
            0 => self.draw.pick(&["#.@", "*.a.@"]).to_owned(),
            1 => self.name(&["t.*"]),
            _ => self.topic(),
        }
    }

    /// Returns the name and the type of an exchange.
    fn exchange(&mut self) -> (String, &'static str) {
        match self.draw.below(12) {
            0 => ("amq.direct".to_owned(), "direct"),
            1 => ("amq.topic".to_owned(), "topic"),
            2..5 => (self.topic(), "fanout"),
            _ => {
                let (name, kind, _) = self.draw.pick(&self.exchanges);
                (name, kind)
            }
        }
    }

    /// Returns an exchange that no other program uses.
    fn own_exchange(&mut self) -> String {
        self.draw.pick(&self.exchanges).0
    }

    fn key(&mut self) -> String {
        if self.draw.chance(50) {
            self.topic()
        } else {
            self.draw.pick(&["k.@", "k.a.@"]).to_owned()
        }
    }

    fn request(&mut self, by: usize, line: String) {
        self.steps.push(Step::Request(by, line));
    }

    fn declare_exchange(&mut self, by: usize, name: &str) {
        let Some((_, kind, is_auto_delete)) =
            self.exchanges.iter().find(|it| it.0 == name).cloned()
        else {
            if !name.starts_with("amq.") {
                self.request(by, format!("DECLARE topic:{name}"));
            }
            return;
        };
        let option = match self.draw.below(20) {
            0 => " internal:yes".to_owned(),
            1 | 2 => format!(" alternate_name:{}", self.own_exchange()),
            _ => String::new(),
        };
        let lifetime = if is_auto_delete { " auto_delete:yes" } else { "" };
        self.request(by, format!("DECLARE exchange:{name} kind:{kind}{lifetime}{option}"));
    }

    fn declare_queue(&mut self, by: usize, name: &str) {
        let lifetimes = [" durable:no exclusive:yes", " durable:no", " durable:no auto_delete:yes"];
        let is_temporary = self.has_temporary_queues && self.draw.chance(30);
        let lifetime = if is_temporary { self.draw.pick(&lifetimes) } else { "" };
        let dead_letter =
            match self.draw.below(if self.draw.has(Feature::DeadLetters) { 4 } else { 1 }) {
                1 => format!(" dead_letter:queue:{}", self.queue()),
                2 => format!(" dead_letter:topic:{}", self.topic()),
                3 => format!(
                    " dead_letter:exchange:{} dead_letter_key:{}",
                    self.own_exchange(),
                    self.key()
                ),
                _ => String::new(),
            };
        self.request(by, format!("DECLARE queue:{name}{lifetime}{dead_letter}"));
    }

    fn binding(&mut self, (exchange, kind): (String, &str), target: &str) -> Binding {
        let (key, color) = (self.key(), self.draw.pick(&["red", "blue"]));
        let rule = match kind {
            "topic" if self.draw.chance(50) => format!(" key:{}", self.topic_or_pattern()),
            "direct" | "topic" => format!(" key:{key}"),
            "headers" => format!(" match:all h:color={color}"),
            _ => String::new(),
        };
        let publish = format!("PUB exchange:{exchange} key:{key} h:color={color}");
        Binding { words: format!("exchange:{exchange} {target}{rule}"), publish }
    }

    /// Adds a binding. As applications do, it often declares both ends first.
    fn bind(&mut self, by: usize, declaring_percent: u64) -> Binding {
        let (source, queue, declares) =
            (self.exchange(), self.queue(), self.draw.chance(declaring_percent));
        let is_to_queue = self.draw.chance(85);
        let target = if is_to_queue {
            format!("queue:{queue}")
        } else {
            format!("exchange:{}", self.own_exchange())
        };
        if declares {
            self.declare_exchange(by, &source.0);
            self.declare_queue(by, &queue);
        }
        let binding = self.binding(source, &target);
        self.request(by, format!("BIND {}", binding.words));
        self.bindings.push(binding.clone());
        binding
    }

    fn body(&mut self, by: usize) -> String {
        self.messages += 1;
        format!("c{by}m{}", self.messages)
    }

    fn message(&mut self, by: usize) -> String {
        let color = self.draw.pick(&["red", "blue"]);
        let start = match self.draw.below(10) {
            0 => format!("PUB queue:{}", self.queue()),
            1 | 2 => format!("PUB topic:{} h:color={color}", self.topic()),
            3..8 if !self.bindings.is_empty() => {
                let recent = &self.bindings[self.bindings.len().saturating_sub(4)..];
                self.draw.pick(recent).publish
            }
            _ => format!("PUB exchange:{} key:{} h:color={color}", self.exchange().0, self.key()),
        };
        format!("{start} {}", self.body(by))
    }

    /// Uses a temporary queue as a listener does: binds it, consumes from it, and leaves. The
    /// contents of these queues are not compared, because a hash exchange chooses by queue IDs.
    fn listen(&mut self, by: usize) {
        let (queue, hash) =
            (self.name(&["temp1", "temp2"]), format!("{}/hash.@", self.prefixes[0]));
        let lifetime =
            self.draw.pick(&["exclusive:yes auto_delete:yes", "auto_delete:yes", "exclusive:yes"]);
        self.request(by, format!("DECLARE queue:{queue} durable:no {lifetime}"));
        let uses_hash = self.draw.chance(40);
        if uses_hash {
            self.request(by, format!("DECLARE exchange:{hash} kind:hash"));
            self.request(by, format!("BIND exchange:{hash} queue:{queue} weight:1"));
        }
        for _ in 0..self.draw.below(4) {
            let (name, kind, _) = self.draw.pick(&self.exchanges);
            self.declare_exchange(by, &name);
            let binding = self.binding((name, kind), &format!("queue:{queue}"));
            self.request(by, format!("BIND {}", binding.words));
        }
        self.request(by, format!("SUB queue:{queue} sub_id:{queue} ack:auto"));
        match self.draw.below(4) {
            0 => self.subscriptions.push((by, queue)),
            1 => self.steps.push(Step::Reconnect(by)),
            _ => self.request(by, format!("UNSUB sub_id:{queue}")),
        }
        if uses_hash {
            let line =
                format!("PUB exchange:{hash} key:{} {}", self.draw.below(100), self.body(by));
            self.request(by, line);
        }
    }

    fn subscribe(&mut self) {
        let number = self.steps.len();
        let (by, id, words) = match self.draw.below(6) {
            0 => {
                (0, format!("live{number}"), format!("topic:{} mode:live", self.topic_or_pattern()))
            }
            1 => (0, format!("own{number}"), format!("topic:{} ack:auto", self.topic_or_pattern())),
            2 => (
                0,
                format!("own{number}"),
                format!("exchange:{} key:k.@ ack:auto", self.own_exchange()),
            ),
            3 => {
                let line = format!(
                    "{} topic:{} name:s",
                    self.draw.pick(&["DECLARE", "DECLARE", "DELETE"]),
                    self.topic()
                );
                return self.request(0, line);
            }
            _ => {
                // One client consumes each queue, so that no two consumers share its messages.
                let queue = self.queue();
                (
                    1 + usize::from(queue.contains("q2")),
                    queue.clone(),
                    format!("queue:{queue} ack:auto"),
                )
            }
        };
        self.request(by, format!("SUB {words} sub_id:{id}"));
        self.subscriptions.push((by, id));
    }

    fn policy(&mut self) {
        let exchange = self.own_exchange();
        let line = if self.draw.chance(60) {
            format!(
                "DECLARE policy:{exchange} pattern:^{exchange}$ alternate:{}",
                self.own_exchange()
            )
        } else {
            format!("DELETE policy:{exchange}")
        };
        self.request(0, line);
    }

    fn delete(&mut self, by: usize) {
        let (target, condition) = match self.draw.below(3) {
            0 => (format!("queue:{}", self.queue()), " if_unused:yes"),
            1 => (format!("topic:{}", self.topic()), " if_unused:yes"),
            _ => (format!("exchange:{}", self.own_exchange()), " if_unused:yes"),
        };
        let condition = if self.draw.chance(40) { condition } else { "" };
        self.request(by, format!("DELETE {target}{condition}"));
    }

    fn add(&mut self, kind: Kind) {
        let by = self.draw.index(CLIENTS);
        match kind {
            Kind::DeclareExchange => {
                let name = self.exchange().0;
                self.declare_exchange(by, &name);
            }
            Kind::DeclareQueue => {
                let name = self.queue();
                self.declare_queue(by, &name);
            }
            Kind::Delete => self.delete(by),
            Kind::Bind => drop(self.bind(by, 60)),
            Kind::Unbind if !self.bindings.is_empty() => {
                let binding = self.bindings.remove(self.draw.index(self.bindings.len()));
                self.request(by, format!("UNBIND {}", binding.words));
            }
            Kind::Rebind => {
                let Binding { words, publish } = match self.bindings.last() {
                    Some(last) if self.draw.chance(70) => last.clone(),
                    _ => self.bind(by, 100),
                };
                // The removal could end an auto-delete exchange at any time during the step.
                if self.exchanges.iter().any(|it| it.2 && words.contains(&it.0)) {
                    return;
                }
                for _ in 0..=self.draw.below(4) {
                    let publish = format!("{publish} {}", self.body((by + 1) % CLIENTS));
                    let after_ms = self.draw.pick(&[0, 3, 5, 10, 15, 20, 40, 300]);
                    self.steps.push(Step::Rebind { by, binding: words.clone(), after_ms, publish });
                }
            }
            Kind::Policy if self.draw.has(Feature::Policies) => self.policy(),
            Kind::Subscribe => self.subscribe(),
            Kind::Unsubscribe if !self.subscriptions.is_empty() => {
                let (by, id) = self.subscriptions.remove(self.draw.index(self.subscriptions.len()));
                self.request(by, format!("UNSUB sub_id:{id}"));
            }
            Kind::Listen => self.listen(by),
            Kind::Reconnect => self.steps.push(Step::Reconnect(by)),
            Kind::Drain => {
                let (queue, topic) = (self.queue(), self.topic());
                let queue = if self.draw.chance(85) { queue } else { format!("{topic}/s") };
                self.steps.push(Step::Drain(by, queue, self.draw.chance(60)));
            }
            Kind::List => self.steps.push(Step::List),
            _ => {
                let clients = (0..=self.draw.index(CLIENTS)).map(|it| (by + it) % CLIENTS);
                let batch = |by| (by, (0..=self.draw.below(4)).map(|_| self.message(by)).collect());
                let batches = clients.map(batch).collect();
                self.steps.push(Step::Publish(batches));
            }
        }
    }
}
