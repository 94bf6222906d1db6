//! Publishers and consumers of every protocol share one queue while the broker is killed, and every
//! confirmed message is accounted for.
//!
//! Messages have delays, priorities and ordering keys, and together they exceed the broker's cache.
//! Consumers nack some once, reject some, and disconnect without a word.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use anyhow::{Result, bail, ensure};
use courant_e2e::broker::site::{ADMIN, Addresses, Site};
use courant_e2e::broker::{bodies, until};
use courant_e2e::mqtt::{Hello, text};
use courant_e2e::random::Random;
use courant_e2e::random::{seed, soak_seed};
use courant_wire::amqp::Field;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::amqp::properties::Basic;
use courant_wire::amqp::table::{Table, TableWriter};
use courant_wire::mqtt::Version;
use courant_wire::mqtt::packet::PacketKind;

const CLEAN: Hello<'_> = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
const PROTOCOLS: [&str; 4] = ["text", "amqp", "mqtt", "http"];

/// What the clients have seen. A message is known by its number.
#[derive(Default)]
struct Ledger {
    next: u64,
    /// The ordering key of each message that has one.
    keys: BTreeMap<u64, String>,
    confirmed: BTreeSet<u64>,
    received: BTreeSet<u64>,
    /// A consumer has sent an ack.
    acked: BTreeSet<u64>,
    /// The broker has replied that the ack is on disk.
    synced: BTreeSet<u64>,
    last_of_key: BTreeMap<String, u64>,
    faults: Vec<String>,
}

enum Verdict {
    Ack,
    Nack,
    Reject,
}

fn number_of(payload: &str) -> u64 {
    payload.split(' ').next().unwrap().parse().unwrap()
}

impl Ledger {
    /// Records a delivery and decides what the consumer does with it.
    fn receive(&mut self, payload: &str, is_marked: bool, can_only_ack: bool) -> Verdict {
        let number = number_of(payload);
        let is_new = self.received.insert(number);
        if number >= self.next || self.synced.contains(&number) || !is_new && !is_marked {
            self.faults.push(format!(
                "{number} was never sent, was acked on disk, or is not marked as redelivered"
            ));
        }
        let key = self.keys.get(&number);
        if !can_only_ack && number.is_multiple_of(13) && key.is_none() {
            return Verdict::Reject;
        } else if !can_only_ack && number.is_multiple_of(5) && is_new {
            return Verdict::Nack;
        }
        if self.acked.insert(number)
            && let Some(key) = key
            && self.last_of_key.insert(key.clone(), number).is_some_and(|last| last > number)
        {
            self.faults.push(format!("{number} was overtaken in its key {key}"));
        }
        Verdict::Ack
    }
}

/// Publishes until the connection ends, or `count` messages are confirmed.
fn publish(
    to: Addresses,
    protocol: &str,
    count: u64,
    ledger: &Mutex<Ledger>,
    random: &mut Random,
) -> Result<()> {
    let (mut native, mut amqp, mut http) = (to.text(ADMIN)?, to.amqp(ADMIN)?, to.http(ADMIN)?);
    let mut mqtt = to.mqtt(ADMIN, Version::V5, &CLEAN)?;
    amqp.call(1, MethodId(85, 10), |it| it.u8(0))?;
    for _ in 0..count {
        let (option, value) = match random.below(3) {
            0 => ("delay", random.between(1, 200).to_string()),
            1 => ("priority", random.below(10).to_string()),
            _ => ("ordering-key", format!("{protocol}{}", random.below(20))),
        };
        let number = {
            let ledger = &mut *ledger.lock().unwrap();
            ledger.keys.extend((option == "ordering-key").then(|| (ledger.next, value.clone())));
            ledger.next += 1;
            ledger.next - 1
        };
        let (payload, header) = (format!("{number} {}", "x".repeat(8000)), format!("x-{option}"));
        match protocol {
            "text" => drop(native.put(
                &format!("queue:work {}:{value}", option.replace('-', "_")),
                payload.as_bytes(),
            )?),
            "amqp" => {
                let mut table = Vec::new();
                let field = value
                    .parse()
                    .map_or(Field::Text(value.as_bytes()), |number| Field::Int(b'l', number));
                TableWriter::write(&mut table, |table| {
                    table.add(&header, field);
                });
                let priority = value.parse().ok().filter(|_| option == "priority");
                let basic = Basic {
                    delivery_mode: Some(2),
                    priority,
                    headers: Some(Table::new(&table[4..])?),
                    ..Basic::default()
                };
                amqp.publish(("", "work"), basic, payload.as_bytes())?;
                amqp.expect(id::ACK)?;
            }
            "mqtt" => {
                let property = [&[38][..], &text(&header), &text(&value)].concat();
                ensure!(mqtt.publish_acked(("$queue/work", &payload), false, &property)? == 0);
            }
            _ => {
                let unit = if option == "delay" { "ms" } else { "" };
                let request =
                    format!("POST /v1/queues/work/messages\nCourant-{option}: {value}{unit}");
                ensure!(http.call(&request, &payload)?.status == 200);
            }
        }
        ledger.lock().unwrap().confirmed.insert(number);
    }
    Ok(())
}

