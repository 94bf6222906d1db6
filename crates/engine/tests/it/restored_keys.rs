//! A new leader can restore several deliveries with one ordering key, if their acks were not
//! committed. However those end, the key's messages then follow one at a time and in order.

use courant_engine::record::Targets;
use courant_engine::{
    Admission, Conditions, Effects, Engine, ExchangeId, Handle, Principal, Publish, QueueOptions,
    Record, Restored, Selector, SessionId, SubscribeOptions, Topology, Verdict,
};
use std::sync::Arc;

struct Leader {
    engine: Engine,
    effects: Effects,
    session: SessionId,
    now_ms: u64,
}

impl Leader {
    /// Returns a leader with four messages of one key, and the deliveries of the first three.
    fn restore(order: [usize; 3]) -> (Self, Vec<u64>, Vec<Handle>) {
        let (mut engine, mut effects) = (Engine::default(), Effects::default());
        engine.apply(&engine.opening(), &mut effects);
        let session = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
        let declare = Topology::DeclareQueue("q", QueueOptions::default());
        if let Admission::Log(record) =
            engine.admit_topology(session, declare, &mut effects).unwrap()
        {
            engine.apply(&record, &mut effects);
        }
        let queue = engine.queues()[0].1;
        let mut leader = Self { engine, effects, session, now_ms: 0 };
        let seqs: Vec<u64> = (0..4).map(|_| leader.publish()).collect();
        let Self { engine, effects, .. } = &mut leader;
        let options = SubscribeOptions { credit: 10, ..SubscribeOptions::default() };
        let subscription = engine.subscribe(session, queue, options).unwrap();
        let mut handles = Vec::new();
        for seq in order.map(|index| seqs[index]) {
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

fn check(restore_order: [usize; 3], settle_order: [usize; 3], verdicts: [Verdict; 3]) {
    let case = format!("restored {restore_order:?}, settled {settle_order:?}, {verdicts:?}");
    let (mut leader, mut expected, handles) = Leader::restore(restore_order);
    for index in settle_order {
        assert_eq!(leader.step(), [], "{case}: a restored delivery is still unacked");
        leader.settle(handles[index], verdicts[index]);
        if verdicts[index] == Verdict::Ack {
            expected.retain(|seq| *seq != handles[index].seq);
        }
        expected.push(leader.publish());
    }
    let mut delivered = Vec::new();
    for _ in 0..30 {
        let handles = leader.step();
        assert!(handles.len() <= 1, "{case}: two messages at once");
        for handle in handles {
            delivered.push(handle.seq);
            leader.settle(handle, Verdict::Ack);
        }
    }
    assert_eq!(delivered, expected, "{case}");
}

#[test]
fn messages_follow_restored_deliveries_in_order() {
    for restore_order in ORDERS {
        for settle_order in ORDERS {
            for choice in 0..64 {
                let verdicts = [choice % 4, choice / 4 % 4, choice / 16].map(|it| VERDICTS[it]);
                check(restore_order, settle_order, verdicts);
            }
        }
    }
}
