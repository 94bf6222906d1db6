//! Bytes to packets: what need not wait is done as it is read, everything else in its turn.

use super::MqttDoor;
use super::deliveries::Deliveries;
use super::outlet::Agreed;
use super::problem::Problem;
use super::publish::{NoRoomAt, PublishBatch};
use super::subscribe::Way;
use super::sys;
use super::will::Will;
use crate::net::connection::{Next, Protocol, Stop};
use crate::net::door::Door;
use crate::net::keepalive::Ahead;
use crate::net::log::End;
use courant::limits::MESSAGE_BYTES_MAX;
use courant::persistent::{ClientIdGuard, ClientState};
use courant::{DestinationId, MessageId, Outbox, Principal, Refusal, Session, Tag, Verdict};
use courant_wire::mqtt::packet::{self, Packet, Read};
use courant_wire::mqtt::{
    Answer, Disconnect, PacketKind, Publish, Subscribe, Unsubscribe, WireError, reason, reply,
};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Bytes of the largest packet: a message with a long topic.
pub(super) const PACKET_BYTES_MAX: usize = MESSAGE_BYTES_MAX as usize + (64 << 10);
/// Where a client may be silent: longer than any connection lives.
const NEVER: Duration = Duration::from_hours(87600);

/// The state of one connection.
#[derive(Debug)]
pub(super) struct Handler {
    pub(super) door: Arc<MqttDoor>,
    pub(super) session: Session,
    pub(super) agreed: Agreed,
    pub(super) deliveries: Arc<Deliveries>,
    pub(super) client_id: Box<str>,
    /// The client id, which nobody else gets meanwhile.
    pub(super) id_guard: Option<ClientIdGuard>,
    pub(super) principal: Arc<Principal>,
    pub(super) keep_alive_s: u16,
    /// Seconds for which the session outlives the connection.
    pub(super) expiry_s: u32,
    pub(super) will: Option<Will>,
    pub(super) state: ClientState,
    /// The details of the error that ends the connection, for the log.
    pub(super) error: Option<String>,
    /// Whether the client's own queue exists and is subscribed to.
    pub(super) has_queue: bool,

    pub(super) subscriptions: BTreeMap<Box<str>, Way>,

    /// Held by who listens to `$SYS`.
    pub(super) sys: Option<Arc<sys::Listener>>,
    /// Messages of quality 2 that the client has not released, and their copies in the state.
    pub(super) sent: HashMap<u16, Option<MessageId>>,

    /// Topics by the numbers that the client gave them.
    pub(super) aliases: Vec<Option<Arc<str>>>,
    /// The last topic, and whether its messages are remembered besides.
    pub(super) last_topic: Option<(Box<str>, bool, DestinationId)>,
    pub(super) next_tag: Tag,
    pub(super) replies: Vec<u8>,
}

/// What came of a packet.
enum Step {
    Done,
    /// It may have to wait.
    Wait,
}

impl Protocol for Handler {
    const PINGS_MAX: u32 = 2;

    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn take(&mut self, input: &[u8]) -> (usize, Stop) {
        let mut batch = PublishBatch::default();
        let mut at = 0;
        let stop = loop {
            let packet = match packet::read(&input[at..], PACKET_BYTES_MAX) {
                Read::Incomplete(wanted) => break Ok(Stop::Incomplete(wanted)),
                Read::Refused(error) => break Err(error.into()),
                Read::Packet(packet) => packet,
            };
            match self.take_packet((at, packet), &mut batch) {
                Ok(Ok(Step::Done)) => at += packet.size,
                Ok(Ok(Step::Wait)) => break Ok(Stop::Command(packet.size)),
                Ok(Err(start)) => return self.stop(start, Stop::Backpressure),
                Err(problem) => break Err(problem),
            }
        };
        let done = self.publish(&mut batch);
        match (done, stop) {
            (Ok(Err(start)), _) => self.stop(start, Stop::Backpressure),
            (Err(problem), _) | (_, Err(problem)) => {
                let end = self.tell(problem);
                self.stop(at, Stop::Close(end))
            }
            (Ok(Ok(())), Ok(stop)) => self.stop(at, stop),
        }
    }

    async fn run(&mut self, command: &[u8]) -> Next {
        let Read::Packet(packet) = packet::read(command, PACKET_BYTES_MAX) else {
            return Next::Close(End::Disconnected);
        };
        // A connection that says nothing does not keep the memory for it.
        let done = Box::pin(self.run_packet(&packet)).await;
        done.unwrap_or_else(|problem| Next::Close(self.tell(problem)))
    }

