//! The client library and the real binary: everything it can do, and what it does when the broker
//! is killed again and again under it.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use courant_client::{
    Client, Destination, EndOfSubscription, Event, Events, Header, Level, Lost, Message, Mode,
    NewMessage, Options, Property, PublishError, PublisherOptions, ReplyError, RequestError,
    SettleError, Subscribe, Tls, Value, Verdict, WindowSize,
};
use courant_e2e::broker::Broker;
use courant_e2e::random::soak_seed;
use rustix::process::Signal;

/// How long anything may take that has to come true, on a loaded machine.
const UNTIL: Duration = Duration::from_mins(1);

/// Messages of each publisher between two looks at the clock.
const BURST: u64 = 100;

fn play<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(2 * UNTIL, test).await.expect("it ends") });
}

async fn connect(broker: &Broker) -> Client {
    Client::connect(Options::new(broker.address().to_string())).await.unwrap()
}

/// A broker that comes back on the same port.
fn broker_that_stays() -> Broker {
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    Broker::launched(|launch| launch.native(&format!("127.0.0.1:{port}")))
}

#[test]
fn what_is_published_comes_and_is_settled() {
    let broker = Broker::start();
    play(async {
        let client = connect(&broker).await;
        client.command("DECLARE queue:orders").await.unwrap();
        let orders = Destination::queue("orders").unwrap();
        let confirm = client.publish(&orders, "first").await.unwrap();
        assert_eq!((confirm.level, confirm.queues), (Level::Committed, 1));
        let options = PublisherOptions {
            window: WindowSize { messages: 10, bytes: 100 },
            ..PublisherOptions::default()
        };
        let mut publisher = client.publisher(&orders, options);
        for number in 0..500_u64 {
            assert_eq!(publisher.send(number.to_string()).await.unwrap(), number);
        }
        publisher.flush().await.unwrap();

        let subscribe = Subscribe::new(orders.clone()).credit(20);
        let mut subscription = client.subscribe(subscribe).await.unwrap();
        let first = subscription.next().await.unwrap();
        assert_eq!(first.payload(), "first");
        assert_eq!(first.id(), confirm.id);
        first.extend(Some(60_000)).await.unwrap();
        first.nack().await.unwrap();
        let mut repeated = false;
        for number in 0..500 {
            let mut message = subscription.next().await.unwrap();
            if message.payload() == "first" {
                assert!(message.may_be_repeated() && message.attempt() == 2);
                message.ack().await.unwrap();
                repeated = true;
                message = subscription.next().await.unwrap();
            }
            assert_eq!(message.payload(), &number.to_string());
            message.ack().await.unwrap();
        }
        assert!(repeated, "what was given back comes again");
        drop(subscription);

        client.publish(&orders, "claimed").await.unwrap();
        let claimed = client.claim(&orders, 5).await.unwrap();
        assert_eq!(claimed.len(), 1);
        claimed[0].reject().await.unwrap();
        assert!(client.claim(&orders, 5).await.unwrap().is_empty());
        let listed = client.command("LIST queues").await.unwrap();
        assert_eq!(listed.items.len(), 1, "{listed:?}");
        assert!(client.close().await);
    });
}

