//! The statements on the rows of segments.
//!
//! PostgreSQL has one table per segment, because deleted rows would occupy their space until a
//! vacuum. The other databases reuse that space at once, and keep all rows in `courant_wal`.

use std::ops::RangeInclusive;
use std::time::Duration;

use courant_storage::tables::{BLOB_BYTES_MAX, NUMBER_MAX, Row};

use super::owner::fenced;
use super::pool::{Group, PACKET_BYTES_MIN, Pool, TIMEOUT, timeout_for};
use crate::dialect::Dialect;
use crate::durability::SYNCHRONOUS_COMMIT;
use crate::error::{Error, ErrorKind};
use crate::statement::Statement;
use crate::value::Value;

/// The most rows in one `INSERT`. Each number of rows is a separate prepared statement.
const INSERT_ROWS_MAX: usize = 32;

/// The most blob bytes in one `INSERT`, which must fit into one MySQL packet.
const INSERT_BYTES_MAX: usize = 3 << 20;

/// The most rows that one MySQL `DELETE` removes, which limits its undo log and its locks.
const DELETE_ROWS_MAX: u64 = 5000;

/// The most pages that SQLite moves while a commit waits for its turn.
const VACUUM_PAGES_MAX: i64 = 256;

/// The time limit for reading or removing rows, whose size is not known in advance.
const BULK_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = {
    assert!(2 * BLOB_BYTES_MAX <= INSERT_BYTES_MAX);
    assert!(INSERT_BYTES_MAX + INSERT_ROWS_MAX * 64 < PACKET_BYTES_MIN);
};

/// Returns the name of a segment's table on PostgreSQL.
fn table(pool: &Pool, segment: u32) -> String {
    match pool.namespace.get() {
        Some(namespace) => format!("{namespace}.courant_wal_{segment}"),
        None => format!("courant_wal_{segment}"),
    }
}

fn size(row: &Row) -> usize {
    row.heads.len() + row.bodies.len()
}

pub(super) async fn create(pool: &Pool, segment: u32) -> Result<(), Error> {
    if pool.dialect() != Dialect::Postgres {
        return Ok(());
    }
    let table = table(pool, segment);
    let mut connection = pool.get(Group::Write, TIMEOUT).await?;
    // `ALTER TABLE` on an existing table would wait for a running dump.
    let exists = "SELECT to_regclass($1::text) IS NOT NULL";
    if connection.query_one(exists, &[table.as_str().into()]).await?.int(0)? != 0 {
        return Ok(());
    }
    // Rows never change, so a vacuum would only block the drop. Compression is too slow.
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {table} (number integer PRIMARY KEY, heads bytea NOT NULL, \
         bodies bytea NOT NULL) WITH (toast_tuple_target = 8160, autovacuum_enabled = false, \
         toast.autovacuum_enabled = false); \
         ALTER TABLE {table} ALTER heads SET STORAGE EXTERNAL, ALTER bodies SET STORAGE EXTERNAL"
    );
    match connection.script(&sql).await {
        // An earlier attempt, whose connection was lost, has created it in the meantime.
        Err(error) if error.kind() == ErrorKind::Constraint => Ok(()),
        result => result.map_err(|error| error.context(format!("cannot create table {table}"))),
    }
}

pub(super) async fn commit(
    pool: &Pool,
    epoch: u64,
    segment: u32,
    rows: &[Row],
) -> Result<(), Error> {
    let timeout = timeout_for(rows.iter().map(size).sum());
    let epoch = Value::Int(epoch.cast_signed());
    if pool.dialect() != Dialect::Postgres {
        let statements = inserts(pool.dialect(), epoch, segment, rows);
        return pool.get(Group::Write, timeout).await?.batch(&statements).await.map(drop);
    }
    // A single statement commits by itself, so the lock never waits for this client. A reload or
    // another client of a pooler may have turned off `synchronous_commit` since it was checked.
    let sql = format!(
        "WITH mine AS (SELECT set_config('synchronous_commit', {SYNCHRONOUS_COMMIT}, true) \
         FROM courant_owner WHERE id = 1 AND epoch = $1 FOR SHARE) \
         INSERT INTO {} (number, heads, bodies) \
         SELECT r.* FROM mine, unnest($2::int4[], $3::bytea[], $4::bytea[]) AS r",
        table(pool, segment)
    );
    let params = [
        epoch,
        Value::Array(rows.iter().map(|row| row.number.into()).collect()),
        Value::Array(rows.iter().map(|row| row.heads.clone().into()).collect()),
        Value::Array(rows.iter().map(|row| row.bodies.clone().into()).collect()),
    ];
    let mut connection = pool.get(Group::Write, timeout).await?;
    match connection.execute(&sql, &params).await {
        Ok(0) => Err(fenced()),
        Ok(_) => Ok(()),
        // A new owner may have dropped the segment.
        Err(error) if error.is_missing_table() => {
            let sql = "SELECT 1 FROM courant_owner WHERE id = 1 AND epoch = $1";
            let is_owner = connection.query_opt(sql, &params[..1]).await?.is_some();
            Err(if is_owner { error } else { fenced() })
        }
        Err(error) => Err(error),
    }
}

