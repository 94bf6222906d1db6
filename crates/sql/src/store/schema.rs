//! The definition of the tables, their creation, and the checks at startup.

use courant_storage::tables::NO_TABLES;

use super::pool::{Group, Pool, TIMEOUT};
use crate::advice::MORE_CONNECTIONS;
use crate::connection::Connection;
use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};
use crate::url::Url;

/// The version of the tables' layout. It is independent of the format of the bytes in them.
pub const SCHEMA_VERSION: u32 = 1;

/// Brokers that start together can collide while they create the tables.
const CREATE_ATTEMPTS_MAX: u32 = 5;

const BY_HAND: &str = "run the statements that `courant sql schema URL` prints";

/// Returns the statements that create the tables of the WAL. They leave existing tables and data
/// unchanged. On PostgreSQL, the broker also creates one table per segment while it runs.
pub fn schema(dialect: Dialect) -> String {
    let (key, blob, empty, options) = match dialect {
        Dialect::Sqlite | Dialect::Turso => ("INTEGER", "BLOB", "x''", ""),
        Dialect::Postgres => ("BIGINT", "BYTEA", "''", ""),
        Dialect::MySql => ("BIGINT", "LONGBLOB", "''", " ENGINE = InnoDB ROW_FORMAT = DYNAMIC"),
    };
    let (insert, conflict) = match dialect {
        Dialect::Sqlite | Dialect::Turso => ("INSERT OR IGNORE", ""),
        Dialect::Postgres => ("INSERT", " ON CONFLICT DO NOTHING"),
        Dialect::MySql => ("INSERT IGNORE", ""),
    };
    let wal = if dialect == Dialect::Postgres {
        "-- The broker creates and drops the tables courant_wal_N next to courant_owner, so its user
-- needs the CREATE privilege on this schema."
            .to_owned()
    } else {
        format!(
            "CREATE TABLE IF NOT EXISTS courant_wal (
    id {key} NOT NULL PRIMARY KEY,
    heads {blob} NOT NULL,
    bodies {blob} NOT NULL
){options};"
        )
    };
    // The row comes last, so that it proves that everything else exists.
    format!(
        "{wal}

CREATE TABLE IF NOT EXISTS courant_owner (
    id INTEGER NOT NULL PRIMARY KEY,
    schema_version INTEGER NOT NULL,
    owner BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    counter BIGINT NOT NULL,
    version INTEGER NOT NULL,
    state {blob} NOT NULL
){options};

{insert} INTO courant_owner (id, schema_version, owner, epoch, counter, version, state)
VALUES (1, {SCHEMA_VERSION}, 0, 0, 0, 0, {empty}){conflict};
"
    )
}

pub(super) async fn prepare(pool: &Pool, migrate: bool) -> Result<(), Error> {
    let mut held = pool.get_or_create(Group::Lease, TIMEOUT, migrate).await?;
    let connection = &mut *held;
    let version = find_or_create(connection, migrate).await?;
    if version != i64::from(SCHEMA_VERSION) {
        let message = format!(
            "the tables have schema version {version}, but this version of Courant supports only \
             {SCHEMA_VERSION}. A newer Courant created or migrated them, so upgrade this broker"
        );
        return Err(Error::new(ErrorKind::NewerSchema, message));
    }
    probe(connection).await?;
    match pool.dialect() {
        Dialect::Postgres => {
            let namespace = check_postgres(connection).await?;
            let _ = pool.namespace.set(namespace);
            Ok(())
        }
        Dialect::MySql => check_engines(connection).await,
        Dialect::Sqlite | Dialect::Turso => Ok(()),
    }
}

/// Describes a setting that puts the messages or the application at risk.
pub(super) async fn warning(pool: &Pool) -> Result<Option<String>, Error> {
    let mut connection = pool.get(Group::Write, TIMEOUT).await?;
    let Some(namespace) = pool.namespace.get() else { return Ok(connection.sync_warning().await) };
    let sql = "SELECT min(pubname::text) FROM pg_publication_tables \
               WHERE tablename = 'courant_owner' AND quote_ident(schemaname) = $1";
    let row = connection.query_one(sql, &[namespace.into()]).await?;
    Ok(row.opt_text(0)?.map(|name| {
        format!(
            "publication {name:?} includes the broker's tables. The broker creates tables while \
             it runs, and a subscriber that lacks one stops replicating all tables. Give the \
             broker its own database, or publish only the application's tables"
        )
    }))
}

