//! Reads the frames from the other end of a link.
//!
//! Reading never pauses, so a reply cannot be stuck behind deliveries. Instead, the other end
//! counts the bytes that have not been reported back as buffered for its client, and pauses its
//! deliveries as it does for any slow client.

use super::frame::{Fields, Reader, WINDOW_STEP_BYTES, event, request};
use super::{Shared, State, decode};
use crate::delivery::body::{Bodies, Placed, Source, encode_stored};
use crate::delivery::fan_out::BORROWED_BYTES_MIN;
use crate::delivery::joint::Part;
use crate::delivery::live_router::LiveTarget;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Tag;
use crate::limits::SHARD;
use crate::platform::tasks;
use crate::stats::alarm::Alarm;
use bytes::Bytes;
use courant_engine::{Delivery, Lease, MessageId, Refusal};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The bytes of events that a link has received from its current leader.
#[derive(Default)]
pub(super) struct Window {
    received: u64,
    reported: u64,
    /// Whether a task waits for the client, in order to report them.
    is_waiting: bool,
}

impl Window {
    /// Starts to count for the next leader.
    pub(super) fn restart(&mut self) {
        (self.received, self.reported) = (0, 0);
    }
}

/// Handles the events of a link that has its own connection, until the other end closes.
pub(super) async fn run(link: &Arc<Shared>, mut reader: Reader) {
    while let Some(frames) = reader.next().await
        && handle(link, &frames)
    {
        link.outbox.iter().for_each(Outbox::flush_news);
    }
}

/// Handles events, after which the caller must flush the link's outbox. Returns false if they have
/// broken the link.
pub(super) fn handle(link: &Arc<Shared>, frames: &Bytes) -> bool {
    if handle_all(link, frames).is_none() {
        tracing::error!(shard = link.shard, "closed a link that sent an invalid frame");
        link.fail(Refusal::LeaderChanged, false);
        return false;
    }
    let window = &mut link.state.lock().window;
    window.received += frames.len() as u64;
    if window.received - window.reported >= WINDOW_STEP_BYTES && !window.is_waiting {
        window.is_waiting = true;
        tasks::spawn(report_when_drained(Arc::clone(link)));
    }
    true
}

async fn report_when_drained(link: Arc<Shared>) {
    if let Some(outbox) = &link.outbox {
        outbox.drained().await;
    }
    let state = &mut *link.state.lock();
    let received = state.window.received;
    state.window = Window { received, reported: received, is_waiting: false };
    link.signal_with(state, request::WINDOW, received);
}

fn handle_all(link: &Shared, frames: &Bytes) -> Option<()> {
    let (mut rest, mut has_replies) = (Fields(frames), false);
    let (mut runs, mut live, mut target) = (Runs::default(), Vec::new(), None);
    let (outbox, mut has_deliveries) = (link.outbox.as_deref(), false);
    while let Some((kind, contents)) = rest.frame() {
        let mut fields = Fields(contents);
        has_deliveries |= kind == event::DELIVERY;
        if kind != event::DELIVERY {
            runs.deliver(link);
        }
        if kind != event::LIVE {
            send_live(outbox, &mut live);
        }
        match kind {
            event::DELIVERY => runs.add(fields, rest.0.len())?,
            event::LIVE => encode_live(link, fields, &mut target, &mut live)?,
            event::REPLY => {
                let (id, denial) = (fields.u64()?, fields.field()?);
                let reporter = outbox.and_then(|outbox| outbox.reporter.get());
                if let Some(reporter) = reporter.filter(|_| !denial.is_empty()) {
                    reporter.last.set(decode(denial)?);
                }
                let state = &mut *link.state.lock();
                state.journal.iter_mut().for_each(|journal| journal.retire(id));
                // The next leader answers an uncommitted ack again.
                if let Some((_, reply @ None)) = state.replies.iter_mut().find(|it| it.0 == id) {
                    *reply = Some(frames.slice_ref(fields.0));
                }
                has_replies = true;
            }
            event::CLOSED => {
                let (refusal, is_by_admin): (Refusal, bool) = decode(contents)?;
                link.fail(refusal, is_by_admin);
            }
            _ => {
                note(link, kind, fields)?;
                outbox.map_or(Some(()), |outbox| notify(outbox, link.shard, kind, fields))?;
            }
        }
    }
    runs.deliver(link);
    send_live(outbox, &mut live);
    {
        let state = &mut *link.state.lock();
        send_auto_acks(link, state);
        state.note_usage();
    }
    if has_replies {
        link.news.notify_waiters();
    }
    if has_deliveries && outbox.is_some_and(Outbox::is_gone) {
        link.signal(request::GONE, 0);
    }
    Some(())
}

