//! Handles the client's replies to deliveries: PUBACK, PUBREC and PUBCOMP.

use courant::persistent::{MessageCopy, MqttExtension};
use courant::{MessageId, Refusal, Verdict};
use courant_wire::mqtt::reply::Publication;
use courant_wire::mqtt::{Answer, PacketKind, WireError, reason};

use super::deliveries::{Open, Stage};
use super::handler::Handler;
use super::problem::Problem;
use super::topic::topic_of;

/// The work that remains after a reply.
#[derive(Debug, Default)]
pub(super) struct Remaining {
    /// Whether PUBREL is due.
    pub(super) release: bool,
    /// The record of a finished delivery, or one whose copy of the message is now obsolete.
    record: Option<MessageId>,
}

impl Handler {
    /// Returns true if a reply can be handled without waiting for the session's records.
    pub(super) fn is_quick(&self, kind: PacketKind, packet_id: u16) -> bool {
        !self.state.is_persistent()
            || kind == PacketKind::PubAck
                && self.deliveries.lock().get(packet_id).is_none_or(|open| open.record.is_none())
    }

    /// Applies a reply to its delivery. Fails, and keeps the message, if the packet does not match.
    pub(super) fn acknowledge(
        &self,
        kind: PacketKind,
        answer: Answer,
    ) -> Result<Remaining, Problem> {
        let is_rejected = answer.reason >= reason::UNSPECIFIED;
        let mut state = self.deliveries.lock();
        let Some(&Open { stage, handle, record, ref options, .. }) = state.get(answer.id) else {
            let release = kind == PacketKind::PubRec && !is_rejected;
            return Ok(Remaining { release, record: None });
        };
        let verdict = if is_rejected { Verdict::Reject } else { Verdict::Ack };
        match (kind, options.qos, stage) {
            // This answers an earlier connection. The client answers again after the resend.
            (PacketKind::PubAck, 1, Stage::Dormant) | (PacketKind::PubRec, 2, Stage::Dormant) => {
                Ok(Remaining::default())
            }
            (PacketKind::PubRec, 2, _) if !is_rejected => {
                state.settle(handle, Verdict::Ack);
                state.update(answer.id, |open| (open.stage, open.handle) = (Stage::Released, None));
                let has_copy = stage == Stage::Sent && handle.is_none();
                Ok(Remaining { release: true, record: record.filter(|_| has_copy) })
            }
            (PacketKind::PubAck, 1, _)
            | (PacketKind::PubRec, 2, _)
            | (PacketKind::PubComp, 2, Stage::Released) => {
                state.remove(answer.id);
                state.settle(handle, verdict);
                if is_rejected && stage == Stage::Sent && handle.is_none() {
                    self.deliveries.report("rejected", self.state.queue());
                }
                Ok(Remaining { release: false, record })
            }
            _ => {
                let text = "the ack does not match its delivery: QoS 1 needs PUBACK, and QoS 2 \
                            needs PUBREC and then PUBCOMP";
                Err(WireError { reason: reason::PROTOCOL, text }.into())
            }
        }
    }

    /// Handles a reply in a persistent session. PUBREL is sent once the ack is on disk, because the
    /// client would accept the same PUBLISH as a new message after it.
    pub(super) async fn acknowledge_stored(
        &mut self,
        kind: PacketKind,
        answer: Answer,
    ) -> Result<(), Problem> {
        let Remaining { release, mut record } = self.acknowledge(kind, answer)?;
        self.settle();
        if release && record.is_some() {
            match self.state.note_received(&mut self.session, answer.id).await {
                Ok(id) => self.deliveries.lock().update(answer.id, |open| open.record = Some(id)),
                Err(Refusal::DiskFull) => record = None,
                Err(refusal) => return Err(refusal.into()),
            }
        }
        self.state.remove_delivery(&mut self.session, record).await?;
        if release {
            let after = match self.session.settles_logged().await {
                Err(Refusal::DiskFull) => None,
                ticket => Some(ticket?),
            };
            self.answer_with((PacketKind::PubRel, answer.id), reason::SUCCESS, after);
        }
        Ok(())
    }

    /// Passes the acks to the broker, and resends stored copies as far as the client accepts them.
    pub(super) fn settle(&mut self) {
        let (prefetch, done) = loop {
            let mut state = self.deliveries.lock();
            let Some((packet_id, copy)) = state.next_copy() else {
                break (state.take_prefetch(), state.take_done());
            };
            drop(state);
            self.resend(packet_id, &copy);
        };
        if prefetch.is_some() {
            self.session.set_credit(prefetch, None);
        }
        if !done.is_empty() {
            // An ack fails if its message has gone back to the queue, which then redelivers it.
            let mut results = Vec::with_capacity(done.len());
            self.session.settle(&done, &mut results);
        }
    }

    fn resend(&self, packet_id: u16, copy: &MessageCopy) {
        let Some(open) = self.deliveries.lock().get(packet_id).cloned() else { return };
        let (mut headers, mut topic, mut buffer) = (Vec::new(), Vec::new(), Vec::new());
        let properties = copy.properties(&mut headers);
        let own = MqttExtension::read(&properties);
        let Some(topic) = topic_of(copy.place(), &own, &mut topic) else { return };
        let content = (topic, &properties, copy.payload());
        let packet = self.agreed.publication(content, &open.options, &mut buffer);
        // The copy stays in the session for a connection that accepts its size.
        if packet.size() <= self.agreed.packet_bytes_max {
            self.deliveries.lock().update(packet_id, |open| open.stage = Stage::Sent);
            let mut out = Vec::new();
            Publication { id: packet_id, is_again: true, ..packet }.write(&mut out);
            self.session.outbox().reply(&out, None);
            self.session.outbox().flush();
        }
    }
}
