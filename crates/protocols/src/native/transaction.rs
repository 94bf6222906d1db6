//! Commits a client's publishes and acknowledgments atomically.

use crate::native::admin::fields;
use crate::publish;
use crate::refusal::Refused;
use courant::{Outgoing, Refusal, Selector, Session, TransactionError, Verdict};
use courant_wire::MessageId;

/// The most operations in one transaction.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// The largest total size of a transaction's commands, in bytes.
pub(crate) const BYTES_MAX: usize = 64 << 20;

/// Commits a transaction and waits until it is on disk. Returns the fields of the reply: the number
/// of messages and of acks, and the ID of each message in order.
pub(crate) async fn commit(
    session: &mut Session,
    messages: &[Outgoing<'_>],
    verdicts: &[(Selector, Verdict)],
) -> Result<Vec<u8>, Refused> {
    let committed = session.commit(messages, verdicts).await;
    committed.map_err(|TransactionError { place, refusal }| {
        let to = messages.get(place).map(|message| message.to);
        let refused = match to.and_then(|to| session.bound_queue_rejection(to, refusal)) {
            Some(refused) => refused.into(),
            None if refusal == Refusal::CrossShard => Refused::about(refusal, "it"),
            None => Refused::about(refusal, to.map_or("", |to| session.name_of(to))),
        };
        Refused {
            sentence: format!("the transaction was rolled back: {}", refused.sentence),
            ..refused
        }
    })?;
    Ok(fields(|line| {
        let line = line.number("messages", messages.len() as u64);
        let line = line.number("settled", verdicts.len() as u64);
        let ids = publish::committed(session).filter_map(|published| published.id);
        ids.fold(line, |line, id| line.id("msg_id", MessageId { shard: id.shard, seq: id.seq }))
    }))
}
