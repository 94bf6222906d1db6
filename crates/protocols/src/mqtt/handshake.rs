//! The handshake of an MQTT connection: CONNECT, and starting or resuming the
//! session.

use super::will::Will;
use crate::clock::ahead;
use crate::mqtt::MqttDoor;
use crate::mqtt::deliveries::Deliveries;
use crate::mqtt::handler::{Handler, PACKET_BYTES_MAX};
use crate::mqtt::login::{log_in, not_admitted};
use crate::mqtt::outlet::{Agreed, MqttOutlet};
use crate::mqtt::problem::{Problem, connect_code};
use crate::mqtt::publish::ALIAS_MAX;
use crate::net::handshake::{Connected, secure, within};
use crate::net::log::{End, Stranger};
use crate::net::read_buffer::read_more;
use crate::net::socket::{Reader, Stream, Writer};
use crate::net::source::{CountedConnection, PeerPort};
use crate::publish::Publisher;
use courant::limits::CREDIT_MAX;
use courant::mode::{OnAlarm, PublishMode};
use courant::persistent::FOREVER;
use courant::{Client, Name, Refusal, Refused};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::{Connect, PacketKind, Value, Version, WireError, reason, reply};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a CONNECT: each of its fields may have 64 KiB, and few have.
const CONNECT_BYTES_MAX: usize = 256 << 10;
/// The longest client ID, in bytes. It is stored with every message that the client publishes.
const CLIENT_ID_BYTES_MAX: usize = 4096;
/// Messages that may be on their way to a client that does not say how many: small devices have
/// little memory.
const IN_FLIGHT: u32 = 20;
/// How long the reason may take to reach a client that is not let in.
const REASON_WITHIN: Duration = Duration::from_secs(2);

/// Opens a connection. `None` if it does not go on.
pub(super) async fn accept(
    stream: Stream,
    carry: &mut Vec<u8>,
    (door, (source, counted)): (&Arc<MqttDoor>, (IpAddr, &mut CountedConnection)),
) -> Option<Connected<Handler>> {
    let deadline = ahead(door.door.handshake_within);
    let (mut reader, writer) = secure(stream, source, deadline, &door.door).await.ok()?;
    let writer = Arc::new(writer);
    let peer_port = counted.peer_port;
    // `within` would hold two copies of an unboxed future.
    let connected = Box::pin(async {
        let packet = match listen(&mut reader, carry).await {
            Read::Packet(packet) if packet.kind == PacketKind::Connect => packet,
            Read::Packet(_) => {
                let text = "the first packet must be CONNECT";
                return Err(Problem::from(WireError { reason: reason::PROTOCOL, text }));
            }
            Read::Refused(error) => return Err(error.into()),
            Read::Incomplete(_) => return Ok(None),
        };
        let connect = Connect::read(packet.body)?;
        let agreed = agree(door, &connect, Connect::is_bridge(packet.body));
        let handler = open(door, (&connect, agreed), (source, &writer), peer_port).await?;
        Ok(Some((handler, packet.size)))
    });
    let problem = match within(deadline, &door.door, connected).await {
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

/// Finds the first packet. Only MQTT 3.1 may set flags in the first byte of CONNECT.
fn read_first(input: &[u8]) -> Read<'_> {
    match packet::read_as(input, CONNECT_BYTES_MAX, Version::V31) {
        Read::Packet(packet) if Version::of(packet.body) != Some(Version::V31) => {
            packet::read(input, CONNECT_BYTES_MAX)
        }
        Read::Incomplete(_) if input.first().is_some_and(|first| first >> 4 != 1) => {
            packet::read(input, CONNECT_BYTES_MAX)
        }
        read => read,
    }
}

/// Waits for the first packet. It is incomplete only if the client has disconnected.
async fn listen<'a>(reader: &mut Reader, carry: &'a mut Vec<u8>) -> Read<'a> {
    while matches!(read_first(carry), Read::Incomplete(_))
        && matches!(read_more(reader, carry).await, Ok(1..))
    {}
    read_first(carry)
}

/// Responds to the CONNECT of a client that no broker can serve.
pub(crate) async fn reject(reader: &mut Reader, writer: &Writer, refused: &Refused) {
    let mut carry = Vec::new();
    let Read::Packet(packet) = listen(reader, &mut carry).await else { return };
    let reason = Problem::from(refused.refusal).reason;
    if let Some(out) = rejection(packet.body, reason, &refused.sentence) {
        writer.send(&out).await;
    }
}

