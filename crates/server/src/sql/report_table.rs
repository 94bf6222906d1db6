//! The tables that Courant fills for people to query, and the statements that write their rows.
//!
//! Their columns are a stable interface, so a later release may only add to them.

use std::fmt::Write;

use courant_sql::{Connection, Dialect, Error, Statement, Value};

use super::schema::Types;
use Type::{Bytes, Integer, Json, Name, Text, Time};

/// The rows in one statement. A remainder is written row by row, so that only two statements have
/// to be prepared.
const STATEMENT_ROWS: usize = 50;
/// The most bytes in a statement with several rows.
const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// The end of the year 9999, after which not every database can store a time.
const TIME_MS_MAX: i64 = 253_402_300_799_999;

#[derive(Debug, Clone, Copy)]
enum Type {
    Name,
    Text,
    Json,
    Bytes,
    Integer,
    Time,
}

/// The definition of a table.
#[derive(Debug)]
pub(crate) struct ReportTable {
    pub(crate) name: &'static str,
    columns: &'static [(&'static str, Type)],
    /// The columns of the primary key, separated by commas.
    key: &'static str,
}

pub(super) static QUEUES: ReportTable = ReportTable {
    name: "courant_queues",
    columns: &[
        ("namespace", Name),
        ("name", Name),
        ("ready_count", Integer),
        ("delayed_count", Integer),
        ("unacked_count", Integer),
        ("retained_count", Integer),
        ("size_bytes", Integer),
        ("consumer_count", Integer),
        ("oldest_at", Time),
        ("settings", Json),
        ("row_id", Integer),
        ("row_hash", Integer),
    ],
    key: "row_id",
};

pub(super) static EXCHANGES: ReportTable = ReportTable {
    name: "courant_exchanges",
    columns: &[
        ("namespace", Name),
        ("name", Name),
        ("type", Name),
        ("alternate", Text),
        ("is_internal", Integer),
        ("auto_delete", Integer),
        ("binding_count", Integer),
        ("row_id", Integer),
        ("row_hash", Integer),
    ],
    key: "row_id",
};

pub(super) static BINDINGS: ReportTable = ReportTable {
    name: "courant_bindings",
    columns: &[
        ("namespace", Name),
        ("exchange", Name),
        ("destination_type", Name),
        ("destination", Name),
        ("binding_key", Text),
        ("headers", Json),
        ("headers_match", Text),
        ("row_id", Integer),
        ("row_hash", Integer),
    ],
    key: "row_id",
};

pub(crate) static MESSAGES: ReportTable = ReportTable {
    name: "courant_messages",
    columns: &[
        ("namespace", Name),
        ("queue", Name),
        ("id", Name),
        ("seq", Integer),
        ("state", Name),
        ("deliveries", Integer),
        ("failed_attempts", Integer),
        ("last_error", Text),
        ("enqueued_at", Time),
        ("deliver_at", Time),
        ("created_at", Time),
        ("exchange", Text),
        ("routing_key", Text),
        ("ordering_key", Text),
        ("dedup_key", Text),
        ("priority", Integer),
        ("content_type", Text),
        ("content_encoding", Text),
        ("correlation_id", Text),
        ("reply_to", Text),
        ("app_id", Text),
        ("user_name", Text),
        ("client_id", Text),
        ("headers", Json),
        ("size_bytes", Integer),
        ("payload", Text),
        ("payload_bytes", Bytes),
        ("dumped_at", Time),
    ],
    key: "namespace, queue, id",
};

impl ReportTable {
    /// Returns the statement that creates the table.
    pub(crate) fn definition(&self, dialect: Dialect) -> String {
        let types = Types::of(dialect);
        let mut sql = format!("CREATE TABLE IF NOT EXISTS {} (\n", self.name);
        for (name, kind) in self.columns {
            let (kind, constraint) = match kind {
                Name => (types.exact_name, " NOT NULL"),
                Text => (types.long_text, ""),
                Json => (types.json, ""),
                Bytes => (types.bytes, ""),
                Integer => (types.integer, ""),
                Time => (types.time, ""),
            };
            let _ = writeln!(sql, "  {name} {kind}{constraint},");
        }
        let _ = writeln!(sql, "  PRIMARY KEY ({})\n){};", self.key, types.options);
        sql
    }

    /// Verifies the table's columns. If `create` is true, a missing table is created. An existing
    /// one needs no privilege to create tables.
    pub(crate) async fn prepare(&self, db: &mut Connection, create: bool) -> Result<(), Error> {
        let probe = format!("SELECT {} FROM {} LIMIT 0", self.names().join(", "), self.name);
        match db.query(&probe, &[]).await {
            Err(error) if create && error.is_missing_table() => {
                db.script(&self.definition(db.dialect())).await
            }
            probed => probed.map(drop),
        }
    }

    /// Returns statements that insert the rows, or replace those with the same keys.
    pub(crate) fn upsert(&self, dialect: Dialect, mut rows: Vec<Vec<Value>>) -> Vec<Statement> {
        let (one, many) = (self.upsert_sql(dialect, 1), self.upsert_sql(dialect, STATEMENT_ROWS));
        let mut statements = Vec::new();
        for chunk in rows.chunks_mut(STATEMENT_ROWS) {
            let values = chunk.iter().flatten().filter_map(Value::as_bytes);
            let is_small = values.map(<[u8]>::len).sum::<usize>() <= STATEMENT_BYTES_MAX;
            let is_combined = is_small && chunk.len() == STATEMENT_ROWS;
            let rows = chunk.iter_mut().map(std::mem::take);
            if is_combined {
                statements.push(Statement::new(many.as_str(), rows.flatten().collect()));
            } else {
                statements.extend(rows.map(|row| Statement::new(one.as_str(), row)));
            }
        }
        statements
    }

    fn upsert_sql(&self, dialect: Dialect, rows: usize) -> String {
        let (table, key, names) = (self.name, self.key, self.names());
        let row = format!("({})", vec!["?"; names.len()].join(", "));
        let into =
            format!("INTO {table} ({}) VALUES {}", names.join(", "), vec![row; rows].join(", "));
        if dialect == Dialect::MySql {
            return format!("REPLACE {into}");
        }
        let others = names.iter().filter(|name| !key.split(", ").any(|part| part == **name));
        let updates: Vec<_> = others.map(|name| format!("{name} = excluded.{name}")).collect();
        let updates = updates.join(", ");
        dialect.bind(&format!("INSERT {into} ON CONFLICT ({key}) DO UPDATE SET {updates}"))
    }

    fn names(&self) -> Vec<&'static str> {
        self.columns.iter().map(|(name, _)| *name).collect()
    }
}

/// Converts a count.
pub(crate) fn count(count: u64) -> Value {
    Value::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Converts Unix milliseconds. A time that cannot be stored becomes `NULL`.
pub(crate) fn time(ms: Option<u64>) -> Value {
    let ms = ms.and_then(|ms| i64::try_from(ms).ok()).filter(|ms| *ms <= TIME_MS_MAX);
    ms.map_or(Value::Null, |ms| Value::Timestamp(ms * 1000))
}

/// Converts bytes that are usually text. Empty text becomes `NULL`. Invalid UTF-8 and the NUL
/// character, which PostgreSQL rejects, become U+FFFD.
pub(crate) fn text(bytes: impl AsRef<[u8]>) -> Value {
    match bytes.as_ref() {
        [] => Value::Null,
        bytes => Value::Text(String::from_utf8_lossy(bytes).replace('\0', "\u{fffd}")),
    }
}
