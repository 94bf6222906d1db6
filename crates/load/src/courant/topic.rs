//! A topic with live subscribers. In the binary protocol, each batch of publishes is one frame.

use anyhow::Result;
use courant_wire::binary::{self, DecodedReply, Destination, PublishHead, Subscribe};
use courant_wire::text::{self, Confirm, DestinationKind, request};
use courant_wire::{BATCH_MAX, Limits};

use super::access::{Door, Place};
use super::link::{Link, refused, refused_binary};
use super::queue::QueueOptions;
use crate::live::LivePath;
use crate::socket::Socket;

/// A topic that is there.
pub struct Topic<'a> {
    place: Place<'a>,
    /// What stands before the size of a message, in text.
    prefix: Vec<u8>,
}

impl<'a> Topic<'a> {
    /// Declares it.
    pub fn declare(place: Place<'a>) -> Result<Topic<'a>> {
        place.control.ask(&format!("DECLARE topic:{}", place.name))?;
        let prefix = format!("MSG topic:{}", place.name).into_bytes();
        Ok(Topic { place, prefix })
    }
}

/// A publish to a topic that asks for no reply, unless it has properties.
pub(super) fn head(name: &str, has_properties: bool) -> PublishHead<'_> {
    PublishHead {
        destination: Destination {
            kind: DestinationKind::Topic,
            raw_name: name.as_bytes(),
            key: b"",
        },
        is_transient: false,
        is_mandatory: false,
        confirm: Confirm::Committed,
        has_properties,
    }
}

/// Returns a connection that consumes from a queue or, without options, from a topic live.
pub(super) fn subscribe(
    place: &Place<'_>,
    name: &str,
    queue: Option<QueueOptions>,
) -> Result<Box<dyn Socket>> {
    let mut link = Link::open(place.access, place.door, false)?;
    let mut said = Vec::new();
    match (place.door, queue) {
        (Door::Binary, _) => {
            let kind = queue.map_or(DestinationKind::Topic, |_| DestinationKind::Queue);
            let wanted = Subscribe {
                sub: 1,
                is_auto: queue.is_some_and(|queue| !queue.acks),
                is_live: queue.is_none(),
                is_worker: false,
                destination: Destination { kind, raw_name: name.as_bytes(), key: b"" },
                subscriber: b"",
                credit: queue.map(|queue| queue.credit),
                credit_bytes: None,
                visibility: None,
                priority: 0,
            };
            binary::request::subscribe(&mut said, 1, &wanted)?;
        }
        (Door::Text, Some(QueueOptions { acks, credit, .. })) => {
            let ack = if acks { "manual" } else { "auto" };
            said = format!("SUB queue:{name} sub_id:c ack:{ack} credit:{credit} req:s\n").into();
        }
        (Door::Text, None) => said = format!("SUB topic:{name} mode:live req:s\n").into(),
    }
    link.ask(&said)?;
    link.into_socket()
}

impl LivePath for Topic<'_> {
    fn publisher(&self) -> Result<Box<dyn Socket>> {
        Link::open(self.place.access, self.place.door, false)?.into_socket()
    }

    fn subscriber(&self) -> Result<Box<dyn Socket>> {
        subscribe(&self.place, self.place.name, None)
    }

    fn publish(&self, out: &mut Vec<u8>, bodies: &[Vec<u8>]) {
        let name = self.place.name;
        if self.place.door == Door::Text {
            for body in bodies {
                request::publish(out, DestinationKind::Topic, name.as_bytes(), body);
            }
            return;
        }
        for bodies in bodies.chunks(BATCH_MAX) {
            // Our own names are short: there is nothing to refuse.
            let begun = binary::request::begin_publish(out, 0, &head(name, false));
            let Ok(frame) = begun else { return };
            for body in bodies {
                binary::request::message(out, body);
            }
            frame.end(out);
        }
    }

    fn deliver(&self, out: &mut Vec<u8>, body: &[u8]) {
        match self.place.door {
            Door::Binary => binary::reply::live(out, 1, body),
            Door::Text => text::reply::live_msg(out, &self.prefix, body),
        }
    }

    fn sign_of_life(&self) -> &[u8] {
        if self.place.door == Door::Text { b"\n" } else { b"\x08\0\0\0\0" }
    }

    fn refusal(&self, said: &[u8]) -> Option<String> {
        let limits = &Limits::DEFAULT;
        let refused = match self.place.door {
            Door::Text => match text::decode_reply(said, limits) {
                text::DecodedReply::Reply { reply, .. } => refused(&reply),
                _ => None,
            },
            Door::Binary => match binary::decode_reply(said, limits) {
                DecodedReply::Reply { reply: binary::Reply::Refused(refused), .. } => {
                    Some(refused_binary(&refused))
                }
                _ => None,
            },
        };
        refused.map(|refused| refused.to_string())
    }
}
