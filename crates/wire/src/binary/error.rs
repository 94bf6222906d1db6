//! The errors of an invalid command, one variant per cause. The adapter maps them to catalog
//! errors.

use super::kind::CommandKind;
use super::properties::Tag;
use crate::text;

/// The reason why a command is invalid. It is small, `Copy`, and contains only printable text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The length is above the limit. Framing is lost.
    #[error(
        "frame size {bytes} exceeds the limit of {bytes_max} bytes; split the data across several \
         frames"
    )]
    FrameTooLarge {
        /// The length in the frame.
        bytes: u32,
        /// The limit.
        bytes_max: usize,
    },
    /// The command number is unknown.
    #[error("unknown command {number:#04x}")]
    UnknownCommand {
        /// The first byte.
        number: u8,
    },
    /// The body ends within a field.
    #[error("the {command} frame is truncated")]
    TooShort {
        /// The command.
        command: CommandKind,
    },
    /// Extra bytes follow the last field.
    #[error("the {command} frame has extra bytes after its last field")]
    TooLong {
        /// The command.
        command: CommandKind,
    },
    /// The command does not support some of the flags.
    #[error("{command} does not support the flags {flags:#04x}")]
    UnknownFlags {
        /// The command.
        command: CommandKind,
        /// The unsupported flags.
        flags: u8,
    },
    /// A numeric field has an invalid value.
    #[error("{command}: invalid value {value} for the field {field}")]
    BadNumber {
        /// The command.
        command: CommandKind,
        /// The field, as the specification calls it.
        field: &'static str,
        /// The invalid value.
        value: u64,
    },
    /// A command that names nothing to act on.
    #[error("{command} needs at least one {what}")]
    Empty {
        /// The command.
        command: CommandKind,
        /// The type of item that is required.
        what: &'static str,
    },
    /// A command with too many items.
    #[error("{command} takes at most {most} {what}s")]
    TooMany {
        /// The command.
        command: CommandKind,
        /// The type of item.
        what: &'static str,
        /// The limit.
        most: usize,
    },
    /// Two things that exclude each other.
    #[error("{command}: {what} cannot be used with {other}")]
    Conflict {
        /// The command.
        command: CommandKind,
        /// The one.
        what: &'static str,
        /// The other.
        other: &'static str,
    },
    /// A payload larger than allowed.
    #[error("payload size {bytes} exceeds the limit of {bytes_max} bytes")]
    PayloadTooLarge {
        /// Its length.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The properties end within one of them.
    #[error("the last message property is truncated")]
    PropertiesTooShort,
    /// A property that is unknown or that clients cannot set.
    #[error("property tag {tag} is unknown or cannot be set by a client")]
    UnknownProperty {
        /// The tag.
        tag: u8,
    },
    /// A property that may appear only once is repeated.
    #[error("the property {tag} appears more than once")]
    RepeatedProperty {
        /// The property.
        tag: Tag,
    },
    /// The value of a property is malformed.
    #[error("the value of the property {tag} is not valid")]
    BadProperty {
        /// The property.
        tag: Tag,
    },
    /// Text that is not UTF-8.
    #[error("the property {tag} is not valid UTF-8")]
    NotUtf8 {
        /// The property.
        tag: Tag,
    },
    /// More headers than allowed.
    #[error("the number of message headers exceeds the limit of {headers_max}")]
    TooManyHeaders {
        /// The limit.
        headers_max: usize,
    },
    /// The total size of the headers exceeds the limit.
    #[error("the message headers exceed the limit of {bytes_max} bytes")]
    HeadersTooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The protocol version is not supported.
    #[error("binary protocol version {version} is not supported; use version 1")]
    Version {
        /// The requested version.
        version: u8,
    },
    /// LINE with a command that has a frame of its own.
    #[error("{verb} cannot be sent in a LINE frame; use the frame type for that command")]
    NotCarried {
        /// The command on the line.
        verb: text::Verb,
    },
    /// The text command in a LINE is invalid.
    #[error(transparent)]
    Line(text::WireError),
}

impl WireError {
    /// Returns true if it is no longer known where the next command begins, so that the connection
    /// has to close.
    pub fn loses_framing(&self) -> bool {
        matches!(self, Self::FrameTooLarge { .. })
    }
}
