//! The statements that read, delete and mark the rows of an outbox table.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result};
use courant_sql::{
    ConnectOptions, Connection, Dialect, ErrorKind, SYNCHRONOUS_COMMIT, Statement, Value,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::message::parse_time;
use super::settings::Settings;
use super::unavailable::{RETRY_FOR, ROWS_MAX, Retryable};
use crate::sql::schema;

/// The limits of a page. A larger row is a page by itself.
const PAGE_ROWS_MAX: usize = 1000;
const PAGE_BYTES_MAX: usize = 8 << 20;
/// The first query of a page returns only values up to this size, so that its result stays small.
const SMALL_BYTES_MAX: usize = PAGE_BYTES_MAX / PAGE_ROWS_MAX;
/// A larger row cannot be a valid message, so its values are not read.
const ROW_BYTES_MAX: usize = (16 << 20) + (128 << 10);
/// The part of a MySQL packet that is left for everything but the values of a row.
const PACKET_OVERHEAD_BYTES: usize = 1024;

/// The most rows that the relay sets aside because it cannot delete or mark them.
const SET_ASIDE_MAX: usize = 10_000;
/// The longest poll interval if notifications were requested but cannot work.
const UNNOTIFIED_POLL: Duration = Duration::from_millis(50);

const POSTGRES_SETTINGS: &[(&str, &str)] = &[
    // The table's statistics are usually those of an empty table, even during a backlog. PostgreSQL
    // would then scan and sort the whole backlog for each page.
    ("enable_seqscan", "'off'"),
    ("enable_bitmapscan", "'off'"),
    ("enable_sort", "'off'"),
    ("jit", "'off'"),
    ("synchronous_commit", SYNCHRONOUS_COMMIT),
    ("client_encoding", CLIENT_ENCODING),
];

/// A `SQL_ASCII` database can contain text that is not UTF-8, whose conversion would fail the page.
const CLIENT_ENCODING: &str =
    "CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END";

/// The most rows that one retry tries individually.
const RETRIES_MAX: usize = 32;

/// Only MySQL executes the comment. It requires `OF` with `JSON_TABLE`, and the others do not.
const SKIP_LOCKED: &str = "FOR UPDATE /*!80001 OF o */ SKIP LOCKED";

/// The columns that make up a message. A result has them after `id`, `created_at` and the size.
pub(super) const COLUMNS: [&str; 11] = [
    "destination",
    "routing_key",
    "payload",
    "payload_bytes",
    "content_type",
    "headers",
    "ordering_key",
    "priority",
    "deliver_at",
    "ttl_ms",
    "dedup_key",
];

/// The `id` and `created_at` of a row, which identify it even if its ID is reused. A receipt is a
/// JSON array of these pairs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Key(pub(super) i64, pub(super) String);

/// A row that has not been published.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) key: Key,
    /// The size of all values, in bytes.
    pub(super) size: usize,
    /// The size above which the values are not read.
    pub(super) size_max: usize,
    /// The values of [`COLUMNS`], as text or bytes.
    pub(super) values: Vec<Value>,
}

pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    /// Whether further rows are probably waiting.
    pub(super) is_full: bool,
}

/// The contents of the table, for monitoring.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) pending: u64,
    pub(super) failed: u64,
    /// The pending row with the lowest ID.
    pub(super) oldest: Option<Key>,
    /// The ID and the error of the failed row with the highest ID.
    pub(super) last_failed: Option<(i64, String)>,
}

/// A connection to the database of an outbox.
pub(super) struct Table {
    pub(super) db: Connection,
    /// The quoted name.
    name: String,
    /// The start of the query for a page.
    select: String,
    /// The condition under which this relay may read rows, and its parameters.
    pub(super) fence: (String, Vec<Value>),
    /// Whether a row can be read before it is on disk, as in MariaDB and MySQL without a binary
    /// log.
    pub(super) shows_unsynced_commits: bool,
    row_bytes_max: usize,
    /// The number of rows to request. It shrinks while rows are large.
    page_rows: usize,
    /// The limit of the `poll` setting.
    pub(super) poll_max: Duration,
    /// The published rows that could not be deleted. Pages leave them out, and their receipt stays.
    pub(super) undeleted: Vec<Key>,
    /// The rejected rows that could not be marked. Pages leave them out until they are retried.
    unmarked: Vec<Key>,
    /// The last error that concerned only some rows.
    row_error: Option<courant_sql::Error>,
}

