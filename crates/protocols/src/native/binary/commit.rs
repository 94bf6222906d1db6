//! COMMIT, which applies a group of PUBLISH and SETTLE frames atomically.

use crate::native::acks::AckBatch;
use crate::native::binary::Handler;
use crate::native::binary::publish::add_messages;
use crate::native::transaction::OPERATIONS_MAX;
use crate::publish::Batch;
use crate::refusal::invalid_frame;
use courant::{ConfirmLevel, Operation, Refusal, Refused};
use courant_wire::Limits;
use courant_wire::binary::{Command, Decoded, Verdict, WireError, decode};

const OTHER_FRAME: &str = "COMMIT can contain only PUBLISH and SETTLE frames";

impl Handler {
    /// Commits a transaction, and returns the fields of the reply.
    pub(super) async fn commit(&mut self, frames: &[u8]) -> Result<Vec<u8>, Refused> {
        let bad = |what| Refused::about(Refusal::BadFrame, what);
        let (mut at, mut messages, mut acks) = (0, Batch::default(), AckBatch::default());
        while at < frames.len() {
            let rest = frames.get(at..).unwrap_or_default();
            let (command, consumed) = match decode(rest, &Limits::DEFAULT) {
                Decoded::Command { command, consumed, .. } => (command, consumed),
                Decoded::Refused { error: WireError::Line(_), .. } => return Err(bad(OTHER_FRAME)),
                Decoded::Refused { error, .. } => return Err(invalid_frame(&error)),
                Decoded::Incomplete { .. } => return Err(bad("COMMIT contains a truncated frame")),
            };
            at += consumed;
            match command {
                Command::Publish(publish) => {
                    let to = publish.head.destination;
                    let to = (to.kind, to.name()?);
                    self.first_use.provide(&mut self.session, to, Operation::Publish).await?;
                    let to = self.find(&publish.head.destination)?;
                    if let Some(name) = publish.job_queue {
                        self.session.add_job_queue(name);
                    }
                    add_messages(&mut messages, publish, to, ConfirmLevel::Committed);
                }
                Command::Settle(settle) if !matches!(settle.verdict, Verdict::Extend { .. }) => {
                    self.add_ack(0, &settle, &mut acks);
                }
                _ => return Err(bad(OTHER_FRAME)),
            }
            if messages.len() + acks.verdicts.all.len() > OPERATIONS_MAX {
                return Err(bad("COMMIT contains more than 10,000 messages and handles"));
            }
        }
        self.commit_batches(&messages, &acks.verdicts).await
    }
}
