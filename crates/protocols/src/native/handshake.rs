//! The handshake of a native connection: CONNECT and authentication.
//!
//! Until the client is authenticated, the broker keeps only the bytes that it sent and opens no
//! session. One deadline covers the whole handshake, from the first byte to the broker's response.

use crate::clock::ahead;
use crate::native::binary::{Binary, Frames, error_frame};
use crate::native::first_use::FirstUse;
use crate::native::handler::Handler;
use crate::native::outlet::NativeOutlet;
use crate::native::text::{self, Lines, Text, Token};
use crate::net::acceptor::Port;
use crate::net::door::Door;
use crate::net::handshake::{Insecure, TLS_FIRST_BYTE, secure, within};
use crate::net::log::Stranger;
use crate::net::read_buffer::read_more;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::CountedConnection;
use crate::refusal::{invalid_frame, invalid_line, invalid_login};
use crate::subscriptions::Subscriptions;
use courant::access::ListenerKind;
use courant::{Credentials, Principal, Refusal, Refused};
use courant_wire::Limits;
use courant_wire::binary::{self, Closes};
use courant_wire::limits::LOGIN_BYTES_MAX;
use courant_wire::text::{Command, Decoded, Line, Login, WireError, decode};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the reason may take to reach a client that is not let in.
const REASON_WITHIN: Duration = Duration::from_secs(2);

/// The namespace of clients that name none.
const NAMESPACE_DEFAULT: &str = "/";

/// The fields of the OK for a client that asks for them.
const FEATURES: &str = concat!(
    "version:",
    env!("CARGO_PKG_VERSION"),
    " features:idle_ms,fallback_delay,duplicates,declare,admin,keep,worker,output,details"
);

/// A connection that was let in, by its protocol.
#[derive(Debug)]
pub(super) enum AnyHandler {
    Text(Handler<Text>),
    Binary(Handler<Binary>),
}

/// What a connection that was let in begins with.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) handler: AnyHandler,
    pub(crate) principal: Arc<Principal>,
    pub(crate) reader: Reader,
    pub(crate) writer: Arc<Writer>,
}

/// How a client is answered before its session begins.
#[derive(Debug)]
enum Form {
    /// In text, with the token of its CONNECT.
    Text(Option<Vec<u8>>),
    /// In binary, with the number of its CONNECT.
    Binary(u32),
}

impl Form {
    /// By the first byte that came, if any did.
    fn of(first: Option<u8>) -> Self {
        match first {
            // Who wants TLS and can't have it speaks either; a person reads text.
            Some(TLS_FIRST_BYTE) => Self::Text(None),
            Some(byte) if byte < 0x20 && !b"\r\n".contains(&byte) => Self::Binary(0),
            _ => Self::Text(None),
        }
    }
}

/// A CONNECT.
#[derive(Debug)]
struct Connect {
    login: Login,
    form: Form,
}

/// Waits for CONNECT, in the clear or behind TLS, and answers it. `None` if the connection does
/// not go on.
pub(super) async fn accept(
    stream: Stream,
    carry: &mut Vec<u8>,
    (door, source, counted): (&Door, IpAddr, &mut CountedConnection),
) -> Option<Accepted> {
    let deadline = ahead(door.handshake_within);
    let (mut reader, writer) = begin(stream, deadline, (door, source)).await?;
    let login = log_in(&mut reader, carry, (door, source, &writer));
    let (connect, login) = within(deadline, door, login)
        .await
        .unwrap_or_else(|refusal| (None, Err(Refused::about(refusal, ""))));
    let (Connect { login, form }, principal) = match (connect, login) {
        (Some(connect), Ok(principal)) => (connect, principal?),
        (None, Ok(_)) => return None,
        (connect, Err(refused)) => {
            door.gate.log.refused(stranger(source, connect.as_ref()), refused.refusal);
            let form = connect.map(|connect| connect.form);
            let form = form.unwrap_or_else(|| Form::of(carry.first().copied()));
            send_refusal(&writer, &refused, &form).await;
            return None;
        }
    };
    let subscriptions = Arc::new(Subscriptions::default());
    let writer = Arc::new(writer);
    let client_id = login.client_id.as_deref().unwrap_or_default();
    let (socket, names) = (Arc::clone(&writer), Arc::clone(&subscriptions));
    let port = counted.peer_port;
    let outlet = match &form {
        Form::Text(_) => NativeOutlet::<Lines>::boxed(socket, names, client_id, source, port),
        Form::Binary(_) => NativeOutlet::<Frames>::boxed(socket, names, client_id, source, port),
    };
    let namespace = login.namespace.as_deref().unwrap_or(NAMESPACE_DEFAULT);
    let mut session = match door.gate.broker.admit(namespace, &principal, outlet).await {
        Ok(session) => session,
        Err(refusal) => {
            let (user, client_id) = (Some(&principal.name[..]), login.client_id.as_deref());
            door.gate.log.refused(Stranger { source, user, client_id }, refusal);
            let refused = not_admitted(refusal, &principal.name, namespace);
            send_refusal(&writer, &refused, &form).await;
            return None;
        }
    };
    let Login { credit, credit_bytes, verbose, .. } = login;
    if credit.is_some() || credit_bytes.is_some() {
        session.set_credit(credit, credit_bytes);
    }
    // Before the OK is sent, so that a later change of the default does not affect this client.
    let first_use = FirstUse::new(login.declare.unwrap_or_else(|| door.gate.broker.auto_declare()));
    // Before the OK is sent, so that the next connection finds room.
    counted.set_logged_in();
    session.outbox().reply(&ok(&form, &login), None);
    session.outbox().flush();
    // A silent client is pinged after one interval, and its connection is closed after two.
    let ping_every = Duration::from_millis(login.idle_ms.unwrap_or(0).div_ceil(2));
    let handler = match form {
        Form::Text(_) => {
            let text = Text::new(verbose);
            AnyHandler::Text(Handler::new(text, session, subscriptions, first_use, ping_every))
        }
        Form::Binary(_) => {
            let binary = Binary { marks_duplicates: login.duplicates == Some(true) };
            AnyHandler::Binary(Handler::new(binary, session, subscriptions, first_use, ping_every))
        }
    };
    Some(Accepted { handler, principal, reader, writer })
}

