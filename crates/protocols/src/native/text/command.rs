//! Runs the commands that may have to wait: all but PUB, the acks, PING and PONG.

use crate::native::admin;
use crate::native::consume::{NewSubscription, settling};
use crate::native::option::text;
use crate::native::text::Handler;
use crate::native::text::encoder::{Lines, write_message};
use crate::native::text::transaction::Transaction;
use crate::net::log::End;
use crate::net::protocol::Next;
use courant::{Refusal, Refused, SubscribeOptions};
use courant_wire::text::{Command, Destination, Key, Line, Options, reply};

impl Handler {
    /// Runs a command and writes its replies.
    pub(super) async fn run_command(&mut self, command: &Command<'_>) -> Result<Next, Refused> {
        if !matches!(command, Command::Begin { .. } | Command::Commit { .. }) {
            self.finish_commits().await?;
        }
        let req = command.req();
        // The fields of an OK that is sent even if the connection is not verbose.
        let mut fields = None;
        match command {
            Command::Subscribe { destination, options } => {
                return self.run_subscribe(destination, options).await.map(|()| Next::Go);
            }
            Command::Unsubscribe { sub_id, .. } => {
                self.consumer.unsubscribe(&mut self.session, sub_id)?;
                self.session.commit_deletions().await;
            }
            Command::Credit { sub_id: Some(sub_id), n: Some(n), .. } => {
                self.consumer.credit(&mut self.session, sub_id, *n)?;
            }
            Command::Credit { n, options, .. } => {
                self.session.set_credit(*n, options.number(Key::Bytes));
            }
            Command::Get { destination, options } => {
                let count = self.run_get(destination, options).await?;
                fields = Some(admin::fields(|line| line.number("count", count.into())));
            }
            Command::Quit { .. } => {
                Line::ok(&mut self.replies, req).end();
                return Ok(Next::Close(End::Quit));
            }
            Command::Begin { .. } if self.dialect.transaction.is_some() => {
                let message = "a transaction is already open. Send COMMIT or ROLLBACK first";
                return Err(Refused::bad_option(message));
            }
            Command::Begin { .. } => self.dialect.transaction = Some(Transaction::default()),
            Command::Rollback { .. } => drop(self.take_transaction("roll back")?),
            Command::Commit { .. } => fields = Some(self.commit().await?),
            Command::Connect { .. } => return Err(Refusal::AlreadyConnected.into()),
            _ => {
                let words = admin::run(&mut self.session, command).await?;
                for item in &words.items {
                    self.replies.extend([b"ITEM", &item[..], b"\n"].into_iter().flatten());
                }
                let is_passive = command.options().yes_no(Key::Passive) == Some(true);
                fields = Some(words.ok).filter(|fields| is_passive || !fields.is_empty());
            }
        }
        match fields {
            Some(fields) => {
                Line::ok(&mut self.replies, req).end();
                self.replies.splice(self.replies.len() - 1..self.replies.len() - 1, fields);
            }
            None => self.dialect.write_ok(&mut self.replies, req),
        }
        Ok(Next::Go)
    }

    async fn run_subscribe(
        &mut self,
        destination: &Destination<'_>,
        options: &Options<'_>,
    ) -> Result<(), Refused> {
        let (mut buffer, given) = (Vec::new(), options.token(Key::SubId));
        let name = destination.name(&mut buffer)?;
        let key = text(options, Key::RoutingKey)?.unwrap_or_default();
        let subscriber = text(options, Key::Name)?;
        let sub_id = &given.map_or_else(|| self.consumer.unused_id().into_bytes(), <[u8]>::to_vec);
        let credit = options.number(Key::Credit).and_then(|credit| u32::try_from(credit).ok());
        let is_live = options.is_live();
        let new = NewSubscription {
            sub_id,
            kind: destination.kind,
            name,
            key: key.as_bytes(),
            is_live,
            subscriber: subscriber.as_deref(),
            options: SubscribeOptions {
                credit: credit.unwrap_or(SubscribeOptions::default().credit),
                settling: settling(options.is_auto()),
                visibility_ms: options.number(Key::Visibility),
                credit_bytes: options.number(Key::CreditBytes),
            },
            priority: options
                .number(Key::Priority)
                .map_or(0, |it| it.try_into().unwrap_or(i32::MAX)),
        };
        let mut prefix = Vec::new();
        if is_live {
            reply::live_prefix(&mut prefix, &spelling(destination), given);
        } else {
            reply::msg_prefix(&mut prefix, &spelling(destination), Some(sub_id), None);
        }
        self.subscribe::<Lines>(new, |_| prefix).await?;
        match given {
            None => Line::ok(&mut self.replies, options.req()).token("sub_id", sub_id).end(),
            Some(_) => self.dialect.write_ok(&mut self.replies, options.req()),
        }
        self.begin_deliveries();
        Ok(())
    }

    async fn run_get(
        &mut self,
        destination: &Destination<'_>,
        options: &Options<'_>,
    ) -> Result<u32, Refused> {
        let (mut buffer, mut prefix) = (Vec::new(), Vec::new());
        let queue = (destination.kind, destination.name(&mut buffer)?);
        let count = options.number(Key::Count).and_then(|count| u32::try_from(count).ok());
        reply::msg_prefix(&mut prefix, &spelling(destination), None, options.req());
        let settling = settling(options.is_auto());
        let got = self.get(queue, count.unwrap_or(1), settling, |out, message, is_plain| {
            write_message(out, &prefix, message, is_plain);
        });
        got.await
    }
}

/// Returns a destination as the client has written it.
fn spelling(destination: &Destination<'_>) -> Vec<u8> {
    [destination.kind.name().as_bytes(), b":", destination.raw_name.raw()].concat()
}
