//! A JSON protocol for publishing, subscribing and acknowledging over one WebSocket.
//!
//! Each client message is an object with a `type`. Its optional `req` is echoed in the response.
//! Responses and deliveries pass through the session's outbox, which preserves their order.

use crate::clock;
use crate::http::caller::Caller;
use crate::http::input;
use crate::http::mailbox::{Format, LiveFrames, Mailbox, frame, frames};
use crate::http::message::{Id, Received, received, received_live};
use crate::http::problem::Problem;
use crate::http::socket::{Piece, Reader, Socket, Upgrade, Writer};
use crate::http::v1::claim::write;
use crate::http::v1::publish::{Confirm, NewMessage, Prepared, destination};
use crate::http::{denial, json};
use crate::net::backpressure::CHECK_EVERY;
use crate::net::write_buffer;
use crate::publish::{Outcome, Scratch, try_send};
use axum::extract::ws::close_code;
use axum::response::Response;
use courant::{
    Alarm, Cause, ConfirmLevel, Confirms, Destination, Lease, LiveMessage, Message, MessageId,
    Outgoing, Published, Refusal, Session, Settling, SubscribeOptions, Subscribed, Tag, Ticket,
    Verdict,
};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The size limit of a client's message.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// An idle client is pinged at this interval.
const PING_EVERY: Duration = Duration::from_secs(15);
/// A worker whose output waits is pinged at this interval, because only a write shows its end.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// How long the last messages of a closed session may take to reach the client.
const LINGER: Duration = Duration::from_secs(5);

/// The fields that every request has.
#[derive(Debug, Default, Deserialize)]
struct Asked<'a> {
    #[serde(rename = "type", borrow, default)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    req: Option<&'a RawValue>,
}

#[derive(Debug, Deserialize)]
struct Publish {
    message: NewMessage,
    #[serde(default)]
    confirm: Confirm,
}

/// The messages to acknowledge, which must have been delivered on this socket.
#[derive(Debug, Deserialize)]
struct Settle {
    ids: Vec<Id>,
}

#[derive(Debug, Deserialize)]
struct Credit {
    subscription: String,
    more: u32,
}

#[derive(Debug, Deserialize)]
struct Unsubscribe {
    subscription: String,
}

#[derive(Debug, Deserialize)]
struct Subscribe {
    /// The client's name for the subscription.
    subscription: String,
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    to: String,
    #[serde(default, alias = "routing_key")]
    key: String,
    /// The name of a durable subscriber of the topic.
    name: Option<String>,
    #[serde(alias = "prefetch")]
    credit: Option<u32>,
    /// Whether messages are acknowledged automatically.
    #[serde(default, alias = "auto_ack")]
    auto: bool,
}

/// A message from the broker.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
#[expect(clippy::large_enum_variant, reason = "written at once; a box would cost each message")]
enum Told<'a> {
    Ok {
        #[serde(skip_serializing_if = "Option::is_none")]
        req: Option<&'a RawValue>,
    },
    Published {
        #[serde(skip_serializing_if = "Option::is_none")]
        req: Option<&'a RawValue>,
        id: Option<Id>,
        confirm: Confirm,
        queues: u32,
    },
    Error {
        #[serde(skip_serializing_if = "Option::is_none")]
        req: Option<&'a RawValue>,
        problem: Problem,
    },
    Message {
        subscription: &'a str,
        #[serde(flatten)]
        message: Received<'a>,
    },
    Ended {
        subscription: &'a str,
        reason: &'a str,
    },
    Blocked {
        alarm: &'a str,
    },
    Unblocked,
}

/// The client's names for its subscriptions.
#[derive(Debug, Default)]
struct Names(RwLock<HashMap<Tag, String>>);

impl Names {
    fn with<T>(&self, tag: Tag, show: impl FnOnce(&str) -> T) -> T {
        show(self.0.read().get(&tag).map_or("", String::as_str))
    }

    fn remove(&self, tag: Tag) {
        self.0.write().remove(&tag);
    }

    fn tag(&self, name: &str) -> Option<Tag> {
        self.0.read().iter().find(|(_, it)| *it == name).map(|(tag, _)| *tag)
    }
}

impl Format for Names {
    fn message(&self, out: &mut Vec<u8>, tag: Tag, message: &Message<'_>) {
        self.with(tag, |subscription| {
            received(message, |message| write(out, &Told::Message { subscription, message }));
        });
    }

