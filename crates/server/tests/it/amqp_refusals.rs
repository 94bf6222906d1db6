//! What is wrong at the AMQP door: each with `RabbitMQ`'s reply code, on the channel or on the
//! connection, and nobody else notices.

use anyhow::Result;
use courant_e2e::amqp::Amqp;
use courant_e2e::broker::Broker;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, Field, GREETING, MethodId, Table, TableWriter};
use std::net::SocketAddr;

const OPEN: MethodId = MethodId(20, 10);
const DECLARE: MethodId = MethodId(50, 10);
const EXCHANGE: MethodId = MethodId(40, 10);
const CONSUME: MethodId = MethodId(60, 20);
const GET: MethodId = MethodId(60, 70);
const CONFIRM: MethodId = MethodId(85, 10);
const TX: MethodId = MethodId(90, 10);

/// What it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ends {
    Channel,
    Connection,
}
use Ends::{Channel, Connection};

/// Says something wrong, last.
type Case = (&'static str, Ends, u16, fn(&mut Amqp) -> Result<()>);

/// Plain arguments without a table behind them.
fn raw(amqp: &mut Amqp, channel: u16, id: MethodId, arguments: &[u8]) -> Result<()> {
    let length = u32::try_from(arguments.len() + 4)?;
    let mut frame = vec![1];
    frame.extend_from_slice(&channel.to_be_bytes());
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(&id.0.to_be_bytes());
    frame.extend_from_slice(&id.1.to_be_bytes());
    frame.extend_from_slice(arguments);
    frame.push(0xce);
    amqp.send(&frame)
}

fn exchange(amqp: &mut Amqp, name: &str, kind: &str, bits: u8) -> Result<()> {
    amqp.say(1, EXCHANGE, |it| {
        it.u16(0).short(name.as_bytes()).short(kind.as_bytes()).u8(bits).table(|_| {})
    })
}

fn queue(amqp: &mut Amqp, bits: u8, fill: fn(&mut TableWriter<'_>)) -> Result<()> {
    amqp.say(1, DECLARE, |it| it.u16(0).short(b"new").u8(bits).table(fill))
}

fn consume(amqp: &mut Amqp, queue: &str, bits: u8, fill: fn(&mut TableWriter<'_>)) -> Result<()> {
    amqp.say(1, CONSUME, |it| it.u16(0).short(queue.as_bytes()).short(b"c").u8(bits).table(fill))
}

fn bind(amqp: &mut Amqp, to: &str, from: &str, fill: fn(&mut TableWriter<'_>)) -> Result<()> {
    amqp.say(1, MethodId(50, 20), |it| {
        it.u16(0).short(to.as_bytes()).short(from.as_bytes()).short(b"k").u8(0).table(fill)
    })
}

/// Publishes with one header.
fn with_header(amqp: &mut Amqp, name: &str, field: Field<'_>) -> Result<()> {
    let mut table = Vec::new();
    TableWriter::write(&mut table, |it| {
        it.add(name, field);
    });
    let headers = Some(Table::new(&table[4..])?);
    amqp.publish(("", "q"), Basic { headers, ..Basic::default() }, b"x")
}

/// Frames and methods.
const FRAMES: &[Case] = &[
    ("a frame of no type", Connection, 501, |it| it.send(b"\x07\0\x01\0\0\0\0\xce")),
    ("a frame without its end", Connection, 501, |it| it.send(b"\x08\0\0\0\0\0\0\xcf")),
    ("a frame that is too large", Connection, 501, |it| it.send(b"\x01\0\x01\x7f\0\0\0")),
    ("a heartbeat on a channel", Connection, 505, |it| it.send(b"\x08\0\x01\0\0\0\0\xce")),
    ("a body on channel 0", Connection, 505, |it| it.send(b"\x03\0\0\0\0\0\x01x\xce")),
    ("a body out of nowhere", Connection, 505, |it| it.send(b"\x03\0\x01\0\0\0\x01x\xce")),
    ("a header out of nowhere", Connection, 505, |it| it.send(b"\x02\0\x01\0\0\0\x01x\xce")),
    ("a method of no class", Connection, 503, |it| raw(it, 1, MethodId(99, 1), b"")),
    ("no such method", Connection, 503, |it| raw(it, 1, MethodId(50, 99), b"\0\0")),
    ("a method without its numbers", Connection, 502, |it| it.send(b"\x01\0\x01\0\0\0\x01x\xce")),
    ("arguments that are cut off", Connection, 502, |it| raw(it, 1, DECLARE, b"\0\0\x09q")),
    ("a name that is not UTF-8", Connection, 502, |it| {
        raw(it, 1, DECLARE, b"\0\0\x01\xff\0\0\0\0\0")
    }),
    ("a table with a field of no type", Connection, 502, |it| {
        raw(it, 1, DECLARE, b"\0\0\x01q\0\0\0\0\x03\x01a?")
    }),
    ("a table that is longer than its frame", Connection, 502, |it| {
        raw(it, 1, DECLARE, b"\0\0\x01q\0\xff\0\0\0\x01a")
    }),
    ("tables within tables without end", Connection, 502, |it| {
        let mut table = Vec::new();
        for _ in 0..100 {
            let mut outer = Vec::new();
            TableWriter::write(&mut outer, |it| {
                it.add("a", Field::Bytes(&table));
            });
            // The type of the field: a table instead of bytes.
            outer[6] = b'F';
            table = outer.split_off(4);
        }
        let length = u32::try_from(table.len())?;
        raw(it, 1, DECLARE, &[b"\0\0\x01q\0", &length.to_be_bytes()[..], &table].concat())
    }),
    ("a method on a channel that is not open", Connection, 504, |it| {
        it.say(7, GET, |it| it.u16(0).short(b"q").u8(0))
    }),
    ("a channel that is open already", Connection, 504, |it| it.say(1, OPEN, |it| it.short(b""))),
    ("start-ok again", Connection, 503, |it| {
        it.say(0, MethodId(10, 11), |it| it.table(|_| {}).short(b"PLAIN").long(b"").short(b""))
    }),
    ("start-ok on a channel", Connection, 503, |it| {
        it.say(1, MethodId(10, 11), |it| it.table(|_| {}).short(b"PLAIN").long(b"").short(b""))
    }),
    ("another method in the middle of a message", Connection, 505, |it| {
        it.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0))?;
        it.say(1, GET, |it| it.u16(0).short(b"q").u8(0))
    }),
    ("a header of another class", Connection, 502, |it| {
        it.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0))?;
        it.send(b"\x02\0\x01\0\0\0\x0e\0\x0a\0\0\0\0\0\0\0\0\0\x01\0\0\xce")
    }),
    ("more body than was announced", Connection, 505, |it| {
        it.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0))?;
        it.send(b"\x02\0\x01\0\0\0\x0e\0\x3c\0\0\0\0\0\0\0\0\0\x01\0\0\xce")?;
        it.send(b"\x03\0\x01\0\0\0\x02xx\xce")
    }),
];

