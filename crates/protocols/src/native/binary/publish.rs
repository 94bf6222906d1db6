//! PUBLISH. Consecutive frames of one read are published as one batch.

use crate::native::binary::handler::Handler;
use crate::native::binary::message::write_properties;
use crate::native::binary::refusal::write_refused;
use crate::native::untaken::Untaken;
use crate::net::protocol::Stop;
use crate::publish::{Batch, Outcome, Report, Reports};
use crate::refusal::Refused;
use courant::{
    ConfirmLevel, Destination, DestinationId, Outbox, Outgoing, Properties, Published, Refusal,
    Session, Ticket,
};
use courant_wire::MessageId;
use courant_wire::binary::{self, Confirmed, OpenFrame, Publish, reply};
use courant_wire::text::{Confirm, DestinationKind};
use std::convert::Infallible;

/// The messages of one read. The echo of a frame is its destination's name and key.
pub(super) type PublishBatch<'a> = Batch<'a, Receipt, binary::Properties<'a>>;

/// What the replies to a frame depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receipt {
    req: u32,
    kind: DestinationKind,
    is_mandatory: bool,
}

/// Adds the messages of a frame to a batch.
#[inline]
pub(super) fn add_messages<'a, T: Copy>(
    batch: &mut Batch<'a, T, binary::Properties<'a>>,
    Publish { head, messages }: Publish<'a>,
    to: DestinationId,
    level: ConfirmLevel,
) {
    let is_durable = !head.is_transient;
    for binary::Message { properties, payload } in messages {
        if !properties.is_empty() {
            batch.describe_next(properties);
        }
        batch.push(Outgoing { to, properties: &Properties::NONE, payload, level, is_durable });
    }
}

impl Handler {
    /// Adds a frame to a batch.
    pub(super) fn add<'a>(
        &mut self,
        req: u32,
        publish: Publish<'a>,
        batch: &mut PublishBatch<'a>,
    ) -> Result<(), Untaken> {
        let head = publish.head;
        let binary::Destination { kind, raw_name, key } = head.destination;
        let to = self.find(&head.destination)?;
        if self.first_use.is_on {
            self.first_use.check(&self.session, kind, to)?;
        }
        let level = match head.confirm {
            Confirm::Committed => ConfirmLevel::Committed,
            Confirm::Written => ConfirmLevel::Written,
            Confirm::Memory => ConfirmLevel::Memory,
        };
        add_messages(batch, publish, to, level);
        batch.wants_ids |= req != 0;
        batch.end_command(Receipt { req, kind, is_mandatory: head.is_mandatory }, [raw_name, key]);
        Ok(())
    }

    /// Returns the ID of a destination.
    pub(super) fn find(
        &mut self,
        wanted: &binary::Destination<'_>,
    ) -> Result<DestinationId, Refused> {
        let binary::Destination { kind, raw_name, key } = *wanted;
        self.publisher.destination(kind as u8, raw_name, key, || {
            let name = wanted.name()?;
            Ok(self.session.destination(match kind {
                DestinationKind::Queue => Destination::Queue(name),
                DestinationKind::Topic if key.is_empty() => Destination::Topic(name),
                // A topic with a key means the exchange of that name.
                _ => Destination::Exchange(name, key),
            }))
        })
    }

    /// Publishes a batch and adds the replies. Fails if a part of it is blocked.
    pub(super) fn publish(&mut self, batch: &mut PublishBatch<'_>) -> Result<(), Stop> {
        if batch.is_empty() {
            return Ok(());
        }
        let reply = replier(&mut self.replies, self.marks_duplicates);
        let Ok(()) = self.publisher.submit(&mut self.session, batch, reply);
        if self.publisher.is_blocked() { Err(Stop::Blocked) } else { Ok(()) }
    }

    /// Offers the blocked messages again, and adds the replies.
    pub(super) fn publish_blocked(&mut self) {
        let reply = replier(&mut self.replies, self.marks_duplicates);
        let Ok(()) = self.publisher.resume(&mut self.session, reply);
        self.session.outbox().flush_news();
    }
}

