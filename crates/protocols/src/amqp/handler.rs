//! Decodes and dispatches the frames of a connection. Methods that cannot block are handled as they
//! are read, and the others run in order afterward.

use super::channel::Channel;
use super::deferred::Deferred;
use super::outlet::{Line, write_close};
use super::problem::{Ends, Problem, code};
use super::publish::PublishBatch;
use crate::consumer::Verdicts;
use crate::net::connection::{Next, Protocol, Stop};
use crate::net::door::Door;
use crate::net::keepalive::Ahead;
use crate::net::log::End;
use courant::{Broker, Outbox, Refusal, Session, Verdict};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Frame, FrameKind, Method, MethodId, Read, frame};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a client that disables heartbeats. No connection lasts this long.
const NEVER: Duration = Duration::from_hours(87600);

/// A channel of the connection.
pub(super) enum Slot {
    Open(Box<Channel>),
    /// The broker has sent `channel.close`, and the client has not confirmed it yet.
    Closing,
}

/// The state of one connection.
pub(super) struct Handler {
    /// The details of the error that ends the connection, for the log.
    error: Option<String>,
    pub(super) broker: Broker,
    /// The connection's own session, which owns its exclusive queues.
    pub(super) session: Session,
    pub(super) line: Arc<Line>,
    /// The channels, indexed by number. Index 0 is unused.
    pub(super) channels: Vec<Option<Slot>>,
    /// The channel whose message is blocked by backpressure.
    pub(super) waiting: Option<u16>,
    pub(super) deferred: Deferred,
    pub(super) user: String,
    /// The total size of the partly received messages, in bytes.
    pub(super) arriving_bytes: usize,
    /// Whether the client has closed the connection and the broker has confirmed it.
    pub(super) has_quit: bool,
}

/// Publishes or acks that have been read but not yet run. At most one of the two is not empty.
#[derive(Default)]
pub(super) struct Batches<'a> {
    pub(super) publishes: PublishBatch<'a>,
    /// The channel that the acks belong to.
    settling: u16,
    pub(super) verdicts: Verdicts,
}

/// The result of handling a frame.
pub(super) enum Step {
    /// The frame and those that belong to it were handled. They have this many bytes.
    Done(usize),
    /// The frame and those that belong to it may have to wait. They have this many bytes.
    Wait(usize),
    /// The input is incomplete, and this many bytes are needed.
    More(usize),
    /// The frame is invalid.
    Wrong(Problem),
    /// An earlier frame ended the connection.
    Ended(End),
}

impl From<Problem> for Step {
    fn from(problem: Problem) -> Self {
        Self::Wrong(problem)
    }
}

/// The offset of the frame that backpressure has blocked.
pub(super) type NoRoomAt = usize;

impl Protocol for Handler {
    const PINGS_MAX: u32 = 3;
    const PINGS_ALWAYS: bool = true;

    fn session(&mut self) -> &mut Session {
        let waiting = self.waiting.and_then(|number| self.channels.get_mut(usize::from(number)));
        match waiting {
            Some(Some(Slot::Open(channel))) => &mut channel.session,
            _ => &mut self.session,
        }
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        if self.has_deferred()
            && let Some(stop) = self.take_deferred()
        {
            return (0, stop);
        }
        match self.take_frames(input) {
            (start, Stop::Backpressure) => self.defer(input, start),
            taken => taken,
        }
    }

    fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    async fn run(&mut self, command: &[u8]) -> Next {
        let Read::Frame(frame) = frame::read(command, self.line.agreed.frame_max) else {
            return Next::Close(End::Disconnected);
        };
        if let Some(done) = self.run_content(command, frame).await {
            let end = done.err().and_then(|it| self.tell((frame.channel, id::PUBLISH), &it));
            return end.map_or(Next::Go, Next::Close);
        }
        let cause = Method::id(frame.payload);
        let done = match Method::read(frame.payload) {
            Ok(method) if frame.channel == 0 => match self.of_connection(&method).await {
                Ok(next) => return next,
                Err(problem) => Err(problem),
            },
            Ok(method) => self.of_channel(frame.channel, method).await,
            Err(error) => Err(error.into()),
        };
        let Err(problem) = done else { return Next::Go };
        if problem.ends == Ends::Channel
            && let Some(channel) = self.channel(frame.channel)
        {
            // The client expects its deliveries to be back in their queues when it sees the error.
            Box::pin(channel.session.close_and_wait()).await;
        }
        self.tell((frame.channel, cause), &problem).map_or(Next::Go, Next::Close)
    }

