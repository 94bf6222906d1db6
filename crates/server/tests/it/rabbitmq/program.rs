//! An AMQP client for short programs. It uses one channel in confirm mode, and JSON for tables.

use std::collections::VecDeque;

use courant_e2e::amqp::{Amqp, Said};
use courant_e2e::broker::{Broker, until};
use courant_e2e::server::Launch;
use courant_wire::amqp::method::{Arguments, id};
use courant_wire::amqp::{Basic, Field, List, MethodId, Table, TableWriter};
use serde_json::{Value, json};

pub(crate) const DURABLE: u8 = 2;
pub(crate) const PASSIVE: u8 = 1;

pub(crate) fn start() -> (Broker, Program) {
    let broker = Broker::launched(Launch::amqp);
    let program = Program::on(&broker);
    (broker, program)
}

fn put(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => Field::Void.write(out),
        Value::Bool(flag) => Field::Bool(*flag).write(out),
        Value::Number(it) if it.is_i64() => Field::Int(b'l', it.as_i64().unwrap()).write(out),
        Value::Number(it) => Field::Double(it.as_f64().unwrap()).write(out),
        Value::String(text) => Field::Text(text.as_bytes()).write(out),
        Value::Object(_) => Field::Table(Table::new(&table(value)).unwrap()).write(out),
        Value::Array(items) => {
            let mut bytes = Vec::new();
            for item in items {
                put(&mut bytes, item);
            }
            Field::List(List::new(&bytes).unwrap()).write(out);
        }
    }
}

fn table(object: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in object.as_object().unwrap() {
        out.push(u8::try_from(name.len()).unwrap());
        out.extend_from_slice(name.as_bytes());
        put(&mut out, value);
    }
    out
}

fn fill(object: &Value) -> impl FnOnce(&mut TableWriter<'_>) + use<> {
    let bytes = table(object);
    move |writer| _ = writer.all(Table::new(&bytes).unwrap())
}

fn to_json(field: Field<'_>) -> Value {
    match field {
        Field::Int(_, number) => number.into(),
        Field::Time(seconds) => seconds.into(),
        Field::Text(text) => String::from_utf8_lossy(text).into(),
        Field::List(list) => list.iter().map(to_json).collect(),
        Field::Table(it) => it.iter().map(|(name, it)| (name.to_owned(), to_json(it))).collect(),
        other => format!("{other:?}").into(),
    }
}

pub(crate) fn headers(message: &Said) -> Value {
    message.basic().headers.map_or(Value::Null, |table| to_json(Field::Table(table)))
}

pub(crate) struct Program {
    pub amqp: Amqp,
    /// The deliveries that arrived while a reply was awaited.
    deliveries: VecDeque<Said>,
}

impl Program {
    pub(crate) fn on(broker: &Broker) -> Self {
        Self::with(Amqp::open(broker.server().amqp_address().unwrap()).unwrap())
    }

    pub(crate) fn with(amqp: Amqp) -> Self {
        let mut program = Self { amqp, deliveries: VecDeque::new() };
        program.call(MethodId(85, 10), |it| it.u8(0)).unwrap();
        program
    }

    /// Closes the channel and opens it again.
    pub(crate) fn reopen(&mut self, confirms: bool) {
        self.call(id::CHANNEL_CLOSE, |it| it.u16(200).short(b"").u16(0).u16(0)).unwrap();
        self.open(confirms);
    }

    fn open(&mut self, confirms: bool) {
        self.deliveries.clear();
        self.call(MethodId(20, 10), |it| it.short(b"")).unwrap();
        if confirms {
            self.call(MethodId(85, 10), |it| it.u8(0)).unwrap();
        }
    }

    /// Returns the next reply. If the broker closes the channel, this reopens it and returns the
    /// reply code.
    pub(crate) fn reply(&mut self) -> Result<Said, u16> {
        loop {
            let said = self.amqp.hear().unwrap();
            match said.id {
                id::DELIVER => self.deliveries.push_back(said),
                id::CHANNEL_CLOSE => {
                    self.amqp.say(1, id::CHANNEL_CLOSE_OK, |it| it).unwrap();
                    self.open(true);
                    return Err(said.code());
                }
                _ => return Ok(said),
            }
        }
    }

    pub(crate) fn call(
        &mut self,
        method: MethodId,
        fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
    ) -> Result<Said, u16> {
        self.amqp.say(1, method, fill).unwrap();
        self.reply()
    }

    /// Returns the numbers of ready messages and of consumers.
    pub(crate) fn declare(
        &mut self,
        name: &str,
        bits: u8,
        arguments: &Value,
    ) -> Result<(u32, u32), u16> {
        let reply = self.call(MethodId(50, 10), |it| {
            it.u16(0).short(name.as_bytes()).u8(bits).table(fill(arguments))
        })?;
        let number = |at| u32::from_be_bytes(*reply.arguments[at..].first_chunk().unwrap());
        Ok((number(name.len() + 1), number(name.len() + 5)))
    }

