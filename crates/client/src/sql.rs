//! Statements for the transactional outbox and the inbox, which work with any database driver.
//!
//! Bind the parameters of a [`Statement`] and execute it in the application's own transaction.
//! `courant sql schema URL --outbox` and `--inbox` print the definitions of the tables.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use courant_wire::envelope::Envelope;
use courant_wire::limits::NAME_BYTES_MAX;
use courant_wire::text::DestinationKind;

use crate::destination::Destination;
use crate::error::PublishError;
use crate::message::Message;
use crate::new_message::NewMessage;
use crate::trace;

/// The longest identifier that `PostgreSQL` does not truncate.
const IDENTIFIER_BYTES_MAX: usize = 63;
/// The last millisecond of the year 9999, after which `MySQL` and `SQLite` have no dates.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// The SQL dialect of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// `SQLite`, Turso and libSQL.
    Sqlite,
    /// `PostgreSQL`.
    Postgres,
    /// `MySQL` and `MariaDB`.
    MySql,
}

/// The value of a placeholder. It is never NULL, because a statement omits the unset columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// A string.
    Text(String),
    /// A byte string.
    Bytes(Bytes),
    /// A 64-bit integer.
    Integer(i64),
}

/// An SQL statement with the values of its placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statement {
    /// The text, with the placeholders `$1`, `$2`, … for [`Dialect::Postgres`], and otherwise `?`.
    pub sql: String,
    /// The values, in order.
    pub parameters: Vec<Parameter>,
}

/// The reason that a statement cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SqlError {
    /// The table name is invalid.
    #[error(
        "invalid table name {0:?}: use NAME or SCHEMA.NAME, each with 1 to 63 letters, digits and \
         underscores, and not starting with a digit"
    )]
    Table(String),
    /// The message is invalid.
    #[error("{0}")]
    Message(PublishError),
    /// The message has the described property, which the outbox cannot store.
    #[error("the outbox cannot store {0}. Remove it, or publish the message with a client")]
    Unsupported(&'static str),
    /// The message did not come from a queue or a durable subscriber.
    #[error("the inbox needs a message from a queue or a durable subscriber")]
    NoQueue,
    /// The queue name or the ID is empty or too long.
    #[error("the inbox needs a queue name and an ID of 1 to 255 bytes each")]
    Key,
}

/// Builds the statements that publish a message if their transaction commits.
///
/// ```
/// use courant_client::sql::{Dialect, Outbox};
/// use courant_client::{Destination, NewMessage};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let paid = Destination::topic("paid")?;
/// let statement = Outbox::new(Dialect::MySql).publish(&paid, NewMessage::new("17"))?;
/// let sql = "INSERT INTO `courant_outbox` (destination, payload_bytes) VALUES (?, ?)";
/// assert_eq!(statement.sql, sql);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Outbox(Table);

impl Outbox {
    /// Uses the table `courant_outbox`.
    pub fn new(dialect: Dialect) -> Self {
        Self(Table { dialect, name: "courant_outbox".to_owned() })
    }

    /// Uses another table, which is `NAME` or `SCHEMA.NAME`.
    pub fn table(self, name: &str) -> Result<Self, SqlError> {
        self.0.named(name).map(Self)
    }

    /// Returns the statement that publishes a message. A delay starts now, by this machine's clock.
    pub fn publish(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<Statement, SqlError> {
        let mut message = message.into();
        trace::propagate(&mut message);
        message.check().map_err(SqlError::Message)?;
        let fields = Envelope::new(message.properties(), &[]);
        check_supported(to, &message, &fields)?;
        let text = |text: Option<String>| text.map(Parameter::Text);
        let integer = |number: u64| Parameter::Integer(i64::try_from(number).unwrap_or(i64::MAX));
        let headers = Some(&fields.headers).filter(|headers| !headers.is_empty());
        // invariant: every header has a JSON form.
        let headers = headers.and_then(|headers| serde_json::to_string(headers).ok());
        let payload = Some(message.payload).filter(|payload| !payload.is_empty());
        Ok(self.0.insert(
            "INSERT",
            [
                ("destination", text(Some(to.target()))),
                ("routing_key", text(key(Some(to.wire().key))?)),
                ("payload_bytes", payload.map(Parameter::Bytes)),
                ("content_type", text(fields.content_type.clone())),
                ("headers", text(headers)),
                ("ordering_key", text(key(fields.ordering_key.as_deref())?)),
                ("priority", fields.priority.map(|priority| integer(priority.into()))),
                ("deliver_at", text(deliver_at(&fields, self.0.dialect)?)),
                ("ttl_ms", fields.ttl.map(integer)),
                ("dedup_key", text(key(fields.dedup_key.as_deref())?)),
            ],
            "",
        ))
    }
}

/// Builds the statements that record a message as handled.
///
/// The message is new if the statement affects one row. Otherwise, an earlier transaction has
/// handled it. For a Turso server, which reports no affected rows, append ` RETURNING 1`.
#[derive(Clone, Debug)]
pub struct Inbox(Table);

impl Inbox {
    /// Uses the table `courant_inbox`.
    pub fn new(dialect: Dialect) -> Self {
        Self(Table { dialect, name: "courant_inbox".to_owned() })
    }

    /// Uses another table, which is `NAME` or `SCHEMA.NAME`.
    pub fn table(self, name: &str) -> Result<Self, SqlError> {
        self.0.named(name).map(Self)
    }

    /// Returns the statement that records a message by its queue and ID.
    pub fn record(&self, message: &Message) -> Result<Statement, SqlError> {
        let (queue, id) = message.queue().zip(message.id()).ok_or(SqlError::NoQueue)?;
        self.record_id(queue, &id.to_string())
    }

