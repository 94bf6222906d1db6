//! Clients depend on what `RabbitMQ` accepts beyond the specification.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, ContentHeader, Field, GREETING, MethodId, TableWriter, frame};
use serde_json::json;

use super::management::start;

const OPEN_CHANNEL: MethodId = MethodId(20, 10);

/// Opens a connection that can have two channels.
fn connect(site: &Site, header: &[u8], password: Field<'_>) -> Amqp {
    let (mut client, mut login) = (Amqp::raw(site.addresses().amqp).unwrap(), Vec::new());
    client.send(header).unwrap();
    client.expect(id::START).unwrap();
    TableWriter::write(&mut login, |it| {
        it.add("LOGIN", Field::Text(ADMIN.as_bytes())).add("PASSWORD", password);
    });
    let tune = client.call(0, MethodId(10, 11), |it| {
        it.table(|_| {}).short(b"AMQPLAIN").long(&login[4..]).short(b"en_US")
    });
    assert_eq!(tune.unwrap().id, id::TUNE);
    client.say(0, MethodId(10, 31), |it| it.u16(2).u32(4096).u16(0)).unwrap();
    client.say(0, MethodId(10, 40), |it| it.short(b"/").short(b"").u8(0)).unwrap();
    client.expect(id::OPEN_OK).unwrap();
    client
}

#[test]
fn a_frame_can_be_eight_bytes_too_large() {
    let site = Site::start("");
    let mut client = site.amqp(ADMIN);
    client.declare("q", 0, |_| {}).unwrap();
    for size in [131_065, 131_072, 1 << 20] {
        let (body, mut out) = ("x".repeat(size), Vec::new());
        client.say(1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0)).unwrap();
        ContentHeader::write_plain(&mut out, 1, size as u64, None);
        frame::write_body(&mut out, 1, body.as_bytes(), 131_072 + 8);
        client.send(&out).unwrap();
        assert_eq!(client.get("q").unwrap().unwrap().body().len(), size);
    }
    client.send(b"\x03\0\x01\0\x02\0\x01").unwrap();
    assert_eq!(client.expect(id::CLOSE).unwrap().code(), 501);
}

#[test]
fn the_header_of_0_9_is_accepted_and_others_are_logged() {
    let site = Site::start("");
    connect(&site, b"AMQP\x01\x01\x00\x09", Field::Text(PASSWORD.as_bytes()));
    let mut other = Amqp::raw(site.addresses().amqp).unwrap();
    other.send(b"AMQP\x03\x01\x00\x00").unwrap();
    site.await_log(&["rejected a protocol header", "AMQP 1.0"]);
}

#[test]
fn a_password_can_be_a_byte_array() {
    connect(&Site::start(""), &GREETING, Field::Bytes(PASSWORD.as_bytes()));
}

#[test]
fn channel_max_limits_the_count_and_not_the_numbers() {
    let site = Site::start("");
    let mut client = connect(&site, &GREETING, Field::Text(PASSWORD.as_bytes()));
    let mut open = |number| client.call(number, OPEN_CHANNEL, |it| it.short(b"")).unwrap();
    assert_eq!([open(u16::MAX).id, open(3).id], [id::CHANNEL_OPEN_OK; 2]);
    let closed = client.call(u16::MAX, id::CHANNEL_CLOSE, |it| it.u16(200).short(b"").u32(0));
    assert_eq!(closed.unwrap().id, id::CHANNEL_CLOSE_OK);
    let mut open = |number| client.call(number, OPEN_CHANNEL, |it| it.short(b"")).unwrap();
    assert_eq!(open(2).id, id::CHANNEL_OPEN_OK);
    assert_eq!(open(1).code(), 530);
}

fn bind(client: &mut Amqp, queue: &[u8], exchange: &[u8]) {
    let bound = client.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(queue).short(exchange).short(b"").u8(0).table(|_| {})
    });
    assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
}

#[test]
fn line_breaks_are_removed_from_names() {
    let (site, mut api) = start("");
    let mut client = site.amqp(ADMIN);
    assert_eq!(client.declare("q\r\n", 0, |_| {}).unwrap().id, id::QUEUE_DECLARE_OK);
    bind(&mut client, b"q\n", b"amq.fanout\n");
    assert!(api.publish("amq.fanout", "", &json!({})));
    assert!(client.get("q").unwrap().is_some());
}

#[test]
fn a_binding_without_queue_and_key_uses_the_last_queue_as_both() {
    let (site, mut api) = start("");
    let mut client = site.amqp(ADMIN);
    client.declare("q", 0, |_| {}).unwrap();
    bind(&mut client, b"", b"amq.direct");
    assert!(api.publish("amq.direct", "q", &json!({})));
}

#[test]
fn an_expiration_can_have_a_sign_and_cc_can_have_nulls() {
    let (site, mut api) = start("");
    let mut client = site.amqp(ADMIN);
    client.declare("q", 0, |_| {}).unwrap();
    let basic = Basic { expiration: Some("+600000"), ..Basic::default() };
    client.publish(("", "q"), basic, b"m").unwrap();
    assert!(client.get("q").unwrap().is_some());
    assert!(api.publish("amq.default", "none", &json!({"headers": {"CC": [null, "q"]}})));
}
