//! COMMIT, which applies a group of PUBLISH and SETTLE frames atomically.

use crate::native::binary::handler::Handler;
use crate::native::binary::publish::add_messages;
use crate::native::binary::settle::SettleBatch;
use crate::native::transaction::{self, OPERATIONS_MAX};
use crate::publish::{Batch, Scratch};
use crate::refusal::Refused;
use courant::{ConfirmLevel, Operation, Refusal};
use courant_wire::Limits;
use courant_wire::binary::{Command, Decoded, Verdict, decode};

impl Handler {
    /// Does it, and gives the words of the answer.
    pub(super) async fn commit(&mut self, frames: &[u8]) -> Result<Vec<u8>, Refused> {
        let bad = |what| Refused::about(Refusal::BadFrame, what);
        let (mut at, mut messages, mut settles) =
            (0, Batch::<(), _>::default(), SettleBatch::default());
        while at < frames.len() {
            let rest = frames.get(at..).unwrap_or_default();
            let (command, consumed) = match decode(rest, &Limits::DEFAULT) {
                Decoded::Command { command, consumed, .. } => (command, consumed),
                Decoded::Refused { error, .. } => return Err(Refused::from(&error)),
                Decoded::Incomplete { .. } => return Err(bad("COMMIT contains a truncated frame")),
            };
            at += consumed;
            match command {
                Command::Publish(publish) => {
                    let to = publish.head.destination;
                    let to = (to.kind, to.name()?);
                    self.first_use.provide(&mut self.session, to, Operation::Publish).await?;
                    let to = self.find(&publish.head.destination)?;
                    add_messages(&mut messages, publish, to, ConfirmLevel::Committed);
                }
                Command::Settle(settle) if !matches!(settle.verdict, Verdict::Extend { .. }) => {
                    settles.add(&self.session, 0, &settle);
                }
                _ => return Err(bad("COMMIT can contain only PUBLISH and SETTLE frames")),
            }
            if messages.len() + settles.verdicts().len() > OPERATIONS_MAX {
                return Err(bad("COMMIT contains more than 10,000 messages and handles"));
            }
        }
        let mut scratch = Scratch::default();
        let messages = messages.messages(&self.session, &mut scratch);
        let words = transaction::commit(&mut self.session, messages, settles.verdicts()).await;
        self.publisher.evict_destinations(&mut self.session);
        words
    }
}
