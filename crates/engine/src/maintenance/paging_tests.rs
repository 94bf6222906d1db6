//! A queue whose entries, lines and keys have almost no memory, with a follower beside it.

use crate::log::Fact;
use crate::queue::page::Page;
use crate::record::Targets;
use crate::{
    Conditions, Delivery, Effects, Engine, ExchangeId, Handle, Name, NamespaceId, Principal,
    QueueId, QueuePolicies, Record, Selector, SessionId, Settling, SubscribeOptions, Verdict,
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const QUEUE: QueueId = QueueId(0);

/// An engine with the pages of its snapshots.
#[derive(Default)]
struct Node {
    engine: Engine,
    effects: Effects,
    pages: BTreeMap<u64, Vec<u8>>,
    last_page: u64,
}

impl Node {
    fn install(&mut self, page: u64) {
        self.engine.install_page(page, &self.pages[&page], &mut self.effects).unwrap();
    }

    fn replay(&mut self, record: &Record<'_>) {
        self.engine.pages_for(record).into_iter().for_each(|page| self.install(page));
        self.engine.apply(record, &mut self.effects);
    }

    /// Writes a snapshot, evicts all that it can, and returns the root.
    fn save(&mut self, budget: u64) -> Vec<u8> {
        self.engine.extend_snapshots();
        self.last_page += 1;
        let snapshot = self.engine.snapshot(&mut self.last_page);
        for mut page in snapshot.pages {
            if let Some(source) = page.source().map(|cold| &self.pages[&cold.page]) {
                page.merge(source).unwrap();
            }
            Page::encode(&page, self.pages.entry(page.number).or_default());
        }
        self.engine.snapshot_done(true);
        self.engine.evict(budget);
        snapshot.root
    }

    fn hash(&self) -> u64 {
        let load =
            |page, out: &mut Vec<u8>| self.pages.get(&page).map(|it| out.extend(it)).ok_or(());
        self.engine.hash_with(load).unwrap()
    }
}

struct Scene {
    leader: Node,
    follower: Node,
    session: SessionId,
    now_ms: u64,
    /// The key and the due time of each message that has not been acked or rejected.
    waiting: BTreeMap<u64, (u64, u64)>,
    unacked: Vec<Delivery>,
    rejected: BTreeSet<u64>,
}

impl Scene {
    fn new(has_turns: bool) -> Self {
        let mut policies =
            QueuePolicies { dead_letter: Some("queue:dead".into()), ..Default::default() };
        (policies.fair_share, policies.key_concurrency) = (has_turns, has_turns.then_some(1));
        let (name, policies) = (Name::new(b"q").unwrap(), Arc::new(policies));
        let declared =
            Record::QueueDeclared { id: QUEUE, namespace: NamespaceId::DEFAULT, name, policies };
        let (mut leader, mut follower) = (Node::default(), Node::default());
        leader.replay(&declared);
        follower.replay(&declared);
        let session = open(&mut leader, &mut follower);
        let (waiting, unacked, rejected) = Default::default();
        Self { leader, follower, session, now_ms: 1, waiting, unacked, rejected }
    }

    fn commit(&mut self, record: &Record<'_>) {
        self.leader.engine.apply(record, &mut self.leader.effects);
        self.follower.replay(record);
    }

    fn publish(&mut self, key: u64, delay_ms: u64) {
        let seq = self.leader.engine.admit(7).unwrap();
        // All messages of a key have the same delay, so they keep their order.
        let delay_ms = if key == 0 { delay_ms } else { key % 2 * 250 };
        let not_before_ms = if delay_ms > 0 { self.now_ms + delay_ms } else { 0 };
        let conditions = Conditions { not_before_ms, key, ..Conditions::default() };
        let (exchange, targets) = (ExchangeId::DEFAULT, Targets::new(&[0; 4]).unwrap());
        self.commit(&Record::Published {
            seq,
            size: 7,
            conditions,
            exchange,
            targets,
            origin: None,
        });
        self.waiting.insert(seq, (key, not_before_ms));
    }

    /// Runs the engine until it has nothing to do, and checks its deliveries.
    fn run(&mut self) {
        loop {
            let Node { engine, effects, .. } = &mut self.leader;
            while engine.expire(self.now_ms, effects) | engine.find_dead(effects)
                && effects.wanted.is_empty()
            {}
            while engine.dispatch(self.now_ms, effects) {}
            let effects = std::mem::take(effects);
            effects.deliveries.iter().for_each(|delivery| self.check(*delivery));
            if effects.wanted.is_empty() {
                return;
            }
            for page in effects.wanted {
                self.leader.engine.make_room(0);
                self.leader.install(page);
            }
        }
    }

    fn check(&mut self, delivery: Delivery) {
        let (key, due_ms) = self.waiting[&delivery.seq];
        assert!(due_ms <= self.now_ms, "{} came early", delivery.seq);
        assert!(
            self.unacked.iter().all(|it| it.seq != delivery.seq),
            "{} came twice",
            delivery.seq
        );
        let mut older = self.waiting.range(..delivery.seq);
        assert!(key == 0 || older.all(|(_, it)| it.0 != key), "{} overtook its key", delivery.seq);
        self.unacked.push(delivery);
    }

    fn settle(&mut self, verdict: impl Fn(u64) -> Verdict) {
        for Delivery { seq, lease, .. } in std::mem::take(&mut self.unacked) {
            let (selector, verdict) = (Selector::One(Handle { seq, lease }), verdict(seq));
            let Node { engine, effects, .. } = &mut self.leader;
            engine.settle(self.session, selector, verdict, self.now_ms, effects).unwrap();
            match verdict {
                Verdict::NackFor(ms) => self.waiting.get_mut(&seq).unwrap().1 = self.now_ms + ms,
                _ => drop(self.waiting.remove(&seq)),
            }
            self.rejected.extend((verdict == Verdict::Reject).then_some(seq));
        }
        self.write();
    }

    fn write(&mut self) {
        let mut facts = Vec::new();
        self.leader.engine.write_settles(|_, record| facts.push(Fact::of(record)));
        for fact in facts {
            self.commit(&fact.record());
        }
    }

    /// Lets the follower lead, and restarts the leader from its snapshot as the follower.
    fn swap(&mut self) {
        let root = self.leader.save(0);
        self.leader.engine = Engine::restore(&root).unwrap();
        assert_eq!(self.leader.hash(), self.follower.hash());
        std::mem::swap(&mut self.leader, &mut self.follower);
        self.leader.effects.clear();
        self.session = open(&mut self.leader, &mut self.follower);
    }

    fn finish(&mut self) {
        while !self.waiting.is_empty() {
            self.now_ms += 10_000;
            self.run();
            assert!(!self.unacked.is_empty(), "{} messages are stuck", self.waiting.len());
            self.settle(|_| Verdict::Ack);
        }
        while !self.rejected.is_empty() {
            self.now_ms += 10_000;
            self.run();
            self.now_ms += 10_000;
            self.run();
            let dead = self.leader.engine.take_dead(&|_| usize::MAX, &mut self.leader.effects);
            assert!(!dead.is_empty(), "{} dead letters are stuck", self.rejected.len());
            for leaving in dead {
                assert!(
                    self.rejected.remove(&leaving.seq) && leaving.cause == crate::Cause::Rejected
                );
                self.leader.engine.end_leaving(&leaving, &mut self.leader.effects);
            }
            self.write();
        }
        let counts = self.leader.engine.counts(QUEUE).unwrap();
        assert_eq!((counts.ready, counts.delayed, counts.bytes), (0, 0, 0));
        assert_eq!(self.leader.hash(), self.follower.hash());
    }
}

fn open(leader: &mut Node, follower: &mut Node) -> SessionId {
    let opening = leader.engine.opening();
    leader.replay(&opening);
    follower.replay(&opening);
    let session = leader.engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
    let options = SubscribeOptions { credit: 40, ..SubscribeOptions::default() };
    leader.engine.subscribe(session, QUEUE, options).unwrap();
    session
}

fn mix(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_message_arrives_in_the_order_of_its_key(
        has_turns: bool,
        keys in prop_oneof![2..5_u64, 30..200_u64],
        steps in prop::collection::vec((0..12_u8, any::<u16>()), 30..150),
    ) {
        let mut scene = Scene::new(has_turns);
        for (step, salt) in steps.into_iter().map(|(step, salt)| (step, u64::from(salt))) {
            match step {
                0..=1 => (0..salt % 200).for_each(|nth| {
                    let dice = mix(salt + nth);
                    let key = if dice.is_multiple_of(5) { 0 } else { dice % keys };
                    scene.publish(key, dice % 3 * (dice % 999));
                }),
                2..=6 => scene.settle(|seq| match mix(seq ^ salt) % 5 {
                    0 => Verdict::Ack,
                    1 | 2 => Verdict::Reject,
                    _ => Verdict::NackFor(mix(seq) % 4 * (salt % 700)),
                }),
                7 => scene.now_ms += salt % 500,
                8 | 9 => {
                    scene.leader.save(salt % 3 * 2_000);
                    scene.leader.engine.limit_keys(0, salt % 2 * 4_000);
                }
                10 => drop(scene.follower.save(salt % 3 * 2_000)),
                _ => {
                    scene.settle(|_| Verdict::NackFor(salt % 2 * 300));
                    scene.swap();
                }
            }
            scene.run();
        }
        scene.settle(|_| Verdict::Ack);
        scene.finish();
    }
}

#[test]
fn waiting_messages_take_almost_no_memory_and_are_counted_after_a_restart() {
    const COUNT: u64 = 6_400;
    let mut scene = Scene::new(false);
    (0..COUNT).for_each(|nth| scene.publish(0, nth % 2 * (1_000_000 + mix(nth))));
    scene.run();
    while !scene.unacked.is_empty() {
        scene.settle(|seq| Verdict::NackFor(1_000_000 + mix(seq)));
        scene.run();
    }
    let root = scene.leader.save(0);
    assert_eq!(scene.leader.engine.index_usage().entries, 0);
    assert!(root.len() < 100 * 6_400 / crate::limits::CHUNK_ENTRIES + 200, "{} bytes", root.len());
    let counts = Engine::restore(&root).unwrap().counts(QUEUE).unwrap();
    assert_eq!((counts.ready, counts.delayed), (0, COUNT));
    assert_eq!(scene.leader.engine.snapshot(&mut 1_000_000).pages.len(), 0, "nothing has changed");
}

#[test]
fn a_scan_of_many_chunks_delays_the_next_one_briefly() {
    let mut scene = Scene::new(false);
    scene.leader.engine.detach(scene.session, &mut scene.leader.effects);
    let count = 160 * crate::limits::CHUNK_ENTRIES as u64;
    (0..count).for_each(|nth| scene.publish(0, 100 + nth % 2));
    let delayed = [101, 110, 111].map(|now_ms| {
        scene.now_ms = now_ms;
        scene.run();
        scene.leader.engine.counts(QUEUE).unwrap().delayed
    });
    assert_eq!(delayed, [count / 2, count / 2, 0]);
}

#[test]
fn a_delayed_message_does_not_overtake_one_that_the_cursor_has_passed() {
    let mut scene = Scene::new(false);
    scene.publish(1, 0);
    scene.run();
    scene.publish(1, 0);
    scene.now_ms += 250;
    // The timers have not run yet.
    let Node { engine, effects, .. } = &mut scene.leader;
    while engine.dispatch(scene.now_ms, effects) {}
    std::mem::take(effects).deliveries.into_iter().for_each(|delivery| scene.check(delivery));
    scene.finish();
}

#[test]
fn a_claim_finds_the_messages_that_a_line_does_not_list() {
    for has_turns in [false, true] {
        let mut scene = Scene::new(has_turns);
        let engine = &mut scene.leader.engine;
        engine.detach(scene.session, &mut scene.leader.effects);
        scene.session = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
        (0..2_000).for_each(|nth| scene.publish(if nth % 500 == 0 { 2 } else { 4 }, 0));
        while !scene.waiting.is_empty() {
            let Node { engine, effects, .. } = &mut scene.leader;
            engine.limit_keys(0, 0);
            let claimed = engine.claim(scene.session, QUEUE, (Settling::Manual, None), 1, effects);
            scene.check(claimed.unwrap().unwrap());
            scene.settle(|_| Verdict::Ack);
        }
    }
}
