//! Runs the connection and channel methods that are not batched, in the order of their arrival.

use crate::amqp::channel::Channel;
use crate::amqp::handler::{Handler, Slot};
use crate::amqp::problem::{Problem, code};

use crate::net::log::End;
use crate::net::protocol::{Next, Protocol};
use courant::access::ListenerKind;
use courant::{Credentials, Refusal};
use courant_wire::amqp::Method;
use courant_wire::amqp::method::{self, id};

impl Handler {
    /// Runs a connection method.
    pub(super) async fn of_connection(&mut self, method: &Method<'_>) -> Result<Next, Problem> {
        let mut reply = Vec::new();
        match method {
            Method::Close { .. } => {
                // Delete the exclusive queues before confirming the close, because the client may
                // declare them again at once on another connection.
                Box::pin(self.release_all()).await;
                self.end(false);
                method::plain(&mut reply, 0, id::CLOSE_OK);
                self.session.outbox().notice(&reply);
                self.has_quit = true;
                return Ok(Next::Close(End::Quit));
            }
            Method::CloseOk => return Ok(Next::Close(End::Quit)),
            Method::UpdateSecret { secret } => {
                Box::pin(self.update_secret(secret)).await.map_err(|refusal| {
                    let text = format!("the new secret was rejected: {}", refusal.summary());
                    Problem { refusal, ..Problem::connection(code::NOT_ALLOWED, text) }
                })?;
                method::plain(&mut reply, 0, id::UPDATE_SECRET_OK);
            }
            _ => {
                let text = "this method is not valid on channel 0 of an open connection";
                return Err(Problem::connection(code::COMMAND_INVALID, text));
            }
        }
        self.session.outbox().reply(&reply, None);
        self.session.outbox().flush();
        Ok(Next::Go)
    }

    /// Replaces the JWT of the connection. As in `RabbitMQ`, other logins ignore the new secret.
    async fn update_secret(&mut self, secret: &[u8]) -> Result<(), Refusal> {
        let is_jwt = self.session.principal()?.has_jwt();
        let Some(source) = self.session.outbox().client().source.filter(|_| is_jwt) else {
            return Ok(());
        };
        let token = Credentials::Token(std::str::from_utf8(secret).unwrap_or_default());
        let new = self.broker.login_on(ListenerKind::Amqp, &token, source).await?;
        self.session.renew(&new)?;
        for channel in self.open_channels() {
            // A channel that has just ended needs no token.
            let _ = channel.session.renew(&new);
        }
        Ok(())
    }

    /// Closes the sessions of the connection, and waits until all that they held is released.
    async fn release_all(&mut self) {
        for (_, slot) in &mut self.channels {
            if let Slot::Open(channel) = slot {
                channel.release().await;
                // Another thread may still be about to write the channel's last replies.
                channel.session.outbox().release();
            }
        }
        self.session.close_and_wait().await;
    }

    /// Runs a channel method.
    pub(super) async fn of_channel(
        &mut self,
        number: u16,
        method: Method<'_>,
    ) -> Result<(), Problem> {
        let mut reply = Vec::new();
        match (self.slot(number), &method) {
            (None, Method::ChannelOpen) => {
                // As in RabbitMQ, the limit is for the count of channels, not for their numbers.
                let max = usize::from(self.line.agreed.channel_max);
                if self.channels.len() >= max {
                    let text = format!("cannot open more than {max} channels. Close unused ones");
                    return Err(Problem::connection(code::NOT_ALLOWED, text));
                }
                let channel = Channel::open(&self.broker, &self.session, &self.line, number);
                let channel = channel.map_err(|problem| match problem.refusal {
                    refusal @ Refusal::TooManySessions => {
                        let text = "the user has reached its max-channels limit. Close unused ones";
                        Problem { refusal, ..Problem::connection(code::NOT_ALLOWED, text) }
                    }
                    _ => problem,
                })?;
                method::write(&mut reply, number, id::CHANNEL_OPEN_OK, |it| it.long(b""));
                channel.session.outbox().reply(&reply, None);
                channel.session.outbox().flush();
                let index = self.channels.partition_point(|it| it.0 < number);
                self.channels.insert(index, (number, Slot::Open(Box::new(channel))));
            }
            (Some(Slot::Closing), Method::ChannelClose { .. }) => {
                method::plain(&mut reply, number, id::CHANNEL_CLOSE_OK);
                self.session.outbox().notice(&reply);
                self.session.outbox().flush();
            }
            (Some(Slot::Closing), _) => self.channels.retain(|it| it.0 != number),
            (Some(Slot::Open(channel)), Method::ChannelClose { .. }) => {
                Box::pin(channel.release()).await;
                method::plain(&mut reply, number, id::CHANNEL_CLOSE_OK);
                channel.close(&reply);
                self.channels.retain(|it| it.0 != number);
            }
            (Some(Slot::Open(_)), Method::ChannelOpen) => {
                return Err(Problem::connection(code::CHANNEL_ERROR, "second 'channel.open' seen"));
            }
            (Some(Slot::Open(channel)), _) => channel.run(method).await?,
            (None, _) => {}
        }
        Ok(())
    }
}

