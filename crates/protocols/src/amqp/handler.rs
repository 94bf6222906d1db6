//! Decodes and dispatches the frames of a connection. Methods that cannot block are handled as they
//! are read, and the others run in order afterward.

use super::channel::Channel;
use super::outlet::{Line, write_close};
use super::problem::{Problem, code};
use super::publish::PublishBatch;
use crate::consumer::Verdicts;
use crate::net::door::Door;
use crate::net::log::End;
use crate::net::protocol::{Ahead, Keepalive, Next, Protocol, Stop};
use crate::status::Ends;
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
    /// The channels, sorted by number. A client can choose any numbers.
    pub(super) channels: Vec<(u16, Slot)>,
    /// The channels whose messages are blocked, in the order in which that happened.
    pub(super) blocked: Vec<u16>,
    pub(super) user: Arc<str>,
    /// The total size of the partly received messages, in bytes.
    pub(super) arriving_bytes: usize,
    /// Whether the client has closed the connection and the broker has confirmed it.
    pub(super) has_quit: bool,
    /// A connection error that waits for pending commits, with its channel and its method.
    fatal: Option<Box<(u16, MethodId, Problem)>>,
}

/// Publishes or acks that have been read but not yet run. At most one of the two is not empty.
#[derive(Default)]
pub(super) struct Batches<'a> {
    /// The channel that they belong to.
    pub(super) channel: u16,
    pub(super) publishes: PublishBatch<'a>,
    pub(super) verdicts: Verdicts,
    /// Whether a message of this input is blocked.
    pub(super) is_blocked: bool,
}

/// The reason why a frame was not handled.
#[derive(derive_more::From)]
pub(super) enum Untaken {
    /// The frame is invalid.
    Invalid(Problem),
    /// The read loop must act first.
    Stop(Stop),
}

impl Protocol for Handler {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        let (mut batches, mut at) = (Batches::default(), 0);
        let stop = loop {
            match self.take_first(&input[at..], &mut batches) {
                Ok(bytes) => at += bytes,
                Err(stop) => break stop,
            }
        };
        let is_ending = matches!(stop, Stop::Close(_)) || self.fatal.is_some();
        let finished = self.finish(&mut batches);
        self.session.outbox().flush_news();
        (at, if is_ending { stop } else { finished.err().unwrap_or(stop) })
    }

    async fn run(&mut self, command: &[u8]) -> Next {
        let Read::Frame(frame) = frame::read(command, self.line.agreed.frame_max) else {
            // This is the empty command.
            self.finish_commits().await;
            let end = self.fatal.take().and_then(|it| self.tell(it.0, it.1, &it.2));
            return end.map_or(Next::Go, Next::Close);
        };
        if let Some(done) = self.run_content(command, frame).await {
            let Err(problem) = done else { return Next::Go };
            self.finish_commits().await;
            return self.tell(frame.channel, id::PUBLISH, &problem).map_or(Next::Go, Next::Close);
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
        self.finish_commits().await;
        if problem.ends == Ends::Channel
            && let Some(channel) = self.channel(frame.channel)
        {
            // The client expects its deliveries to be back in their queues when it sees the error.
            Box::pin(channel.release()).await;
        }
        self.tell(frame.channel, cause, &problem).map_or(Next::Go, Next::Close)
    }

    fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn is_consumer(&mut self) -> bool {
        self.session.is_consumer() || self.open_channels().any(|it| it.session.is_consumer())
    }

    fn congested(&mut self) -> Option<Arc<Outbox>> {
        let open = self.open_channels().map(|channel| channel.session.outbox());
        let full = open.chain([self.session.outbox()]).filter(|outbox| outbox.waits_for_client());
        full.min_by_key(|outbox| outbox.accepts_commands()).map(Arc::clone)
    }

    fn held_bytes(&self) -> usize {
        let blocked = self.blocked.iter().filter_map(|number| self.open_channel(*number));
        self.arriving_bytes + blocked.map(|channel| channel.publisher.held_bytes()).sum::<usize>()
    }

    fn end(&mut self, is_lost: bool) {
        let is_revoked = self.session.outbox().refusal() == Some(Refusal::AccessRevoked);
        let mut slots = std::mem::take(&mut self.channels);
        let channels = slots.iter_mut().filter_map(|slot| match slot {
            (_, Slot::Open(channel)) => Some(&mut channel.session),
            _ => None,
        });
        let sessions: Vec<_> = channels.chain([&mut self.session]).collect();
        // The broken link of one channel closes the whole connection.
        let is_interrupted = sessions.iter().any(|session| session.outbox().is_interrupted());
        for session in sessions {
            // A channel that ends before the revocation reaches it would keep sending.
            if is_revoked {
                session.outbox().close(Refusal::AccessRevoked);
            }
            match (is_interrupted, is_lost) {
                (true, _) => session.close_interrupted(),
                (false, true) => session.close_lost(),
                (false, false) => session.close(),
            }
        }
    }
}

