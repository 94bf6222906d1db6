//! PUB. Consecutive commands of one read are published as one batch.

use crate::native::option::{OwnedHeader, not_text, text};
use crate::native::text::handler::Handler;
use crate::native::text::refusal;
use crate::net::connection::Batch;
use crate::refusal::Refused;
use courant::{
    Backpressure, ConfirmLevel, DestinationId, Header, Outgoing, Properties, Published, Refusal,
    Session, Ticket,
};
use courant_wire::Text;
use courant_wire::text::reply::{self, Returned};
use courant_wire::text::{Confirm, Destination, DestinationKind, Key, Options, Publish, Verb};

/// Messages of one read that go to the broker together.
#[derive(Debug, Default)]
pub(crate) struct PublishBatch<'a> {
    messages: Batch<Outgoing<'a>>,
    /// What was said of each.
    asked: Batch<Asked<'a>>,
    /// End and ordinal of the last that was published of a batch that found no room.
    done: Option<(usize, u64)>,
    wants_ids: bool,
    /// What to say of a message that reaches nobody, where that was asked; it is alone then.
    returned: Option<Returned<'a>>,
}

/// What a message's command said, beside the message.
#[derive(Debug, Clone, Copy)]
struct Asked<'a> {
    req: Option<&'a [u8]>,
    ordinal: u64,
    /// Where the command ends in what was read; 0 for one that stands alone.
    end: usize,
}

impl PublishBatch<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The message added last ends there.
    pub(crate) fn note_end(&mut self, at: usize) {
        if let Some(last) = self.asked.last_mut()
            && last.end == 0
        {
            last.end = at;
        }
    }

    /// How far it was published, if only in part.
    pub(crate) fn done(&self) -> Option<(usize, u64)> {
        self.done
    }

    /// Forgets the first messages, which are published.
    fn forget(&mut self, count: usize) {
        if count > 0 {
            self.done = self.asked.get(count - 1).map(|last| (last.end, last.ordinal));
        }
        self.messages.drain(..count.min(self.messages.len()));
        self.asked.drain(..count.min(self.asked.len()));
    }
}