    /// Returns the statement that records any ID, such as that of a [`Webhook`](crate::Webhook).
    pub fn record_id(&self, queue: &str, id: &str) -> Result<Statement, SqlError> {
        // INSERT IGNORE would truncate a longer value.
        if [queue, id].iter().any(|text| text.is_empty() || text.len() > NAME_BYTES_MAX) {
            return Err(SqlError::Key);
        }
        let columns = [("queue", queue), ("message_id", id)];
        let columns = columns.map(|(name, text)| (name, Some(Parameter::Text(text.to_owned()))));
        Ok(match self.0.dialect {
            Dialect::MySql => self.0.insert("INSERT IGNORE", columns, ""),
            Dialect::Sqlite | Dialect::Postgres => {
                self.0.insert("INSERT", columns, " ON CONFLICT DO NOTHING")
            }
        })
    }
}

#[derive(Clone, Debug)]
struct Table {
    dialect: Dialect,
    /// One or two validated identifiers, separated by a dot.
    name: String,
}

impl Table {
    fn named(self, name: &str) -> Result<Self, SqlError> {
        let is_identifier = |part: &str| {
            part.len() <= IDENTIFIER_BYTES_MAX
                && part.starts_with(|first: char| !first.is_ascii_digit())
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        if !name.splitn(2, '.').all(is_identifier) {
            return Err(SqlError::Table(name.to_owned()));
        }
        Ok(Self { name: name.to_owned(), ..self })
    }

    /// Builds an insert of the columns that have a value.
    fn insert(
        &self,
        verb: &str,
        columns: impl IntoIterator<Item = (&'static str, Option<Parameter>)>,
        suffix: &str,
    ) -> Statement {
        let (mut names, mut marks, mut parameters) = (Vec::new(), Vec::new(), Vec::new());
        for (name, value) in columns {
            let Some(value) = value else { continue };
            let number = parameters.len() + 1;
            marks.push(match (self.dialect, &value) {
                (Dialect::Sqlite | Dialect::MySql, _) => "?".to_owned(),
                // The casts give each placeholder the type of its parameter.
                (_, Parameter::Integer(_)) => format!("${number}::bigint"),
                _ if name == "deliver_at" => format!("${number}::text::timestamptz"),
                _ => format!("${number}"),
            });
            names.push(name);
            parameters.push(value);
        }
        let quote = if self.dialect == Dialect::MySql { '`' } else { '"' };
        let table = self.name.replace('.', &format!("{quote}.{quote}"));
        let (names, marks) = (names.join(", "), marks.join(", "));
        let sql = format!("{verb} INTO {quote}{table}{quote} ({names}) VALUES ({marks}){suffix}");
        Statement { sql, parameters }
    }
}

fn check_supported(
    to: &Destination,
    message: &NewMessage,
    fields: &Envelope,
) -> Result<(), SqlError> {
    let to = to.wire();
    let unsupported = [
        (fields.content_encoding.is_some(), "a content encoding"),
        (fields.correlation_id.is_some(), "a correlation ID"),
        (fields.reply_to.is_some(), "a reply-to address"),
        (fields.app_id.is_some(), "an application ID"),
        (fields.timestamp.is_some(), "a timestamp"),
        (fields.delay.is_some() && fields.deliver_at.is_some(), "a delay with a delivery time"),
        (message.level.is_some(), "a confirm level"),
        (message.is_transient, "the transient flag"),
        (message.is_mandatory, "the mandatory flag"),
        (message.is_urgent, "the urgent flag"),
        (message.timeout.is_some(), "a timeout"),
        (to.kind != DestinationKind::Exchange && !to.key.is_empty(), "a key for a queue or topic"),
    ];
    let found = unsupported.into_iter().find(|(is_set, _)| *is_set);
    found.map_or(Ok(()), |(_, what)| Err(SqlError::Unsupported(what)))
}

/// Converts a key to the value of a text column.
fn key(bytes: Option<&[u8]>) -> Result<Option<String>, SqlError> {
    let text = std::str::from_utf8(bytes.unwrap_or_default()).ok().filter(|it| !it.contains('\0'));
    let text = text.ok_or(SqlError::Unsupported("a key that is not UTF-8 or contains NUL"))?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn deliver_at(fields: &Envelope, dialect: Dialect) -> Result<Option<String>, SqlError> {
    let after = |delay: u64| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(now.as_millis()).unwrap_or(u64::MAX).saturating_add(delay)
    };
    let Some(time) = fields.deliver_at.or(fields.delay.map(after)) else { return Ok(None) };
    if time > TIME_MS_MAX {
        return Err(SqlError::Unsupported("a delivery time after the year 9999"));
    }
    let zone = if dialect == Dialect::Postgres { "+00" } else { "" };
    Ok(Some(utc(time) + zone))
}

/// Formats Unix milliseconds as `YYYY-MM-DD HH:MM:SS.fff`.
fn utc(time: u64) -> String {
    let is_leap = |year: u64| {
        year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
    };
    let (mut year, mut month, mut days) = (1970, 1, time / 86_400_000);
    while days >= 365 + u64::from(is_leap(year)) {
        days -= 365 + u64::from(is_leap(year));
        year += 1;
    }
    for length in [31, 28 + u64::from(is_leap(year)), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    let (hour, minute, second) = (time / 3_600_000 % 24, time / 60_000 % 60, time / 1000 % 60);
    let (day, fraction) = (days + 1, time % 1000);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{fraction:03}")
}
