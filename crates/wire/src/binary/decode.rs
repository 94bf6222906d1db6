//! Decodes binary commands.
//!
//! The decoder takes a frame, identifies the command, reads its `req` and then its fields in order,
//! and finally checks for fields that conflict. Only a length above the limit breaks the framing.
//! After any other error, decoding continues with the next frame.

use super::body::Body;
use super::command::{
    Command, Decoded, Destination, Get, Handles, Messages, Publish, PublishHead, Settle, Subscribe,
    Verdict,
};
use super::error::WireError;
use super::frame::{Taken, take};
use super::kind::CommandKind;
use super::properties::Properties;
use crate::limits::{BATCH_MAX, LINE_BYTES_MAX, Limits, MS_MAX};
use crate::text::{self, Confirm, DestinationKind, Key, Verb};

/// The version of the protocol that CONNECT names.
pub(super) const VERSION: u8 = 1;
/// The maximum number of messages per GET.
const GET_MAX: u16 = 1024;

/// The bits of flags, by command.
pub(super) mod flag {
    pub(in crate::binary) const TRANSIENT: u8 = 0x01;
    pub(in crate::binary) const MANDATORY: u8 = 0x02;
    pub(in crate::binary) const WRITTEN: u8 = 0x04;
    pub(in crate::binary) const MEMORY: u8 = 0x08;
    pub(in crate::binary) const PROPERTIES: u8 = 0x10;
    pub(in crate::binary) const OUTPUT: u8 = 0x20;
    pub(in crate::binary) const PUBLISH: u8 = 0x3f;

    pub(in crate::binary) const AUTO: u8 = 0x01;
    pub(in crate::binary) const LIVE: u8 = 0x02;
    pub(in crate::binary) const CREDIT: u8 = 0x04;
    pub(in crate::binary) const PRIORITY: u8 = 0x08;
    pub(in crate::binary) const WORKER: u8 = 0x10;
    pub(in crate::binary) const SUBSCRIBE: u8 = 0x1f;
    pub(in crate::binary) const GET: u8 = AUTO;

    pub(in crate::binary) const SYNCED: u8 = 0x01;
    pub(in crate::binary) const UPTO: u8 = 0x02;
    pub(in crate::binary) const REASON: u8 = 0x04;
    pub(in crate::binary) const FALLBACK: u8 = 0x08;
    pub(in crate::binary) const KEEP: u8 = 0x10;
    pub(in crate::binary) const SETTLE: u8 = 0x1f;
}

/// Decodes the command at the beginning of `input`. Borrows, allocates nothing, reads no further
/// than one frame. Empty input is [`Decoded::Incomplete`].
#[inline]
pub fn decode<'a>(input: &'a [u8], limits: &Limits) -> Decoded<'a> {
    let bytes_max = limits.frame_bytes_max;
    let (number, body, consumed) = match take(input, bytes_max) {
        Taken::Whole { number, body, end } => (number, body, end),
        Taken::Partial { wanted } => return Decoded::Incomplete { wanted },
        Taken::TooLarge { bytes } => {
            let error = WireError::FrameTooLarge { bytes, bytes_max };
            return Decoded::Refused { error, req: 0, consumed: None };
        }
    };
    let mut fields = Fields { command: CommandKind::Pong, body: Body::new(body) };
    let req = fields.body.u32();
    let decoded = match (CommandKind::of(number), req) {
        (None, _) => Err(WireError::UnknownCommand { number }),
        (Some(CommandKind::Pong), _) if body.is_empty() => Ok(Command::Pong),
        (Some(command @ CommandKind::Pong), _) => Err(WireError::TooLong { command }),
        (Some(command), None) => Err(WireError::TooShort { command }),
        (Some(command), Some(_)) => {
            fields.command = command;
            fields.command(limits)
        }
    };
    let req = req.unwrap_or_default();
    match decoded {
        Ok(command) => Decoded::Command { req, command, consumed },
        Err(error) => Decoded::Refused { error, req, consumed: Some(consumed) },
    }
}

