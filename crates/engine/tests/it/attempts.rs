//! Which returns of a message count as failed attempts, and which only as deliveries.

use courant_engine::{
    Attempts, Back, Cause, Conditions, Delivery, Effects, Engine, Handle, Name, Principal, Publish,
    QueueId, QueueOptions, Record, ReturnCause, Selector, SessionId, Settling, SubscribeOptions,
    SubscriptionId, Topology, Verdict,
};
use std::sync::Arc;

/// A queue that allows three failed attempts, and a consumer.
struct Bench {
    engine: Engine,
    effects: Effects,
    queue: QueueId,
    me: SessionId,
    now_ms: u64,
}

impl Bench {
    fn new(messages: u64) -> Self {
        Self::with_limit(messages, Some(3))
    }

    fn with_limit(messages: u64, max_attempts: Option<u16>) -> Self {
        let (mut engine, mut effects) = (Engine::default(), Effects::default());
        engine.apply(&engine.opening(), &mut effects);
        let me = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
        let options = QueueOptions {
            durable: false,
            visibility_ms: 1_000,
            max_attempts,
            ..QueueOptions::default()
        };
        engine.admit_topology(me, Topology::DeclareQueue("q", options), &mut effects).unwrap();
        let queue = engine.queues()[0].1;
        let mut bench = Self { engine, effects, queue, me, now_ms: 1 };
        (0..messages).for_each(|_| bench.publish());
        bench
    }

    fn publish(&mut self) {
        let route = self.engine.resolve(self.me, Publish::Queue("q")).unwrap();
        let seq = self.engine.admit(1).unwrap();
        self.engine.place(seq, 1, Conditions::default(), &route.transient);
    }

    fn subscribe(&mut self) -> SubscriptionId {
        let options = SubscribeOptions { credit: 100, ..SubscribeOptions::default() };
        self.engine.subscribe(self.me, self.queue, options).unwrap()
    }

    fn start_worker(&mut self, credit: u32) {
        let options = SubscribeOptions { credit, ..SubscribeOptions::default() };
        let id = self.engine.subscribe(self.me, self.queue, options).unwrap();
        self.engine.mark_worker(id);
    }

    fn dispatch(&mut self) -> Vec<Delivery> {
        self.effects.clear();
        while self.engine.dispatch(self.now_ms, &mut self.effects) {}
        self.effects.deliveries.clone()
    }

    /// The consumer ends, perhaps without a goodbye, and begins again.
    fn come_again(&mut self, is_lost: bool) {
        if is_lost {
            self.engine.lose(self.me, &mut self.effects);
        }
        while self.engine.detach(self.me, &mut self.effects) {}
        self.me = self.engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        while self.engine.expire(self.now_ms, &mut self.effects) {}
    }

    fn settle(&mut self, delivery: &Delivery, verdict: Verdict) {
        let handle = Handle { seq: delivery.seq, lease: delivery.lease };
        let one = Selector::One(handle);
        self.engine.settle(self.me, one, verdict, self.now_ms, &mut self.effects).unwrap();
    }

    /// How many messages are left, and how many were given up.
    fn counts(&self) -> (u64, u64) {
        let counts = self.engine.counts(self.queue).unwrap();
        (counts.ready + counts.leased, counts.left.of(Cause::MaxAttempts))
    }
}

#[test]
fn what_is_claimed_and_released_is_only_delivered() {
    let mut bench = Bench::new(1);
    for attempt in 1..=5 {
        let how = (Settling::Manual, None);
        let (me, queue) = (bench.me, bench.queue);
        let claimed = bench.engine.claim(me, queue, how, 1, &mut bench.effects).unwrap();
        assert_eq!(claimed.unwrap().attempt, attempt);
        bench.come_again(false);
    }
    assert_eq!(bench.counts(), (1, 0));
}