/// Messages.
const MESSAGES: &[Case] = &[
    ("a message that is too large", Channel, 406, |it| {
        it.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0))?;
        it.send(b"\x02\0\x01\0\0\0\x0e\0\x3c\0\0\0\0\0\0\x7f\0\0\0\0\0\xce")
    }),
    ("an exchange that is not there", Channel, 404, |it| {
        it.publish(("no", "k"), Basic::default(), b"")
    }),
    ("an internal exchange", Channel, 403, |it| {
        exchange(it, "within", "fanout", 8)?;
        it.expect(id::EXCHANGE_DECLARE_OK)?;
        it.publish(("within", "k"), Basic::default(), b"")
    }),
    ("immediate", Connection, 540, |it| {
        it.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(2))?;
        it.send(b"\x02\0\x01\0\0\0\x0e\0\x3c\0\0\0\0\0\0\0\0\0\0\0\0\xce")
    }),
    ("an expiration in words", Channel, 406, |it| {
        it.publish(("", "q"), Basic { expiration: Some("soon"), ..Basic::default() }, b"")
    }),
    ("a negative expiration", Channel, 406, |it| {
        it.publish(("", "q"), Basic { expiration: Some("-5"), ..Basic::default() }, b"")
    }),
    ("somebody else as the user", Channel, 406, |it| {
        it.publish(("", "q"), Basic { user_id: Some("anna"), ..Basic::default() }, b"")
    }),
    ("CC that is no list", Channel, 406, |it| with_header(it, "CC", Field::Text(b"q"))),
    ("BCC that is no list", Channel, 406, |it| with_header(it, "BCC", Field::Int(b'I', 1))),
    ("a tag that was never given", Channel, 406, |it| it.say(1, id::ACK, |it| it.u64(9).u8(0))),
    ("a rejected tag that was never given", Channel, 406, |it| {
        it.say(1, MethodId(60, 90), |it| it.u64(9).u8(0))
    }),
    ("a tag that is acknowledged twice", Channel, 406, |it| {
        it.publish(("", "q"), Basic::default(), b"x")?;
        let got = it.get("q")?.expect("a message");
        it.say(1, id::ACK, |out| out.u64(got.tag()).u8(0))?;
        it.say(1, id::ACK, |out| out.u64(got.tag()).u8(0))
    }),
    ("recover without requeue", Connection, 540, |it| it.say(1, MethodId(60, 110), |it| it.u8(0))),
    ("a prefetch in bytes", Connection, 540, |it| {
        it.say(1, MethodId(60, 10), |it| it.u32(5).u16(0).u8(0))
    }),
    ("flow off", Connection, 540, |it| it.say(1, MethodId(20, 20), |it| it.u8(0))),
    ("a commit without a transaction", Channel, 406, |it| it.say(1, MethodId(90, 20), |it| it)),
    ("a rollback without a transaction", Channel, 406, |it| it.say(1, MethodId(90, 30), |it| it)),
    ("a transaction after confirms", Channel, 406, |it| {
        it.call(1, CONFIRM, |it| it.u8(0))?;
        it.say(1, TX, |it| it)
    }),
    ("confirms after a transaction", Channel, 406, |it| {
        it.call(1, TX, |it| it)?;
        it.say(1, CONFIRM, |it| it.u8(0))
    }),
];

