//! Translates the history of a dead letter into `x-death` and the related headers.

use courant::{AmqpExtension, Header, Hop, Value};
use courant_wire::amqp::{Field, List, Table, TableWriter};

/// The header in which the broker keeps the history.
pub(super) const HOPS: &str = "dead-letter-hops";
const DEATH: &str = "x-death";

fn reason(hop: &Hop) -> &[u8] {
    AmqpExtension::death_reason(&hop.cause).as_bytes()
}

/// Returns true if an `x-death` entry has the same queue and reason as a hop.
fn continues(hop: &Hop, entry: Table<'_>) -> bool {
    entry.get("queue") == Some(Field::Text(hop.queue.as_bytes()))
        && entry.get("reason") == Some(Field::Text(reason(hop)))
}

/// The history of a dead letter.
#[derive(Debug, Default)]
pub(super) struct DeathHistory<'a> {
    /// The deaths since the message was published, the latest first.
    hops: Vec<Hop>,
    /// The `x-death` header with which it was published.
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

    /// Returns true unless the message has been dead-lettered since it was published.
    pub(super) fn is_empty(&self) -> bool {
        self.hops.is_empty()
    }

    /// Returns true if [`Self::write`] replaces the publisher's header with this name.
    pub(super) fn replaces(&self, name: &[u8]) -> bool {
        !self.is_empty() && (name == DEATH.as_bytes() || name.starts_with(b"x-last-death-"))
    }

    /// Writes the headers. `expiration` is the publisher's property, and `has` tells whether the
    /// publisher sent a header.
    pub(super) fn write(
        &self,
        table: &mut TableWriter<'_>,
        expiration: Option<&str>,
        has: impl Fn(&'static str) -> bool,
    ) {
        let first = self.hops.iter().rev().min_by_key(|hop| hop.time);
        let older =
            self.before.tables().filter(|it| !self.hops.iter().any(|hop| continues(hop, *it)));
        table.tables(DEATH, self.hops.iter().map(Ok).chain(older.map(Err)), |table, entry| {
            match entry {
                Ok(hop) => {
                    let is_first = first.is_some_and(|first| std::ptr::eq(first, hop));
                    self.write_entry(table, hop, expiration.filter(|_| is_first));
                }
                Err(older) => _ = table.all(older),
            }
        });
        let first_names = ["x-first-death-exchange", "x-first-death-queue", "x-first-death-reason"];
        let last_names = ["x-last-death-exchange", "x-last-death-queue", "x-last-death-reason"];
        for (names, hop) in [(first_names, first), (last_names, self.hops.first())] {
            let Some(hop) = hop else { continue };
            let latest = hop.last_exchange.as_ref().filter(|_| names == last_names);
            let values =
                [latest.unwrap_or(&hop.exchange).as_bytes(), hop.queue.as_bytes(), reason(hop)];
            for (name, text) in names.into_iter().zip(values) {
                if self.replaces(name.as_bytes()) || !has(name) {
                    table.add(name, Field::Text(text));
                }
            }
        }
    }

    fn write_entry(&self, table: &mut TableWriter<'_>, hop: &Hop, expiration: Option<&str>) {
        if let Some(expiration) = expiration {
            table.add("original-expiration", Field::Text(expiration.as_bytes()));
        }
        let earlier = self.before.tables().find(|entry| continues(hop, *entry));
        let earlier = earlier.and_then(|entry| entry.get("count")?.whole()).unwrap_or(0);
        let count = i64::try_from(hop.count).unwrap_or(i64::MAX).saturating_add(earlier);
        table.add("count", Field::Int(b'l', count));
        table.add("reason", Field::Text(reason(hop)));
        table.add("queue", Field::Text(hop.queue.as_bytes()));
        table.add("time", Field::Time(hop.time / 1000));
        table.add("exchange", Field::Text(hop.exchange.as_bytes()));
        let keys: Vec<_> = [&hop.key].into_iter().chain(&hop.cc).map(String::as_bytes).collect();
        table.texts("routing-keys", &keys);
    }
}