#[test]
fn only_the_message_that_crashes_its_consumer_runs_out_of_attempts() {
    let mut bench = Bench::new(100);
    bench.subscribe();
    let mut got = bench.dispatch();
    let (poison, mut batches) = (got[3].seq, Vec::new());
    while !got.is_empty() {
        batches.push(got.len());
        if got.iter().any(|it| it.seq == poison) {
            bench.come_again(true);
            bench.subscribe();
        } else {
            for delivery in &got {
                bench.settle(delivery, Verdict::Ack);
            }
        }
        got = bench.dispatch();
    }
    assert_eq!(batches, [100, 100, 1, 1, 1, 1, 1, 1, 96]);
    assert_eq!(bench.counts(), (0, 1));
}

#[test]
fn a_job_that_crashes_its_worker_lets_the_others_pass_without_max_attempts() {
    for (prefetch, expected) in [(1, 2), (8, 3)] {
        let mut bench = Bench::with_limit(100, None);
        bench.start_worker(prefetch);
        let mut got = bench.dispatch();
        let (poison, mut crashes) = (got[got.len() / 2].seq, 0);
        while !got.is_empty() && crashes < 10 {
            if got.iter().any(|it| it.seq == poison) {
                crashes += 1;
                bench.come_again(true);
                bench.start_worker(prefetch);
            } else {
                for delivery in &got {
                    bench.settle(delivery, Verdict::Ack);
                }
            }
            got = bench.dispatch();
        }
        let counts = bench.engine.counts(bench.queue).unwrap();
        assert_eq!((crashes, counts.ready, counts.delayed), (expected, 0, 1));
        for seconds in [30, 60, 120, 240, 480, 960, 1920, 3600, 3600] {
            bench.wait(seconds * 1_000 - 1);
            assert_eq!(bench.dispatch().len(), 0);
            bench.wait(1);
            assert_eq!(bench.dispatch()[0].seq, poison);
            bench.come_again(true);
            bench.start_worker(prefetch);
        }
    }
}

#[test]
fn other_consumers_keep_their_order_through_crashes() {
    let mut bench = Bench::with_limit(3, None);
    for _ in 0..10 {
        bench.subscribe();
        let got = bench.dispatch();
        assert!(got.len() == 3 && got.is_sorted_by_key(|it| it.seq));
        bench.come_again(true);
    }
}

#[test]
fn a_paused_worker_fails_one_attempt_of_one_message() {
    let mut bench = Bench::with_limit(5, Some(1));
    bench.start_worker(1);
    let first = bench.dispatch()[0];
    for _ in 0..10 {
        bench.wait(1_000);
        assert_eq!(bench.dispatch().len(), 1);
    }
    assert_eq!(bench.counts(), (4, 1));
    // Its late ack fails, and gives the message that it has not seen yet a whole lease.
    bench.wait(900);
    let late = Selector::One(Handle { seq: first.seq, lease: first.lease });
    let Bench { engine, effects, me, now_ms, .. } = &mut bench;
    engine.settle(*me, late, Verdict::Ack, *now_ms, effects).unwrap_err();
    bench.wait(999);
    assert_eq!(bench.counts(), (4, 1));
    bench.wait(1);
    assert_eq!(bench.counts(), (3, 2));
    assert_eq!(bench.dispatch().len(), 1);
    bench.come_again(true);
    assert_eq!(bench.counts(), (3, 2), "closing a blocked connection costs no second attempt");
}

#[test]
fn a_job_that_blocks_every_worker_is_delayed() {
    let mut bench = Bench::with_limit(2, None);
    let mut firsts = Vec::new();
    for _ in 0..3 {
        bench.start_worker(1);
        firsts.push(bench.dispatch()[0].seq);
        bench.wait(1_000);
        bench.come_again(true);
    }
    assert_eq!(firsts, [firsts[0], firsts[0], firsts[0] + 1]);
}

