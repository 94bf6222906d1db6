//! The behavior of connections that is specific to SQLite.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use courant_sql::{ConnectOptions, Connection, ErrorKind, Url};

pub(crate) fn url(file: &Path) -> Url {
    Url::parse(&format!("sqlite:{}", file.display())).unwrap()
}

#[tokio::test]
async fn a_new_file_is_private_synced_and_in_wal_mode() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.db");
    let mut connection = Connection::connect(&url(&file)).await.unwrap();
    let mode = connection.query_one("PRAGMA journal_mode", &[]).await.unwrap();
    assert_eq!(mode.text(0).unwrap(), "wal");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    connection.check_sync().await.unwrap();
    connection.script("PRAGMA synchronous = NORMAL").await.unwrap();
    assert_eq!(connection.check_sync().await.unwrap_err().kind(), ErrorKind::UnsafeSetting);
}

#[tokio::test]
async fn a_wrong_path_is_explained() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("text"), "Not a database. ".repeat(100)).unwrap();
    for (name, kind, cause) in [
        ("missing/a.db", ErrorKind::MissingDatabase, "directory"),
        ("a.db?mode=rw", ErrorKind::MissingDatabase, "file does not exist"),
        (".", ErrorKind::Url, "is a directory"),
        ("text", ErrorKind::Corrupt, "not a database"),
    ] {
        let error = Connection::connect(&url(&directory.path().join(name))).await.unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(cause), "{name}: {error:?}");
    }
}

#[tokio::test]
async fn a_writer_waits_for_the_lock_but_a_reader_does_not() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(&directory.path().join("a.db"));
    let mut options = ConnectOptions::default();
    options.lock_timeout = Duration::from_millis(20);
    let mut holder = Connection::connect(&url).await.unwrap();
    let mut patient = Connection::connect(&url).await.unwrap();
    let mut hasty = Connection::connect_with(&url, options).await.unwrap();
    holder.script("CREATE TABLE t (n INTEGER)").await.unwrap();
    holder.begin().await.unwrap();
    let insert = "INSERT INTO t VALUES (1)";
    let waiting = tokio::spawn(async move { patient.execute(insert, &[]).await });
    assert_eq!(hasty.execute(insert, &[]).await.unwrap_err().kind(), ErrorKind::Busy);
    assert!(hasty.query("SELECT n FROM t", &[]).await.unwrap().is_empty());
    holder.commit().await.unwrap();
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

#[tokio::test]
async fn a_timeout_or_a_dropped_call_breaks_the_connection() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(&directory.path().join("a.db"));
    let mut holder = Connection::connect(&url).await.unwrap();
    let mut timed = Connection::connect(&url).await.unwrap();
    let mut dropped = Connection::connect(&url).await.unwrap();
    holder.begin().await.unwrap();
    let short = Duration::from_millis(20);
    timed.set_timeout(short);
    assert_eq!(timed.begin().await.unwrap_err().kind(), ErrorKind::Timeout);
    assert!(tokio::time::timeout(short, dropped.begin()).await.is_err());
    for mut connection in [timed, dropped] {
        assert!(connection.is_broken());
        assert!(connection.query("SELECT 1", &[]).await.unwrap_err().is_connection_lost());
    }
}

#[tokio::test]
async fn secure_delete_is_not_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.db");
    std::fs::write(&path, "").unwrap();
    for (value, expected) in [("(1)", 1), ("=fast", 1), ("(OFF)", 0)] {
        let url = format!("sqlite:{}?_pragma=secure_delete{value}", path.display());
        let mut connection = Connection::connect(&Url::parse(&url).unwrap()).await.unwrap();
        let row = connection.query_one("PRAGMA secure_delete", &[]).await.unwrap();
        assert_eq!(row.int(0), Ok(expected), "{value}");
    }
}
