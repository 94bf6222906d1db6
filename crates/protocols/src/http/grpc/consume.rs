//! `Consume` and `Subscribe`, the streams that deliver messages.

use super::batch::MESSAGES_MAX;
use super::claim::{lease, nack_verdict, parse_ids};
use super::delivery::Live;
use super::feed::{Feed, Method};
use super::frame::{self, REQUEST_BYTES_MAX, Reader};
use super::stream::{Handler, Stream};
use super::{Reply, pb, status};
use crate::consumer;
use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::http::v1::publish::destination;
use courant::limits::CREDIT_MAX;
use courant::{Destination, Refusal, Session, SubscribeOptions, Subscribed, Tag, Verdict};
use courant_wire::text::DestinationKind;
use pb::consume_request::{Command, Start};
use std::sync::Arc;

/// A stream has one subscription.
const TAG: Tag = 0;

/// Starts a stream that consumes with acks.
pub(super) async fn consume(caller: &Caller, reader: Reader) -> Reply {
    let stream = Stream::open(caller, Method::Consume).await?;
    let feed = Arc::clone(&stream.feed);
    Ok(stream.start(Consumer { reader, feed }))
}

struct Consumer {
    reader: Reader,
    feed: Arc<Feed>,
}

impl Consumer {
    async fn command(&mut self) -> Result<Option<Command>, Problem> {
        let Some(received) = self.reader.next(REQUEST_BYTES_MAX).await? else { return Ok(None) };
        let command = received.decode::<pb::ConsumeRequest>()?.command;
        let fix = "set one of start, ack, nack, reject, extend and prefetch";
        command.map(Some).ok_or_else(|| Problem::bad(format!("the request has no command; {fix}")))
    }
}

impl Handler for Consumer {
    async fn run(&mut self, session: &mut Session) -> Result<(), Problem> {
        let outbox = Arc::clone(session.outbox());
        let Some(Command::Start(wanted)) = self.command().await? else {
            return Err(Problem::bad("the first request of Consume must be start"));
        };
        prepare(session, &wanted).await?;
        self.feed.confirm(&pb::ConsumeResponse { started: true, ..Default::default() });
        session.begin_deliveries();
        outbox.flush();
        while let Some(command) = self.command().await? {
            if outbox.is_closed() {
                return Err(Refusal::Closing.into());
            }
            let failures = apply(session, &command).await?;
            if !failures.is_empty() {
                let response = pb::ConsumeResponse { failures, ..Default::default() };
                outbox.reply(&frame::encode(&response), None);
                outbox.flush();
                // Backpressure for a client that does not read its failures.
                if !outbox.accepts_commands() {
                    self.reader.pause(outbox.drained()).await;
                }
            }
        }
        // This fails only if the broker has just canceled the subscription.
        let _ = session.unsubscribe(TAG);
        Ok(session.sync_settles().await?)
    }
}

/// Returns the type and the name of the object that a subscription reads from.
fn source<'a>(to: &'a str, key: &'a str) -> Result<(DestinationKind, &'a str), Problem> {
    Ok(match destination(to, key)? {
        Destination::Queue(name) => (DestinationKind::Queue, name),
        Destination::Exchange(name, _) if to.starts_with("exchange:") => {
            (DestinationKind::Exchange, name)
        }
        Destination::Topic(name) | Destination::Exchange(name, _) => (DestinationKind::Topic, name),
    })
}

async fn prepare(session: &mut Session, wanted: &Start) -> Result<(), Problem> {
    let Start { to, prefetch, lease_ms, routing_key, subscriber } = wanted;
    if *prefetch > CREDIT_MAX {
        return Err(Problem::bad(format!("prefetch must be at most {CREDIT_MAX}, not {prefetch}")));
    }
    let mut options = SubscribeOptions { visibility_ms: lease(*lease_ms)?, ..Default::default() };
    if *prefetch > 0 {
        options.credit = *prefetch;
    }
    let ((kind, name), key) = (source(to, routing_key)?, routing_key.as_bytes());
    let object = consumer::listened_to(session, (kind, name), key).await?;
    let from = match (kind, subscriber.as_str()) {
        (DestinationKind::Queue, "") => Subscribed::Queue(name),
        (DestinationKind::Queue, _) => {
            return Err(Problem::bad("a queue has no subscribers; remove subscriber"));
        }
        (_, "") => Subscribed::Topic(name, key),
        (_, subscriber) => Subscribed::Durable(name, key, subscriber),
    };
    if let Err(refusal) = session.prepare_subscription(from, TAG, options).await {
        return Err(consumer::refused(session, refusal, (kind, object)).await.into());
    }
    Ok(())
}

/// Runs a command other than the first, and returns the messages for which it failed.
async fn apply(session: &mut Session, command: &Command) -> Result<Vec<pb::Failure>, Problem> {
    let (ids, verdict, reason) = match command {
        Command::Ack(it) => (&it.ids, Verdict::Ack, ""),
        Command::Nack(it) => (&it.ids, nack_verdict(it.delay_ms, it.snooze), it.reason.as_str()),
        Command::Reject(it) => (&it.ids, Verdict::Reject, it.reason.as_str()),
        Command::Extend(it) => (&it.ids, Verdict::Extend(lease(it.lease_ms)?), ""),
        Command::Prefetch(it) => {
            session.credit(TAG, it.more)?;
            return Ok(Vec::new());
        }
        Command::Start(_) => {
            return Err(Problem::bad("start cannot be repeated; open another Consume call"));
        }
    };
    let mut verdicts = Vec::with_capacity(ids.len().min(MESSAGES_MAX));
    let (valid, mut failures) =
        parse_ids(ids, |id| verdicts.push((id.selector(), verdict, reason)))?;
    let mut results = Vec::with_capacity(verdicts.len());
    session.settle_checked(&verdicts, &mut results).await;
    let pairs = valid.into_iter().zip(results);
    failures.extend(pairs.filter_map(|(id, result)| Some(status::failure(id, result.err()?))));
    Ok(failures)
}

/// Starts a live subscription.
pub(super) async fn subscribe(caller: &Caller, request: pb::SubscribeRequest) -> Reply {
    let (kind, name) = source(&request.to, &request.routing_key)?;
    if kind == DestinationKind::Queue {
        return Err(Problem::bad("cannot use Subscribe with a queue; use Consume or Claim"));
    }
    let mut stream = Stream::open(caller, Method::Subscribe).await?;
    let (session, key) = (&mut stream.session, request.routing_key.as_bytes());
    let object = consumer::listened_to(session, (kind, name), key).await?;
    let from = Subscribed::Live(name, key, Arc::new(Live));
    if let Err(refusal) = session.subscribe(from, TAG, SubscribeOptions::default()).await {
        return Err(consumer::refused(session, refusal, (kind, object)).await.into());
    }
    stream.feed.confirm(&pb::SubscribeResponse { started: true, ..Default::default() });
    Ok(stream.start(Subscriber))
}

/// A live subscriber sends no further requests.
struct Subscriber;

impl Handler for Subscriber {
    async fn run(&mut self, _: &mut Session) -> Result<(), Problem> {
        std::future::pending().await
    }
}
