//! Properties and field tables come back exactly as they were sent.

use courant_e2e::random::{Random, seed, soak_seed};
use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{Basic, FrameKind, Table, frame};
use serde_json::json;

use super::program::{Program, headers, start};

/// Names that mean something to the broker, besides ordinary ones. `x-delay` is missing because it
/// is negated, and `CC` and `BCC` because they route.
const NAMES: [&[u8]; 13] = [
    b"",
    b"a",
    b"a",
    b"\xff",
    b"\xc3\xa9",
    b"amqp-message-id",
    b"amqp-type",
    b"dead-letter-hops",
    b"dead-letter-queue",
    b"x-death",
    b"x-first-death-queue",
    b"traceparent",
    b"x-routing-key",
];
const TEXTS: [&[u8]; 8] = [
    b"",
    b"text",
    b"\xff\x00",
    b"\xef\xbf\xbd",
    b"queue:q",
    b"topic:t",
    &[b'z'; 255],
    br#"[{"queue":"q","cause":"rejected","count":1,"time":1,"exchange":"","key":""}]"#,
];

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[usize::try_from(random.below(all.len() as u64)).unwrap()]
}

fn put_short(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(u8::try_from(bytes.len()).unwrap());
    out.extend_from_slice(bytes);
}

fn put_long(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap().to_be_bytes());
    out.extend_from_slice(bytes);
}

fn put_items(random: &mut Random, out: &mut Vec<u8>, is_table: bool, depth: u8) {
    let mut items = Vec::new();
    for _ in 0..random.below(4) {
        if is_table {
            put_short(&mut items, pick(random, &NAMES));
        }
        put_field(random, &mut items, depth);
    }
    put_long(out, &items);
}

fn put_field(random: &mut Random, out: &mut Vec<u8>, depth: u8) {
    let kind = pick(random, if depth < 3 { b"VtbBsuIilfdDTxSSSSAF" } else { b"VtIS" });
    out.push(kind);
    match kind {
        b'V' => {}
        b't' => out.push(random.one_in(2).into()),
        b'b' | b'B' => random.bytes(1, out),
        b's' | b'u' => random.bytes(2, out),
        b'I' | b'i' | b'f' => random.bytes(4, out),
        b'D' => random.bytes(5, out),
        b'l' | b'T' if random.one_in(2) => out.extend_from_slice(&7_u64.to_be_bytes()),
        b'l' | b'd' | b'T' => random.bytes(8, out),
        b'x' | b'S' => put_long(out, pick(random, &TEXTS)),
        _ => put_items(random, out, kind == b'F', depth + 1),
    }
}

/// Returns the payload of a header frame for an empty body.
fn header(random: &mut Random) -> Vec<u8> {
    let (mut flags, mut properties) = (0_u16, Vec::new());
    for bit in (2..16).rev() {
        if !random.one_in(if bit == 13 { 1 } else { 4 }) || bit == 13 && random.one_in(5) {
            continue;
        }
        flags |= 1 << bit;
        match bit {
            13 => put_items(random, &mut properties, true, 0),
            12 => properties.push(pick(random, &[0, 1, 2, 2, 9])),
            11 => random.bytes(1, &mut properties),
            8 => put_short(&mut properties, pick(random, &[&b"600000"[..], b"0600000"])),
            6 => properties.extend((random.number() >> random.below(64)).to_be_bytes()),
            4 => put_short(&mut properties, b"guest"),
            _ => put_short(&mut properties, pick(random, &TEXTS)),
        }
    }
    [&[0, 60][..], &[0; 10], &flags.to_be_bytes(), &properties].concat()
}

#[test]
fn random_properties_come_back_exactly_also_after_a_restart() {
    let (mut broker, mut it) = start();
    let mut random = Random::new(seed());
    let count = if soak_seed().is_some() { 20_000 } else { 600 };
    let sent: Vec<_> = (0..count).map(|_| header(&mut random)).collect();
    it.queues(&["before", "after"]);
    it.bind("amq.fanout", "before", "", &json!({}));
    it.bind("amq.fanout", "after", "", &json!({}));
    for header in &sent {
        let mut frames = Vec::new();
        method::write(&mut frames, 1, id::PUBLISH, |it| {
            it.u16(0).short(b"amq.fanout").short(b"").u8(0)
        });
        frame::write(&mut frames, FrameKind::Header, 1, |out| out.extend_from_slice(header));
        it.amqp.send(&frames).unwrap();
        it.amqp.expect(id::ACK).unwrap();
    }
    for queue in ["before", "after"] {
        assert_eq!(it.ready(queue), count);
        it.consume(queue, true).unwrap();
        for header in &sent {
            assert_eq!(&it.delivery().content.unwrap().0, header, "seed {}", seed());
        }
        broker.kill();
        it = Program::on(&broker);
    }
}

#[test]
fn the_field_type_of_py_amqp_for_large_numbers_is_read() {
    let (_broker, mut it) = start();
    it.queues(&["q"]);
    let table = [&b"\x01nL"[..], &(1_i64 << 40).to_be_bytes()].concat();
    let basic = Basic { headers: Table::new(&table).ok(), ..Basic::default() };
    assert_eq!(it.publish(("", "q"), basic, "m"), Ok(true));
    assert_eq!(headers(&it.get("q")), json!({"n": 1_i64 << 40}));
}