#[test]
fn jobs_that_outlive_their_connections_are_not_suspects() {
    // In the second case, a connection is lost before the worker can report its jobs.
    for is_reported in [[true, true, true], [false, true, true]] {
        let mut bench = Bench::new(4);
        bench.start_worker(4);
        let mut running = bench.dispatch();
        for is_reported in is_reported {
            bench.come_again(true);
            bench.start_worker(4);
            let mut redelivered = bench.dispatch();
            for job in running.iter().filter(|_| is_reported) {
                let old = Selector::One(Handle { seq: job.seq, lease: job.lease });
                let Bench { engine, effects, me, now_ms, .. } = &mut bench;
                engine.settle(*me, old, Verdict::Extend(None), *now_ms, effects).unwrap_err();
            }
            redelivered.extend(bench.dispatch());
            assert_eq!(redelivered.len(), 4);
            running = redelivered;
        }
    }
}

#[test]
fn the_only_job_of_a_worker_fails_by_crashes_but_not_by_lost_connections() {
    let mut bench = Bench::with_limit(1, Some(1));
    bench.start_worker(1);
    let mut job = bench.dispatch()[0];
    for _ in 0..3 {
        bench.come_again(true);
        bench.start_worker(1);
        let old = Selector::One(Handle { seq: job.seq, lease: job.lease });
        let Bench { engine, effects, me, now_ms, .. } = &mut bench;
        engine.settle(*me, old, Verdict::Extend(None), *now_ms, effects).unwrap_err();
        job = bench.dispatch()[0];
    }
    for counts in [(1, 0), (0, 1)] {
        bench.come_again(true);
        assert_eq!(bench.counts(), counts);
        bench.start_worker(1);
        bench.dispatch();
    }
}

/// Returns a queue of four messages that have shared two crashes.
fn with_suspects() -> Bench {
    let mut bench = Bench::new(4);
    for _ in 0..2 {
        bench.subscribe();
        assert_eq!(bench.dispatch().len(), 4);
        bench.come_again(true);
    }
    bench
}

#[test]
fn a_consumer_that_waits_for_a_batch_gets_it_after_one_timeout() {
    let mut bench = with_suspects();
    bench.subscribe();
    assert_eq!(bench.dispatch().len(), 1);
    bench.wait(1_000);
    assert_eq!(bench.dispatch().len(), 4);
}

#[test]
fn a_suspect_waits_for_a_long_job_for_a_limited_time() {
    let mut bench = with_suspects();
    let Bench { engine, effects, me, .. } = &mut bench;
    let options = QueueOptions { durable: false, ..QueueOptions::default() };
    engine.admit_topology(*me, Topology::DeclareQueue("long", options), effects).unwrap();
    let long = engine.resolve(*me, Publish::Queue("long")).unwrap().transient;
    let seq = engine.admit(1).unwrap();
    engine.place(seq, 1, Conditions::default(), &long);
    engine.subscribe(*me, long[0], SubscribeOptions::default()).unwrap();
    assert_eq!(bench.dispatch().len(), 1);
    bench.subscribe();
    assert_eq!(bench.dispatch().len(), 0);
    bench.wait(30_000);
    assert_eq!(bench.dispatch().len(), 1);
}

#[test]
fn a_nack_fails_but_behind_the_end_of_its_subscription() {
    let mut bench = Bench::new(2);
    for round in 1..=3 {
        let subscription = bench.subscribe();
        let got = bench.dispatch();
        bench.settle(&got[0], Verdict::Nack);
        bench.engine.unsubscribe(bench.me, subscription).unwrap();
        bench.settle(&got[1], Verdict::Nack);
        assert_eq!(bench.counts(), (2 - round / 3, round / 3));
    }
    bench.subscribe();
    assert_eq!(bench.dispatch()[0].attempt, 4);
}

/// The consumer gets stuck with the first of what it holds; the others came later, and their
/// deadlines are other ones.
#[test]
fn of_a_stuck_consumer_the_oldest_delivery_failed() {
    let mut bench = Bench::new(0);
    bench.subscribe();
    for _ in 0..5 {
        bench.publish();
        assert_eq!(bench.dispatch().len(), 1);
        bench.now_ms += 10;
    }
    bench.wait(900);
    for _ in 0..10 {
        bench.wait(10);
    }
    for _ in 0..2 {
        assert_eq!(bench.dispatch().len(), 5);
        bench.wait(1_000);
    }
    assert_eq!(bench.dispatch().len(), 1, "its last attempt runs alone");
    bench.wait(1_000);
    assert_eq!(bench.counts(), (4, 1));
    assert_eq!(bench.dispatch().len(), 4);
}

