//! A connection for setup and control, which sends one request at a time and awaits its response.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use courant_wire::Limits;
use courant_wire::binary::{self, request as binary_request};
use courant_wire::text::{self, Fields, request as text_request};

use super::access::{Access, Door};
use crate::socket::{Got, Socket, read};

/// The timeout for a response.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

const NOT_NATIVE: &str = "the server does not speak Courant's native protocol";

/// An error returned by the broker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the broker returned error {number} {name}: {sentence}")]
pub struct Refused {
    /// Of `docs/reference/errors.md`.
    pub number: u32,
    /// The error name.
    pub name: String,
    /// For people.
    pub sentence: String,
}

/// The fields of an OK.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answer(Vec<(String, String)>);

impl Answer {
    fn of(fields: Fields<'_>) -> Answer {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Answer(fields.iter().map(|(key, value)| (text(key), text(value.raw()))).collect())
    }

    /// The first value of a key, if it is a number.
    #[must_use]
    pub fn number(&self, key: &str) -> Option<u64> {
        self.0.iter().find(|(name, _)| name == key)?.1.parse().ok()
    }
}

/// One connection.
pub struct Link {
    socket: Box<dyn Socket>,
    door: Door,
    input: Vec<u8>,
}

impl Link {
    /// Connects and starts a session. In the text protocol, a command without `req:` gets an OK
    /// only in a verbose session.
    pub fn open(access: &dyn Access, door: Door, is_verbose: bool) -> Result<Link> {
        let socket = access.open()?;
        socket.tcp().set_read_timeout(Some(ANSWER_WITHIN))?;
        let mut link = Link { socket, door, input: Vec::new() };
        let mut login = access.login();
        login.verbose = is_verbose;
        let mut said = Vec::new();
        match door {
            Door::Binary => binary_request::connect(&mut said, 1, &serde_json::to_vec(&login)?),
            Door::Text => text_request::connect(&mut said, &login),
        }
        link.ask(&said)?;
        Ok(link)
    }

    /// Sends one command and waits for its OK.
    ///
    /// # Errors
    /// Returns [`Refused`] if the broker rejects it.
    pub fn ask(&mut self, said: &[u8]) -> Result<Answer> {
        self.socket.write_all(said).context("lost the connection to the broker")?;
        loop {
            let answer = match self.door {
                Door::Binary => self.take_frame()?,
                Door::Text => self.take_reply()?,
            };
            if let Some(answer) = answer {
                return Ok(answer);
            }
        }
    }

    /// Sends a text command over either protocol and waits for its OK.
    pub fn ask_line(&mut self, line: &str) -> Result<Answer> {
        let mut said = Vec::new();
        match self.door {
            Door::Binary => binary_request::line(&mut said, 1, line.as_bytes()),
            Door::Text => said.extend_from_slice(format!("{line} req:l\n").as_bytes()),
        }
        self.ask(&said)
    }

    /// Sends a keepalive.
    pub fn sign(&mut self) -> Result<()> {
        let sign: &[u8] = if self.door == Door::Text { b"\n" } else { b"\x08\0\0\0\0" };
        Ok(self.socket.write_all(sign)?)
    }

    /// Returns the socket for use by a workload.
    pub fn into_socket(self) -> Result<Box<dyn Socket>> {
        ensure!(self.input.is_empty(), "the broker sent unexpected data");
        Ok(self.socket)
    }

    fn take_reply(&mut self) -> Result<Option<Answer>> {
        let limits = &Limits::DEFAULT;
        let (answer, consumed) = match text::decode_reply(&self.input, limits) {
            text::DecodedReply::Reply { reply, consumed } => match reply {
                text::Reply::Ok { fields } => (Ok(Some(Answer::of(fields))), consumed),
                text::Reply::Ping => {
                    self.socket.write_all(b"PONG\n")?;
                    (Ok(None), consumed)
                }
                reply => (refused(&reply).map_or(Ok(None), Err), consumed),
            },
            text::DecodedReply::Blank { consumed } => (Ok(None), consumed),
            text::DecodedReply::Malformed { error } => {
                return Err(anyhow!(error).context(NOT_NATIVE));
            }
            text::DecodedReply::Incomplete { .. } => return self.read().map(|()| None),
        };
        self.input.drain(..consumed);
        Ok(answer?)
    }

    fn take_frame(&mut self) -> Result<Option<Answer>> {
        if self.input.starts_with(b"ERR ") {
            // A rejected connection receives its error in the text protocol.
            return self.take_reply();
        }
        let (answer, consumed) = match binary::decode_reply(&self.input, &Limits::DEFAULT) {
            binary::DecodedReply::Reply { reply, consumed } => match reply {
                binary::Reply::Ok { fields, .. } => (Ok(Some(Answer::of(fields))), consumed),
                binary::Reply::Ping => {
                    self.socket.write_all(b"\x08\0\0\0\0")?;
                    (Ok(None), consumed)
                }
                binary::Reply::Refused(refused) => (Err(refused_binary(&refused)), consumed),
                _ => (Ok(None), consumed),
            },
            binary::DecodedReply::Malformed { error } => {
                return Err(anyhow!(error).context(NOT_NATIVE));
            }
            binary::DecodedReply::Incomplete { .. } => return self.read().map(|()| None),
        };
        self.input.drain(..consumed);
        Ok(answer?)
    }

    fn read(&mut self) -> Result<()> {
        let mut buffer = [0; 4096];
        match read(self.socket.as_mut(), &mut buffer)? {
            Got::Bytes(count) => self.input.extend_from_slice(&buffer[..count]),
            Got::Nothing => bail!("timed out waiting for the broker"),
            Got::End => bail!("the broker closed the connection"),
        }
        Ok(())
    }
}

/// Returns the error in a reply, if there is one.
pub(super) fn refused(reply: &text::Reply<'_>) -> Option<Refused> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match reply {
        text::Reply::Err { number, name, sentence, .. } => {
            Some(Refused { number: *number, name: text(name), sentence: text(sentence) })
        }
        _ => None,
    }
}

/// Returns the error for an unexpected binary reply at the start of `input`.
pub(super) fn unexpected_frame(input: &[u8]) -> anyhow::Error {
    let kind = input.first().copied().unwrap_or_default();
    anyhow!("unexpected reply from the broker: frame type {kind:#04x}")
}

pub(super) fn refused_binary(refused: &binary::Refused<'_>) -> Refused {
    Refused {
        number: u32::from(refused.number),
        name: refused.name.to_owned(),
        sentence: refused.sentence.to_owned(),
    }
}