/// Returns the transaction that inserts rows into `courant_wal` if the epoch is still current.
fn inserts(dialect: Dialect, epoch: Value, segment: u32, rows: &[Row]) -> Vec<Statement> {
    let lock = if dialect == Dialect::MySql { " LOCK IN SHARE MODE" } else { "" };
    let guard = format!("SELECT 1 FROM courant_owner WHERE id = 1 AND epoch = ?{lock}");
    let mut statements = vec![Statement::guard(guard, vec![epoch])];
    let mut rest = rows;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take(INSERT_ROWS_MAX).take_while(|row| {
            bytes += size(row);
            bytes <= INSERT_BYTES_MAX
        });
        let (now, later) = rest.split_at(fitting.count().max(1));
        let more = ", (?, ?, ?)".repeat(now.len() - 1);
        let sql = format!("INSERT INTO courant_wal (id, heads, bodies) VALUES (?, ?, ?){more}");
        let values = now.iter().flat_map(|row| {
            let key = Value::Int(Row::key(segment, row.number));
            [key, row.heads.clone().into(), row.bodies.clone().into()]
        });
        statements.push(Statement::new(sql, values.collect()));
        rest = later;
    }
    statements
}

/// Reads rows. `columns` is `heads` or `heads, bodies`.
///
/// A proxy can send a query to a replica that lags. A row therefore counts as missing only if a
/// transaction on the write connection does not find it either.
pub(super) async fn read(
    pool: &Pool,
    segment: u32,
    numbers: RangeInclusive<u32>,
    columns: &str,
) -> Result<Vec<Row>, Error> {
    let mut rows = select(pool, Group::Read, segment, numbers.clone(), columns).await?;
    let found = rows.iter().zip(numbers.clone()).take_while(|(row, at)| row.number == *at).count();
    if let Some(gap) = numbers.clone().nth(found)
        && pool.dialect() != Dialect::Sqlite
    {
        rows.truncate(found);
        rows.extend(select(pool, Group::Write, segment, gap..=*numbers.end(), columns).await?);
    }
    Ok(rows)
}

async fn select(
    pool: &Pool,
    group: Group,
    segment: u32,
    numbers: RangeInclusive<u32>,
    columns: &str,
) -> Result<Vec<Row>, Error> {
    let is_postgres = pool.dialect() == Dialect::Postgres;
    let (table, key, base) = if is_postgres {
        (table(pool, segment), "number", 0)
    } else {
        ("courant_wal".to_owned(), "id", Row::key(segment, 0))
    };
    let sql = format!("SELECT {key}, {columns} FROM {table} WHERE {key} >= ? AND {key} <= ?");
    let sql = pool.dialect().bind(&sql);
    let mut connection = pool.get(group, BULK_TIMEOUT).await?;
    let mut ranges = vec![(*numbers.start(), (*numbers.end()).min(NUMBER_MAX))];
    ranges.retain(|(first, last)| first <= last);
    let mut rows = Vec::new();
    while let Some((first, last)) = ranges.pop() {
        let params = [Value::Int(base + i64::from(first)), Value::Int(base + i64::from(last))];
        let found = if group == Group::Read {
            connection.query(&sql, &params).await
        } else {
            let outcomes = connection.batch(&[Statement::new(&sql, params.into())]).await;
            outcomes.map(|mut all| all.pop().unwrap_or_default().rows)
        };
        match found {
            Ok(found) => {
                for row in found {
                    rows.push(convert(row, base)?);
                }
            }
            Err(error) if is_postgres && error.is_missing_table() => {
                // The segment counts as empty only while the rest of the store exists.
                connection.query("SELECT 1 FROM courant_owner", &[]).await?;
            }
            // A libSQL server limits the size of a response.
            Err(error) if error.kind() == ErrorKind::TooLarge && first < last => {
                let middle = first.midpoint(last);
                ranges.extend([(middle + 1, last), (first, middle)]);
            }
            Err(error) => return Err(error),
        }
    }
    // `ORDER BY` could make the server sort the blobs themselves.
    rows.sort_by_key(|row| row.number);
    Ok(rows)
}