#[test]
fn all_that_is_said_of_a_message_comes_with_it() {
    let mut broker = broker_that_stays();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let said = [
        Property::Header(Header { name: "parts", value: Value::Int(-2) }),
        Property::Header(Header { name: "parts", value: Value::Bytes(&[0, 255]) }),
        Property::ContentType("text/plain"),
        Property::CorrelationId(&[1, 2, 3]),
        Property::ReplyTo("queue:back"),
        Property::Timestamp(7),
        Property::AppId("shop"),
    ];
    let logs = Destination::exchange("logs", b"error").unwrap();
    let errors = Destination::queue("errors").unwrap();
    let client = runtime.block_on(async {
        let client = connect(&broker).await;
        client.command("DECLARE exchange:logs").await.unwrap();
        client.command("DECLARE queue:errors").await.unwrap();
        client.command("BIND exchange:logs queue:errors key:error").await.unwrap();
        let message = said
            .iter()
            .fold(NewMessage::new("it broke"), |message, property| message.with(*property));
        client.publish(&logs, message.clone()).await.unwrap();
        let soon = message.time_to_live(Duration::from_millis(1));
        client.publish(&logs, soon).await.unwrap();
        let gone = client.publish(&logs, NewMessage::new("gone").transient()).await.unwrap();
        assert_eq!(gone.level, Level::Memory);

        let nowhere = Destination::exchange("logs", b"info").unwrap();
        let lost = NewMessage::new("lost?").header("k", "v").mandatory();
        let Err(PublishError::Returned(back)) = client.publish(&nowhere, lost.clone()).await else {
            panic!("it came back")
        };
        assert_eq!((&back.payload[..], back.reason.as_str()), (&b"lost?"[..], "unroutable"));
        let header = Property::Header(Header { name: "k", value: Value::Text("v") });
        assert!(back.properties().iter().eq([header]));
        let mut publisher = client.publisher(&nowhere, PublisherOptions::default());
        // The failure is reported once, by whichever call comes first after it.
        let mut failures = Vec::new();
        for message in [NewMessage::from("fine"), lost, NewMessage::from("fine")] {
            failures.extend(publisher.send(message).await.err());
        }
        failures.extend(publisher.flush().await.err());
        let [unconfirmed] = &failures[..] else { panic!("expected one failure: {failures:?}") };
        assert_eq!(unconfirmed.number, 1);
        assert!(matches!(unconfirmed.error, PublishError::Returned(_)), "{unconfirmed}");
        let twice = NewMessage::new("").with(said[2]).with(said[2]);
        let refused = client.publish(&logs, twice).await;
        assert!(matches!(refused, Err(PublishError::Property(_))), "{refused:?}");
        client
    });
    broker.kill();
    runtime.block_on(async {
        let mut subscription = client.subscribe(Subscribe::new(errors)).await.unwrap();
        let message = subscription.next().await.unwrap();
        assert_eq!((message.payload(), message.exchange()), (&"it broke".into(), &b"logs"[..]));
        assert_eq!(message.key(), b"error");
        let mut came: Vec<_> = message.properties().iter().collect();
        assert!(said.iter().all(|property| came.contains(property)), "{came:?}");
        came.retain(|property| matches!(property, Property::Header(_)));
        assert_eq!(came, said[..2], "headers are in their order");
        message.ack().await.unwrap();
        assert!(client.close().await);
    });
}

#[test]
fn many_are_taken_and_settled_at_once() {
    let broker = Broker::start();
    play(async {
        let client = connect(&broker).await;
        client.command("DECLARE queue:jobs").await.unwrap();
        let jobs = Destination::queue("jobs").unwrap();
        let mut all_sent = Vec::new();
        for number in 0..100 {
            all_sent.push(client.send(&jobs, format!("{number}")).await.unwrap());
        }
        for sent in all_sent {
            sent.await.unwrap();
        }
        let mut subscription = client.subscribe(Subscribe::new(jobs.clone())).await.unwrap();
        let mut taken: Vec<Message> = Vec::new();
        while taken.len() < 90 {
            let most = 90 - taken.len();
            let more = subscription.next_many(most).await.unwrap();
            assert!((1..=most).contains(&more.len()));
            taken.extend(more);
        }
        let numbers = taken.iter().map(|message| message.payload().clone());
        assert!(numbers.eq((0..90).map(|number| format!("{number}"))));
        client.ack_all(&taken[..40]).await.unwrap();
        taken[69].ack_up_to().await.unwrap();
        let handles: Vec<_> = taken[60..80].iter().filter_map(Message::handle).collect();
        let settled = client.settle(Verdict::Ack, &handles).await.unwrap();
        assert_eq!((settled.count, settled.refused.len()), (10, 10), "{settled:?}");
        subscription.end().await.unwrap();
        assert_eq!(subscription.next().await.unwrap_err(), EndOfSubscription::Closed);
        client.settle(Verdict::Nack, &[taken[85].handle().unwrap()]).await.unwrap();

        // Of what was not read, the ten behind the ninety, and of what was given back.
        let again = client.subscribe(Subscribe::new(jobs.clone()).auto_ack()).await.unwrap();
        let mut again = std::pin::pin!(again);
        let mut came = Vec::new();
        while came.len() < 11 {
            let next = std::future::poll_fn(|context| {
                futures_core::Stream::poll_next(again.as_mut(), context)
            });
            let message = next.await.unwrap().unwrap();
            // There is nothing to settle any more.
            message.nack().await.unwrap();
            came.push(String::from_utf8(message.payload().to_vec()).unwrap());
        }
        let mut wanted = vec!["85".to_owned()];
        wanted.extend((90..100).map(|number| number.to_string()));
        assert_eq!(came, wanted);
        assert!(client.close().await);
    });
    // What was read and not settled went back with its session; what was settled did not.
    let left = broker.done("get queue:jobs --count 99");
    assert!(left.lines().eq((80..90).filter(|at| *at != 85).map(|at| at.to_string())), "{left}");
}

