//! AMQP.

use super::{SHARDS, Shards, name_on};
use courant_e2e::amqp::{Amqp, Said};
use courant_e2e::cluster::{WITHIN, poll};
use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{Basic, ContentHeader, MethodId, frame};

const DURABLE: u8 = 2;
const EXCLUSIVE: u8 = 4;
const REPLY_TO: &str = "amq.rabbitmq.reply-to";

fn connect(shards: &Shards) -> Amqp {
    Amqp::open(shards.amqp.local_addr()).unwrap()
}

fn open_channel(client: &mut Amqp, channel: u16) {
    let opened = client.call(channel, MethodId(20, 10), |it| it.short(b"")).unwrap();
    assert_eq!(opened.id, id::CHANNEL_OPEN_OK);
}

/// Confirms that the broker has closed channel 1 with this code, and opens it again.
fn reopen(client: &mut Amqp, closed: &Said, code: u16) {
    assert_eq!((closed.id, closed.code()), (id::CHANNEL_CLOSE, code), "{}", closed.text());
    client.say(1, id::CHANNEL_CLOSE_OK, |it| it).unwrap();
    open_channel(client, 1);
}

fn declare(client: &mut Amqp, queue: &str, bits: u8) {
    let declared = client.declare(queue, bits, |_| {}).unwrap();
    assert_eq!(declared.id, id::QUEUE_DECLARE_OK, "{}", declared.text());
}

/// Starts the consumer `c`. The bits are 2 for no-ack and 4 for exclusive.
fn consume(client: &mut Amqp, channel: u16, queue: &str, bits: u8) -> Said {
    let said = client.call(channel, MethodId(60, 20), |it| {
        it.u16(0).short(queue.as_bytes()).short(b"c").u8(bits).table(|_| {})
    });
    said.unwrap()
}

/// Appends a persistent, mandatory message.
fn message(out: &mut Vec<u8>, channel: u16, (exchange, key): (&str, &str), body: &str) {
    method::write(out, channel, id::PUBLISH, |it| {
        it.u16(0).short(exchange.as_bytes()).short(key.as_bytes()).u8(1)
    });
    let basic = Basic { delivery_mode: Some(2), ..Basic::default() };
    ContentHeader { body_size: body.len() as u64, basic }.write(out, channel);
    frame::write_body(out, channel, body.as_bytes(), 131_072);
}

/// What one channel has received.
#[derive(Debug, Clone, Default)]
struct Progress {
    confirmed: u64,
    delivered: u64,
    acked: u64,
}

#[test]
fn a_hundred_channels_keep_their_order_prefetch_and_confirms() {
    const CHANNELS: u16 = 100;
    const PREFETCH: u16 = 5;
    const MESSAGES: u64 = 30;
    let shards = Shards::start(1);
    let mut client = connect(&shards);
    let queues: Vec<_> = (1..=CHANNELS).map(|n| name_on(&format!("q{n}"), n % SHARDS)).collect();
    for (channel, queue) in (1..).zip(&queues) {
        if channel > 1 {
            open_channel(&mut client, channel);
        }
        declare(&mut client, queue, DURABLE);
        client.call(channel, MethodId(85, 10), |it| it.u8(0)).unwrap();
        client.call(channel, MethodId(60, 10), |it| it.u32(0).u16(PREFETCH).u8(0)).unwrap();
        assert_eq!(consume(&mut client, channel, queue, 0).id, id::CONSUME_OK);
    }
    let mut out = Vec::new();
    for number in 1..=MESSAGES {
        for (channel, queue) in (1..).zip(&queues) {
            message(&mut out, channel, ("", queue), &number.to_string());
        }
    }
    client.send(&out).unwrap();
    let mut all = vec![Progress::default(); queues.len()];
    while all.iter().any(|it| it.confirmed < MESSAGES || it.acked < MESSAGES) {
        let said = client.hear().unwrap();
        let progress = &mut all[usize::from(said.channel) - 1];
        if said.id == id::ACK {
            let is_multiple = said.arguments[8] == 1;
            let is_next = said.tag() == progress.confirmed + 1;
            assert!(is_next || is_multiple && said.tag() > progress.confirmed, "{said:?}");
            progress.confirmed = said.tag();
        } else {
            assert_eq!(said.id, id::DELIVER, "{}", said.text());
            progress.delivered += 1;
            assert_eq!((said.tag(), said.body()), (progress.delivered, said.tag().to_string()));
            assert!(progress.delivered - progress.acked <= PREFETCH.into(), "{progress:?}");
        }
        // A channel acks only after all its confirms, so every queue has more than the prefetch.
        if progress.confirmed == MESSAGES
            && progress.delivered == progress.acked + u64::from(PREFETCH)
        {
            progress.acked = progress.delivered;
            client.say(said.channel, id::ACK, |it| it.u64(progress.acked).u8(1)).unwrap();
        }
    }
    let closed = client.call(0, id::CLOSE, |it| it.u16(200).short(b"").u16(0).u16(0)).unwrap();
    assert_eq!(closed.id, id::CLOSE_OK);
    let published: u64 = shards.network.brokers.iter().map(|broker| broker.stats().published).sum();
    assert_eq!(published, MESSAGES * u64::from(CHANNELS));
    let mut client = connect(&shards);
    assert!(queues.iter().all(|queue| client.get(queue).unwrap().is_none()));
}

