//! Bounds hold, and applying is total: no record, however odd, stops the engine, and the same odd
//! records give the same ledger.

use crate::log::Fact;
use courant_engine::limits::{SEQ_BLOCK, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
use courant_engine::{
    Admission, Attempts, Back, Cause, Conditions, Effects, Engine, ExchangeId, ExchangeKind,
    ExchangeOptions, ExchangeSpec, Name, NamespaceId, Origin, PRIORITY_MAX, Principal, QueueId,
    QueueOptions, QueuePolicies, Record, Refusal, SessionId, Settling, Topology, UsedKey,
};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::sync::Arc;

fn opened() -> (Engine, Effects, SessionId) {
    let mut engine = Engine::default();
    let mut effects = Effects::default();
    engine.apply(&engine.opening(), &mut effects);
    let session = engine.attach("/", Arc::new(Principal::unrestricted("limits")));
    (engine, effects, session.expect("the namespace / exists"))
}

fn skip_to(engine: &mut Engine, seq: u64, effects: &mut Effects) {
    let (exchange, targets) = (ExchangeId::DEFAULT, Vec::new());
    let conditions = Conditions::default();
    let fact =
        Fact::Published { seq: seq - 1, size: 0, conditions, exchange, targets, origin: None };
    engine.apply(&fact.record(), effects);
}

#[test]
fn numbers_end_with_their_block_until_the_next_is_committed() {
    let (mut engine, mut effects, _) = opened();
    assert_eq!(engine.reservation(), None);
    skip_to(&mut engine, SEQ_BLOCK + SEQ_BLOCK / 2, &mut effects);
    let record = engine.reservation();
    assert_eq!(record, Some(Record::BlockReserved { block: 2 }));
    assert_eq!(engine.reservation(), None, "it is in flight");
    skip_to(&mut engine, 2 * SEQ_BLOCK - 1, &mut effects);
    assert_eq!(engine.admit(1), Ok(2 * SEQ_BLOCK - 1));
    assert_eq!(engine.admit(1), Err(Refusal::TooManyInFlight));
    engine.apply(&Record::BlockReserved { block: 2 }, &mut effects);
    assert_eq!(engine.admit(1), Ok(2 * SEQ_BLOCK));
    let opening = Record::Opened { term: 2, block: 3 };
    assert_eq!(engine.opening(), opening);
    engine.apply(&opening, &mut effects);
    let first = 3 * SEQ_BLOCK + 1;
    assert_eq!(engine.admit(1), Ok(first), "the block's first number is the opening's own");
}

#[test]
fn a_claim_keeps_to_the_range_of_visibility() {
    let (mut engine, mut effects, session) = opened();
    let options = QueueOptions { durable: false, ..QueueOptions::default() };
    let declared = Topology::DeclareQueue("q", options);
    let done = engine.admit_topology(session, declared, &mut effects);
    assert_eq!(done, Ok(Admission::Done));
    let queue = engine.queues()[0].1;
    for (ms, expected) in [
        (VISIBILITY_MS_MIN - 1, Refusal::BadPolicy),
        (VISIBILITY_MS_MIN, Refusal::NothingWaiting),
        (VISIBILITY_MS_MAX, Refusal::NothingWaiting),
        (VISIBILITY_MS_MAX + 1, Refusal::BadPolicy),
        (u64::MAX, Refusal::BadPolicy),
    ] {
        let how = (Settling::Manual, Some(ms));
        let got = engine.claim(session, queue, how, u64::MAX - 5, &mut effects);
        assert_eq!(got, Err(expected), "{ms} ms");
    }
}

fn number() -> impl Strategy<Value = u64> {
    let edges = [0, 1, 1 << 32, u64::from(u32::MAX), 1 << 63, u64::MAX - 1, u64::MAX];
    prop_oneof![4 => 0..40u64, 1 => prop::sample::select(edges.to_vec()), 1 => any::<u64>()]
}

fn id() -> impl Strategy<Value = u32> {
    let edges = [(1 << 31) - 1, 1 << 31, u32::MAX - 1, u32::MAX];
    prop_oneof![8 => 0..4u32, 1 => prop::sample::select(edges.to_vec())]
}

fn conditions() -> impl Strategy<Value = Conditions> {
    let special = (number(), number(), number(), 0..=PRIORITY_MAX).prop_map(
        |(deadline_ms, not_before_ms, key, priority)| Conditions {
            head_bytes: 0,
            first_seq: 0,
            admitted_ms: 0,
            deadline_ms,
            not_before_ms,
            key,
            priority,
        },
    );
    prop_oneof![2 => Just(Conditions::default()), 1 => special]
}

/// What queues remember, and schedules.
fn of_memory() -> impl Strategy<Value = Fact> {
    let name = "[ab]?|\u{1}";
    prop_oneof![
        2 => (id(), number(), number()).prop_map(|(queue, first, below)| {
            Fact::Rewound { queue: QueueId(queue), first, below }
        }),
        1 => (id(), id(), number()).prop_map(|(from, to, first)| {
            Fact::Forked { from: QueueId(from), to: QueueId(to), first }
        }),
        1 => (id(), number(), number(), number()).prop_map(|(hash, seq, until_ms, time_ms)| {
            Fact::KeyUsed { key: UsedKey { hash: hash.into(), seq, until_ms }, time_ms }
        }),
        1 => (0..2u32, name, number(), number(), 0..3u8).prop_map(
            |(namespace, name, done_ms, template, what)| {
                let namespace = NamespaceId(namespace);
                match what {
                    0 => Fact::ScheduleSet { namespace, name, done_ms, template },
                    1 => Fact::ScheduleRan { namespace, name, done_ms },
                    _ => Fact::ScheduleEnded { namespace, name },
                }
            }
        ),
    ]
}

fn any_fact() -> impl Strategy<Value = Fact> {
    let name = "[ab]?|\u{1}";
    let targets = prop::collection::vec(id(), 0..4);
    let range = (number(), number());
    let cause = prop_oneof![Just(Cause::Acked), Just(Cause::Retained), Just(Cause::Forgotten)];
    let origin = (id(), number()).prop_map(|(queue, seq)| Origin {
        queue: QueueId(queue),
        seq,
        cause: Cause::Expired,
    });
    let origin = prop_oneof![4 => Just(None), 1 => origin.prop_map(Some)];
    prop_oneof![
        1 => (number(), number()).prop_map(|(term, block)| Fact::Opened { term, block }),
        1 => number().prop_map(|block| Fact::BlockReserved { block }),
        2 => (id(), name)
            .prop_map(|(id, name)| Fact::NamespaceDeclared { id: NamespaceId(id), name }),
        3 => (id(), 0..2u32, name).prop_map(|(id, namespace, name)| Fact::ExchangeDeclared {
            id: ExchangeId(id),
            namespace: NamespaceId(namespace),
            name,
            spec: ExchangeSpec::of(ExchangeKind::Direct),
        }),
        1 => id().prop_map(|id| Fact::ExchangeDeleted { id: ExchangeId(id) }),
        4 => (id(), 0..2u32, "[ab]", number()).prop_map(|(id, namespace, name, visibility_ms)| {
            let namespace = NamespaceId(namespace);
            let options = QueueOptions { visibility_ms, ..QueueOptions::default() };
            let name = Name::new(name.as_bytes()).expect("a name");
            let policies = Arc::new(options.into());
            Fact::QueueDeclared { id: QueueId(id), namespace, name, policies }
        }),
        1 => (id(), number()).prop_map(|(id, delay_ms)| {
            let mut policies = QueuePolicies::default();
            policies.retry_delay_ms = Some(delay_ms);
            Fact::QueueChanged { id: QueueId(id), policies: Arc::new(policies) }
        }),
        1 => id().prop_map(|id| Fact::QueueDeleted { id: QueueId(id) }),
        2 => (id(), id(), any::<bool>()).prop_map(|(exchange, queue, is_bound)| {
            let (exchange, queue, key) = (ExchangeId(exchange), QueueId(queue), vec![1]);
            if is_bound {
                Fact::Bound { exchange, queue, key }
            } else {
                Fact::Unbound { exchange, queue, key }
            }
        }),
        9 => (number(), any::<u32>(), targets, conditions(), origin).prop_map(
            |(seq, size, targets, conditions, origin)| {
                let targets = targets.iter().flat_map(|id| id.to_le_bytes()).collect();
                let exchange = ExchangeId::DEFAULT;
                Fact::Published { seq, size, conditions, exchange, targets, origin }
            }
        ),
        4 => (id(), cause, prop::collection::vec(range, 0..4)).prop_map(
            |(queue, cause, ranges)| Fact::Settled { queue: QueueId(queue), cause, ranges }
        ),
        5 => of_memory(),
        3 => (id(), prop::collection::vec((number(), any::<u16>(), number()), 0..4), number())
            .prop_map(|(queue, messages, note)| {
                let (queue, cause, time_ms) = (QueueId(queue), None, 0);
                let back = |(seq, deliveries, not_before_ms)| {
                    Back { seq, attempts: Attempts { deliveries, failed: 0 }, not_before_ms }
                };
                let messages = messages.into_iter().map(back).collect();
                Fact::Returned { queue, cause, time_ms, messages, text: String::new(), note }
            }),
    ]
}

#[test]
fn applying_is_total() {
    let seed = std::env::var("COURANT_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed: u64 = seed.or_else(crate::model::soak_seed).unwrap_or(1);
    println!("COURANT_SEED={seed}");
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let config = Config { cases: 400, failure_persistence: None, ..Config::default() };
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let facts = prop::collection::vec(any_fact(), 1..120);
    let done = TestRunner::new_with_rng(config, rng).run(&facts, |facts| {
        apply_all(&facts);
        Ok(())
    });
    done.expect("no record stops the engine");
}

fn apply_all(facts: &[Fact]) {
    let (mut engine, mut effects, session) = opened();
    let mut again = Engine::default();
    again.apply(&again.opening(), &mut effects);
    for fact in facts {
        assert_eq!(Fact::of(&fact.record()), *fact);
        engine.apply(&fact.record(), &mut effects);
        while engine.dispatch(1, &mut effects) {}
        for (_, id, _) in engine.queues() {
            let how = (Settling::Manual, None);
            let _ = engine.claim(session, id, how, 1, &mut effects);
        }
        let _ = (engine.admit(1), engine.reservation(), engine.opening());
        for request in [
            Topology::DeclareQueue("new", QueueOptions::default()),
            Topology::DeclareExchange("new", ExchangeOptions::of(ExchangeKind::Fanout)),
            Topology::DeclareNamespace("n"),
        ] {
            let _ = engine.admit_topology(session, request, &mut effects);
        }
        engine.write_settles(|_, _| {});
        again.apply(&fact.record(), &mut effects);
    }
    assert_eq!(engine.hash(), again.hash());
    Engine::restore(&engine.snapshot(&mut 1).root).expect("a snapshot of it can be read");
}