#[test]
fn a_publisher_waits_while_the_broker_is_short_of_something() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("courant.toml");
    let mark = |bytes: &str| {
        std::fs::write(&file, format!("[limits]\nmemory_max_bytes = \"{bytes}\"\n")).unwrap();
    };
    mark("1 MiB");
    let path = file.display().to_string();
    let broker = Broker::launched(|launch| launch.arguments(&["--config", &path]));
    play(async {
        let client = connect(&broker).await;
        client.command("DECLARE queue:q").await.unwrap();
        let queue = Destination::queue("q").unwrap();
        let mut events = client.events();
        let mut publisher = client.publisher(&queue, PublisherOptions::default());
        for number in 0..3000 {
            publisher.send(format!("{number}")).await.unwrap();
        }
        let urgent = client.publish(&queue, NewMessage::new("now").urgent()).await;
        let Err(PublishError::Refused(refusal)) = urgent else { panic!("{urgent:?}") };
        assert_eq!(refusal.number, 613);
        while !matches!(events.next().await, Some(Event::PutOff(_))) {}
        mark("1 TiB");
        broker.server().signal(Signal::HUP).unwrap();
        publisher.flush().await.unwrap();
        assert!(client.close().await);
    });
    let got = broker.done("get queue:q --count 9999");
    assert!(got.lines().eq((0..3000).map(|number| number.to_string())), "each once, in order");
}

#[test]
fn a_client_for_once_ends_with_its_connection_and_says_why() {
    let mut broker = Broker::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (client, mut subscription) = runtime.block_on(async {
        let options = Options::new(broker.address().to_string()).once();
        let client = Client::connect(options).await.unwrap();
        client.command("DECLARE queue:q").await.unwrap();
        let queue = Destination::queue("q").unwrap();
        (client.clone(), client.subscribe(Subscribe::new(queue)).await.unwrap())
    });
    assert!(client.lost().is_none());
    broker.terminate(UNTIL);
    runtime.block_on(async {
        let end = tokio::time::timeout(UNTIL, subscription.next()).await.unwrap();
        assert_eq!(end.unwrap_err(), EndOfSubscription::Closed);
        assert_eq!(client.command("STATS").await, Err(RequestError::Closed));
        let queue = Destination::queue("q").unwrap();
        assert_eq!(client.publish(&queue, "late").await, Err(PublishError::Closed));
    });
    let lost = client.lost();
    assert!(matches!(lost, Some(Lost::Closed | Lost::Refused(_) | Lost::Io(_))), "{lost:?}");
}

/// Answers with what it was asked, until the client ends.
async fn echo(client: Client, jobs: Destination) {
    let subscribe = Subscribe::new(jobs).auto_ack();
    let mut subscription = client.subscribe(subscribe).await.unwrap();
    while let Ok(message) = subscription.next().await {
        if message.payload() != "silence" {
            let reply = format!("{}?", String::from_utf8_lossy(message.payload()));
            // Whoever asked may have gone meanwhile.
            let _ = message.reply(reply).await;
        }
    }
}

