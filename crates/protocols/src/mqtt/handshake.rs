//! The beginning of a connection: CONNECT, the login, and the session that goes on or begins.

use super::will::Will;
use crate::clock::ahead;
use crate::mqtt::MqttDoor;
use crate::mqtt::deliveries::Deliveries;
use crate::mqtt::handler::{Handler, PACKET_BYTES_MAX};
use crate::mqtt::outlet::{Agreed, MqttOutlet};
use crate::mqtt::problem::{Problem, connect_code};
use crate::mqtt::publish::ALIAS_MAX;
use crate::net::connection::read_more;
use crate::net::handshake::{Insecure, secure, within};
use crate::net::log::End;
use crate::net::log::Stranger;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::CountedConnection;
use courant::limits::CREDIT_MAX;
use courant::persistent::{ClientState, FOREVER, Reconnect};
use courant::{Client, Credentials, Principal, Refusal};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::{Connect, PacketKind, Value, Version, WireError, reason, reply};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a CONNECT: each of its fields may have 64 KiB, and few have.
const CONNECT_BYTES_MAX: usize = 256 << 10;
/// The namespace of clients.
pub(super) const NAMESPACE: &str = "/";
/// The longest client ID, in bytes. It has to fit into the name of a queue.
const CLIENT_ID_BYTES_MAX: usize = 234;
/// Messages that may be on their way to a client that does not say how many: small devices have
/// little memory.
const IN_FLIGHT: u32 = 20;
/// How long the reason may take to reach a client that is not let in.
const REASON_WITHIN: Duration = Duration::from_secs(2);

/// What a connection that was let in begins with.
pub(super) struct Connected {
    pub(super) handler: Handler,
    pub(super) reader: Reader,
    pub(super) writer: Arc<Writer>,
}

/// Opens a connection. `None` if it does not go on.
pub(super) async fn accept(
    stream: Stream,
    carry: &mut Vec<u8>,
    (door, (source, counted)): (&Arc<MqttDoor>, (IpAddr, &mut CountedConnection)),
) -> Option<Connected> {
    let deadline = ahead(door.door.handshake_within);
    let log = &door.door.gate.log;
    let (mut reader, writer) = match secure(stream, source, deadline, &door.door).await {
        Ok(halves) => halves,
        Err(insecure) => {
            if let Some(Insecure { refused, .. }) = insecure {
                log.refused(Stranger { source, user: None, client_id: None }, refused.refusal);
            }
            return None;
        }
    };
    let writer = Arc::new(writer);
    let connected = within(deadline, &door.door, async {
        let Some(size) = listen(&mut reader, carry).await? else { return Ok(None) };
        let Read::Packet(packet) = packet::read(carry, CONNECT_BYTES_MAX) else {
            return Ok(None);
        };
        let connect = Connect::read(packet.body)?;
        let handler = open(door, &connect, (source, &writer)).await?;
        Ok(Some((handler, size)))
    });
    let problem = match connected.await {
        Ok(Ok(None)) => return None,
        Ok(Ok(Some((handler, size)))) => {
            counted.set_logged_in();
            carry.drain(..size);
            return Some(Connected { handler, reader, writer });
        }
        Ok(Err(problem)) => problem,
        Err(refusal) => Problem::from(refusal),
    };
    let end = End::Refused(problem.refusal);
    part(door, (source, &writer), (carry, problem)).await;
    crate::net::linger::close(&mut reader, &writer, end).await;
    None
}

/// Reads until CONNECT is there, and says how long it is. `None` if the client went away.
async fn listen(reader: &mut Reader, carry: &mut Vec<u8>) -> Result<Option<usize>, Problem> {
    loop {
        match packet::read(carry, CONNECT_BYTES_MAX) {
            Read::Packet(packet) if packet.kind == PacketKind::Connect => {
                return Ok(Some(packet.size));
            }
            Read::Packet(_) => {
                let text = "the first packet is CONNECT";
                return Err(WireError { reason: reason::PROTOCOL, text }.into());
            }
            Read::Refused(error) => return Err(error.into()),
            Read::Incomplete(_) => {}
        }
        if !matches!(read_more(reader, carry).await, Ok(1..)) {
            return Ok(None);
        }
    }
}

