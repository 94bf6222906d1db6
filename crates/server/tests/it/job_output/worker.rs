//! A worker for each streaming protocol. It asks for no confirms, and ignores all replies.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::{Context as _, Result, ensure};
use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, Addresses, PASSWORD, authorization};
use courant_e2e::client::{ANSWER_WITHIN, Client, Incoming};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::amqp::Basic;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::binary::{
    DecodedReply, Destination, PublishHead, Reply, Subscribe, Verdict, decode_reply, request,
};
use courant_wire::mqtt::{PacketKind, Version};
use courant_wire::text::{Confirm, DestinationKind, Login};
use courant_wire::{Handle, Limits};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Text,
    Binary,
    Amqp,
    Mqtt,
    WebSocket,
}

/// A connection that consumes one queue. It has a prefetch of 1, or of 20 over MQTT.
pub(super) trait Worker: Send {
    /// Waits for a job, and returns its body.
    fn take(&mut self) -> Result<String>;

    fn publish(&mut self, queue: &str, body: &str) -> Result<()>;

    /// Acks the last job.
    fn ack(&mut self) -> Result<()>;

    /// Takes a job, publishes its body, and acks it.
    fn forward(&mut self, queue: &str) -> Result<()> {
        let body = self.take()?;
        self.publish(queue, &body)?;
        self.ack()
    }
}

impl Protocol {
    pub(super) const ALL: [Self; 5] =
        [Self::Text, Self::Binary, Self::Amqp, Self::Mqtt, Self::WebSocket];

    pub(super) fn connect(self, at: Addresses, queue: &str) -> Result<Box<dyn Worker>> {
        Ok(match self {
            Self::Text => Box::new(TextWorker::connect(at, queue)?),
            Self::Binary => Box::new(BinaryWorker::connect(at, queue)?),
            Self::Amqp => Box::new(AmqpWorker::connect(at, queue)?),
            Self::Mqtt => Box::new(MqttWorker::connect(at, queue)?),
            Self::WebSocket => Box::new(SocketWorker::connect(at, queue)?),
        })
    }
}

fn open(address: std::net::SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

struct TextWorker(Client, Option<Handle>);

impl TextWorker {
    fn connect(at: Addresses, queue: &str) -> Result<Self> {
        let (user, password) = (Some(ADMIN.to_owned()), Some(PASSWORD.to_owned()));
        let login = Login { user, password, verbose: false, ..Login::default() };
        let mut client = Client::login(at.native, &login)?;
        client.line(&format!("SUB queue:{queue} credit:1 req:sub"))?;
        Ok(Self(client, None))
    }
}

impl Worker for TextWorker {
    fn take(&mut self) -> Result<String> {
        loop {
            if let Incoming::Msg(message) = self.0.incoming(ANSWER_WITHIN)? {
                self.1 = message.handle;
                return Ok(String::from_utf8(message.body)?);
            }
        }
    }

    fn publish(&mut self, queue: &str, body: &str) -> Result<()> {
        Ok(self.0.send(format!("PUB queue:{queue} {}\n{body}\n", body.len()).as_bytes())?)
    }

    fn ack(&mut self) -> Result<()> {
        Ok(self.0.send(format!("ACK msg_id:{}\n", self.1.context("no job")?).as_bytes())?)
    }
}

struct BinaryWorker {
    stream: TcpStream,
    unread: Vec<u8>,
    handle: Option<Handle>,
}

fn destination(queue: &str) -> Destination<'_> {
    Destination { kind: DestinationKind::Queue, raw_name: queue.as_bytes(), key: b"" }
}

impl BinaryWorker {
    fn connect(at: Addresses, queue: &str) -> Result<Self> {
        let (mut stream, mut out) = (open(at.native)?, Vec::new());
        let login = json!({"user": ADMIN, "password": PASSWORD});
        request::connect(&mut out, 1, login.to_string().as_bytes());
        let subscribe = Subscribe {
            sub: 1,
            is_auto: false,
            is_live: false,
            is_worker: false,
            destination: destination(queue),
            subscriber: b"",
            credit: Some(1),
            credit_bytes: None,
            visibility: None,
            priority: 0,
        };
        request::subscribe(&mut out, 2, &subscribe).unwrap();
        stream.write_all(&out)?;
        Ok(Self { stream, unread: Vec::new(), handle: None })
    }
}

impl Worker for BinaryWorker {
    fn take(&mut self) -> Result<String> {
        loop {
            let decoded = decode_reply(&self.unread, &Limits::DEFAULT);
            let DecodedReply::Reply { reply, consumed } = decoded else {
                let mut buffer = [0; 4096];
                let count = self.stream.read(&mut buffer)?;
                ensure!(count > 0, "the broker has closed the connection");
                self.unread.extend_from_slice(&buffer[..count]);
                continue;
            };
            let mut body = None;
            match reply {
                Reply::Deliver { mut deliveries, .. } => {
                    let delivery = deliveries.next().context("an empty frame")?;
                    self.handle = Some(delivery.head.handle);
                    body = Some(String::from_utf8_lossy(delivery.payload).into_owned());
                }
                Reply::Refused(refused) => ensure!(refused.req == 0, "{}", refused.name),
                _ => {}
            }
            self.unread.drain(..consumed);
            if let Some(body) = body {
                return Ok(body);
            }
        }
    }

