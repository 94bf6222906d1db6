//! The contents of a UDP datagram: complete PUB commands.

use super::command::{Command, Decoded};
use super::decode::decode;
use super::error::WireError;
use crate::limits::Limits;

/// The reason why a datagram is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DatagramError {
    /// A command cannot be decoded.
    #[error(transparent)]
    Command(WireError),
    /// A command is valid, but it is not PUB.
    #[error("a datagram can contain only PUB commands")]
    NotPublish,
    /// The datagram ends within a command.
    #[error("the payload is shorter than the size in the PUB line. Check the size")]
    Truncated,
    /// The datagram contains no command.
    #[error("the datagram is empty. Send a PUB command")]
    Empty,
}

/// Appends a datagram to `commands` if it consists of complete PUB commands, and returns their
/// number. The line break after the last payload is optional. After an error, `commands` is
/// unchanged.
pub fn append_datagram(
    commands: &mut Vec<u8>,
    datagram: &[u8],
    limits: &Limits,
) -> Result<usize, DatagramError> {
    let start = commands.len();
    commands.extend_from_slice(datagram);
    // If the datagram already ends with a line break, this adds a blank line.
    commands.push(b'\n');
    let counted = count(commands.get(start..).unwrap_or_default(), limits);
    if counted.is_err() {
        commands.truncate(start);
    }
    counted
}

fn count(mut input: &[u8], limits: &Limits) -> Result<usize, DatagramError> {
    let mut count = 0;
    while !input.is_empty() {
        let consumed = match decode(input, limits) {
            Decoded::Command { command: Command::Publish(_), consumed } => {
                count += 1;
                consumed
            }
            Decoded::Blank { consumed } => consumed,
            Decoded::Command { .. } => return Err(DatagramError::NotPublish),
            Decoded::Incomplete { .. } => return Err(DatagramError::Truncated),
            Decoded::Refused { error, .. } => return Err(DatagramError::Command(error)),
        };
        input = input.get(consumed..).unwrap_or_default();
    }
    if count == 0 { Err(DatagramError::Empty) } else { Ok(count) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(datagram: &[u8]) -> Result<usize, DatagramError> {
        let mut commands = b"before".to_vec();
        let appended = append_datagram(&mut commands, datagram, &Limits::DEFAULT);
        assert_eq!(commands == b"before", appended.is_err());
        appended
    }

    #[test]
    fn line_endings_and_letter_case_do_not_matter() {
        for datagram in [
            &b"PUB topic:t 2\n21\n"[..],
            b"PUB topic:t 2\r\n21\r\n",
            b"PUB topic:t 2\n21",
            b"\npub topic:t 2\n21\n\n",
        ] {
            assert_eq!(append(datagram), Ok(1), "{datagram:?}");
        }
        assert_eq!(append(b"PUB queue:a 1\nx\nPUB queue:b priority:3 0\n\n"), Ok(2));
    }

    #[test]
    fn one_invalid_command_invalidates_the_datagram() {
        assert_eq!(append(b""), Err(DatagramError::Empty));
        assert_eq!(append(b"PUB queue:a 1\nx\nPING\n"), Err(DatagramError::NotPublish));
        assert_eq!(append(b"PUB queue:a 1\nx\nPUB queue:a 9\nx\n"), Err(DatagramError::Truncated));
        assert!(matches!(append(b"PUB queue:a 1\nxyz\n"), Err(DatagramError::Command(_))));
    }
}