impl Handler {
    /// Adds a message that says nothing beside its payload to the batch.
    pub(crate) fn add_plain<'a>(
        &mut self,
        publish: &Publish<'a>,
        ordinal: u64,
        batch: &mut PublishBatch<'a>,
    ) -> Result<(), Refused> {
        let options = &publish.options;
        let to = match options.get(Key::RoutingKey) {
            Some(key) => self.find_with_key(&publish.destination, &key)?,
            None => self.find(&publish.destination)?,
        };
        let req = options.req();
        batch.wants_ids |= self.is_verbose || req.is_some();
        batch.messages.push(Outgoing {
            to,
            properties: &Properties::NONE,
            payload: publish.body,
            level: level(options),
            is_durable: options.yes_no(Key::Durable).unwrap_or(true),
        });
        batch.asked.push(Asked { req, ordinal, end: 0 });
        Ok(())
    }

    /// The number of a destination: that of the last one if it is written the same.
    fn find(&mut self, destination: &Destination<'_>) -> Result<DestinationId, Refused> {
        let raw = destination.raw_name.raw();
        if let Some((kind, word, id)) = &self.last_destination.word
            && *kind == destination.kind
            && word == raw
        {
            return Ok(*id);
        }
        let mut buffer = Vec::new();
        let name = destination.name(&mut buffer)?;
        let id = self.session.destination(to(destination.kind, name, b""));
        if let Some((kind, word, number)) = &mut self.last_destination.word {
            (*kind, *number) = (destination.kind, id);
            word.clear();
            word.extend_from_slice(raw);
        } else {
            self.last_destination.word = Some((destination.kind, raw.to_vec(), id));
        }
        Ok(id)
    }

    fn find_with_key(
        &mut self,
        destination: &Destination<'_>,
        key: &Text<'_>,
    ) -> Result<DestinationId, Refused> {
        let (mut name, mut bytes) = (Vec::new(), Vec::new());
        let name = destination.name(&mut name)?;
        let key = key.bytes(&mut bytes).map_err(|_| not_text("an option"))?;
        std::str::from_utf8(key).map_err(|_| not_text("an option"))?;
        let kind = kind_with_key(destination.kind, key);
        Ok(self.session.destination(to(kind, name, key)))
    }

    /// Publishes the batch and adds the replies. What found no room stays in it.
    pub(crate) fn publish(&mut self, batch: &mut PublishBatch<'_>) -> Result<(), Backpressure> {
        if batch.is_empty() {
            return Ok(());
        }
        let published = self.session.publish(&batch.messages, batch.wants_ids);
        let count = self.session.outcomes().len();
        self.replies.clear();
        let mut after = None;
        for (at, Asked { req, ordinal, .. }) in batch.asked.iter().enumerate() {
            let Some(outcome) = self.session.outcomes().get(at).copied() else { break };
            let wanted = outcome.ok().and_then(|p| p.after.map(|ticket| (ticket, p.level)));
            if wanted != after {
                self.send_replies(after);
                after = wanted;
            }
            if outcome.is_ok_and(|published| published.is_unroutable)
                && let (Some(returned), Some(message)) = (&batch.returned, batch.messages.get(at))
            {
                reply::returned(&mut self.replies, returned, message.payload);
            }
            let Some(Outgoing { to, .. }) = batch.messages.get(at) else { break };
            self.write_outcome((*to, outcome), *req, *ordinal);
        }
        self.send_replies(after);
        batch.forget(count);
        published?;
        (batch.wants_ids, batch.done) = (false, None);
        if self.session.forget_destinations() {
            self.last_destination.word = None;
        }
        Ok(())
    }

    fn send_replies(&mut self, after: Option<(Ticket, ConfirmLevel)>) {
        self.session.outbox().reply(&self.replies, after);
        self.replies.clear();
    }

    fn write_outcome(
        &mut self,
        (to, outcome): (DestinationId, Result<Published, Refusal>),
        req: Option<&[u8]>,
        ordinal: u64,
    ) {
        match outcome {
            Ok(published) => {
                if self.is_verbose || req.is_some() {
                    write_published(&mut self.replies, req, &published);
                }
            }
            Err(refusal) => {
                let refused = Refused::from(self.session.rejection(to, refusal));
                let command = (!self.is_verbose).then_some((Verb::Pub, ordinal));
                refusal::write_reply(&mut self.replies, &refused, req, command);
            }
        }
    }

    /// Publishes a message with options of any kind, alone.
    pub(crate) fn publish_with_options(
        &mut self,
        publish: &Publish<'_>,
        ordinal: u64,
    ) -> Result<Result<(), Backpressure>, Refused> {
        let options = &publish.options;
        let mut buffer = Vec::new();
        let name = publish.destination.name(&mut buffer)?;
        let key = text(options, Key::RoutingKey)?.unwrap_or_default();
        let (id, carried) = prepare(&mut self.session, publish)?;
        let headers = carried.headers();
        let properties = carried.properties(&headers);
        let is_durable = options.yes_no(Key::Durable).unwrap_or(true);
        let payload = publish.body;
        let is_mandatory = options.yes_no(Key::Mandatory) == Some(true);
        let (exchange, req) = (name.as_bytes(), options.req());
        let returned = Returned { exchange, key: key.as_bytes(), reason: "unroutable", req };
        let mut batch = PublishBatch {
            messages: Batch::from_iter([Outgoing {
                to: id,
                properties: &properties,
                payload,
                level: level(options),
                is_durable,
            }]),
            asked: Batch::from_iter([Asked { req: options.req(), ordinal, end: 0 }]),
            done: None,
            wants_ids: self.is_verbose || options.req().is_some(),
            returned: is_mandatory.then_some(returned),
        };
        Ok(self.publish(&mut batch))
    }
}

/// Returns true if a PUB has no properties.
pub(crate) fn is_plain(publish: &Publish<'_>) -> bool {
    let stays = |key| matches!(key, Key::Req | Key::RoutingKey | Key::Durable | Key::Confirm);
    publish.options.is_empty() || publish.options.iter().all(|(key, _)| stays(key))
}

/// Returns a message's destination.
pub(crate) fn destination_of(
    session: &mut Session,
    publish: &Publish<'_>,
) -> Result<DestinationId, Refused> {
    let mut buffer = Vec::new();
    let name = publish.destination.name(&mut buffer)?;
    let key = text(&publish.options, Key::RoutingKey)?.unwrap_or_default();
    let kind = kind_with_key(publish.destination.kind, key.as_bytes());
    Ok(session.destination(to(kind, name, key.as_bytes())))
}

/// Returns a message's destination and its properties.
pub(crate) fn prepare(
    session: &mut Session,
    publish: &Publish<'_>,
) -> Result<(DestinationId, OwnedProperties), Refused> {
    let options = &publish.options;
    let to = destination_of(session, publish)?;
    let mut carried = OwnedProperties::read(options)?;
    let ttl_ms = options.number(Key::Ttl);
    carried.deadline_ms = ttl_ms.map(|ms| session.now_ms().saturating_add(ms));
    let delay_ms = options.number(Key::DelayMs);
    let deliver_at_ms = options.number(Key::DeliverAt);
    if delay_ms.is_some() && deliver_at_ms.is_some() {
        return Err(Refused::bad_option("delay: cannot be combined with deliver_at:"));
    }
    let after_ms = delay_ms.map(|ms| session.now_ms().saturating_add(ms));
    carried.deliver_at_ms = deliver_at_ms.or(after_ms);
    Ok((to, carried))
}