#[test]
fn requests_are_answered_also_after_a_kill() {
    let mut broker = broker_that_stays();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let jobs = Destination::queue("jobs").unwrap();
    let ask = async |client: &Client, what: String| {
        client.request(&jobs, what, UNTIL).await.map(Message::into_payload)
    };
    let (client, server) = runtime.block_on(async {
        let (client, server) = (connect(&broker).await, connect(&broker).await);
        client.command("DECLARE queue:jobs").await.unwrap();
        tokio::spawn(echo(server.clone(), jobs.clone()));
        let (one, two) = tokio::join!(ask(&client, "one".into()), ask(&client, "two".into()));
        assert_eq!((one.unwrap(), two.unwrap()), ("one?".into(), "two?".into()));
        let silence = client.request(&jobs, "silence", Duration::from_millis(50)).await;
        assert_eq!(silence.unwrap_err(), ReplyError::TimedOut);
        let nobody = Destination::queue("nobody").unwrap();
        let unsent = client.request(&nobody, "anybody", UNTIL).await.unwrap_err();
        assert!(matches!(unsent, ReplyError::Unsent(PublishError::Refused(_))), "{unsent:?}");
        (client, server)
    });
    let mut events = [client.events(), server.events()];
    broker.kill();
    runtime.block_on(async {
        for events in &mut events {
            while events.next().await != Some(Event::Connected) {}
        }
        for number in 0..100 {
            let reply = tokio::time::timeout(UNTIL, ask(&client, number.to_string())).await;
            assert_eq!(reply.unwrap().unwrap(), format!("{number}?"));
        }
        client.publish(&jobs, "no reply wanted").await.unwrap();
        client.command("DELETE exchange:courant.replies").await.unwrap();
        while !matches!(events[0].next().await, Some(Event::Cancelled { .. })) {}
        let reply = tokio::time::timeout(UNTIL, ask(&client, "again".to_owned())).await;
        assert_eq!(reply.unwrap().unwrap(), "again?", "what somebody deleted is made again");
        assert!(client.close().await && server.close().await);
    });
}

#[test]
fn topics_have_live_and_durable_subscribers_and_what_is_refused_is_told() {
    let broker = Broker::start();
    play(async {
        let client = connect(&broker).await;
        client.command("DECLARE topic:news").await.unwrap();
        let news = Destination::topic("news").unwrap();
        let by = |mode| client.subscribe(Subscribe::new(news.clone()).mode(mode));
        let mut live = by(Mode::Live).await.unwrap();
        let mut own = by(Mode::Session).await.unwrap();
        let mut durable = by(Mode::Durable("paper".to_owned())).await.unwrap();
        client.publish(&news, "hello").await.unwrap();
        for subscription in [&mut live, &mut own, &mut durable] {
            let message = subscription.next().await.unwrap();
            assert_eq!(message.payload(), "hello");
            message.ack().await.unwrap();
        }
        let nowhere = Destination::queue("nowhere").unwrap();
        assert!(client.publish(&nowhere, "lost").await.is_err());
        let mut publisher = client.publisher(&nowhere, PublisherOptions::default());
        publisher.send("lost").await.unwrap();
        assert_eq!(publisher.flush().await.unwrap_err().number, 0);
        publisher.flush().await.unwrap();
        let refused = client.subscribe(Subscribe::new(nowhere)).await;
        assert!(matches!(refused, Err(RequestError::Refused(_))), "{refused:?}");

        client.command("DECLARE queue:short").await.unwrap();
        let short = Destination::queue("short").unwrap();
        let mut ended = client.subscribe(Subscribe::new(short)).await.unwrap();
        client.command("DELETE queue:short").await.unwrap();
        let end = ended.next().await.unwrap_err();
        assert!(matches!(end, EndOfSubscription::Cancelled(_)), "{end:?}");
        assert!(client.close().await);
        assert_eq!(live.next().await.unwrap_err(), EndOfSubscription::Closed);
    });
}