#[test]
fn who_extends_a_delivery_works_on_it() {
    let mut bench = Bench::new(2);
    for _ in 0..3 {
        bench.subscribe();
        let got = bench.dispatch();
        bench.settle(&got[1], Verdict::Extend(Some(1_500)));
        bench.wait(1_000);
        bench.settle(&got[1], Verdict::Extend(Some(100)));
        bench.wait(100);
        bench.come_again(false);
    }
    assert_eq!(bench.counts(), (0, 2));
}

/// The record says both numbers and why; what follows from it is the same after a restart.
#[test]
fn both_numbers_are_in_the_record() {
    let (mut engine, mut effects) = (Engine::default(), Effects::default());
    engine.apply(&engine.opening(), &mut effects);
    let me = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
    let (id, namespace) = (QueueId(0), courant_engine::NamespaceId::DEFAULT);
    let options = QueueOptions { max_attempts: Some(2), ..QueueOptions::default() };
    engine.apply(
        &Record::QueueDeclared {
            id,
            namespace,
            name: Name::new(b"q").unwrap(),
            policies: Arc::new(options.into()),
        },
        &mut effects,
    );
    let route = engine.resolve(me, Publish::Queue("q")).unwrap();
    engine.note_in_flight(1, &route.durable);
    let targets = courant_engine::record::Targets::new(&route.durable).unwrap();
    let (exchange, conditions) = (courant_engine::ExchangeId::DEFAULT, Conditions::default());
    let seq = engine.admit(1).unwrap();
    engine.apply(
        &Record::Published { seq, size: 1, conditions, exchange, targets, origin: None },
        &mut effects,
    );
    let how = (Settling::Manual, None);
    for (verdict, cause, deliveries, failed) in [
        (None, ReturnCause::Released, 1, 0),
        (Some(Verdict::Nack), ReturnCause::Nacked, 2, 1),
        (None, ReturnCause::Released, 3, 1),
    ] {
        let who = engine.attach("/", Arc::new(Principal::unrestricted("who"))).unwrap();
        let claimed = engine.claim(who, id, how, 7, &mut effects).unwrap().unwrap();
        if let Some(verdict) = verdict {
            let one = Selector::One(Handle { seq, lease: claimed.lease });
            engine.settle(who, one, verdict, 7, &mut effects).unwrap();
        }
        while engine.detach(who, &mut effects) {}
        let mut written = Vec::new();
        engine.write_settles(|_, record| {
            if let Record::Returned { cause, messages, .. } = *record {
                written.push((cause, messages.to_vec()));
            }
        });
        let attempts = Attempts { deliveries, failed };
        let attempts = vec![Back { seq, attempts, not_before_ms: 0 }];
        assert_eq!(written, [(Some(cause), attempts.clone())]);
        let returned = Record::Returned {
            queue: id,
            cause: None,
            time_ms: 0,
            messages: &attempts,
            text: "",
            note: 0,
        };
        engine.apply(&returned, &mut effects);
    }
    while engine.detach(me, &mut effects) {}
    let mut again = Engine::restore(&engine.snapshot(&mut 1).root).unwrap();
    assert_eq!(again.hash(), engine.hash());
    again.apply(&again.opening(), &mut effects);
    let me = again.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
    let claimed = again.claim(me, id, how, 9, &mut effects).unwrap().unwrap();
    assert_eq!(claimed.attempt, 4);
    let one = Selector::One(Handle { seq, lease: claimed.lease });
    again.settle(me, one, Verdict::Nack, 9, &mut effects).unwrap();
    assert_eq!(again.counts(id).unwrap().left.of(Cause::MaxAttempts), 1);
}
