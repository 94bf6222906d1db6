//! The transcript in the specification of the text protocol, and a function that replays it.
//! Message IDs are matched by their form, and everything else literally.

use anyhow::{Context, Result, ensure};
use courant_wire::{Handle, MessageId};

use crate::client::Client;
use crate::server::Server;

/// One line of the transcript; a body is a line too.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// The client sends this.
    Client(&'static str),
    /// The broker responds with this.
    Server(&'static str),
    /// Somebody else publishes this to `topic:events`.
    Elsewhere(&'static str),
}

use Step::{Client as C, Elsewhere as E, Server as S};

/// The transcript, line by line.
pub const TRANSCRIPT: &[Step] = &[
    C(r#"CONNECT {"version":"1.0","client_id":"client123"}"#),
    S("OK"),
    C("DECLARE queue:orders"),
    S("OK"),
    C("PUB queue:orders 35"),
    C(r#"{"order_id":"12345","amount":99.99}"#),
    S("OK msg_id:abc123"),
    C("DECLARE topic:events"),
    S("OK"),
    C("SUB topic:events sub_id:sub456"),
    S("OK"),
    E(r#"{"event":"order_placed","order_id":"12345"}"#),
    S("MSG topic:events sub_id:sub456 msg_id:xyz789 43"),
    S(r#"{"event":"order_placed","order_id":"12345"}"#),
    C("ACK msg_id:xyz789"),
    S("OK"),
];

/// The id that the transcript shows where the server gave another.
#[derive(Debug, Default)]
pub struct Ids {
    delivery: Option<String>,
}

impl Ids {
    /// What the client types, with the server's id in place of the transcript's.
    fn typed(&self, line: &str) -> Result<String> {
        if !line.contains("msg_id:xyz789") {
            return Ok(line.to_owned());
        }
        let id = self.delivery.as_ref().context("an ACK before its MSG")?;
        Ok(line.replace("xyz789", id))
    }

    /// Fails unless the line is the transcript's, ids aside.
    pub fn check(&mut self, expected: &str, line: &str) -> Result<()> {
        let Some((before, after)) = expected.split_once("msg_id:") else {
            ensure!(line == expected, "expected {expected:?}, and {line:?} came");
            return Ok(());
        };
        let (shown, after) =
            after.split_once(' ').map_or((after, None), |(id, rest)| (id, Some(rest)));
        let id = line
            .strip_prefix(before)
            .and_then(|rest| rest.strip_prefix("msg_id:"))
            .and_then(|rest| match after {
                Some(after) => rest.strip_suffix(after)?.strip_suffix(' '),
                None => Some(rest),
            })
            .with_context(|| format!("expected {expected:?}, ids aside, and {line:?} came"))?;
        let is_delivery = shown == "xyz789";
        let is_valid = if is_delivery {
            Handle::parse(id.as_bytes()).is_ok_and(|handle| handle.lease.is_some())
        } else {
            MessageId::parse(id.as_bytes()).is_ok()
        };
        ensure!(is_valid, "{id:?} in {line:?} has not the form of an id");
        if is_delivery {
            self.delivery = Some(id.to_owned());
        }
        Ok(())
    }
}

/// Replays the transcript; `say` sends one line without its end, `hear` gives the next one.
pub fn replay(
    server: &Server,
    mut say: impl FnMut(&str) -> Result<()>,
    mut hear: impl FnMut() -> Result<String>,
) -> Result<()> {
    let mut elsewhere = Client::connect(server.address()?)?;
    let mut ids = Ids::default();
    for step in TRANSCRIPT {
        match step {
            C(line) => say(&ids.typed(line)?)?,
            S(line) => {
                let heard = hear().with_context(|| format!("waiting for {line:?}"))?;
                ids.check(line, &heard)?;
            }
            E(body) => {
                elsewhere.publish("topic:events", body.as_bytes())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Ids;

    #[test]
    fn a_wrong_line_is_told_from_a_right_one() {
        let mut ids = Ids::default();
        let msg = "MSG topic:events sub_id:sub456 msg_id:xyz789 43";
        assert!(ids.check(msg, "MSG topic:events sub_id:sub456 msg_id:1f.3 43").is_ok());
        assert_eq!(ids.typed("ACK msg_id:xyz789").unwrap(), "ACK msg_id:1f.3");
        assert!(ids.check(msg, "MSG topic:events sub_id:sub456 msg_id:1f.3 attempt:1 43").is_err());
        assert!(ids.check(msg, "MSG topic:events sub_id:sub456 msg_id:1f 43").is_err());
        assert!(ids.check(msg, "MSG topic:events sub_id:sub4567 msg_id:1f.3 43").is_err());
        assert!(ids.check("OK msg_id:abc123", "OK msg_id:1f level:memory").is_err());
        assert!(ids.check("OK msg_id:abc123", "OK").is_err());
        assert!(ids.check("OK", "OK ").is_err());
    }
}