    fn settle_ahead(&mut self, carry: &mut Vec<u8>) -> usize {
        let (mut at, mut first) = (0, 0);
        while let Read::Frame(frame) =
            frame::read(carry.get(at..).unwrap_or_default(), self.line.agreed.frame_max)
        {
            let size = frame.size();
            let is_ahead = match frame.kind {
                FrameKind::Method if Method::id(frame.payload) == id::PUBLISH => false,
                FrameKind::Header | FrameKind::Body => false,
                FrameKind::Heartbeat => true,
                FrameKind::Method => match self.settle_one(frame) {
                    Some(()) => true,
                    None => break,
                },
            };
            if is_ahead {
                carry.drain(at..at + size);
            } else {
                at += size;
                first = if first == 0 { at } else { first };
            }
        }
        first
    }

    fn pong_ahead(_: &Outbox, input: &[u8]) -> Ahead {
        match frame::read(input, usize::MAX) {
            Read::Frame(frame) if frame.kind == FrameKind::Heartbeat => Ahead::Blank(frame.size()),
            Read::Incomplete(_) => Ahead::Incomplete,
            _ => Ahead::Other,
        }
    }

    fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn note_pongs(&mut self, _: u64) {}

    fn ping(&self, outbox: &Outbox) {
        let mut heartbeat = Vec::new();
        frame::heartbeat(&mut heartbeat);
        outbox.notice(&heartbeat);
    }

    fn is_awaited(&mut self, mut carry: &[u8]) -> bool {
        while let Read::Frame(frame) = frame::read(carry, self.line.agreed.frame_max) {
            if frame.kind == FrameKind::Method && Method::id(frame.payload) == id::CLOSE {
                return false;
            }
            carry = &carry[frame.size()..];
        }
        self.session.is_consumer() || self.open_channels().any(|it| it.session.is_consumer())
    }

    fn refuse(&mut self, refusal: Refusal) {
        let problem = Problem::about(refusal, "");
        let _ = self.tell((0, MethodId::default()), &problem);
    }

    fn ping_every(&self, _: &Door) -> Duration {
        match self.line.agreed.heartbeat {
            0 => NEVER,
            seconds => Duration::from_millis(u64::from(seconds) * 500),
        }
    }

    fn congested(&mut self) -> Option<Arc<Outbox>> {
        let open = self.open_channels().map(|channel| channel.session.outbox());
        let full = open.chain([self.session.outbox()]).filter(|outbox| outbox.waits_for_client());
        full.min_by_key(|outbox| outbox.accepts_commands()).map(Arc::clone)
    }

    fn held_bytes(&self) -> usize {
        self.arriving_bytes + self.deferred.iter().map(|(_, frames)| frames.len()).sum::<usize>()
    }

    fn end(&mut self, is_lost: bool) {
        let mut slots = std::mem::take(&mut self.channels);
        let channels = slots.iter_mut().filter_map(|slot| match slot {
            Some(Slot::Open(channel)) => Some(&mut channel.session),
            _ => None,
        });
        let sessions: Vec<_> = channels.chain([&mut self.session]).collect();
        // The broken link of one channel closes the whole connection.
        let is_interrupted = sessions.iter().any(|session| session.outbox().is_interrupted());
        for session in sessions {
            match (is_interrupted, is_lost) {
                (true, _) => session.close_interrupted(),
                (false, true) => session.close_lost(),
                (false, false) => session.close(),
            }
        }
    }
}

impl Handler {
    pub(super) fn new(door: &Door, session: Session, line: Arc<Line>, user: String) -> Self {
        let broker = door.gate.broker.clone();
        let (channels, waiting, arriving_bytes) = (Vec::new(), None, 0);
        let has_quit = false;
        Self {
            error: None,
            broker,
            session,
            line,
            channels,
            waiting,
            deferred: Deferred::new(),
            user,
            arriving_bytes,
            has_quit,
        }
    }

    pub(super) fn open_channels(&self) -> impl Iterator<Item = &Channel> {
        self.channels.iter().filter_map(|slot| match slot {
            Some(Slot::Open(channel)) => Some(&**channel),
            _ => None,
        })
    }

    pub(super) fn open_channel(&self, number: u16) -> Option<&Channel> {
        match self.channels.get(usize::from(number))? {
            Some(Slot::Open(channel)) => Some(channel),
            _ => None,
        }
    }

    pub(super) fn slot(&mut self, number: u16) -> Option<&mut Slot> {
        self.channels.get_mut(usize::from(number))?.as_mut()
    }

