//! Runs operations on a set of shards, or on one broker, and reports all that a client can see.

use super::close;
use super::operation::{Binding, COLORS, Message, Operation, SESSIONS, To};
use crate::client::{Client, Event, Lines, until};
use courant::testing::applied;
use courant::{
    ALL_TOPICS, BindTo, Broker, ConfirmLevel, Destination, ExchangeExtras, ExchangeKind,
    ExchangeOptions, Handle, Header, Name, Outgoing, PolicyRule, Properties, QueueOptions,
    QueuePolicies, Refusal, Selector, Session, Settling, SubscribeOptions, Subscribed, Topology,
    Value, Verdict,
};
use courant_engine::partition::shard_of;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of queues that a message entered, and whether a mandatory one would be returned.
pub(super) type Outcome = Result<(u32, bool), Refusal>;

/// The bodies that one receiver got, in order, by publisher.
pub(super) type Received = BTreeMap<String, Vec<String>>;

fn note(received: &mut Received, body: &[u8]) {
    let body = String::from_utf8(body.to_vec()).unwrap();
    received.entry(body[..1].to_owned()).or_default().push(body);
}

pub(super) struct World {
    brokers: Vec<Broker>,
    clients: Vec<Client>,
    /// One session on each shard.
    observers: Vec<Client>,
    subscribers: Vec<(Client, Received)>,
    rejected: u64,
}

impl World {
    pub(super) async fn new(brokers: Vec<Broker>) -> Self {
        let clients = brokers.iter().cycle().take(SESSIONS).map(Client::new).collect();
        let mut observers: Vec<_> = brokers.iter().map(Client::new).collect();
        for name in [ALL_TOPICS, "amq.direct"] {
            observers[0].session.provide(name).await.unwrap();
        }
        Self { brokers, clients, observers, subscribers: Vec::new(), rejected: 0 }
    }

    pub(super) async fn close(self) {
        drop((self.clients, self.observers, self.subscribers));
        close(self.brokers).await;
    }

    /// Returns the type of an exchange on the first shard.
    pub(super) fn kind_of(&self, exchange: &str) -> Option<ExchangeKind> {
        self.observers[0].session.exchange_kind(exchange, BindTo::Queue("any"))
    }

    /// Runs an operation other than `Publish` and `Drain`.
    pub(super) async fn change(&mut self, by: usize, operation: &Operation) -> Result<(), Refusal> {
        let session = &mut self.clients[by].session;
        match operation {
            Operation::DeclareExchange { name, kind, is_internal } => {
                let is_internal = *is_internal;
                let options = ExchangeOptions { is_internal, ..ExchangeOptions::of(*kind) };
                session.change(Topology::DeclareExchange(name, options)).await
            }
            Operation::DeclareWithAlternate(name, alternate, is_amqp) => {
                declare_with_alternate(session, name, alternate, *is_amqp).await
            }
            Operation::DeleteExchange { name, if_unused } => {
                session.change(Topology::DeleteExchange { name, if_unused: *if_unused }).await
            }
            Operation::DeclareQueue { name, lifetime, dead_letter } => {
                let mut settings = QueuePolicies::default();
                settings.options.exclusive = *lifetime == 0;
                settings.options.durable = *lifetime > 1;
                if let Some((to, key)) = dead_letter {
                    settings.dead_letter = Some(to.as_str().into());
                    settings.dead_letter_key = (!key.is_empty()).then(|| key.as_str().into());
                }
                session.declare_queue_with(name, &settings).await.map(drop)
            }
            Operation::DeleteQueue { name, if_empty } => {
                let if_empty = *if_empty;
                session.change(Topology::DeleteQueue { name, if_empty, if_unused: false }).await
            }
            Operation::Bind(it @ Binding { exchange, key, .. }) => {
                session.change(Topology::Bind { exchange, to: destination(it), key }).await
            }
            Operation::Unbind(it @ Binding { exchange, key, .. }) => {
                session.change(Topology::Unbind { exchange, to: destination(it), key }).await
            }
            Operation::Policy(name, None) => {
                session.delete_policy(name, false).await.map(drop).map_err(|it| it.refusal)
            }
            Operation::Policy(name, alternate) => {
                let mut rule = PolicyRule::new(name, &format!("^{}$", name.replace('*', r"\*")));
                rule.alternate.clone_from(alternate);
                session.set_policy(rule).await.map_err(|it| it.refusal)
            }
            Operation::DeclareSubscriber(topic) => {
                session.declare_subscriber(topic, b"", "s", QueueOptions::default()).await
            }
            Operation::DeleteSubscriber(topic) => {
                session.delete_subscriber(topic, "s", (false, false)).await
            }
            Operation::Subscribe { name, key, is_live } => {
                self.subscribe(by, (name, key.as_bytes()), *is_live).await
            }
            Operation::Publish(_) | Operation::Drain(..) => unreachable!("not a change"),
        }
    }

