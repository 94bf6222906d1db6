//! A command's session with a broker. It wraps the client library and explains connection errors.
//!
//! Most commands perform one operation and do not reconnect, because the user needs to know that
//! the broker was unavailable. `courant sub` keeps running, so it reconnects.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use courant_client::{Client, ConnectError, Lost, Options, RequestError, TlsError};
use courant_wire::admin::{Answer, Collection, List, Page, Request};
use courant_wire::text::{DestinationKind, request};
use parking_lot::Mutex;

use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::warn;
use crate::cli::item::Item;
use crate::cli::refused::Refused;
use crate::cli::similar;
use crate::cli::url::{PORT_DEFAULT, port_advice};
use crate::shell;

/// How long a lookup for a warning may delay a command, for example while a shard is stopped.
pub(crate) const LOOKUP_WITHIN: Duration = Duration::from_secs(3);

/// Returns the contents of the named variant of an [`Answer`]. Any other variant is an error.
macro_rules! expect_answer {
    ($variant:ident, $answer:expr) => {
        match $answer {
            courant_wire::admin::Answer::$variant(contents) => Ok(contents),
            _ => Err(courant_client::RequestError::UnexpectedAnswer),
        }
    };
}
pub(crate) use expect_answer;

/// A session.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) address: String,
    /// The flags that a suggested command needs to reach the same broker and namespace.
    pub(crate) flags: String,
    /// The name of the command that has opened the session, such as `purge`.
    pub(crate) command: String,
    /// Whether a shard has failed to respond, after which [`Self::read`] asks for partial results.
    accepts_partial: AtomicBool,
    /// The broker's explanation if a missing shard has rejected the request.
    rejection: Mutex<Option<String>>,
}

impl Session {
    /// Connects to an address of an endpoint and begins a session, which ends with its connection.
    pub(crate) async fn open(endpoint: &Endpoint, client_id: &str) -> anyhow::Result<Self> {
        Self::open_with(endpoint, client_id, Options::once).await
    }

    /// Like `open`, with other options. Without [`Options::once`], the client reconnects.
    pub(crate) async fn open_with(
        endpoint: &Endpoint,
        client_id: &str,
        change: impl FnOnce(Options) -> Options,
    ) -> anyhow::Result<Self> {
        let options = change(endpoint.options(client_id)?);
        let command = client_id.trim_start_matches("courant ").to_owned();
        let client =
            Client::connect(options).await.map_err(|error| unconnected(error, endpoint))?;
        let (address, accepts_partial) = (client.address().to_owned(), false.into());
        let (flags, rejection) = (endpoint.flags(), Mutex::default());
        Ok(Self { client, address, flags, command, accepts_partial, rejection })
    }

    /// Opens a session for one command that has no result.
    pub(crate) async fn once(
        endpoint: &Endpoint,
        client_id: &str,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<()> {
        Self::open(endpoint, client_id).await?.ask(write).await
    }

    /// Sends the text protocol command that `write` produces. Use [`Self::admin`] for a result.
    pub(crate) async fn ask(&self, write: impl FnOnce(&mut Vec<u8>)) -> anyhow::Result<()> {
        self.explain(self.request(write).await).await
    }

    /// Explains the error of a request, with a similar name if an object is missing.
    pub(crate) async fn explain<T>(&self, result: Result<T, RequestError>) -> anyhow::Result<T> {
        match result {
            Ok(value) => Ok(value),
            Err(error) => Err(self.with_suggestion(self.failed(error)).await),
        }
    }

    /// Runs an administrative request.
    pub(crate) async fn admin(&self, request: Request) -> anyhow::Result<Answer> {
        match self.client.admin(request).await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(self.admin_failed(error).await),
        }
    }