/// The fields of one command, after its `req`.
struct Fields<'a> {
    command: CommandKind,
    body: Body<'a>,
}

impl<'a> Fields<'a> {
    #[inline]
    fn command(mut self, limits: &Limits) -> Result<Command<'a>, WireError> {
        match self.command {
            CommandKind::Publish => self.publish(limits).map(Command::Publish),
            CommandKind::Settle => self.settle().map(Command::Settle),
            CommandKind::Subscribe => self.subscribe().map(Command::Subscribe),
            CommandKind::Credit => self.credit(),
            CommandKind::Get => self.get().map(Command::Get),
            CommandKind::Line => self.line(limits),
            CommandKind::Commit => Ok(Command::Commit { frames: self.body.rest() }),
            CommandKind::Admin => Ok(Command::Admin { json: self.body.rest() }),
            CommandKind::Connect => match self.read(Body::u8)? {
                VERSION => Ok(Command::Connect { json: self.body.rest() }),
                version => Err(WireError::Version { version }),
            },
            CommandKind::Unsubscribe => {
                let sub = self.sub()?;
                self.end(Command::Unsubscribe { sub })
            }
            CommandKind::Ping => self.end(Command::Ping),
            CommandKind::Pong => self.end(Command::Pong),
            CommandKind::Quit => self.end(Command::Quit),
        }
    }

    #[inline]
    fn publish(&mut self, limits: &Limits) -> Result<Publish<'a>, WireError> {
        let flags = self.flags(flag::PUBLISH)?;
        let destination = self.destination()?;
        let job_queue = if flags & flag::OUTPUT == 0 { None } else { Some(self.read(Body::str8)?) };
        let confirm = match flags & (flag::WRITTEN | flag::MEMORY) {
            0 => Confirm::Committed,
            flag::WRITTEN => Confirm::Written,
            flag::MEMORY => Confirm::Memory,
            _ => return self.conflict("confirm level written", "confirm level memory"),
        };
        let has_properties = flags & flag::PROPERTIES != 0;
        let messages = self.messages(has_properties, limits)?;
        let head = PublishHead {
            destination,
            is_transient: flags & flag::TRANSIENT != 0,
            is_mandatory: flags & flag::MANDATORY != 0,
            confirm,
            has_properties,
        };
        Ok(Publish { head, job_queue, messages })
    }

    /// Checks the messages to the end of the body.
    #[inline]
    fn messages(&self, has_properties: bool, limits: &Limits) -> Result<Messages<'a>, WireError> {
        let command = self.command;
        let (mut rest, mut count) = (self.body, 0usize);
        while !rest.is_empty() {
            if has_properties {
                let properties = rest.str16().ok_or(WireError::TooShort { command })?;
                Properties::of_client(properties, limits)?;
            }
            let payload = rest.str32().ok_or(WireError::TooShort { command })?;
            if payload.len() > limits.body_bytes_max {
                let (bytes, bytes_max) = (payload.len(), limits.body_bytes_max);
                return Err(WireError::PayloadTooLarge { bytes, bytes_max });
            }
            count += 1;
        }
        match count {
            0 => return Err(WireError::Empty { command, what: "message" }),
            1..=BATCH_MAX => {}
            _ => return Err(WireError::TooMany { command, what: "message", most: BATCH_MAX }),
        }
        Ok(Messages { rest: self.body, left: count, has_properties })
    }

    #[inline]
    fn settle(&mut self) -> Result<Settle<'a>, WireError> {
        let (verdict, flags) = (self.read(Body::u8)?, self.flags(flag::SETTLE)?);
        let milliseconds = self.milliseconds("ms")?;
        let (is_synced, is_upto) = (flags & flag::SYNCED != 0, flags & flag::UPTO != 0);
        let has_reason = flags & flag::REASON != 0;
        let reason = if has_reason { std::str::from_utf8(self.read(Body::str16)?) } else { Ok("") };
        let reason = reason.map_err(|_| WireError::Line(text::WireError::NotUtf8))?;
        if has_reason && reason.is_empty() {
            return Err(WireError::Empty { command: self.command, what: "reason" });
        }
        let verdict = match (verdict, milliseconds) {
            (1, None) => Verdict::Ack,
            (2, None) => Verdict::Nack,
            (2, Some(milliseconds)) => Verdict::NackFor { milliseconds },
            (3, None) => Verdict::Reject,
            (5, milliseconds) => Verdict::Snooze { milliseconds: milliseconds.unwrap_or_default() },
            (4, _) if is_synced => return self.conflict("extend", "a synced reply"),
            (4, milliseconds) => Verdict::Extend { milliseconds },
            (1 | 3, Some(_)) => return self.conflict("ms", "ack or reject"),
            (verdict, _) => return self.bad_number("verdict", u64::from(verdict)),
        };
        if is_upto && verdict != Verdict::Ack {
            return self.conflict("a cumulative acknowledgment", "a verdict other than ack");
        }
        let is_fallback = flags & flag::FALLBACK != 0;
        if is_fallback && !matches!(verdict, Verdict::NackFor { .. }) {
            return self.conflict("a fallback delay", "anything other than a nack with ms");
        }
        let is_kept = flags & flag::KEEP != 0;
        if is_kept && verdict != Verdict::Reject {
            return self.conflict("the keep flag", "a verdict other than reject");
        }
        let command = self.command;
        match self.body.rest().as_chunks() {
            ([], []) => Err(WireError::Empty { command, what: "handle" }),
            (handles, []) if handles.len() > BATCH_MAX => {
                Err(WireError::TooMany { command, what: "handle", most: BATCH_MAX })
            }
            (handles, []) => {
                let handles = Handles { rest: handles };
                Ok(Settle { verdict, is_synced, is_upto, is_fallback, is_kept, reason, handles })
            }
            _ => Err(WireError::TooShort { command }),
        }
    }

    fn subscribe(&mut self) -> Result<Subscribe<'a>, WireError> {
        let (sub, flags) = (self.sub()?, self.flags(flag::SUBSCRIBE)?);
        let destination = self.destination()?;
        let subscriber = self.read(Body::str8)?;
        let (messages, bytes) = (self.read(Body::u32)?, self.read(Body::u64)?);
        let visibility = self.milliseconds("visibility")?;
        let has_priority = flags & flag::PRIORITY != 0;
        let priority = if has_priority { self.read(Body::u32)?.cast_signed() } else { 0 };
        if has_priority && priority == 0 {
            return self.bad_number("priority", 0);
        }
        let (is_auto, is_live) = (flags & flag::AUTO != 0, flags & flag::LIVE != 0);
        let is_worker = flags & flag::WORKER != 0;
        let credit = (flags & flag::CREDIT != 0).then_some(messages);
        let credit_bytes = (bytes != 0).then_some(bytes);
        if credit.is_none() && messages != 0 {
            return self.conflict("credit", "flags without 0x04");
        }
        let is_queue = destination.kind == DestinationKind::Queue;
        for (excluded, what, other) in [
            (is_live && !subscriber.is_empty(), "a subscriber", "live"),
            (is_live && is_auto, "automatic acknowledgment", "live"),
            (is_live && visibility.is_some(), "visibility", "live"),
            (is_live && credit.is_some(), "credit", "live"),
            (is_live && has_priority, "priority", "live"),
            (is_live && credit_bytes.is_some(), "credit bytes", "live"),
            (is_worker && is_live, "worker", "live"),
            (is_worker && is_auto, "worker", "automatic acknowledgment"),
            (is_queue && is_live, "live", "a queue"),
            (is_queue && !subscriber.is_empty(), "a subscriber", "a queue"),
        ] {
            if excluded {
                return self.conflict(what, other);
            }
        }
        self.end(Subscribe {
            sub,
            is_auto,
            is_live,
            is_worker,
            destination,
            subscriber,
            credit,
            credit_bytes,
            visibility,
            priority,
        })
    }

    fn credit(&mut self) -> Result<Command<'a>, WireError> {
        let (sub, messages) = (self.read(Body::u32)?, self.read(Body::u32)?);
        let bytes = self.read(Body::u64)?;
        if sub != 0 && bytes != 0 {
            return self.conflict("bytes", "a subscription");
        }
        if sub != 0 && messages == 0 {
            return self.bad_number("messages", 0);
        }
        self.end(Command::Credit { sub, messages, bytes })
    }

    fn get(&mut self) -> Result<Get<'a>, WireError> {
        let (flags, count) = (self.flags(flag::GET)?, self.read(Body::u16)?);
        if count == 0 || count > GET_MAX {
            return self.bad_number("count", u64::from(count));
        }
        let destination = self.destination()?;
        self.end(Get { is_auto: flags & flag::AUTO != 0, count, destination })
    }

    fn line(&mut self, limits: &Limits) -> Result<Command<'a>, WireError> {
        // A frame has a known length, so it can be longer than a line that must be scanned.
        let limits = &Limits { line_bytes_max: LINE_BYTES_MAX, ..*limits };
        let (verb, words) = text::split_verb(self.body.rest(), limits).map_err(WireError::Line)?;
        match verb {
            Verb::Declare
            | Verb::Delete
            | Verb::Bind
            | Verb::Unbind
            | Verb::Purge
            | Verb::Move
            | Verb::Explain
            | Verb::List
            | Verb::Rewind
            | Verb::Fork
            | Verb::Run
            | Verb::Stats => {}
            _ => return Err(WireError::NotCarried { verb }),
        }
        let command = text::decode_rest(verb, words, limits).map_err(WireError::Line)?;
        if command.options().get(Key::Req).is_some() {
            return self
                .conflict("the req option", "a LINE frame, which has its own request number");
        }
        Ok(Command::Line { command })
    }

    #[inline]
    fn destination(&mut self) -> Result<Destination<'a>, WireError> {
        let kind = match self.read(Body::u8)? {
            1 => DestinationKind::Queue,
            2 => DestinationKind::Topic,
            3 => DestinationKind::Exchange,
            kind => return self.bad_number("kind", u64::from(kind)),
        };
        let (raw_name, key) = (self.read(Body::str8)?, self.read(Body::str8)?);
        if kind == DestinationKind::Queue && !key.is_empty() {
            return self.conflict("a routing key", "a queue");
        }
        Ok(Destination { kind, raw_name, key })
    }

    /// A subscription's number.
    fn sub(&mut self) -> Result<u32, WireError> {
        match self.read(Body::u32)? {
            0 => self.bad_number("sub", 0),
            sub => Ok(sub),
        }
    }

    #[inline]
    fn flags(&mut self, known: u8) -> Result<u8, WireError> {
        let (flags, command) = (self.read(Body::u8)?, self.command);
        match flags & !known {
            0 => Ok(flags),
            flags => Err(WireError::UnknownFlags { command, flags }),
        }
    }

    /// Reads a duration, where 0 means `None`.
    #[inline]
    fn milliseconds(&mut self, field: &'static str) -> Result<Option<u64>, WireError> {
        match self.read(Body::u64)? {
            0 => Ok(None),
            milliseconds @ 1..=MS_MAX => Ok(Some(milliseconds)),
            value => self.bad_number(field, value),
        }
    }

    #[inline]
    fn read<T>(&mut self, field: impl FnOnce(&mut Body<'a>) -> Option<T>) -> Result<T, WireError> {
        field(&mut self.body).ok_or(WireError::TooShort { command: self.command })
    }

    /// Returns the decoded value if no bytes remain.
    fn end<T>(&self, whole: T) -> Result<T, WireError> {
        let command = self.command;
        if self.body.is_empty() { Ok(whole) } else { Err(WireError::TooLong { command }) }
    }

    fn bad_number<T>(&self, field: &'static str, value: u64) -> Result<T, WireError> {
        Err(WireError::BadNumber { command: self.command, field, value })
    }

    fn conflict<T>(&self, what: &'static str, other: &'static str) -> Result<T, WireError> {
        Err(WireError::Conflict { command: self.command, what, other })
    }
}