/// Queues, exchanges, bindings and consumers.
const TOPOLOGY: &[Case] = &[
    ("a queue that is not there", Channel, 404, |it| queue(it, 1, |_| {})),
    ("a reserved name", Channel, 403, |it| {
        it.say(1, DECLARE, |it| it.u16(0).short(b"amq.mine").u8(0).table(|_| {}))
    }),
    ("a time to live as text", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-message-ttl", Field::Text(b"5")))
    }),
    ("a negative time to live", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-message-ttl", Field::Int(b'I', -1)))
    }),
    ("an expiry of zero", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-expires", Field::Int(b'I', 0)))
    }),
    ("a key for dead letters without an exchange", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-dead-letter-routing-key", Field::Text(b"k")))
    }),
    ("an overflow that is none", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-overflow", Field::Text(b"explode")))
    }),
    ("a stream", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-queue-type", Field::Text(b"stream")))
    }),
    ("a priority above 255", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-max-priority", Field::Int(b'I', 256)))
    }),
    ("a queue that is there otherwise", Channel, 406, |it| {
        it.say(1, DECLARE, |it| it.u16(0).short(b"q").u8(2).table(|_| {}))
    }),
    ("another time to live", Channel, 406, |it| {
        queue(it, 0, |it| _ = it.add("x-message-ttl", Field::Int(b'I', 5)))?;
        it.expect(id::QUEUE_DECLARE_OK)?;
        queue(it, 0, |it| _ = it.add("x-message-ttl", Field::Int(b'I', 6)))
    }),
    ("get from no queue", Channel, 404, |it| it.say(1, GET, |it| it.u16(0).short(b"no").u8(0))),
    ("no name before any was declared", Channel, 404, |it| {
        it.say(1, GET, |it| it.u16(0).short(b"").u8(0))
    }),
    ("purge of no queue", Channel, 404, |it| {
        it.say(1, MethodId(50, 30), |it| it.u16(0).short(b"no").u8(0))
    }),
    ("a queue that is not empty", Channel, 406, |it| {
        queue(it, 0, |_| {})?;
        it.expect(id::QUEUE_DECLARE_OK)?;
        it.publish(("", "new"), Basic::default(), b"x")?;
        it.say(1, MethodId(50, 40), |it| it.u16(0).short(b"new").u8(2))
    }),
    ("a queue that is in use", Channel, 406, |it| {
        consume(it, "q", 0, |_| {})?;
        it.expect(id::CONSUME_OK)?;
        it.say(1, MethodId(50, 40), |it| it.u16(0).short(b"q").u8(1))
    }),
    ("the default exchange", Channel, 403, |it| exchange(it, "", "direct", 1)),
    ("a new exchange with a reserved name", Channel, 403, |it| exchange(it, "amq.x", "direct", 0)),
    ("an exchange of no type", Connection, 503, |it| exchange(it, "x", "tree", 0)),
    ("an exchange of another type", Channel, 406, |it| exchange(it, "amq.direct", "fanout", 0)),
    ("an exchange that is not there, passively", Channel, 404, |it| {
        exchange(it, "no", "direct", 1)
    }),
    ("the end of what is always there", Channel, 403, |it| {
        it.say(1, MethodId(40, 20), |it| it.u16(0).short(b"amq.direct").u8(0))
    }),
    ("a binding of no queue", Channel, 404, |it| bind(it, "no", "amq.direct", |_| {})),
    ("a binding from no exchange", Channel, 404, |it| bind(it, "q", "no", |_| {})),
    ("a binding from the default exchange", Channel, 403, |it| bind(it, "q", "", |_| {})),
    ("x-match of no kind", Channel, 406, |it| {
        bind(it, "q", "amq.headers", |it| _ = it.add("x-match", Field::Text(b"some")))
    }),
    ("x-match that is no text", Channel, 406, |it| {
        bind(it, "q", "amq.headers", |it| _ = it.add("x-match", Field::Int(b'I', 1)))
    }),
    ("a consumer of no queue", Channel, 404, |it| consume(it, "no", 0, |_| {})),
    ("a consumer's tag twice", Connection, 530, |it| {
        consume(it, "q", 0, |_| {})?;
        it.expect(id::CONSUME_OK)?;
        consume(it, "q", 0, |_| {})
    }),
    ("a priority in words", Channel, 406, |it| {
        consume(it, "q", 0, |it| _ = it.add("x-priority", Field::Text(b"high")))
    }),
    ("answers that are acknowledged", Channel, 406, |it| {
        consume(it, "amq.rabbitmq.reply-to", 0, |_| {})
    }),
];