/// Returns the CONNACK that rejects the CONNECT with this body, if the client can receive one.
fn rejection(body: &[u8], reason: u8, sentence: &str) -> Option<Vec<u8>> {
    let version = Version::of(body).unwrap_or(Version::V311);
    let code = connect_code(version, reason)?;
    let (connect, mut text) = (Connect::read(body).ok(), Vec::new());
    let bytes_max = connect.and_then(|it| it.properties.number(id::PACKET_BYTES_MAX));
    let bytes_max = bytes_max.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX);
    property::put(&mut text, id::REASON, Value::Text(Problem::excerpt(sentence)));
    connack((version, bytes_max), (false, code), [&text, &[]])
}

/// Tells a client that it is not let in, and why.
async fn part(
    door: &MqttDoor,
    (source, writer): (IpAddr, &Writer),
    (carry, problem): (&[u8], Problem),
) {
    let connect = match read_first(carry) {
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
    if let Some(out) = connect.and_then(|body| rejection(body, problem.reason, &problem.text)) {
        let _ = tokio::time::timeout(REASON_WITHIN, writer.send(&out)).await;
    }
}

/// Returns a CONNACK with the first set of properties that fits the client's Maximum Packet Size.
fn connack(
    (version, bytes_max): (Version, usize),
    result: (bool, u8),
    choices: [&[u8]; 2],
) -> Option<Vec<u8>> {
    let mut packets = choices.into_iter().map(|properties| {
        let mut out = Vec::new();
        reply::connack(&mut out, version, result, properties);
        out
    });
    packets.find(|out| out.len() <= bytes_max)
}

fn agree(door: &MqttDoor, connect: &Connect<'_>, is_bridge: bool) -> Agreed {
    let number = |id| connect.properties.number(id);
    let bytes_max = number(id::PACKET_BYTES_MAX).and_then(|bytes| usize::try_from(bytes).ok());
    let aliases_max = number(id::TOPIC_ALIAS_MAX).and_then(|max| u16::try_from(max).ok());
    Agreed {
        version: connect.version,
        packet_bytes_max: bytes_max.unwrap_or(usize::MAX),
        aliases_max: aliases_max.unwrap_or(0).min(ALIAS_MAX),
        wants_reasons: connect.version == Version::V5 && number(id::PROBLEM_INFORMATION) != Some(0),
        is_bridge,
        redirects: door.redirects,
        clock: door.state.clock(),
    }
}

/// Returns the session expiry that a client requests, in seconds.
fn requested_expiry(connect: &Connect<'_>) -> u32 {
    match connect.version {
        Version::V5 => connect.properties.number(id::SESSION_EXPIRY).unwrap_or(0),
        Version::V31 | Version::V311 if connect.is_clean => 0,
        Version::V31 | Version::V311 => FOREVER,
    }
}

/// Returns the CONNACK that accepts a client, or an error if the client cannot receive it.
fn acceptance(
    (connect, agreed): (&Connect<'_>, &Agreed),
    (client_id, expiry_s): (&str, u32),
    has_session: bool,
) -> Result<Vec<u8>, Problem> {
    let mut required = Vec::new();
    if connect.client_id.is_empty() {
        property::put(&mut required, id::ASSIGNED_CLIENT_ID, Value::Text(client_id));
    }
    if expiry_s != requested_expiry(connect) {
        property::put(&mut required, id::SESSION_EXPIRY, Value::Number(expiry_s));
    }
    let (mut all, bytes_max) = (Vec::new(), u32::try_from(PACKET_BYTES_MAX).unwrap_or(u32::MAX));
    property::put(&mut all, id::TOPIC_ALIAS_MAX, Value::Number(ALIAS_MAX.into()));
    property::put(&mut all, id::PACKET_BYTES_MAX, Value::Number(bytes_max));
    all.extend_from_slice(&required);
    let limits = (agreed.version, agreed.packet_bytes_max);
    let text = "CONNACK exceeds the client's Maximum Packet Size; raise that limit";
    connack(limits, (has_session, reason::SUCCESS), [&all, &required])
        .ok_or_else(|| WireError { reason: reason::TOO_LARGE, text }.into())
}

/// Accepts a client and opens its session.
async fn open(
    door: &Arc<MqttDoor>,
    (connect, agreed): (&Connect<'_>, Agreed),
    (source, writer): (IpAddr, &Arc<Writer>),
    peer_port: PeerPort,
) -> Result<Handler, Problem> {
    let (principal, namespace) = log_in(door, connect, (source, writer)).await?;
    let door = &door.of(namespace);
    let client_id = client_id(door, connect)?;
    let limits = door.state.session_limits();
    let expiry_s = requested_expiry(connect).min(limits.expiry_max_s);
    let client = Client {
        id: client_id.as_str().into(),
        door: "mqtt",
        source: Some(source),
        ..Client::default()
    };
    // A CONNECT that fails must not disturb the client's session or its other connection.
    acceptance((connect, &agreed), (&client_id, expiry_s), false)?;
    if let Some(will) = &connect.will {
        super::message::check_properties(&will.message)?;
        Will::check(door, (&principal, &client), will.message.topic)?;
    }
    let deliveries = Arc::new(Deliveries::new(receive_maximum(connect, agreed.version)));
    let id_guard = door.state.take_client_id(&client, &principal.name).await.map_err(no_session)?;
    let user = (client, &principal, Name::new(namespace.as_bytes()).map_err(|_| Refusal::BadName)?);
    let socket = Arc::clone(writer);
    let outlet = MqttOutlet::new(socket, Arc::clone(&deliveries), user, agreed.clone(), peer_port);
    let session = door.door.gate.broker.admit(namespace, &principal, Box::new(outlet)).await;
    let mut session =
        session.map_err(|refusal| not_admitted(refusal, &principal.name, namespace))?;
    *session.publish_mode_mut() = publish_mode();
    let _ = deliveries.reporter.set(session.reporter().clone());
    let lifetime = (expiry_s, limits.max_length);
    let state = door.state.open_client(&mut session, &id_guard, connect.is_clean, lifetime);
    let state = state.await.map_err(no_session)?;
    let out = acceptance((connect, &agreed), (&client_id, expiry_s), state.is_resumed())?;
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
        is_lost: false,
        subscriptions: BTreeMap::new(),
        sys: None,
        unreleased: HashMap::new(),
        has_rejected: false,
        aliases: Vec::new(),
        publisher: Publisher::default(),
        stalled: None,
        postponed_ids: HashMap::new(),
        next_tag: 0,
        replies: Vec::new(),
    };
    welcome(&mut handler, connect, out).await?;
    Ok(handler)
}

fn publish_mode() -> PublishMode {
    PublishMode { on_alarm: OnAlarm::Wait, skips_offline_sessions: true, ..PublishMode::default() }
}

/// Returns the number of unacked messages that the client accepts.
fn receive_maximum(connect: &Connect<'_>, version: Version) -> u32 {
    let default = if version == Version::V5 { CREDIT_MAX } else { IN_FLIGHT };
    connect.properties.number(id::RECEIVE_MAX).unwrap_or(default)
}

/// The client's id, or one that nobody has.
fn client_id(door: &MqttDoor, connect: &Connect<'_>) -> Result<String, Problem> {
    let wrong = |text| Problem::from(WireError { reason: reason::CLIENT_ID, text });
    let client_id = connect.client_id;
    if client_id.is_empty() {
        if connect.version < Version::V5 && !connect.is_clean {
            return Err(wrong("a client without a client ID must request a clean session"));
        }
        return Ok(door.new_client_id());
    }
    if client_id.chars().any(char::is_control) {
        return Err(wrong("a client ID must not contain control characters"));
    }
    if client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err(wrong("a client ID must not be longer than 4,096 bytes"));
    }
    Ok(client_id.to_owned())
}

/// Explains why a client cannot have its ID or its session.
fn no_session(refusal: Refusal) -> Problem {
    let (refusal, text) = match refusal {
        Refusal::NotAllowed => (
            refusal,
            "this client ID belongs to another user. Use another ID. If that user was removed, \
             delete its queue $mqtt/session/ID",
        ),
        Refusal::NotSupported => (
            Refusal::NoLeader,
            "the cluster's leader has no mqtt listener. Enable the same listeners on all nodes",
        ),
        _ => return Problem::from(refusal).with_quota_advice(),
    };
    Problem { text: text.to_owned(), ..refusal.into() }
}

/// Resumes the session and stores the will. Then it sends `out`, which has the CONNACK.
async fn welcome(
    handler: &mut Handler,
    connect: &Connect<'_>,
    mut out: Vec<u8>,
) -> Result<(), Problem> {
    for filter in handler.state.take_replaced_filters() {
        handler.leave_group(&filter).await?;
    }
    if handler.state.is_persistent() {
        handler.resume(&mut out).await.map_err(|it| Problem::from(it).with_quota_advice())?;
    }
    if let Some(will) = &connect.will {
        handler.will = Some(Will::new((&handler.client_id, &handler.principal.name), will));
        handler.store_will().await?;
    }
    handler.deliveries.lock().connack = Some(out);
    handler.session.outbox().notice(&[]);
    handler.session.outbox().flush();
    handler.settle();
    handler.session.begin_deliveries();
    Ok(())
}