/// Returns the reply to a successful CONNECT.
fn ok(form: &Form, login: &Login) -> Vec<u8> {
    let fields = if login.wants_features() { FEATURES } else { "" };
    let mut ok = Vec::new();
    match form {
        Form::Text(req) => {
            let fields = fields.split(' ').filter_map(|field| field.split_once(':'));
            let line = Line::ok(&mut ok, req.as_deref());
            fields.fold(line, |line, (key, value)| line.text(key, value.as_bytes())).end();
        }
        Form::Binary(0) => {}
        Form::Binary(req) => binary::reply::ok(&mut ok, *req, 0, fields.as_bytes()),
    }
    ok
}

/// Returns the error for a user who has logged in but gets no session.
fn not_admitted(refusal: Refusal, user: &str, namespace: &str) -> Refused {
    match refusal {
        Refusal::NotAllowed => Refused::namespace_denied(user, namespace),
        _ => Refused::about(refusal, namespace),
    }
}

/// Waits for CONNECT, and finds out who it is. Without a CONNECT the client went away, or what it
/// sent is none.
async fn log_in(
    reader: &mut Reader,
    carry: &mut Vec<u8>,
    (door, source, writer): (&Door, IpAddr, &Writer),
) -> (Option<Connect>, Result<Option<Arc<Principal>>, Refused>) {
    let connect = match listen(reader, carry).await {
        Ok(Some(connect)) => connect,
        Ok(None) => return (None, Ok(None)),
        Err(refused) => return (None, Err(refused)),
    };
    let (certified, listener) =
        (writer.certified(), writer.anonymous_listener(ListenerKind::Native));
    let certified = certified.as_deref();
    if let (Login { user: None, password: None, token: None, .. }, None) =
        (&connect.login, certified)
        && let Some(user) = listener.and_then(|it| door.gate.anonymous_user(it, source))
    {
        return (Some(connect), Ok(Some(user)));
    }
    let credentials = credentials(&connect.login, certified);
    let principal = door.gate.broker.login(&credentials, source).await;
    let principal = principal.map(Some).map_err(|refusal| Refused::about(refusal, ""));
    (Some(connect), principal)
}

/// Who is not let in; without a CONNECT nothing is known but where it comes from.
fn stranger(source: IpAddr, connect: Option<&Connect>) -> Stranger<'_> {
    let login = connect.map(|connect| &connect.login);
    let user = login.and_then(|login| login.user.as_deref());
    let client_id = login.and_then(|login| login.client_id.as_deref());
    Stranger { source, user, client_id }
}

/// Finds out whether the client wants TLS, and shakes hands if so.
pub(crate) async fn begin(
    stream: Stream,
    deadline: Instant,
    (door, source): (&Port, IpAddr),
) -> Option<(Reader, Writer)> {
    match secure(stream, source, deadline, door).await {
        Ok(halves) => Some(halves),
        Err(None) => None,
        Err(Some(Insecure { writer, first, refused })) => {
            send_refusal(&writer, &refused, &Form::of(first)).await;
            None
        }
    }
}