    pub(crate) fn queue(&mut self, name: &str, arguments: &Value) {
        self.declare(name, DURABLE, arguments).unwrap();
    }

    pub(crate) fn queues(&mut self, names: &[&str]) {
        for name in names {
            self.queue(name, &json!({}));
        }
    }

    pub(crate) fn ready(&mut self, queue: &str) -> u32 {
        self.declare(queue, PASSIVE, &json!({})).unwrap().0
    }

    pub(crate) fn exchange(
        &mut self,
        name: &str,
        kind: &str,
        bits: u8,
        arguments: &Value,
    ) -> Result<(), u16> {
        let declared = self.call(MethodId(40, 10), |it| {
            it.u16(0).short(name.as_bytes()).short(kind.as_bytes()).u8(bits).table(fill(arguments))
        });
        declared.map(drop)
    }

    /// Binds a queue, or an exchange if the name begins with `x`.
    pub(crate) fn bind(&mut self, from: &str, to: &str, key: &str, arguments: &Value) {
        let method = if to.starts_with('x') { MethodId(40, 30) } else { MethodId(50, 20) };
        let bound = self.call(method, |it| {
            let it = it.u16(0).short(to.as_bytes()).short(from.as_bytes()).short(key.as_bytes());
            it.u8(0).table(fill(arguments))
        });
        bound.unwrap();
    }

    pub(crate) fn unbind(&mut self, from: &str, to: &str, key: &str, arguments: &Value) {
        let unbound = self.call(MethodId(50, 50), |it| {
            let it = it.u16(0).short(to.as_bytes()).short(from.as_bytes()).short(key.as_bytes());
            it.table(fill(arguments))
        });
        unbound.unwrap();
    }

    /// Publishes a persistent message. Returns true for an ack, and false for a nack.
    pub(crate) fn publish(
        &mut self,
        to: (&str, &str),
        basic: Basic<'_>,
        body: &str,
    ) -> Result<bool, u16> {
        self.amqp.publish(to, Basic { delivery_mode: Some(2), ..basic }, body.as_bytes()).unwrap();
        Ok(self.reply()?.id == id::ACK)
    }

    pub(crate) fn send(&mut self, queue: &str, body: &str) -> bool {
        self.publish(("", queue), Basic::default(), body).unwrap()
    }

    pub(crate) fn send_with(&mut self, to: (&str, &str), headers: &Value, body: &str) {
        let bytes = table(headers);
        let basic = Basic { headers: Some(Table::new(&bytes).unwrap()), ..Basic::default() };
        assert_eq!(self.publish(to, basic, body), Ok(true));
    }

    /// Gets a message, which may have to arrive first.
    pub(crate) fn get(&mut self, queue: &str) -> Said {
        let mut got = None;
        until(&format!("a message in {queue}"), || {
            let reply = self.call(MethodId(60, 70), |it| it.u16(0).short(queue.as_bytes()).u8(0));
            got = reply.ok().filter(|reply| reply.id == id::GET_OK);
            got.is_some()
        });
        got.unwrap()
    }

    /// Gets all ready messages, and returns their bodies.
    pub(crate) fn drain(&mut self, queue: &str) -> Vec<String> {
        (0..self.ready(queue)).map(|_| self.get(queue).body()).collect()
    }

    /// Starts a consumer with the tag `c`.
    pub(crate) fn consume(&mut self, queue: &str, no_ack: bool) -> Result<(), u16> {
        let bits = u8::from(no_ack) << 1;
        let fill = fill(&json!({}));
        self.call(MethodId(60, 20), |it| {
            it.u16(0).short(queue.as_bytes()).short(b"c").u8(bits).table(fill)
        })
        .map(drop)
    }

    pub(crate) fn cancel(&mut self) {
        self.call(id::CANCEL, |it| it.short(b"c").u8(0)).unwrap();
    }

    pub(crate) fn qos(&mut self, prefetch: u16, is_global: bool) {
        self.call(MethodId(60, 10), |it| it.u32(0).u16(prefetch).u8(is_global.into())).unwrap();
    }

    pub(crate) fn delivery(&mut self) -> Said {
        self.deliveries.pop_front().unwrap_or_else(|| self.amqp.expect(id::DELIVER).unwrap())
    }

    /// Returns the bodies that have been delivered by the end of a round trip.
    pub(crate) fn delivered(&mut self) -> Vec<String> {
        self.exchange("amq.direct", "", PASSIVE, &json!({})).unwrap();
        self.deliveries.drain(..).map(|it| it.body()).collect()
    }

    pub(crate) fn ack(&mut self, message: &Said) {
        self.amqp.say(1, id::ACK, |it| it.u64(message.tag()).u8(0)).unwrap();
    }

    pub(crate) fn reject(&mut self, message: &Said, requeue: bool) {
        self.amqp.say(1, MethodId(60, 90), |it| it.u64(message.tag()).u8(requeue.into())).unwrap();
    }

    /// Gets a message and rejects it.
    pub(crate) fn kill(&mut self, queue: &str) {
        let message = self.get(queue);
        self.reject(&message, false);
    }
}
