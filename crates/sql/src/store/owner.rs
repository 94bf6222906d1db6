//! The statements on the owner row. Each commits by itself, so a frozen client holds no lock.

use std::time::Duration;

use courant_storage::tables::Owner;

use super::pool::{Group, Pool, TIMEOUT, timeout_for};
use super::schema::unusable;
use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};
use crate::value::Value;

/// A renewal on a silent connection fails early enough for another attempt within the lease.
const RENEW_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn fenced() -> Error {
    Error::new(ErrorKind::Guard, "another broker has taken over the database")
}

fn int(number: u64) -> Value {
    Value::Int(number.cast_signed())
}

pub(super) async fn read(pool: &Pool) -> Result<Owner, Error> {
    let sql = "SELECT owner, epoch, counter, version, state FROM courant_owner WHERE id = 1";
    let row = pool.get(Group::Lease, TIMEOUT).await?.query_opt(sql, &[]).await?;
    let row = row.ok_or_else(|| {
        let message = "the row of courant_owner was deleted. Restore the database from a backup";
        Error::new(ErrorKind::Corrupt, message)
    })?;
    Ok(Owner {
        owner: row.int(0)?.cast_unsigned(),
        epoch: row.int(1)?.cast_unsigned(),
        counter: row.int(2)?.cast_unsigned(),
        version: u32::try_from(row.int(3)?).unwrap_or(u32::MAX),
        state: row.bytes(4)?.to_vec(),
    })
}

/// Runs `UPDATE courant_owner SET {clauses}`, and returns whether the row matched.
async fn update(
    pool: &Pool,
    group: Group,
    timeout: Duration,
    clauses: &str,
    params: &[Value],
) -> Result<bool, Error> {
    let sql = pool.dialect().bind(&format!("UPDATE courant_owner SET {clauses} AND id = 1"));
    match pool.get(group, timeout).await?.execute(&sql, params).await {
        Ok(count) => Ok(count > 0),
        Err(error) => Err(match error.kind() {
            ErrorKind::Busy => error.context("cannot lock table courant_owner"),
            ErrorKind::Permission => unusable(pool.url(), "courant_owner", error),
            _ => error,
        }),
    }
}

pub(super) async fn take(
    pool: &Pool,
    owner: u64,
    seen: Option<(u64, u64)>,
) -> Result<Owner, Error> {
    let clauses = "owner = ?, epoch = epoch + 1 WHERE (owner = ? OR (epoch = ? AND counter = ?))";
    let (epoch, counter) = seen.map_or((Value::Null, Value::Null), |(e, c)| (int(e), int(c)));
    let params = [int(owner), int(owner), epoch, counter];
    let matched = update(pool, Group::Lease, TIMEOUT, clauses, &params).await?;
    // MySQL has no `RETURNING`. Only the owner changes the row, except for a takeover.
    let row = read(pool).await?;
    if matched && row.owner == owner { Ok(row) } else { Err(fenced()) }
}

pub(super) async fn renew(pool: &Pool, owner: u64) -> Result<(), Error> {
    // `SET GLOBAL` affects open connections, and `read_only` does not stop an administrator.
    if pool.dialect() == Dialect::MySql {
        let mut connection = pool.get(Group::Lease, RENEW_TIMEOUT).await?;
        connection.check_writable().await?;
        connection.check_sync().await?;
    }
    let clauses = "counter = counter + 1 WHERE owner = ?";
    if update(pool, Group::Lease, RENEW_TIMEOUT, clauses, &[int(owner)]).await? {
        return Ok(());
    }
    // This fails with a better explanation if the row was deleted.
    read(pool).await.and(Err(fenced()))
}

pub(super) async fn release(pool: &Pool, owner: u64) -> Result<(), Error> {
    let clauses = "owner = 0, epoch = epoch + 1 WHERE owner = ?";
    update(pool, Group::Lease, TIMEOUT, clauses, &[int(owner)]).await.map(drop)
}

pub(super) async fn keep(pool: &Pool, epoch: u64, version: u32, state: &[u8]) -> Result<(), Error> {
    let clauses = "version = ?, state = ? WHERE epoch = ?";
    let params = [version.into(), state.into(), int(epoch)];
    let matched = update(pool, Group::Write, timeout_for(state.len()), clauses, &params).await?;
    matched.then_some(()).ok_or_else(fenced)
}