#[test]
fn an_error_closes_only_its_channel_among_those_in_flight() {
    let shards = Shards::start(1);
    let (mut client, queue) = (connect(&shards), name_on("kept", 2));
    declare(&mut client, &queue, DURABLE);
    open_channel(&mut client, 2);
    client.call(2, MethodId(85, 10), |it| it.u8(0)).unwrap();
    let mut out = Vec::new();
    for number in ["1", "2", "3"] {
        message(&mut out, 2, ("", &queue), number);
        message(&mut out, 1, (&name_on("missing", 3), ""), number);
    }
    client.send(&out).unwrap();
    let (mut code, mut confirmed) = (0, 0);
    while code == 0 || confirmed < 3 {
        match client.hear().unwrap() {
            said if said.id == id::ACK => confirmed = said.tag(),
            said => code = said.code(),
        }
    }
    assert_eq!(code, 404);
    assert_eq!(shards.drain(&queue), ["1", "2", "3"]);
}

/// Acks a job and publishes to each destination. Returns the first reply to the commit.
fn commit(client: &mut Amqp, source: &str, destinations: &[(&str, &str)]) -> Said {
    client.call(1, MethodId(90, 10), |it| it).unwrap();
    // A publish that closes its channel does not wait until other shards have requeued the job.
    let (job, mut out) = (poll(WITHIN, || client.get(source).unwrap()).unwrap(), Vec::new());
    for (index, to) in destinations.iter().enumerate() {
        message(&mut out, 1, *to, &index.to_string());
    }
    client.send(&out).unwrap();
    client.say(1, id::ACK, |it| it.u64(job.tag()).u8(0)).unwrap();
    client.call(1, MethodId(90, 20), |it| it).unwrap()
}

#[test]
fn a_transaction_spans_shards_and_returns_only_what_no_shard_routes() {
    let shards = Shards::start(1);
    let mut client = connect(&shards);
    let queues = [0, 1, 2, 3].map(|shard| name_on("q", shard));
    for queue in &queues {
        declare(&mut client, queue, DURABLE);
        shards
            .client()
            .line(&format!("BIND exchange:amq.direct queue:{queue} key:{queue}"))
            .unwrap();
    }
    for (source, result) in queues.iter().flat_map(|a| queues.iter().map(move |b| (a, b))) {
        shards.client().publish(&format!("queue:{source}"), b"job").unwrap();
        let all = [("", &**result), ("", "none"), ("amq.direct", "none"), ("amq.direct", result)];
        assert_eq!(commit(&mut client, source, &all).body(), "1");
        assert_eq!(client.expect(id::RETURN).unwrap().body(), "2");
        client.expect(id::TX_COMMIT_OK).unwrap();
        assert_eq!(shards.drain(result), ["0", "3"]);
    }
    for queue in &queues {
        shards.client().line(&format!("BIND exchange:amq.fanout queue:{queue}")).unwrap();
    }
    shards.client().publish(&format!("queue:{}", queues[0]), b"job").unwrap();
    assert_eq!(commit(&mut client, &queues[0], &[("amq.fanout", "")]).id, id::TX_COMMIT_OK);
    client.call(1, id::CHANNEL_CLOSE, |it| it.u16(200).short(b"").u32(0)).unwrap();
    assert_eq!(queues.map(|it| shards.drain(&it)), [["0"]; 4]);
}

