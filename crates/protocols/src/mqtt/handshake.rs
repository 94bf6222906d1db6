//! The beginning of a connection: CONNECT, the login, and the session that goes on or begins.

use crate::clock::ahead;
use crate::mqtt::MqttDoor;
use crate::mqtt::clients::{Owner, Reconnect};
use crate::mqtt::deliveries::Deliveries;
use crate::mqtt::handler::{Handler, PACKET_BYTES_MAX};
use crate::mqtt::outlet::{Agreed, MqttOutlet};
use crate::mqtt::problem::{Problem, connect_code};
use crate::mqtt::publish::ALIAS_MAX;
use crate::mqtt::saved::{self, FOREVER, PREFIX, Saved};
use crate::net::connection::read_more;
use crate::net::handshake::{Insecure, secure, within};
use crate::net::log::Stranger;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::CountedConnection;
use courant::limits::{CREDIT_MAX, NAME_BYTES_MAX};
use courant::{Client, Credentials, Principal, Refusal, Session};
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
/// What may stand behind the name of that queue.
const SUFFIX_BYTES_MAX: usize = 16;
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
    let (mut reader, writer) = match secure(stream, deadline, &door.door).await {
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
    part(door, (source, &writer), (carry, problem)).await;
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
    door.door.gate.log.refused(Stranger { source, user, client_id }, problem.refusal);
    if connect.is_some() {
        let version = connect.and_then(Version::of).unwrap_or(Version::V311);
        let (mut out, mut properties) = (Vec::new(), Vec::new());
        property::put(&mut properties, id::REASON, Value::Text(problem.text));
        let code = connect_code(version, problem.reason);
        reply::connack(&mut out, version, (false, code), &properties);
        let _ = tokio::time::timeout(REASON_WITHIN, writer.send(&out)).await;
    }
    writer.close();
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
    let owner: Owner = (NAMESPACE.into(), client_id.as_str().into());
    let id_guard = door.clients.take(&owner, &principal.name).await?;
    let deliveries = Arc::new(Deliveries::default());
    let client = Client {
        id: client_id.as_str().into(),
        door: "mqtt",
        source: Some(source),
        ..Client::default()
    };
    let outlet = MqttOutlet::new(Arc::clone(writer), Arc::clone(&deliveries), client, agreed);
    let mut session = door.door.gate.broker.attach(NAMESPACE, &principal, Box::new(outlet))?;
    let queue = saved::grant_queues(&mut session, &client_id);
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
    let saved = resume(&mut session, &queue, (connect.is_clean, expiry_s), &principal).await?;
    id_guard.hold(session.outbox(), &principal.name, expiry_s > 0);
    id_guard.tell_will(if saved.is_some() { Reconnect::Back } else { Reconnect::Anew });
    let mut handler = Handler {
        door: Arc::clone(door),
        session,
        agreed,
        deliveries,
        owner,
        _seat: id_guard,
        principal,
        keep_alive_s: connect.keep_alive,
        expiry_s,
        will: None,
        queue,
        has_queue: false,
        is_kept: saved.is_some() || expiry_s > 0,
        subscriptions: BTreeMap::new(),
        note: None,
        sys: None,
        sent: HashMap::new(),
        received: HashMap::new(),
        aliases: Vec::new(),
        last_topic: None,
        next_tag: 0,
        replies: Vec::new(),
    };
    welcome(&mut handler, connect, saved).await?;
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
    if PREFIX.len() + client_id.len() + SUFFIX_BYTES_MAX > NAME_BYTES_MAX {
        return Err(wrong("a client id has at most 234 bytes"));
    }
    Ok(client_id.to_owned())
}

/// Finds the session that a client had, or begins one.
async fn resume(
    session: &mut Session,
    queue: &str,
    (is_clean, expiry_s): (bool, u32),
    principal: &Principal,
) -> Result<Option<Saved>, Problem> {
    let saved = saved::recall(session, queue).await?;
    if let Some(saved) = &saved
        && !saved.user.is_empty()
        && saved.user != principal.name
    {
        let text = "this client id belongs to another user";
        return Err(WireError { reason: reason::NOT_AUTHORIZED, text }.into());
    }
    if is_clean || saved.is_none() {
        saved::forget(session, queue).await?;
        if expiry_s > 0 {
            saved::keep(session, queue, (false, expiry_s)).await?;
        }
        return Ok(None);
    }
    saved::keep(session, queue, (true, expiry_s)).await?;
    Ok(saved)
}

/// Tells the client that it is let in, and goes on where it was.
async fn welcome(
    handler: &mut Handler,
    connect: &Connect<'_>,
    saved: Option<Saved>,
) -> Result<(), Problem> {
    let version = handler.agreed.version;
    if let Some(will) = &connect.will {
        let (door, whose) = (&handler.door, (&handler.owner, &*handler.principal.name));
        handler.will = Some(door.wills.add(&door.door.gate.broker, whose, will).await?);
        handler.session.sync_settles().await?;
    }
    let (mut properties, mut out) = (Vec::new(), Vec::new());
    let number = |number: usize| Value::Number(u32::try_from(number).unwrap_or(u32::MAX));
    property::put(&mut properties, id::TOPIC_ALIAS_MAX, number(ALIAS_MAX.into()));
    property::put(&mut properties, id::PACKET_BYTES_MAX, number(PACKET_BYTES_MAX));
    if connect.client_id.is_empty() {
        property::put(&mut properties, id::ASSIGNED_CLIENT_ID, Value::Text(&handler.owner.1));
    }
    let has_session = saved.is_some();
    reply::connack(&mut out, version, (has_session, reason::SUCCESS), &properties);
    if handler.is_kept {
        if let Some(Saved { subscriptions, note, sent, received, .. }) = saved {
            (handler.note, handler.sent) = (note, sent);
            for (number, (seq, note)) in received {
                handler.deliveries.resume(number, seq);
                handler.received.insert(number, note);
                let what = (PacketKind::PubRel, number);
                reply::answer(&mut out, version, what, reason::SUCCESS);
            }
            handler.resume(&subscriptions).await?;
        }
        handler.have_queue().await?;
    }
    handler.session.outbox().reply(&out, None);
    handler.session.outbox().flush();
    handler.session.begin_deliveries();
    Ok(())
}