#[test]
fn each_wrong_thing_has_its_reply_code() {
    let broker = Broker::launched(courant_e2e::server::Launch::amqp);
    let address = broker.server().amqp_address().expect("an AMQP door");
    let mut bystander = Amqp::open(address).expect("a connection");
    let all = [FRAMES, MESSAGES, TOPOLOGY].concat();
    assert!(all.len() >= 60, "{}", all.len());
    for (what, ends, code, say) in all {
        for name in [b"q".as_slice(), b"new"] {
            let gone = bystander.call(1, MethodId(50, 40), |it| it.u16(0).short(name).u8(0));
            assert_eq!(gone.expect("an answer").id, id::QUEUE_DELETE_OK);
        }
        bystander.declare("q", 0, |_| {}).expect("declared");
        let told = refused(address, say).unwrap_or_else(|error| panic!("{what}: {error:#}"));
        assert_eq!((told.0, told.1), (ends, code), "{what}: {}", told.2);
    }
}

/// What a client is told, and that it may go on where it may.
fn refused(address: SocketAddr, say: fn(&mut Amqp) -> Result<()>) -> Result<(Ends, u16, String)> {
    let mut amqp = Amqp::open(address)?;
    say(&mut amqp)?;
    loop {
        let said = amqp.hear()?;
        let told = (said.code(), said.text());
        if said.id == id::CLOSE {
            amqp.say(0, id::CLOSE_OK, |it| it)?;
            assert!(amqp.is_closed(), "the connection ends");
            return Ok((Connection, told.0, told.1));
        }
        if said.id == id::CHANNEL_CLOSE {
            amqp.say(1, id::CHANNEL_CLOSE_OK, |it| it)?;
            let opened = amqp.call(1, OPEN, |it| it.short(b""))?;
            assert_eq!(opened.id, id::CHANNEL_OPEN_OK, "its number can be used again");
            return Ok((Channel, told.0, told.1));
        }
    }
}

#[test]
fn who_speaks_something_else_is_told_what_is_spoken_here() {
    let broker = Broker::launched(courant_e2e::server::Launch::amqp);
    let address = broker.server().amqp_address().expect("an AMQP door");
    for first in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"AMQP\x00\x01\x00\x00", b"AMQP\x01\x01\x08\x00"]
    {
        let mut stream = std::net::TcpStream::connect(address).expect("a connection");
        std::io::Write::write_all(&mut stream, first).expect("sent");
        let mut said = [0; 8];
        std::io::Read::read_exact(&mut stream, &mut said).expect("an answer");
        assert_eq!(said, GREETING);
    }
}

#[test]
fn what_is_agreed_has_its_bounds() {
    let broker = Broker::launched(courant_e2e::server::Launch::amqp);
    let address = broker.server().amqp_address().expect("an AMQP door");
    for (channel_max, frame_max) in [(0, 131_072), (4096, 131_072), (5, 0), (5, 4095), (5, 200_000)]
    {
        let mut amqp = Amqp::raw(address).expect("a connection");
        amqp.send(&GREETING).expect("sent");
        amqp.expect(id::START).expect("start");
        let start_ok = amqp.call(0, MethodId(10, 11), |it| {
            it.table(|_| {}).short(b"AMQPLAIN").long(&login()).short(b"en_US")
        });
        assert_eq!(start_ok.expect("an answer").id, id::TUNE);
        let said = amqp.call(0, MethodId(10, 31), |it| it.u16(channel_max).u32(frame_max).u16(0));
        let said = said.expect("an answer");
        assert_eq!((said.id, said.code()), (id::CLOSE, 530), "{channel_max} {frame_max}");
    }
}

/// A user and a password as AMQPLAIN has them.
fn login() -> Vec<u8> {
    let mut table = Vec::new();
    TableWriter::write(&mut table, |it| {
        it.add("LOGIN", Field::Text(b"guest")).add("PASSWORD", Field::Text(b"guest"));
    });
    table.split_off(4)
}
