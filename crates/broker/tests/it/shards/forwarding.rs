//! The broker's own publishing across shards: dead letters, moves, schedules and outbox receipts.

use std::time::Duration;

use courant::cluster::shard_of;
use courant::testing::Network;
use courant::{
    ALL_TOPICS, AdminAnswer, AdminRequest, BindTo, BrowsedMessage, ConfirmLevel, Destination,
    EmbeddedSession, ExchangeKind, ExchangeOptions, Limits, MessageId, Options, Outgoing,
    Properties, QueueOptions, QueuePolicies, QueueType, RedriveRequest, Refusal, ScheduleChange,
    Session, SubscribeOptions, Subscribed, Topology, Value, Verdict,
};

const SHARDS: u16 = 3;
/// The number of polls, 10 ms apart, after which a test fails.
const POLLS_MAX: usize = 3000;

/// Returns a name that belongs to a shard.
fn on(shard: u16, stem: &str) -> String {
    let mut names = (0..10_000).map(|number| format!("{stem}{number}"));
    names.find(|name| shard_of("/", name, SHARDS) == shard).unwrap()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn payloads(messages: &[BrowsedMessage]) -> Vec<String> {
    messages.iter().map(|it| String::from_utf8_lossy(it.payload()).into_owned()).collect()
}

fn ids(messages: &[BrowsedMessage]) -> Vec<MessageId> {
    messages.iter().map(|it| it.id).collect()
}

fn header(message: &BrowsedMessage, name: &str) -> String {
    let mut headers = Vec::new();
    let found = message.properties(&mut headers).headers.iter().find(|it| it.name == name);
    match found.map(|it| it.value) {
        Some(Value::Text(text)) => text.to_owned(),
        other => panic!("{name} is {other:?}"),
    }
}

fn durable<'a>(session: &mut Session, to: Destination<'_>, payload: &'a [u8]) -> Outgoing<'a> {
    let (to, level) = (session.destination(to), ConfirmLevel::Committed);
    Outgoing { to, properties: &Properties::NONE, payload, level, is_durable: true }
}

struct Site {
    network: Network,
    client: EmbeddedSession,
}

impl Site {
    fn new(home: usize) -> Self {
        let network = Network::new(SHARDS, Options::default());
        Self { client: network.brokers[home].session("test").unwrap(), network }
    }

    fn session(&mut self) -> &mut Session {
        self.client.session()
    }

    async fn queue(&mut self, name: &str, change: impl FnOnce(&mut QueuePolicies)) {
        let mut policies = QueuePolicies::from(QueueOptions::default());
        change(&mut policies);
        self.session().declare_queue_with(name, &policies).await.unwrap();
    }

    async fn source(&mut self, name: &str, dead_letter: &str) {
        self.queue(name, |it| it.dead_letter = Some(dead_letter.into())).await;
    }

    /// Declares a fanout exchange, and binds queues to it.
    async fn fanout(&mut self, exchange: &str, queues: &[&str]) {
        let options = ExchangeOptions::of(ExchangeKind::Fanout);
        self.session().change(Topology::DeclareExchange(exchange, options)).await.unwrap();
        for queue in queues {
            self.bind(exchange, queue, b"").await;
        }
    }

    async fn bind(&mut self, exchange: &str, queue: &str, key: &[u8]) {
        let to = BindTo::Queue(queue);
        self.session().change(Topology::Bind { exchange, to, key }).await.unwrap();
    }

    async fn publish(&mut self, to: Destination<'_>, payloads: &[String]) {
        for payload in payloads {
            let message = durable(self.session(), to, payload.as_bytes());
            self.session().send(message).await.unwrap();
        }
        self.session().published().await.unwrap();
    }

    /// Gives a verdict on the next messages of a queue, from a session on the queue's shard.
    async fn settle(&self, queue: &str, count: usize, verdict: Verdict) {
        let broker = &self.network.brokers[usize::from(shard_of("/", queue, SHARDS))];
        let mut worker = broker.session("worker").unwrap();
        let options = SubscribeOptions::default();
        let subscription = worker.subscribe(Subscribed::Queue(queue), options).await.unwrap();
        for _ in 0..count {
            let next = tokio::time::timeout(Duration::from_secs(30), worker.next(subscription));
            let delivered = next.await.unwrap().unwrap();
            worker.settle(&delivered, verdict).unwrap();
        }
        worker.sync_settles().await.unwrap();
    }

    async fn kill(&mut self, queue: &str, payloads: &[String]) {
        self.publish(Destination::Queue(queue), payloads).await;
        self.settle(queue, payloads.len(), Verdict::Reject).await;
    }

    async fn messages(&mut self, queue: &str) -> Vec<BrowsedMessage> {
        let mut all: Vec<BrowsedMessage> = Vec::new();
        loop {
            let after = all.last().map(|it| it.id);
            let (page, has_more) = self.session().browse(queue, after, 1000).await.unwrap();
            all.extend(page);
            if !has_more {
                return all;
            }
        }
    }

    /// Waits until a queue has at least `count` messages, and returns them.
    async fn at_least(&mut self, queue: &str, count: usize) -> Vec<BrowsedMessage> {
        for _ in 0..POLLS_MAX {
            let messages = self.messages(queue).await;
            if messages.len() >= count {
                return messages;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{queue} has fewer than {count} messages");
    }

    /// Waits until a shard has moved and lost this many dead letters.
    async fn wait_dead(&self, shard: usize, wanted: (u64, u64)) {
        let mut session = self.network.brokers[shard].session("stats").unwrap();
        let mut counts = (0, 0);
        for _ in 0..POLLS_MAX {
            let stats = session.session().stats().unwrap();
            counts = (stats.dead_lettered, stats.dead_letters_lost);
            if counts == wanted {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{counts:?} instead of {wanted:?}");
    }

    async fn close(self) {
        for broker in &self.network.brokers {
            broker.close().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_reach_every_shard_once_in_order_and_can_be_redriven() {
    let mut site = Site::new(2);
    let (jobs, exchange) = (on(0, "jobs"), on(1, "dlx"));
    let dead = [0, 1, 2].map(|shard| on(shard, "dead"));
    for queue in &dead {
        site.queue(queue, |_| {}).await;
    }
    site.fanout(&exchange, &dead.each_ref().map(String::as_str)).await;
    site.source(&jobs, &format!("exchange:{exchange}")).await;
    let all = numbers(1500);
    site.kill(&jobs, &all).await;
    site.wait_dead(0, (1500, 0)).await;
    for queue in &dead {
        let letters = site.at_least(queue, all.len()).await;
        assert_eq!(payloads(&letters), all, "{queue}");
        assert_eq!(header(&letters[0], "dead-letter-queue"), jobs);
        assert_eq!(
            (letters[0].exchange(), letters[0].key()),
            (exchange.as_bytes(), jobs.as_bytes())
        );
        assert_eq!(letters[0].properties(&mut Vec::new()).dedup_key, None);
    }
    let (groups, is_complete) = site.session().dead_letters().await.unwrap();
    let found: Vec<_> = groups.iter().map(|it| (&it.queue, &it.from, it.messages)).collect();
    let mut wanted = dead.each_ref().map(|queue| (queue, &jobs, 1500));
    wanted.sort();
    assert_eq!((found, is_complete), (wanted.to_vec(), true));

    let redrive = AdminRequest::Redrive(RedriveRequest::new(&dead[1]));
    let answer = site.session().admin(redrive).await.unwrap();
    assert!(matches!(answer, AdminAnswer::Redriven(it, Some(_)) if it.to[&jobs] == 1500));
    let redriven = site.at_least(&jobs, all.len()).await;
    assert_eq!((payloads(&redriven), redriven[0].exchange()), (all, &b""[..]));
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_message_that_no_shard_takes_is_kept_and_a_cycle_ends() {
    let mut site = Site::new(0);
    let [missing, unbound, heard, cycle] = ["a", "b", "c", "d"].map(|stem| on(0, stem));
    let (exchange, topic, listener) = (on(1, "empty"), on(1, "news"), on(2, "listener"));
    site.fanout(&exchange, &[]).await;
    site.queue(&listener, |_| {}).await;
    let all_topics = ExchangeOptions::of(ExchangeKind::Topic);
    site.session().change(Topology::DeclareExchange(ALL_TOPICS, all_topics)).await.unwrap();
    site.bind(ALL_TOPICS, &listener, b"#").await;
    site.source(&missing, &format!("queue:{}", on(1, "missing"))).await;
    site.source(&unbound, &format!("exchange:{exchange}")).await;
    site.source(&heard, &format!("topic:{topic}")).await;
    for queue in [&missing, &unbound, &heard] {
        site.kill(queue, &numbers(1)).await;
    }
    site.wait_dead(0, (3, 0)).await;
    for queue in [&missing, &unbound] {
        assert_eq!(payloads(&site.at_least(&format!("{queue}/dead"), 1).await), ["0"]);
    }
    assert_eq!(payloads(&site.messages(&listener).await), ["0"]);

    // Two queues that expire messages into each other stop after one round.
    let partner = on(1, "partner");
    for (queue, other) in [(&cycle, &partner), (&partner, &cycle)] {
        let settings = |it: &mut QueuePolicies| {
            it.dead_letter = Some(format!("queue:{other}").into());
            it.options.message_ttl_ms = Some(1);
        };
        site.queue(queue, settings).await;
    }
    site.publish(Destination::Queue(&cycle), &numbers(1)).await;
    site.wait_dead(1, (0, 1)).await;
    site.wait_dead(0, (4, 0)).await;
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_shard_or_a_full_queue_delays_only_its_own_dead_letters() {
    let mut site = Site::new(0);
    let [cut_off, to_full, free] = ["a", "b", "c"].map(|stem| on(0, stem));
    let (far, full, open) = (on(1, "far"), on(2, "full"), on(2, "open"));
    site.queue(&far, |_| {}).await;
    site.queue(&full, |it| it.options.max_length = Some(2)).await;
    site.queue(&open, |_| {}).await;
    for (queue, to) in [(&cut_off, &far), (&to_full, &full), (&free, &open)] {
        site.source(queue, &format!("queue:{to}")).await;
    }
    site.network.set_reachable(1, false);
    // This is more than the mover holds for one queue.
    let many = numbers(6000);
    site.kill(&cut_off, &many).await;
    site.kill(&to_full, &numbers(4)).await;
    site.kill(&free, &numbers(3)).await;
    site.wait_dead(0, (5, 0)).await;
    assert_eq!(payloads(&site.messages(&open).await), numbers(3));

    site.settle(&full, 2, Verdict::Ack).await;
    site.network.set_reachable(1, true);
    site.wait_dead(0, (6007, 0)).await;
    assert_eq!(payloads(&site.messages(&full).await), ["2", "3"]);
    assert_eq!(payloads(&site.messages(&far).await), many);

    // A link that breaks does not keep the source's shard from closing.
    site.network.brokers[1].close().await.unwrap();
    let mut worker = Site { client: site.network.brokers[0].session("other").unwrap(), ..site };
    worker.kill(&cut_off, &numbers(1)).await;
    worker.kill(&free, &numbers(1)).await;
    worker.wait_dead(0, (6008, 0)).await;
    for shard in [0, 2] {
        worker.network.brokers[shard].close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letters_of_a_classic_queue_skip_a_full_queue_on_another_shard() {
    let mut site = Site::new(0);
    let (jobs, exchange, full) = (on(0, "jobs"), on(1, "dlx"), on(1, "full"));
    site.queue(&full, |it| it.options.max_length = Some(1)).await;
    site.fanout(&exchange, &[&full]).await;
    let settings = |it: &mut QueuePolicies| {
        it.dead_letter = Some(format!("exchange:{exchange}").into());
        it.queue_type = QueueType::Classic;
    };
    site.queue(&jobs, settings).await;
    for (shard, moved) in [(0, 3), (2, 6)] {
        let open = on(shard, "open");
        site.queue(&open, |_| {}).await;
        site.bind(&exchange, &open, b"").await;
        site.kill(&jobs, &numbers(3)).await;
        site.wait_dead(0, (moved, 0)).await;
        assert_eq!(payloads(&site.at_least(&open, 3).await), numbers(3));
        let delete = Topology::DeleteQueue { name: &open, if_empty: false, if_unused: false };
        site.session().change(delete).await.unwrap();
    }
    assert_eq!(payloads(&site.messages(&full).await), ["0"]);
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_fails_on_one_shard_can_be_repeated_without_duplicates() {
    let mut site = Site::new(2);
    let (from, exchange, open, full) = (on(0, "from"), on(1, "x"), on(1, "open"), on(2, "full"));
    for queue in [&from, &open] {
        site.queue(queue, |_| {}).await;
    }
    site.queue(&full, |it| it.options.max_length = Some(2)).await;
    site.fanout(&exchange, &[&open, &full]).await;
    site.publish(Destination::Queue(&from), &numbers(3)).await;
    let all = ids(&site.messages(&from).await);
    let (missing, to) = (on(1, "missing"), Some(Destination::Exchange(&exchange, b"")));

    let lost = site.session().move_messages(&from, &all, Some(Destination::Queue(&missing))).await;
    assert_eq!(lost.unwrap(), [Err(Refusal::NoSuchQueue); 3]);
    site.network.set_reachable(1, false);
    let cut_off = site.session().move_messages(&from, &all, to).await;
    assert_eq!(cut_off.unwrap(), [Err(Refusal::NoLeader); 3]);
    site.network.set_reachable(1, true);

    let moved = site.session().move_messages(&from, &all, to).await;
    assert_eq!(moved.unwrap(), [Ok(()), Ok(()), Err(Refusal::QueueFull)]);
    assert_eq!(payloads(&site.messages(&from).await), ["2"]);
    site.settle(&full, 2, Verdict::Ack).await;
    let moved = site.session().move_messages(&from, &all[1..], to).await;
    assert_eq!(moved.unwrap(), [Err(Refusal::NoSuchMessage), Ok(())]);
    assert_eq!(payloads(&site.messages(&open).await), numbers(3));
    assert_eq!(payloads(&site.messages(&full).await), ["2"]);
    assert!(site.messages(&from).await.is_empty());
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_key_is_independent_of_the_key_of_the_publisher() {
    let mut site = Site::new(0);
    let queue = on(1, "queue");
    site.queue(&queue, |_| {}).await;
    let own = Properties { dedup_key: Some(b"a"), ..Properties::NONE };
    let plain = durable(site.session(), Destination::Queue(&queue), b"plain");
    let keyed = Outgoing { properties: &own, payload: b"keyed", ..plain };
    for (message, key) in [(plain, "a"), (plain, "a"), (keyed, "b"), (keyed, "c"), (plain, "")] {
        assert_eq!(site.session().publish_elsewhere(message, key.as_bytes()).await, Ok(true));
    }
    let messages = site.messages(&queue).await;
    assert_eq!(payloads(&messages), ["plain", "keyed", "plain"]);
    assert_eq!(messages[0].properties(&mut Vec::new()).dedup_key, None);
    assert_eq!(messages[1].properties(&mut Vec::new()).dedup_key, Some(&b"a"[..]));

    // With partial delivery, a full queue does not keep the message from the others of its shard.
    let (exchange, full) = (on(2, "x"), on(1, "full"));
    site.queue(&full, |it| it.options.max_message_bytes = Some(1)).await;
    site.fanout(&exchange, &[&queue, &full]).await;
    let message = durable(site.session(), Destination::Exchange(&exchange, b""), b"partial");
    let rejected = site.session().publish_elsewhere(message, b"d").await;
    assert_eq!(rejected, Err(Refusal::MessageTooLargeForQueue));
    site.session().accept_partial_delivery();
    for _ in 0..2 {
        assert_eq!(site.session().publish_elsewhere(message, b"d").await, Ok(true));
    }
    assert_eq!(payloads(&site.messages(&queue).await)[3..], ["partial"]);
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_on_one_shard_neither_loses_nor_repeats_a_message() {
    let mut site = Site::new(0);
    let (exchange, small, alarmed) = (on(0, "x"), on(1, "small"), on(2, "alarmed"));
    site.queue(&small, |it| it.options.max_message_bytes = Some(100)).await;
    site.queue(&alarmed, |_| {}).await;
    site.fanout(&exchange, &[&small, &alarmed]).await;
    let broker = site.network.brokers[2].clone();
    broker.set_limits(Limits { memory_max_bytes: 1 << 20, ..Limits::default() });
    while broker.stats().memory_alarm_since == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    site.session().accept_partial_delivery();
    let to = Destination::Exchange(&exchange, b"");
    let large = durable(site.session(), to, &[0; 200]);
    assert_eq!(site.session().publish_elsewhere(large, b"").await, Err(Refusal::MemoryAlarm));

    site.session().block_when_full();
    let message = durable(site.session(), to, b"once");
    let end_alarm = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        broker.set_limits(Limits::default());
    };
    let (published, ()) = tokio::join!(site.session().publish_elsewhere(message, b""), end_alarm);
    assert_eq!(published, Ok(true));
    for queue in [&small, &alarmed] {
        assert_eq!(payloads(&site.messages(queue).await), ["once"]);
    }
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_runs_once_per_due_time_on_every_shard() {
    let mut site = Site::new(0);
    let (name, exchange) = (on(1, "clock"), on(2, "ticks"));
    let (local, open, full) = (on(1, "local"), on(2, "open"), on(0, "full"));
    for queue in [&local, &open] {
        site.queue(queue, |_| {}).await;
    }
    site.queue(&full, |it| it.options.max_length = Some(1)).await;
    let mut change = ScheduleChange::default();
    (change.cron, change.paused) = (Some("* * * * * *"), Some(true));
    change.to = Some(Destination::Exchange(&exchange, b""));
    (change.missed, change.message) =
        (Some(courant::Missed::All), Some((&Properties::NONE, &b"t"[..])));
    let error = site.session().set_schedule(&name, &change).await.unwrap_err();
    assert_eq!(error.refusal, Refusal::NoSuchExchange);
    site.fanout(&exchange, &[&local, &open, &full]).await;
    site.session().set_schedule(&name, &change).await.unwrap();
    assert_eq!(site.session().schedule_message(&name).await.unwrap().payload(), b"t");
    site.session().run_schedule(&name).await.unwrap();
    assert_eq!(payloads(&site.messages(&local).await), ["t"]);

    // The first due run reaches one queue, and then waits for the full one.
    let mut resume = ScheduleChange::default();
    resume.paused = Some(false);
    site.session().set_schedule(&name, &resume).await.unwrap();
    site.at_least(&open, 2).await;
    assert_eq!(site.messages(&local).await.len(), 1);
    let delete = Topology::DeleteQueue { name: &full, if_empty: false, if_unused: false };
    site.session().change(delete).await.unwrap();
    for queue in [&local, &open] {
        let messages = site.at_least(queue, 3).await;
        let time = |it: &BrowsedMessage| it.properties(&mut Vec::new()).timestamp_ms.unwrap();
        let times: Vec<_> = messages[1..].iter().map(time).collect();
        assert!(times.windows(2).all(|it| it[1] == it[0] + 1000), "{queue}: {times:?}");
    }
    site.session().end_schedule(&name).await.unwrap();
    assert_eq!(site.session().end_schedule(&name).await, Err(Refusal::NoSuchSchedule));
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_relay_completes_the_rows_that_only_some_shards_have() {
    let mut site = Site::new(0);
    let (exchange, unbound) = (on(1, "x"), on(2, "unbound"));
    let (open, full) = (on(0, "open"), on(2, "full"));
    site.queue(&open, |_| {}).await;
    site.queue(&full, |it| it.options.max_length = Some(1)).await;
    site.fanout(&exchange, &[&open, &full]).await;
    site.fanout(&unbound, &[]).await;
    let mut receipts = site.network.brokers[0].persistent().receipts("relay").unwrap();
    let mut row = |key: &'static str, exchange: &str| {
        let to = Destination::Exchange(exchange, b"");
        (key.as_bytes(), durable(site.session(), to, key.as_bytes()))
    };
    let rows = [row("0", &exchange), row("1", &exchange), row("2", &unbound)];

    let mut old = receipts.on_all_shards().await.unwrap().unwrap();
    let results = old.publish(site.session(), &rows).await.unwrap();
    assert_eq!(results, [Ok(()), Err(Refusal::QueueFull), Err(Refusal::NoSuchBinding)]);
    old.clear(&[0, 2], true).await.unwrap();
    site.settle(&full, 1, Verdict::Ack).await;

    let mut new = receipts.on_all_shards().await.unwrap().unwrap();
    assert_eq!(old.publish(site.session(), &rows[1..2]).await, Err(Refusal::LeaderChanged));
    assert_eq!(new.publish(site.session(), &rows[1..2]).await.unwrap(), [Ok(())]);
    new.clear(&[0], true).await.unwrap();
    assert!(new.is_empty());
    assert_eq!(payloads(&site.messages(&open).await), ["0", "1"]);
    assert_eq!(payloads(&site.messages(&full).await), ["1"]);
    site.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_shard_delays_only_its_own_rows() {
    let mut site = Site::new(0);
    let (near, far) = (on(1, "near"), on(2, "far"));
    site.queue(&near, |_| {}).await;
    site.queue(&far, |_| {}).await;
    let mut receipts = site.network.brokers[0].persistent().receipts("relay").unwrap();
    let rows = [("0", &far), ("1", &far), ("2", &near)].map(|(key, queue)| {
        (key.as_bytes(), durable(site.session(), Destination::Queue(queue), key.as_bytes()))
    });
    let mut before = receipts.on_all_shards().await.unwrap().unwrap();
    assert_eq!(before.publish(site.session(), &rows[..1]).await.unwrap(), [Ok(())]);

    site.network.set_reachable(2, false);
    let mut during = receipts.on_all_shards().await.unwrap().unwrap();
    let results = during.publish(site.session(), &rows).await.unwrap();
    assert_eq!(results, [Err(Refusal::NoLeader), Err(Refusal::NoLeader), Ok(())]);
    during.clear(&[2], true).await.unwrap();
    assert!(!during.is_empty(), "the stopped shard can have receipts");

    site.network.set_reachable(2, true);
    let noticed = async {
        while during.publish(site.session(), &[]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), noticed).await.unwrap();
    let mut after = receipts.on_all_shards().await.unwrap().unwrap();
    assert_eq!(after.publish(site.session(), &rows[..2]).await.unwrap(), [Ok(()), Ok(())]);
    assert_eq!(payloads(&site.messages(&far).await), ["0", "1"]);
    assert_eq!(payloads(&site.messages(&near).await), ["2"]);
    site.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_messages_follow_a_queue_that_replaces_their_full_one() {
    let mut site = Site::new(0);
    let (exchange, jobs, full, new) = (on(0, "x"), on(0, "jobs"), on(1, "full"), on(2, "new"));
    site.queue(&full, |it| {
        (it.options.max_length, it.options.overflow) = (Some(1), courant::Overflow::Block);
    })
    .await;
    site.queue(&new, |_| {}).await;
    site.fanout(&exchange, &[&full]).await;
    site.source(&jobs, &format!("exchange:{exchange}")).await;
    site.publish(Destination::Queue(&full), &numbers(1)).await;
    site.kill(&jobs, &["dead".to_owned()]).await;
    let mut publisher = site.network.brokers[0].session("publisher").unwrap();
    let message = durable(publisher.session(), Destination::Exchange(&exchange, b""), b"blocked");
    let mut sent = Box::pin(publisher.session().send(message));
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut sent).await.is_err());

    site.bind(&exchange, &new, b"").await;
    let deletion = Topology::DeleteQueue { name: &full, if_empty: false, if_unused: false };
    site.session().change(deletion).await.unwrap();
    assert_eq!(sent.await.unwrap().queues, 1);
    let mut arrived = payloads(&site.at_least(&new, 2).await);
    arrived.sort();
    assert_eq!(arrived, ["blocked", "dead"]);
}
