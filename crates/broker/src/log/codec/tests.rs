//! Tests that every record survives a round trip and that unknown input is rejected.

use crate::error::CodecError;
use crate::log::codec::*;
use courant_engine::record::{Acked, Targets};
use courant_engine::worker::{WorkerId, WorkerKind};
use courant_engine::{
    Attempts, ExchangeKind, ExchangeSpec, Name, NamespaceId, Overflow, QueueId, QueueOptions,
    QueuePolicies,
};
use std::sync::Arc;

#[test]
fn what_commit_2a4f856_read_and_did_not_write_is_refused() {
    let mut scratch = Scratch::default();
    for kind in [QUEUE_DECLARED, EXCHANGE_DECLARED] {
        let old = decode((kind, 1), (1, 0), &[0; 17], &mut scratch);
        assert_eq!(old, Err(CodecError::Outdated));
    }
}

/// Version 1 has no cause and stores only the number of deliveries.
#[test]
fn what_returned_before_failed_attempts_were_counted_has_none() {
    let head = [&7_u32.to_le_bytes()[..], &5_u64.to_le_bytes(), &[2, 0]].concat();
    let (queue, cause, time_ms, text, note) = (QueueId(7), None, 0, "", 0);
    let attempts = Attempts { deliveries: 2, failed: 0 };
    let messages = &[Back { seq: 5, attempts, not_before_ms: 0 }];
    let mut scratch = Scratch::default();
    let back = decode((RETURNED, 1), (1, 0), &head, &mut scratch);
    let expected = Record::Returned { queue, cause, time_ms, messages, text, note };
    assert_eq!(back, Ok(expected));
}

#[test]
fn a_policy_that_is_not_known_is_refused() {
    let (queue, tag) = ([7u8, 0, 0, 0, 0, 0, 0, 0, 1, 0, b'q'], [0; 8]);
    for (bytes, expected) in [
        ([&queue[..], &[200], &tag].concat(), CodecError::Value),
        ([&queue[..], &[3], &tag, &[3], &tag].concat(), CodecError::Value),
        ([&queue[..], &[3], &tag[..7]].concat(), CodecError::Length),
        ([&queue[..8], &[9, 0], b"short"].concat(), CodecError::Length),
    ] {
        let mut scratch = Scratch::default();
        let found = decode((QUEUE_DECLARED, 2), (1, 0), &bytes, &mut scratch);
        assert_eq!(found, Err(expected), "{bytes:?}");
    }
}

#[test]
fn acked_messages_come_back() {
    let pairs = [(QueueId(7), u64::MAX - 1), (QueueId(u32::MAX), 1)];
    let mut bytes = Vec::new();
    for (queue, seq) in pairs {
        Acked::put(&mut bytes, queue, seq);
    }
    let record = Record::Acked { each: Acked::new(&bytes).expect("whole pairs") };
    let (mut head, mut scratch) = (Vec::new(), Scratch::default());
    encode(&record, &mut head);
    assert_eq!(decode((ACKED, VERSION), (1, 0), &head, &mut scratch), Ok(record));
    assert!(Acked::new(&head).is_some_and(|each| each.iter().eq(pairs)));
    let short = decode((ACKED, VERSION), (1, 0), &head[1..], &mut scratch);
    assert_eq!(short, Err(CodecError::Length));
}

fn comes_back(record: &Record<'_>) {
    let mut head = Vec::new();
    encode(record, &mut head);
    let mut scratch = Scratch::default();
    let Form { kind, version, .. } = Form::of(record);
    let back = decode((kind, version), (5, 11), &head, &mut scratch);
    assert_eq!(back.as_ref(), Ok(record));
    let newer = newest_version(kind) + 1;
    let newer = decode((kind, newer), (5, 11), &head, &mut scratch);
    assert_eq!(newer, Err(CodecError::Version));
}