/// The condition for a row that has not failed.
const PENDING: &str = "(o.error IS NULL OR o.error = '')";

impl Table {
    /// Connects, and verifies that the table has the expected columns.
    pub(super) async fn open(settings: &Settings) -> Result<Self> {
        let mut options = ConnectOptions::default();
        (options.create, options.settings) = (false, POSTGRES_SETTINGS);
        let mut db = Connection::connect_with(&settings.url, options).await?;
        let dialect = db.dialect();
        let row_bytes_max = configure(&mut db).await?;
        let shows_unsynced_commits =
            dialect == Dialect::MySql && db.query_one("SELECT @@log_bin", &[]).await?.int(0)? == 0;
        let mut poll_max = Duration::MAX;
        if settings.outbox.listen
            && let Err(error) = db.listen(settings.bare_table()).await
        {
            tracing::warn!("outbox {:?} polls instead of listening: {error}", settings.outbox.name);
            poll_max = UNNOTIFIED_POLL;
        }
        let name = dialect.quote(&settings.outbox.table)?;
        let select = select_sql(dialect, &name);
        let fence = Default::default();
        let mut table = Self {
            db,
            name,
            select,
            fence,
            shows_unsynced_commits,
            row_bytes_max,
            page_rows: PAGE_ROWS_MAX,
            poll_max,
            undeleted: Vec::new(),
            unmarked: Vec::new(),
            row_error: None,
        };
        table.select(&[], 0, 0).await?;
        Ok(table)
    }

    /// Describes the setting that keeps the database from syncing its commits, if there is one.
    pub(super) async fn sync_problem(&mut self) -> Result<Option<String>> {
        match self.db.check_sync().await {
            Err(error) if error.kind() == ErrorKind::UnsafeSetting => Ok(Some(error.to_string())),
            Err(error) if error.is_connection_lost() => Err(error.into()),
            _ => Ok(self.db.sync_warning().await),
        }
    }

    /// Describes the problem if row security applies, and its policies can hide a row. They show
    /// every row if they accept one whose columns are all `NULL`, unless they test for that value.
    pub(super) async fn visibility_problem(&mut self) -> Result<Option<String>> {
        if self.db.dialect() != Dialect::Postgres {
            return Ok(None);
        }
        let sql = "SELECT quote_ident(current_user), (SELECT format('SELECT 1 FROM \
            (SELECT (NULL::%s).*) %I WHERE (%s) AND %s', $1::text, relname, \
            COALESCE(string_agg(test, ' OR ') FILTER (WHERE polpermissive), 'false'), \
            COALESCE(string_agg(test, ' AND ') FILTER (WHERE NOT polpermissive), 'true')) \
            FROM pg_policy, pg_get_expr(polqual, polrelid) e, LATERAL (SELECT CASE WHEN \
            regexp_replace(e, 'current_setting[(]''[^'']*''::text, true[)] IS NULL', '', 'g') \
            ~ ' NULL[)]|DISTINCT FROM|COALESCE|CASE|NOT [(]EXISTS' \
            THEN 'false' ELSE e END AS test) q \
            WHERE polrelid = c.oid AND polcmd IN ('r', '*') AND EXISTS \
            (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(r, 'USAGE'))) \
            FROM pg_class c WHERE oid = $1::text::regclass AND row_security_active(oid)";
        let name = &self.name;
        let Some(row) = self.db.query_opt(sql, &[name.into()]).await? else { return Ok(None) };
        match self.db.query_opt(row.text(1)?, &[]).await {
            Ok(Some(_)) => return Ok(None),
            Err(error) if error.is_temporary() => return Err(error.into()),
            _ => {}
        }
        let user = row.text(0)?;
        Ok(Some(format!(
            "row security can hide rows from user {user}. Exempt the user from restrictive \
             policies, and run: CREATE POLICY courant_relay ON {name} TO {user} USING (true)"
        )))
    }

    /// Describes the first row that is set aside, if there is one.
    pub(super) fn row_problem(&self) -> Option<String> {
        let (id, problem) = match self.undeleted.first() {
            Some(key) => (key.0, "was published, but DELETE did not remove it"),
            None => (self.unmarked.first()?.0, "was rejected, but UPDATE did not set its error"),
        };
        let cause = self.row_error.as_ref().map_or_default(|error| format!(": {error}"));
        Some(format!(
            "row {id} {problem}{cause}. Look for an open transaction that locks it, and check the \
             table's triggers, foreign keys and row security policies"
        ))
    }