    fn settle_ahead(&mut self, carry: &mut Vec<u8>) -> usize {
        let (mut at, mut first) = (0, 0);
        while let Read::Packet(packet) =
            packet::read(carry.get(at..).unwrap_or_default(), PACKET_BYTES_MAX)
        {
            let (kind, size) = (packet.kind, packet.size);
            let answer = Answer::read(packet.body, self.agreed.version);
            match (kind, answer) {
                (PacketKind::PubAck, Ok(answer)) => self.acked(answer),
                (PacketKind::PingReq, _) => self.pong(),
                (PacketKind::Publish, _) => {
                    at += size;
                    first = if first == 0 { at } else { first };
                    continue;
                }
                _ => break,
            }
            carry.drain(at..at + size);
        }
        self.settle();
        first
    }

    fn pong_ahead(outbox: &Outbox, input: &[u8]) -> Ahead {
        match packet::read(input, PACKET_BYTES_MAX) {
            Read::Packet(packet) if packet.kind == PacketKind::PingReq => {
                let mut pong = Vec::new();
                reply::pong(&mut pong);
                outbox.notice(&pong);
                Ahead::Ping(packet.size)
            }
            Read::Incomplete(wanted) if wanted <= 2 => Ahead::Incomplete,
            _ => Ahead::Other,
        }
    }

    fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn note_pongs(&mut self, _: u64) {}

    /// The client asks, not the broker.
    fn ping(&self, _: &Outbox) {}

    fn refuse(&mut self, refusal: Refusal) {
        let _ = self.tell(refusal.into());
    }

    /// Closed after one and a half to two times what the client said.
    fn ping_every(&self, _: &Door) -> Duration {
        match self.keep_alive_s {
            0 => NEVER,
            seconds => Duration::from_millis(u64::from(seconds) * 500),
        }
    }

    fn bell(&self) -> Option<Arc<tokio::sync::Notify>> {
        Some(Arc::clone(&self.deliveries.bell))
    }

    fn answer_bell(&mut self) -> Option<End> {
        self.settle();
        self.deliveries.has_ended().then(|| self.tell(Refusal::NoSuchSubscription.into()))
    }

    fn end(&mut self, is_lost: bool) {
        let refusal = self.session.outbox().refusal();
        if is_lost {
            self.session.close_lost();
        } else {
            self.session.close();
        }
        if let Some(will) = self.will.take()
            && refusal != Some(Refusal::Closing)
        {
            self.leave_will(will);
        }
    }
}

impl Handler {
    /// Settles what was answered meanwhile.
    fn stop(&mut self, at: usize, stop: Stop) -> (usize, Stop) {
        self.settle();
        self.session.outbox().flush_news();
        (at, stop)
    }

    pub(super) fn settle(&mut self) {
        let done = self.deliveries.take_done();
        if !done.is_empty() {
            // What was given back meanwhile comes again.
            let mut results = Vec::with_capacity(done.len());
            self.session.settle(&done, &mut results);
        }
    }

    /// Does a packet that need not wait.
    fn take_packet<'a>(
        &mut self,
        (at, packet): (usize, Packet<'a>),
        batch: &mut PublishBatch<'a>,
    ) -> Result<Result<Step, NoRoomAt>, Problem> {
        let version = self.agreed.version;
        match packet.kind {
            PacketKind::Publish => {
                let publish = Publish::read(&packet, version)?;
                if publish.is_retained {
                    return Ok(Ok(Step::Wait));
                }
                let alias = self.topic_of(&publish)?;
                let topic = alias.as_deref().unwrap_or(publish.topic);
                self.check_topic(topic)?;
                let is_known = publish.qos == 2 && self.sent.contains_key(&publish.id);
                if (is_known || !batch.takes(publish.qos))
                    && let Err(start) = self.publish(batch)?
                {
                    return Ok(Err(start));
                }
                if is_known {
                    // It is here already.
                    self.answer_with(PacketKind::PubRec, publish.id);
                } else {
                    self.add((at, publish), topic, batch);
                }
            }
            PacketKind::PubAck => self.acked(Answer::read(packet.body, version)?),
            PacketKind::PubRec | PacketKind::PubRel | PacketKind::PubComp
                if self.state.is_persistent() =>
            {
                return Ok(Ok(Step::Wait));
            }
            PacketKind::PubRec => {
                let answer = Answer::read(packet.body, version)?;
                if answer.reason >= reason::UNSPECIFIED {
                    self.deliveries.finish(answer.id, Verdict::Reject);
                } else {
                    self.answer_with(PacketKind::PubRel, answer.id);
                }
            }
            PacketKind::PubRel => {
                if let Err(start) = self.publish(batch)? {
                    return Ok(Err(start));
                }
                let Answer { id, .. } = Answer::read(packet.body, version)?;
                self.sent.remove(&id);
                self.answer_with(PacketKind::PubComp, id);
            }
            PacketKind::PubComp => {
                let Answer { id, .. } = Answer::read(packet.body, version)?;
                self.deliveries.finish(id, Verdict::Ack);
            }
            PacketKind::PingReq => self.pong(),
            _ => return Ok(Ok(Step::Wait)),
        }
        Ok(Ok(Step::Done))
    }

