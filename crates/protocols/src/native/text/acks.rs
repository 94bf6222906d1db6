//! ACK, NACK, REJECT and EXTEND.

use crate::native::acks::AckBatch;
use crate::native::option::text;
use crate::native::text::{Handler, Token};
use courant::convert::id;
use courant::{Refused, Selector, Verdict};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Key, Options, Settle, Verb, decode};

/// Returns the ack commands at the start of the input, each with its size.
pub(super) fn leading_acks(mut input: &[u8]) -> impl Iterator<Item = (Settle<'_>, usize)> {
    std::iter::from_fn(move || match decode(input, &Limits::DEFAULT) {
        Decoded::Command { command: Command::Settle(settle), consumed } => {
            input = &input[consumed..];
            Some((settle, consumed))
        }
        _ => None,
    })
}

impl Handler {
    /// Adds an ack command to a batch. An error leaves the batch unchanged.
    pub(super) fn add_ack<'a>(
        &self,
        settle: &Settle<'_>,
        token: Token<'a>,
        batch: &mut AckBatch<Token<'a>>,
    ) -> Result<(), Refused> {
        let (verb, options) = (settle.verb, &settle.options);
        let (delay_ms, snooze_ms) = (options.number(Key::DelayMs), options.number(Key::Snooze));
        let fallback_ms = if verb == Verb::Nack { fallback_delay(options)? } else { None };
        let verdict = match (verb, delay_ms.or(fallback_ms), snooze_ms) {
            (Verb::Ack, ..) => Verdict::Ack,
            (Verb::Nack, None, None) if options.yes_no(Key::Requeue) == Some(false) => {
                Verdict::Reject
            }
            (Verb::Nack, None, None) => Verdict::Nack,
            (Verb::Nack, ..) if options.yes_no(Key::Requeue) == Some(false) => {
                let sentence = "requeue:no cannot be combined with delay: or snooze:";
                return Err(Refused::bad_option(sentence));
            }
            (Verb::Nack, Some(ms), None) => Verdict::NackFor(ms),
            (Verb::Nack, None, Some(ms)) => Verdict::Snooze(ms),
            (Verb::Nack, Some(_), Some(_)) => {
                return Err(Refused::bad_option("delay: cannot be combined with snooze:"));
            }
            (Verb::Reject, ..) => Verdict::Reject,
            _ => Verdict::Extend(settle.options.number(Key::Ms)),
        };
        let (reason, before) = (text(options, Key::Reason)?, batch.verdicts.all.len());
        batch.verdicts.all.extend(settle.handles().map(|handle| (id::selector(handle), verdict)));
        if let Some(Selector::One(handle)) = settle.upto().map(id::selector) {
            batch.verdicts.all.push((Selector::UpTo(handle), verdict));
        }
        if fallback_ms.is_some() {
            self.session.prefer_retry_delay(&mut batch.verdicts.all[before..]);
        }
        batch.verdicts.explain(before, reason.unwrap_or_default());
        batch.end_command(token, options.confirm_synced());
        Ok(())
    }

    /// Runs consecutive ack commands as one batch, and waits for the results of all shards.
    pub(super) async fn run_acks(&mut self, input: &[u8]) {
        let mut batch = AckBatch::default();
        for (settle, _) in leading_acks(input) {
            let token = self.next_token(&Command::Settle(settle));
            if let Err(refused) = self.add_ack(&settle, token, &mut batch) {
                self.acknowledge_checked(&mut batch).await;
                let _ = self.reject(refused, token);
            }
        }
        self.acknowledge_checked(&mut batch).await;
    }
}

/// Returns the `fallback_delay` of a NACK.
fn fallback_delay(options: &Options<'_>) -> Result<Option<u64>, Refused> {
    let Some(ms) = options.number(Key::FallbackDelay) else { return Ok(None) };
    let has_delay = options.get(Key::DelayMs).or(options.get(Key::Snooze)).is_some();
    if has_delay || options.yes_no(Key::Requeue) == Some(false) {
        let sentence = "fallback_delay: cannot be combined with delay:, snooze: or requeue:no";
        return Err(Refused::bad_option(sentence));
    }
    Ok(Some(ms))
}

/// Returns the message ID and the lease of a selector, as a client writes them.
pub(super) fn handle_text(selector: Selector) -> String {
    let (seq, lease) = match selector {
        Selector::One(handle) | Selector::UpTo(handle) => (handle.seq, Some(handle.lease.0)),
        Selector::Message(seq) => (seq, None),
    };
    courant_wire::Handle { id: courant_wire::MessageId { shard: 0, seq }, lease }.to_string()
}
