//! A connection for setup and control, which sends one request at a time and awaits its response.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use courant_wire::Limits;
use courant_wire::binary::{self, request as binary_request};
use courant_wire::text::{self, Fields, request as text_request};

use super::access::{Access, Door};
use crate::socket::{Got, Socket, read};

/// How long an answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// What the broker refuses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("refused: {number} {name}: {sentence}")]
pub struct Refused {
    /// Of `docs/reference/errors.md`.
    pub number: u32,
    /// The same as a word.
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

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").field("door", &self.door).finish_non_exhaustive()
    }
}

impl Link {
    /// Connects and begins a session. In text a command without `req:` gets an OK only if it is
    /// verbose.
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
    /// [`Refused`] if it is.
    pub fn ask(&mut self, said: &[u8]) -> Result<Answer> {
        self.socket.write_all(said).context("the broker is gone")?;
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

    /// Asks in the words of the text protocol, whichever is spoken.
    pub fn ask_line(&mut self, line: &str) -> Result<Answer> {
        let mut said = Vec::new();
        match self.door {
            Door::Binary => binary_request::line(&mut said, 1, line.as_bytes()),
            Door::Text => said.extend_from_slice(format!("{line} req:l\n").as_bytes()),
        }
        self.ask(&said)
    }

    /// Shows the broker that this side is there.
    pub fn sign(&mut self) -> Result<()> {
        let sign: &[u8] = if self.door == Door::Text { b"\n" } else { b"\x08\0\0\0\0" };
        Ok(self.socket.write_all(sign)?)
    }

    /// The connection, for the load.
    pub fn into_socket(self) -> Result<Box<dyn Socket>> {
        ensure!(self.input.is_empty(), "the broker says more than it was asked");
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
                return Err(anyhow!(error).context("this is no broker's native door"));
            }
            text::DecodedReply::Incomplete { .. } => return self.read().map(|()| None),
        };
        self.input.drain(..consumed);
        Ok(answer?)
    }

    fn take_frame(&mut self) -> Result<Option<Answer>> {
        if self.input.starts_with(b"ERR ") {
            // Who is not let in is told so in text.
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
                return Err(anyhow!(error).context("this is no broker's native door"));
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
            Got::Nothing => bail!("the broker does not answer"),
            Got::End => bail!("the broker closed the connection"),
        }
        Ok(())
    }
}

/// The refusal that a reply is, if it is one.
pub(super) fn refused(reply: &text::Reply<'_>) -> Option<Refused> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match reply {
        text::Reply::Err { number, name, sentence, .. } => {
            Some(Refused { number: *number, name: text(name), sentence: text(sentence) })
        }
        _ => None,
    }
}

pub(super) fn refused_binary(refused: &binary::Refused<'_>) -> Refused {
    Refused {
        number: u32::from(refused.number),
        name: refused.name.to_owned(),
        sentence: refused.sentence.to_owned(),
    }
}
