//! The handshake: the protocol header, authentication, the negotiation of limits, and the virtual
//! host, which is a namespace. One deadline covers all of it.

use crate::amqp::AmqpDoor;
use crate::amqp::handler::Handler;
use crate::amqp::outlet::{Agreed, ChannelOutlet, Line, write_close};
use crate::amqp::problem::{Problem, code};
use crate::clock::ahead;
use crate::net::handshake::{Connected, secure, within};
use crate::net::log::Stranger;
use crate::net::read_buffer::read_more;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::{CountedConnection, PeerPort};
use courant::access::ListenerKind;
use courant::{Client, Credentials, Principal, Refusal, Session};
use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{
    Field, FrameKind, GREETING, Method, MethodId, Read, Table, TableWriter, frame,
};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The protocol header of AMQP 0-9. Like `RabbitMQ`, the broker treats such a client as 0-9-1.
const HEADER_0_9: &[u8] = b"AMQP\x01\x01\x00\x09";
/// The largest frame before the limits are negotiated. It has to fit a long token.
const FIRST_FRAME_MAX: usize = courant_wire::limits::LOGIN_BYTES_MAX;
/// The most channels per connection.
const CHANNEL_MAX: u16 = 2047;
/// The largest frame, in bytes.
const FRAME_MAX: u32 = 131_072;
/// The smallest frame limit that a client may request.
const FRAME_MIN: u32 = 4096;
/// The heartbeat interval that the broker proposes, in seconds.
const HEARTBEAT: u16 = 60;
/// The product name and version that `RabbitMQ` clients expect.
const RABBITMQ: (&str, &str) = ("RabbitMQ", "3.13.7");
/// The most bytes of a client's properties that are kept for the management API, as JSON.
const PROPERTIES_BYTES_MAX: usize = 4096;
/// The time allowed for sending the error to a rejected client.
const REASON_WITHIN: Duration = Duration::from_secs(2);

/// The reason why a handshake failed.
#[derive(Debug)]
enum Parted {
    /// The client disconnected.
    Gone,
    /// The client sent another protocol header. It receives the supported one.
    Greeting,
    /// An error, and the method that caused it. The client receives both if it supports that.
    Problem(Problem, MethodId),
}

impl From<Problem> for Parted {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem, MethodId::default())
    }
}

/// The identity and the capabilities that the client announced.
#[derive(Debug, Default)]
struct About {
    name: String,
    user: Option<String>,
    properties: serde_json::Map<String, serde_json::Value>,
    hears_cancel: bool,
    hears_blocked: bool,
    /// Whether the client supports `authentication_failure_close`.
    hears_refusal: bool,
}

/// Runs the handshake. Returns `None` if it fails.
pub(super) async fn accept(
    stream: Stream,
    carry: &mut Vec<u8>,
    (door, (source, counted)): (&AmqpDoor, (IpAddr, &mut CountedConnection)),
) -> Option<Connected<Handler>> {
    let deadline = ahead(door.door.handshake_within);
    let (reader, writer) = secure(stream, source, deadline, &door.door).await.ok()?;
    let writer = Arc::new(writer);
    let mut greeting = Greeting {
        door,
        source,
        peer_port: counted.peer_port,
        reader,
        writer,
        carry,
        about: About::default(),
        frame_max: FIRST_FRAME_MAX,
        waits_for_log: false,
    };
    let connected = within(deadline, &door.door, greeting.run()).await;
    let parted = match connected {
        Ok(Ok((session, line))) => {
            counted.set_logged_in();
            let Greeting { reader, writer, about, .. } = greeting;
            let user = about.user.unwrap_or_default();
            let handler = Handler::new(&door.door, session, line, user);
            return Some(Connected { handler, reader, writer });
        }
        Ok(Err(parted)) => parted,
        Err(refusal @ Refusal::HandshakeTimeout) if greeting.waits_for_log => {
            let text = "timed out storing the built-in exchanges; check the broker's storage with \
                        courant health, and reconnect later";
            Problem { refusal, ..Problem::connection(code::CONNECTION_FORCED, text) }.into()
        }
        Err(refusal) => Problem::about(refusal, "").into(),
    };
    greeting.part(parted).await;
    None
}

/// A connection whose handshake is in progress.
struct Greeting<'a> {
    door: &'a AmqpDoor,
    source: IpAddr,
    peer_port: PeerPort,
    reader: Reader,
    writer: Arc<Writer>,
    carry: &'a mut Vec<u8>,
    about: About,
    frame_max: usize,
    /// Whether the client has done its part, and the broker is storing the built-in exchanges.
    waits_for_log: bool,
}

