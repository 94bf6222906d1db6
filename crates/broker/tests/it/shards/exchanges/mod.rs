//! Bindings across shards: their errors, their races, and the states that a crash leaves behind.

mod auto_delete;

use crate::client::{Client, until};
use courant::testing::{Network, change_listeners, leave_copy, listeners, shards};
use courant::{
    ALL_TOPICS, BindTo, Broker, ConfirmLevel, Destination, ExchangeExtras, ExchangeKind,
    ExchangeOptions, Grant, Limits, Operation, Operations, Options, Outgoing, Pattern, PolicyRule,
    Principal, Properties, QueueOptions, Refusal, Session, Topology,
};
use courant_engine::partition::shard_of;
use std::sync::Arc;

const SHARDS: u16 = 3;
const CROSS: Result<(), Refusal> = Err(Refusal::CrossShard);

/// Returns a prefix whose names belong to a shard.
fn prefix_on(shard: u16, count: u16) -> String {
    (0..1000).map(|it| format!("p{it}")).find(|it| shard_of("/", it, count) == shard).unwrap()
}

fn on(shard: u16, stem: &str) -> String {
    format!("{}/{stem}", prefix_on(shard, SHARDS))
}

/// Returns the shards, and a session on each.
fn start() -> (Vec<Broker>, [Session; 3]) {
    let brokers = shards(SHARDS);
    let sessions = [0, 1, 2].map(|shard| Client::new(&brokers[shard]).session);
    (brokers, sessions)
}

async fn declare_with_alternate(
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
    extras.alternate = courant::Name::new(alternate.as_bytes()).ok();
    session.declare_exchange_with(name, options, &extras).await.map(drop).map_err(|it| it.refusal)
}

/// Stops the threads of brokers that refer to each other.
async fn close(brokers: Vec<Broker>) {
    for broker in brokers {
        broker.close().await.unwrap();
    }
}

async fn declare(session: &mut Session, name: &str, kind: ExchangeKind) -> Result<(), Refusal> {
    session.change(Topology::DeclareExchange(name, ExchangeOptions::of(kind))).await
}

async fn delete(session: &mut Session, name: &str, if_unused: bool) -> Result<(), Refusal> {
    session.change(Topology::DeleteExchange { name, if_unused }).await
}

async fn queue(session: &mut Session, shard: u16) -> String {
    session.declare_queue(&on(shard, "q"), QueueOptions::default()).await.unwrap()
}

async fn bind(session: &mut Session, exchange: &str, queue: &str) -> Result<(), Refusal> {
    session.change(Topology::Bind { exchange, to: BindTo::Queue(queue), key: b"k" }).await
}

async fn unbind(session: &mut Session, exchange: &str, queue: &str) -> Result<(), Refusal> {
    session.change(Topology::Unbind { exchange, to: BindTo::Queue(queue), key: b"k" }).await
}

async fn chain(session: &mut Session, exchange: &str, to: &str) -> Result<(), Refusal> {
    session.change(Topology::Bind { exchange, to: BindTo::Exchange(to), key: b"k" }).await
}

async fn policy(session: &mut Session, exchange: &str, alternate: &str) -> Result<(), Refusal> {
    let mut rule = PolicyRule::new("p", &format!("^{exchange}$"));
    rule.alternate = Some(alternate.to_owned());
    session.set_policy(rule).await.map_err(|it| it.refusal)
}

/// Publishes a message, and returns the number of queues that it entered.
async fn send(session: &mut Session, to: Destination<'_>) -> Result<u32, Refusal> {
    send_with(session, to, &Properties::NONE).await
}

