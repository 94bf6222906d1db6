//! Maps the errors of the codecs to the broker's error catalog, exhaustively and in one place.

use courant::access::Source;
use courant::{Closes, Refusal};
use courant_wire::text::{DestinationKind, LoginError, WireError};
use courant_wire::{NameError, binary};

/// An error, its message, and whether it closes the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) refusal: Refusal,
    pub(crate) sentence: String,
    pub(crate) closes: bool,
}

/// The reason that a client receives when an administrator closes its connection.
pub(crate) const CLOSED_BY_ADMIN: &str = "an administrator closed the connection";

impl Refused {
    /// Returns the error for a connection that an administrator has closed.
    pub(crate) fn closed_by_admin() -> Self {
        Self { refusal: Refusal::Closing, sentence: CLOSED_BY_ADMIN.to_owned(), closes: true }
    }

    /// Returns an error whose message names `subject`.
    pub(crate) fn about(refusal: Refusal, subject: &str) -> Self {
        let closes = refusal.closes() != Closes::Nothing;
        Self { refusal, sentence: refusal.explain(subject), closes }
    }

    /// Returns an error with its own message, for a case that the catalog's message does not fit.
    pub(crate) fn with_text(refusal: Refusal, sentence: &str) -> Self {
        courant::Refused { refusal, sentence: sentence.to_owned() }.into()
    }

    /// Returns the error for an option or a command that is not valid where it is used.
    pub(crate) fn bad_option(sentence: &str) -> Self {
        Self::with_text(Refusal::BadOption, sentence)
    }

    /// Counts and logs a denial, and gives it its full text. Other errors stay as they are.
    pub(crate) fn reported(self, session: &courant::Session) -> Self {
        let denial = (self.refusal == Refusal::NotAllowed).then(|| session.reporter().denial());
        Self { sentence: denial.flatten().unwrap_or(self.sentence), ..self }
    }

    /// Returns an error about a destination. The broker stores a topic as an exchange, but the
    /// message uses the client's term.
    pub(crate) fn at(kind: DestinationKind, refusal: Refusal, name: &str) -> Self {
        match refusal {
            Refusal::NoSuchExchange if kind == DestinationKind::Topic => {
                Self::about(Refusal::NoSuchTopic, name)
            }
            refusal => Self::about(refusal, name),
        }
    }

    /// Returns an error that names the source address of a connection.
    pub(crate) fn from_source(refusal: Refusal, source: Source) -> Self {
        let sentence = format!("{} ({source}); {}", refusal.summary(), refusal.remedy());
        Self { sentence, ..Self::about(refusal, "") }
    }
}

impl From<courant::Refused> for Refused {
    fn from(courant::Refused { refusal, sentence }: courant::Refused) -> Self {
        Self { refusal, sentence, closes: refusal.closes() != Closes::Nothing }
    }
}

impl From<NameError> for Refused {
    fn from(error: NameError) -> Self {
        let refusal = Refusal::BadName;
        Self { refusal, sentence: error.to_string(), closes: false }
    }
}

impl From<&WireError> for Refused {
    fn from(error: &WireError) -> Self {
        let refusal = match error {
            WireError::LineTooLong { .. } => Refusal::LineTooLong,
            WireError::MissingSize | WireError::SizeNotNumber { .. } => Refusal::BadSize,
            WireError::BodyTooLarge { .. } => Refusal::MessageTooLarge,
            WireError::BodyUnterminated { .. } => Refusal::BodyNotEnded,
            WireError::UnknownVerb { .. } => Refusal::UnknownVerb,
            WireError::MissingDestination { .. }
            | WireError::MissingOption { .. }
            | WireError::UnknownList { .. } => Refusal::MissingField,
            WireError::BadValue { key, .. } if matches!(key.name(), "msg_id" | "upto") => {
                Refusal::BadHandle
            }
            WireError::BadDestination { .. }
            | WireError::UnexpectedWord { .. }
            | WireError::UnknownOption { .. }
            | WireError::RepeatedOption { .. }
            | WireError::BadValue { .. }
            | WireError::Conflict { .. }
            | WireError::BadEscape { .. }
            | WireError::ControlCharacter => Refusal::BadOption,
            WireError::TooManyHeaders { .. } | WireError::HeadersTooLarge { .. } => {
                Refusal::HeadersTooLarge
            }
            WireError::NotUtf8 => Refusal::NotUtf8,
            WireError::ConnectNotJson => Refusal::BadJson,
        };
        let closes = error.loses_framing() || refusal.closes() != Closes::Nothing;
        Self { refusal, sentence: error.to_string(), closes }
    }
}

impl From<&binary::WireError> for Refused {
    fn from(error: &binary::WireError) -> Self {
        use binary::WireError;
        let refusal = match error {
            WireError::FrameTooLarge { .. } => Refusal::FrameTooLarge,
            WireError::UnknownCommand { .. } => Refusal::UnknownVerb,
            WireError::TooShort { .. }
            | WireError::TooLong { .. }
            | WireError::UnknownFlags { .. }
            | WireError::BadNumber { .. }
            | WireError::Empty { .. }
            | WireError::TooMany { .. }
            | WireError::PropertiesTooShort
            | WireError::UnknownProperty { .. }
            | WireError::RepeatedProperty { .. }
            | WireError::BadProperty { .. } => Refusal::BadFrame,
            WireError::Conflict { .. } => Refusal::BadOption,
            WireError::PayloadTooLarge { .. } => Refusal::MessageTooLarge,
            WireError::NotUtf8 { .. } => Refusal::NotUtf8,
            WireError::TooManyHeaders { .. } | WireError::HeadersTooLarge { .. } => {
                Refusal::HeadersTooLarge
            }
            WireError::Version { .. } => Refusal::UnknownVersion,
            WireError::NotCarried { .. } => Refusal::NotSupported,
            // The end of the frame is known, so the connection can stay open.
            WireError::Line(error) => return Self { closes: false, ..Self::from(error) },
        };
        let closes = error.loses_framing() || refusal.closes() != Closes::Nothing;
        Self { refusal, sentence: error.to_string(), closes }
    }
}

impl From<&LoginError> for Refused {
    fn from(error: &LoginError) -> Self {
        let refusal = match error {
            LoginError::Syntax { .. } | LoginError::Field { .. } => Refusal::BadJson,
            LoginError::Version { .. } => Refusal::UnknownVersion,
            LoginError::Credentials => Refusal::BadCredentials,
        };
        Self { refusal, sentence: error.to_string(), closes: true }
    }
}
