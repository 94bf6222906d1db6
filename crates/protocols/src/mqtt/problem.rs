//! Maps errors to MQTT reason codes.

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

    /// Shortens a text for a Reason String.
    pub(super) fn excerpt(text: &str) -> &str {
        &text[..text.floor_char_boundary(1000)]
    }

    /// Returns a problem whose text names a topic or another object.
    pub(super) fn about(refusal: Refusal, subject: &str) -> Self {
        // The text has to fit into a packet of a client with a small maximum size.
        let subject = &subject[..subject.floor_char_boundary(100)];
        let template = if subject.is_empty() { refusal.summary() } else { refusal.sentence() };
        Self { reason: reason_of(refusal), text: template.replace("{}", subject), refusal }
    }
}

/// The reason code of a CONNACK that asks the client to try again later.
const SERVER_UNAVAILABLE: u8 = 0x88;

/// Returns the MQTT 5 reason code of an error.
pub(super) fn reason_of(refusal: Refusal) -> u8 {
    match refusal {
        Refusal::NotAllowed
        | Refusal::AccessRevoked
        | Refusal::CredentialsRequired
        | Refusal::TlsRequired
        | Refusal::ReservedName => reason::NOT_AUTHORIZED,
        Refusal::BadCredentials => reason::CREDENTIALS,
        Refusal::LockedOut => reason::BANNED,
        Refusal::TakenOver => reason::TAKEN_OVER,
        Refusal::Closing | Refusal::LeaderChanged => reason::SHUTTING_DOWN,
        Refusal::NoLeader => SERVER_UNAVAILABLE,
        Refusal::IdleTimeout | Refusal::CommandTimeout | Refusal::HandshakeTimeout => {
            reason::KEEP_ALIVE
        }
        Refusal::TooManyConnections
        | Refusal::TooManySessions
        | Refusal::TooManyUnauthenticated => reason::BUSY,
        Refusal::MessageTooLarge | Refusal::MessageTooLargeForQueue | Refusal::FrameTooLarge => {
            reason::TOO_LARGE
        }
        Refusal::QueueFull
        | Refusal::MemoryFull
        | Refusal::MemoryAlarm
        | Refusal::DiskFull
        | Refusal::NamespaceQuota
        | Refusal::ConnectionMemory
        | Refusal::SlowReader
        | Refusal::TooManySubscriptions
        | Refusal::TooManyQueues
        | Refusal::TooManyBindings => reason::QUOTA,
        Refusal::BadName | Refusal::BadBinding | Refusal::NoSuchQueue => reason::TOPIC,
        Refusal::BadFrame => reason::MALFORMED,
        Refusal::NoSuchNamespace | Refusal::NoSuchSubscription => reason::ADMINISTRATIVE,
        _ => reason::UNSPECIFIED,
    }
}

/// Returns the code of a CONNACK. MQTT 3 has none for an invalid packet, and just closes.
pub(super) fn connect_code(version: Version, reason: u8) -> Option<u8> {
    Some(match reason {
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
