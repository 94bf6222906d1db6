//! Runs the commands that may have to wait: all but PUBLISH, SETTLE, PING and PONG.

use crate::native::admin;
use crate::native::binary::Handler;
use crate::native::binary::encoder::{Frames, write_delivery};
use crate::native::consume::{NewSubscription, settling};
use crate::native::outlet::Encoder;
use crate::net::log::End;
use crate::net::protocol::Next;
use courant::{Refusal, Refused, SubscribeOptions};
use courant_wire::binary::{Command, Get, Subscribe, reply};
use courant_wire::validate_name;

impl Handler {
    /// Runs a command and writes its replies.
    pub(super) async fn run_command(
        &mut self,
        req: u32,
        command: &Command<'_>,
    ) -> Result<Next, Refused> {
        if !matches!(command, Command::Commit { .. }) {
            self.finish_commits().await?;
        }
        let (mut count, mut fields, mut next) = (0, Vec::new(), Next::Go);
        match *command {
            Command::Subscribe(ref subscribe) => self.run_subscribe(subscribe).await?,
            Command::Unsubscribe { sub } => {
                self.consumer.unsubscribe(&mut self.session, sub.to_string().as_bytes())?;
                self.session.commit_deletions().await;
            }
            Command::Credit { sub: 0, messages, bytes } => {
                let messages = (messages != 0).then_some(messages);
                self.session.set_credit(messages, (bytes != 0).then_some(bytes));
            }
            Command::Credit { sub, messages, .. } => {
                self.consumer.credit(&mut self.session, sub.to_string().as_bytes(), messages)?;
            }
            Command::Get(ref get) => count = self.run_get(get).await?,
            Command::Line { ref command } => {
                let words = admin::run(&mut self.session, command).await?;
                for item in words.items.iter().filter(|_| req != 0) {
                    reply::item(&mut self.replies, req, item.trim_ascii_start());
                }
                fields = words.ok;
            }
            Command::Admin { json } => {
                fields = Box::pin(admin::execute_json(&mut self.session, json)).await?.into_bytes();
            }
            Command::Commit { frames } => {
                let result = self.commit(frames).await;
                self.session.clear_job_queues();
                fields = result?;
            }
            Command::Connect { .. } => return Err(Refusal::AlreadyConnected.into()),
            Command::Quit => next = Next::Close(End::Quit),
            Command::Publish(_) | Command::Settle(_) | Command::Ping | Command::Pong => {}
        }
        if req != 0 {
            reply::ok(&mut self.replies, req, count, fields.trim_ascii_start());
        }
        if matches!(command, Command::Subscribe(_)) {
            self.begin_deliveries();
        }
        Ok(next)
    }

    async fn run_subscribe(&mut self, wanted: &Subscribe<'_>) -> Result<(), Refused> {
        let (name, sub_id) = (wanted.destination.name()?, wanted.sub.to_string());
        let subscriber = Some(wanted.subscriber).filter(|name| !name.is_empty());
        let new = NewSubscription {
            sub_id: sub_id.as_bytes(),
            kind: wanted.destination.kind,
            name,
            key: wanted.destination.key,
            is_live: wanted.is_live,
            subscriber: subscriber.map(validate_name).transpose()?,
            options: SubscribeOptions {
                credit: wanted.credit.unwrap_or(SubscribeOptions::default().credit),
                settling: settling(wanted.is_auto),
                visibility_ms: wanted.visibility,
                credit_bytes: wanted.credit_bytes,
            },
            priority: wanted.priority,
        };
        // Subscriptions with the same number share their live frames, unless they have a pattern.
        let prefix = |is_pattern| {
            [&wanted.sub.to_be_bytes()[..], if is_pattern { name.as_bytes() } else { b"" }].concat()
        };
        self.subscribe::<Frames>(new, prefix).await?;
        if wanted.is_worker {
            self.consumer.mark_worker(&mut self.session, sub_id.as_bytes());
        }
        Ok(())
    }

    /// Adds ready messages of a queue to the replies, and returns their number.
    async fn run_get(&mut self, get: &Get<'_>) -> Result<u32, Refused> {
        let (queue, mut frames) =
            ((get.destination.kind, get.destination.name()?), Frames::default());
        frames.open_run(&mut self.replies, 0);
        let got =
            self.get(queue, get.count.into(), settling(get.is_auto), |out, message, is_plain| {
                frames.open_run(out, 0);
                write_delivery(out, message, is_plain);
            });
        let count = got.await?;
        frames.end_run(&mut self.replies);
        Ok(count)
    }
}