/// Describes a connection limit that is too low. This is not an error, as a pooler can hide it.
pub(super) async fn limit_warning(pool: &Pool) -> Result<Option<String>, Error> {
    // The pool has five connections, and the summary tables use one.
    const NEEDED: i64 = 6;
    let sql = match pool.dialect() {
        Dialect::Postgres => {
            "SELECT min(least(nullif(rolconnlimit, -1), nullif(datconnlimit, -1))) \
             FROM pg_roles, pg_database \
             WHERE rolname = session_user AND datname = current_database() AND NOT rolsuper"
        }
        Dialect::MySql => "SELECT @@max_user_connections",
        Dialect::Sqlite | Dialect::Turso => return Ok(None),
    };
    let limit = pool.get(Group::Lease, TIMEOUT).await?.query_one(sql, &[]).await?.opt_int(0)?;
    Ok(limit.filter(|limit| (1..NEEDED).contains(limit)).map(|limit| {
        format!(
            "the connection limit is {limit}, so deliveries and compaction can stall. \
             {MORE_CONNECTIONS}"
        )
    }))
}

/// Returns the schema version. If the tables exist, it runs no DDL and needs no such privilege.
async fn find_or_create(connection: &mut Connection, migrate: bool) -> Result<i64, Error> {
    let mut last_error = Error::new(ErrorKind::Busy, "the row of courant_owner did not appear");
    for _ in 0..CREATE_ATTEMPTS_MAX {
        // This order excludes rows that another broker has written since the version was read.
        let has_rows = has_wal_rows(connection).await?;
        if let Some(version) = stored_version(connection).await? {
            return Ok(version);
        }
        if has_rows {
            let message = "the database contains WAL data, but courant_owner is missing or empty. \
                           Restore all courant_* tables from one backup";
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        if !migrate {
            let message = format!(
                "{NO_TABLES} (courant_owner is missing or empty). Check the URL. To create them, \
                 set storage.migrate = true or {BY_HAND}"
            );
            return Err(Error::new(ErrorKind::MissingTable, message));
        }
        let Err(error) = connection.script(&schema(connection.dialect())).await else { continue };
        last_error = error.context("cannot create the tables");
        match last_error.kind() {
            ErrorKind::Constraint | ErrorKind::Busy => {}
            ErrorKind::Permission => {
                let last_error = match connection.dialect() {
                    Dialect::Postgres => last_error.with_only_fix("GRANT CREATE on the schema"),
                    Dialect::MySql => {
                        last_error.with_only_fix("GRANT CREATE and INSERT on the database")
                    }
                    Dialect::Sqlite | Dialect::Turso => last_error,
                };
                return Err(last_error.with_fix(format!("Or have an administrator {BY_HAND}")));
            }
            _ => break,
        }
    }
    Err(last_error)
}

async fn stored_version(connection: &mut Connection) -> Result<Option<i64>, Error> {
    let sql = "SELECT schema_version FROM courant_owner WHERE id = 1";
    match connection.query_opt(sql, &[]).await {
        Err(error) if error.is_missing_table() => Ok(None),
        Err(error) => Err(unusable(connection.url(), "courant_owner", error)),
        Ok(row) => row.map(|row| row.int(0)).transpose(),
    }
}

async fn has_wal_rows(connection: &mut Connection) -> Result<bool, Error> {
    let sql = if connection.dialect() == Dialect::Postgres {
        "SELECT 1 FROM pg_class WHERE relname ~ '^courant_wal_[0-9]+$' AND pg_table_is_visible(oid)"
    } else {
        "SELECT 1 FROM courant_wal"
    };
    match connection.query_opt(&format!("{sql} LIMIT 1"), &[]).await {
        Err(error) if error.is_missing_table() => Ok(false),
        Err(error) => Err(unusable(connection.url(), "courant_wal", error)),
        Ok(row) => Ok(row.is_some()),
    }
}

/// Names the table that a statement could not use, and the fix.
pub(super) fn unusable(url: &Url, table: &str, error: Error) -> Error {
    let error = error.context(format!("cannot use table {table}"));
    match error.kind() {
        ErrorKind::MissingTable | ErrorKind::MissingColumn => error.with_fix(
            "Compare the tables with the output of `courant sql schema URL`, or restore them from \
             a backup",
        ),
        ErrorKind::Permission if matches!(url.dialect(), Dialect::Postgres | Dialect::MySql) => {
            let privileges =
                if table == "courant_owner" { "SELECT, UPDATE" } else { "SELECT, INSERT, DELETE" };
            let user = url.user().filter(|user| !user.contains('.'));
            let user = user.and_then(|user| url.dialect().quote(user).ok());
            let user = user.as_deref().unwrap_or("USER");
            error.with_only_fix(format!("Run: GRANT {privileges} ON {table} TO {user}"))
        }
        _ => error,
    }
}

/// Runs statements that match no row, so that a missing column or privilege stops the startup and
/// not a later commit or compaction.
async fn probe(connection: &mut Connection) -> Result<(), Error> {
    const OWNER: [&str; 2] = [
        "SELECT owner, epoch, counter, version, state FROM courant_owner WHERE id = 0",
        "UPDATE courant_owner SET owner = 0, epoch = 0, counter = 0, version = 0 WHERE id = 0",
    ];
    const WAL: [&str; 3] = [
        "SELECT id, heads, bodies FROM courant_wal WHERE id = -1",
        "INSERT INTO courant_wal (id, heads, bodies) SELECT 0, '', '' FROM DUAL WHERE 1 = 0",
        "DELETE FROM courant_wal WHERE 1 = 0",
    ];
    let (owner, wal) = match connection.dialect() {
        Dialect::Postgres => (&OWNER[..], &WAL[..0]),
        Dialect::MySql => (&OWNER[..], &WAL[..]),
        Dialect::Sqlite | Dialect::Turso => (&OWNER[..1], &WAL[..1]),
    };
    for (table, statements) in [("courant_owner", owner), ("courant_wal", wal)] {
        for sql in statements {
            let result = connection.execute(sql, &[]).await;
            result.map_err(|error| unusable(connection.url(), table, error))?;
        }
    }
    Ok(())
}

/// Verifies that the user can create and drop the tables of segments, and returns their schema.
async fn check_postgres(connection: &mut Connection) -> Result<String, Error> {
    let sql = "SELECT o.relnamespace::regnamespace::text, quote_ident(current_user), \
               has_schema_privilege(o.relnamespace, 'CREATE'), o.relpersistence = 'p', \
               (SELECT min(pg_get_userbyid(s.relowner)::text) FROM pg_class s \
                WHERE s.relnamespace = o.relnamespace AND s.relname ~ '^courant_wal_[0-9]+$' \
                AND NOT pg_has_role(s.relowner, 'USAGE')) \
               FROM pg_class o WHERE o.oid = 'courant_owner'::regclass";
    let row = connection.query_one(sql, &[]).await?;
    let (namespace, user) = (row.text(0)?, row.text(1)?);
    if row.int(2)? == 0 {
        let message = format!(
            "user {user} lacks the privilege to create tables in schema {namespace}, and the \
             broker needs one table per WAL segment. Run: GRANT CREATE ON SCHEMA {namespace} TO \
             {user}"
        );
        return Err(Error::new(ErrorKind::Permission, message));
    }
    if row.int(3)? == 0 {
        let message = "table courant_owner is unlogged, so a crash would empty it. Run: ALTER \
                       TABLE courant_owner SET LOGGED";
        return Err(Error::new(ErrorKind::UnsafeSetting, message));
    }
    if let Some(other) = row.opt_text(4)? {
        let message = format!(
            "user {user} lacks the privilege to drop the tables courant_wal_N, which belong to \
             {other}. Connect as that user, or run ALTER TABLE courant_wal_N OWNER TO {user} for \
             each of them"
        );
        return Err(Error::new(ErrorKind::Permission, message));
    }
    Ok(namespace.to_owned())
}

async fn check_engines(connection: &mut Connection) -> Result<(), Error> {
    let sql = "SELECT table_name, engine FROM information_schema.tables \
               WHERE table_schema = DATABASE() AND table_name IN ('courant_owner', 'courant_wal') \
               AND engine <> 'InnoDB'";
    let Some(row) = connection.query_opt(sql, &[]).await? else { return Ok(()) };
    let (table, engine) = (row.text(0)?, row.text(1)?);
    let message = format!(
        "table {table} uses the engine {engine}, but the broker relies on InnoDB's transactions. \
         Run: ALTER TABLE {table} ENGINE = InnoDB"
    );
    Err(Error::new(ErrorKind::UnsafeSetting, message))
}