/// Tells a client that it is not let in, and why.
async fn part(
    door: &MqttDoor,
    (source, writer): (IpAddr, &Writer),
    (carry, problem): (&[u8], Problem),
) {
    let connect = match packet::read(carry, CONNECT_BYTES_MAX) {
        Read::Packet(packet) if packet.kind == PacketKind::Connect => Some(packet.body),
        _ => None,
    };
    let about = connect.and_then(|body| Connect::read(body).ok());
    let (user, client_id) = (about.and_then(|it| it.user), about.map(|it| it.client_id));
    door.door.gate.log.refused_because(
        Stranger { source, user, client_id },
        problem.refusal,
        Some(&problem.text),
    );
    if connect.is_some() {
        let version = connect.and_then(Version::of).unwrap_or(Version::V311);
        let (mut out, mut properties) = (Vec::new(), Vec::new());
        property::put(&mut properties, id::REASON, Value::Text(&problem.text));
        let code = connect_code(version, problem.reason);
        reply::connack(&mut out, version, (false, code), &properties);
        let _ = tokio::time::timeout(REASON_WITHIN, writer.send(&out)).await;
    }
}

/// Lets a client in.
async fn open(
    door: &Arc<MqttDoor>,
    connect: &Connect<'_>,
    (source, writer): (IpAddr, &Arc<Writer>),
) -> Result<Handler, Problem> {
    let principal = log_in(door, connect, (source, writer)).await?;
    let client_id = client_id(door, connect)?;
    let version = connect.version;
    let max = connect.properties.number(id::PACKET_BYTES_MAX);
    let packet_bytes_max =
        max.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let aliases_max = connect.properties.number(id::TOPIC_ALIAS_MAX).unwrap_or(0);
    let aliases_max = u16::try_from(aliases_max).unwrap_or(u16::MAX).min(ALIAS_MAX);
    let agreed = Agreed { version, packet_bytes_max, aliases_max };

    let deliveries = Arc::new(Deliveries::default());
    let client = Client {
        id: client_id.as_str().into(),
        door: "mqtt",
        source: Some(source),
        ..Client::default()
    };
    let id_guard =
        door.state().take_client_id(&client, &principal.name).await.map_err(foreign_id)?;
    let outlet = MqttOutlet::new(Arc::clone(writer), Arc::clone(&deliveries), client, agreed);
    let mut session = door.door.gate.broker.attach(NAMESPACE, &principal, Box::new(outlet))?;
    session.block_when_full();
    let _ = deliveries.reporter.set(session.reporter().clone());
    let in_flight = match connect.properties.number(id::RECEIVE_MAX) {
        Some(max) => max,
        None if version == Version::V5 => 65_535,
        None => IN_FLIGHT,
    };
    session.set_credit(Some(in_flight.min(CREDIT_MAX)), None);
    let expiry_s = match version {
        Version::V5 => connect.properties.number(id::SESSION_EXPIRY).unwrap_or(0),
        Version::V31 | Version::V311 if connect.is_clean => 0,
        Version::V31 | Version::V311 => FOREVER,
    };
    let state = ClientState::open(&mut session, &client_id, connect.is_clean, expiry_s)
        .await
        .map_err(foreign_id)?;
    id_guard.hold(session.outbox(), &principal.name, expiry_s > 0);
    id_guard.tell_will(if state.is_resumed() { Reconnect::Resumed } else { Reconnect::Clean });
    let mut handler = Handler {
        door: Arc::clone(door),
        session,
        agreed,
        deliveries,
        client_id: client_id.into(),
        id_guard: Some(id_guard),
        principal,
        keep_alive_s: connect.keep_alive,
        expiry_s,
        will: None,
        state,
        error: None,
        has_queue: false,
        subscriptions: BTreeMap::new(),
        sys: None,
        sent: HashMap::new(),
        aliases: Vec::new(),
        last_topic: None,
        next_tag: 0,
        replies: Vec::new(),
    };
    welcome(&mut handler, connect).await?;
    Ok(handler)
}