    /// Returns whether the relay can set further rows aside.
    pub(super) fn has_capacity(&self) -> bool {
        self.undeleted.len() + self.unmarked.len() < SET_ASIDE_MAX
    }

    /// Retries the rows that are set aside. They take turns, so that they cannot use up the time
    /// for the others. Returns true if it deleted the last published one.
    pub(super) async fn retry(&mut self) -> Result<bool> {
        self.unmarked.drain(..self.unmarked.len().min(RETRIES_MAX));
        if self.unmarked.is_empty() {
            self.row_error = None;
        }
        let mut keys = std::mem::take(&mut self.undeleted);
        let turn = keys.len().min(RETRIES_MAX);
        keys.rotate_right(turn);
        Ok(!keys.is_empty() && self.delete(&keys, true).await?)
    }

    /// Waits until `pause` has passed or a notification arrives.
    pub(super) async fn wait(&mut self, pause: Duration) {
        if pause.is_zero() {
            tokio::task::yield_now().await;
        } else {
            self.db.notified(pause).await;
        }
    }

    /// Reads the pending rows with the lowest IDs, except those for the `skipped` destinations.
    pub(super) async fn read(&mut self, skipped: &[String]) -> Result<Page> {
        let limit = self.page_rows;
        let mut rows = self.select(skipped, limit, SMALL_BYTES_MAX).await?;
        let (found, mut bytes) = (rows.len(), 0_usize);
        let fits = |row: &&Row| {
            bytes = bytes.saturating_add(row.size);
            bytes <= PAGE_BYTES_MAX
        };
        let fitting = rows.iter().take_while(fits).count().max(1);
        rows.truncate(fitting);
        self.page_rows = PAGE_ROWS_MAX.min(2 * if fitting < found { fitting } else { limit });
        let sizes = rows.iter().map(|row| row.size).filter(|size| *size <= self.row_bytes_max);
        if let Some(largest) = sizes.max().filter(|size| *size > SMALL_BYTES_MAX) {
            rows = self.select(skipped, fitting, largest).await?;
            // A larger row may have been committed between the two queries.
            let is_usable = |row: &&Row| row.size <= largest || row.size > row.size_max;
            let usable = rows.iter().take_while(is_usable).count();
            rows.truncate(usable);
        }
        Ok(Page { is_full: found == limit || rows.len() < found, rows })
    }