#[test]
fn a_transaction_that_the_last_shard_rejects_changes_nothing() {
    let shards = Shards::start(1);
    let (mut client, mut native) = (connect(&shards), shards.client());
    let [remote, local, source, full] = [0, 1, 2, 3].map(|shard| name_on("q", shard));
    for queue in [&remote, &local, &source, &full] {
        native.line(&format!("DECLARE queue:{queue} max_length:1")).unwrap();
    }
    for queue in [&source, &full] {
        native.publish(&format!("queue:{queue}"), b"job").unwrap();
    }
    let missing = name_on("x", 3);
    for (last, code) in [((&*missing, ""), 404), (("", &*full), 406)] {
        let closed = commit(&mut client, &source, &[("", &remote), ("", &local), last]);
        reopen(&mut client, &closed, code);
    }
    assert_eq!([remote, local, source, full].map(|it| shards.drain(&it).len()), [0, 0, 1, 1]);
}

#[test]
fn a_missing_exchange_is_reported_before_the_commit() {
    let shards = Shards::start(1);
    let mut client = connect(&shards);
    // This waits until the routing table is in use.
    let mut setup = shards.client();
    setup.line("DECLARE exchange:present").unwrap();
    setup.put("exchange:present", b"m").unwrap();
    client.call(1, MethodId(90, 10), |it| it).unwrap();
    client.publish((&name_on("absent", 2), "key"), Basic::default(), b"m").unwrap();
    assert_eq!(client.expect(id::CHANNEL_CLOSE).unwrap().code(), 404);
}

#[test]
fn exclusive_queues_and_consumers_end_before_the_close_is_confirmed() {
    let shards = Shards::start(1);
    let [own, shared] = [name_on("own", 2), name_on("shared", 3)];
    let mut other = connect(&shards);
    declare(&mut other, &shared, DURABLE);
    for _ in 0..5 {
        let mut client = connect(&shards);
        declare(&mut client, &own, EXCLUSIVE);
        let locked = other.declare(&own, EXCLUSIVE, |_| {}).unwrap();
        reopen(&mut other, &locked, 405);
        open_channel(&mut client, 2);
        assert_eq!(consume(&mut client, 2, &own, 0).id, id::CONSUME_OK);
        assert_eq!(consume(&mut client, 1, &shared, 4).id, id::CONSUME_OK);
        let denied = consume(&mut other, 1, &shared, 0);
        reopen(&mut other, &denied, 403);
        client.call(0, id::CLOSE, |it| it.u16(200).short(b"").u16(0).u16(0)).unwrap();
    }
}

#[test]
fn built_in_exchanges_and_direct_replies_work_from_every_home() {
    for home in 0..2 {
        let shards = Shards::start(home);
        let (mut client, requests) = (connect(&shards), name_on("requests", 2));
        for exchange in ["amq.direct", "amq.fanout", "amq.topic", "amq.headers", "amq.match"] {
            let mut out = Vec::new();
            message(&mut out, 1, (exchange, "key"), "unroutable");
            client.send(&out).unwrap();
            assert_eq!(client.expect(id::RETURN).unwrap().code(), 312);
            let passive = client.call(1, MethodId(40, 10), |it| {
                it.u16(0).short(exchange.as_bytes()).short(b"").u8(1).table(|_| {})
            });
            assert_eq!(passive.unwrap().id, id::EXCHANGE_DECLARE_OK);
        }
        declare(&mut client, &requests, DURABLE);
        assert_eq!(consume(&mut client, 1, REPLY_TO, 2).id, id::CONSUME_OK);
        let basic = Basic { reply_to: Some(REPLY_TO), ..Basic::default() };
        client.publish(("", &requests), basic, b"request").unwrap();
        declare(&mut client, &requests, DURABLE);
        let mut server = connect(&shards);
        let request = server.get(&requests).unwrap().unwrap();
        let address = request.basic().reply_to.unwrap();
        server.publish(("", address), Basic::default(), b"reply").unwrap();
        assert_eq!(client.expect(id::DELIVER).unwrap().body(), "reply");
    }
}

#[test]
fn a_broken_link_of_one_channel_closes_the_connection() {
    let shards = Shards::start(1);
    let (mut client, queue) = (connect(&shards), name_on("jobs", 2));
    declare(&mut client, &queue, DURABLE);
    assert_eq!(consume(&mut client, 1, &queue, 0).id, id::CONSUME_OK);
    shards.stop(2);
    assert_eq!(client.expect(id::CLOSE).unwrap().code(), 320);
}
