//! Formats the report about a data directory as text or JSON.

use std::io::{self, Write};

use courant::inspect::{Damage, Fault, Gap, Outcome, QueueDetails, QueueSeen, RecordSeen, Report};
use courant::persistent::RECEIPTS;
use courant::{MessageId, QueuePolicies};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::item;
use crate::visible;

/// The report of an inspection, together with the details of its queues.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Contents {
    #[deref]
    pub(crate) report: Report,
    pub(crate) details: Vec<QueueDetails>,
    /// The namespace and the name of each push subscription.
    pub(crate) pushes: Vec<(String, String)>,
    /// Whether the data is inside a backup file.
    pub(crate) is_backup: bool,
}

impl Contents {
    /// Returns the queues with their details.
    pub(crate) fn each_queue(&self) -> impl Iterator<Item = (&QueueSeen, &QueueDetails)> {
        self.report.queues.iter().zip(&self.details)
    }

    /// Returns the queues that totals include, which omits the receipts of outbox relays.
    fn counted(&self) -> impl Iterator<Item = (&QueueSeen, &QueueDetails)> {
        self.each_queue().filter(|(queue, _)| !queue.name.starts_with(RECEIPTS))
    }

    /// Returns the number of queues.
    pub(crate) fn queue_count(&self) -> u64 {
        self.counted().count() as u64
    }

    /// Returns the number of messages in all queues.
    pub(crate) fn queued(&self) -> u64 {
        self.counted().map(|(queue, details)| messages(queue, details)).sum()
    }
}

/// Returns the number of messages in a queue. Without a running broker, none is unacked.
pub(crate) fn messages(queue: &QueueSeen, details: &QueueDetails) -> u64 {
    queue.ready + details.delayed
}

/// Returns a queue's name, with its namespace unless that is the default.
pub(crate) fn queue_name(queue: &QueueSeen, details: &QueueDetails) -> String {
    match details.namespace.as_str() {
        "/" => queue.name.clone(),
        namespace => format!("{} (namespace {namespace})", queue.name),
    }
}

/// A message id as clients see it.
pub(crate) fn id(id: MessageId) -> String {
    courant_wire::MessageId { shard: id.shard, seq: id.seq }.to_string()
}

/// Bytes in a readable unit.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut tenths, mut unit) = (u128::from(bytes) * 10, 0);
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths = (tenths + 512) / 1024;
        unit += 1;
    }
    let name = UNITS.get(unit).copied().unwrap_or_default();
    match unit {
        0 => format!("{bytes} {name}"),
        _ => format!("{}.{} {name}", tenths / 10, tenths % 10),
    }
}

/// A number with its noun.
pub(crate) fn plural(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Returns the settings of a queue that differ from the defaults, as DECLARE spells them.
pub(crate) fn policies(options: &QueuePolicies) -> Vec<(&'static str, String)> {
    options.chosen().map(|(policy, value)| (policy.name, policy.text(&value))).collect()
}

/// Writes text or JSON to stdout, with terminal control characters escaped. A closed pipe is not
/// an error.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    print_verbatim(&visible::lines(text))
}

/// Prints one line of JSON.
pub(crate) fn print_json(object: &impl Serialize) -> anyhow::Result<()> {
    print(&format!("{}\n", serde_json::to_string(object)?))
}

/// Prints a result as one line of JSON, or else as `text`.
pub(crate) fn print_either(json: bool, object: &impl Serialize, text: &str) -> anyhow::Result<()> {
    if json { print_json(object) } else { print(text) }
}

/// Writes to stdout without escaping. A closed pipe is not an error.
pub(crate) fn print_verbatim(text: &str) -> anyhow::Result<()> {
    unless_left(write_stdout(text.as_bytes()))
}

/// Writes bytes to stdout and flushes them.
pub(crate) fn write_stdout(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush())
}

/// Writes a warning to stderr. A command continues even if nobody reads its warnings.
pub(crate) fn warn(sentence: &str) {
    let _ = writeln!(io::stderr(), "courant: warning: {}", visible::one_line(sentence));
}

/// Ignores the error from a closed pipe.
pub(crate) fn unless_left(written: io::Result<()>) -> anyhow::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Describes the data that a corrupt range affects, one item per line.
pub(crate) fn concerned(report: &Contents, fault: &Fault) -> Vec<String> {
    if let Damage::Body { lane, seq } = fault.at.what {
        if lane.0 & 0x8000 != 0 {
            return vec![format!("snapshot page {}", seq.0)];
        }
        let message = MessageId { shard: lane.0, seq: seq.0 };
        let queues = report.each_queue().filter(|(queue, _)| queue.lost.contains(&message));
        let queues: Vec<_> = queues.map(|(queue, details)| queue_name(queue, details)).collect();
        let message = id(message);
        return vec![match queues.as_slice() {
            [] if report.unknown.is_some() => format!("message {message}"),
            [] => format!("message {message}, which is no longer in any queue"),
            [one] => format!("message {message} in queue {one}"),
            many => format!("message {message} in queues {}", many.join(", ")),
        }];
    }
    if fault.gaps.is_empty() {
        return Vec::new();
    }
    let mut lines = Vec::new();
    if let Some(count) = fault.frames {
        lines.push(format!("{} missing", plural(count, "record is", "records are")));
    }
    lines.extend(fault.gaps.iter().map(gap));
    lines
}

