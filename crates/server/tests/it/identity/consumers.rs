//! A consumer of the topic `news` on each protocol.

use std::fmt::Debug;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use courant_client::{Destination, Options, Subscribe};
use courant_e2e::amqp::Amqp;
use courant_e2e::broker::grpc::pb::consume_request::{Command, Start};
use courant_e2e::broker::grpc::{Grpc, pb};
use courant_e2e::broker::site::{ADMIN, Addresses};
use courant_e2e::broker::until;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;
use courant_wire::mqtt::{PacketKind, Version};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::Login;

/// Returns the next payload, or describes how the connection has ended.
type Receive = Box<dyn FnMut() -> Result<String, String>>;
type Connect = fn(Addresses, &Login) -> Result<Receive, String>;

/// The name of each protocol and its client. The texts are parts of the errors for invalid
/// credentials and for revoked ones.
const PROTOCOLS: [(&str, Connect, &str, &str); 7] = [
    ("text", text, "bad-credentials", "access-revoked"),
    ("binary", binary, "bad-credentials", "access-revoked"),
    ("AMQP", amqp, "ACCESS_REFUSED", "revoked"),
    ("MQTT", mqtt, "CONNACK 0x86", "Disconnect"),
    ("SSE", sse, "bad-credentials", ""),
    ("WebSocket", websocket, "401", "Close"),
    ("gRPC", grpc, "BAD_CREDENTIALS", "Status"),
];

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

pub(super) fn wait<T>(work: impl Future<Output = T>) -> T {
    RUNTIME.block_on(async { tokio::time::timeout(Duration::from_secs(30), work).await }).unwrap()
}

fn describe(error: impl Debug) -> String {
    format!("{error:?}")
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn text(at: Addresses, login: &Login) -> Result<Receive, String> {
    let mut client = login.text(at).map_err(describe)?;
    client.line("SUB topic:news sub_id:s").map_err(describe)?;
    Ok(Box::new(move || client.message().map(|it| lossy(&it.body)).map_err(describe)))
}

fn binary(at: Addresses, login: &Login) -> Result<Receive, String> {
    let Login { user, secret, is_token } = login.clone();
    let login = if is_token {
        courant_client::Login::Token(secret)
    } else {
        courant_client::Login::Password { user, password: secret }
    };
    let options = Options::new(at.native.to_string()).login(login).once();
    let client = wait(courant_client::Client::connect(options)).map_err(describe)?;
    let subscribe = Subscribe::new(Destination::topic("news").unwrap()).auto_ack();
    let mut subscription = wait(client.subscribe(subscribe)).map_err(describe)?;
    Ok(Box::new(move || {
        let message = wait(subscription.next());
        message.map(|it| lossy(it.payload())).map_err(|end| {
            until("the connection is closed", || client.lost().is_some());
            describe((end, client.lost()))
        })
    }))
}

/// Returns an AMQP connection whose channel 1 consumes `news`.
pub(super) fn amqp_consumer(at: Addresses, login: &Login) -> anyhow::Result<Amqp> {
    let mut client = Amqp::raw(at.amqp)?.open_as(&login.user, &login.secret)?;
    client.declare("", 4, |_| {})?;
    client.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(b"").short(b"news").short(b"").u8(0).table(|_| {})
    })?;
    client.say(1, MethodId(60, 20), |it| it.u16(0).short(b"").short(b"c").u8(2).table(|_| {}))?;
    client.expect(id::CONSUME_OK)?;
    Ok(client)
}

fn amqp(at: Addresses, login: &Login) -> Result<Receive, String> {
    let mut client = amqp_consumer(at, login).map_err(describe)?;
    Ok(Box::new(move || client.expect(id::DELIVER).map(|it| it.body()).map_err(describe)))
}

fn mqtt(at: Addresses, login: &Login) -> Result<Receive, String> {
    static CLIENTS: AtomicU32 = AtomicU32::new(0);
    let id = &format!("client-{}", CLIENTS.fetch_add(1, Ordering::Relaxed));
    let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
    let mut client = Mqtt::raw(at.mqtt, Version::V5).unwrap();
    match client.log_in(&hello, &login.user, &login.secret).map_err(describe)? {
        (0, _) => assert_eq!(client.subscribe("news", 0).unwrap(), 0),
        (reason, _) => return Err(format!("CONNACK {reason:#x}")),
    }
    Ok(Box::new(move || match client.hear().map_err(describe)? {
        packet if packet.kind == PacketKind::Publish => Ok(client.decode(&packet).unwrap().payload),
        packet => Err(describe(packet)),
    }))
}