/// Passes an event to the journal, if the link has one.
fn note(link: &Shared, kind: u8, mut fields: Fields<'_>) -> Option<()> {
    let state = &mut *link.state.lock();
    // Direct messages stop at once, for a publisher and for a subscriber.
    if kind == event::ALARM {
        link.grant_version.fetch_add(1, Ordering::Relaxed);
    } else if kind == event::CANCELLED {
        state.lives.remove(&Fields(fields.0).u32()?);
    }
    let Some(journal) = &mut state.journal else {
        if kind == event::BLOCKED {
            state.blocked = fields.u64()?;
        }
        return Some(());
    };
    if kind != event::DONE {
        return journal.note(kind, fields);
    }
    if fields.u8()? == request::BARRIER {
        journal.retire_barrier(fields.u64()?);
        link.follow_acks(state);
    }
    Some(())
}

/// Acks the deliveries for which the client sends no acks, unless it can no longer get them.
fn send_auto_acks(link: &Shared, state: &mut State) {
    let handles = state.journal.as_mut().map(|it| std::mem::take(&mut it.auto_acks));
    let is_open =
        !state.is_ended && link.outbox.as_ref().is_some_and(|it| !it.is_closed() && !it.is_gone());
    if let Some(handles) = handles.filter(|it| is_open && !it.is_empty()) {
        link.acknowledge(state, handles.into_iter());
    }
}

/// Handles an event that concerns only the client. Unknown ones are skipped.
fn notify(outbox: &Outbox, shard: u16, kind: u8, mut fields: Fields<'_>) -> Option<()> {
    match kind {
        event::DONE => {
            let is_publish = fields.u8()? == request::PUBLISH;
            outbox.complete(Part { shard, is_publish, id: fields.u64()? });
        }
        event::CANCELLED => outbox.cancel(fields.u32()?, decode(fields.0)?),
        event::JOB_CANCELED => outbox.cancel_job(fields.u32()?, fields.u64()?),
        event::TAKEN_OVER => _ = outbox.close(Refusal::TakenOver),
        event::ALARM => {
            let index = usize::from(fields.u8()?).checked_sub(1);
            outbox.set_alarm_of(shard, index.and_then(|index| Alarm::ALL.get(index).copied()));
        }
        _ => {}
    }
    Some(())
}

/// The tag of the last live message, and its subscription unless that has ended.
type LastTarget = Option<(Tag, Option<Arc<LiveTarget>>)>;

fn encode_live(
    link: &Shared,
    mut fields: Fields<'_>,
    last: &mut LastTarget,
    out: &mut Vec<u8>,
) -> Option<()> {
    let (tag, seq) = (fields.u32()?, fields.u64()?);
    last.take_if(|(other, _)| *other != tag);
    if let (_, Some(target)) = last.get_or_insert_with(|| (tag, link.live_target(tag))) {
        let id = (seq > 0).then_some(MessageId { shard: SHARD, seq });
        encode_stored(&*target.format, out, fields.0, id)?;
    }
    Some(())
}

fn send_live(outbox: Option<&Outbox>, frames: &mut Vec<u8>) {
    if let Some(outbox) = outbox.filter(|it| !frames.is_empty() && !it.is_closed()) {
        outbox.add_live(frames, frames.len() >= BORROWED_BYTES_MIN);
    }
    frames.clear();
}

/// Consecutive deliveries, whose bodies share one batch.
#[derive(Default)]
struct Runs {
    bodies: Option<Bodies>,
    placed: Vec<Placed>,
    /// The tag and the length of each run.
    tags: Vec<(Tag, usize)>,
}

impl Runs {
    /// `more_bytes` is the size of the frames that follow.
    fn add(&mut self, mut fields: Fields<'_>, more_bytes: usize) -> Option<()> {
        let (tag, seq, lease) = (fields.u32()?, fields.u64()?, Lease(fields.u64()?));
        let (attempt, is_suspect) = (fields.u16()?, fields.u8()? != 0);
        let size = u32::try_from(fields.0.len()).ok()?;
        // It counts as transient, because this shard's log does not have its body.
        let delivery = Delivery { seq, lease, size, attempt, is_suspect, durable: false };
        let bodies = self.bodies.get_or_insert_with(|| Bodies::new(fields.0.len() + more_bytes));
        self.placed.push(Placed { delivery, at: Some(bodies.add(fields.0)) });
        match self.tags.last_mut() {
            Some((last, count)) if *last == tag => *count += 1,
            _ => self.tags.push((tag, 1)),
        }
        Some(())
    }

    fn deliver(&mut self, link: &Shared) {
        let Some(bodies) = self.bodies.take() else { return };
        let (source, mut start) = (Source::Memory(bodies.seal()), 0);
        for (tag, count) in self.tags.drain(..) {
            let run = &mut self.placed[start..start + count];
            let is_held = {
                let state = &mut *link.state.lock();
                state.journal.iter_mut().for_each(|journal| journal.note_deliveries(tag, run));
                state.hold(tag, &source, run)
            };
            if let Some(outbox) = link.outbox.as_ref().filter(|_| !is_held) {
                outbox.deliver(tag, source.clone(), run);
            }
            start += count;
        }
        self.placed.clear();
    }
}
