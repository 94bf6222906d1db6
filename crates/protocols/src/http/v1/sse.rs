//! Streams messages as server-sent events, for a browser's `EventSource` or `curl -N`.
//!
//! A live stream has no event IDs, so missed messages cannot be recovered. The stream of a named
//! subscriber has IDs. A client that reconnects sends the last one, which acknowledges the events
//! up to it, and the stream resumes after it. Browsers reconnect automatically, so a stream ends
//! when it reaches its limit of unacked messages, and the next one continues from there.

use crate::http::caller::{Caller, Connection};
use crate::http::input::{Names, Path, Query};
use crate::http::mailbox::{Format, LiveFrames, Mailbox, frames};
use crate::http::memory;
use crate::http::message::{Id, received, received_live};
use crate::http::problem::Problem;
use crate::http::v1::claim::write;
use crate::net::write_buffer;
use axum::body::{Body, Bytes};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use courant::limits::VISIBILITY_MS_MAX;
use courant::{
    Cause, Lease, LiveMessage, Message, MessageId, Session, SubscribeOptions, Subscribed, Tag,
    subscriber_queue,
};
use parking_lot::Mutex;
use serde::Deserialize;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;
use utoipa::IntoParams;

/// An idle stream sends a comment at this interval, because proxies close silent connections.
const COMMENT_EVERY: Duration = Duration::from_secs(15);
/// The number of messages after which the stream of a durable subscriber ends.
const UNACKNOWLEDGED_MAX: u32 = 1_000;
/// The start of the comment that ends a stream whose subscription the broker has canceled.
const ENDED: &str = ": ended: ";
/// The header that a browser sends when it reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Encodes messages as events, and keeps the IDs of those that need an ack.
#[derive(Default)]
struct Events(Mutex<Vec<MessageId>>);

/// The stream of a durable subscriber.
struct Subscriber {
    queue: String,
    /// Tells this stream from the subscriber's others.
    id: u64,
    events: Arc<Events>,
    /// The number of events that the broker has been told.
    noted: usize,
}

impl Subscriber {
    fn note_events(&mut self, session: &mut Session) {
        let new = self.events.0.lock()[self.noted..].to_vec();
        if !new.is_empty() {
            session.note_events(&self.queue, self.id, self.noted, &new);
            self.noted += new.len();
        }
    }
}

impl Format for Events {
    fn message(&self, out: &mut Vec<u8>, _: Tag, message: &Message<'_>) {
        self.0.lock().push(message.id);
        let _ = write!(out, "id: {}\ndata: ", Id::new(message.id, Lease::NONE));
        received(message, |shown| write(out, &shown));
        out.extend_from_slice(b"\n\n");
    }

    fn live(&self, out: &mut Vec<u8>, _: Tag, message: &LiveMessage<'_>, _: Option<MessageId>) {
        out.extend_from_slice(b"data: ");
        write(out, &received_live(message));
        out.extend_from_slice(b"\n\n");
    }

    fn live_prefix(&self, _: Tag) -> Vec<u8> {
        b"e".to_vec()
    }

    fn ended(&self, out: &mut Vec<u8>, _: Tag, cause: Cause) {
        out.extend_from_slice(format!("{ENDED}{}\n\n", cause.as_str()).as_bytes());
    }
}

/// The state of a response body that streams events.
struct Stream {
    mailbox: Mailbox,
    /// Keeps the session open while the client is connected.
    session: Session,
    connection: Arc<Connection>,
    taken: Vec<u8>,
    /// The number of messages until the stream ends.
    left: Option<u32>,
    subscriber: Option<Subscriber>,
}

impl Drop for Stream {
    /// Notes all events again, because a new leader does not know those of earlier terms.
    fn drop(&mut self) {
        if let Some(subscriber) = &mut self.subscriber {
            subscriber.noted = 0;
            subscriber.note_events(&mut self.session);
        }
    }
}

