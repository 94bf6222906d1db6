//! Errors as an AMQP client receives them, in the words of `RabbitMQ` where clients look for those.

use crate::status::{Ends, Status};
use courant::Refusal;
use courant_wire::amqp::WireError;
use std::fmt::Display;

/// An error in the form in which the client receives it.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) code: u16,
    pub(crate) text: String,
    pub(super) ends: Ends,
    /// The catalog error that is logged.
    pub(crate) refusal: Refusal,
}

/// AMQP's reply codes.
pub(super) mod code {
    pub(in super::super) const NO_ROUTE: u16 = 312;
    pub(in super::super) const CONNECTION_FORCED: u16 = 320;
    pub(in super::super) const ACCESS_REFUSED: u16 = 403;
    pub(in super::super) const NOT_FOUND: u16 = 404;
    pub(in super::super) const RESOURCE_LOCKED: u16 = 405;
    pub(in super::super) const PRECONDITION_FAILED: u16 = 406;
    pub(in super::super) const SYNTAX_ERROR: u16 = 502;
    pub(in super::super) const COMMAND_INVALID: u16 = 503;
    pub(in super::super) const CHANNEL_ERROR: u16 = 504;
    pub(in super::super) const UNEXPECTED_FRAME: u16 = 505;
    pub(in super::super) const RESOURCE_ERROR: u16 = 506;
    pub(in super::super) const NOT_ALLOWED: u16 = 530;
    pub(in super::super) const NOT_IMPLEMENTED: u16 = 540;
}

fn name(code: u16) -> &'static str {
    match code {
        code::CONNECTION_FORCED => "CONNECTION_FORCED",
        code::ACCESS_REFUSED => "ACCESS_REFUSED",
        code::NOT_FOUND => "NOT_FOUND",
        code::RESOURCE_LOCKED => "RESOURCE_LOCKED",
        code::PRECONDITION_FAILED => "PRECONDITION_FAILED",
        501 => "FRAME_ERROR",
        code::SYNTAX_ERROR => "SYNTAX_ERROR",
        code::COMMAND_INVALID => "COMMAND_INVALID",
        code::CHANNEL_ERROR => "CHANNEL_ERROR",
        code::UNEXPECTED_FRAME => "UNEXPECTED_FRAME",
        code::RESOURCE_ERROR => "RESOURCE_ERROR",
        code::NOT_ALLOWED => "NOT_ALLOWED",
        code::NOT_IMPLEMENTED => "NOT_IMPLEMENTED",
        _ => "INTERNAL_ERROR",
    }
}

impl Problem {
    fn new(code: u16, text: impl Display, ends: Ends, refusal: Refusal) -> Self {
        let mut escaped = format!("{} - ", name(code));
        // The text can repeat a name from the client, and often ends up in a log or a terminal.
        for c in text.to_string().chars() {
            if c.is_control() {
                escaped.extend(c.escape_debug());
            } else {
                escaped.push(c);
            }
        }
        Self { code, text: escaped, ends, refusal }
    }

    /// Returns as many whole characters of the text as fit into a short string.
    pub(super) fn reply_text(&self) -> &[u8] {
        &self.text.as_bytes()[..self.text.floor_char_boundary(u8::MAX.into())]
    }

    /// Returns the text without the name of the reply code, for use outside of AMQP.
    pub(crate) fn into_reason(self) -> String {
        self.text.split_once(" - ").map_or(&*self.text, |(_, reason)| reason).to_owned()
    }

    /// Returns an error that closes the channel.
    pub(super) fn channel(code: u16, text: impl Display) -> Self {
        Self::new(code, text, Ends::Channel, Refusal::BadOption)
    }

    /// Returns a channel error with the code `PRECONDITION_FAILED`.
    pub(super) fn precondition(text: impl Display) -> Self {
        Self::channel(code::PRECONDITION_FAILED, text)
    }

    /// Returns an error that closes the connection.
    pub(super) fn connection(code: u16, text: impl Display) -> Self {
        Self::new(code, text, Ends::Connection, Refusal::BadFrame)
    }

    /// Returns a catalog error whose text names `subject`.
    pub(super) fn about(refusal: Refusal, subject: &str) -> Self {
        Self::said(refusal, refusal.explain(subject))
    }

    /// Returns a catalog error with a custom text.
    pub(super) fn said(refusal: Refusal, sentence: impl Display) -> Self {
        let Status { amqp, amqp_ends, .. } = Status::of(refusal);
        // The catalog suggests a command of the text protocol.
        let text = sentence.to_string();
        let end =
            text.rfind("; declare it first: DECLARE ").map(|at| at + "; declare it first".len());
        Self::new(amqp, &text[..end.unwrap_or(text.len())], amqp_ends, refusal)
    }
}

impl From<courant::Refused> for Problem {
    fn from(courant::Refused { refusal, sentence }: courant::Refused) -> Self {
        Self::said(refusal, sentence)
    }
}

impl From<WireError> for Problem {
    fn from(error: WireError) -> Self {
        Self::connection(error.code(), error)
    }
}

/// Returns an error about a queue, in the words that clients of `RabbitMQ` look for.
pub(super) fn queue_problem(refusal: Refusal, name: &str) -> Problem {
    match refusal {
        Refusal::NoSuchQueue => Problem::said(refusal, format!("no queue '{name}'")),
        Refusal::QueueExclusive => Problem::said(
            refusal,
            format!("cannot obtain exclusive access to locked queue '{name}'"),
        ),
        _ => Problem::about(refusal, name),
    }
}

/// Like [`queue_problem`], but keeps the texts that name more than the queue.
pub(super) fn admin_problem(refused: courant::Refused, queue: &str) -> Problem {
    match refused.refusal {
        Refusal::NotAllowed | Refusal::CrossShard | Refusal::NamespaceQuota => refused.into(),
        refusal => queue_problem(refusal, queue),
    }
}

pub(super) fn exchange_problem(refusal: Refusal, name: &str) -> Problem {
    match refusal {
        Refusal::NoSuchExchange => Problem::said(refusal, format!("no exchange '{name}'")),
        _ => Problem::about(refusal, name),
    }
}
