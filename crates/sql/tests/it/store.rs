//! `SqlTables` on SQLite.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use courant_sql::{Connection, Dialect, SqlTables, schema};
use courant_storage::tables::{Row, Tables, TablesError, suite};

use crate::sqlite::url;

fn prepared(file: &Path) -> SqlTables {
    let tables = SqlTables::open(&url(file), true).unwrap();
    tables.prepare(true).unwrap();
    tables
}

async fn script(file: &Path, sql: &str) {
    let mut connection = Connection::connect(&url(file)).await.unwrap();
    connection.script(sql).await.unwrap();
    connection.close().await;
}

#[track_caller]
fn assert_fails<T>(result: Result<T, TablesError>, cause: &str) {
    match result.map(drop) {
        Err(TablesError::Failed(why)) => assert!(why.contains(cause), "{why}"),
        other => panic!("expected an error about {cause:?}, got {other:?}"),
    }
}

fn rows(count: u32, bytes: usize) -> Vec<Row> {
    (0..count).map(|number| Row { number, heads: vec![1], bodies: vec![2; bytes] }).collect()
}

#[test]
fn sqlite_passes_the_storage_suite() {
    let (directory, count) = (tempfile::tempdir().unwrap(), Cell::new(0));
    suite::run_all(&|| {
        let url = url(&directory.path().join(format!("{}.db", count.replace(count.get() + 1))));
        Box::new(move || Ok(Arc::new(SqlTables::open(&url, true).unwrap()) as Arc<dyn Tables>))
    })
    .unwrap();
}

/// This also uses and drops the tables on the thread of a runtime.
#[tokio::test]
async fn without_migration_the_tables_must_come_from_the_schema() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.db");
    let tables = SqlTables::open(&url(&file), false).unwrap();
    assert_fails(tables.prepare(true), "does not exist");
    assert!(!file.exists());
    script(&file, "CREATE TABLE other (n INTEGER)").await;
    assert_fails(tables.prepare(true), "courant sql schema");
    script(&file, &schema(Dialect::Sqlite)).await;
    tables.prepare(true).unwrap();
    assert_eq!(tables.take(1, Some((0, 0))).unwrap().epoch, 1);
    script(&file, &schema(Dialect::Sqlite)).await;
    assert_eq!(tables.owner().unwrap().epoch, 1);
}

#[tokio::test]
async fn damaged_or_newer_tables_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    for (name, damage, cause) in [
        ("a.db", "UPDATE courant_owner SET schema_version = 2", "schema version 2"),
        ("b.db", "DELETE FROM courant_owner", "contains WAL data"),
        ("c.db", "DROP TABLE courant_wal", "no such table: courant_wal"),
    ] {
        let file = directory.path().join(name);
        prepared(&file).commit(0, 1, &rows(1, 1)).unwrap();
        script(&file, damage).await;
        assert_fails(SqlTables::open(&url(&file), true).unwrap().prepare(true), cause);
    }
}

#[test]
fn a_commit_to_a_deleted_file_fails() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.db");
    let tables = prepared(&file);
    std::fs::remove_file(&file).unwrap();
    assert_fails(tables.commit(0, 1, &rows(1, 1)), "deleted or replaced");
    assert_fails(tables.commit(0, 1, &rows(1, 1)), "does not exist");
    assert!(!file.exists());
}

#[test]
fn an_owner_is_gone_once_its_process_has_closed_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.db");
    let (owner, standby) = (prepared(&file), prepared(&file));
    assert!(!standby.owner_is_gone(), "a missing lock file proves nothing");
    owner.take(1, Some((0, 0))).unwrap();
    assert_eq!(standby.take(2, None), Err(TablesError::Fenced));
    assert!(!standby.owner_is_gone());
    drop(owner);
    assert!(standby.owner_is_gone());
}

#[test]
fn the_file_shrinks_when_segments_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.db");
    let (tables, segment) = (prepared(&file), rows(8, 512 << 10));
    for id in 1..=6 {
        tables.commit(0, id, &segment).unwrap();
    }
    for id in 1..=5 {
        tables.remove(id).unwrap();
    }
    assert!(tables.read(6, 0..=7).is_ok_and(|read| read == segment));
    // One segment is live, one stays free for reuse, and the rest is returned in steps of 4 MiB.
    let bytes = file.metadata().unwrap().len();
    assert!(bytes < 13 << 20, "{bytes}");
}
