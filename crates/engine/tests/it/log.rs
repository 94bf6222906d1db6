//! Records that own what they name, so that a test can keep a log and replay it.

use courant_engine::record::{SeqRange, Targets};
use courant_engine::{
    Back, Cause, Conditions, ExchangeId, ExchangeSpec, Name, NamespaceId, Origin, QueueId,
    QueuePolicies, Record, ReturnCause, UsedKey,
};
use courant_engine::{WorkerId, WorkerKind};
use std::sync::Arc;

/// One [`Record`] with its own memory.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Fact {
    Opened {
        term: u64,
        block: u64,
    },
    CutShort {
        below: u64,
    },
    BlockReserved {
        block: u64,
    },
    NamespaceDeclared {
        id: NamespaceId,
        name: String,
    },
    ExchangeDeclared {
        id: ExchangeId,
        namespace: NamespaceId,
        name: String,
        spec: ExchangeSpec,
    },
    ExchangeDeleted {
        id: ExchangeId,
    },
    QueueDeclared {
        id: QueueId,
        namespace: NamespaceId,
        name: Name,
        policies: Arc<QueuePolicies>,
    },
    QueueChanged {
        id: QueueId,
        policies: Arc<QueuePolicies>,
    },
    QueueDeleted {
        id: QueueId,
    },
    Bound {
        exchange: ExchangeId,
        queue: QueueId,
        key: Vec<u8>,
    },
    Unbound {
        exchange: ExchangeId,
        queue: QueueId,
        key: Vec<u8>,
    },
    ExchangeBound {
        from: ExchangeId,
        to: ExchangeId,
        key: Vec<u8>,
    },
    ExchangeUnbound {
        from: ExchangeId,
        to: ExchangeId,
        key: Vec<u8>,
    },
    Published {
        seq: u64,
        size: u32,
        conditions: Conditions,
        exchange: ExchangeId,
        targets: Vec<u8>,
        origin: Option<Origin>,
    },
    WorkerBegun {
        id: WorkerId,
        kind: WorkerKind,
        queue: QueueId,
        below: u64,
    },
    WorkerEnded {
        id: WorkerId,
    },
    Settled {
        queue: QueueId,
        cause: Cause,
        ranges: Vec<SeqRange>,
    },
    Acked {
        each: Vec<u8>,
    },
    Rewound {
        queue: QueueId,
        first: u64,
        below: u64,
    },
    Forked {
        from: QueueId,
        to: QueueId,
        first: u64,
    },
    KeyUsed {
        key: UsedKey,
        time_ms: u64,
    },
    ScheduleSet {
        namespace: NamespaceId,
        name: String,
        done_ms: u64,
        template: u64,
    },
    ScheduleRan {
        namespace: NamespaceId,
        name: String,
        done_ms: u64,
    },
    ScheduleEnded {
        namespace: NamespaceId,
        name: String,
    },
    Returned {
        queue: QueueId,
        cause: Option<ReturnCause>,
        time_ms: u64,
        messages: Vec<Back>,
        text: String,
        note: u64,
    },
}

