//! Draws random operations on a small set of names, which are spread over all shards.

use super::prefix_on;
use crate::client::below;
use courant::{ALL_TOPICS, ExchangeKind, Header, HeaderFilter, HeaderMode, Value};
use courant_storage::sim::Dice;

/// The number of sessions that run operations. Each has another home.
pub(super) const SESSIONS: usize = 3;
pub(super) const COLORS: [&str; 2] = ["red", "blue"];

#[derive(Debug, Clone)]
pub(super) enum To {
    Queue(String),
    Topic(String),
    /// An exchange and at least one routing key. The keys of the empty name are queues.
    Exchange(String, Vec<String>),
}

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) to: To,
    /// An index into [`COLORS`].
    pub(super) color: usize,
    /// The publisher, a space and a unique number.
    pub(super) body: String,
}

#[derive(Debug, Clone)]
pub(super) struct Binding {
    pub(super) exchange: String,
    pub(super) to: String,
    pub(super) is_to_queue: bool,
    pub(super) key: Vec<u8>,
}

#[derive(Debug, Clone)]
pub(super) enum Operation {
    DeclareExchange {
        name: String,
        kind: ExchangeKind,
        is_internal: bool,
    },
    /// Declares an exchange with an alternate, in its AMQP options if the flag is set.
    DeclareWithAlternate(String, String, bool),
    DeleteExchange {
        name: String,
        if_unused: bool,
    },
    /// The lifetime is 0 for exclusive, 1 for transient, and durable otherwise.
    DeclareQueue {
        name: String,
        lifetime: usize,
        dead_letter: Option<(String, String)>,
    },
    DeleteQueue {
        name: String,
        if_empty: bool,
    },
    Bind(Binding),
    Unbind(Binding),
    /// Sets or deletes the policy that gives one exchange an alternate.
    Policy(String, Option<String>),
    DeclareSubscriber(String),
    DeleteSubscriber(String),
    Subscribe {
        name: String,
        key: String,
        is_live: bool,
    },
    /// The batches of each session. All sessions publish at the same time.
    Publish(Vec<Vec<Vec<Message>>>),
    /// Takes all messages of a queue. With the flag, it rejects the lowest of them.
    Drain(String, bool),
}

pub(super) struct Draw {
    dice: Dice,
    prefixes: Vec<String>,
    pub(super) bindings: Vec<Binding>,
    messages: usize,
}

