//! Transactions: the PUB, ACK, NACK and REJECT commands between BEGIN and COMMIT apply atomically.
//!
//! Each command gets an OK and is buffered as it was received. COMMIT decodes the commands again.

use crate::native::acks::AckBatch;
use crate::native::text::publish::{add_message, destination_of, message};
use crate::native::text::{Handler, Token};
use crate::native::transaction::{BYTES_MAX, OPERATIONS_MAX};
use crate::publish::Batch;
use courant::{ConfirmLevel, Operation, Outgoing, Refusal, Refused};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Verb, decode};

/// Commands that wait for COMMIT.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    bytes: Vec<u8>,
    commands: usize,
}

impl Transaction {
    /// Returns true if a command waits for COMMIT.
    pub(super) fn takes(command: &Command<'_>) -> bool {
        let is_settle = matches!(command, Command::Settle(it) if it.verb != Verb::Extend);
        is_settle || matches!(command, Command::Publish(_))
    }

    /// Keeps a command as it came.
    pub(super) fn add(&mut self, command: &[u8]) -> Result<(), Refused> {
        if self.commands >= OPERATIONS_MAX || self.bytes.len() + command.len() > BYTES_MAX {
            let sentence = "the transaction is too large. Commit more often".to_owned();
            return Err(Refused::new(Refusal::TooManyInFlight, sentence));
        }
        self.bytes.extend_from_slice(command);
        self.commands += 1;
        Ok(())
    }
}

impl Handler {
    /// Ends the open transaction for an `action`, and returns its commands.
    pub(super) fn take_transaction(&mut self, action: &str) -> Result<Vec<u8>, Refused> {
        let message = || format!("there is no transaction to {action}. Send BEGIN first");
        let transaction = self.dialect.transaction.take();
        transaction.map(|it| it.bytes).ok_or_else(|| Refused::bad_option(message()))
    }

    /// Commits the open transaction, and returns the fields of the reply.
    pub(super) async fn commit(&mut self) -> Result<Vec<u8>, Refused> {
        let commands = self.take_transaction("commit")?;
        let (mut at, mut publishes, mut acks) = (0, Batch::default(), AckBatch::default());
        while let Some(Decoded::Command { command, consumed }) =
            commands.get(at..).map(|rest| decode(rest, &Limits::DEFAULT))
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
                Command::Settle(ack) => self.add_ack(ack, Token::default(), &mut acks)?,
                _ => {}
            }
        }
        self.commit_batches(&publishes, &acks.verdicts).await
    }
}