impl Greeting<'_> {
    async fn run(&mut self) -> Result<(Session, Arc<Line>), Parted> {
        while self.carry.len() < GREETING.len() {
            self.read_more().await?;
        }
        if !self.carry.starts_with(&GREETING) && !self.carry.starts_with(HEADER_0_9) {
            return Err(Parted::Greeting);
        }
        self.carry.drain(..GREETING.len());
        self.start().await;
        let principal = self.log_in().await?;
        let agreed = self.tune().await?;
        self.open(&principal, agreed).await
    }

    async fn read_more(&mut self) -> Result<(), Parted> {
        match read_more(&mut self.reader, self.carry).await {
            Ok(1..) => Ok(()),
            _ => Err(Parted::Gone),
        }
    }

    /// Waits for the next method on channel 0 and passes it to a closure.
    async fn method<T>(
        &mut self,
        take: impl for<'m> FnOnce(&mut About, Method<'m>) -> Result<T, Problem>,
    ) -> Result<T, Parted> {
        loop {
            match frame::read(self.carry, self.frame_max) {
                Read::Incomplete(_) => self.read_more().await?,
                Read::Refused(error) => return Err(Problem::from(error).into()),
                Read::Frame(frame) if frame.kind == FrameKind::Heartbeat => {
                    let size = frame.size();
                    self.carry.drain(..size);
                }
                Read::Frame(frame) => {
                    if frame.kind != FrameKind::Method || frame.channel != 0 {
                        let text = "the connection is not open yet";
                        return Err(Problem::connection(code::UNEXPECTED_FRAME, text).into());
                    }
                    let cause = Method::id(frame.payload);
                    let method = Method::read(frame.payload).map_err(Problem::from)?;
                    if let Method::Close { .. } = method {
                        let mut ok = Vec::new();
                        method::plain(&mut ok, 0, id::CLOSE_OK);
                        self.writer.send(&ok).await;
                        return Err(Parted::Gone);
                    }
                    let taken = take(&mut self.about, method);
                    let size = frame.size();
                    self.carry.drain(..size);
                    return taken.map_err(|problem| Parted::Problem(problem, cause));
                }
            }
        }
    }

    async fn start(&self) {
        let mut start = Vec::new();
        let version = env!("CARGO_PKG_VERSION");
        let (product, says) = if self.door.says_courant { ("Courant", version) } else { RABBITMQ };
        // EXTERNAL identifies a client by its certificate, or as local if there are no users.
        let is_external =
            !self.door.door.gate.broker.has_credentials() || self.writer.certified().is_some();
        let mechanisms: &[u8] = if is_external {
            b"PLAIN AMQPLAIN EXTERNAL"
        } else if self.anonymous_user().is_some() {
            b"PLAIN AMQPLAIN EXTERNAL ANONYMOUS"
        } else {
            b"PLAIN AMQPLAIN"
        };
        method::write(&mut start, 0, id::START, |arguments| {
            let arguments = arguments.u8(0).u8(9).table(|table| {
                table.table("capabilities", capabilities);
                let texts = [
                    ("product", product),
                    ("version", says),
                    ("platform", &format!("Courant {version}")),
                    ("cluster_name", "courant"),
                    ("copyright", "The Courant authors"),
                    (
                        "information",
                        "Courant implements AMQP 0-9-1 and is compatible with RabbitMQ clients",
                    ),
                ];
                for (name, text) in texts {
                    table.add(name, Field::Text(text.as_bytes()));
                }
            });
            arguments.long(mechanisms).long(b"en_US")
        });
        self.writer.send(&start).await;
    }

    fn anonymous_user(&self) -> Option<Arc<Principal>> {
        let listener = self.writer.anonymous_listener(ListenerKind::Amqp)?;
        self.door.door.gate.anonymous_user(listener, self.source)
    }

    async fn log_in(&mut self) -> Result<Arc<Principal>, Parted> {
        let login = self.method(|about, method| {
            let Method::StartOk { client, mechanism, response } = method else {
                return Err(unexpected("start-ok"));
            };
            about.read(client);
            let login = Login::read(mechanism, response)?;
            about.user.clone_from(&login.user);
            Ok(login)
        });
        let login = login.await?;
        let broker = &self.door.door.gate.broker;
        let certified = self.writer.certified();
        let credentials = match &login {
            Login { user: Some(user), password, .. } => Credentials::Password { user, password },
            Login { user: None, .. } => {
                certified.as_deref().map_or(Credentials::None, Credentials::Certificate)
            }
        };
        let is_empty = login.user.as_deref().is_none_or(str::is_empty) && login.password.is_empty();
        let principal = match self.anonymous_user() {
            Some(user) if is_empty && certified.is_none() => Ok(user),
            _ => broker.login_on(ListenerKind::Amqp, &credentials, self.source).await,
        };
        let principal = principal.map_err(|refusal| {
            let text = format!(
                "Login was refused using authentication mechanism {}: {}",
                login.mechanism,
                refusal.summary()
            );
            // Many clients never try again after 403.
            let is_temporary = refusal == Refusal::LoginUnavailable;
            let code = if is_temporary { code::CONNECTION_FORCED } else { code::ACCESS_REFUSED };
            let problem = Problem { refusal, ..Problem::connection(code, text) };
            Parted::Problem(problem, MethodId(10, 11))
        })?;
        self.about.hears_refusal = true;
        // A client can send any name with a JWT.
        if principal.has_jwt() {
            self.about.user = Some(principal.name.clone());
        }
        Ok(principal)
    }

    async fn tune(&mut self) -> Result<Agreed, Parted> {
        let mut tune = Vec::new();
        method::write(&mut tune, 0, id::TUNE, |arguments| {
            arguments.u16(CHANNEL_MAX).u32(FRAME_MAX).u16(HEARTBEAT)
        });
        self.writer.send(&tune).await;
        let agreed = self.method(|about, method| {
            let Method::TuneOk { channel_max, frame_max, heartbeat } = method else {
                return Err(unexpected("tune-ok"));
            };
            let refuse = |what, wanted: u32, least: u32, max: u32| {
                let text = format!(
                    "{what} must be from {least} to {max}, but the client requested {wanted}"
                );
                Err(Problem::connection(code::NOT_ALLOWED, text))
            };
            if channel_max == 0 || channel_max > CHANNEL_MAX {
                return refuse("channel_max", channel_max.into(), 1, CHANNEL_MAX.into());
            }
            if !(FRAME_MIN..=FRAME_MAX).contains(&frame_max) {
                return refuse("frame_max", frame_max, FRAME_MIN, FRAME_MAX);
            }
            let frame_max = usize::try_from(frame_max).unwrap_or(FIRST_FRAME_MAX);
            let &mut About { hears_cancel, hears_blocked, .. } = about;
            Ok(Agreed { channel_max, frame_max, heartbeat, hears_cancel, hears_blocked })
        });
        let agreed = agreed.await?;
        self.frame_max = agreed.frame_max;
        Ok(agreed)
    }

    async fn open(
        &mut self,
        principal: &Arc<Principal>,
        agreed: Agreed,
    ) -> Result<(Session, Arc<Line>), Parted> {
        let vhost = self.method(|_, method| match method {
            Method::Open { vhost } => Ok(vhost.to_owned()),
            _ => Err(unexpected("open")),
        });
        let vhost = vhost.await?;
        let handshake = serde_json::json!({
            "client_properties": self.about.properties,
            "channel_max": agreed.channel_max,
            "frame_max": agreed.frame_max,
            "timeout": agreed.heartbeat,
            "peer_port": self.peer_port.0,
        });
        let line = Arc::new(Line::new(Arc::clone(&self.writer), agreed));
        let client = Client {
            id: self.about.name.as_str().into(),
            door: "amqp",
            source: Some(self.source),
            ..Client::default()
        };
        let mut outlet = ChannelOutlet::new(Arc::clone(&line), 0, client);
        outlet.handshake = Some(handshake.to_string().into());
        let user = self.about.user.as_deref().unwrap_or_default();
        let session = self.door.door.gate.broker.admit(&vhost, principal, Box::new(outlet)).await;
        let mut session = session.map_err(|refusal| {
            let text = match refusal {
                Refusal::NoSuchNamespace => format!("vhost {vhost} not found"),
                Refusal::NotAllowed => {
                    format!("access to vhost '{vhost}' refused for user '{user}'")
                }
                other => other.explain(&vhost),
            };
            // Many clients do not reconnect after `NOT_ALLOWED`.
            let is_temporary = refusal.is_shutdown() || refusal == Refusal::NoLeader;
            let code = if is_temporary { code::CONNECTION_FORCED } else { code::NOT_ALLOWED };
            let problem = Problem { refusal, ..Problem::connection(code, text) };
            Parted::Problem(problem, MethodId(10, 40))
        })?;
        self.waits_for_log = true;
        for exchange in super::declare::BUILT_IN {
            session
                .provide_in_advance(exchange)
                .await
                .map_err(|it| Problem::about(it, exchange))?;
        }
        let _ = line.first.set(Arc::downgrade(session.outbox()));
        let mut ok = Vec::new();
        method::write(&mut ok, 0, id::OPEN_OK, |arguments| arguments.short(b""));
        session.outbox().reply(&ok, None);
        session.outbox().flush();
        Ok((session, line))
    }

    /// Tells the client why the handshake failed.
    async fn part(&mut self, parted: Parted) {
        let mut last = Vec::new();
        match parted {
            Parted::Gone => return,
            Parted::Greeting => {
                let header = self.carry.get(..GREETING.len()).unwrap_or_default();
                self.door.door.gate.log.wrong_protocol(self.source, &header_error(header));
                last.extend_from_slice(&GREETING);
            }
            Parted::Problem(problem, cause) => {
                let (user, source) = (self.about.user.as_deref(), self.source);
                let client_id = (!self.about.name.is_empty()).then_some(&self.about.name[..]);
                let stranger = Stranger { source, user, client_id };
                self.door.door.gate.log.refused_because(
                    stranger,
                    problem.refusal,
                    Some(&problem.text),
                );
                if self.about.hears_refusal {
                    write_close(&mut last, 0, &problem, cause);
                }
            }
        }
        let say = async {
            self.writer.send(&last).await;
            // Keep reading. Closing a socket with unread input could discard the error.
            while !last.is_empty() && self.read_more().await.is_ok() {
                self.carry.clear();
            }
        };
        let _ = tokio::time::timeout(REASON_WITHIN, say).await;
        self.writer.close();
    }
}

