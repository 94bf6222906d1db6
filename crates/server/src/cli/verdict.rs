//! Parses the input lines with which a user or program acks, nacks or rejects the messages that
//! `sub --manual-ack` has printed.

use courant_client::Verdict;
use courant_wire::Handle;

/// Reads a line: `MSG_ID`, `ack MSG_ID`, `nack MSG_ID` or `reject MSG_ID`. `Ok(None)` is an empty
/// line; the error is a message for the user.
pub(crate) fn parse(line: &[u8]) -> Result<Option<(Verdict, Handle)>, String> {
    let line = line.trim_ascii();
    if line.is_empty() {
        return Ok(None);
    }
    let wrong = || {
        let line = courant_wire::Excerpt::from(line);
        format!("invalid input \"{line}\": expected MSG_ID, optionally after ack, nack or reject")
    };
    let (word, handle) = match line.iter().position(|&byte| byte == b' ') {
        Some(at) => (&line[..at], line[at..].trim_ascii()),
        None => (&b"ack"[..], line),
    };
    // The lease is required, because any short word would pass as a bare ID.
    let handle = Handle::parse(handle).ok().filter(|handle| handle.lease.is_some());
    let handle = handle.ok_or_else(wrong)?;
    match word {
        b"ack" => Ok(Some((Verdict::Ack, handle))),
        b"nack" => Ok(Some((Verdict::Nack, handle))),
        b"reject" => Ok(Some((Verdict::Reject, handle))),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_read() {
        let handle = Handle::parse(b"4z.1").unwrap();
        assert_eq!(parse(b"4z.1"), Ok(Some((Verdict::Ack, handle))));
        assert_eq!(parse(b" ack  4z.1\r"), Ok(Some((Verdict::Ack, handle))));
        assert_eq!(parse(b"nack 4z.1"), Ok(Some((Verdict::Nack, handle))));
        assert_eq!(parse(b"reject 4z.1"), Ok(Some((Verdict::Reject, handle))));
        assert_eq!(parse(b"  "), Ok(None));
    }

    #[test]
    fn other_lines_are_refused() {
        for line in ["drop 4z.1", "ack", "ack !", "4z.1\tbody", "ack 4z.1 4z.2"] {
            assert!(parse(line.as_bytes()).is_err(), "{line}");
        }
    }
}
