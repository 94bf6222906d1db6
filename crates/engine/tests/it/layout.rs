//! The layout of shards: its stored form, and the names that a shard may create while it changes.

use courant_engine::partition::{Layout, shard_of};
use courant_engine::{Definition, Effects, Engine, Record, Refusal};
use std::sync::Arc;

#[test]
fn layouts_and_routes_keep_their_stored_form() {
    let pins = [(0x0102_0304_0506_0708, 1)].into();
    let layout = Layout { count: 3, wanted: 6, first_count: 1, is_frozen: true, pins };
    let routes = vec![("k".into(), Some("v".into())), ("gone".into(), None)];
    for (definition, stored) in [
        (
            Definition::Layout(Arc::new(layout)),
            &b"\x0e\x01\x03\0\x06\0\x01\0\x01\0\0\0\x08\x07\x06\x05\x04\x03\x02\x01\x01\0"[..],
        ),
        (
            Definition::Routes(7, routes),
            b"\x0d\x07\0\0\0\0\0\0\0\x02\0\0\0\x01\0\0\0k\x01\x01\0\0\0v\x04\0\0\0gone\0",
        ),
    ] {
        let mut encoded = Vec::new();
        definition.encode(&mut encoded);
        assert_eq!(encoded, stored);
        assert_eq!(Definition::decode(stored), Some(definition));
    }
}

#[test]
fn two_shards_never_accept_the_same_name_whatever_steps_they_have_seen() {
    let requested = Layout { wanted: 5, ..Layout::new(2) };
    let frozen = Layout { is_frozen: true, ..requested.clone() };
    let switched = Layout { count: 5, ..requested.clone() };
    let shard = |number, steps: &[&Layout]| {
        let mut engine = Engine::default();
        engine.set_partition(number, Arc::new(Layout::new(2)));
        for layout in steps {
            let definition = Definition::Layout(Arc::new((*layout).clone()));
            engine.apply(&Record::Defined(Arc::new(definition)), &mut Effects::default());
        }
        engine
    };
    // A late request must not undo the freeze, or the switch.
    let behind: Vec<_> = (0..5).map(|it| shard(it, &[&frozen, &requested])).collect();
    let ahead: Vec<_> = (0..5).map(|it| shard(it, &[&switched, &frozen])).collect();
    for name in (0..500).map(|it| format!("name-{it}")) {
        let (old, new) = (shard_of("/", &name, 2), shard_of("/", &name, 5));
        for (number, (behind, ahead)) in (0..).zip(behind.iter().zip(&ahead)) {
            let expected = |may: bool| if may { Ok(()) } else { Err(Refusal::ShardsChanging) };
            assert_eq!(behind.check_new_name("/", &name), expected([old, new] == [number; 2]));
            assert_eq!(ahead.check_new_name("/", &name), expected(new == number));
        }
    }
}