    fn acked(&self, Answer { id, reason }: Answer) {
        let is_refused = reason >= reason::UNSPECIFIED;
        self.deliveries.finish(id, if is_refused { Verdict::Reject } else { Verdict::Ack });
    }

    fn pong(&mut self) {
        reply::pong(&mut self.replies);
        self.session.outbox().notice(&self.replies);
        self.replies.clear();
    }

    /// Answers with success, also where a number is not known: after a reconnect the client cannot
    /// know what was done, and some take the other answer for an error.
    fn answer_with(&mut self, kind: PacketKind, id: u16) {
        reply::answer(&mut self.replies, self.agreed.version, (kind, id), reason::SUCCESS);
        self.session.outbox().reply(&self.replies, None);
        self.replies.clear();
    }

    /// Sends what was written into the replies.
    pub(super) fn reply(&mut self) {
        self.session.outbox().reply(&self.replies, None);
        self.replies.clear();
        self.session.outbox().flush();
    }

    /// Does a packet that may have to wait.
    async fn run_packet(&mut self, packet: &Packet<'_>) -> Result<Next, Problem> {
        let (version, body) = (self.agreed.version, packet.body);
        match packet.kind {
            PacketKind::Subscribe => self.subscribe(&Subscribe::read(body, version)?).await?,
            PacketKind::Unsubscribe => {
                self.unsubscribe(&Unsubscribe::read(body, version)?).await?;
            }
            PacketKind::Publish => {
                let publish = Publish::read(packet, version)?;
                let alias = self.topic_of(&publish)?;
                let topic = alias.as_deref().unwrap_or(publish.topic);
                self.check_topic(topic)?;
                if publish.qos == 2 && self.sent.contains_key(&publish.id) {
                    self.answer_with(PacketKind::PubRec, publish.id);
                } else {
                    self.retain(publish, topic).await?;
                }
            }
            PacketKind::PubRec => self.note_received(Answer::read(body, version)?).await?,
            PacketKind::PubRel => {
                let Answer { id, .. } = Answer::read(body, version)?;
                if let Some(copy) = self.sent.remove(&id).flatten() {
                    self.state.note_released(&mut self.session, copy).await?;
                }
                self.answer_with(PacketKind::PubComp, id);
            }
            PacketKind::PubComp => {
                let Answer { id, .. } = Answer::read(body, version)?;
                self.deliveries.finish(id, Verdict::Ack);
                self.settle();
                self.state.note_completed(&mut self.session, id).await?;
            }
            PacketKind::Disconnect => {
                self.disconnect(Disconnect::read(body, version)?).await?;
                return Ok(Next::Close(End::Quit));
            }
            _ => {
                let text = "a client does not send this packet, or not now";
                return Err(WireError { reason: reason::PROTOCOL, text }.into());
            }
        }
        self.session.outbox().flush_news();
        Ok(Next::Go)
    }

    /// The client has a message: once that is on disk it is told that it will not come again.
    async fn note_received(&mut self, answer: Answer) -> Result<(), Refusal> {
        let Answer { id, reason } = answer;
        if reason >= reason::UNSPECIFIED {
            self.deliveries.finish(id, Verdict::Reject);
            return Ok(());
        }
        if let Some(seq) = self.deliveries.seq_of(id) {
            self.state.note_received(&mut self.session, id, seq).await?;
        }
        self.answer_with(PacketKind::PubRel, id);
        Ok(())
    }

    async fn disconnect(&mut self, said: Disconnect) -> Result<(), Problem> {
        if said.reason == reason::SUCCESS
            && let Some(will) = self.will.take()
        {
            self.door.state().wills().await?.remove(will.id).await?;
            // Before the client sees its connection closed.
            self.session.sync_settles().await?;
        }
        if let Some(expiry_s) = said.session_expiry_s.filter(|wanted| *wanted != self.expiry_s) {
            if self.expiry_s == 0 {
                let text = "a session that ends with its connection cannot be kept any more";
                return Err(WireError { reason: reason::PROTOCOL, text }.into());
            }
            self.expiry_s = expiry_s;
            if expiry_s == 0 {
                self.state.delete(&mut self.session).await?;
            } else {
                self.state.set_expiry(&mut self.session, expiry_s).await?;
            }
        }
        Ok(())
    }

    /// Tells the client what is wrong. Returns why the connection ends.
    fn tell(&mut self, problem: Problem) -> End {
        if self.agreed.version == courant_wire::mqtt::Version::V5 {
            let mut out = Vec::new();
            reply::disconnect(&mut out, problem.reason, &problem.text);
            self.session.outbox().notice(&out);
            self.session.outbox().flush();
        }
        self.error = Some(problem.text);
        End::Refused(problem.refusal)
    }
}