async fn log_in(
    door: &MqttDoor,
    connect: &Connect<'_>,
    (source, writer): (IpAddr, &Writer),
) -> Result<Arc<Principal>, Problem> {
    if connect.properties.has(id::AUTH_METHOD) {
        let text = "there are passwords and certificates, and no other way to log in";
        return Err(WireError { reason: reason::AUTH_METHOD, text }.into());
    }
    let broker = &door.door.gate.broker;
    let password = connect.password.unwrap_or_default();
    let password = std::str::from_utf8(password).map_err(|_| Refusal::BadCredentials)?;
    let certified = writer.certified();
    let credentials = match (connect.user, certified.as_deref()) {
        // Everybody on this machine is let in as long as there are no users.
        _ if !broker.has_credentials() => Credentials::None,
        (None, None) => Credentials::None,
        (user, Some(name)) if user.is_none_or(|user| user == name) => {
            Credentials::Certificate(name)
        }
        (user, _) => Credentials::Password { user: user.unwrap_or_default(), password },
    };
    Ok(broker.login(&credentials, source).await?)
}

/// The client's id, or one that nobody has.
fn client_id(door: &MqttDoor, connect: &Connect<'_>) -> Result<String, Problem> {
    let wrong = |text| Problem::from(WireError { reason: reason::CLIENT_ID, text });
    let client_id = connect.client_id;
    if client_id.is_empty() {
        if connect.version < Version::V5 && !connect.is_clean {
            return Err(wrong("a client without an id has a clean session"));
        }
        return Ok(door.new_client_id());
    }
    if client_id.chars().any(char::is_control) {
        return Err(wrong("a client id has no control characters"));
    }
    if client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err(wrong("a client id has at most 234 bytes"));
    }
    Ok(client_id.to_owned())
}

/// Explains a denial of the client ID.
fn foreign_id(refusal: Refusal) -> Problem {
    let problem = Problem::from(refusal);
    if refusal == Refusal::NotAllowed {
        Problem { text: "this client ID belongs to another user".to_owned(), ..problem }
    } else {
        problem
    }
}

/// Tells the client that it is let in, and goes on where it was.
async fn welcome(handler: &mut Handler, connect: &Connect<'_>) -> Result<(), Problem> {
    let version = handler.agreed.version;
    if let Some(will) = &connect.will {
        handler.will = Some(
            Will::store(&handler.door, (&handler.client_id, &handler.principal.name), will).await?,
        );
        match handler.session.sync_settles().await {
            Ok(()) | Err(Refusal::DiskFull) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    let (mut properties, mut out) = (Vec::new(), Vec::new());
    let number = |number: usize| Value::Number(u32::try_from(number).unwrap_or(u32::MAX));
    property::put(&mut properties, id::TOPIC_ALIAS_MAX, number(ALIAS_MAX.into()));
    property::put(&mut properties, id::PACKET_BYTES_MAX, number(PACKET_BYTES_MAX));
    if connect.client_id.is_empty() {
        property::put(&mut properties, id::ASSIGNED_CLIENT_ID, Value::Text(&handler.client_id));
    }
    let has_session = handler.state.is_resumed();
    reply::connack(&mut out, version, (has_session, reason::SUCCESS), &properties);
    if handler.state.is_persistent() {
        handler.sent = handler
            .state
            .take_unreleased()
            .into_iter()
            .map(|(packet_id, copy)| (packet_id, Some(copy)))
            .collect();
        for (packet_id, seq) in handler.state.received() {
            handler.deliveries.resume(packet_id, seq);
            reply::answer(&mut out, version, (PacketKind::PubRel, packet_id), reason::SUCCESS);
        }
        handler.resume().await?;
        handler.have_queue().await?;
    }
    handler.session.outbox().reply(&out, None);
    handler.session.outbox().flush();
    handler.session.begin_deliveries();
    Ok(())
}
