//! AMQP's codec against literal bytes, as the specification and clients have them.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests panic")]

use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{
    Basic, ContentHeader, Field, Frame, FrameKind, Method, Read, Table, TableWriter, WireError,
    frame,
};

fn frame_of(bytes: &[u8]) -> Frame<'_> {
    match frame::read(bytes, 131_072) {
        Read::Frame(frame) => frame,
        other => panic!("{other:?}"),
    }
}

#[test]
fn methods_are_read_from_their_bytes() {
    let declare = b"\x01\0\x01\0\0\0\x0e\0\x32\0\x0a\0\0\x02q1\x02\0\0\0\0\xce";
    let Ok(Method::QueueDeclare(read)) = Method::read(frame_of(declare).payload) else { panic!() };
    assert_eq!((read.name, read.bits.is_set(1), read.bits.is_set(0)), ("q1", true, false));
    let ack = b"\x01\0\x01\0\0\0\x0d\0\x3c\0\x50\0\0\0\0\0\0\0\x07\x01\xce";
    let read = Method::read(frame_of(ack).payload);
    assert_eq!(read, Ok(Method::Ack { tag: 7, is_multiple: true }));
    let mut written = Vec::new();
    method::write(&mut written, 1, id::ACK, |it| it.u64(7).u8(1));
    assert_eq!(written, ack);
}

#[test]
fn a_frame_is_whole_or_waited_for() {
    let heartbeat = b"\x08\0\0\0\0\0\0\xce";
    for end in 0..heartbeat.len() {
        assert!(matches!(frame::read(&heartbeat[..end], 4096), Read::Incomplete(8)), "{end}");
    }
    assert_eq!(frame_of(heartbeat).kind, FrameKind::Heartbeat);
    let refused = [
        (&b"\x08\0\0\0\0\0\0\0"[..], WireError::FrameEnd),
        (b"\x04\0\0\0\0\0\0\xce", WireError::FrameKind(4)),
        (b"\x03\0\x01\0\0\x10\x01", WireError::FrameTooLarge { size: 4105, most: 4096 }),
    ];
    for (bytes, error) in refused {
        assert_eq!(frame::read(bytes, 4096), Read::Refused(error));
    }
}

#[test]
fn a_short_header_is_the_same_as_a_long_one() {
    for delivery_mode in [None, Some(1), Some(2)] {
        let header = ContentHeader {
            body_size: 1 << 33 | 7,
            basic: Basic { delivery_mode, ..Basic::default() },
        };
        let (mut long, mut short) = (Vec::new(), Vec::new());
        header.write(&mut long, 258);
        ContentHeader::write_plain(&mut short, 258, header.body_size, delivery_mode);
        assert_eq!(short, long);
        assert_eq!(ContentHeader::read(frame_of(&long).payload), Ok(header));
    }
}

#[test]
fn tables_keep_every_type() {
    let fields = [
        Field::Void,
        Field::Bool(true),
        Field::Int(b'b', -1),
        Field::Int(b'B', 255),
        Field::Int(b's', -2),
        Field::Int(b'u', 65_535),
        Field::Int(b'I', -3),
        Field::Int(b'i', 4_294_967_295),
        Field::Int(b'l', i64::MIN),
        Field::Float(0.5),
        Field::Double(-0.25),
        Field::Decimal(2, 314),
        Field::Text(b"text"),
        Field::Bytes(b"\xff\0"),
        Field::Time(5),
    ];
    let mut table = Vec::new();
    TableWriter::write(&mut table, |out| {
        for field in fields {
            out.add("f", field);
        }
        out.texts("list", &[b"a", b"b"]).table("table", |out| _ = out.add("x", Field::Void));
    });
    let read = Table::new(&table[4..]).unwrap();
    let found: Vec<_> = read.iter().map(|(_, field)| field).collect();
    assert_eq!(found[..fields.len()], fields);
    assert!(matches!(read.get("table"), Some(Field::Table(table)) if !table.is_empty()));
    assert!(Table::new(&table[4..table.len() - 1]).is_err(), "cut off");
}