impl Draw {
    pub(super) fn new(dice: Dice, shards: u16) -> Self {
        let prefixes = (0..shards).map(|shard| prefix_on(shard, shards)).collect();
        Self { dice, prefixes, bindings: Vec::new(), messages: 0 }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        below(&mut self.dice, bound)
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn name(&mut self, stems: &[&str]) -> String {
        let at = self.below(self.prefixes.len());
        let stem = self.pick(stems);
        format!("{}/{stem}", self.prefixes[at])
    }

    fn queue(&mut self) -> String {
        self.name(&["q1", "q2"])
    }

    /// Returns the names of all queues that can exist.
    pub(super) fn queues(&self) -> Vec<String> {
        let stems = ["q1", "q2", "t.a/s", "t.b/s", "t.*/s"];
        let all = self.prefixes.iter().flat_map(|it| stems.map(|stem| format!("{it}/{stem}")));
        all.chain(["#/s", "*.a/s"].map(String::from)).collect()
    }

    /// Returns a name that is a topic whenever it is declared.
    fn topic(&mut self) -> String {
        self.name(&["t.a", "t.b"])
    }

    fn topic_or_pattern(&mut self) -> String {
        match self.below(4) {
            0 => self.pick(&["#", "*.a"]).to_owned(),
            1 => self.name(&["t.*"]),
            _ => self.topic(),
        }
    }

    /// Returns a name that clients declare.
    fn declared(&mut self) -> String {
        match self.below(10) {
            0 => self.name(&["t.*"]),
            1..4 => self.topic(),
            _ => self.name(&["x1.a", "x2"]),
        }
    }

    fn exchange(&mut self) -> String {
        match self.below(12) {
            0 => "amq.direct".to_owned(),
            1 | 2 => ALL_TOPICS.to_owned(),
            _ => self.declared(),
        }
    }

    /// Returns the hash exchange. Its choice depends on queue IDs, so it has only one binding.
    fn hashed(&self) -> String {
        format!("{}/hash", self.prefixes[0])
    }

    fn routing_key(&mut self) -> String {
        if self.dice.chance(50) { self.declared() } else { self.pick(&["", "k", "k.a"]).to_owned() }
    }

    fn binding_key(&mut self, kind: Option<ExchangeKind>) -> Vec<u8> {
        match kind {
            Some(ExchangeKind::Headers) if self.dice.chance(90) => {
                let headers =
                    vec![Header { name: "color", value: Value::Text(self.pick(&COLORS)) }];
                HeaderFilter { mode: HeaderMode::All, headers }.encode().unwrap()
            }
            Some(ExchangeKind::Topic) => self.topic_or_pattern().into_bytes(),
            _ => self.pick(&["", "k", "k.a"]).into(),
        }
    }

    fn binding(&mut self, kind_of: &dyn Fn(&str) -> Option<ExchangeKind>) -> Binding {
        if self.dice.chance(5) {
            let to = format!("{}/q1", self.prefixes[1]);
            return Binding { exchange: self.hashed(), to, is_to_queue: true, key: Vec::new() };
        }
        let (exchange, is_to_queue) = (self.exchange(), self.dice.chance(80));
        let to = if is_to_queue { self.queue() } else { self.exchange() };
        Binding { key: self.binding_key(kind_of(&exchange)), exchange, to, is_to_queue }
    }

    fn message(&mut self, publisher: usize) -> Message {
        let to = match self.below(20) {
            0 | 1 => To::Queue(self.queue()),
            2 => To::Exchange(String::new(), vec![self.queue(), self.queue()]),
            3 => To::Exchange(self.hashed(), vec![self.routing_key()]),
            4..9 => To::Topic(self.declared()),
            _ => {
                let keys = (0..self.pick(&[1, 1, 1, 3])).map(|_| self.routing_key()).collect();
                To::Exchange(self.exchange(), keys)
            }
        };
        self.messages += 1;
        Message { to, color: self.below(2), body: format!("{publisher} {}", self.messages) }
    }

    fn batches(&mut self, publisher: usize) -> Vec<Vec<Message>> {
        let sizes: Vec<_> = (0..self.below(3)).map(|_| 1 + self.below(8)).collect();
        sizes.into_iter().map(|size| (0..size).map(|_| self.message(publisher)).collect()).collect()
    }

    fn new_exchange(&mut self) -> Operation {
        use ExchangeKind::{Direct, Fanout, Hash, Headers, Topic};
        let name = if self.dice.chance(5) { self.hashed() } else { self.declared() };
        let (kind, is_internal) = match name.split_once('/') {
            Some((_, "hash")) => (Hash, false),
            Some((_, stem)) if stem.starts_with('t') => (Fanout, false),
            _ if self.dice.chance(15) => {
                // An alternate on another shard is always stored by its name, as in AMQP.
                let alternate = self.exchange();
                let is_near = alternate.split('/').next() == name.split('/').next();
                return Operation::DeclareWithAlternate(name, alternate, !is_near);
            }
            _ => (self.pick(&[Direct, Fanout, Topic, Headers]), self.dice.chance(10)),
        };
        Operation::DeclareExchange { name, kind, is_internal }
    }

    fn new_queue(&mut self) -> Operation {
        let dead_letter = match self.below(4) {
            0 => Some((format!("queue:{}", self.queue()), String::new())),
            1 => Some((format!("topic:{}", self.topic()), String::new())),
            2 => Some((format!("exchange:{}", self.exchange()), self.routing_key())),
            _ => None,
        };
        Operation::DeclareQueue { name: self.queue(), lifetime: self.below(6), dead_letter }
    }

    /// Draws an operation. The first steps only declare, so that later ones find their names.
    pub(super) fn operation(
        &mut self,
        step: usize,
        kind_of: &dyn Fn(&str) -> Option<ExchangeKind>,
    ) -> Operation {
        match self.below(if step < 30 { 20 } else { 100 }) {
            0..12 => self.new_exchange(),
            12..20 => self.new_queue(),
            20..25 => {
                Operation::DeleteExchange { name: self.declared(), if_unused: self.dice.chance(50) }
            }
            25 | 26 => {
                Operation::DeleteQueue { name: self.queue(), if_empty: self.dice.chance(30) }
            }
            27..33 if !self.bindings.is_empty() => {
                let at = self.below(self.bindings.len());
                Operation::Unbind(self.bindings.swap_remove(at))
            }
            27..35 => Operation::Unbind(self.binding(kind_of)),
            35..60 => Operation::Bind(self.binding(kind_of)),
            60..63 => {
                let alternate = self.dice.chance(60).then(|| self.exchange());
                Operation::Policy(self.exchange(), alternate)
            }
            63 | 64 => Operation::DeclareSubscriber(self.topic_or_pattern()),
            65 => Operation::DeleteSubscriber(self.topic_or_pattern()),
            66 => {
                let (name, key) = (self.topic_or_pattern(), String::new());
                Operation::Subscribe { name, key, is_live: self.dice.chance(50) }
            }
            67 => {
                let (name, key) = (self.exchange(), self.pick(&["k", "#"]).to_owned());
                Operation::Subscribe { name, key, is_live: self.dice.chance(50) }
            }
            68..88 => Operation::Publish((0..SESSIONS).map(|it| self.batches(it)).collect()),
            _ => Operation::Drain(self.queue(), self.dice.chance(70)),
        }
    }
}
