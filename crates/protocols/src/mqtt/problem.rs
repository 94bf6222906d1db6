//! Errors as an MQTT client receives them.

use crate::status::Status;
use courant::{Refusal, Reporter};
use courant_wire::mqtt::{Version, WireError, reason};

/// A problem that ends the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) reason: u8,
    pub(super) text: String,
    /// The catalog error that is logged.
    pub(super) refusal: Refusal,
}

impl From<WireError> for Problem {
    fn from(error: WireError) -> Self {
        let refusal = match error.reason {
            reason::TOO_LARGE => Refusal::FrameTooLarge,
            reason::VERSION => Refusal::UnknownVersion,
            _ => Refusal::BadFrame,
        };
        Self { reason: error.reason, text: error.text.to_owned(), refusal }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        Self::about(refusal, "")
    }
}

impl Problem {
    /// Counts the permission check that has just failed, and names the user and the permission.
    pub(super) fn denied(reporter: &Reporter) -> Self {
        let problem = Self::from(Refusal::NotAllowed);
        Self { text: reporter.denial().unwrap_or(problem.text), ..problem }
    }

    /// Improves the text if a session or a subscription cannot have its queue or its binding.
    pub(super) fn with_quota_advice(self) -> Self {
        if self.refusal != Refusal::NamespaceQuota {
            return self;
        }
        let text = "the namespace has reached its quota of queues or bindings, or the broker has \
            no memory for more; remove unused sessions and subscriptions, or raise the limit";
        Self { text: text.to_owned(), ..self }
    }

    /// Shortens a text for a Reason String.
    pub(super) fn excerpt(text: &str) -> &str {
        &text[..text.floor_char_boundary(1000)]
    }

    /// Returns a problem whose text names a topic or another object.
    pub(super) fn about(refusal: Refusal, subject: &str) -> Self {
        // The text has to fit into a packet of a client with a small maximum size.
        let subject = &subject[..subject.floor_char_boundary(100)];
        let template = if subject.is_empty() { refusal.summary() } else { refusal.sentence() };
        Self { reason: Status::of(refusal).mqtt, text: template.replace("{}", subject), refusal }
    }
}

/// Returns the code of a CONNACK. MQTT 3 has none for an invalid packet, and just closes.
pub(super) fn connect_code(version: Version, reason: u8) -> Option<u8> {
    const ONLY_DISCONNECT: [u8; 4] =
        [reason::SHUTTING_DOWN, reason::KEEP_ALIVE, reason::TAKEN_OVER, reason::ADMINISTRATIVE];
    Some(match reason {
        _ if version == Version::V5 && ONLY_DISCONNECT.contains(&reason) => reason::UNAVAILABLE,
        _ if version == Version::V5 => reason,
        reason::MALFORMED | reason::PROTOCOL | reason::TOPIC => return None,
        reason::SUCCESS => 0,
        reason::VERSION => 1,
        reason::CLIENT_ID => 2,
        reason::CREDENTIALS => 4,
        reason::NOT_AUTHORIZED | reason::BANNED => 5,
        _ => 3,
    })
}
