//! Creates the spans of published messages.

use super::ShardSession;
use super::publish::{Outgoing, Published};
use crate::stats::span::{Span, Step, TraceContext};
use courant_engine::Refusal;

impl ShardSession {
    /// Creates the spans of a batch whose admission started at `start_ns`.
    #[cold]
    pub(crate) fn trace_publishes(
        &self,
        start_ns: u64,
        batch: &[Outgoing<'_>],
        outcomes: &[Result<Published, Refusal>],
    ) {
        let (counters, mut guard) = (&self.shard.stats, None);
        for (message, outcome) in batch.iter().zip(outcomes) {
            let Some(parent) = TraceContext::sampled(message.properties) else { continue };
            let state = &mut **guard.get_or_insert_with(|| self.shard.lock());
            let Some(tracer) = &mut state.tracer else { return };
            let span = tracer.begin((Step::Publish, parent), &self.outbox.client, counters);
            let Some(span) = span else { continue };
            let span = Span {
                start_ns,
                destination: self.name_of(message.to).to_owned(),
                message: outcome.ok().and_then(|published| published.id),
                payload_bytes: message.payload.len(),
                outcome: match outcome {
                    Ok(published) if published.is_duplicate => "duplicate",
                    Ok(published) if published.is_unroutable => "unroutable",
                    Ok(_) => "published",
                    Err(refusal) => refusal.name(),
                },
                is_failure: outcome.is_err(),
                ..span
            };
            match outcome.ok().and_then(|published| published.after) {
                Some(ticket) if ticket > state.applied => {
                    tracer.publishes.insert((ticket, span.id), span);
                }
                _ => tracer.end(span, counters),
            }
        }
    }
}