    /// Selects up to `limit` rows. Values of more than `bytes_max` are returned as `NULL`.
    async fn select(
        &mut self,
        skipped: &[String],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Row>> {
        let dialect = self.db.dialect();
        let number = |number| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
        let mut params = vec![number(bytes_max); COLUMNS.len()];
        let mut others = String::new();
        if !skipped.is_empty() {
            // Repeating names limits the number of different statements that are prepared.
            let count = skipped.len().next_power_of_two();
            params.extend(skipped.iter().cycle().take(count).map(Value::from));
            let destination = match dialect {
                // A collation can ignore trailing spaces and case.
                Dialect::MySql => "CAST(CONVERT(o.destination USING utf8mb4) AS BINARY)",
                _ => "o.destination",
            };
            others = format!(" AND {destination} NOT IN ({})", vec!["?"; count].join(", "));
        }
        let aside: Vec<_> =
            self.undeleted.iter().chain(&self.unmarked).map(|key| key.0.to_string()).collect();
        if !aside.is_empty() {
            others = format!("{others} AND o.id NOT IN ({})", aside.join(", "));
        }
        params.extend(self.fence.1.iter().cloned().chain([number(limit)]));
        let (select, fence) = (&self.select, &self.fence.0);
        let sql = format!("{select} WHERE {PENDING}{others}{fence} ORDER BY o.id LIMIT ?");
        let rows = self.db.query(&dialect.bind(&sql), &params).await.map_err(|error| {
            if !matches!(error.kind(), ErrorKind::MissingTable | ErrorKind::MissingColumn) {
                return error;
            }
            let word = schema::word(dialect);
            error.with_fix(format!("`courant sql schema {word} --outbox` prints its definition"))
        });
        let rows = rows.context("cannot read the outbox table")?;
        let convert = |row: courant_sql::Row| {
            let (key, size) = (key(&row)?, usize::try_from(row.int(2)?).unwrap_or(usize::MAX));
            let mut values = row.into_values();
            values.drain(..values.len().min(3));
            Ok(Row { key, size, size_max: self.row_bytes_max, values })
        };
        rows.into_iter().map(convert).collect()
    }

    /// Deletes exactly these rows, and returns true if none remains. It sets the others aside. It
    /// halves each part that fails, but in a retry only until it has tried the last rows.
    pub(super) async fn delete(&mut self, keys: &[Key], is_retry: bool) -> Result<bool> {
        let (mut parts, mut deleted) = (vec![keys], 0);
        for _ in 0..4 * if is_retry { RETRIES_MAX } else { keys.len() } {
            let Some(part) = parts.pop() else { break };
            match self.delete_unlocked(part).await.context("cannot delete published rows")? {
                Some(count) => deleted += count,
                None if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2))),
                None => {}
            }
        }
        if deleted == keys.len() as u64 {
            return Ok(true);
        }
        let remaining = self.find(keys, "").await?;
        self.undeleted.extend_from_slice(&remaining);
        Ok(remaining.is_empty())
    }

    /// Returns the number of deleted rows, or `None` if one of the rows made the statement fail.
    async fn delete_unlocked(&mut self, keys: &[Key]) -> Result<Option<u64>> {
        let dialect = self.db.dialect();
        // MySQL has `SKIP LOCKED` only in queries.
        let (keys, lock) = match dialect {
            Dialect::MySql => (serde_json::to_string(&self.find(keys, SKIP_LOCKED).await?)?, ""),
            _ => (serde_json::to_string(keys)?, SKIP_LOCKED),
        };
        let name = &self.name;
        let (join, created) = (join_sql(dialect, name, lock), created_sql(dialect));
        let sql = match dialect {
            // A cascade or a trigger can still wait for the locks of other rows.
            Dialect::Postgres => format!(
                "DELETE FROM {name} WHERE (SELECT set_config('lock_timeout', '1s', true)) <> '' \
                 AND id = ANY(ARRAY(SELECT o.id FROM {join} WHERE {created} = k ->> 1))"
            ),
            Dialect::MySql => format!(
                "DELETE o FROM {join} WHERE CAST({created} AS BINARY) = CAST(k.created AS BINARY)"
            ),
            Dialect::Sqlite | Dialect::Turso => format!(
                "DELETE FROM {name} WHERE id IN \
                 (SELECT o.id FROM {join} WHERE {created} = json_extract(k.value, '$[1]'))"
            ),
        };
        let has_row_locks = matches!(dialect, Dialect::Postgres | Dialect::MySql);
        match self.db.execute(&sql, &[keys.into()]).await {
            // Halving the rows would repeat the wait for each half.
            Err(error) if has_row_locks && error.kind() == ErrorKind::Busy => {
                self.row_error = Some(error);
                Ok(Some(0))
            }
            deleted => self.unless_row_error(deleted),
        }
    }

    /// Returns those of the rows that exist. With [`SKIP_LOCKED`], it omits locked ones.
    async fn find(&mut self, keys: &[Key], lock: &str) -> Result<Vec<Key>> {
        let dialect = self.db.dialect();
        let (join, created) = (join_sql(dialect, &self.name, lock), created_sql(dialect));
        let params = [Value::Text(serde_json::to_string(keys)?)];
        let rows = self.db.query(&format!("SELECT o.id, {created} FROM {join}"), &params).await?;
        let found = rows.iter().map(key).collect::<Result<HashSet<_>>>()?;
        Ok(keys.iter().filter(|key| found.contains(*key)).cloned().collect())
    }

    /// Turns an error that a constraint, a trigger or a value can cause into `None`.
    fn unless_row_error<T>(&mut self, result: Result<T, courant_sql::Error>) -> Result<Option<T>> {
        use ErrorKind::{Constraint, Invalid, Other, TooLarge};
        match result {
            Err(error) if matches!(error.kind(), Constraint | Invalid | Other | TooLarge) => {
                self.row_error = Some(error);
                Ok(None)
            }
            result => Ok(Some(result?)),
        }
    }

    /// Sets the `error` column of rows, and returns true if that worked for all. It removes the
    /// others from the list and sets them aside.
    pub(super) async fn mark(&mut self, rejected: &mut Vec<(Key, String)>) -> Result<bool> {
        if rejected.is_empty() {
            return Ok(true);
        }
        let keys: Vec<_> = rejected.iter().map(|(key, _)| key.clone()).collect();
        let unlocked = self.find(&keys, SKIP_LOCKED).await?;
        self.unmarked
            .extend(rejected.extract_if(.., |it| !unlocked.contains(&it.0)).map(|it| it.0));
        let sql = format!("UPDATE {} SET error = ? WHERE id = ?", self.name);
        let sql = self.db.dialect().bind(&sql);
        let update = |(key, error): &(Key, String)| {
            Statement::new(sql.as_str(), vec![error.into(), Value::Int(key.0)])
        };
        let mut parts = vec![std::mem::take(rejected)];
        while let Some(part) = parts.pop() {
            let statements: Vec<_> = part.iter().map(update).collect();
            // A row security policy can deny the update of a single row.
            let outcomes = match self.db.batch(&statements).await {
                Err(error) if error.kind() == ErrorKind::Permission => {
                    self.row_error = Some(error);
                    None
                }
                result => self.unless_row_error(result).context("cannot mark rejected rows")?,
            };
            if outcomes.is_none() && part.len() > 1 {
                parts.extend(part.into_iter().rev().map(|row| vec![row]));
                continue;
            }
            // A trigger can also skip a row without an error.
            let mut outcomes = outcomes.into_iter().flatten();
            for row in part {
                match outcomes.next() {
                    Some(outcome) if outcome.affected > 0 => rejected.push(row),
                    _ => self.unmarked.push(row.0),
                }
            }
        }
        Ok(rejected.len() == keys.len())
    }

    /// Returns the recent rows that an earlier relay has rejected, and that may be accepted now.
    pub(super) async fn retryable(&mut self) -> Result<Vec<Retryable>> {
        let (name, created) = (&self.name, created_sql(self.db.dialect()));
        let cast = if self.db.dialect() == Dialect::Postgres { "::text" } else { "" };
        let sql = format!(
            "SELECT o.id, {created}, o.destination{cast} FROM {name} o WHERE {} \
             ORDER BY o.id DESC LIMIT {ROWS_MAX}",
            Retryable::CONDITION
        );
        let rows = self.db.query(&sql, &[]).await.context("cannot read the outbox table")?;
        let since_ms = u64::try_from((Timestamp::now() - RETRY_FOR).as_millisecond()).ok();
        let recent = |row: &courant_sql::Row| {
            let key = key(row).ok().filter(|it| parse_time(&it.1) >= since_ms)?;
            let destination = str::from_utf8(row.get(2).as_bytes()?).ok()?.to_owned();
            Some(Retryable { destination, key, lacks_binding: false })
        };
        Ok(rows.iter().rev().filter_map(recent).collect())
    }

    /// Clears the `error` column of rows. It skips locked rows, and a page with a protected one.
    pub(super) async fn unmark(&mut self, keys: &[Key]) -> Result<()> {
        for part in keys.chunks(PAGE_ROWS_MAX) {
            let sql = format!("UPDATE {} SET error = NULL WHERE id = ?", self.name);
            let sql = self.db.dialect().bind(&sql);
            let update = |key: &Key| Statement::new(sql.as_str(), vec![Value::Int(key.0)]);
            let updates: Vec<_> = self.find(part, SKIP_LOCKED).await?.iter().map(update).collect();
            if !updates.is_empty() {
                let result = self.db.batch(&updates).await;
                self.unless_row_error(result).context("cannot retry rejected rows")?;
            }
        }
        Ok(())
    }

    /// Counts the rows, which reads the whole table.
    pub(super) async fn counts(&mut self) -> Result<Counts> {
        let (name, created) = (&self.name, created_sql(self.db.dialect()));
        let sql = format!("SELECT count(*), count(NULLIF(error, '')) FROM {name}");
        let row = self.db.query_one(&sql, &[]).await.context("cannot read the outbox table")?;
        let (all, failed) = (row.int(0)?.unsigned_abs(), row.int(1)?.unsigned_abs());
        let mut counts =
            Counts { pending: all.saturating_sub(failed), failed, ..Counts::default() };
        if counts.pending > 0 {
            let sql = format!(
                "SELECT o.id, {created} FROM {name} o WHERE {PENDING} ORDER BY o.id LIMIT 1"
            );
            counts.oldest = self.db.query_opt(&sql, &[]).await?.as_ref().map(key).transpose()?;
        }
        if failed > 0 {
            let sql = format!(
                "SELECT id, substr(error, 1, 1024) FROM {name} WHERE error <> '' \
                 ORDER BY id DESC LIMIT 1"
            );
            let row = self.db.query_opt(&sql, &[]).await?;
            let last = row.as_ref().map(key).transpose()?;
            counts.last_failed = last.map(|Key(id, error)| (id, error));
        }
        Ok(counts)
    }
}