#[test]
fn handles_of_before_a_kill_are_refused_and_the_messages_come_again() {
    let mut broker = broker_that_stays();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (client, mut events, mut subscription, message) = runtime.block_on(async {
        let client = connect(&broker).await;
        client.command("DECLARE queue:orders").await.unwrap();
        let orders = Destination::queue("orders").unwrap();
        client.publish(&orders, "kept").await.unwrap();
        let subscribe = Subscribe::new(orders);
        let mut subscription = client.subscribe(subscribe).await.unwrap();
        let message = subscription.next().await.unwrap();
        (client.clone(), client.events(), subscription, message)
    });
    broker.kill();
    runtime.block_on(async {
        let event = tokio::time::timeout(UNTIL, events.next()).await.unwrap();
        assert!(matches!(event, Some(Event::Disconnected { .. })), "{event:?}");
        assert_eq!(message.ack().await, Err(SettleError::Stale));
        let again = tokio::time::timeout(UNTIL, subscription.next()).await.unwrap().unwrap();
        assert_eq!(again.payload(), "kept");
        assert!(again.may_be_repeated());
        again.ack().await.unwrap();
        assert!(client.close().await);
    });
}

#[test]
fn a_reconnect_reports_a_tls_error_and_keeps_the_last_usable_files() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key, ca, file] =
        ["cert.pem", "key.pem", "ca.pem", "courant.toml"].map(|it| directory.path().join(it));
    let issue = || {
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    };
    issue();
    std::fs::copy(&certificate, &ca).unwrap();
    let config = format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\n");
    std::fs::write(&file, config).unwrap();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let file = file.display().to_string();
    let mut broker = Broker::launched(|it| it.native(&address).arguments(&["--config", &file]));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let options = Options::new(&address).tls(Tls { ca: Some(ca.clone()) });
    let client = runtime.block_on(Client::connect(options.clone())).unwrap();
    let mut events = client.events();
    let mut expect = |text: &str| {
        let found = async { while !format!("{:?}", events.next().await).contains(text) {} };
        runtime.block_on(async { tokio::time::timeout(UNTIL, found).await }).expect(text);
    };
    std::fs::remove_file(&ca).unwrap();
    broker.kill();
    expect("Connected");
    let other = options.tls(Tls { ca: Some(directory.path().join("missing.pem")) });
    assert!(runtime.block_on(Client::connect(other)).is_err());
    issue();
    broker.kill();
    expect("invalid peer certificate");
    std::fs::copy(&certificate, &ca).unwrap();
    expect("Connected");
}

