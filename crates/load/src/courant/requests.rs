//! Request/reply over live topics. Each request has a reply-to address and a correlation ID, which
//! the reply echoes. One connection serves all requests.

use anyhow::{Context, Result, bail, ensure};
use courant_wire::Limits;
use courant_wire::binary::{self, Property, request as binary_request};
use courant_wire::text::{self, DestinationKind, request};

use super::access::{Door, Place};
use super::link::{refused, refused_binary, unexpected_frame};
use super::queue::begin_frame;
use super::topic::{head, subscribe};
use crate::answered::{AnsweredPath, Event, OnEvent, Parsed, Parser};
use crate::chunk::{circle, number};
use crate::socket::Socket;

/// Topics for requests and for the replies to each requester.
pub struct Requests<'a> {
    place: Place<'a>,
    body_bytes: usize,
}

impl<'a> Requests<'a> {
    /// Declares the topics for a number of requesters. Their names start with the name of `place`.
    pub fn declare(place: Place<'a>, requesters: usize, body_bytes: usize) -> Result<Self> {
        place.control.ask(&format!("DECLARE topic:{}", place.name))?;
        for number in 0..requesters {
            place.control.ask(&format!("DECLARE topic:{}", reply_to(place.name, number)))?;
        }
        Ok(Requests { place, body_bytes })
    }
}

/// The topic of one requester's replies.
pub(crate) fn reply_to(name: &str, requester: usize) -> String {
    format!("{name}.reply{requester}")
}

/// Returns the correlation ID that a reply repeats.
fn correlation(body: &[u8]) -> [u8; 4] {
    let number = number(body).unwrap_or_default();
    [1000, 100, 10, 1].map(|unit| b'0' + u8::try_from(number / unit % 10).unwrap_or_default())
}

/// Appends a message with both; in the binary protocol without the head of its frame.
fn letter(out: &mut Vec<u8>, reply_to: Option<&str>, correlation: &[u8], body: &[u8]) {
    let properties = |out: &mut Vec<u8>| {
        Property::CorrelationId(correlation).write(out);
        if let Some(reply_to) = reply_to {
            Property::ReplyTo(reply_to).write(out);
        }
    };
    // Both are short, so this cannot fail.
    let _ = binary_request::message_with(out, properties, body);
}

impl AnsweredPath for Requests<'_> {
    fn publisher(&self, number: usize) -> Result<Box<dyn Socket>> {
        subscribe(&self.place, &reply_to(self.place.name, number), None)
    }

    fn consumer(&self) -> Result<Box<dyn Socket>> {
        subscribe(&self.place, self.place.name, None)
    }

    fn publish(&self, publisher: usize, out: &mut Vec<u8>, body: &[u8]) {
        let (name, reply_to) = (self.place.name, reply_to(self.place.name, publisher));
        let correlation = correlation(body);
        match self.place.door {
            Door::Binary => letter(out, Some(&reply_to), &correlation, body),
            Door::Text => request::publish_line(out, DestinationKind::Topic, name.as_bytes())
                .token("correlation_id", &correlation)
                .token("reply_to", reply_to.as_bytes())
                .end_with_body(body),
        }
    }

    fn before(&self, _publisher: usize, out: &mut Vec<u8>, bytes: usize) {
        if self.place.door == Door::Binary {
            // Our own names are short, so this cannot fail.
            let _ = begin_frame(out, 0, &head(self.place.name, true), bytes);
        }
    }

    fn publisher_parser(&self) -> Box<dyn Parser> {
        let (door, body_bytes) = (self.place.door, self.body_bytes);
        Box::new(Requester { door, body_bytes, answered: 0 })
    }

    fn consumer_parser(&self) -> Box<dyn Parser> {
        Box::new(Responder { door: self.place.door })
    }
}

/// A message as either protocol delivers it live.
struct Letter<'a> {
    correlation: &'a [u8],
    reply_to: &'a [u8],
    body: &'a [u8],
}

/// The first item in the input, which is a message or a PING, and its length.
type Taken<'a> = Option<(usize, Option<Letter<'a>>)>;

/// Takes the first item, and responds to it in `answer` unless it is a message.
fn take<'a>(door: Door, input: &'a [u8], answer: &mut Vec<u8>) -> Result<Taken<'a>> {
    let taken = match door {
        Door::Binary => take_frame(input)?,
        Door::Text => take_reply(input)?,
    };
    match (&taken, door) {
        (Some((_, None)), Door::Binary) => binary_request::pong(answer),
        (Some((_, None)), Door::Text) => request::pong(answer),
        _ => {}
    }
    Ok(taken)
}