    async fn subscribe(
        &mut self,
        home: usize,
        (name, key): (&str, &[u8]),
        is_live: bool,
    ) -> Result<(), Refusal> {
        let mut client = Client::new(&self.brokers[home % self.brokers.len()]);
        let to = if is_live {
            Subscribed::Live(name, key, Arc::new(Lines))
        } else {
            Subscribed::Topic(name, key)
        };
        let options = SubscribeOptions { settling: Settling::Auto, ..SubscribeOptions::default() };
        client.session.subscribe(to, 1, options).await?;
        client.session.begin_deliveries();
        self.subscribers.push((client, Received::new()));
        Ok(())
    }

    /// Publishes the batches of all sessions concurrently, and waits for their confirms.
    pub(super) async fn publish(&mut self, all: &[Vec<Vec<Message>>]) -> BTreeMap<String, Outcome> {
        let each = self.clients.iter_mut().zip(all).map(|(client, batches)| async move {
            let mut outcomes = Vec::new();
            for batch in batches {
                outcomes.extend(publish(&mut client.session, batch).await);
            }
            client.session.published().await.unwrap();
            batches.iter().flatten().map(|it| it.body.clone()).zip(outcomes).collect::<Vec<_>>()
        });
        join_all(each).await.into_iter().flatten().collect()
    }

    /// Takes all messages of a queue. With `rejects`, it rejects the lowest one, and waits until
    /// that has been dead-lettered.
    pub(super) async fn drain(
        &mut self,
        by: usize,
        queue: &str,
        rejects: bool,
    ) -> (Received, Refusal) {
        let session = &mut self.clients[by].session;
        let (mut received, mut taken) = (Received::new(), Vec::new());
        let end = loop {
            match session.claim(queue, Settling::Manual, Some(600_000)).await {
                Ok(claimed) => {
                    let message = claimed.message().unwrap();
                    note(&mut received, message.payload);
                    let handle = Handle { seq: message.id.seq, lease: message.lease };
                    taken.push((message.payload.to_vec(), Selector::One(handle)));
                }
                Err(refusal) => break refusal,
            }
        };
        taken.sort_by(|one, other| one.0.cmp(&other.0));
        let mut verdicts: Vec<_> = taken.iter().map(|(_, it)| (*it, Verdict::Ack)).collect();
        let owner = shard_of("/", queue, u16::try_from(self.brokers.len()).unwrap());
        let listed = self.observers[usize::from(owner)].session.applied_policies(queue);
        let has_destination = listed.is_ok_and(|it| it.settings.dead_letter.is_some());
        if let Some(first) = verdicts.first_mut().filter(|_| rejects && has_destination) {
            first.1 = Verdict::Reject;
            self.rejected += 1;
        }
        session.settle(&verdicts, &mut Vec::new());
        session.sync_settles().await.unwrap();
        let moved = || {
            let (moved, lost) = self.dead_letters();
            moved + lost >= self.rejected
        };
        until("the dead letter is moved", moved).await;
        for observer in &mut self.observers {
            // On each shard, write the pending acks and wait for what the mover has written.
            applied(&mut observer.session).await.unwrap();
        }
        (received, end)
    }

    /// Returns the numbers of dead letters that were moved and lost.
    pub(super) fn dead_letters(&self) -> (u64, u64) {
        let all = self.brokers.iter().map(Broker::stats);
        all.fold((0, 0), |sum, it| (sum.0 + it.dead_lettered, sum.1 + it.dead_letters_lost))
    }

