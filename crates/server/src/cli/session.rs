//! A command's session with a broker. It wraps the client library and explains connection errors.
//!
//! Most commands perform one operation and do not reconnect, because the user needs to know that
//! the broker was unavailable. `courant sub` keeps running, so it reconnects.

use std::io::ErrorKind;

use anyhow::anyhow;
use courant_client::{Client, ConnectError, Lost, Options, RequestError, TlsError};
use courant_wire::text::{Fields, request};

use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::item::Item;
use crate::cli::refused::Refused;
use crate::shell;

/// A session.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) address: String,
    /// The flags that a suggested command needs to reach the same broker and namespace.
    pub(crate) flags: String,
}

/// The answer to a command, and what came before it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) item: Item,
    pub(crate) items: Vec<Item>,
}

impl Session {
    /// Connects to the address of an endpoint and begins a session, which ends with its connection.
    pub(crate) async fn open(endpoint: &Endpoint, client_id: &str) -> anyhow::Result<Self> {
        Self::open_with(endpoint, client_id, Options::once).await
    }

    /// The same with other options; without [`Options::once`] it connects again by itself.
    pub(crate) async fn open_with(
        endpoint: &Endpoint,
        client_id: &str,
        change: impl FnOnce(Options) -> Options,
    ) -> anyhow::Result<Self> {
        let address = with_port(&endpoint.addr);
        let options = change(endpoint.options(&address, client_id)?);
        match Client::connect(options).await {
            Ok(client) => Ok(Self { client, address, flags: endpoint.flags() }),
            Err(ConnectError::Io(error))
                if endpoint.is_tls() && error.kind() == ErrorKind::InvalidData =>
            {
                Err(anyhow!(
                    "cannot connect to {address} with TLS: {error}\n\
                     if the broker has no certificate, leave out --tls and --ca"
                ))
            }
            Err(error) => Err(unconnected(error, &address)),
        }
    }

    /// Begins a session for one command and gives its answer.
    pub(crate) async fn once(
        endpoint: &Endpoint,
        client_id: &str,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<Item> {
        let session = Self::open(endpoint, client_id).await?;
        Ok(session.ask(write).await?.item)
    }

    /// Sends the command that `write` writes, in the words of the text protocol.
    pub(crate) async fn ask(&self, write: impl FnOnce(&mut Vec<u8>)) -> anyhow::Result<Answer> {
        self.command(write).await.map_err(|error| self.failed(error))
    }

    /// Makes a queue or topic that is not there. One that is there stays as it is, whatever its
    /// options.
    pub(crate) async fn declare(&self, destination: &Destination) -> anyhow::Result<()> {
        let Destination { kind, name } = destination;
        let declare = |out: &mut _| request::declare_line(out, *kind, name.as_bytes()).end();
        match self.command(declare).await {
            Err(RequestError::Refused(refusal)) if refusal.name == "declared-otherwise" => Ok(()),
            declared => declared.map(drop).map_err(|error| self.failed(error)),
        }
    }

    async fn command(&self, write: impl FnOnce(&mut Vec<u8>)) -> Result<Answer, RequestError> {
        let mut line = Vec::new();
        write(&mut line);
        let line = String::from_utf8(line).map_err(|_| RequestError::Unsayable)?;
        let answer = self.client.command(line.trim_end_matches('\n')).await?;
        let item = |fields: &String| Item::of(Fields::new(fields.as_bytes()));
        Ok(Answer { item: item(&answer.fields), items: answer.items.iter().map(item).collect() })
    }

    /// Why something was not done.
    pub(crate) fn failed(&self, error: RequestError) -> anyhow::Error {
        match error {
            RequestError::Refused(refusal) => Refused::of(refusal).on(&self.flags).into(),
            RequestError::Unknown | RequestError::Closed => self.lost(),
            error @ (RequestError::Unsayable | RequestError::AnswerTooLarge) => error.into(),
        }
    }

    /// Waits until the session has ended.
    pub(crate) async fn ended(&self) {
        let mut events = self.client.events();
        while self.client.lost().is_none() && events.next().await.is_some() {}
    }

    /// Why the session has ended.
    pub(crate) fn lost(&self) -> anyhow::Error {
        let address = &self.address;
        match self.client.lost() {
            None | Some(Lost::Closed) => anyhow!("the broker at {address} closed the connection"),
            Some(Lost::Refused(refusal)) => Refused::of(refusal.clone()).into(),
            Some(Lost::Io(error)) => anyhow!("lost the connection to {address}: {error}"),
            Some(Lost::Silent) => anyhow!("the broker at {address} stopped answering"),
            Some(error @ Lost::Protocol(_)) => {
                anyhow!("{address} is not the native port of a broker: {error}")
            }
        }
    }
}

/// Why there is no session, and what to do about it where that is known.
fn unconnected(error: ConnectError, address: &str) -> anyhow::Error {
    match error {
        ConnectError::Io(error) if error.kind() == ErrorKind::ConnectionRefused => {
            anyhow!("no broker listens on {address}\nto start one: {}", serve_command(address))
        }
        ConnectError::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            anyhow!("the broker at {address} closed the connection")
        }
        ConnectError::Io(error) => anyhow!(error).context(format!("cannot connect to {address}")),
        ConnectError::TimedOut => {
            anyhow!("{address} does not answer; is it the native port of a broker?")
        }
        ConnectError::Protocol => anyhow!("{address} is not the native port of a broker"),
        ConnectError::Refused(refusal) => Refused::of(refusal).into(),
        ConnectError::Tls(TlsError::NoRoots) => {
            anyhow!("found no PEM certificates to trust: name a file that has some with --ca")
        }
        ConnectError::Tls(TlsError::Ca { file, error }) => {
            anyhow!(error).context(format!("cannot read {file}"))
        }
        ConnectError::Tls(error) => error.into(),
    }
}

pub(crate) fn with_port(address: &str) -> String {
    if address.is_empty() {
        return crate::cli::endpoint::ADDRESS_DEFAULT.to_owned();
    }
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
        !port.is_empty()
            && port.bytes().all(|byte| byte.is_ascii_digit())
            && (!host.contains(':') || host.ends_with(']'))
    });
    if has_port {
        return address.to_owned();
    }
    let default = crate::cli::endpoint::ADDRESS_DEFAULT;
    let port = default.rsplit_once(':').map_or("", |(_, port)| port);
    if address.contains(':') && !address.ends_with(']') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

fn serve_command(address: &str) -> String {
    if address == crate::cli::endpoint::ADDRESS_DEFAULT {
        "courant serve".to_owned()
    } else {
        format!("courant serve --native {}", shell::word(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_leave_out_its_port() {
        for (typed, address) in [
            ("", "127.0.0.1:7530"),
            ("localhost", "localhost:7530"),
            ("localhost:1", "localhost:1"),
            ("127.0.0.1", "127.0.0.1:7530"),
            ("[::1]:99", "[::1]:99"),
            ("[::1]", "[::1]:7530"),
            ("::1", "[::1]:7530"),
        ] {
            assert_eq!(with_port(typed), address);
        }
    }
}