impl Channel {
    /// Runs a method that may have to wait.
    async fn run(&mut self, method: Method<'_>) -> Result<(), Problem> {
        if matches!(
            method,
            Method::Get { .. }
                | Method::QueueDeclare(_)
                | Method::QueueDelete { .. }
                | Method::QueuePurge { .. }
        ) {
            // A client expects to see the messages that it has just published. If the write-ahead
            // log has failed, the method itself reports that.
            let _ = self.session.published().await;
        }
        match method {
            Method::QueueDeclare(declare) => self.declare_queue(&declare).await,
            Method::QueueDelete { name, if_unused, if_empty, no_wait } => {
                self.delete_queue(name, (if_unused, if_empty, no_wait)).await
            }
            Method::QueuePurge { name, no_wait } => self.purge(name, no_wait).await,
            Method::ExchangeDeclare(declare) => self.declare_exchange(&declare).await,
            Method::ExchangeDelete { name, if_unused, no_wait } => {
                self.delete_exchange(name, (if_unused, no_wait)).await
            }
            Method::QueueBind(bind) => self.bind(&bind, (true, true)).await,
            Method::QueueUnbind(bind) => self.bind(&bind, (true, false)).await,
            Method::ExchangeBind(bind) => self.bind(&bind, (false, true)).await,
            Method::ExchangeUnbind(bind) => self.bind(&bind, (false, false)).await,
            Method::Consume(consume) => self.consume(&consume).await,
            Method::Get { queue, no_ack } => self.get(queue, no_ack).await,
            Method::Cancel { tag, no_wait } => {
                self.cancel(tag, no_wait).await;
                Ok(())
            }
            Method::Qos { size, count, is_global } => self.qos(size, count, is_global),
            Method::Recover { requeue, is_async } => self.recover(requeue, is_async),
            Method::TxCommit => {
                self.commit().await?;
                self.respond(id::TX_COMMIT_OK, false, |it| it);
                Ok(())
            }
            other => self.run_mode(&other),
        }
    }

    /// Runs a method that changes the channel's mode.
    fn run_mode(&mut self, method: &Method<'_>) -> Result<(), Problem> {
        let failed = |text| Err(Problem::channel(code::PRECONDITION_FAILED, text));
        match method {
            Method::ConfirmSelect { .. } if self.transaction.is_some() => {
                return failed("cannot switch from tx to confirm mode");
            }
            Method::ConfirmSelect { no_wait } => {
                self.confirmed.get_or_insert(0);
                self.respond(id::CONFIRM_OK, *no_wait, |it| it);
            }
            Method::TxSelect if self.confirmed.is_some() => {
                return failed("cannot switch from confirm to tx mode");
            }
            Method::TxSelect => {
                self.transaction.get_or_insert_default();
                self.respond(id::TX_SELECT_OK, false, |it| it);
            }
            Method::TxRollback => {
                self.roll_back()?;
                self.respond(id::TX_ROLLBACK_OK, false, |it| it);
            }
            Method::Flow { is_active: true } => self.respond(id::FLOW_OK, false, |it| it.u8(1)),
            Method::Flow { .. } => {
                let text =
                    "channel.flow with active=false is not supported. Set a prefetch limit instead";
                return Err(Problem::connection(code::NOT_IMPLEMENTED, text));
            }
            Method::Access => self.respond(id::ACCESS_OK, false, |it| it.u16(1)),
            Method::CancelOk | Method::ChannelCloseOk => {}
            _ => {
                let text = "this method is only valid on channel 0";
                return Err(Problem::connection(code::COMMAND_INVALID, text));
            }
        }
        Ok(())
    }
}
