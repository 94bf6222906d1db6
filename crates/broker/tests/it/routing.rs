//! Routing through sessions: patterns, headers of each message, exchanges that feed others, live
//! subscriptions with patterns, what reaches nobody, and bindings that come and go under traffic.

use crate::client;
use crate::client::{Client, Event, texts};
use courant::{
    ALL_TOPICS, BindTo, Broker, ConfirmLevel, Destination, ExchangeKind, ExchangeOptions, Grant,
    Header, HeaderFilter, HeaderMode, LiveFormat, LiveMessage, Operation, Operations, Options,
    Outgoing, Pattern, Principal, Properties, Published, Refusal, Session, SubscribeOptions,
    Subscribed, Topology, Value,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

struct Plain(&'static str);

impl LiveFormat for Plain {
    fn door(&self) -> u8 {
        7
    }

    fn prefix(&self) -> &[u8] {
        self.0.as_bytes()
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        out.extend_from_slice(self.0.as_bytes());
        out.extend_from_slice(message.payload);
        out.push(b';');
    }
}

async fn declare(client: &mut Client, name: &str, kind: ExchangeKind) {
    let request = Topology::DeclareExchange(name, ExchangeOptions::of(kind));
    client.session.change(request).await.unwrap();
}

async fn bind(client: &mut Client, exchange: &str, to: BindTo<'_>, key: &[u8]) {
    client.session.change(Topology::Bind { exchange, to, key }).await.unwrap();
}

fn publish(
    session: &mut Session,
    (exchange, key): (&str, &str),
    headers: &[Header<'_>],
    payload: &str,
) -> Result<Published, Refusal> {
    let to = session.destination(Destination::Exchange(exchange, key.as_bytes()));
    let properties = &Properties { headers, ..Properties::default() };
    let (payload, level) = (payload.as_bytes(), ConfirmLevel::Committed);
    let message = Outgoing { to, properties, payload, level, is_durable: true };
    session.publish(&[message], true).unwrap();
    session.outcomes()[0]
}

fn live_text(events: &[Event]) -> String {
    let bytes = events.iter().filter_map(|event| match event {
        Event::Bytes(bytes) => Some(bytes.as_slice()),
        _ => None,
    });
    String::from_utf8(bytes.collect::<Vec<_>>().concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_decide_for_each_message() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    declare(&mut client, "entry", ExchangeKind::Fanout).await;
    declare(&mut client, "h", ExchangeKind::Headers).await;
    bind(&mut client, "entry", BindTo::Exchange("h"), b"").await;
    for (queue, value) in [("one", Value::Int(1)), ("two", Value::Text("2"))] {
        client.declare(queue).await;
        let headers = vec![Header { name: "n", value }];
        let filter = HeaderFilter { mode: HeaderMode::All, headers }.encode().unwrap();
        bind(&mut client, "h", BindTo::Queue(queue), &filter).await;
    }
    let cases = [
        (Value::Float(1.0), 1, "one"),
        (Value::Text("2"), 1, "two"),
        (Value::Int(2), 0, ""),
        (Value::Int(1), 1, "one"),
    ];
    for (value, queues, name) in cases {
        let headers = [Header { name: "n", value }];
        let done = publish(&mut client.session, ("entry", ""), &headers, name).unwrap();
        assert_eq!((done.queues, done.is_unroutable), (queues, queues == 0), "{value:?}");
    }
    client.subscribe(Subscribed::Queue("one"), 1, 10).await;
    assert_eq!(texts(&client.take(2).await), ["one", "one"]);
    client.subscribe(Subscribed::Queue("two"), 2, 10).await;
    assert_eq!(texts(&client.take(1).await), ["two"]);
    let mut other = Client::new(&broker);
    let live = Subscribed::Live("h", b"", Arc::new(Plain("")));
    let refused = other.session.subscribe(live, 1, SubscribeOptions::default()).await;
    assert_eq!(refused, Err(Refusal::NotSupported));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_subscriptions_have_patterns_and_follow_exchanges() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    declare(&mut client, "x", ExchangeKind::Topic).await;
    declare(&mut client, "feed", ExchangeKind::Fanout).await;
    bind(&mut client, "feed", BindTo::Exchange("x"), b"").await;
    let before = publish(&mut client.session, ("x", "a.b"), &[], "nobody").unwrap();
    assert!(before.is_unroutable);
    let mut one = Client::new(&broker);
    one.subscribe(Subscribed::Live("x", b"a.*", Arc::new(Plain("1:"))), 1, 0).await;
    let mut two = Client::new(&broker);
    two.subscribe(Subscribed::Live("x", b"#", Arc::new(Plain("2:"))), 1, 0).await;
    for (exchange, key, payload) in
        [("x", "a.b", "p"), ("x", "b", "q"), ("feed", "a.c", "r"), ("x", "$a", "s")]
    {
        let done = publish(&mut client.session, (exchange, key), &[], payload).unwrap();
        assert_eq!(done.is_unroutable, payload == "s", "{payload}");
    }
    assert_eq!(live_text(&one.line.wait(2).await), "1:p;1:r;");
    assert_eq!(live_text(&two.line.wait(3).await), "2:p;2:q;2:r;");
    two.session.unsubscribe(1).unwrap();
    assert!(publish(&mut client.session, ("x", "b"), &[], "t").unwrap().is_unroutable);
    assert!(!publish(&mut client.session, ("x", "a.z"), &[], "u").unwrap().is_unroutable);
    assert_eq!(live_text(&one.line.wait(1).await), "1:u;");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alternates_internal_exchanges_and_those_that_go() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    client.declare("lost").await;
    client.declare("q").await;
    let spare = ExchangeOptions { is_internal: true, ..ExchangeOptions::of(ExchangeKind::Fanout) };
    client.session.change(Topology::DeclareExchange("spare", spare)).await.unwrap();
    bind(&mut client, "spare", BindTo::Queue("lost"), b"").await;
    let options = ExchangeOptions {
        auto_delete: true,
        alternate: Some("spare"),
        ..ExchangeOptions::of(ExchangeKind::Direct)
    };
    client.session.change(Topology::DeclareExchange("x", options)).await.unwrap();
    assert_eq!(client.session.exchange_difference("x", options), None);
    let plain = ExchangeOptions { alternate: None, ..options };
    assert_eq!(client.session.exchange_difference("x", plain), Some("alternate"));
    bind(&mut client, "x", BindTo::Queue("q"), b"k").await;
    let refused = publish(&mut client.session, ("spare", ""), &[], "");
    assert_eq!(refused, Err(Refusal::ExchangeInternal));
    assert_eq!(publish(&mut client.session, ("x", "k"), &[], "kept").unwrap().queues, 1);
    assert_eq!(publish(&mut client.session, ("x", "other"), &[], "lost").unwrap().queues, 1);
    client.subscribe(Subscribed::Queue("lost"), 1, 10).await;
    assert_eq!(texts(&client.take(1).await), ["lost"]);
    let in_use = Topology::DeleteExchange { name: "x", if_unused: true };
    assert_eq!(client.session.change(in_use).await, Err(Refusal::ExchangeInUse));
    let delete = Topology::DeleteQueue { name: "q", if_empty: false, if_unused: false };
    client.session.change(delete).await.unwrap();
    // The last binding from it is gone, and so is the exchange.
    client::until("x is gone", || client.session.inspect_exchange("x").is_err()).await;
    let refused = publish(&mut client.session, ("x", "k"), &[], "");
    assert_eq!(refused, Err(Refusal::NoSuchExchange));
}

fn publish_topic(session: &mut Session, topic: &str) -> Result<Published, Refusal> {
    let to = session.destination(Destination::Topic(topic));
    let (properties, payload, level) =
        (&Properties::NONE, topic.as_bytes(), ConfirmLevel::Committed);
    session
        .publish(&[Outgoing { to, properties, payload, level, is_durable: true }], true)
        .unwrap();
    session.outcomes()[0]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_the_exchange_of_all_topics_are_one_space() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    // Before anybody needed that exchange it is there for topics that were declared.
    client.session.declare_topic("a.b").await.unwrap();
    client.subscribe(Subscribed::Topic("a.b", b""), 1, 10).await;
    assert_eq!(publish(&mut client.session, (ALL_TOPICS, "a.b"), &[], "1").unwrap().queues, 1);
    assert!(publish(&mut client.session, (ALL_TOPICS, "a.c"), &[], "").unwrap().is_unroutable);
    assert_eq!(publish_topic(&mut client.session, "a.c"), Err(Refusal::NoSuchTopic));
    client.subscribe(Subscribed::Topic("a.*", b""), 2, 10).await;
    assert_eq!(publish_topic(&mut client.session, "a.c").unwrap().queues, 1);
    assert_eq!(publish_topic(&mut client.session, "a.b").unwrap().queues, 2);
    assert_eq!(publish(&mut client.session, (ALL_TOPICS, "a.b"), &[], "2").unwrap().queues, 2);
    assert_eq!(texts(&client.take(6).await), ["1", "a.c", "a.b", "a.b", "2", "2"]);
    // Nobody listens to this one, and a pattern is no topic.
    for topic in ["a.b.c", "a.*", "a.#"] {
        assert_eq!(publish_topic(&mut client.session, topic), Err(Refusal::NoSuchTopic), "{topic}");
    }
    // An exchange that leads there reaches topics, also one that is declared later.
    declare(&mut client, "feed", ExchangeKind::Topic).await;
    bind(&mut client, "feed", BindTo::Exchange(ALL_TOPICS), b"#").await;
    assert!(publish(&mut client.session, ("feed", "late"), &[], "").unwrap().is_unroutable);
    client.session.declare_topic("late").await.unwrap();
    client.subscribe(Subscribed::Topic("late", b""), 3, 10).await;
    assert_eq!(publish(&mut client.session, ("feed", "late"), &[], "3").unwrap().queues, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_subscriptions_to_patterns_hear_topics_that_nobody_declared() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    let mut live = Client::new(&broker);
    live.subscribe(Subscribed::Live("a.#", b"", Arc::new(Plain(""))), 1, 0).await;
    for _ in 0..2 {
        let done = publish_topic(&mut client.session, "a.b").unwrap();
        assert_eq!((done.queues, done.is_unroutable), (0, false));
    }
    client.session.declare_topic("a").await.unwrap();
    assert!(!publish_topic(&mut client.session, "a").unwrap().is_unroutable);
    assert_eq!(live_text(&live.line.wait(3).await), "a.b;a.b;a;");
    live.session.unsubscribe(1).unwrap();
    assert_eq!(publish_topic(&mut client.session, "a.b"), Err(Refusal::NoSuchTopic));
    assert!(publish_topic(&mut client.session, "a").unwrap().is_unroutable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_with_a_wildcard_in_its_name_comes_before_the_pattern() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    client.session.declare_topic("a.*").await.unwrap();
    client.session.declare_topic("a.b").await.unwrap();
    client.subscribe(Subscribed::Durable("a.*", b"", "s"), 1, 10).await;
    assert!(publish_topic(&mut client.session, "a.b").unwrap().is_unroutable);
    assert_eq!(publish_topic(&mut client.session, "a.*").unwrap().queues, 1);
    assert_eq!(client.session.exchange(ALL_TOPICS), Err(Refusal::NoSuchExchange));
    // Another exchange of that name is left alone, and no pattern can be had.
    declare(&mut client, ALL_TOPICS, ExchangeKind::Direct).await;
    let options = SubscribeOptions::default();
    let refused = client.session.subscribe(Subscribed::Topic("#", b""), 2, options).await;
    assert_eq!(refused, Err(Refusal::DeclaredOtherwise));
    assert_eq!(publish_topic(&mut client.session, "c"), Err(Refusal::NoSuchTopic));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_subscribes_to_a_pattern_may_consume_all_that_it_finds() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let refused = Err(Refusal::NotAllowed);
    for (may_consume, expected) in
        [("a.b", refused), ("b.#", refused), ("a.#", Ok(())), (ALL_TOPICS, Ok(()))]
    {
        let grant = Grant {
            namespace: None,
            pattern: Pattern::new(may_consume).unwrap(),
            operations: Operations::NONE.with(Operation::Consume),
        };
        let grants = Arc::from([grant]);
        let user = Arc::new(Principal { grants, ..Principal::unrestricted("reader") });
        let mut client = Client::of(&broker, "/", &user).unwrap();
        let options = SubscribeOptions::default();
        let session = client.session.subscribe(Subscribed::Topic("a.*", b""), 1, options).await;
        let live = Subscribed::Live("a.*", b"", Arc::new(Plain("")));
        let live = client.session.subscribe(live, 2, options).await;
        assert_eq!((session, live), (expected, expected), "{may_consume}");
    }
}

/// Bindings and session queues come and go at full speed; who is bound all the time misses nothing
/// and gets everything in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storm_of_bindings_leaves_messages_in_order() {
    const MESSAGES: usize = 4_000;
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    declare(&mut client, "x", ExchangeKind::Topic).await;
    client.declare("steady").await;
    bind(&mut client, "x", BindTo::Queue("steady"), b"a.#").await;
    client.declare("other").await;
    let is_over = Arc::new(AtomicBool::new(false));
    let mut storms = Vec::new();
    for storm in 0..3 {
        let (broker, is_over) = (broker.clone(), Arc::clone(&is_over));
        storms.push(tokio::spawn(async move {
            let mut client = Client::new(&broker);
            let mut changes = 0u32;
            while !is_over.load(Ordering::SeqCst) {
                let key = format!("a.{storm}.*.{}", changes % 50);
                bind(&mut client, "x", BindTo::Queue("other"), key.as_bytes()).await;
                client.subscribe(Subscribed::Topic("x", b"#"), 1, 1).await;
                client.session.unsubscribe(1).unwrap();
                let (exchange, to, key) = ("x", BindTo::Queue("other"), key.as_bytes());
                client.session.change(Topology::Unbind { exchange, to, key }).await.unwrap();
                changes += 1;
            }
            changes
        }));
    }
    let mut publisher = Client::new(&broker);
    for number in 0..MESSAGES {
        let key = format!("a.{}", number % 7);
        let done = publish(&mut publisher.session, ("x", &key), &[], &number.to_string());
        let done = done.unwrap();
        assert!(done.queues >= 1);
        if number % 64 == 0 {
            publisher.committed(done.after.unwrap()).await.unwrap();
        }
    }
    is_over.store(true, Ordering::SeqCst);
    for storm in storms {
        assert!(storm.await.unwrap() > 0);
    }
    client.subscribe(Subscribed::Queue("steady"), 1, 60_000).await;
    let got = client.take(MESSAGES).await;
    let numbers: Vec<usize> = got.iter().map(|got| got.text().parse().unwrap()).collect();
    assert!(numbers.iter().copied().eq(0..MESSAGES));
}