fn gap(gap: &Gap) -> String {
    let shard = gap.lane.0 & 0x7fff;
    let of_state = gap.lane.0 != shard;
    let name = |seq: u64| {
        if of_state { seq.to_string() } else { id(MessageId { shard, seq }) }
    };
    let what = if of_state { "snapshot pages" } else { "records and messages" };
    match (gap.above.0, gap.below) {
        (0, Some(below)) => format!("{what} before {} may be missing", name(below.0)),
        (above, Some(below)) => {
            format!("{what} between {} and {} may be missing", name(above), name(below.0))
        }
        (above, None) => format!("{what} after {} may be missing", name(above)),
    }
}

/// Returns the complete report as JSON.
pub(crate) fn json(report: &Contents) -> Value {
    let segments = report.log.segments.iter().zip(&report.live_bytes).map(|(segment, live)| {
        let lanes = segment.lanes.iter().map(|span| {
            json!({"lane": span.lane.0, "first_seq": span.first.0, "last_seq": span.last.0,
                "frames": span.frames})
        });
        json!({"file": segment.file, "id": segment.id, "generation": segment.generation,
            "file_bytes": segment.file_bytes, "used_bytes": segment.used_bytes,
            "live_bytes": live, "dead_bytes": segment.used_bytes.saturating_sub(*live),
            "full": segment.is_full, "lanes": lanes.collect::<Vec<_>>()})
    });
    let queues = report.each_queue().map(|(queue, details)| {
        let policies = policies(&queue.policies).into_iter();
        let policies = policies
            .map(|(key, value)| (key.to_owned(), item::json(item::setting_kind(key), &value)));
        json!({"name": queue.name, "namespace": details.namespace,
            "messages": messages(queue, details), "delayed": details.delayed, "bytes": queue.bytes,
            "policies": policies.collect::<Value>(),
            "oldest": queue.oldest.map(id), "lost": queue.lost_count,
            "lost_ids": queue.lost.iter().map(|lost| id(*lost)).collect::<Vec<_>>(),
            "unread": queue.unread})
    });
    let origins = report.log.origins.iter();
    let origins = origins.map(|(lane, seq)| json!({"lane": lane.0, "origin": seq.0}));
    let torn = report.log.torn.as_ref();
    let snapshot = report.snapshot.as_ref();
    json!({
        "whole": report.is_whole(),
        "closed": report.log.clean,
        "records": report.records,
        "messages": report.messages,
        "queued_messages": report.queued(),
        "segments": segments.collect::<Vec<_>>(),
        "origins": origins.collect::<Vec<_>>(),
        "queues": queues.collect::<Vec<_>>(),
        "snapshot": snapshot.map(|snapshot| {
            json!({"pages": snapshot.pages, "covers": id(snapshot.covers)})
        }),
        "torn": torn.map(|torn| {
            json!({"file": torn.file, "offset": torn.offset, "bytes": torn.bytes})
        }),
        "damage": report.log.faults.iter().map(|fault| damage(report, fault)).collect::<Vec<_>>(),
        "unknown": report.unknown.as_ref().map(ToString::to_string),
    })
}

fn damage(report: &Report, fault: &Fault) -> Value {
    let what = match fault.at.what {
        Damage::Manifest => "manifest",
        Damage::Checkpoint => "checkpoint",
        Damage::Index => "index",
        Damage::Missing => "missing",
        Damage::Segment => "segment",
        Damage::Batch => "batch",
        Damage::Head => "head",
        Damage::Body { .. } => "body",
    };
    let outcome = match fault.outcome {
        Outcome::Mended => "mended",
        Outcome::Unseen => "unseen",
        Outcome::Reported => "parked",
        Outcome::Refused => "refused",
    };
    let message = match fault.at.what {
        Damage::Body { lane, seq } if lane.0 & 0x8000 == 0 => {
            Some(id(MessageId { shard: lane.0, seq: seq.0 }))
        }
        _ => None,
    };
    let gaps = fault.gaps.iter().map(|gap| {
        json!({"lane": gap.lane.0, "above_seq": gap.above.0,
            "below_seq": gap.below.map(|below| below.0)})
    });
    json!({"file": fault.at.file, "offset": fault.at.offset, "bytes": fault.at.bytes,
        "what": what, "why": fault.why, "at_start": outcome, "message": message,
        "queues": report.queues_of(fault), "missing_records": fault.frames,
        "gaps": gaps.collect::<Vec<_>>()})
}

/// One record as a line.
pub(crate) fn record_json(record: &RecordSeen) -> String {
    let fields = record.fields.iter();
    let fields = fields.map(|(name, value)| ((*name).to_owned(), Value::from(value.as_str())));
    json!({"file": record.file, "offset": record.offset, "kind": record.kind,
        "lane": record.lane, "seq": record.seq, "term": record.term,
        "fields": fields.collect::<serde_json::Map<_, _>>(),
        "body_bytes": record.body_bytes, "body_intact": record.body_is_intact})
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        for (bytes, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1536, "1.5 KiB"),
            (64 << 20, "64.0 MiB"),
            (u64::MAX, "16777216.0 TiB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }
}