fn convert(mut row: crate::value::Row, base: i64) -> Result<Row, Error> {
    let number = u32::try_from(row.int(0)? - base)
        .map_err(|_| Error::new(ErrorKind::Corrupt, "a row of the WAL has an invalid number"))?;
    // A value of another type fails the store's checksum.
    let mut blob = |column| row.take(column).into_bytes().map_or_default(Vec::from);
    Ok(Row { number, heads: blob(1), bodies: blob(2) })
}

pub(super) async fn remove(pool: &Pool, segment: u32) -> Result<(), Error> {
    const DELETE: &str = "DELETE FROM courant_wal WHERE id >= ? AND id <= ?";
    let range = [0, NUMBER_MAX].map(|number| Value::Int(Row::key(segment, number)));
    let mut connection = pool.get(Group::Cleanup, BULK_TIMEOUT).await?;
    match pool.dialect() {
        Dialect::Postgres => {
            connection.script(&format!("DROP TABLE IF EXISTS {}", table(pool, segment))).await
        }
        Dialect::MySql => {
            let sql = format!("{DELETE} ORDER BY id LIMIT {DELETE_ROWS_MAX}");
            while connection.execute(&sql, &range).await? == DELETE_ROWS_MAX {}
            Ok(())
        }
        Dialect::Turso => connection.execute(DELETE, &range).await.map(drop),
        Dialect::Sqlite => {
            let free = "SELECT freelist_count FROM pragma_freelist_count, pragma_auto_vacuum \
                        WHERE auto_vacuum = 2";
            let unused = connection.query_opt(free, &[]).await?.map_or(Ok(0), |row| row.int(0))?;
            connection.execute(DELETE, &range).await?;
            drop(connection);
            shrink(pool, unused).await
        }
    }
}

/// Returns pages of a SQLite file to the file system. The caller passes those that stayed free
/// since the previous removal. The pages that it has just freed remain for the next segment, so
/// that a steady load moves no data.
async fn shrink(pool: &Pool, pages: i64) -> Result<(), Error> {
    if pages < VACUUM_PAGES_MAX {
        return Ok(());
    }
    let sql = format!("PRAGMA incremental_vacuum({VACUUM_PAGES_MAX})");
    for _ in 0..pages / VACUUM_PAGES_MAX {
        pool.get(Group::Cleanup, BULK_TIMEOUT).await?.execute(&sql, &[]).await?;
    }
    // Only a checkpoint truncates the file.
    pool.get(Group::Cleanup, BULK_TIMEOUT).await?.script("PRAGMA wal_checkpoint(PASSIVE)").await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows_per_insert(count: u32, blob_bytes: usize) -> Vec<usize> {
        let blob = vec![0; blob_bytes];
        let row = |number| Row { number, heads: blob.clone(), bodies: blob.clone() };
        let rows: Vec<_> = (0..count).map(row).collect();
        let statements = inserts(Dialect::MySql, Value::Int(1), 1, &rows);
        statements[1..].iter().map(|statement| statement.params.len() / 3).collect()
    }

    #[test]
    fn a_commit_is_split_by_rows_and_by_bytes() {
        assert_eq!(rows_per_insert(70, 10), [32, 32, 6]);
        assert_eq!(rows_per_insert(7, BLOB_BYTES_MAX / 2), [3, 3, 1]);
        assert_eq!(rows_per_insert(2, BLOB_BYTES_MAX), [1, 1]);
    }
}