    fn live(&self, out: &mut Vec<u8>, tag: Tag, message: &LiveMessage<'_>, _: Option<MessageId>) {
        let message = received_live(message);
        self.with(tag, |subscription| write(out, &Told::Message { subscription, message }));
    }

    fn live_prefix(&self, tag: Tag) -> Vec<u8> {
        self.with(tag, |name| [b"w", name.as_bytes()].concat())
    }

    fn ended(&self, out: &mut Vec<u8>, tag: Tag, cause: Cause) {
        self.with(tag, |subscription| {
            write(out, &Told::Ended { subscription, reason: cause.as_str() });
        });
        // The name is free again.
        self.remove(tag);
    }

    fn blocked(&self, out: &mut Vec<u8>, alarm: Option<Alarm>) {
        match alarm {
            Some(alarm) => write(out, &Told::Blocked { alarm: alarm.as_str() }),
            None => write(out, &Told::Unblocked),
        }
    }
}

/// `GET /v1/ws`.
pub(crate) async fn open(caller: Caller, upgrade: Upgrade) -> Result<Response, Problem> {
    let (mut client, mailbox) = Client::new(caller, Names::default()).await?;
    Ok(upgrade.accept(&[], |socket| async move {
        if run(socket, &mailbox, &mut client).await {
            client.session.close();
        } else {
            client.session.close_lost();
        }
    }))
}

/// Handles the messages of a WebSocket client.
pub(crate) trait Listener: Format + Sized {
    /// Handles one message.
    fn hear(client: &mut Client<Self>, text: &[u8]) -> impl Future<Output = ()> + Send;
}

/// Serves a socket until it ends. Returns true if it was closed in an orderly way.
pub(crate) async fn run(
    mut socket: Socket,
    mailbox: &Mailbox,
    client: &mut Client<impl Listener>,
) -> bool {
    let (outbox, has_sent) = (Arc::clone(client.session.outbox()), AtomicBool::new(false));
    let abandoned = async {
        outbox.closed().await;
        tokio::time::sleep(LINGER).await;
    };
    // Neither direction waits for the other, so a client that is not reading can still ack.
    let end = tokio::select! {
        end = send_all(&mut socket.writer, mailbox, &has_sent) => end,
        end = denial::scope(receive_all(&mut socket.reader, client, &has_sent)) => end,
        () = abandoned => None,
        () = outbox.revocation_deadline() => None,
    };
    let Some((code, reason)) = end else { return false };
    socket.close(code, reason).await;
    true
}

