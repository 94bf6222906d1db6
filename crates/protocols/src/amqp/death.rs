//! The past of a dead letter as `RabbitMQ`'s clients know it: `x-death` and its like, from the
//! headers that every door shows.

use courant::{Header, Value};
use courant_wire::amqp::{Field, List, Table, TableWriter};
use serde::Deserialize;

/// What the names of the broker's own headers begin with.
const PREFIX: &str = "dead-letter-";
const HOPS: &str = "dead-letter-hops";
const DEATH: &str = "x-death";

/// Deaths in one queue for one cause.
#[derive(Debug, Deserialize)]
struct Hop {
    queue: String,
    cause: String,
    count: u64,
    /// Milliseconds since 1970.
    time: u64,
    exchange: String,
    key: String,
}

/// What a message has been through; the last death first.
#[derive(Debug, Default)]
pub(super) struct DeathHistory<'a> {
    hops: Vec<Hop>,
    /// What a client published with it that had it before: counting goes on from there.
    before: List<'a>,
}

impl<'a> DeathHistory<'a> {
    pub(super) fn read(headers: &[Header<'_>], own: Option<Table<'a>>) -> Self {
        let hops = headers.iter().find(|header| header.name == HOPS);
        let Some(Value::Text(hops)) = hops.map(|header| header.value) else {
            return Self::default();
        };
        let before = match own.and_then(|own| own.get(DEATH)) {
            Some(Field::List(before)) => before,
            _ => List::default(),
        };
        Self { hops: serde_json::from_str(hops).unwrap_or_default(), before }
    }

    /// How often it died so before somebody published it again.
    fn count_before(&self, hop: &Hop) -> i64 {
        let is_it = |table: &Table<'_>| {
            table.get("queue") == Some(Field::Text(hop.queue.as_bytes()))
                && table.get("reason") == Some(Field::Text(reason(&hop.cause).as_bytes()))
        };
        let found = self.before.tables().find(is_it).and_then(|table| table.get("count"));
        found.as_ref().and_then(Field::whole).unwrap_or(0)
    }

    /// Returns true if it never was a dead letter.
    pub(super) fn is_empty(&self) -> bool {
        self.hops.is_empty()
    }

    /// Returns true if a header is said in other words here.
    pub(super) fn replaces(&self, name: &str) -> bool {
        let words = [DEATH, "x-first-death-", "x-last-death-", PREFIX];
        !self.is_empty() && words.iter().any(|word| name.starts_with(word))
    }

    /// Writes the headers. `expiration` is what the publisher said of the message's time.
    pub(super) fn write(&self, table: &mut TableWriter<'_>, expiration: Option<&str>) {
        let first = self.hops.len().saturating_sub(1);
        table.tables(DEATH, self.hops.iter().enumerate(), |table, (index, hop)| {
            let count = i64::try_from(hop.count).unwrap_or(i64::MAX);
            let count = count.saturating_add(self.count_before(hop));
            table.add("count", Field::Int(b'l', count));
            table.add("reason", Field::Text(reason(&hop.cause).as_bytes()));
            table.add("queue", Field::Text(hop.queue.as_bytes()));
            table.add("time", Field::Time(hop.time / 1000));
            table.add("exchange", Field::Text(hop.exchange.as_bytes()));
            table.texts("routing-keys", &[hop.key.as_bytes()]);
            if let Some(expiration) = expiration.filter(|_| index == first) {
                table.add("original-expiration", Field::Text(expiration.as_bytes()));
            }
        });
        for (which, hop) in [("first", self.hops.last()), ("last", self.hops.first())] {
            let Some(hop) = hop else { continue };
            for (what, text) in [
                ("exchange", &*hop.exchange),
                ("queue", &hop.queue),
                ("reason", reason(&hop.cause)),
            ] {
                let name = format!("x-{which}-death-{what}");
                table.add(&name, Field::Text(text.as_bytes()));
            }
        }
    }
}

/// `RabbitMQ`'s word for a cause.
fn reason(cause: &str) -> &str {
    match cause {
        "overflow" => "maxlen",
        "max-attempts" => "delivery_limit",
        other => other,
    }
}