    /// Returns the items of all pages of a list. `request` asks for the page after a position.
    pub(crate) async fn all<T>(
        &self,
        request: fn(Option<String>) -> Request,
        page: fn(Answer) -> Result<Page<T>, RequestError>,
    ) -> anyhow::Result<Vec<T>> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let page = page(self.admin(request(after)).await?)?;
            all.extend(page.items);
            let Some(next) = page.next else { return Ok(all) };
            after = Some(next);
        }
    }

    async fn admin_failed(&self, error: RequestError) -> anyhow::Error {
        match error {
            RequestError::Refused(refusal) if refusal.name == "unknown-verb" => anyhow!(
                "the broker at {} is older than this command. Upgrade or restart the broker, or \
                 use the courant binary of its version",
                self.address
            ),
            error => self.with_suggestion(self.failed(error)).await,
        }
    }

    /// Runs a list, stats or overview request for display. If some shards of a cluster do not
    /// respond, returns the result of the others and the numbers of the missing ones.
    pub(crate) async fn read(&self, request: Request) -> anyhow::Result<(Answer, Vec<u16>)> {
        if !self.accepts_partial.load(Ordering::Relaxed) {
            match self.client.admin(request.clone()).await {
                Ok(answer) => return Ok((answer, Vec::new())),
                Err(RequestError::Refused(refusal)) if refusal.name == "shard-unavailable" => {
                    self.accepts_partial.store(true, Ordering::Relaxed);
                    let cause = Some(&refusal.sentence).filter(|it| it.contains(" rejected "));
                    *self.rejection.lock() = cause.cloned();
                }
                Err(error) => return Err(self.admin_failed(error).await),
            }
        }
        match self.admin(Request::Partial { request: Box::new(request) }).await? {
            Answer::Partial { answer, missing_shards } => Ok((*answer, missing_shards)),
            _ => Err(RequestError::UnexpectedAnswer.into()),
        }
    }

    /// Describes a result that lacks these shards.
    pub(crate) fn incomplete(&self, missing_shards: &[u16]) -> String {
        if let Some(sentence) = self.rejection.lock().take() {
            // A partial result has no causes, so the next read has to ask for a complete one.
            self.accepts_partial.store(false, Ordering::Relaxed);
            return sentence.replacen("would be", "is", 1);
        }
        let shards = crate::shards::names(missing_shards.iter().copied().collect());
        format!(
            "the result is incomplete, because {shards} did not respond. Check courant cluster \
             status"
        )
    }

    /// Runs a purge, rewind or fork, and returns the number of messages.
    pub(crate) async fn count(&self, request: Request) -> anyhow::Result<u64> {
        match self.admin(request).await? {
            Answer::Count { messages } => Ok(messages),
            _ => Err(RequestError::UnexpectedAnswer.into()),
        }
    }

    /// Returns the fields of a queue, topic or exchange, without its name.
    pub(crate) async fn show(&self, kind: DestinationKind, name: &str) -> anyhow::Result<Item> {
        let request = Request::Show { target: format!("{}:{name}", kind.name()), subscriber: None };
        Ok(Item::single(&self.admin(request).await?).ok_or(RequestError::UnexpectedAnswer)?)
    }

    /// Returns a queue or an exchange for a warning. Unlike [`Self::show`], this reads a list, so
    /// the broker logs no denial if the user may not inspect the object.
    pub(crate) async fn visible(&self, kind: DestinationKind, name: &str) -> Option<Item> {
        let (what, field) = match kind {
            DestinationKind::Queue => (Collection::Queues, "queue"),
            _ => (Collection::Exchanges, "exchange"),
        };
        // This cursor sorts just before the name.
        let mut before = name.to_owned();
        let previous = u32::from(before.pop()?).checked_sub(1).and_then(char::from_u32)?;
        before.extend([previous, char::MAX]);
        let list = List { what, after: Some(before), count: Some(1), ..List::default() };
        let answer = tokio::time::timeout(LOOKUP_WITHIN, self.client.admin(Request::List(list)));
        let page = Item::page(answer.await.ok()?.ok()?)?;
        page.items.into_iter().find(|item| item.get(field) == Some(name))
    }

    /// Adds a similar name to an error about a missing queue, topic or exchange.
    pub(crate) async fn with_suggestion(&self, mut error: anyhow::Error) -> anyhow::Error {
        if let Some(refused) = error.downcast_mut::<Refused>()
            && let Some(missing) = refused.missing()
        {
            refused.similar = similar::find(self, &missing).await.map(Box::new);
        }
        error
    }

    /// Returns the first page of a list, or `None` if the request fails.
    pub(crate) async fn first_page(&self, what: Collection) -> Option<Vec<Item>> {
        let list = List { what, count: Some(1000), ..List::default() };
        Some(Item::page(self.client.admin(Request::List(list)).await.ok()?)?.items)
    }

    /// Warns if the broker's lists omit objects because of the user's permissions.
    pub(crate) async fn warn_if_restricted(&self, endpoint: &Endpoint) {
        // Only a user who can inspect the whole namespace gets the number of connections.
        let overview = self.client.admin(Request::Overview { sort: None, count: Some(1) });
        let is_restricted = match overview.await {
            Ok(Answer::Overview(overview)) => overview.connections.is_none(),
            Err(RequestError::Refused(refusal)) => refusal.name == "not-allowed",
            _ => false,
        };
        if is_restricted {
            warn(&format!(
                "the result may be incomplete, because {} lacks the inspect permission for some \
                 or all names in namespace {:?}",
                endpoint.who(),
                endpoint.namespace()
            ));
        }
    }

    /// Creates a queue or topic if it is missing. An existing one keeps its settings.
    pub(crate) async fn declare(&self, destination: &Destination) -> anyhow::Result<()> {
        let Destination { kind, name } = destination;
        let declare = |out: &mut _| request::declare_line(out, *kind, name.as_bytes()).end();
        match self.request(declare).await {
            Err(RequestError::Refused(refusal)) if refusal.name == "declared-otherwise" => Ok(()),
            declared => declared.map_err(|error| self.failed(error)),
        }
    }

    async fn request(&self, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), RequestError> {
        let mut line = Vec::new();
        write(&mut line);
        let line = String::from_utf8(line).map_err(|_| RequestError::Unsayable)?;
        self.client.command(line.trim_end_matches('\n')).await.map(drop)
    }

    /// Explains a failed request.
    pub(crate) fn failed(&self, error: RequestError) -> anyhow::Error {
        match error {
            RequestError::Refused(refusal) => Refused::in_session(refusal, self).into(),
            RequestError::Unknown | RequestError::Closed => self.lost(),
            error => error.into(),
        }
    }

    /// Waits until the session has ended.
    pub(crate) async fn ended(&self) {
        let mut events = self.client.events();
        while self.client.lost().is_none() && events.next().await.is_some() {}
    }

    /// Explains why the session has ended.
    pub(crate) fn lost(&self) -> anyhow::Error {
        let address = &self.address;
        match self.client.lost() {
            None | Some(Lost::Closed) => anyhow!("the broker at {address} closed the connection"),
            Some(Lost::Refused(refusal)) => Refused::of(refusal.clone()).into(),
            Some(Lost::Io(error)) => anyhow!("lost the connection to {address}: {error}"),
            Some(Lost::Silent) => anyhow!("the broker at {address} stopped responding"),
            Some(error @ Lost::Protocol(_)) => {
                anyhow!("{address} is not the native port of a broker: {error}")
            }
        }
    }
}