#[test]
fn every_record_about_messages_comes_back() {
    let targets: Vec<u8> = [7u32, 9].iter().flat_map(|id| id.to_le_bytes()).collect();
    let (queue, exchange) = (QueueId(7), ExchangeId(3));
    let targets = Targets::new(&targets).expect("eight bytes");
    let attempts = Attempts { deliveries: 2, failed: 1 };
    let back = Back { seq: 5, attempts, not_before_ms: 0 };
    let messages = &[back, Back { seq: 6, not_before_ms: 9, ..back }];
    let conditions = Conditions { admitted_ms: 77, ..Conditions::default() };
    let mortal = Conditions { deadline_ms: 99, ..conditions };
    let special = Conditions { not_before_ms: 88, key: 7, priority: 31, ..mortal };
    let origin = Some(Origin { queue, seq: 3, cause: Cause::Expired });
    let (cause, time_ms, text, note) = (Some(ReturnCause::TimedOut), 9, "", 5);
    for record in [
        Record::Published { seq: 5, size: 11, conditions, exchange, targets, origin: None },
        Record::Published { seq: 5, size: 11, conditions: mortal, exchange, targets, origin: None },
        Record::Published { seq: 5, size: 11, conditions, exchange, targets, origin },
        Record::Published { seq: 5, size: 11, conditions: special, exchange, targets, origin },
        Record::Settled { queue, cause: Cause::Acked, ranges: &[(1, 4), (9, 9)] },
        Record::Returned { queue, cause, time_ms, messages, text, note },
        Record::Opened { term: 4, block: 9 },
        Record::CutShort { below: 7 },
        Record::BlockReserved { block: 10 },
        Record::Forked { from: queue, to: QueueId(8), first: 3 },
        Record::Rewound { queue, first: 3, below: 9 },
        Record::KeyUsed { key: UsedKey { hash: 1 << 100, seq: 5, until_ms: 99 }, time_ms: 77 },
        Record::ScheduleSet {
            namespace: NamespaceId(1),
            name: "größe",
            definition: "when and where",
            done_ms: 9,
            template: 5,
            size: 11,
        },
        Record::ScheduleRan { namespace: NamespaceId(1), name: "n", done_ms: 9, ran_ms: 10 },
        Record::ScheduleEnded { namespace: NamespaceId(1), name: "n" },
    ] {
        comes_back(&record);
    }
}

#[test]
fn every_other_record_comes_back() {
    let (queue, exchange, namespace) = (QueueId(7), ExchangeId(3), NamespaceId(0));
    let mut policies = QueuePolicies::default();
    policies.retry_delay_ms = Some(5);
    policies.dead_letter = Some("queue:größe".into());
    let name = Name::new("größe".as_bytes()).expect("a name");
    for record in [
        Record::NamespaceDeclared { id: namespace, name: "n" },
        Record::ExchangeDeclared {
            id: exchange,
            namespace,
            name: "x",
            spec: ExchangeSpec::of(ExchangeKind::Direct),
        },
        Record::ExchangeDeclared {
            id: exchange,
            namespace,
            name: "größe",
            spec: ExchangeSpec {
                kind: ExchangeKind::Hash,
                is_internal: true,
                auto_delete: true,
                alternate: Some(ExchangeId(9)),
            },
        },
        Record::ExchangeDeleted { id: exchange },
        Record::QueueDeclared {
            id: queue,
            namespace,
            name: name.clone(),
            policies: Arc::new(QueuePolicies::from(QueueOptions {
                max_length: Some(1 << 40),
                max_message_bytes: Some(9),
                overflow: Overflow::DropOldest,
                max_attempts: Some(3),
                ..QueueOptions::default()
            })),
        },
        Record::QueueDeclared { id: queue, namespace, name, policies: Arc::new(policies.clone()) },
        Record::QueueChanged { id: queue, policies: Arc::new(policies) },
        Record::QueueDeleted { id: queue },
        Record::Bound { exchange, queue, key: b"k" },
        Record::Unbound { exchange, queue, key: b"" },
        Record::WorkerBegun { id: WorkerId(3), kind: WorkerKind::Purge, queue, below: 99 },
        Record::WorkerEnded { id: WorkerId(3) },
        Record::ExchangeBound { from: exchange, to: ExchangeId(4), key: b"a.#" },
        Record::ExchangeUnbound { from: exchange, to: ExchangeId(4), key: b"" },
    ] {
        comes_back(&record);
    }
    let mut scratch = Scratch::default();
    assert_eq!(decode((0x7f, VERSION), (1, 1), b"", &mut scratch), Err(CodecError::Kind));
    let cut = decode((SETTLED, VERSION), (1, 1), &[0, 0, 0, 0, 1, 0, 0, 0, 9], &mut scratch);
    assert_eq!(cut, Err(CodecError::Length));
}

#[test]
fn an_option_that_is_not_known_is_refused() {
    let mut scratch = Scratch::default();
    let newer = [3, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, b'x', 99, 1, 0, 0, 0, 0, 0, 0, 0];
    let back = decode((EXCHANGE_DECLARED, 2), (5, 0), &newer, &mut scratch);
    assert_eq!(back, Err(CodecError::Value));
}