/// A topic with a key is the exchange that it is a name for.
fn kind_with_key(kind: DestinationKind, key: &[u8]) -> DestinationKind {
    match kind {
        DestinationKind::Topic if !key.is_empty() => DestinationKind::Exchange,
        kind => kind,
    }
}

/// How far a message has to have come before it is confirmed.
fn level(options: &Options<'_>) -> ConfirmLevel {
    match options.confirm() {
        Some(Confirm::Memory) => ConfirmLevel::Memory,
        Some(Confirm::Written) => ConfirmLevel::Written,
        Some(Confirm::Committed) | None => ConfirmLevel::Committed,
    }
}

fn to<'a>(kind: DestinationKind, name: &'a str, key: &'a [u8]) -> courant::Destination<'a> {
    match kind {
        DestinationKind::Queue => courant::Destination::Queue(name),
        DestinationKind::Topic => courant::Destination::Topic(name),
        // Nobody publishes to a namespace or a schedule: the decoder knows.
        DestinationKind::Exchange
        | DestinationKind::Namespace
        | DestinationKind::Schedule
        | DestinationKind::Policy => courant::Destination::Exchange(name, key),
    }
}

fn write_published(out: &mut Vec<u8>, req: Option<&[u8]>, published: &Published) {
    let Some(id) = published.id else {
        match req {
            Some(req) => reply::ok_req(out, req),
            None => reply::ok(out),
        }
        return;
    };
    let level = match published.level {
        ConfirmLevel::Memory => Confirm::Memory,
        ConfirmLevel::Written => Confirm::Written,
        ConfirmLevel::Committed => Confirm::Committed,
    };
    let id = courant_wire::MessageId { shard: id.shard, seq: id.seq };
    let queues = published.queues;
    let published_as = reply::Published { id, level, queues };
    if published.is_duplicate {
        reply::duplicate(out, req, &published_as);
    } else {
        reply::published(out, req, &published_as);
    }
}

/// The options that travel with a message, unescaped.
#[derive(Debug, Default)]
pub(crate) struct OwnedProperties {
    headers: Vec<OwnedHeader>,
    content_type: Option<String>,
    content_encoding: Option<String>,
    correlation_id: Option<Vec<u8>>,
    reply_to: Option<String>,
    app_id: Option<String>,
    timestamp_ms: Option<u64>,
    deadline_ms: Option<u64>,
    deliver_at_ms: Option<u64>,
    priority: Option<u8>,
    ordering_key: Option<String>,
    dedup_key: Option<String>,
}

impl OwnedProperties {
    fn read(options: &Options<'_>) -> Result<Self, Refused> {
        let mut headers = Vec::new();
        for header in options.headers() {
            headers.push(OwnedHeader::read(&header)?);
        }
        let mut buffer = Vec::new();
        let correlation_id = match options.get(Key::CorrelationId) {
            Some(value) => {
                Some(value.bytes(&mut buffer).map_err(|_| not_text("correlation_id"))?.to_vec())
            }
            None => None,
        };
        Ok(Self {
            headers,
            content_type: text(options, Key::ContentType)?,
            content_encoding: text(options, Key::ContentEncoding)?,
            correlation_id,
            reply_to: text(options, Key::ReplyTo)?,
            app_id: text(options, Key::AppId)?,
            timestamp_ms: options.number(Key::Timestamp),
            deadline_ms: None,
            deliver_at_ms: None,
            priority: options.number(Key::Priority).and_then(|number| u8::try_from(number).ok()),
            ordering_key: text(options, Key::Ordering)?,
            dedup_key: text(options, Key::Dedup)?,
        })
    }

    pub(crate) fn headers(&self) -> Vec<Header<'_>> {
        self.headers.iter().map(OwnedHeader::header).collect()
    }

    pub(crate) fn properties<'a>(&'a self, headers: &'a [Header<'a>]) -> Properties<'a> {
        Properties {
            headers,
            content_type: self.content_type.as_deref(),
            content_encoding: self.content_encoding.as_deref(),
            correlation_id: self.correlation_id.as_deref(),
            reply_to: self.reply_to.as_deref(),
            app_id: self.app_id.as_deref(),
            timestamp_ms: self.timestamp_ms,
            deadline_ms: self.deadline_ms,
            deliver_at_ms: self.deliver_at_ms,
            priority: self.priority,
            ordering_key: self.ordering_key.as_deref().map(str::as_bytes),
            dedup_key: self.dedup_key.as_deref().map(str::as_bytes),
            ..Properties::default()
        }
    }
}