    pub(super) fn channel(&mut self, number: u16) -> Option<&mut Channel> {
        match self.slot(number)? {
            Slot::Open(channel) => Some(channel),
            Slot::Closing => None,
        }
    }

    /// Runs the frames at the start of the input that do not have to wait. Returns their size and
    /// the reason for stopping.
    pub(super) fn take_frames(&mut self, input: &[u8]) -> (usize, Stop) {
        self.waiting = None;
        let mut batches = Batches::default();
        let taken = self.take_all(input, &mut batches);
        let taken = taken.and_then(|(at, stop)| match self.finish(&mut batches)? {
            Some(end) => Ok((at, Stop::Close(end))),
            None => Ok((at, stop)),
        });
        self.session.outbox().flush_news();
        taken.unwrap_or_else(|start| (start, Stop::Backpressure))
    }

    /// Handles the first frame of the input, or adds it to a batch.
    fn take_all<'a>(
        &mut self,
        input: &'a [u8],
        batches: &mut Batches<'a>,
    ) -> Result<(usize, Stop), NoRoomAt> {
        let mut at = 0;
        loop {
            let ahead = input.get(at..).unwrap_or_default();
            let (problem, of, size) = match frame::read(ahead, self.line.agreed.frame_max) {
                Read::Incomplete(wanted) => return Ok((at, Stop::Incomplete(wanted))),
                Read::Refused(error) => (error.into(), (0, MethodId::default()), ahead.len()),
                Read::Frame(frame) => match self.take_frame((ahead, at), frame, batches)? {
                    Step::Done(bytes) => {
                        at += bytes;
                        continue;
                    }
                    Step::Wait(bytes) => return Ok((at, Stop::Command(bytes))),
                    Step::More(wanted) => return Ok((at, Stop::Incomplete(wanted))),
                    Step::Ended(end) => return Ok((at, Stop::Close(end))),
                    Step::Wrong(problem) => {
                        let cause = match frame.kind {
                            FrameKind::Method => Method::id(frame.payload),
                            _ => id::PUBLISH,
                        };
                        (problem, (frame.channel, cause), frame.size())
                    }
                },
            };
            // Earlier frames take effect first.
            if let Some(end) = self.finish(batches)? {
                return Ok((at, Stop::Close(end)));
            }
            at += size;
            if let Some(end) = self.tell(of, &problem) {
                return Ok((at, Stop::Close(end)));
            }
        }
    }

    fn take_frame<'a>(
        &mut self,
        (ahead, at): (&'a [u8], usize),
        frame: Frame<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<Step, NoRoomAt> {
        if frame.kind == FrameKind::Heartbeat {
            return Ok(match frame.channel {
                0 => Step::Done(frame.size()),
                _ => unexpected("a heartbeat frame must be on channel 0").into(),
            });
        }
        let id = Method::id(frame.payload);
        if frame.channel == 0 {
            return Ok(match frame.kind {
                FrameKind::Method => Step::Wait(frame.size()),
                _ => unexpected("a content frame cannot be on channel 0").into(),
            });
        }
        let is_method = frame.kind == FrameKind::Method;
        let has_room = frame.channel <= self.line.agreed.channel_max;
        match self.slot(frame.channel) {
            None if is_method && id == MethodId(20, 10) && has_room => {
                return Ok(Step::Wait(frame.size()));
            }
            None if is_method && id == id::CHANNEL_CLOSE_OK => return Ok(Step::Done(frame.size())),
            None => {
                let text = format!("expected 'channel.open' on channel {}", frame.channel);
                let code = if has_room { code::CHANNEL_ERROR } else { code::NOT_ALLOWED };
                return Ok(Problem::connection(code, text).into());
            }
            // Frames that were sent before the client saw `channel.close` are ignored.
            Some(Slot::Closing) if is_method && is_close(id) => {
                return Ok(Step::Wait(frame.size()));
            }
            Some(Slot::Closing) => return Ok(Step::Done(frame.size())),
            Some(Slot::Open(channel)) if channel.arriving.is_some() => {
                return self.take_part(at, frame, batches);
            }
            Some(Slot::Open(_)) => {}
        }
        match (frame.kind, id) {
            (FrameKind::Method, id::PUBLISH) => self.take_publish((ahead, at), frame, batches),
            (FrameKind::Method, MethodId(60, 80 | 90 | 120)) => {
                if !batches.publishes.is_empty() || batches.settling != frame.channel {
                    if let Some(end) = self.finish(batches)? {
                        return Ok(Step::Ended(end));
                    }
                    batches.settling = frame.channel;
                }
                let channel = self.channel(frame.channel);
                let settled = channel.map(|channel| settle(channel, frame, &mut batches.verdicts));
                Ok(settled.transpose().map_or_else(Step::from, |_| Step::Done(frame.size())))
            }
            (FrameKind::Method, _) => Ok(Step::Wait(frame.size())),
            _ => {
                Ok(unexpected("received a content frame without a preceding basic.publish").into())
            }
        }
    }

    /// Runs the batched frames. Returns the reason if the connection ends.
    pub(super) fn finish(&mut self, batches: &mut Batches<'_>) -> Result<Option<End>, NoRoomAt> {
        let settling = batches.settling;
        if !batches.verdicts.all.is_empty()
            && let Some(channel) = self.channel(settling)
        {
            channel.settle(&mut batches.verdicts);
        }
        if batches.publishes.is_empty() {
            return Ok(None);
        }
        let number = batches.publishes.channel;
        let Some(channel) = self.channel(number) else { return Ok(None) };
        match channel.publish(&mut batches.publishes) {
            Ok(Ok(())) => Ok(None),
            Ok(Err(start)) => {
                self.waiting = Some(number);
                Err(start)
            }
            Err(problem) => {
                batches.publishes = PublishBatch::default();
                Ok(self.tell((number, id::PUBLISH), &problem))
            }
        }
    }

    /// Applies an ack, nack or reject while a publish is blocked. Returns `None` for other frames.
    fn settle_one(&mut self, frame: Frame<'_>) -> Option<()> {
        if !matches!(Method::id(frame.payload), MethodId(60, 80 | 90 | 120)) {
            return None;
        }
        let channel = self.channel(frame.channel)?;
        let mut verdicts = Verdicts::default();
        // An error is reported later, when the frame is read in order.
        settle(channel, frame, &mut verdicts).ok()?;
        channel.settle(&mut verdicts);
        Some(())
    }

    /// Sends an error to the client and closes the channel or the connection. Returns the reason if
    /// the connection ends.
    fn tell(&mut self, (number, cause): (u16, MethodId), problem: &Problem) -> Option<End> {
        let mut close = Vec::new();
        let channel = self.channel(number).filter(|_| problem.refusal == Refusal::NotAllowed);
        let denial = channel.and_then(|channel| channel.session.reporter().denial());
        let denial = denial.map(|sentence| Problem::said(Refusal::NotAllowed, sentence));
        let problem = denial.as_ref().unwrap_or(problem);
        if number == 0 || problem.ends == Ends::Connection {
            self.error = Some(problem.text.clone());
            write_close(&mut close, 0, problem, cause);
            self.session.outbox().notice(&close);
            self.session.outbox().flush();
            return Some(End::Refused(problem.refusal));
        }
        if let Some(slot) = self.channels.get_mut(usize::from(number))
            && let Some(Slot::Open(mut channel)) = slot.replace(Slot::Closing)
        {
            let arrived = channel.arriving.as_ref().map_or(0, |arriving| arriving.body.len());
            self.arriving_bytes = self.arriving_bytes.saturating_sub(arrived);
            // The deliveries of this shard are requeued before the client receives the error.
            channel.session.close();
            write_close(&mut close, number, problem, cause);
            channel.session.outbox().notice(&close);
            channel.session.outbox().flush();
        }
        None
    }
}

/// Adds the ack, nack or reject in a frame to the batch.
fn settle(channel: &mut Channel, frame: Frame<'_>, verdicts: &mut Verdicts) -> Result<(), Problem> {
    let back = |requeue| if requeue { Verdict::Nack } else { Verdict::Reject };
    let (tag, is_multiple, verdict) = match Method::read(frame.payload)? {
        Method::Ack { tag, is_multiple } => (tag, is_multiple, Verdict::Ack),
        Method::Nack { tag, is_multiple, requeue } => (tag, is_multiple, back(requeue)),
        Method::Reject { tag, requeue } => (tag, false, back(requeue)),
        _ => return Ok(()),
    };
    channel.add_verdicts((tag, is_multiple), verdict, verdicts).ok_or_else(|| {
        Problem::channel(code::PRECONDITION_FAILED, format!("unknown delivery tag {tag}"))
    })
}

fn is_close(id: MethodId) -> bool {
    matches!(id, id::CHANNEL_CLOSE | id::CHANNEL_CLOSE_OK)
}

pub(super) fn unexpected(what: &str) -> Problem {
    Problem::connection(code::UNEXPECTED_FRAME, what)
}
