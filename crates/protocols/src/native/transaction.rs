//! Commits a client's publishes and acknowledgments atomically.

use crate::native::admin::fields;
use crate::refusal::Refused;
use courant::{Outgoing, Selector, Session, TransactionError, Verdict};
use courant_wire::MessageId;

/// Operations that may be done together.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// Bytes of commands that may.
pub(crate) const BYTES_MAX: usize = 64 << 20;

/// Does it, and waits until it is on disk. Gives the words of the answer: how many messages and
/// verdicts there were, and the id of each message in order.
pub(crate) async fn commit(
    session: &mut Session,
    messages: &[Outgoing<'_>],
    verdicts: &[(Selector, Verdict)],
) -> Result<Vec<u8>, Refused> {
    let committed = session.commit(messages, verdicts).await;
    committed.map_err(|TransactionError { place, refusal }| {
        let subject =
            match (messages.get(place), verdicts.get(place.saturating_sub(messages.len()))) {
                (Some(message), _) => session.name_of(message.to).to_owned(),
                (None, Some(_)) => "one of these deliveries".to_owned(),
                (None, None) => "this".to_owned(),
            };
        let refused = Refused::about(refusal, &subject);
        Refused { sentence: format!("nothing was done: {}", refused.sentence), ..refused }
    })?;
    Ok(fields(|line| {
        let line = line.number("messages", messages.len() as u64);
        let line = line.number("settled", verdicts.len() as u64);
        let ids = session.outcomes().iter().filter_map(|outcome| outcome.ok()?.id);
        ids.fold(line, |line, id| line.id("msg_id", MessageId { shard: id.shard, seq: id.seq }))
    }))
}