    fn publish(&mut self, queue: &str, body: &str) -> Result<()> {
        let head = PublishHead {
            destination: destination(queue),
            is_transient: false,
            is_mandatory: false,
            confirm: Confirm::Committed,
            has_properties: false,
        };
        let mut out = Vec::new();
        let frame = request::begin_publish(&mut out, 0, &head).unwrap();
        request::message(&mut out, body.as_bytes());
        frame.end(&mut out);
        Ok(self.stream.write_all(&out)?)
    }

    fn ack(&mut self) -> Result<()> {
        let mut out = Vec::new();
        let frame = request::begin_settle(&mut out, 0, Verdict::Ack, false, false);
        request::handle(&mut out, self.handle.context("no job")?);
        frame.end(&mut out);
        Ok(self.stream.write_all(&out)?)
    }
}

/// It consumes on channel 2, and publishes on channel 1.
struct AmqpWorker(Amqp, u64);

impl AmqpWorker {
    fn connect(at: Addresses, queue: &str) -> Result<Self> {
        let mut client = at.amqp(ADMIN)?;
        client.call(2, MethodId(20, 10), |it| it.short(b""))?;
        client.call(2, MethodId(60, 10), |it| it.u32(0).u16(1).u8(0))?;
        let reply = client.call(2, MethodId(60, 20), |it| {
            it.u16(0).short(queue.as_bytes()).short(b"c").u8(0).u32(0)
        })?;
        ensure!(reply.id == id::CONSUME_OK, "cannot consume");
        Ok(Self(client, 0))
    }
}

impl Worker for AmqpWorker {
    fn take(&mut self) -> Result<String> {
        loop {
            let method = self.0.hear()?;
            ensure!(![id::CLOSE, id::CHANNEL_CLOSE].contains(&method.id), "{}", method.text());
            if method.id == id::DELIVER {
                self.1 = method.tag();
                return Ok(method.body());
            }
        }
    }

    fn publish(&mut self, queue: &str, body: &str) -> Result<()> {
        let basic = Basic { delivery_mode: Some(2), ..Basic::default() };
        self.0.publish(("", queue), basic, body.as_bytes())
    }

    fn ack(&mut self) -> Result<()> {
        self.0.say(2, id::ACK, |it| it.u64(self.1).u8(0))
    }
}

struct MqttWorker(Mqtt, u16);

impl MqttWorker {
    fn connect(at: Addresses, queue: &str) -> Result<Self> {
        let hello = Hello { id: "", is_clean: true, expiry_s: 0, will: None };
        let mut client = at.mqtt(ADMIN, Version::V311, &hello)?;
        ensure!(client.subscribe(&format!("$queue/{queue}"), 1)? == 1, "cannot subscribe");
        Ok(Self(client, 0))
    }
}

impl Worker for MqttWorker {
    fn take(&mut self) -> Result<String> {
        let message = self.0.message()?;
        self.1 = message.id;
        Ok(message.payload)
    }

    fn publish(&mut self, queue: &str, body: &str) -> Result<()> {
        self.0.publish((&format!("$queue/{queue}"), body), 0, 0)
    }

    fn ack(&mut self) -> Result<()> {
        self.0.answer(PacketKind::PubAck, self.1)
    }
}

struct SocketWorker(WebSocket<TcpStream>, Value);

impl SocketWorker {
    fn connect(at: Addresses, queue: &str) -> Result<Self> {
        let mut request = format!("ws://{}/v1/ws", at.http).into_client_request()?;
        let header = authorization(ADMIN, PASSWORD);
        let value = header.rsplit(": ").next().context("a header")?.trim();
        request.headers_mut().insert("authorization", value.parse()?);
        let mut this = Self(tungstenite::client(request, open(at.http)?)?.0, Value::Null);
        let to = format!("queue:{queue}");
        this.send(&json!({"type": "subscribe", "subscription": "s", "to": to, "prefetch": 1}))?;
        ensure!(this.receive()?["type"] == "ok", "cannot subscribe");
        Ok(this)
    }

    fn send(&mut self, request: &Value) -> Result<()> {
        Ok(self.0.send(Message::text(request.to_string()))?)
    }

    fn receive(&mut self) -> Result<Value> {
        loop {
            if let Message::Text(text) = self.0.read()? {
                return Ok(serde_json::from_str(&text)?);
            }
        }
    }
}

impl Worker for SocketWorker {
    fn take(&mut self) -> Result<String> {
        loop {
            let message = self.receive()?;
            if message["type"] == "message" {
                self.1 = message["id"].clone();
                return Ok(message["payload"].as_str().context("a text")?.to_owned());
            }
        }
    }

    fn publish(&mut self, queue: &str, body: &str) -> Result<()> {
        let message = json!({"to": format!("queue:{queue}"), "payload": body});
        self.send(&json!({"type": "publish", "message": message}))
    }

    fn ack(&mut self) -> Result<()> {
        self.send(&json!({"type": "ack", "ids": [self.1]}))
    }
}