/// Explains why a connection failed, and suggests a fix where one is known.
fn unconnected(error: ConnectError, endpoint: &Endpoint) -> anyhow::Error {
    let addresses = endpoint.addresses();
    let (address, start) = match addresses.as_slice() {
        [only] => (
            only.clone(),
            format!("Check the address, or start a broker with: {}", serve_command(only)),
        ),
        several => {
            let fix = "Check the addresses, and that the nodes are running.";
            (format!("any of {}", several.join(", ")), fix.to_owned())
        }
    };
    let failed = |why: &str, fix: &str| {
        let advice = addresses.iter().find_map(|it| port_advice(it));
        let fix = advice.unwrap_or_else(|| fix.to_owned());
        anyhow!("cannot connect to {address}: {why}\n{fix}")
    };
    let check_port =
        format!("Check that this is the broker's native port, which is {PORT_DEFAULT} by default.");
    match error {
        ConnectError::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => failed("no broker is listening there", &start),
            ErrorKind::InvalidData if endpoint.is_tls() => {
                let (why, fix) = tls_failure(&error);
                failed(&format!("the TLS handshake failed: {why}"), fix)
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                failed("the server closed the connection", &check_port)
            }
            // The error starts with the address that it concerns.
            _ if addresses.len() == 1 => anyhow!("cannot connect to {error}"),
            _ => anyhow!("cannot connect to {address}: {error}"),
        },
        ConnectError::TimedOut => failed("the server did not respond", &check_port),
        ConnectError::Protocol => failed("it is not the native port of a broker", &check_port),
        ConnectError::Refused(refusal) => Refused::at_login(refusal, endpoint).into(),
        ConnectError::Tls(TlsError::NoRoots) => {
            anyhow!("found no trusted CA certificates. Pass a PEM file with --ca")
        }
        ConnectError::Tls(TlsError::Ca { file, error }) => {
            anyhow!(error).context(format!("cannot read {file}"))
        }
        ConnectError::Tls(error) => error.into(),
    }
}

/// Returns why a TLS handshake failed, and how to fix it.
pub(super) fn tls_failure(error: &std::io::Error) -> (String, &'static str) {
    use rustls::CertificateError as Invalid;
    const PASS_CA: &str = "Pass the CA of the broker's certificate with --ca.";
    const REPLACE: &str = "Give the broker a new certificate.";
    let invalid = match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(invalid)) => invalid,
        Some(rustls::Error::InvalidMessage(_)) => {
            let fix =
                "Connect without --tls, --ca or courants://, or give the broker a certificate.";
            return ("the server does not use TLS".into(), fix);
        }
        _ => return (error.to_string(), "Check the broker's log and its TLS settings."),
    };
    // Some causes exist only as the debug text of an error type that rustls does not export.
    let is = |name| format!("{invalid:?}").contains(name);
    let (why, fix) = match invalid {
        Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
            ("is for another host name", "Connect with a name or address that it lists.")
        }
        Invalid::Expired | Invalid::ExpiredContext { .. } => ("has expired", REPLACE),
        Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
            ("is not valid yet", "Check this machine's clock.")
        }
        Invalid::UnknownIssuer | Invalid::BadSignature => {
            ("is not signed by a trusted CA", PASS_CA)
        }
        _ if is("CaUsedAsEndEntity") => {
            ("is self-signed or a CA certificate", "Pass that certificate with --ca.")
        }
        _ if is("UnsupportedCertVersion") => ("is X.509 version 1", REPLACE),
        _ => ("is not a valid server certificate", REPLACE),
    };
    (format!("the broker's certificate {why}"), fix)
}

fn serve_command(address: &str) -> String {
    if address == crate::cli::endpoint::ADDRESS_DEFAULT {
        "courant serve".to_owned()
    } else {
        format!("courant serve --native {}", shell::word(address))
    }
}
