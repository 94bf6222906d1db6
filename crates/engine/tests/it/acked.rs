//! One record of acked messages of many queues does what a settle for each of them does.

use courant_engine::record::{Acked, Targets};
use courant_engine::{
    Admission, Cause, Conditions, Effects, Engine, Principal, QueueId, QueueOptions, Record,
    Topology,
};
use std::sync::Arc;

const QUEUES: u64 = 37;

/// Queues with three messages each. Says which, and the number of the first message.
fn filled() -> (Engine, Vec<(QueueId, u64)>) {
    let (mut engine, mut effects) = (Engine::default(), Effects::default());
    engine.apply(&engine.opening(), &mut effects);
    let session = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
    let mut queues = Vec::new();
    for number in 0..QUEUES {
        let name = format!("q{number}");
        let declare = Topology::DeclareQueue(&name, QueueOptions::default());
        let admitted = engine.admit_topology(session, declare, &mut effects);
        let Ok(Admission::Log(record)) = admitted else { panic!("a durable queue is logged") };
        engine.apply(&record, &mut effects);
        let Record::QueueDeclared { id, .. } = record else { panic!("{record:?}") };
        let targets = id.0.to_le_bytes();
        let targets = Targets::new(&targets).unwrap();
        for nth in 0..3 {
            let (seq, size) = (engine.admit(10).unwrap(), 10);
            let (conditions, exchange) = (Conditions::default(), courant_engine::ExchangeId(0));
            let published =
                Record::Published { seq, size, conditions, exchange, targets, origin: None };
            engine.apply(&published, &mut effects);
            if nth == 0 {
                queues.push((id, seq));
            }
        }
    }
    (engine, queues)
}

#[test]
fn one_record_is_as_many_settles() {
    let (mut one, queues) = filled();
    let (mut each, same) = filled();
    assert_eq!(queues, same);
    // The second message of every queue; one that is gone already; a queue that does not exist.
    let mut settles: Vec<_> = queues.iter().map(|(queue, seq)| (*queue, seq + 1)).collect();
    settles.extend([settles[0], (QueueId(9_999), 1)]);

    let (mut bytes, mut effects) = (Vec::new(), Effects::default());
    for (queue, seq) in &settles {
        Acked::put(&mut bytes, *queue, *seq);
    }
    one.apply(&Record::Acked { each: Acked::new(&bytes).unwrap() }, &mut effects);
    assert_eq!(effects.noops, 2);

    let mut effects = Effects::default();
    for (queue, seq) in settles {
        let (cause, ranges) = (Cause::Acked, &[(seq, seq)]);
        each.apply(&Record::Settled { queue, cause, ranges }, &mut effects);
    }
    assert_eq!(effects.noops, 2);
    assert_eq!(one.hash(), each.hash());
    assert_ne!(one.hash(), filled().0.hash());
}
