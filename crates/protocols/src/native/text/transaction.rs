//! Transactions: the PUB, ACK, NACK and REJECT commands between BEGIN and COMMIT apply atomically.
//!
//! Each command gets an OK and is buffered as it was received. COMMIT decodes the commands again.

use crate::native::text::command::SettleBatch;
use crate::native::text::handler::Handler;
use crate::native::text::publish::prepare;
use crate::native::transaction::{self, BYTES_MAX, OPERATIONS_MAX};
use crate::refusal::Refused;
use courant::{ConfirmLevel, Operation, Outgoing, Refusal};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Key, decode};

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
        let (mut at, mut publishes, mut settles) = (0, Vec::new(), SettleBatch::default());
        while let Some(Decoded::Command { command, consumed }) =
            transaction.bytes.get(at..).map(|rest| decode(rest, &Limits::DEFAULT))
        {
            at += consumed;
            match &command {
                Command::Publish(publish) => {
                    let mut buffer = Vec::new();
                    let to = (publish.destination.kind, publish.destination.name(&mut buffer)?);
                    self.first_use.provide(&mut self.session, to, Operation::Publish).await?;
                    let (to, said) = prepare(&mut self.session, publish)?;
                    publishes.push((to, said, *publish));
                }
                Command::Ack(settle) | Command::Nack(settle) | Command::Reject(settle) => {
                    self.add_settle(command.verb(), settle, 0, &mut settles)?;
                }
                _ => {}
            }
        }
        let headers: Vec<_> = publishes.iter().map(|(_, said, _)| said.headers()).collect();
        let all = publishes.iter().zip(&headers);
        let properties: Vec<_> = all.map(|((_, said, _), own)| said.properties(own)).collect();
        let messages: Vec<_> = publishes
            .iter()
            .zip(&properties)
            .map(|((to, _, publish), properties)| Outgoing {
                to: *to,
                properties,
                payload: publish.body,
                level: ConfirmLevel::Committed,
                is_durable: publish.options.yes_no(Key::Durable).unwrap_or(true),
            })
            .collect();
        let words = transaction::commit(&mut self.session, &messages, settles.verdicts()).await;
        self.session.forget_destinations();
        self.last_destination.word = None;
        words
    }
}