/// Explains why a protocol header is rejected.
fn header_error(header: &[u8]) -> String {
    let protocol = match header.strip_prefix(b"AMQP") {
        Some([_, 1, 0, 0]) => "AMQP 1.0",
        Some([1, 1, 8, 0] | [1, 1, 9, 1]) => "AMQP 0-8",
        _ => "another protocol",
    };
    format!(
        "the client sent '{}', which starts {protocol}, but this listener serves AMQP 0-9-1. \
         Check the client's port and protocol version",
        header.escape_ascii()
    )
}

fn capabilities(table: &mut TableWriter<'_>) {
    for name in [
        "publisher_confirms",
        "exchange_exchange_bindings",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "consumer_priorities",
        "authentication_failure_close",
        "per_consumer_qos",
        "direct_reply_to",
    ] {
        table.add(name, Field::Bool(true));
    }
}

fn unexpected(wanted: &str) -> Problem {
    let text = format!("expected connection.{wanted}");
    Problem::connection(code::COMMAND_INVALID, text)
}

impl About {
    fn read(&mut self, client: Table<'_>) {
        let text = |name| match client.get(name) {
            Some(Field::Text(text)) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        let mut left = PROPERTIES_BYTES_MAX;
        for (name, field) in client.iter() {
            let value = super::message::json(field);
            if let Some(rest) = left.checked_sub(serde_json::json!([name, value]).to_string().len())
            {
                left = rest;
                self.properties.insert(name.to_owned(), value);
            }
        }
        self.name = text("connection_name");
        if self.name.is_empty() {
            self.name = text("product");
        }
        if let Some(Field::Table(capabilities)) = client.get("capabilities") {
            let can = |name| capabilities.get(name) == Some(Field::Bool(true));
            self.hears_cancel = can("consumer_cancel_notify");
            self.hears_blocked = can("connection.blocked");
            self.hears_refusal = can("authentication_failure_close");
        }
    }
}

/// The credentials in a SASL response.
#[derive(Debug)]
struct Login {
    mechanism: &'static str,
    /// `None` for EXTERNAL and ANONYMOUS, in which the connection identifies the user.
    user: Option<String>,
    password: String,
}

impl Login {
    fn read(mechanism: &[u8], response: &[u8]) -> Result<Self, Problem> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let with_password = |user, password| {
            Ok(Self { mechanism: "PLAIN", user: Some(text(user)), password: text(password) })
        };
        let without = |mechanism| Ok(Self { mechanism, user: None, password: String::new() });
        match mechanism {
            b"PLAIN" => {
                // PLAIN has the authorization identity, the user name and the password.
                let mut parts = response.splitn(3, |byte| *byte == 0);
                if let (Some(_), Some(user), Some(password)) =
                    (parts.next(), parts.next(), parts.next())
                {
                    return with_password(user, password);
                }
            }
            b"AMQPLAIN" => {
                let table = Table::new(response)?;
                if let (
                    Some(Field::Text(user) | Field::Bytes(user)),
                    Some(Field::Text(password) | Field::Bytes(password)),
                ) = (table.get("LOGIN"), table.get("PASSWORD"))
                {
                    return with_password(user, password);
                }
            }
            b"EXTERNAL" => return without("EXTERNAL"),
            b"ANONYMOUS" => return without("ANONYMOUS"),
            other => {
                let text = format!(
                    "unsupported authentication mechanism {}",
                    String::from_utf8_lossy(other)
                );
                return Err(Problem::connection(code::ACCESS_REFUSED, text));
            }
        }
        Err(Problem::connection(
            code::SYNTAX_ERROR,
            "the SASL response does not contain a user name and a password",
        ))
    }
}
