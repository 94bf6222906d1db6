//! PUBLISH. Consecutive frames of one read are published as one batch.

use crate::native::binary::encoder::write_properties;
use crate::native::binary::{Binary, Handler, error_frame};
use crate::native::dialect::PublishBatch;
use crate::native::option::{level_in, level_out};
use crate::native::untaken::Untaken;
use crate::publish::{Batch, Outcome, Report, Reports};
use crate::refusal::about_destination;
use courant::convert::id;
use courant::{
    ConfirmLevel, Confirms, Destination, DestinationId, Outbox, Outgoing, Properties, Published,
    Refusal, Refused, Session, Ticket,
};
use courant_wire::binary::{self, Confirmed, OpenFrame, Publish, reply};
use courant_wire::text::DestinationKind;

/// What the replies to a frame depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receipt {
    req: u32,
    kind: DestinationKind,
    is_mandatory: bool,
}

/// Adds the messages of a frame to a batch.
#[inline]
pub(super) fn add_messages<'a, T: Copy>(
    batch: &mut Batch<'a, T, binary::Properties<'a>>,
    Publish { head, messages, .. }: Publish<'a>,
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
    /// Adds a frame to a batch. Its echo is its destination's name and key.
    pub(super) fn add<'a>(
        &mut self,
        req: u32,
        publish: Publish<'a>,
        batch: &mut PublishBatch<'a, Binary>,
    ) -> Result<(), Untaken> {
        let head = publish.head;
        if let Some(name) = publish.job_queue
            && let Some(count) = self.postponed_outputs.get_mut(name)
        {
            *count -= 1;
            if *count == 0 {
                self.postponed_outputs.remove(name);
            }
        }
        let binary::Destination { kind, raw_name, key } = head.destination;
        let to = self.find(&head.destination)?;
        if self.first_use.is_on {
            self.first_use.check(&self.session, kind, to)?;
        }
        if let Some(name) = publish.job_queue {
            self.session.add_job_queue(name);
        }
        add_messages(batch, publish, to, level_in(head.confirm));
        if req == 0 {
            self.confirms = Confirms::Ignored;
        } else {
            batch.wants_ids = true;
        }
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
}

/// Replies to published messages. `out` is an empty buffer.
pub(super) fn reply(
    out: &mut Vec<u8>,
    session: &Session,
    reports: Reports<'_, Receipt>,
    marks_duplicates: bool,
) {
    let outbox = session.outbox();
    let mut answers = Answers { outbox, out, confirm: None, after: None, marks_duplicates };
    for report in reports.by_command() {
        answers.add(session, &report);
    }
    answers.send();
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
                            session.rejection(report.messages[at].to, refusal)
                        }
                        _ => about_destination(
                            refusal,
                            kind,
                            &String::from_utf8_lossy(report.echo[0]),
                        ),
                    };
                    self.end_confirm();
                    let (index, count) = (short(index), short(count));
                    let frame = binary::Refused { index, count, ..error_frame(&refused, req) };
                    reply::refused(self.out, &frame);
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
        let (level, id) = (level_out(published.level), published.id.map(id::to_wire));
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