/// Consumes `count` messages on one connection, and then disappears.
fn consume(from: Addresses, protocol: &str, count: u64, ledger: &Mutex<Ledger>) -> Result<()> {
    let receive = |payload: &str, is_marked| {
        ledger.lock().unwrap().receive(payload, is_marked, protocol == "mqtt")
    };
    match protocol {
        "text" => {
            let mut client = from.text(ADMIN)?;
            client.line("SUB queue:work credit:5")?;
            for _ in 0..count {
                let message = client.message()?;
                let verdict =
                    receive(&String::from_utf8_lossy(&message.body), message.redelivered.is_some());
                let verb = ["ACK", "NACK", "REJECT"][verdict as usize];
                client.line(&format!("{verb} msg_id:{}", message.handle.unwrap()))?;
            }
        }
        "amqp" => {
            let mut client = from.amqp(ADMIN)?;
            client.call(1, MethodId(60, 10), |it| it.u32(0).u16(5).u8(0))?;
            client.call(1, MethodId(60, 20), |it| {
                it.u16(0).short(b"work").short(b"c").u8(0).table(|_| ())
            })?;
            for _ in 0..count {
                let message = client.expect(id::DELIVER)?;
                let verdict = receive(&message.body(), message.arguments[10] == 1);
                let (method, flag) = [(80, 0), (90, 1), (90, 0)][verdict as usize];
                client.say(1, MethodId(60, method), |it| it.u64(message.tag()).u8(flag))?;
            }
        }
        "mqtt" => {
            let mut client = from.mqtt(ADMIN, Version::V311, &CLEAN)?;
            client.subscribe("$queue/work", 1)?;
            for _ in 0..count {
                let message = client.message()?;
                receive(&message.payload, message.flags.1);
                client.answer(PacketKind::PubAck, message.id)?;
            }
        }
        _ => consume_over_http(from, count, ledger)?,
    }
    Ok(())
}

fn consume_over_http(from: Addresses, count: u64, ledger: &Mutex<Ledger>) -> Result<()> {
    let mut http = from.http(ADMIN)?;
    for _ in 0..count {
        let claimed = http.call("POST /v1/queues/work/claim?timeout=100ms", "")?.json();
        let Some(message) = claimed["messages"].get(0) else { return Ok(()) };
        let payload = message["payload"].as_str().unwrap();
        let verdict =
            ledger.lock().unwrap().receive(payload, !message["redelivered"].is_null(), false);
        let list = ["ack", "nack", "reject"][verdict as usize];
        if http
            .call("POST /v1/queues/work/settle", format!(r#"{{"{list}":[{}]}}"#, message["id"]))?
            .json()["settled"]
            != 1
        {
            bail!("{list} failed");
        }
        ledger.lock().unwrap().synced.extend((list == "ack").then(|| number_of(payload)));
    }
    Ok(())
}

#[test]
fn every_confirmed_message_is_acked_or_dead_lettered() {
    let seed = seed();
    println!("seed {seed}");
    let mut site =
        Site::launched("[memory]\ncache_bytes = '1MiB'", |launch| launch.segments(2 << 20));
    site.declare("DECLARE queue:dead\nDECLARE queue:work retry_delay:20 dead_letter:queue:dead");
    let (ledger, mut random) = (&Mutex::new(Ledger::default()), Random::new(seed));
    let confirmed = || ledger.lock().unwrap().confirmed.len() as u64;
    for round in 0..if soak_seed().is_some() { 50 } else { 4 } {
        let (addresses, goal) = (site.addresses(), confirmed() + random.between(300, 600));
        std::thread::scope(|scope| {
            for (index, protocol) in (0..).zip(PROTOCOLS) {
                let mut random = Random::part(seed, round * 4 + index);
                let count = random.between(5, 60);
                scope.spawn(move || publish(addresses, protocol, 1000, ledger, &mut random));
                // The first round only builds a backlog.
                scope.spawn(move || {
                    while round > 0 && consume(addresses, protocol, count, ledger).is_ok() {}
                });
            }
            until("enough is confirmed", || confirmed() >= goal);
            site.server().signal(rustix::process::Signal::KILL).unwrap();
        });
        site.wait_end();
        site.start_again();
    }
    until("the queue is empty", || {
        consume_over_http(site.addresses(), u64::MAX, ledger).unwrap();
        site.count("courant_queue_bytes{namespace=\"/\",queue=\"work\"}") == 0
    });
    let dead: Vec<_> =
        bodies(&site.text(ADMIN).drain("dead").unwrap()).iter().map(|it| number_of(it)).collect();
    let ledger = ledger.lock().unwrap();
    println!(
        "{} confirmed, {} acked, {} dead-lettered",
        ledger.confirmed.len(),
        ledger.acked.len(),
        dead.len()
    );
    assert!(ledger.faults.is_empty(), "{:?}", ledger.faults);
    let unique: BTreeSet<_> = dead.iter().copied().collect();
    assert!(
        unique.len() == dead.len()
            && !dead.is_empty()
            && dead.iter().all(|it| it.is_multiple_of(13)),
        "{dead:?}"
    );
    let lost: Vec<_> =
        ledger.confirmed.difference(&ledger.acked).filter(|it| !unique.contains(it)).collect();
    assert!(lost.is_empty(), "lost: {lost:?}");
}
