//! Runs every command except PUBLISH and SETTLE, waiting for the broker where necessary.

use crate::consumer;
use crate::native::binary::handler::Handler;
use crate::native::binary::live::LiveFrames;
use crate::native::binary::message::write_delivery;
use crate::native::binary::outlet::RUN_BYTES_MAX;
use crate::native::binary::refusal::write_refused;
use crate::net::log::End;
use crate::net::protocol::Next;
use crate::net::write_buffer;
use crate::refusal::Refused;
use crate::subscriptions::Subscription;
use courant::{Operation, Refusal, Settling, SubscribeOptions, Subscribed};
use courant_wire::binary::{Command, Get, Subscribe, reply};
use courant_wire::text::DestinationKind;
use courant_wire::validate_name;
use std::sync::Arc;

impl Handler {
    pub(super) async fn run_one(&mut self, req: u32, command: Command<'_>) -> Next {
        self.replies.clear();
        self.consumer.forget_ended(&mut self.session);
        let (is_subscribe, is_quit) =
            (matches!(command, Command::Subscribe(_)), command == Command::Quit);
        let done = self.carry_out(req, command).await;
        let mut next = if is_quit { Next::Close(End::Quit) } else { Next::Go };
        if let Err(refused) = done {
            self.replies.clear();
            let refused = refused.reported(&self.session);
            write_refused(&mut self.replies, &refused, req, (0, 0));
            if refused.closes {
                next = Next::Close(End::Refused(refused.refusal));
            }
        }
        self.session.outbox().reply(&self.replies, None);
        write_buffer::clear(&mut self.replies);
        if is_subscribe {
            self.session.begin_deliveries();
        }
        self.session.outbox().flush();
        next
    }

    /// Runs a command and adds its replies, unless it fails.
    async fn carry_out(&mut self, req: u32, command: Command<'_>) -> Result<(), Refused> {
        let (mut count, mut fields) = (0, Vec::new());
        match command {
            Command::Subscribe(subscribe) => self.subscribe(&subscribe).await?,
            Command::Unsubscribe { sub } => {
                self.consumer.unsubscribe(&mut self.session, sub.to_string().as_bytes())?;
            }
            Command::Credit { sub: 0, messages, bytes } => {
                let messages = (messages != 0).then_some(messages);
                self.session.set_credit(messages, (bytes != 0).then_some(bytes));
            }
            Command::Credit { sub, messages, .. } => {
                self.consumer.credit(&mut self.session, sub.to_string().as_bytes(), messages)?;
            }
            Command::Get(get) => count = self.get(&get).await?,
            Command::Line { command } => return self.line(req, &command).await,
            Command::Admin { json } => return Box::pin(self.admin(req, json)).await,
            Command::Commit { frames } => fields = self.commit(frames).await?,
            Command::Connect { .. } => return Err(Refused::about(Refusal::AlreadyConnected, "")),
            // `intake.rs` handles these, except for QUIT.
            Command::Publish(_)
            | Command::Settle(_)
            | Command::Ping
            | Command::Pong
            | Command::Quit => {}
        }
        if req != 0 {
            reply::ok(&mut self.replies, req, count, fields.trim_ascii_start());
        }
        Ok(())
    }

    async fn subscribe(&mut self, wanted: &Subscribe<'_>) -> Result<(), Refused> {
        let name = wanted.destination.name()?;
        let (kind, key) = (wanted.destination.kind, wanted.destination.key);
        let sub_id = wanted.sub.to_string();
        self.consumer.check_unused(sub_id.as_bytes())?;
        self.first_use.provide(&mut self.session, (kind, name), Operation::Consume).await?;
        let listened_to = consumer::listened_to(&mut self.session, (kind, name), key).await?;
        // Live frames are the same for all subscriptions of a number, but for those to patterns.
        let pattern = if listened_to == name { "" } else { name };
        let prefix = [&wanted.sub.to_be_bytes(), pattern.as_bytes()].concat();
        let subscription = Subscription::new((kind, name), sub_id.as_bytes(), &prefix);
        let subscription = Arc::new(subscription);
        let to = match kind {
            DestinationKind::Queue => Subscribed::Queue(name),
            _ if wanted.is_live => {
                let format = LiveFrames::new(wanted.sub, Arc::clone(&subscription));
                Subscribed::Live(name, key, Arc::new(format))
            }
            _ if wanted.subscriber.is_empty() => Subscribed::Topic(name, key),
            _ => Subscribed::Durable(name, key, validate_name(wanted.subscriber)?),
        };
        let defaults = SubscribeOptions::default();
        let options = SubscribeOptions {
            credit: wanted.credit.unwrap_or(defaults.credit),
            settling: settling(wanted.is_auto),
            visibility_ms: wanted.visibility,
            credit_bytes: wanted.credit_bytes,
        };
        let session = &mut self.session;
        let subscribed =
            self.consumer.subscribe(session, subscription, to, (options, wanted.priority)).await;
        if wanted.is_worker {
            self.consumer.mark_worker(session, sub_id.as_bytes());
        }
        let Err(refusal) = subscribed else { return Ok(()) };
        Err(consumer::refused(session, refusal, (kind, listened_to)).await)
    }

    /// Adds ready messages of a queue to the replies. Returns how many they are.
    async fn get(&mut self, get: &Get<'_>) -> Result<u32, Refused> {
        let name = get.destination.name()?;
        if get.destination.kind == DestinationKind::Queue {
            let queue = (DestinationKind::Queue, name);
            self.first_use.provide(&mut self.session, queue, Operation::Consume).await?;
        }
        let mut open = reply::begin_deliver(&mut self.replies, 0);
        let to = (&mut self.session, &mut self.replies);
        let wanted = (u32::from(get.count), settling(get.is_auto));
        let got = consumer::get(to, (get.destination.kind, name), wanted, |out, message| {
            if open.body_bytes(out) >= RUN_BYTES_MAX {
                open.end(out);
                open = reply::begin_deliver(out, 0);
            }
            let is_plain = message.exchange.is_empty() && message.key == name.as_bytes();
            write_delivery(out, message, is_plain);
        });
        let count = got.await?;
        open.end(&mut self.replies);
        Ok(count)
    }
}

fn settling(is_auto: bool) -> Settling {
    if is_auto { Settling::Auto } else { Settling::Manual }
}