    /// Returns what each subscription has received so far.
    pub(super) fn received(&mut self) -> Vec<Received> {
        for (client, received) in &mut self.subscribers {
            for event in client.line.events() {
                match event {
                    Event::Got(got) => note(received, &got.payload),
                    Event::Bytes(lines) => {
                        let lines = lines.split(|byte| *byte == b'\n');
                        lines.filter(|it| !it.is_empty()).for_each(|it| note(received, it));
                    }
                    other => received.entry("end".into()).or_default().push(format!("{other:?}")),
                }
            }
        }
        self.subscribers.iter().map(|(_, received)| received.clone()).collect()
    }

    /// Describes all exchanges, queues, bindings and policies, without copies of exchanges.
    pub(super) fn topology(&self) -> BTreeSet<String> {
        let (mut all, count) = (BTreeSet::new(), u16::try_from(self.brokers.len()).unwrap());
        for (shard, Client { session, .. }) in (0..count).zip(&self.observers) {
            for (name, _) in session.exchanges(None, 1000).unwrap().items {
                if shard_of("/", name.as_str(), count) == shard {
                    let kind = session.exchange_kind(name.as_str(), BindTo::Queue("any"));
                    all.insert(format!("exchange {name} {kind:?}"));
                }
            }
            for (name, _) in self.brokers[usize::from(shard)].queues() {
                if !name.starts_with('$') {
                    assert_eq!(shard_of("/", &name, count), shard, "{name} is on the wrong shard");
                    all.insert(format!("queue {name}"));
                }
            }
            let (bindings, next) = session.bindings(None, None, 1000).unwrap();
            assert_eq!(next, None);
            for it in bindings.iter().filter(|it| !it.to.as_str().starts_with('$')) {
                all.insert(format!("binding {} {:?} {} {:?}", it.exchange, it.kind, it.to, it.key));
            }
            for rule in session.policies().unwrap() {
                all.insert(format!("policy {} {:?}", rule.name, rule.alternate));
            }
        }
        all
    }
}

fn destination(binding: &Binding) -> BindTo<'_> {
    if binding.is_to_queue { BindTo::Queue(&binding.to) } else { BindTo::Exchange(&binding.to) }
}

pub(super) async fn declare_with_alternate(
    session: &mut Session,
    name: &str,
    alternate: &str,
    is_amqp: bool,
) -> Result<(), Refusal> {
    let options = ExchangeOptions::of(ExchangeKind::Direct);
    if !is_amqp {
        let options = ExchangeOptions { alternate: Some(alternate), ..options };
        return session.change(Topology::DeclareExchange(name, options)).await;
    }
    let mut extras = ExchangeExtras::default();
    extras.alternate = Name::new(alternate.as_bytes()).ok();
    session.declare_exchange_with(name, options, &extras).await.map(drop).map_err(|it| it.refusal)
}

/// Publishes one batch without waiting for its confirms.
async fn publish(session: &mut Session, batch: &[Message]) -> Vec<Outcome> {
    let headers = COLORS.map(|color| [Header { name: "color", value: Value::Text(color) }]);
    let properties = headers.each_ref().map(|headers| Properties { headers, ..Properties::NONE });
    let mut messages = Vec::new();
    for Message { to, color, body } in batch {
        let to = match to {
            To::Queue(name) => session.destination(Destination::Queue(name)),
            To::Topic(name) => session.destination(Destination::Topic(name)),
            To::Exchange(name, keys) if keys.len() == 1 => {
                session.destination(Destination::Exchange(name, keys[0].as_bytes()))
            }
            To::Exchange(name, keys) => {
                let keys: Vec<_> = keys.iter().map(String::as_bytes).collect();
                session.destination_with_keys(name, &keys)
            }
        };
        let (properties, payload) = (&properties[*color], body.as_bytes());
        let level = ConfirmLevel::Committed;
        messages.push(Outgoing { to, properties, payload, level, is_durable: true });
    }
    let mut outcomes = Vec::new();
    while outcomes.len() < messages.len() {
        let is_done = session.publish(&messages[outcomes.len()..], true).is_ok();
        let new = session.outcomes().iter();
        outcomes.extend(new.map(|it| it.map(|it| (it.queues, it.is_unroutable))));
        if !is_done {
            session.room().await;
        }
    }
    outcomes
}
