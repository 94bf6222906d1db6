//! Formats records as human-readable names and values.

use super::RecordSeen;
use crate::log::codec::{self, Scratch};
use courant_engine::{
    Attempts, Back, Definition, ExchangeSpec, HomeChange, NEVER, Origin, Page, Record, ReturnCause,
    UsedKey,
};
use courant_storage::{Frame, Seen};
use std::fmt::Display;

/// Decodes a frame into a human-readable record.
pub(super) fn decoded(seen: &Seen<'_>, scratch: &mut Scratch) -> RecordSeen {
    let Frame { kind, version, lane, seq, term, head, body_len, .. } = seen.frame;
    let mut fields = Vec::new();
    let name = match (kind, codec::name(kind)) {
        (courant_storage::kind::SEAL, _) => {
            let reasons = ["idle", "full", "closed"];
            let reason = head.first().and_then(|reason| reasons.get(usize::from(*reason)));
            fields.push(("reason", reason.copied().unwrap_or("unknown").to_owned()));
            "seal"
        }
        (Page::KIND, _) => "snapshot-page",
        (Page::KIND_WITH_DEADLINES, _) => "snapshot-page-with-deadlines",
        (Page::KIND_WITH_MORE, _) => "snapshot-page-with-more",
        (Page::KIND_EXTENDED, _) => "snapshot-page-extended",
        (codec::SNAPSHOT_ROOT, _) => "snapshot-root",
        (codec::SNAPSHOT_HISTORY, _) => "snapshot-history",
        (_, Some(name)) => {
            match codec::decode((kind, version), (seq.0, body_len), head, scratch) {
                Ok(record) => describe(&record, &mut fields),
                Err(cause) => fields.push(("not-understood", cause.to_string())),
            }
            name
        }
        _ => {
            fields.push(("kind", format!("{kind:#04x}")));
            "unknown"
        }
    };
    RecordSeen {
        file: seen.file.to_owned(),
        offset: seen.offset,
        kind: name,
        lane: lane.0,
        seq: seq.0,
        term,
        fields,
        body_bytes: body_len,
        body_is_intact: seen.body_is_intact,
    }
}