/// Configures the session, and returns the size of the largest row that it can read.
async fn configure(db: &mut Connection) -> Result<usize> {
    if db.dialect() != Dialect::MySql {
        return Ok(ROW_BYTES_MAX);
    }
    // This level neither sees uncommitted rows nor locks the gaps in which rows are inserted.
    db.script("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    db.script("SET SESSION innodb_lock_wait_timeout = 1").await?;
    let packet = db.query_one("SELECT @@max_allowed_packet", &[]).await?.int(0)?;
    let packet = usize::try_from(packet).unwrap_or(usize::MAX);
    Ok(ROW_BYTES_MAX.min(packet.saturating_sub(PACKET_OVERHEAD_BYTES)))
}

/// Reads an integer and a text from the first two columns.
fn key(row: &courant_sql::Row) -> Result<Key> {
    let id = row.int(0).context("the id column must be an integer")?;
    let text = String::from_utf8_lossy(row.get(1).as_bytes().unwrap_or_default());
    Ok(Key(id, text.into_owned()))
}

/// Returns the expression for `created_at` as text, which does not depend on session settings.
fn created_sql(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Postgres => "COALESCE(to_json(o.created_at AT TIME ZONE 'UTC') #>> '{}', '')",
        Dialect::MySql => "COALESCE(CAST(o.created_at AS CHAR), '')",
        Dialect::Sqlite | Dialect::Turso => "COALESCE(CAST(o.created_at AS TEXT), '')",
    }
}

