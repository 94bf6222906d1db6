//! Lets acks and pings overtake a PUBLISH that waits for capacity, which the acks may free.

use std::collections::HashSet;

use courant_wire::mqtt::packet::{Packet, Read};
use courant_wire::mqtt::{Answer, PacketKind, Publish};

use super::handler::Handler;

/// The flag of a PUBLISH with `QoS` 2.
const QOS_2: u8 = 0b100;

/// What happens to a packet behind the blocked one.
enum Place {
    /// It has been handled.
    Done,
    /// It moves to the front, where the read loop runs it next.
    Front,
    /// It waits for its turn.
    Behind,
}

impl Handler {
    /// Handles the packets that can overtake, or moves them to the front. Returns the size of the
    /// blocked packet.
    pub(super) fn overtake(&mut self, carry: &mut Vec<u8>) -> usize {
        let (mut at, mut kept, mut first) = (0, 0, 0);
        let (mut front, mut waiting_ids) = (Vec::new(), HashSet::new());
        while let Read::Packet(packet) = self.read(&carry[at..])
            && let Some(place) = self.place(&packet, &mut waiting_ids)
        {
            let size = packet.size;
            match place {
                Place::Done => {}
                Place::Front => front.extend_from_slice(&carry[at..at + size]),
                Place::Behind => {
                    if kept < at {
                        carry.copy_within(at..at + size, kept);
                    }
                    kept += size;
                    first = if first == 0 { size } else { first };
                }
            }
            at += size;
        }
        carry.drain(kept..at);
        carry.splice(..0, front);
        self.settle();
        first
    }

    /// Returns `None` for a packet that ends the connection, which nothing overtakes.
    /// `waiting_ids` collects the IDs of the `QoS` 2 messages that wait.
    fn place(&mut self, packet: &Packet<'_>, waiting_ids: &mut HashSet<u16>) -> Option<Place> {
        let (kind, version) = (packet.kind, self.agreed.version);
        let answer = || Answer::read(packet.body, version).ok();
        Some(match kind {
            PacketKind::Publish if packet.flags & QOS_2 != 0 => {
                waiting_ids.insert(Publish::read(packet, version).ok()?.id);
                Place::Behind
            }
            PacketKind::Publish | PacketKind::Subscribe | PacketKind::Unsubscribe => Place::Behind,
            // Releasing the ID first would turn a resent message into a new one.
            PacketKind::PubRel if waiting_ids.contains(&answer()?.id) => Place::Behind,
            PacketKind::PubAck if self.is_quick(kind, answer()?.id) => {
                self.acknowledge(kind, answer()?).ok()?;
                Place::Done
            }
            PacketKind::PubAck | PacketKind::PubRec | PacketKind::PubRel | PacketKind::PubComp => {
                answer().map(|_| Place::Front)?
            }
            PacketKind::PingReq if packet.body.is_empty() => {
                self.pong();
                Place::Done
            }
            _ => return None,
        })
    }
}