#[test]
fn a_client_speaks_tls_with_a_broker_it_trusts() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(path("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(path("key.pem"), made.signing_key.serialize_pem()).unwrap();
    let (certificate, key) = (path("cert.pem"), path("key.pem"));
    let config = format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\n");
    std::fs::write(path("courant.toml"), config).unwrap();
    let file = path("courant.toml").display().to_string();
    let broker = Broker::launched(|launch| {
        let launch = launch.arguments(&["--config", &file]);
        launch.with("COURANT_NATIVE_TLS_REQUIRED", &true)
    });
    play(async {
        let options = Options::new(broker.address().to_string());
        assert!(Client::connect(options.clone()).await.is_err(), "clear text");
        let stranger = options.clone().tls(Tls::default());
        assert!(Client::connect(stranger).await.is_err(), "a certificate that nobody signed");
        let client = Client::connect(options.tls(Tls { ca: Some(certificate) })).await.unwrap();
        client.command("DECLARE queue:large").await.unwrap();
        let large = Destination::queue("large").unwrap();
        let mut subscription = client.subscribe(Subscribe::new(large.clone())).await.unwrap();
        for bytes in [0, 1, 100_000, 5_000_000] {
            let payload = vec![b'x'; bytes];
            client.publish(&large, payload.clone()).await.unwrap();
            let message = subscription.next().await.unwrap();
            assert_eq!(message.payload().len(), bytes);
            assert!(message.payload() == &payload[..]);
            message.ack().await.unwrap();
        }
        assert!(client.close().await);
    });
}

/// Publishes numbers until told to stop; how many.
async fn publish_numbers(client: Client, name: &str, stop: Arc<AtomicBool>) -> u64 {
    let topic = Destination::topic("numbers").unwrap();
    let window = WindowSize { messages: 256, bytes: 1 << 20 };
    let options = PublisherOptions { window, ..PublisherOptions::default() };
    let mut publisher = client.publisher(&topic, options);
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..BURST {
            publisher.send(format!("{name} {sent}")).await.unwrap();
            sent += 1;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    publisher.flush().await.unwrap();
    sent
}

/// What a consumer has seen of one publisher.
#[derive(Debug, Default)]
struct Seen {
    next: u64,
    repeats: u64,
}

/// Reads until it has seen as many of each publisher as `totals` says once it is known. Each number
/// comes first in its order.
async fn consume_numbers(
    client: Client,
    name: &str,
    totals: tokio::sync::watch::Receiver<Option<[u64; 2]>>,
) -> [Seen; 2] {
    let subscribe = Subscribe::new(Destination::topic("numbers").unwrap());
    let subscribe = subscribe.mode(Mode::Durable(name.to_owned())).credit(100);
    let mut subscription = client.subscribe(subscribe).await.unwrap();
    let mut seen = [Seen::default(), Seen::default()];
    loop {
        let totals = *totals.borrow();
        if totals.is_some_and(|totals| totals == [seen[0].next, seen[1].next]) {
            return seen;
        }
        let waited = tokio::time::timeout(Duration::from_millis(200), subscription.next()).await;
        let Ok(message) = waited else { continue };
        let message = message.unwrap();
        let text = String::from_utf8(message.payload().to_vec()).unwrap();
        let (publisher, number) = text.split_once(' ').unwrap();
        let seen = &mut seen[publisher.parse::<usize>().unwrap()];
        let number: u64 = number.parse().unwrap();
        assert!(number <= seen.next, "{name}: {text}, and {} has not come", seen.next);
        if number == seen.next {
            seen.next += 1;
        } else {
            seen.repeats += 1;
        }
        // A settle that is stale, or does not arrive, makes the message come again.
        let _ = message.ack().await;
    }
}

/// Waits until a client has lost its connection and has another one.
async fn connected_again(events: &mut Events) {
    let connected = async { while events.next().await != Some(Event::Connected) {} };
    tokio::time::timeout(UNTIL, connected).await.expect("it connects again");
}

#[test]
fn a_broker_that_is_killed_repeatedly_loses_nothing_for_its_clients() {
    let seconds = std::env::var("COURANT_CLIENT_SECONDS").ok();
    let seconds = seconds.map(|text| text.parse::<u64>().unwrap());
    let (kills, pause) = match seconds.or(soak_seed().map(|_| 20)) {
        Some(seconds) => (seconds / 2, Duration::from_secs(2)),
        None => (5, Duration::from_millis(300)),
    };
    let mut broker = broker_that_stays();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let (tell, totals) = tokio::sync::watch::channel(None);
    let (publishers, consumers, mut events) = runtime.block_on(async {
        let (first, second) = (connect(&broker).await, connect(&broker).await);
        first.command("DECLARE topic:numbers").await.unwrap();
        let consumers = [
            tokio::spawn(consume_numbers(first.clone(), "one", totals.clone())),
            tokio::spawn(consume_numbers(second.clone(), "two", totals)),
        ];
        // A durable subscriber gets what is published once it is there.
        while first.command("LIST subscriptions").await.unwrap().items.len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let events = first.events();
        let publishers = [
            tokio::spawn(publish_numbers(first, "0", Arc::clone(&stop))),
            tokio::spawn(publish_numbers(second, "1", Arc::clone(&stop))),
        ];
        (publishers, consumers, events)
    });
    for _ in 0..kills {
        std::thread::sleep(pause);
        broker.kill();
        // A kill while the client is away would show nothing.
        runtime.block_on(connected_again(&mut events));
    }
    stop.store(true, Ordering::Relaxed);
    let seen = runtime.block_on(async {
        let [first, second] = publishers;
        let published = async { [first.await.unwrap(), second.await.unwrap()] };
        let published = tokio::time::timeout(UNTIL, published).await.expect("all is confirmed");
        tell.send(Some(published)).unwrap();
        let mut seen = Vec::new();
        for consumer in consumers {
            let consumed = tokio::time::timeout(UNTIL, consumer).await;
            seen.push(consumed.expect("all comes").unwrap());
        }
        seen
    });
    println!("{kills} kills: {seen:?}");
    assert!(seen.iter().flatten().all(|seen| seen.next > BURST * kills));
}
