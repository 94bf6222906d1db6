//! Translates the commands that declare, bind and publish into AMQP methods.

use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{Basic, ContentHeader, Field, MethodId, Table, TableWriter, frame};

use super::command::Command;

pub(super) const FRAME_BYTES_MAX: usize = 128 << 10;

/// Packs booleans into a byte, starting at the lowest bit.
pub(super) fn bits(all: &[bool]) -> u8 {
    all.iter().rev().fold(0, |byte, is_set| byte << 1 | u8::from(*is_set))
}

/// Returns true if AMQP has a method for a command.
pub(super) fn can_express(command: Command<'_>) -> bool {
    let (kind, name) = command.destination(0);
    let is_plain = !name.contains(['*', '#']) && command.option("name").is_none();
    match command.verb() {
        "DECLARE" if kind == "queue" => {
            command.option("dead_letter").is_none_or(|it| it.starts_with("exchange:"))
        }
        "DECLARE" | "DELETE" | "BIND" | "UNBIND" | "PUB" => is_plain && kind != "policy",
        "SUB" => kind == "queue",
        "UNSUB" | "GET" | "PURGE" | "QUIT" => true,
        _ => false,
    }
}

/// Writes `basic.publish` and its content.
pub(super) fn publish(out: &mut Vec<u8>, channel: u16, command: Command<'_>, is_mandatory: bool) {
    let (exchange, key) = match command.destination(0) {
        ("queue", name) => ("", name),
        (_, name) => (name, command.option("key").unwrap_or_default()),
    };
    method::write(out, channel, id::PUBLISH, |it| {
        it.u16(0).short(exchange.as_bytes()).short(key.as_bytes()).u8(is_mandatory.into())
    });
    let mut headers = Vec::new();
    TableWriter::write(&mut headers, |table| {
        add_header(table, command);
        if let Some(key) = command.option("cc") {
            table.texts("CC", &[key.as_bytes()]);
        }
    });
    let basic = Basic {
        delivery_mode: Some(2),
        headers: Table::new(&headers[4..]).ok().filter(|it| !it.is_empty()),
        priority: command.option("priority").and_then(|it| it.parse().ok()),
        expiration: command.option("ttl"),
        correlation_id: command.option("correlation_id").map(str::as_bytes),
        ..Basic::default()
    };
    let body = command.body().as_bytes();
    ContentHeader { body_size: body.len() as u64, basic }.write(out, channel);
    frame::write_body(out, channel, body, FRAME_BYTES_MAX);
}

fn add_header(table: &mut TableWriter<'_>, command: Command<'_>) {
    if let Some((name, value)) = command.option("h").and_then(|it| it.split_once('=')) {
        table.add(name, Field::Text(value.as_bytes()));
    }
}

fn add_text(table: &mut TableWriter<'_>, name: &str, value: Option<&str>) {
    if let Some(value) = value {
        table.add(name, Field::Text(value.as_bytes()));
    }
}

/// Writes the method for DECLARE, DELETE, PURGE, BIND or UNBIND.
pub(super) fn change(out: &mut Vec<u8>, channel: u16, command: Command<'_>) {
    let (kind, name) = command.destination(0);
    let (name, set) = (name.as_bytes(), |key| command.is_set(key));
    match (command.verb(), kind) {
        ("DECLARE", "queue") => method::write(out, channel, MethodId(50, 10), |it| {
            let is_durable = command.option("durable") != Some("no");
            let flags = bits(&[set("passive"), is_durable, set("exclusive"), set("auto_delete")]);
            it.u16(0).short(name).u8(flags).table(|table| {
                let exchange =
                    command.option("dead_letter").and_then(|it| it.strip_prefix("exchange:"));
                add_text(table, "x-dead-letter-exchange", exchange);
                add_text(table, "x-dead-letter-routing-key", command.option("dead_letter_key"));
            })
        }),
        ("DECLARE", _) => method::write(out, channel, MethodId(40, 10), |it| {
            let kind =
                command.option("kind").unwrap_or("fanout").replace("hash", "x-consistent-hash");
            let is_durable = command.option("durable") != Some("no");
            let flags = bits(&[set("passive"), is_durable, set("auto_delete"), set("internal")]);
            let it = it.u16(0).short(name).short(kind.as_bytes()).u8(flags);
            it.table(|table| {
                add_text(table, "alternate-exchange", command.option("alternate_name"));
            })
        }),
        ("DELETE", _) => {
            let id = if kind == "queue" { MethodId(50, 40) } else { MethodId(40, 20) };
            let flags = bits(&[set("if_unused"), set("if_empty")]);
            method::write(out, channel, id, |it| it.u16(0).short(name).u8(flags));
        }
        ("PURGE", _) => {
            method::write(out, channel, MethodId(50, 30), |it| it.u16(0).short(name).u8(0));
        }
        _ => bind(out, channel, command),
    }
}

fn bind(out: &mut Vec<u8>, channel: u16, command: Command<'_>) {
    let ((_, source), (kind, target)) = (command.destination(0), command.destination(1));
    let id = match (command.verb(), kind) {
        ("BIND", "queue") => MethodId(50, 20),
        (_, "queue") => MethodId(50, 50),
        ("BIND", _) => MethodId(40, 30),
        _ => MethodId(40, 40),
    };
    let key = command.option("key").or(command.option("weight")).unwrap_or_default();
    method::write(out, channel, id, |it| {
        let it = it.u16(0).short(target.as_bytes()).short(source.as_bytes()).short(key.as_bytes());
        // Only `queue.unbind` has no `no-wait` flag.
        let it = if id == MethodId(50, 50) { it } else { it.u8(0) };
        it.table(|table| {
            add_text(table, "x-match", command.option("match"));
            add_header(table, command);
        })
    });
}