fn take_frame(input: &[u8]) -> Result<Taken<'_>> {
    let (reply, consumed) = match binary::decode_reply(input, &Limits::DEFAULT) {
        binary::DecodedReply::Reply { reply, consumed } => (reply, consumed),
        binary::DecodedReply::Incomplete { .. } => return Ok(None),
        binary::DecodedReply::Malformed { error } => return Err(error.into()),
    };
    match reply {
        binary::Reply::Live { properties, payload: body, .. } => {
            let mut letter = Letter { correlation: b"", reply_to: b"", body };
            for property in properties.iter() {
                match property {
                    Property::CorrelationId(id) => letter.correlation = id,
                    Property::ReplyTo(topic) => letter.reply_to = topic.as_bytes(),
                    _ => {}
                }
            }
            Ok(Some((consumed, Some(letter))))
        }
        binary::Reply::Ping => Ok(Some((consumed, None))),
        binary::Reply::Refused(refused) => Err(refused_binary(&refused).into()),
        _ => Err(unexpected_frame(input)),
    }
}

fn take_reply(input: &[u8]) -> Result<Taken<'_>> {
    let (reply, consumed) = match text::decode_reply(input, &Limits::DEFAULT) {
        text::DecodedReply::Reply { reply, consumed } => (reply, consumed),
        text::DecodedReply::Blank { consumed } => return Ok(Some((consumed, None))),
        text::DecodedReply::Incomplete { .. } => return Ok(None),
        text::DecodedReply::Malformed { error } => return Err(error.into()),
    };
    match reply {
        text::Reply::Msg { fields, body, .. } => {
            let field = |key| fields.get(key).map_or_default(|value| value.raw());
            let (correlation, reply_to) = (field("correlation_id"), field("reply_to"));
            Ok(Some((consumed, Some(Letter { correlation, reply_to, body }))))
        }
        text::Reply::Ping => Ok(Some((consumed, None))),
        other => {
            if let Some(refused) = refused(&other) {
                return Err(refused.into());
            }
            let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
            bail!("unexpected reply from the broker: {:?}", String::from_utf8_lossy(line))
        }
    }
}

/// Counts the replies, which come in the order of the requests.
struct Requester {
    door: Door,
    body_bytes: usize,
    answered: u64,
}

impl Parser for Requester {
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed {
        let Some((consumed, letter)) = take(self.door, input, answer)? else { return Ok(None) };
        let Some(letter) = letter else { return Ok(Some(consumed)) };
        let next = self.answered % circle(self.body_bytes) as u64;
        let expected = crate::chunk::body(next, self.body_bytes.min(16));
        ensure!(
            letter.correlation == correlation(&expected)
                && letter.body.starts_with(&expected)
                && letter.body.len() == self.body_bytes,
            "the reply to request {} does not match it (correlation ID {:?})",
            self.answered,
            String::from_utf8_lossy(letter.correlation)
        );
        self.answered += 1;
        on_event(Event::Confirmed(1))?;
        Ok(Some(consumed))
    }
}

/// Echoes each request.
struct Responder {
    door: Door,
}

impl Parser for Responder {
    fn take(&mut self, input: &[u8], answer: &mut Vec<u8>, on_event: OnEvent<'_>) -> Parsed {
        let Some((consumed, request)) = take(self.door, input, answer)? else { return Ok(None) };
        let Some(Letter { correlation, reply_to, body }) = request else {
            return Ok(Some(consumed));
        };
        on_event(Event::Message(body))?;
        match self.door {
            Door::Binary => {
                let reply_to = std::str::from_utf8(reply_to).context("invalid reply-to address")?;
                let frame = binary_request::begin_publish(answer, 0, &head(reply_to, true))?;
                letter(answer, None, correlation, body);
                frame.end(answer);
            }
            Door::Text => request::publish_line(answer, DestinationKind::Topic, reply_to)
                .token("correlation_id", correlation)
                .end_with_body(body),
        }
        Ok(Some(consumed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answered::testing::{cut_anywhere, is_refused};

    #[test]
    fn a_reply_repeats_what_the_request_said() {
        let said = b"MSG topic:b correlation_id:0007 reply_to:b.reply0 3\n007\n";
        let parser = || Box::new(Responder { door: Door::Text }) as Box<dyn Parser>;
        let (events, answer) = cut_anywhere(parser, said);
        assert_eq!(events, ["Message([48, 48, 55])"]);
        assert_eq!(answer, b"PUB topic:b.reply0 correlation_id:0007 3\n007\n");
    }

    #[test]
    fn replies_are_heard_in_order() {
        let parser = || {
            let door = Door::Text;
            Box::new(Requester { door, body_bytes: 3, answered: 0 }) as Box<dyn Parser>
        };
        let first = "MSG topic:r correlation_id:0000 3\n000\n";
        let second = "MSG topic:r correlation_id:0001 3\n001\n";
        let (events, _) = cut_anywhere(parser, format!("{first}{second}").as_bytes());
        assert_eq!(events, ["Confirmed(1)", "Confirmed(1)"]);
        assert!(is_refused(parser, second.as_bytes()));
    }
}
