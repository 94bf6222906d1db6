//! ACK, NACK, REJECT and EXTEND for the deliveries of other shards.
//!
//! Their results take a round trip. Such a command therefore runs as one that may wait, together
//! with the acknowledgments that follow it.

use crate::native::text::command::SettleBatch;
use crate::native::text::handler::Handler;
use courant::Selector;
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Settle, decode};

/// Returns the arguments of an ACK, NACK, REJECT or EXTEND.
pub(super) fn settle_of<'c, 'a>(command: &'c Command<'a>) -> Option<&'c Settle<'a>> {
    match command {
        Command::Ack(settle)
        | Command::Nack(settle)
        | Command::Reject(settle)
        | Command::Extend(settle) => Some(settle),
        _ => None,
    }
}

/// Returns the first command and its size, if it is an acknowledgment.
fn first_ack(input: &[u8]) -> Option<(Command<'_>, usize)> {
    match decode(input, &Limits::DEFAULT) {
        Decoded::Command { command, consumed } if settle_of(&command).is_some() => {
            Some((command, consumed))
        }
        _ => None,
    }
}

impl Handler {
    /// Returns true if a command has a handle of another shard.
    #[inline]
    pub(super) fn is_elsewhere(&self, settle: &Settle<'_>) -> bool {
        let session = &self.session;
        let is_elsewhere =
            |it: courant_wire::Handle| session.is_elsewhere(Selector::Message(it.id.seq));
        session.is_sharded() && settle.handles().chain(settle.upto()).any(is_elsewhere)
    }

    /// Returns the size of the acknowledgments at the start of the input that can run together.
    pub(super) fn remote_ack_bytes(&self, input: &[u8]) -> usize {
        if !self.session.is_sharded() || self.transaction.is_some() {
            return 0;
        }
        let mut at = 0;
        while let Some((_, size)) = input.get(at..).and_then(first_ack) {
            at += size;
        }
        at
    }

    /// Runs consecutive acknowledgments as one batch, and waits for the results of all shards.
    pub(super) async fn run_settles(&mut self, input: &[u8]) {
        let (mut at, mut batch, mut is_synced) = (0, SettleBatch::default(), false);
        while let Some((command, size)) = input.get(at..).and_then(first_ack)
            && let Some(settle) = settle_of(&command)
        {
            at += size;
            let ordinal = self.ordinals.assign();
            match self.add_settle(command.verb(), settle, ordinal, &mut batch) {
                Ok(()) => is_synced |= settle.options.confirm_synced(),
                Err(refused) => {
                    self.settle_checked(&mut batch, std::mem::take(&mut is_synced)).await;
                    let named = (!self.is_verbose).then_some((command.verb(), ordinal));
                    self.send_refusal(&refused, command.req(), named);
                }
            }
        }
        self.settle_checked(&mut batch, is_synced).await;
        self.session.outbox().flush_news();
        self.consumer.pause(&self.session).await;
    }

    async fn settle_checked(&mut self, batch: &mut SettleBatch<'_>, is_synced: bool) {
        if !batch.is_empty() {
            let session = &mut self.session;
            let after = self.consumer.settle_checked(session, &batch.verdicts, is_synced).await;
            self.answer_settles(batch, after);
        }
    }
}