/// Adds names and values to the description of a record.
type Add<'a> = &'a mut dyn FnMut(&[(&'static str, &dyn Display)]);

fn describe(record: &Record<'_>, fields: &mut Vec<(&'static str, String)>) {
    let add: Add<'_> =
        &mut |all| fields.extend(all.iter().map(|(name, it)| (*name, it.to_string())));
    match *record {
        Record::Opened { term, block } => add(&[("term", &term), ("block", &block)]),
        Record::CutShort { below } => add(&[("below", &below)]),
        Record::BlockReserved { block } => add(&[("block", &block)]),
        Record::NamespaceDeclared { id, name } => add(&[("namespace", &id.0), ("name", &name)]),
        Record::ExchangeDeclared { id, namespace, name, spec } => {
            add(&[("exchange", &id.0), ("namespace", &namespace.0)]);
            add(&[("type", &spec.kind.as_str()), ("name", &name)]);
            describe_exchange(&spec, add);
        }
        Record::ExchangeDeleted { id } => add(&[("exchange", &id.0)]),
        Record::QueueDeclared { id, namespace, ref name, ref policies } => {
            add(&[("queue", &id.0), ("namespace", &namespace.0)]);
            add(&[("visibility-ms", &policies.visibility_ms), ("name", name)]);
            policies.declared().for_each(|(it, value)| add(&[(it.name, &it.text(&value))]));
        }
        Record::QueueChanged { id, ref policies } => {
            add(&[("queue", &id.0)]);
            policies.declared().for_each(|(it, value)| add(&[(it.name, &it.text(&value))]));
        }
        Record::QueueRenamed { id, ref name } => add(&[("queue", &id.0), ("name", name)]),
        Record::QueueDeleted { id } => add(&[("queue", &id.0)]),
        Record::WorkerBegun { id, kind, queue, below } => {
            add(&[("worker", &id.0), ("work", &kind.as_str())]);
            add(&[("queue", &queue.0), ("below", &below)]);
        }
        Record::WorkerEnded { id } => add(&[("worker", &id.0)]),
        Record::Defined(ref definition) => describe_definition(definition, add),
        Record::Bound { exchange, queue, key } | Record::Unbound { exchange, queue, key } => {
            let key = String::from_utf8_lossy(key);
            add(&[("exchange", &exchange.0), ("queue", &queue.0), ("key", &key)]);
        }
        Record::ExchangeBound { from, to, key } | Record::ExchangeUnbound { from, to, key } => {
            let key = String::from_utf8_lossy(key);
            add(&[("exchange", &from.0), ("to-exchange", &to.0), ("key", &key)]);
        }
        Record::ScheduleSet { namespace, name, definition, done_ms, .. } => {
            add(&[("namespace", &namespace.0), ("name", &name)]);
            add(&[("schedule", &definition), ("done-ms", &done_ms)]);
        }
        Record::ScheduleEnded { namespace, name } => {
            add(&[("namespace", &namespace.0), ("name", &name)]);
        }
        Record::ScheduleRan { namespace, name, done_ms, ran_ms } => {
            add(&[("namespace", &namespace.0), ("name", &name)]);
            add(&[("done-ms", &done_ms), ("ran-ms", &ran_ms)]);
        }
        _ => describe_messages(record, add),
    }
}

fn describe_exchange(spec: &ExchangeSpec, add: Add<'_>) {
    if spec.is_internal {
        add(&[("internal", &"yes")]);
    }
    if spec.auto_delete {
        add(&[("auto-delete", &"yes")]);
    }
    if let Some(alternate) = spec.alternate {
        add(&[("alternate", &alternate.0)]);
    }
}

fn describe_definition(definition: &Definition, add: Add<'_>) {
    match definition {
        Definition::Policy(namespace, rule) => {
            add(&[("namespace", &namespace.0), ("policy", &rule.name), ("pattern", &rule.pattern)]);
        }
        Definition::PolicyDeleted(namespace, name, _) => {
            add(&[("namespace", &namespace.0), ("deleted-policy", name)]);
        }
        // The settings are omitted, because they contain secrets.
        Definition::Push(namespace, name, push) => {
            add(&[("namespace", &namespace.0), ("push", name)]);
            if let Some(queue) = &push.queue {
                add(&[("from", queue)]);
            }
        }
        Definition::PushDeleted(namespace, name) => {
            add(&[("namespace", &namespace.0), ("deleted-push", name)]);
        }
        Definition::Home(id, change) => match change {
            HomeChange::Joined(node) => add(&[("home", id), ("joined", node)]),
            HomeChange::Ended => add(&[("home", id), ("ended", &true)]),
            HomeChange::Handled { link, .. } => add(&[("home", id), ("handled", link)]),
            HomeChange::Unlinked(link) => add(&[("home", id), ("unlinked", link)]),
            HomeChange::Owns(_, queue) => add(&[("home", id), ("owns", &queue.0)]),
        },
        Definition::Namespace(id, it) if it.is_deleted => add(&[("deleted-namespace", &id.0)]),
        Definition::Namespace(id, _) => add(&[("changed-namespace", &id.0)]),
        Definition::Layout(it) => add(&[("shards", &it.count), ("wanted", &it.wanted)]),
        Definition::Routes(_, changes) => add(&[("routes", &changes.len())]),
        // The entries are omitted, because they contain hashes.
        Definition::Accounts(_, changes) => add(&[("users-and-roles", &changes.len())]),
        Definition::Consumed(queue) => add(&[("consumed", &queue.0)]),
        Definition::Exchange(id, _) => add(&[("exchange", &id.0)]),
        Definition::Listeners { exchange, shards, are_added } => {
            let name = if *are_added { "listeners" } else { "removed-listeners" };
            add(&[("exchange", &exchange.0), (name, &list(shards.iter()))]);
        }
        Definition::Label { binding: (_, exchange, key), .. } => {
            add(&[("exchange", &exchange.0), ("labeled-binding", &String::from_utf8_lossy(key))]);
        }
    }
}

fn describe_messages(record: &Record<'_>, add: Add<'_>) {
    match *record {
        Record::Published { exchange, conditions, targets, origin, .. } => {
            add(&[("exchange", &exchange.0), ("stamp-ms", &conditions.admitted_ms)]);
            if conditions.deadline_ms != NEVER {
                add(&[("deadline-ms", &conditions.deadline_ms)]);
            }
            if conditions.not_before_ms > 0 {
                add(&[("not-before-ms", &conditions.not_before_ms)]);
            }
            if conditions.priority > 0 {
                add(&[("priority", &conditions.priority)]);
            }
            if let Some(Origin { queue, seq, cause }) = origin {
                add(&[("moved-from", &format!("{}:{seq}", queue.0)), ("cause", &cause.as_str())]);
            }
            add(&[("queues", &list(targets.iter().map(|queue| queue.0)))]);
        }
        Record::Settled { queue, cause, ranges } => {
            let messages = list(ranges.iter().map(range));
            add(&[("queue", &queue.0), ("cause", &cause.as_str()), ("messages", &messages)]);
        }
        Record::Acked { each } => {
            let each = each.iter().map(|(queue, seq)| format!("{}:{seq}", queue.0));
            add(&[("queue-messages", &list(each))]);
        }
        Record::Returned { queue, cause, time_ms, messages, .. } => {
            add(&[("queue", &queue.0), ("cause", &cause.map_or("unknown", ReturnCause::as_str))]);
            add(&[("time-ms", &time_ms), ("attempts", &list(messages.iter().map(returned)))]);
        }
        Record::Forked { from, to, first } => {
            add(&[("queue", &from.0), ("to-queue", &to.0), ("first", &first)]);
        }
        Record::Rewound { queue, first, below } => {
            add(&[("queue", &queue.0), ("messages", &range(&(first, below.saturating_sub(1))))]);
        }
        Record::KeyUsed { key: UsedKey { hash, seq, until_ms }, .. } => {
            add(&[
                ("key-hash", &format!("{hash:032x}")),
                ("message", &seq),
                ("until-ms", &until_ms),
            ]);
        }
        _ => {}
    }
}

/// Formats a message's number, its delivery count, and its failed attempts if there are any.
fn returned(Back { seq, attempts: Attempts { deliveries, failed }, .. }: &Back) -> String {
    match failed {
        0 => format!("{seq}:{deliveries}"),
        _ => format!("{seq}:{deliveries}:{failed}"),
    }
}

fn range((first, last): &(u64, u64)) -> String {
    if first == last { first.to_string() } else { format!("{first}..{last}") }
}

fn list(each: impl Iterator<Item: Display>) -> String {
    each.map(|one| one.to_string()).collect::<Vec<_>>().join(",")
}