impl Fact {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        match *record {
            Record::Opened { term, block } => Self::Opened { term, block },
            Record::CutShort { below } => Self::CutShort { below },
            Record::BlockReserved { block } => Self::BlockReserved { block },
            Record::NamespaceDeclared { id, name } => {
                Self::NamespaceDeclared { id, name: name.to_owned() }
            }
            Record::ExchangeDeclared { id, namespace, name, spec } => {
                Self::ExchangeDeclared { id, namespace, name: name.to_owned(), spec }
            }
            Record::ExchangeDeleted { id } => Self::ExchangeDeleted { id },
            Record::QueueDeclared { id, namespace, ref name, ref policies } => {
                let (name, policies) = (name.clone(), Arc::clone(policies));
                Self::QueueDeclared { id, namespace, name, policies }
            }
            Record::QueueChanged { id, ref policies } => {
                Self::QueueChanged { id, policies: Arc::clone(policies) }
            }
            Record::QueueRenamed { .. } => unreachable!("only the broker's migration renames"),
            Record::Defined(_) => unreachable!("the model has no policies by pattern"),
            Record::QueueDeleted { id } => Self::QueueDeleted { id },
            Record::Bound { exchange, queue, key } => {
                Self::Bound { exchange, queue, key: key.to_vec() }
            }
            Record::Unbound { exchange, queue, key } => {
                Self::Unbound { exchange, queue, key: key.to_vec() }
            }
            Record::ExchangeBound { from, to, key } => {
                Self::ExchangeBound { from, to, key: key.to_vec() }
            }
            Record::ExchangeUnbound { from, to, key } => {
                Self::ExchangeUnbound { from, to, key: key.to_vec() }
            }
            Record::Published { seq, size, conditions, exchange, targets, origin } => {
                let targets = targets.as_bytes().to_vec();
                Self::Published { seq, size, conditions, exchange, targets, origin }
            }
            Record::WorkerBegun { id, kind, queue, below } => {
                Self::WorkerBegun { id, kind, queue, below }
            }
            Record::WorkerEnded { id } => Self::WorkerEnded { id },
            Record::Settled { queue, cause, ranges } => {
                Self::Settled { queue, cause, ranges: ranges.to_vec() }
            }
            Record::Acked { each } => Self::Acked { each: each.as_bytes().to_vec() },
            Record::Rewound { queue, first, below } => Self::Rewound { queue, first, below },
            Record::Forked { from, to, first } => Self::Forked { from, to, first },
            Record::KeyUsed { key, time_ms } => Self::KeyUsed { key, time_ms },
            Record::ScheduleSet { namespace, name, done_ms, template, .. } => {
                Self::ScheduleSet { namespace, name: name.to_owned(), done_ms, template }
            }
            Record::ScheduleRan { namespace, name, done_ms, .. } => {
                Self::ScheduleRan { namespace, name: name.to_owned(), done_ms }
            }
            Record::ScheduleEnded { namespace, name } => {
                Self::ScheduleEnded { namespace, name: name.to_owned() }
            }
            Record::Returned { queue, cause, time_ms, messages, text, note } => {
                let (messages, text) = (messages.to_vec(), text.to_owned());
                Self::Returned { queue, cause, time_ms, messages, text, note }
            }
        }
    }

    pub(crate) fn record(&self) -> Record<'_> {
        match *self {
            Self::Opened { term, block } => Record::Opened { term, block },
            Self::CutShort { below } => Record::CutShort { below },
            Self::BlockReserved { block } => Record::BlockReserved { block },
            Self::NamespaceDeclared { id, ref name } => Record::NamespaceDeclared { id, name },
            Self::ExchangeDeclared { id, namespace, ref name, spec } => {
                Record::ExchangeDeclared { id, namespace, name, spec }
            }
            Self::ExchangeDeleted { id } => Record::ExchangeDeleted { id },
            Self::QueueDeclared { id, namespace, ref name, ref policies } => {
                let (name, policies) = (name.clone(), Arc::clone(policies));
                Record::QueueDeclared { id, namespace, name, policies }
            }
            Self::QueueChanged { id, ref policies } => {
                Record::QueueChanged { id, policies: Arc::clone(policies) }
            }
            Self::QueueDeleted { id } => Record::QueueDeleted { id },
            Self::Bound { exchange, queue, ref key } => Record::Bound { exchange, queue, key },
            Self::Unbound { exchange, queue, ref key } => Record::Unbound { exchange, queue, key },
            Self::ExchangeBound { from, to, ref key } => Record::ExchangeBound { from, to, key },
            Self::ExchangeUnbound { from, to, ref key } => {
                Record::ExchangeUnbound { from, to, key }
            }
            Self::Published { seq, size, conditions, exchange, ref targets, origin } => {
                let targets = Targets::new(targets).expect("whole queue numbers");
                Record::Published { seq, size, conditions, exchange, targets, origin }
            }
            Self::WorkerBegun { id, kind, queue, below } => {
                Record::WorkerBegun { id, kind, queue, below }
            }
            Self::WorkerEnded { id } => Record::WorkerEnded { id },
            Self::Settled { queue, cause, ref ranges } => Record::Settled { queue, cause, ranges },
            Self::Rewound { queue, first, below } => Record::Rewound { queue, first, below },
            Self::Forked { from, to, first } => Record::Forked { from, to, first },
            Self::KeyUsed { key, time_ms } => Record::KeyUsed { key, time_ms },
            Self::ScheduleSet { namespace, ref name, done_ms, template } => {
                let (definition, size) = ("when and where", 9);
                Record::ScheduleSet { namespace, name, definition, done_ms, template, size }
            }
            Self::ScheduleRan { namespace, ref name, done_ms } => {
                Record::ScheduleRan { namespace, name, done_ms, ran_ms: done_ms.saturating_add(1) }
            }
            Self::ScheduleEnded { namespace, ref name } => {
                Record::ScheduleEnded { namespace, name }
            }
            Self::Acked { ref each } => Record::Acked {
                each: courant_engine::record::Acked::new(each).expect("whole queues and numbers"),
            },
            Self::Returned { queue, cause, time_ms, ref messages, ref text, note } => {
                Record::Returned { queue, cause, time_ms, messages, text, note }
            }
        }
    }
}
