//! Publishes over each protocol, and tells a definite rejection from an unknown outcome.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::Version;

use super::history::Outcome;
use super::layout::Route;
use super::session::{Session, login};
use crate::amqp::Amqp;
use crate::broker::site::{ADMIN, Addresses, PASSWORD};
use crate::client::ClientError;
use crate::http::Http;
use crate::mqtt::{Hello, Mqtt};

/// How long a client waits for a response before it tries another node.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

/// The HTTP client outwaits the node, so that it receives `no-leader` errors.
const HTTP_PATIENCE: Duration = Duration::from_secs(6);

/// The errors that leave the outcome open: `log-poisoned`, `closing` and `leader-changed`.
const INDEFINITE: [u64; 3] = [700, 701, 705];

/// A way to publish.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    Amqp,
    Mqtt,
    Http,
    Binary,
    Transaction,
}

impl Protocol {
    pub(super) const ALL: [Self; 5] =
        [Self::Amqp, Self::Mqtt, Self::Http, Self::Binary, Self::Transaction];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Amqp => "AMQP",
            Self::Mqtt => "MQTT",
            Self::Http => "HTTP",
            Self::Binary => "binary",
            Self::Transaction => "transactions",
        }
    }

    /// Returns the number of messages in one operation.
    pub(super) fn parts(self) -> usize {
        if matches!(self, Self::Transaction) { 3 } else { 1 }
    }
}

/// A connection that has logged in.
#[derive(Debug)]
pub(super) enum Publisher {
    Amqp(Amqp),
    Mqtt(Mqtt),
    Http(Http),
    Binary(TcpStream),
    Transaction(Session),
}

impl Publisher {
    pub(super) fn connect(protocol: Protocol, node: &Addresses) -> Result<Self> {
        Ok(match protocol {
            Protocol::Amqp => {
                let raw = Amqp::raw(node.amqp)?;
                raw.set_timeout(PATIENCE)?;
                let mut client = raw.open_as(ADMIN, PASSWORD)?;
                client.say(1, MethodId(85, 10), |it| it.u8(0))?;
                client.expect(id::CONFIRM_OK)?;
                Self::Amqp(client)
            }
            Protocol::Mqtt => {
                let mut client = Mqtt::raw(node.mqtt, Version::V5)?;
                client.set_timeout(PATIENCE)?;
                let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
                ensure!(client.log_in(&hello, ADMIN, PASSWORD)?.0 == 0, "rejected");
                Self::Mqtt(client)
            }
            Protocol::Http => {
                let client = node.http(ADMIN)?;
                client.set_timeout(HTTP_PATIENCE)?;
                Self::Http(client)
            }
            Protocol::Binary => {
                let mut stream = TcpStream::connect(node.native)?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(PATIENCE))?;
                let reply = exchange(&mut stream, 0x05, &[&[0, 0, 0, 1, 1], login().as_bytes()])?;
                ensure!(reply.0 == 0x80, "rejected");
                Self::Binary(stream)
            }
            Protocol::Transaction => Self::Transaction(Session::open(node.native, PATIENCE)?),
        })
    }

    /// Publishes the messages of one operation, and waits for the response.
    pub(super) fn publish(&mut self, route: &Route, bodies: &[String]) -> Outcome {
        let body = &bodies[0];
        let outcome = match self {
            Self::Amqp(client) => over_amqp(client, route, body),
            Self::Mqtt(client) => client
                .publish_acked((&route.topic, body), false, &[])
                .map(|reason| if reason < 0x80 { Outcome::Confirmed } else { rejection(route) }),
            Self::Http(client) => over_http(client, route, body),
            Self::Binary(stream) => over_binary(stream, route, body),
            Self::Transaction(session) => Ok(in_transaction(session, route, bodies)),
        };
        outcome.unwrap_or(Outcome::Unknown)
    }
}

fn rejection(route: &Route) -> Outcome {
    if route.is_split() { Outcome::Partial } else { Outcome::Rejected }
}

fn of_error(route: &Route, number: u64) -> Outcome {
    if INDEFINITE.contains(&number) { Outcome::Unknown } else { rejection(route) }
}

/// The message has no delivery mode, because a cluster must replicate it anyway.
fn over_amqp(client: &mut Amqp, route: &Route, body: &str) -> Result<Outcome> {
    client.publish((&route.topic, ""), Basic::default(), body.as_bytes())?;
    loop {
        match client.hear()?.id {
            id::ACK => return Ok(Outcome::Confirmed),
            id::NACK => return Ok(rejection(route)),
            id::BLOCKED | id::UNBLOCKED => {}
            other => bail!("received {other}"),
        }
    }
}

fn over_http(client: &mut Http, route: &Route, body: &str) -> Result<Outcome> {
    let response = client.call(&format!("POST /v1/topics/{}/messages", route.topic), body)?;
    if response.status == 200 {
        return Ok(Outcome::Confirmed);
    }
    let problem: serde_json::Value = serde_json::from_str(&response.body)?;
    Ok(of_error(route, problem["number"].as_u64().context("no error number")?))
}

fn over_binary(stream: &mut TcpStream, route: &Route, body: &str) -> Result<Outcome> {
    // Request 2, no flags, and a topic.
    let head = [0, 0, 0, 2, 0, 2, u8::try_from(route.topic.len())?];
    let length = u32::try_from(body.len())?.to_be_bytes();
    let parts: [&[u8]; 5] = [&head, route.topic.as_bytes(), &[0], &length, body.as_bytes()];
    let (kind, reply) = exchange(stream, 0x01, &parts)?;
    match (kind, &reply[..]) {
        (0x81, _) => Ok(Outcome::Confirmed),
        (0x8f, [0, 0, 0, 2, _, _, _, _, _, _, _, _, high, low, ..]) => {
            Ok(of_error(route, u16::from_be_bytes([*high, *low]).into()))
        }
        _ => bail!("received frame {kind:#x}"),
    }
}

/// Sends a binary frame, and returns the next one that is not PING, BLOCKED or UNBLOCKED.
fn exchange(stream: &mut TcpStream, command: u8, parts: &[&[u8]]) -> Result<(u8, Vec<u8>)> {
    let body = parts.concat();
    let length = u32::try_from(body.len())?.to_be_bytes();
    stream.write_all(&[&[command][..], &length[..], &body[..]].concat())?;
    loop {
        let mut head = [0; 5];
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let length = usize::try_from(u32::from_be_bytes(length))?;
        ensure!(length < 1 << 20, "not a binary frame");
        let mut reply = vec![0; length];
        stream.read_exact(&mut reply)?;
        if ![0x85, 0x89, 0x8a].contains(&kind) {
            return Ok((kind, reply));
        }
    }
}

fn in_transaction(session: &mut Session, route: &Route, bodies: &[String]) -> Outcome {
    let topic = &route.topic;
    let publishes = bodies.iter().map(|body| format!("PUB topic:{topic} {}\n{body}", body.len()));
    let mut commands = std::iter::once("BEGIN".to_owned()).chain(publishes);
    // A transaction that never got its COMMIT must have no effect.
    if commands.any(|command| session.call(&command).is_err()) {
        return Outcome::Rejected;
    }
    match session.call("COMMIT") {
        Ok(_) => Outcome::Confirmed,
        Err(ClientError::Refused(error)) => of_error(route, error.number.into()),
        Err(_) => Outcome::Unknown,
    }
}
