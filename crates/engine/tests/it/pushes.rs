//! Push subscriptions: their limits, and that records and snapshots give the same state.

use courant_engine::limits::PUSHES_PER_NAMESPACE_MAX;
use courant_engine::{
    Definition, Effects, Engine, Name, Principal, Push, Record, Refusal, SessionId,
};
use std::sync::Arc;

fn open(engine: &mut Engine) -> SessionId {
    engine.apply(&engine.opening(), &mut Effects::default());
    engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap()
}

fn push(queue: Option<&str>, settings: &str) -> Push {
    Push { queue: queue.map(|it| Name::new(it.as_bytes()).unwrap()), settings: settings.into() }
}

/// Applies a record after a round trip through its stored form.
fn apply(engine: &mut Engine, record: &Record<'_>) {
    let Record::Defined(definition) = record else { panic!("{record:?}") };
    let mut bytes = Vec::new();
    definition.encode(&mut bytes);
    assert_eq!(Definition::decode(&bytes).as_ref(), Some(&**definition));
    assert!((0..bytes.len()).all(|len| Definition::decode(&bytes[..len]).is_none()));
    engine.apply(record, &mut Effects::default());
}

#[test]
fn a_snapshot_has_the_latest_version_of_each_subscription() {
    let mut engine = Engine::default();
    let session = open(&mut engine);
    let versions = [("a", Some("q"), "old"), ("b", None, "b"), ("c", None, "c"), ("a", None, "é")];
    for (name, queue, settings) in versions {
        let record = engine.admit_push(session, (name, &push(queue, settings)), false).unwrap();
        apply(&mut engine, &record);
    }
    let record = engine.admit_push_deletion(session, "b").unwrap();
    apply(&mut engine, &record);
    assert_eq!(engine.admit_push_deletion(session, "b"), Err(Refusal::NoSuchPush));
    let mut restored = Engine::restore(&engine.snapshot(&mut 1).root).unwrap();
    let session = open(&mut restored);
    let list = |after| restored.list_pushes(session, after).unwrap().map(|it| it.push);
    assert_eq!(list(None).collect::<Vec<_>>(), [push(None, "é"), push(None, "c")]);
    assert_eq!(list(Some("a")).collect::<Vec<_>>(), [push(None, "c")]);
}

#[test]
fn a_full_namespace_accepts_only_changes() {
    let mut engine = Engine::default();
    let (session, stored) = (open(&mut engine), push(Some("q"), "whsec_x"));
    for number in 0..PUSHES_PER_NAMESPACE_MAX {
        let record = engine.admit_push(session, (&number.to_string(), &stored), false).unwrap();
        engine.apply(&record, &mut Effects::default());
    }
    assert_eq!(engine.admit_push(session, ("new", &stored), false), Err(Refusal::NamespaceQuota));
    assert_eq!(engine.admit_push(session, ("new", &stored), true), Err(Refusal::NoSuchPush));
    let record = engine.admit_push(session, ("0", &stored), false).unwrap();
    assert!(!format!("{record:?}").contains("whsec_"), "{record:?}");
}