/// The close code and reason, or `None` if the client is lost.
type End = Option<(u16, &'static str)>;

async fn send_all(writer: &mut Writer, mailbox: &Mailbox, has_sent: &AtomicBool) -> End {
    let mut taken = Vec::new();
    loop {
        if let Err(refusal) = writer.flush_until(mailbox.take(&mut taken)).await? {
            let code = if refusal.is_shutdown() { close_code::AWAY } else { close_code::POLICY };
            return Some((code, mailbox.reason(refusal)));
        }
        for frame in frames(&taken) {
            writer.text(&String::from_utf8_lossy(frame));
        }
        write_buffer::clear(&mut taken);
        has_sent.store(true, Ordering::Relaxed);
    }
}

async fn receive_all(
    reader: &mut Reader,
    client: &mut Client<impl Listener>,
    has_sent: &AtomicBool,
) -> End {
    let outbox = Arc::clone(client.session.outbox());
    let output_waits = Arc::clone(&client.output_waits);
    loop {
        let (mut text, mut memory) = (Vec::new(), outbox.memory().input());
        let is_text = loop {
            let piece = tokio::select! {
                biased;
                () = client.caller.connection.gate.stopped() => {
                    return Some((close_code::AWAY, Refusal::Closing.summary()));
                }
                piece = read_or_ping(reader, &mut text, has_sent) => piece?,
            };
            match piece {
                _ if text.len() > MESSAGE_BYTES_MAX => return None,
                Piece::Close => return Some((close_code::NORMAL, "")),
                Piece::Data { is_text, is_last: true } => break is_text,
                Piece::Data { .. } | Piece::Control => memory = memory.grown(text.capacity()).await,
            }
        };
        if is_text {
            std::str::from_utf8(&text).ok()?;
        }
        memory = memory.grown(json::parsed_bytes(&text)).await;
        denial::watch(&client.session);
        tokio::select! {
            biased;
            () = Listener::hear(client, &text) => {}
            () = probe(&output_waits, reader.pinger()) => {}
        }
        drop((text, memory));
        if !outbox.accepts_commands() {
            outbox.drained().await;
        }
    }
}

/// Pings a worker while its output waits, so that its jobs return if it has gone. The publishes of
/// any other client outlive it.
async fn probe(output_waits: &Notify, ping: impl Fn()) {
    loop {
        output_waits.notified().await;
        tokio::time::sleep(PROBE_EVERY).await;
        ping();
    }
}

/// Publishes a message, and waits for capacity. Nothing is read meanwhile, so the acks of all
/// unacked deliveries depend on it.
async fn send(session: &mut Session, message: Outgoing<'_>, output_waits: &Notify) -> Outcome {
    let mut check_at = None;
    loop {
        let outcome = try_send(session, message, true);
        session.outbox().forget_later_deliveries();
        if let Some(outcome) = outcome {
            return outcome;
        }
        let deadline = *check_at.get_or_insert_with(|| clock::ahead(CHECK_EVERY));
        let _ = tokio::time::timeout_at(deadline, session.room()).await;
        if check_at.take_if(|time| clock::now() >= *time).is_some() && session.keep_jobs() {
            output_waits.notify_one();
        }
    }
}

/// Reads a piece. Pings a silent client, and gives up if it then neither sends nor receives.
async fn read_or_ping(
    reader: &mut Reader,
    into: &mut Vec<u8>,
    has_sent: &AtomicBool,
) -> Option<Piece> {
    let ping = reader.pinger();
    let (mut read, mut is_pinged) = (pin!(reader.read(into)), false);
    loop {
        if let Ok(piece) = tokio::time::timeout(PING_EVERY, &mut read).await {
            return piece;
        }
        let is_idle = !has_sent.swap(false, Ordering::Relaxed);
        if is_idle && is_pinged {
            return None;
        }
        ping();
        is_pinged = true;
    }
}

/// The state of a WebSocket client whose messages have the format `F`.
pub(crate) struct Client<F> {
    caller: Caller,
    pub(crate) format: Arc<F>,
    pub(crate) session: Session,
    pub(crate) next_tag: Tag,
    output_waits: Arc<Notify>,
}

impl<F: Format> Client<F> {
    pub(crate) async fn new(caller: Caller, format: F) -> Result<(Self, Mailbox), Problem> {
        let format = Arc::new(format);
        let (mailbox, outlet) = Mailbox::new(Arc::clone(&format), caller.client());
        let session = caller.attach(outlet).await?;
        Ok((Self { caller, format, session, output_waits: Arc::default(), next_tag: 0 }, mailbox))
    }

    pub(crate) fn tell(&self, what: &impl Serialize, after: Option<(Ticket, ConfirmLevel)>) {
        let mut out = Vec::new();
        frame(&mut out, |out| write(out, what));
        self.session.outbox().reply(&out, after);
    }
}

impl Listener for Names {
    async fn hear(client: &mut Client<Self>, text: &[u8]) {
        let (req, done) = match json::check(text, 2).and_then(|()| input::parse::<Asked<'_>>(text))
        {
            Ok(asked) => (asked.req, client.act(&asked, text).await),
            Err(problem) => (None, Err(problem)),
        };
        if let Err(problem) = done {
            client.tell(&Told::Error { req, problem }, None);
        }
        client.session.outbox().flush();
    }
}

impl Client<Names> {
    async fn act(&mut self, asked: &Asked<'_>, text: &[u8]) -> Result<(), Problem> {
        let req = asked.req;
        match &*asked.kind {
            "publish" => return self.publish(&input::parse(text)?, req).await,
            "subscribe" => {
                self.subscribe(input::parse(text)?).await?;
                self.tell(&Told::Ok { req }, None);
                self.session.begin_deliveries();
                return Ok(());
            }
            "unsubscribe" => {
                let Unsubscribe { subscription } = input::parse(text)?;
                let tag = self.tag(&subscription)?;
                self.session.unsubscribe(tag).map_err(|it| Problem::about(it, &subscription))?;
                // Messages that are on their way from another shard still need the name.
                self.session.sync_links().await;
                self.session.commit_deletions().await;
                self.format.remove(tag);
            }
            "prefetch" | "credit" => {
                let Credit { subscription, more } = input::parse(text)?;
                let tag = self.tag(&subscription)?;
                self.session.credit(tag, more).map_err(|it| Problem::about(it, &subscription))?;
            }
            "ack" => self.settle(text, Verdict::Ack).await?,
            "nack" => self.settle(text, Verdict::Nack).await?,
            "reject" => self.settle(text, Verdict::Reject).await?,
            "extend" => self.settle(text, Verdict::Extend(None)).await?,
            other => {
                return Err(Problem::bad(format!(
                    "unknown type {other:?}; use publish, subscribe, unsubscribe, prefetch, ack, \
                     nack, reject or extend"
                )));
            }
        }
        self.tell(&Told::Ok { req }, None);
        Ok(())
    }

    fn tag(&self, name: &str) -> Result<Tag, Problem> {
        let tag = self.format.tag(name);
        tag.ok_or_else(|| Problem::about(Refusal::NoSuchSubscription, name))
    }

    async fn subscribe(&mut self, wanted: Subscribe) -> Result<(), Problem> {
        let Subscribe { subscription, to, key, name, credit, auto } = wanted;
        if self.format.tag(&subscription).is_some() {
            return Err(Problem::about(Refusal::SubscriptionExists, &subscription));
        }
        let to = destination(&to, &key)?;
        let tag = self.next_tag;
        self.next_tag += 1;
        self.format.0.write().insert(tag, subscription);
        let usual = SubscribeOptions::default();
        let options = SubscribeOptions {
            credit: credit.unwrap_or(usual.credit),
            settling: if auto { Settling::Auto } else { Settling::Manual },
            ..usual
        };
        let live = || Arc::new(LiveFrames::new(Arc::clone(&self.format), tag));
        let (place, subject) = match (to, &name) {
            (Destination::Queue(queue), None) => (Subscribed::Queue(queue), queue),
            (Destination::Queue(_), Some(_)) => {
                self.format.remove(tag);
                return Err(Problem::bad(
                    "cannot set name for a queue; only topics and exchanges have named subscribers",
                ));
            }
            (Destination::Topic(topic) | Destination::Exchange(topic, _), Some(name)) => {
                (Subscribed::Durable(topic, key.as_bytes(), name), topic)
            }
            (Destination::Topic(topic) | Destination::Exchange(topic, _), None) => {
                (Subscribed::Live(topic, key.as_bytes(), live()), topic)
            }
        };
        let begun = self.session.prepare_subscription(place, tag, options).await;
        begun.map_err(|refusal| {
            self.format.remove(tag);
            Problem::about(refusal, subject)
        })
    }

    async fn settle(&mut self, text: &[u8], verdict: Verdict) -> Result<(), Problem> {
        let Settle { ids } = input::parse(text)?;
        let verdicts: Vec<_> = ids.iter().map(|id| (id.selector(), verdict, "")).collect();
        let mut results = Vec::with_capacity(verdicts.len());
        self.session.settle_checked(&verdicts, &mut results).await;
        ids.iter().zip(results).try_for_each(|(id, result)| {
            result.map(drop).map_err(|refusal| Problem::about(refusal, &id.to_string()))
        })
    }

    /// Publishes a message. The response waits for the confirm level, but the next request does
    /// not.
    async fn publish(
        &mut self,
        Publish { message, confirm }: &Publish,
        req: Option<&RawValue>,
    ) -> Result<(), Problem> {
        let prepared = Prepared::new(&mut self.session, std::slice::from_ref(message));
        let prepared = prepared.map_err(|(_, problem)| problem)?;
        let (batch, mut scratch) = (prepared.batch((*confirm).into()), Scratch::default());
        let outgoing = batch.messages(&self.session, &mut scratch)[0];
        self.session.set_confirms(req.map_or(Confirms::Ignored, |_| Confirms::Awaited));
        let outcome = send(&mut self.session, outgoing, &self.output_waits).await;
        self.session.forget_destinations();
        let name = message.to.split_once(':').map_or("", |(_, name)| name);
        let published = outcome.map_err(|refusal| Problem::about(refusal, name))?;
        let Published { id, level, queues, after, .. } = published;
        let id = id.map(|id| Id::new(id, Lease::NONE));
        let told = Told::Published { req, id, confirm: level.into(), queues };
        self.tell(&told, after.map(|ticket| (ticket, level)));
        Ok(())
    }
}
