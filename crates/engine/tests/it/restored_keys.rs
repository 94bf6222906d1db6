//! A new leader can restore several deliveries with one ordering key, if their acks were not
//! committed. However those end, the key's messages then follow one at a time and in order.

use courant_engine::record::Targets;
use courant_engine::{
    Admission, Conditions, Effects, Engine, ExchangeId, Handle, Principal, Publish, QueueOptions,
    QueuePolicies, Record, Restored, Selector, SessionId, SubscribeOptions, Topology, Verdict,
};
use std::sync::Arc;

/// The messages that are restored. The client of the other one has been lost.
const RESTORED: [usize; 3] = [0, 2, 3];

struct Leader {
    engine: Engine,
    effects: Effects,
    session: SessionId,
    now_ms: u64,
}

impl Leader {
    /// Returns a leader with five messages of one key, and the deliveries of three of them.
    fn restore(settings: &QueuePolicies, order: [usize; 3]) -> (Self, Vec<u64>, Vec<Handle>) {
        let (mut engine, mut effects) = (Engine::default(), Effects::default());
        engine.apply(&engine.opening(), &mut effects);
        let session = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
        let declare = Topology::DeclareQueueWith("q", settings);
        if let Admission::Log(record) =
            engine.admit_topology(session, declare, &mut effects).unwrap()
        {
            engine.apply(&record, &mut effects);
        }
        let queue = engine.queues()[0].1;
        let mut leader = Self { engine, effects, session, now_ms: 0 };
        let seqs: Vec<u64> = (0..5).map(|_| leader.publish()).collect();
        let Self { engine, effects, .. } = &mut leader;
        let options = SubscribeOptions { credit: 10, ..SubscribeOptions::default() };
        let subscription = engine.subscribe(session, queue, options).unwrap();
        let mut handles = Vec::new();
        for seq in order.map(|index| seqs[RESTORED[index]]) {
            let restored = engine.restore_lease((subscription, None), (queue, seq, 1), 0, effects);
            let Restored::Leased(lease) = restored else { panic!("{restored:?}") };
            handles.push(Handle { seq, lease });
        }
        handles.sort_by_key(|it| it.seq);
        (leader, seqs, handles)
    }

    fn publish(&mut self) -> u64 {
        let route = self.engine.resolve(self.session, Publish::Queue("q")).unwrap();
        let seq = self.engine.admit(1).unwrap();
        self.engine.note_in_flight(1, &route.durable);
        let record = Record::Published {
            seq,
            size: 1,
            conditions: Conditions { key: 7, ..Conditions::default() },
            exchange: ExchangeId::DEFAULT,
            targets: Targets::new(&route.durable).unwrap(),
            origin: None,
        };
        self.engine.apply(&record, &mut self.effects);
        seq
    }

    fn settle(&mut self, handle: Handle, verdict: Verdict) {
        let Self { engine, effects, session, now_ms } = self;
        engine.settle(*session, Selector::One(handle), verdict, *now_ms, effects).unwrap();
    }

    fn retry(&mut self, seq: u64) {
        let queue = self.engine.queues()[0].1;
        assert!(self.engine.end_retry_delay(queue, seq, &mut self.effects));
    }

    /// Acks all further deliveries, and returns their messages.
    fn drain(&mut self, case: &str) -> Vec<u64> {
        let mut delivered = Vec::new();
        for _ in 0..30 {
            let handles = self.step();
            assert!(handles.len() <= 1, "{case}: two messages at once");
            for handle in handles {
                delivered.push(handle.seq);
                self.settle(handle, Verdict::Ack);
            }
        }
        delivered
    }

    /// Lets 100 ms pass, and returns the new deliveries.
    fn step(&mut self) -> Vec<Handle> {
        self.now_ms += 100;
        while self.engine.expire(self.now_ms, &mut self.effects) {}
        while self.engine.dispatch(self.now_ms, &mut self.effects) {}
        self.effects
            .deliveries
            .drain(..)
            .map(|it| Handle { seq: it.seq, lease: it.lease })
            .collect()
    }
}

const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

const VERDICTS: [Verdict; 4] =
    [Verdict::Ack, Verdict::NackFor(0), Verdict::NackFor(150), Verdict::NackFor(1000)];

/// `is_retried` ends the delay of each nacked message at once, as `courant retry` does.
fn check(
    settings: &QueuePolicies,
    orders: [[usize; 3]; 2],
    verdicts: [Verdict; 3],
    is_retried: bool,
) {
    let case = format!("restored and settled {orders:?}, {verdicts:?}, retried: {is_retried}");
    let (mut leader, mut expected, handles) = Leader::restore(settings, orders[0]);
    for index in orders[1] {
        assert_eq!(leader.step(), [], "{case}: a restored delivery is still unacked");
        leader.settle(handles[index], verdicts[index]);
        if verdicts[index] == Verdict::Ack {
            expected.retain(|seq| *seq != handles[index].seq);
        } else if is_retried && verdicts[index] != Verdict::NackFor(0) {
            leader.retry(handles[index].seq);
        }
        expected.push(leader.publish());
    }
    assert_eq!(leader.drain(&case), expected, "{case}");
}

fn check_all(settings: &QueuePolicies) {
    for orders in ORDERS.into_iter().flat_map(|first| ORDERS.map(|second| [first, second])) {
        for choice in 0..64 {
            let verdicts = [choice % 4, choice / 4 % 4, choice / 16].map(|it| VERDICTS[it]);
            check(settings, orders, verdicts, false);
            check(settings, orders, verdicts, true);
        }
    }
}

#[test]
fn messages_follow_restored_deliveries_in_order() {
    check_all(&QueueOptions::default().into());
}

fn fair_share() -> QueuePolicies {
    let mut settings = QueuePolicies::from(QueueOptions::default());
    settings.fair_share = true;
    settings.key_concurrency = Some(1);
    settings
}

#[test]
fn they_do_so_with_fair_share_too() {
    check_all(&fair_share());
}

#[test]
fn a_message_that_arrives_during_a_retry_overtakes_none() {
    let (mut leader, seqs, handles) = Leader::restore(&fair_share(), ORDERS[0]);
    for handle in handles {
        leader.settle(handle, Verdict::Ack);
    }
    let (second, sixth) = (leader.step()[0], leader.publish());
    assert_eq!(leader.step(), []);
    // The retry is due at the next step, so that no other message has a turn in between.
    leader.settle(second, Verdict::NackFor(50));
    let retry = leader.step()[0];
    let seventh = leader.publish();
    assert_eq!(leader.step(), []);
    leader.settle(retry, Verdict::Ack);
    assert_eq!(leader.drain(""), [seqs[4], sixth, seventh]);
}