impl Keepalive for Handler {
    const PINGS_MAX: u32 = 3;
    const PINGS_ALWAYS: bool = true;
    const WRITE_PROBE: fn(&mut Vec<u8>) = frame::heartbeat;

    fn pong_ahead(_: &Outbox, input: &[u8]) -> Ahead {
        match frame::read(input, usize::MAX) {
            Read::Frame(frame) if frame.kind == FrameKind::Heartbeat => Ahead::Blank(frame.size()),
            Read::Incomplete(_) => Ahead::Incomplete,
            _ => Ahead::Other,
        }
    }

    fn refuse(&mut self, refusal: Refusal) {
        let problem = Problem::about(refusal, "");
        let _ = self.tell(0, MethodId::default(), &problem);
    }

    fn ping_every(&self, _: &Door) -> Duration {
        match self.line.agreed.heartbeat {
            0 => NEVER,
            seconds => Duration::from_millis(u64::from(seconds) * 500),
        }
    }
}

impl Handler {
    pub(super) fn new(door: &Door, session: Session, line: Arc<Line>, user: String) -> Self {
        Self {
            error: None,
            broker: door.gate.broker.clone(),
            session,
            line,
            channels: Vec::new(),
            blocked: Vec::new(),
            user: user.into(),
            arriving_bytes: 0,
            has_quit: false,
            fatal: None,
        }
    }

    pub(super) fn open_channels(&self) -> impl Iterator<Item = &Channel> {
        self.channels.iter().filter_map(|slot| match slot {
            (_, Slot::Open(channel)) => Some(&**channel),
            _ => None,
        })
    }

    /// Waits for the pending commits, so that an error does not overtake their replies.
    pub(super) async fn finish_commits(&self) {
        for channel in self.open_channels().filter(|it| it.is_committing()) {
            let _ = channel.session.published().await;
        }
    }

    #[inline]
    fn index_of(&self, number: u16) -> Option<usize> {
        self.channels.binary_search_by_key(&number, |it| it.0).ok()
    }

    pub(super) fn open_channel(&self, number: u16) -> Option<&Channel> {
        let (_, Slot::Open(open)) = self.channels.get(self.index_of(number)?)? else { return None };
        Some(open)
    }

    pub(super) fn slot(&mut self, number: u16) -> Option<&mut Slot> {
        let index = self.index_of(number)?;
        Some(&mut self.channels.get_mut(index)?.1)
    }

    pub(super) fn channel(&mut self, number: u16) -> Option<&mut Channel> {
        let Slot::Open(open) = self.slot(number)? else { return None };
        Some(open)
    }