/// Returns the function that replies to the reports of a batch. `out` is its buffer.
fn replier(
    out: &mut Vec<u8>,
    marks_duplicates: bool,
) -> impl FnOnce(&Session, Reports<'_, Receipt>) -> Result<(), Infallible> {
    move |session, reports| {
        out.clear();
        let outbox = session.outbox();
        let mut answers = Answers { outbox, out, confirm: None, after: None, marks_duplicates };
        for report in reports.by_command() {
            answers.add(session, &report);
        }
        answers.send();
        Ok(())
    }
}

/// Returns how many of the first outcomes fit into one reply: equal ones, with consecutive IDs.
fn run(outcomes: &[Outcome]) -> usize {
    let Some(first) = outcomes.first() else { return 0 };
    let is_same = |(place, outcome): (u64, &Outcome)| match (first, outcome) {
        (Ok(first), Ok(other)) => {
            let id = first.id.map(|id| courant::MessageId { seq: id.seq + place, ..id });
            Published { id, ..*first } == *other
        }
        (Err(first), Err(other)) => first == other,
        _ => false,
    };
    (0..).zip(outcomes).take_while(|each| is_same(*each)).count()
}

/// Replies to a batch on their way into the outbox.
struct Answers<'o> {
    outbox: &'o Outbox,
    out: &'o mut Vec<u8>,
    /// A CONFIRM at the end of `out` that gets more entries.
    confirm: Option<OpenFrame>,
    /// What `out` waits for.
    after: Option<(Ticket, ConfirmLevel)>,
    marks_duplicates: bool,
}

impl Answers<'_> {
    /// Adds the replies to the messages of one frame.
    #[inline]
    fn add(&mut self, session: &Session, report: &Report<'_, Receipt>) {
        let (Receipt { req, kind, is_mandatory }, mut at) = (report.receipt, 0);
        while let Some(outcome) = report.outcomes.get(at) {
            let (index, count) = (report.first + at, run(&report.outcomes[at..]));
            match *outcome {
                Ok(published) => {
                    if published.is_unroutable && is_mandatory {
                        self.returned(report, index, &report.messages[at..at + count]);
                    }
                    if req != 0 {
                        self.confirmed(req, index, count, &published);
                    }
                }
                Err(refusal) => {
                    let refused = match refusal {
                        Refusal::NotAllowed
                        | Refusal::QueueFull
                        | Refusal::MessageTooLargeForQueue => {
                            session.rejection(report.messages[at].to, refusal).into()
                        }
                        _ => Refused::at(kind, refusal, &String::from_utf8_lossy(report.echo[0])),
                    };
                    self.end_confirm();
                    write_refused(self.out, &refused, req, (short(index), short(count)));
                }
            }
            at += count;
        }
    }

    fn confirmed(&mut self, req: u32, index: usize, count: usize, published: &Published) {
        let after = published.after.map(|ticket| (ticket, published.level));
        if after != self.after {
            self.send();
            self.after = after;
        }
        let level = match published.level {
            ConfirmLevel::Memory => Confirm::Memory,
            ConfirmLevel::Written => Confirm::Written,
            ConfirmLevel::Committed => Confirm::Committed,
        };
        let id = published.id.map(|id| MessageId { shard: id.shard, seq: id.seq });
        let (index, count, queues) = (short(index), short(count), published.queues);
        let out = &mut *self.out;
        self.confirm.get_or_insert_with(|| reply::begin_confirm(out));
        let is_duplicate = published.is_duplicate && self.marks_duplicates;
        let entry = Confirmed { req, index, count, level, queues, id, is_duplicate };
        reply::confirmed(self.out, &entry);
    }

    /// Returns unroutable messages. The first one has the index `first` in its frame.
    fn returned(&mut self, report: &Report<'_, Receipt>, first: usize, messages: &[Outgoing<'_>]) {
        self.end_confirm();
        let (req, [exchange, key]) = (report.receipt.req, report.echo);
        for (index, message) in (short(first)..).zip(messages) {
            let returned = reply::Returned { req, index, reason: "unroutable", exchange, key };
            let properties = |out: &mut Vec<u8>| write_properties(out, message.properties);
            reply::returned(self.out, &returned, properties, message.payload);
        }
    }

    fn end_confirm(&mut self) {
        if let Some(confirm) = self.confirm.take() {
            confirm.end(self.out);
        }
    }

    fn send(&mut self) {
        self.end_confirm();
        self.outbox.reply(self.out, self.after);
        self.out.clear();
        self.after = None;
    }
}

/// Narrows an index or a count within a frame, which has at most 8,192 messages.
fn short(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
