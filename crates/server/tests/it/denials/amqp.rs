//! AMQP 0-9-1.

use courant_e2e::amqp::{Amqp, Said};
use courant_wire::amqp::Field;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::amqp::properties::Basic;
use courant_wire::amqp::table::TableWriter;

use super::{Needs, Reaches, Rule, assert_complete, check, sites, variants};

/// A row has the method, and its arguments separated by spaces. `-` stands for an empty one.
const ROWS: &[(Rule, &str)] = &[
    (Needs("publish"), "Publish - secret"),
    (Needs("publish"), "Publish secret-x k"),
    (Needs("publish"), "Publish amq.topic secret-t"),
    (Needs("publish"), "TxCommit - secret"),
    (Reaches("publish"), "Publish - own CC secret"),
    (Reaches("publish"), "Publish - own BCC secret"),
    (Reaches("publish"), "Publish - secret CC own"),
    (Reaches("publish"), "Publish amq.topic own-t CC secret-t"),
    (Needs("consume"), "Get secret"),
    (Needs("consume"), "Consume secret"),
    (Needs("consume"), "QueuePurge secret"),
    // Any permission is enough for a passive declaration.
    (Reaches(""), "QueueDeclare secret passive"),
    (Needs("configure"), "QueueDeclare secret-new"),
    (Needs("configure"), "ExchangeDeclare secret-new"),
    (Needs("configure"), "QueueBind secret own-x"),
    (Needs("configure"), "QueueUnbind secret own-x"),
    (Needs("configure"), "ExchangeBind secret-x own-x"),
    (Needs("configure"), "ExchangeUnbind secret-x own-x"),
    (Reaches("consume"), "QueueBind own secret-x"),
    (Reaches("consume"), "QueueBind own amq.topic"),
    (Reaches("consume"), "ExchangeBind own-x secret-x"),
    (Reaches("publish"), "QueueDeclare own-a x-dead-letter-exchange secret-x"),
    (
        Reaches("publish"),
        "QueueDeclare own-b x-dead-letter-exchange - x-dead-letter-routing-key secret",
    ),
    (Reaches("publish"), "ExchangeDeclare own-y alternate-exchange secret-x"),
    (Needs("configure"), "ExchangeDelete secret-x"),
    (Needs("configure"), "QueueDelete secret"),
];

fn publish(client: &mut Amqp, words: &[&str]) {
    let mut table = Vec::new();
    if let [_, _, header, key] = words {
        TableWriter::write(&mut table, |table| {
            table.texts(header, &[key.as_bytes()]);
        });
    }
    // The written table begins with its length.
    let headers = table.get(4..).map(|fields| courant_wire::amqp::Table::new(fields).unwrap());
    client.publish((words[0], words[1]), Basic { headers, ..Basic::default() }, b"x").unwrap();
}

fn send(client: &mut Amqp, method: &str, words: &[&str]) -> anyhow::Result<Said> {
    let arguments = |table: &mut TableWriter<'_>| {
        for pair in words[1..].as_chunks::<2>().0 {
            table.add(pair[0], Field::Text(pair[1].as_bytes()));
        }
    };
    let (name, other) = (words[0].as_bytes(), words.get(1).unwrap_or(&"").as_bytes());
    match method {
        "Publish" => {
            client.call(1, MethodId(85, 10), |it| it.u8(0))?;
            publish(client, words);
            client.hear()
        }
        "TxCommit" => {
            client.call(1, MethodId(90, 10), |it| it)?;
            publish(client, words);
            client.call(1, MethodId(90, 20), |it| it)
        }
        "Get" => client.call(1, MethodId(60, 70), |it| it.u16(0).short(name).u8(0)),
        "Consume" => client
            .call(1, MethodId(60, 20), |it| it.u16(0).short(name).short(b"c").u8(0).table(|_| ())),
        "QueueDeclare" => {
            client.declare(words[0], if words.contains(&"passive") { 1 } else { 2 }, arguments)
        }
        "QueuePurge" => client.call(1, MethodId(50, 30), |it| it.u16(0).short(name).u8(0)),
        "QueueDelete" => client.call(1, MethodId(50, 40), |it| it.u16(0).short(name).u8(0)),
        "QueueUnbind" => client.call(1, MethodId(50, 50), |it| {
            it.u16(0).short(name).short(other).short(b"k").table(|_| ())
        }),
        "ExchangeDeclare" => client.call(1, MethodId(40, 10), |it| {
            it.u16(0).short(name).short(b"direct").u8(2).table(arguments)
        }),
        "ExchangeDelete" => client.call(1, MethodId(40, 20), |it| it.u16(0).short(name).u8(0)),
        _ => {
            let id = match method {
                "QueueBind" => MethodId(50, 20),
                "ExchangeBind" => MethodId(40, 30),
                _ => MethodId(40, 40),
            };
            client.call(1, id, |it| {
                it.u16(0).short(name).short(other).short(b"k").u8(0).table(|_| ())
            })
        }
    }
}

#[test]
fn methods() {
    let own = "StartOk, TuneOk, Open, Close, CloseOk, UpdateSecret, ChannelOpen, Flow,
               ChannelClose, ChannelCloseOk, Access, Qos, Cancel, CancelOk, Ack, Nack, Reject,
               Recover, ConfirmSelect, TxSelect, TxRollback";
    let names = ROWS.iter().map(|(_, row)| row.split(' ').next().unwrap().to_owned());
    assert_complete(&variants("wire/src/amqp/method.rs", "Method<"), names, own);
    for site in sites() {
        check(&site, ROWS, |user, row| {
            let words: Vec<_> =
                row.split(' ').map(|word| if word == "-" { "" } else { word }).collect();
            let mut client = site.amqp(user);
            let reply = send(&mut client, words[0], &words[1..]).unwrap();
            // The reply to the close of the connection comes after its queues are gone.
            client.say(0, MethodId(10, 50), |it| it.u16(200).short(b"").u16(0).u16(0)).unwrap();
            assert!(client.is_closed());
            if reply.id == id::CHANNEL_CLOSE && reply.code() == 403 {
                Err(reply.text())
            } else {
                Ok(String::new())
            }
        });
    }
}