fn sse(at: Addresses, login: &Login) -> Result<Receive, String> {
    let mut http = login.http(at);
    let response = http.call("GET /v1/topics/news/events\nConnection: close", "").unwrap();
    if response.status != 200 {
        return Err(response.body);
    }
    Ok(Box::new(move || {
        http.event().map(|(_, payload)| payload).map_err(|_| lossy(&http.rest().unwrap()))
    }))
}

fn websocket(at: Addresses, login: &Login) -> Result<Receive, String> {
    let mut request = format!("ws://{}/v1/ws", at.http).into_client_request().unwrap();
    request.headers_mut().insert("authorization", login.header().parse().unwrap());
    let mut socket = wait(tokio_tungstenite::connect_async(request)).map_err(describe)?.0;
    let subscribe = json!({"type": "subscribe", "req": 1, "subscription": "s", "to": "topic:news"});
    wait(socket.send(Message::text(subscribe.to_string()))).unwrap();
    let is_error = |text: &str| [r#""error""#, r#""ended""#].iter().any(|it| text.contains(it));
    let mut next = move || {
        let mut errors = String::new();
        loop {
            match wait(socket.next()) {
                Some(Ok(Message::Text(text))) if is_error(&text) => errors += &text,
                Some(Ok(Message::Text(text))) => return Ok(text.parse::<Value>().unwrap()),
                Some(Ok(Message::Ping(_))) => {}
                end => return Err(errors + &describe(end)),
            }
        }
    };
    assert_eq!(next()?["type"], "ok");
    Ok(Box::new(move || next().map(|it| it["payload"].as_str().map_or(describe(&it), Into::into))))
}

fn grpc(at: Addresses, login: &Login) -> Result<Receive, String> {
    let mut client = Grpc::connect(at.http);
    client.metadata.push(("authorization", login.header()));
    let mut call = client.open("Consume");
    let start = Start { to: "topic:news".to_owned(), ..Start::default() };
    call.send(&pb::ConsumeRequest { command: Some(Command::Start(start)) });
    assert!(call.receive::<pb::ConsumeResponse>().map_err(describe)?.started);
    Ok(Box::new(move || match call.receive::<pb::ConsumeResponse>().map_err(describe)? {
        response if response.messages.is_empty() => Err(describe(call.end())),
        response => Ok(lossy(&response.messages[0].payload)),
    }))
}

/// One consumer per protocol, all with the same credentials.
pub(super) struct Consumers {
    at: Addresses,
    all: [Receive; 7],
}

/// Publishes a message to `news`.
pub(super) fn publish(at: Addresses, payload: &str) {
    at.text(ADMIN).unwrap().put("topic:news", payload.as_bytes()).unwrap();
}

impl Consumers {
    #[track_caller]
    pub(super) fn connect(at: Addresses, login: &Login) -> Self {
        let all = PROTOCOLS.map(|(name, connect, ..)| {
            connect(at, login).unwrap_or_else(|error| panic!("{name}: {error}"))
        });
        Self { at, all }
    }

    /// Requires that every protocol rejects the credentials as invalid.
    #[track_caller]
    pub(super) fn assert_denied(at: Addresses, login: &Login) {
        for (name, connect, expected, _) in PROTOCOLS {
            let error = connect(at, login).err();
            assert!(error.as_ref().is_some_and(|it| it.contains(expected)), "{name}: {error:?}");
        }
    }

    /// Publishes a message, and requires that it is the next one of every consumer.
    #[track_caller]
    pub(super) fn assert_served(&mut self, payload: &str) {
        publish(self.at, payload);
        self.assert_received(payload);
    }

    #[track_caller]
    pub(super) fn assert_received(&mut self, payload: &str) {
        for ((name, ..), receive) in PROTOCOLS.iter().zip(&mut self.all) {
            assert_eq!(receive().as_deref(), Ok(payload), "{name}");
        }
    }

    /// Requires that the broker ends every connection without another message. A full-size run
    /// allows 2 s after the revocation. Other runs only exclude that a timeout is the cause.
    #[track_caller]
    pub(super) fn assert_closed(self, revoked: Instant) {
        let within = Duration::from_secs(if soak_seed().is_some() { 2 } else { 20 });
        for ((name, .., expected), mut receive) in PROTOCOLS.into_iter().zip(self.all) {
            let end = receive();
            assert!(end.as_ref().is_err_and(|it| it.contains(expected)), "{name}: {end:?}");
            assert!(revoked.elapsed() < within, "{name} took {:?}: {end:?}", revoked.elapsed());
        }
    }
}