/// Returns a join from the IDs in a receipt `k` to the table `o`. It touches no other row, so it
/// never waits for an application's open transaction. `lock` applies where rows have locks.
fn join_sql(dialect: Dialect, name: &str, lock: &str) -> String {
    match dialect {
        // `OFFSET 0` forces one lookup per ID, whatever the table's statistics are.
        Dialect::Postgres => format!(
            "json_array_elements($1::text::json) k, LATERAL \
             (SELECT id, created_at FROM {name} WHERE id = (k ->> 0)::int8 OFFSET 0 {lock}) o"
        ),
        Dialect::MySql => format!(
            "JSON_TABLE(?, '$[*]' COLUMNS (id BIGINT PATH '$[0]', created VARCHAR(255) \
             PATH '$[1]')) k STRAIGHT_JOIN {name} o FORCE INDEX (PRIMARY) ON o.id = k.id {lock}"
        ),
        Dialect::Sqlite | Dialect::Turso => {
            format!("json_each(?) k CROSS JOIN {name} o ON o.id = json_extract(k.value, '$[0]')")
        }
    }
}

/// Returns the query for a page up to its `WHERE`. Every value is text or bytes, so that no value
/// can make the query fail.
fn select_sql(dialect: Dialect, name: &str) -> String {
    let (mut sizes, mut values) = (Vec::new(), Vec::new());
    // SQLite returns text as UTF-8, but casts it to a blob in the file's encoding.
    let cast = if dialect == Dialect::Sqlite { "TEXT" } else { "BLOB" };
    for column in COLUMNS {
        let value = match (dialect, column) {
            // When `tursodb` casts a blob, it replaces the bytes that are not valid UTF-8.
            (Dialect::Sqlite | Dialect::Turso, _) => format!(
                "CASE typeof(o.{column}) WHEN 'blob' THEN o.{column} \
                 ELSE CAST(o.{column} AS {cast}) END"
            ),
            (Dialect::Postgres, "deliver_at") => format!("to_json(o.{column}) #>> '{{}}'"),
            (Dialect::MySql, "priority" | "deliver_at" | "ttl_ms") => {
                format!("CAST(o.{column} AS CHAR)")
            }
            (Dialect::MySql, _) | (Dialect::Postgres, "payload_bytes") => format!("o.{column}"),
            (Dialect::Postgres, _) => format!("o.{column}::text"),
        };
        let size = match dialect {
            Dialect::Postgres => format!("octet_length({value})::int8"),
            _ => format!("octet_length(o.{column})"),
        };
        values.push(format!("CASE WHEN {size} <= ? THEN {value} END"));
        sizes.push(format!("COALESCE({size}, 0)"));
    }
    let (created, size, values) = (created_sql(dialect), sizes.join(" + "), values.join(", "));
    let index = if dialect == Dialect::MySql { " FORCE INDEX (PRIMARY)" } else { "" };
    format!("SELECT o.id, {created}, {size}, {values} FROM {name} o{index}")
}
