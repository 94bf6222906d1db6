//! PUB. Consecutive commands of one read are published as one batch.

use crate::native::dialect::PublishBatch;
use crate::native::option::{level_in, level_out, not_text, read_header, text};
use crate::native::text::{Handler, Text, Token, write_error};
use crate::native::untaken::Untaken;
use crate::publish::{Batch, Reports, Single};
use courant::convert::id;
use courant::{
    ConfirmLevel, Confirms, Destination, DestinationId, Outgoing, Properties, Published, Refused,
    Session,
};
use courant_wire::binary::Tag;
use courant_wire::envelope::Envelope;
use courant_wire::property::TABLE;
use courant_wire::text::reply::{self, Returned};
use courant_wire::text::{DestinationKind, Key, Line, Options, Publish, Verb};

/// What the replies to a PUB depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receipt {
    /// Its ordinal, if the connection is not verbose.
    ordinal: u64,
    is_mandatory: bool,
}

impl Handler {
    /// Adds a PUB to a batch. Its echo is its `req` token, which is empty if absent.
    #[inline]
    pub(super) fn add<'a>(
        &mut self,
        publish: &Publish<'a>,
        Token { req, command }: Token<'a>,
        batch: &mut PublishBatch<'a, Text>,
    ) -> Result<(), Untaken> {
        let (options, kind) = (&publish.options, publish.destination.kind);
        let name = publish.destination.raw_name.raw();
        let key = options.get(Key::RoutingKey).map_or(&[][..], |key| key.raw());
        let find = || destination_of(&mut self.session, publish);
        let to = self.publisher.destination(kind as u8, name, key, find)?;
        if self.first_use.is_on {
            self.first_use.check(&self.session, kind, to)?;
        }
        add_message(batch, message(to, publish), options)?;
        let ordinal = command.map_or(0, |(_, ordinal)| ordinal);
        let is_mandatory = options.yes_no(Key::Mandatory) == Some(true);
        if self.dialect.is_verbose || req.is_some() {
            batch.wants_ids = true;
        } else {
            self.confirms = Confirms::Ignored;
        }
        batch.end_command(Receipt { ordinal, is_mandatory }, [req.unwrap_or_default(), &[]]);
        Ok(())
    }
}

/// Replies to published messages. `out` is an empty buffer.
pub(super) fn reply(
    out: &mut Vec<u8>,
    session: &Session,
    reports: Reports<'_, Receipt>,
    is_verbose: bool,
) {
    let mut after = None;
    for Single { receipt, echo: [req, _], message, outcome } in reports.singles() {
        let wanted = outcome.as_ref().ok().and_then(|it| Some((it.after?, it.level)));
        if wanted != after {
            session.outbox().reply(out, std::mem::replace(&mut after, wanted));
            out.clear();
        }
        let req = Some(req).filter(|req| !req.is_empty());
        match outcome {
            Ok(published) => {
                if published.is_unroutable && receipt.is_mandatory {
                    let exchange = session.name_of(message.to).as_bytes();
                    let key = session.key_of(message.to);
                    let returned = Returned { exchange, key, reason: "unroutable", req };
                    reply::returned(out, &returned, message.payload);
                }
                if is_verbose || req.is_some() {
                    write_published(out, req, published);
                }
            }
            Err(refusal) => {
                let refused = session.rejection(message.to, *refusal);
                let command = (!is_verbose).then_some((Verb::Pub, receipt.ordinal));
                write_error(out, &refused, Token { req, command });
            }
        }
    }
    session.outbox().reply(out, after);
    out.clear();
}

/// Returns the destination of a PUB.
pub(crate) fn destination_of(
    session: &mut Session,
    publish: &Publish<'_>,
) -> Result<DestinationId, Refused> {
    let mut buffer = Vec::new();
    let name = publish.destination.name(&mut buffer)?;
    let key = text(&publish.options, Key::RoutingKey)?.unwrap_or_default();
    Ok(session.destination(match publish.destination.kind {
        DestinationKind::Queue => Destination::Queue(name),
        DestinationKind::Topic if key.is_empty() => Destination::Topic(name),
        // A topic with a key means the exchange of that name. The decoder rejects other types.
        _ => Destination::Exchange(name, key.as_bytes()),
    }))
}

/// Returns the message of a PUB, without its properties.
#[inline]
pub(crate) fn message<'a>(to: DestinationId, publish: &Publish<'a>) -> Outgoing<'a> {
    let level = publish.options.confirm().map_or(ConfirmLevel::Committed, level_in);
    let is_durable = publish.options.yes_no(Key::Durable).unwrap_or(true);
    Outgoing { to, properties: &Properties::NONE, payload: publish.body, level, is_durable }
}

/// Adds a message with the properties among its options. An error leaves the batch unchanged.
#[inline]
pub(crate) fn add_message<'a, T: Copy>(
    batch: &mut Batch<'a, T, Envelope>,
    message: Outgoing<'a>,
    options: &Options<'_>,
) -> Result<(), Refused> {
    let is_property = |(key, _)| {
        !matches!(key, Key::Req | Key::RoutingKey | Key::Durable | Key::Confirm | Key::Mandatory)
    };
    if !options.is_empty() && options.iter().any(is_property) {
        batch.describe_next(read_properties(options)?);
    }
    batch.push(message);
    Ok(())
}

fn write_published(out: &mut Vec<u8>, req: Option<&[u8]>, published: &Published) {
    let Some(id) = published.id else { return Line::ok(out, req).end() };
    let (id, level) = (id::to_wire(id), level_out(published.level));
    let Published { queues, is_duplicate, .. } = *published;
    reply::published(out, req, &reply::Published { id, level, queues, is_duplicate });
}

/// Returns the unescaped properties among the options of a PUB.
fn read_properties(options: &Options<'_>) -> Result<Envelope, Refused> {
    if options.get(Key::DelayMs).is_some() && options.get(Key::DeliverAt).is_some() {
        return Err(Refused::bad_option("delay: cannot be combined with deliver_at:"));
    }
    let headers = options.headers().map(read_header).collect::<Result<_, _>>()?;
    let (mut all, mut buffer) = (Envelope { headers, ..Envelope::default() }, Vec::new());
    for (key, value) in options.iter() {
        if let Some(row) = TABLE.iter().find(|row| row.text == key.name()) {
            // Keys must be text, so that none equals one that HTTP derives for a batch.
            let is_valid =
                |bytes: &&[u8]| row.tag == Tag::CorrelationId || str::from_utf8(bytes).is_ok();
            let bytes = value.bytes(&mut buffer).ok().filter(is_valid);
            all.set(bytes.and_then(|it| row.parse(it)).ok_or_else(|| not_text("an option"))?);
        }
    }
    Ok(all)
}