/// What a client shows: what it says, or else its certificate, if that is for the user it names.
fn credentials<'a>(login: &'a Login, certified: Option<&'a str>) -> Credentials<'a> {
    match (&login.user, &login.password, &login.token) {
        (Some(user), Some(password), _) => Credentials::Password { user, password },
        (_, _, Some(token)) => Credentials::Token(token),
        (Some(user), ..) if certified != Some(user) => Credentials::None,
        _ => certified.map_or(Credentials::None, Credentials::Certificate),
    }
}

/// Reads until CONNECT is there. `None` if the client went away.
async fn listen(reader: &mut Reader, carry: &mut Vec<u8>) -> Result<Option<Connect>, Refused> {
    loop {
        if let Some(connect) = take_connect(carry)? {
            return Ok(Some(connect));
        }
        if !matches!(read_more(reader, carry).await, Ok(1..)) {
            return Ok(None);
        }
    }
}

/// Takes CONNECT from the carried bytes, if it is there.
fn take_connect(carry: &mut Vec<u8>) -> Result<Option<Connect>, Refused> {
    if matches!(Form::of(carry.first().copied()), Form::Binary(_)) {
        return take_binary_connect(carry);
    }
    loop {
        // Before CONNECT nothing is allowed to be large.
        let limits =
            Limits { body_bytes_max: 0, line_bytes_max: LOGIN_BYTES_MAX, ..Limits::DEFAULT };
        let (consumed, connect) = match decode(carry, &limits) {
            Decoded::Incomplete { .. } => return Ok(None),
            Decoded::Blank { consumed } => {
                carry.drain(..consumed);
                continue;
            }
            Decoded::Refused { error, verb, .. } if verb.eq_ignore_ascii_case(b"CONNECT") => {
                return Err(invalid_line(&error));
            }
            Decoded::Command { command: Command::Connect { json, options }, consumed } => {
                let login = Login::parse(json).map_err(|error| invalid_login(&error))?;
                let form = Form::Text(options.req().map(<[u8]>::to_vec));
                (consumed, Connect { login, form })
            }
            Decoded::Refused { error: error @ WireError::LineTooLong { .. }, .. } => {
                return Err(invalid_line(&error));
            }
            Decoded::Command { .. } | Decoded::Refused { .. } => {
                return Err(Refused::about(Refusal::NotConnected, ""));
            }
        };
        carry.drain(..consumed);
        return Ok(Some(connect));
    }
}

/// The same in binary.
fn take_binary_connect(carry: &mut Vec<u8>) -> Result<Option<Connect>, Refused> {
    use courant_wire::binary::{Command, CommandKind, Decoded, WireError, decode};
    let limits = Limits { frame_bytes_max: LOGIN_BYTES_MAX, ..Limits::DEFAULT };
    let is_connect = carry.first() == Some(&CommandKind::Connect.number());
    let (consumed, connect) = match decode(carry, &limits) {
        Decoded::Incomplete { .. } => return Ok(None),
        Decoded::Command { command: Command::Connect { json }, req, consumed } => {
            let login = Login::parse(json).map_err(|error| invalid_login(&error))?;
            (consumed, Connect { login, form: Form::Binary(req) })
        }
        Decoded::Refused { error, .. }
            if is_connect || matches!(error, WireError::FrameTooLarge { .. }) =>
        {
            return Err(invalid_frame(&error));
        }
        Decoded::Command { .. } | Decoded::Refused { .. } => {
            return Err(Refused::about(Refusal::NotConnected, ""));
        }
    };
    carry.drain(..consumed);
    Ok(Some(connect))
}

/// Responds to the CONNECT of a client that no broker can serve.
pub(crate) async fn reject(reader: &mut Reader, writer: &Writer, refused: &Refused) {
    let mut carry = Vec::new();
    let connect = listen(reader, &mut carry).await.ok().flatten();
    let form = connect.map_or_else(|| Form::of(carry.first().copied()), |connect| connect.form);
    send_refusal(writer, refused, &form).await;
}

/// Sends the reason to a client that is refused.
async fn send_refusal(writer: &Writer, refused: &Refused, form: &Form) {
    let mut line = Vec::new();
    match form {
        Form::Text(req) => {
            text::write_error(&mut line, refused, Token { req: req.as_deref(), command: None });
        }
        Form::Binary(req) => {
            let frame =
                binary::Refused { closes: Closes::Connection, ..error_frame(refused, *req) };
            binary::reply::refused(&mut line, &frame);
        }
    }
    let _ = timeout_at(ahead(REASON_WITHIN), writer.send(&line)).await;
    writer.close();
}
