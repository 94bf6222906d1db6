//! Transactions: the PUB, ACK, NACK and REJECT commands between BEGIN and COMMIT apply atomically.
//!
//! Each command gets an OK and is buffered as it was received. COMMIT decodes the commands again.

use crate::native::text::command::SettleBatch;
use crate::native::text::handler::Handler;
use crate::native::text::publish::{add_message, destination_of, message};
use crate::native::transaction::{self, BYTES_MAX, OPERATIONS_MAX};
use crate::publish::{Batch, Scratch};
use crate::refusal::Refused;
use courant::{ConfirmLevel, Operation, Outgoing, Refusal};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, decode};

/// Commands that wait for COMMIT.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    bytes: Vec<u8>,
    commands: usize,
}

impl Transaction {
    /// Returns true if a command waits for COMMIT.
    pub(super) fn takes(command: &Command<'_>) -> bool {
        let is_settle = matches!(command, Command::Ack(_) | Command::Nack(_) | Command::Reject(_));
        is_settle || matches!(command, Command::Publish(_))
    }

    /// Keeps a command as it came.
    pub(super) fn add(&mut self, command: &[u8]) -> Result<(), Refused> {
        if self.commands >= OPERATIONS_MAX || self.bytes.len() + command.len() > BYTES_MAX {
            let sentence = "the transaction is too large. Commit more often".to_owned();
            return Err(Refused { refusal: Refusal::TooManyInFlight, sentence, closes: false });
        }
        self.bytes.extend_from_slice(command);
        self.commands += 1;
        Ok(())
    }
}

impl Handler {
    /// Does what was kept, and gives the words of the answer.
    pub(super) async fn commit(&mut self) -> Result<Vec<u8>, Refused> {
        let Some(transaction) = self.transaction.take() else {
            let sentence = "there is no transaction to commit. Send BEGIN first".to_owned();
            return Err(Refused { refusal: Refusal::BadOption, sentence, closes: false });
        };
        let (mut at, mut publishes, mut settles) =
            (0, Batch::<(), _>::default(), SettleBatch::default());
        while let Some(Decoded::Command { command, consumed }) =
            transaction.bytes.get(at..).map(|rest| decode(rest, &Limits::DEFAULT))
        {
            at += consumed;
            match &command {
                Command::Publish(publish) => {
                    let mut buffer = Vec::new();
                    let to = (publish.destination.kind, publish.destination.name(&mut buffer)?);
                    self.first_use.provide(&mut self.session, to, Operation::Publish).await?;
                    let to = destination_of(&mut self.session, publish)?;
                    let committed =
                        Outgoing { level: ConfirmLevel::Committed, ..message(to, publish) };
                    add_message(&mut publishes, committed, &publish.options)?;
                }
                Command::Ack(settle) | Command::Nack(settle) | Command::Reject(settle) => {
                    self.add_settle(command.verb(), settle, 0, &mut settles)?;
                }
                _ => {}
            }
        }
        let mut scratch = Scratch::default();
        let messages = publishes.messages(&self.session, &mut scratch);
        let words = transaction::commit(&mut self.session, messages, settles.verdicts()).await;
        self.publisher.evict_destinations(&mut self.session);
        words
    }
}