    /// Handles the first frame of the input and those that belong to it, or adds them to a batch.
    /// Returns their size.
    #[inline]
    fn take_first<'a>(
        &mut self,
        input: &'a [u8],
        batches: &mut Batches<'a>,
    ) -> Result<usize, Stop> {
        let read = frame::read(input, self.line.agreed.frame_max);
        let (problem, channel, cause, bytes) = match read {
            Read::Incomplete(wanted) => return Err(Stop::Incomplete(wanted)),
            Read::Refused(error) => (error.into(), 0, MethodId::default(), input.len()),
            Read::Frame(frame) => match self.take_frame(input, frame, batches) {
                Ok(bytes) => return Ok(bytes),
                Err(Untaken::Stop(stop)) => return Err(stop),
                Err(Untaken::Invalid(problem)) => {
                    let is_method = frame.kind == FrameKind::Method;
                    let cause = if is_method { Method::id(frame.payload) } else { id::PUBLISH };
                    (problem, frame.channel, cause, frame.size())
                }
            },
        };
        // Earlier frames take effect first.
        self.finish(batches)?;
        if !self.blocked.is_empty() {
            return Err(Stop::Blocked);
        }
        self.fail(channel, cause, problem).map(|()| bytes)
    }

    /// Like [`Self::tell`], but a connection error first waits for the pending commits.
    fn fail(&mut self, channel: u16, cause: MethodId, problem: Problem) -> Result<(), Stop> {
        let is_fatal = channel == 0 || problem.ends == Ends::Connection;
        if is_fatal && self.open_channels().any(Channel::is_committing) {
            self.fatal = Some(Box::new((channel, cause, problem)));
            return Err(Stop::Command(0));
        }
        self.tell(channel, cause, &problem).map_or(Ok(()), |end| Err(Stop::Close(end)))
    }

    fn take_frame<'a>(
        &mut self,
        input: &'a [u8],
        frame: Frame<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<usize, Untaken> {
        if frame.kind == FrameKind::Heartbeat {
            return match frame.channel {
                0 => Ok(frame.size()),
                _ => Err(unexpected("a heartbeat frame must be on channel 0").into()),
            };
        }
        let id = Method::id(frame.payload);
        if frame.channel == 0 {
            return match frame.kind {
                FrameKind::Method => Err(Stop::Command(frame.size()).into()),
                _ => Err(unexpected("a content frame cannot be on channel 0").into()),
            };
        }
        let is_method = frame.kind == FrameKind::Method;
        // The rest of an arriving message may be among the frames that an ack overtakes.
        let is_overtaking = !self.blocked.is_empty() && is_method && is_ack(id);
        match self.slot(frame.channel) {
            None if is_method && id == MethodId(20, 10) => {
                return Err(Stop::Command(frame.size()).into());
            }
            None if is_method && id == id::CHANNEL_CLOSE_OK => return Ok(frame.size()),
            None => {
                let text = format!("expected 'channel.open' on channel {}", frame.channel);
                return Err(Problem::connection(code::CHANNEL_ERROR, text).into());
            }
            // Frames that were sent before the client saw `channel.close` are ignored.
            Some(Slot::Closing) if is_method && is_close(id) => {
                return Err(Stop::Command(frame.size()).into());
            }
            Some(Slot::Closing) => return Ok(frame.size()),
            Some(Slot::Open(channel)) if channel.arriving.is_some() && !is_overtaking => {
                return self.take_part(frame, batches);
            }
            // An error would close the channel and discard the reply to its commit.
            Some(Slot::Open(channel)) if channel.is_committing() => {
                return Err(Stop::Command(0).into());
            }
            Some(Slot::Open(_)) => {}
        }
        match (frame.kind, id) {
            (FrameKind::Method, id::PUBLISH) => self.take_publish(input, frame, batches),
            (FrameKind::Method, _) if is_ack(id) => {
                if !batches.publishes.is_empty()
                    || batches.channel != frame.channel
                    || batches.is_blocked
                {
                    self.finish(batches)?;
                    batches.channel = frame.channel;
                }
                if let Some(channel) = self.channel(frame.channel) {
                    settle(channel, frame, &mut batches.verdicts)?;
                }
                Ok(frame.size())
            }
            (FrameKind::Method, _) => Err(Stop::Command(frame.size()).into()),
            _ => {
                Err(unexpected("received a content frame without a preceding basic.publish").into())
            }
        }
    }

    /// Runs the batched frames. Fails if a message of this input is blocked or the connection ends.
    pub(super) fn finish(&mut self, batches: &mut Batches<'_>) -> Result<(), Stop> {
        let number = batches.channel;
        if let Some(channel) = self.channel(number) {
            channel.settle(&mut batches.verdicts);
            if !batches.publishes.is_empty() {
                match channel.publish(Some(&mut batches.publishes)) {
                    Ok(()) => self.note_blocked(number, batches),
                    Err(problem) => self.fail(number, id::PUBLISH, problem)?,
                }
            }
        }
        if batches.is_blocked { Err(Stop::Blocked) } else { Ok(()) }
    }

    /// Sends an error to the client and closes the channel or the connection. Returns the reason if
    /// the connection ends.
    pub(super) fn tell(&mut self, number: u16, cause: MethodId, problem: &Problem) -> Option<End> {
        let mut close = Vec::new();
        let channel = self.channel(number).filter(|_| problem.refusal == Refusal::NotAllowed);
        let denial = channel.and_then(|channel| channel.session.reporter().denial());
        let denial = denial.map(|sentence| Problem::said(Refusal::NotAllowed, sentence));
        let problem = denial.as_ref().unwrap_or(problem);
        if number == 0 || problem.ends == Ends::Connection {
            self.error = Some(problem.text.clone());
            // Another thread may still be about to write the reply to a commit.
            let transactional = self.open_channels().filter(|it| it.transaction.is_some());
            transactional.for_each(|it| it.session.outbox().release());
            write_close(&mut close, 0, problem, cause);
            self.session.outbox().notice(&close);
            self.session.outbox().flush();
            return Some(End::Refused(problem.refusal));
        }
        if let Some(slot) = self.slot(number)
            && let Slot::Open(mut channel) = std::mem::replace(slot, Slot::Closing)
        {
            let arrived = channel.arriving.as_ref().map_or(0, |arriving| arriving.body.len());
            self.arriving_bytes = self.arriving_bytes.saturating_sub(arrived);
            write_close(&mut close, number, problem, cause);
            channel.close(&close);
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
    channel
        .add_verdicts((tag, is_multiple), verdict, verdicts)
        .ok_or_else(|| Problem::precondition(format!("unknown delivery tag {tag}")))
}

/// Returns true for `basic.ack`, `basic.reject` and `basic.nack`.
pub(super) fn is_ack(id: MethodId) -> bool {
    matches!(id, MethodId(60, 80 | 90 | 120))
}

fn is_close(id: MethodId) -> bool {
    matches!(id, id::CHANNEL_CLOSE | id::CHANNEL_CLOSE_OK)
}

pub(super) fn unexpected(what: &str) -> Problem {
    Problem::connection(code::UNEXPECTED_FRAME, what)
}