impl Stream {
    /// Returns the next bytes, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        if self.left == Some(0) {
            return None;
        }
        let taken = tokio::select! {
            taken = self.mailbox.take(&mut self.taken) => taken,
            () = tokio::time::sleep(COMMENT_EVERY) => return Some(Bytes::from_static(b":\n\n")),
            () = self.connection.gate.stopped() => return None,
        };
        taken.ok()?;
        self.subscriber.iter_mut().for_each(|it| it.note_events(&mut self.session));
        let mut events = Vec::with_capacity(self.taken.len());
        for frame in frames(&self.taken) {
            events.extend_from_slice(frame);
            let is_last = frame.starts_with(ENDED.as_bytes());
            self.left = if is_last { Some(0) } else { self.left.map(|it| it.saturating_sub(1)) };
        }
        write_buffer::clear(&mut self.taken);
        Some(events.into())
    }

    /// Returns the response that streams the events of a session.
    fn answer(
        caller: Caller,
        mailbox: Mailbox,
        session: Session,
        subscriber: Option<Subscriber>,
    ) -> Response {
        let (connection, left) =
            (caller.connection, subscriber.as_ref().map(|_| UNACKNOWLEDGED_MAX));
        let this = Self { mailbox, session, connection, taken: Vec::new(), left, subscriber };
        let outbox = Arc::clone(this.session.outbox());
        let abort = async move { outbox.revocation_deadline().await };
        let stream = futures_util::stream::unfold(this, |mut stream| async move {
            stream.next().await.map(|bytes| (Ok::<_, Infallible>(bytes), stream))
        });
        let headers = [
            (CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
            (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
            // Some proxies buffer responses by default.
            (HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no")),
        ];
        (headers, memory::paced(Body::from_stream(stream), None, abort)).into_response()
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Listen {
    /// A binding key or pattern, for an exchange that routes by key. `routing_key` is an alias of
    /// this parameter.
    #[serde(default, alias = "routing_key")]
    #[param(schema_with = crate::http::schema::key)]
    key: String,
}

/// Stream the messages of a topic
///
/// Streams new messages as server-sent events, with at-most-once delivery. Messages that are
/// published while the client is disconnected are not delivered.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/events", tag = "streams",
    params(("topic" = String, Path, description = "Name of the topic, or a pattern"), Listen),
    responses((status = 200, body = String, content_type = "text/event-stream"))
)]
pub(crate) async fn of_topic(
    caller: Caller,
    Path(topic): Path<String>,
    Query(listen): Query<Listen>,
) -> Result<Response, Problem> {
    let format = Arc::new(Events::default());
    let (mailbox, outlet) = Mailbox::new(Arc::clone(&format), caller.client());
    let mut session = caller.attach(outlet).await?;
    let frames = Arc::new(LiveFrames::new(format, 0));
    let to = Subscribed::Live(&topic, listen.key.as_bytes(), frames);
    let begun = session.subscribe(to, 0, SubscribeOptions::default()).await;
    begun.map_err(|refusal| Problem::about(refusal, &topic))?;
    Ok(Stream::answer(caller, mailbox, session, None))
}

/// Stream the messages of a durable subscriber
///
/// Streams the subscriber's messages as server-sent events, and creates the subscriber if it does
/// not exist. Connect only one client at a time to each subscriber.
///
/// The `Last-Event-ID` header, which browsers send when they reconnect, acknowledges that event and
/// the earlier events of its stream. After a broker restart, the earlier events are redelivered.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/subscribers/{subscriber}/events", tag = "streams",
    params(("Last-Event-ID" = String, Header, description = "The ID of the last event received")),
    responses((status = 200, body = String, content_type = "text/event-stream"))
)]
pub(crate) async fn of_subscriber(
    caller: Caller,
    Path((topic, subscriber)): Names,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let (events, queue) = (Arc::<Events>::default(), subscriber_queue(&topic, &subscriber));
    let (mailbox, outlet) = Mailbox::new(Arc::clone(&events), caller.client());
    let mut session = caller.attach(outlet).await?;
    let last = headers.get(LAST_EVENT_ID).and_then(|last| last.to_str().ok());
    if let Some(last) = last.filter(|last| !last.is_empty()) {
        let (id, _) = Id::parse(last)?.parts();
        let received = session.events_up_to(&queue, id).await?;
        let received: Vec<_> = received.into_iter().map(|id| (id, None)).collect();
        let done = session.settle_in(&queue, &received, courant::Verdict::Ack).await;
        done.map_err(|refusal| Problem::about(refusal, &queue))?;
    }
    let options = SubscribeOptions {
        credit: UNACKNOWLEDGED_MAX,
        visibility_ms: Some(VISIBILITY_MS_MAX),
        ..SubscribeOptions::default()
    };
    let source = Subscribed::Durable(&topic, b"", &subscriber);
    let begun = session.prepare_subscription(source, 0, options).await;
    begun.map_err(|refusal| Problem::about(refusal, &topic))?;
    session.deliver_as_stream();
    session.begin_deliveries();
    let subscriber = Subscriber { queue, id: RandomState::new().hash_one(0), events, noted: 0 };
    Ok(Stream::answer(caller, mailbox, session, Some(subscriber)))
}