async fn send_with(
    session: &mut Session,
    to: Destination<'_>,
    properties: &Properties<'_>,
) -> Result<u32, Refusal> {
    let (to, level) = (session.destination(to), ConfirmLevel::Committed);
    let sent = session.send(Outgoing { to, properties, payload: b"m", level, is_durable: true });
    let queues = sent.await?.queues;
    session.published().await.map(|()| queues)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chains_alternates_and_hash_exchanges_span_shards() {
    let (brokers, [mut home, ..]) = start();
    let (first, second, hash) = (on(1, "first"), on(2, "second"), on(0, "hash"));
    declare(&mut home, &hash, ExchangeKind::Hash).await.unwrap();
    declare_with_alternate(&mut home, &second, &hash, true).await.unwrap();
    declare(&mut home, &first, ExchangeKind::Fanout).await.unwrap();
    chain(&mut home, &first, &second).await.unwrap();
    let mut queues = Vec::new();
    for shard in 0..SHARDS {
        queues.push(queue(&mut home, shard).await);
        let to = BindTo::Queue(queues.last().unwrap());
        home.change(Topology::Bind { exchange: &hash, to, key: b"1" }).await.unwrap();
    }
    for key in 0..60 {
        assert_eq!(send(&mut home, Destination::Exchange(&first, &[key])).await, Ok(1));
    }
    for (broker, queue) in brokers.iter().zip(&queues) {
        assert!(Client::new(broker).session.inspect(queue).unwrap().ready > 0, "{queue}");
    }
    let other = on(1, "other");
    declare(&mut home, &other, ExchangeKind::Direct).await.unwrap();
    policy(&mut home, &other, &first).await.unwrap();
    assert_eq!(send(&mut home, Destination::Exchange(&other, b"k")).await, Ok(1));
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_exchange_of_all_topics_cannot_be_replaced() {
    let (brokers, [mut home, ..]) = start();
    assert_eq!(declare(&mut home, ALL_TOPICS, ExchangeKind::Direct).await, CROSS);
    assert_eq!(delete(&mut home, ALL_TOPICS, false).await, CROSS);
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_shard_delays_only_the_messages_for_its_queues() {
    let (brokers, [mut home, ..]) = start();
    let (x, near, far) = (on(1, "x"), queue(&mut home, 1).await, queue(&mut home, 2).await);
    declare(&mut home, &x, ExchangeKind::Direct).await.unwrap();
    bind(&mut home, &x, &far).await.unwrap();
    let to = BindTo::Queue(&near);
    home.change(Topology::Bind { exchange: &x, to, key: b"near" }).await.unwrap();
    // This shard has both the exchange and one of its queues.
    brokers[1].close().await.unwrap();
    let mut publisher = Client::new(&brokers[0]).session;
    assert_eq!(send(&mut publisher, Destination::Exchange(&x, b"k")).await, Ok(1));
    assert!(send(&mut publisher, Destination::Exchange(&x, b"near")).await.is_err());
    close(vec![brokers[0].clone(), brokers[2].clone()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_binding_leaves_no_listener_and_no_copy() {
    let (brokers, [mut home, owner, listener]) = start();
    let (x, q) = (on(1, "x"), queue(&mut home, 2).await);
    assert_eq!(bind(&mut home, &x, &q).await, Err(Refusal::NoSuchExchange));
    declare(&mut home, &x, ExchangeKind::Headers).await.unwrap();
    assert_eq!(bind(&mut home, &x, &on(2, "absent")).await, Err(Refusal::NoSuchQueue));
    assert_eq!(bind(&mut home, &x, &q).await, Err(Refusal::BadBinding));
    assert_eq!(unbind(&mut home, &x, &q).await, Err(Refusal::NoSuchBinding));
    let user = Arc::new(configurer(&q));
    let mut limited = Client::of(&brokers[2], "/", &user).unwrap().session;
    for source in [x.as_str(), &on(1, "absent"), ALL_TOPICS] {
        assert_eq!(bind(&mut limited, source, &q).await, Err(Refusal::NotAllowed));
    }
    assert!(listeners(&owner, &x).is_empty() && !listener.has_exchange(&x));
    assert!(listeners(&owner, ALL_TOPICS).is_empty());
    close(brokers).await;
}

/// Returns a user who may configure one name, and nothing else.
fn configurer(name: &str) -> Principal {
    let (pattern, operations) = (Pattern::new(name).unwrap(), Operations::NONE);
    let grant =
        Grant { namespace: None, pattern, operations: operations.with(Operation::Configure) };
    Principal { grants: Arc::from([grant]), ..Principal::unrestricted("limited") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ended_broker_answers_no_new_link() {
    let brokers = shards(SHARDS);
    let q = queue(&mut Client::new(&brokers[0]).session, 1).await;
    brokers[1].end_sessions();
    let mut late = Client::new(&brokers[2]).session;
    assert!(late.declare_queue(&q, QueueOptions::default()).await.is_err());
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_covers_the_copies() {
    let (brokers, [mut home, owner, listener]) = start();
    let (x, q, near) = (on(1, "x"), queue(&mut home, 2).await, queue(&mut home, 1).await);
    let options =
        ExchangeOptions { auto_delete: true, ..ExchangeOptions::of(ExchangeKind::Direct) };
    home.change(Topology::DeclareExchange(&x, options)).await.unwrap();
    bind(&mut home, &x, &near).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    unbind(&mut home, &x, &near).await.unwrap();
    assert_eq!(delete(&mut home, &x, true).await, Err(Refusal::ExchangeInUse));
    assert_eq!(send(&mut home, Destination::Exchange(&x, b"k")).await, Ok(1));
    unbind(&mut home, &x, &q).await.unwrap();
    until("the auto-delete exchange is gone", || !owner.has_exchange(&x)).await;
    declare(&mut home, &x, ExchangeKind::Direct).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    delete(&mut home, &x, false).await.unwrap();
    assert!(!owner.has_exchange(&x) && !listener.has_exchange(&x));
    declare(&mut home, &x, ExchangeKind::Fanout).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    unbind(&mut home, &x, &q).await.unwrap();
    delete(&mut home, &x, true).await.unwrap();
    assert!(!owner.has_exchange(&x) && !listener.has_exchange(&x));
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_listener_prevents_a_deletion_before_any_binding_is_lost() {
    let network = Network::new(SHARDS, Options::default());
    let mut owner = Client::new(&network.brokers[1]).session;
    let (x, first, second) = (on(1, "x"), queue(&mut owner, 0).await, queue(&mut owner, 2).await);
    declare(&mut owner, &x, ExchangeKind::Direct).await.unwrap();
    bind(&mut owner, &x, &first).await.unwrap();
    bind(&mut owner, &x, &second).await.unwrap();
    let mut other = Client::new(&network.brokers[1]).session;
    drop(owner);
    network.set_reachable(2, false);
    assert_eq!(delete(&mut other, &x, false).await, Err(Refusal::NoLeader));
    network.set_reachable(2, true);
    assert_eq!(send(&mut other, Destination::Exchange(&x, b"k")).await, Ok(2));
    close(network.brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_binding_to_all_topics_needs_no_unrelated_shard() {
    let network = Network::new(SHARDS, Options::default());
    let mut home = Client::new(&network.brokers[0]).session;
    let (topic, near) = (on(2, "t"), queue(&mut home, 1).await);
    declare(&mut home, &topic, ExchangeKind::Fanout).await.unwrap();
    bind(&mut home, &topic, &near).await.unwrap();
    let subscriber = home.declare_queue(&on(1, "all"), QueueOptions::default()).await.unwrap();
    network.set_reachable(2, false);
    let to = BindTo::Queue(&subscriber);
    home.change(Topology::Bind { exchange: ALL_TOPICS, to, key: b"#" }).await.unwrap();
    network.set_reachable(2, true);
    let mut publisher = Client::new(&network.brokers[2]).session;
    assert_eq!(send(&mut publisher, Destination::Topic(&topic)).await, Ok(2));
    close(network.brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_remains_of_an_interrupted_binding_have_no_effect() {
    let (brokers, [mut home, mut owner, mut listener]) = start();
    let (x, q) = (on(1, "x"), queue(&mut home, 2).await);
    let options =
        ExchangeOptions { is_internal: true, ..ExchangeOptions::of(ExchangeKind::Direct) };
    home.change(Topology::DeclareExchange(&x, options)).await.unwrap();
    leave_copy(&owner, &mut listener, &x).await.unwrap();
    delete(&mut home, &x, true).await.unwrap();
    assert_eq!(unbind(&mut home, &x, &q).await, Err(Refusal::NoSuchExchange));
    assert_eq!(bind(&mut home, &x, &q).await, Err(Refusal::NoSuchExchange));
    let all = on(2, "all");
    home.declare_queue(&all, QueueOptions::default()).await.unwrap();
    let to = BindTo::Queue(&all);
    home.change(Topology::Bind { exchange: ALL_TOPICS, to, key: b"#" }).await.unwrap();
    assert_eq!(send(&mut home, Destination::Topic(&x)).await, Ok(1));
    home.declare_topic(&x).await.unwrap();
    assert_eq!(send(&mut home, Destination::Topic(&x)).await, Ok(1));
    // An interrupted deletion leaves a listener without a copy.
    change_listeners(&mut owner, &x, &[0], true).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    assert_eq!(send(&mut home, Destination::Exchange(&x, b"other")).await, Ok(1));
    // Shards that are restored from different times can leave a copy without a listener.
    change_listeners(&mut owner, &x, &[2], false).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    assert_eq!(send(&mut home, Destination::Topic(&x)).await, Ok(2));
    delete(&mut home, &x, false).await.unwrap();
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_binding_that_races_with_a_deletion_works_or_is_gone() {
    let (brokers, [mut home, _, listener]) = start();
    let (x, q) = (on(1, "x"), queue(&mut home, 2).await);
    let kinds = [ExchangeKind::Direct, ExchangeKind::Fanout, ExchangeKind::Topic];
    declare(&mut home, &x, kinds[2]).await.unwrap();
    for round in 0..150 {
        let binders = [0, 2].map(|shard| {
            let (mut session, x, q) = (Client::new(&brokers[shard]).session, x.clone(), q.clone());
            tokio::spawn(async move { bind(&mut session, &x, &q).await })
        });
        for _ in 0..round % 25 {
            courant::testing::applied(&mut home).await.unwrap();
            tokio::task::yield_now().await;
        }
        let kind = kinds[round % 3];
        delete(&mut home, &x, false).await.unwrap();
        declare(&mut home, &x, kind).await.unwrap();
        for binder in binders {
            assert!(matches!(binder.await.unwrap(), Ok(()) | Err(Refusal::NoSuchExchange)));
        }
        let (bindings, _) = listener.bindings(Some(BindTo::Queue(&q)), None, 10).unwrap();
        assert!(bindings.iter().all(|it| it.kind == kind), "{bindings:?}");
        let reached = send(&mut home, Destination::Exchange(&x, b"k")).await.unwrap();
        assert_eq!(reached as usize, bindings.len());
    }
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_delayed_exchange_delays() {
    let (brokers, [mut home, _, listener]) = start();
    let (x, q) = (on(1, "x"), queue(&mut home, 2).await);
    let mut extras = ExchangeExtras::default();
    extras.is_delayed = true;
    let options = ExchangeOptions::of(ExchangeKind::Direct);
    home.declare_exchange_with(&x, options, &extras).await.unwrap();
    bind(&mut home, &x, &q).await.unwrap();
    for delay_ms in [3_600_000, 50] {
        let deliver_at_ms = Some(home.now_ms() + delay_ms);
        let properties = Properties { deliver_at_ms, ..Properties::NONE };
        send_with(&mut home, Destination::Exchange(&x, b"k"), &properties).await.unwrap();
    }
    until("the message is due", || listener.inspect(&q).unwrap().ready > 0).await;
    let counts = listener.inspect(&q).unwrap();
    assert_eq!((counts.ready, counts.delayed), (1, 0));
    close(brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_need_no_quota_and_generated_names_stay_at_home() {
    let (brokers, [mut home, _, mut listener]) = start();
    for broker in &brokers {
        broker.set_limits(Limits { exchanges_per_namespace_max: 1, ..Limits::default() });
    }
    let q = listener.declare_queue("", QueueOptions::default()).await.unwrap();
    assert_eq!(shard_of("/", &q, SHARDS), 2);
    declare(&mut home, &on(1, "x"), ExchangeKind::Direct).await.unwrap();
    bind(&mut home, &on(1, "x"), &q).await.unwrap();
    declare(&mut home, &on(2, "x"), ExchangeKind::Direct).await.unwrap();
    let one_too_many = declare(&mut home, &on(2, "y"), ExchangeKind::Direct).await;
    assert_eq!(one_too_many, Err(Refusal::NamespaceQuota));
    bind(&mut home, ALL_TOPICS, &q).await.unwrap();
    assert_eq!(send(&mut home, Destination::Topic("k")).await, Ok(1));
    close(brokers).await;
}
