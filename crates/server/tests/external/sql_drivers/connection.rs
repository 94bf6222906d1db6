//! The behavior that `Connection` has on every database.

use std::time::Duration;

use courant_e2e::sql::{Database, DbServer, Kind};
use courant_sql::{Connection, Dialect, ErrorKind, Statement, Value};

use super::connect;

pub(super) async fn check(server: &DbServer) {
    let database = server.database().unwrap();
    let mut connection = connect(&database.url()).await.unwrap();
    connection.check_sync().await.unwrap();
    values(&mut connection).await;
    batches(&mut connection).await;
    transactions(&mut connection).await;
    statement_errors(&mut connection).await;
    match server.kind() {
        Kind::Sqlite => {}
        Kind::Turso => {
            connection.script("PRAGMA synchronous = OFF").await.unwrap();
            assert_eq!(connection.check_sync().await.unwrap_err().kind(), ErrorKind::UnsafeSetting);
        }
        Kind::Postgres => {
            postgres(&mut connection, &database).await;
            logins(server, &database).await;
        }
        Kind::Mariadb | Kind::Mysql => logins(server, &database).await,
    }
}

async fn values(connection: &mut Connection) {
    const MICROS: i64 = 951_827_696_000_007;
    let dialect = connection.dialect();
    let (blob, time, stored_time) = match dialect {
        Dialect::Postgres => ("BYTEA", "TIMESTAMPTZ", Value::Timestamp(MICROS)),
        Dialect::MySql => ("BLOB", "DATETIME(6)", Value::Timestamp(MICROS)),
        _ => ("BLOB", "TEXT", "2000-02-29 12:34:56.000007".into()),
    };
    let charset = if dialect == Dialect::MySql { "CHARACTER SET utf8mb4" } else { "" };
    let columns = format!("i BIGINT, f DOUBLE PRECISION, s TEXT {charset}, b {blob}, t {time}");
    let script = format!("CREATE TABLE v ({columns}); CREATE TABLE t (n INTEGER PRIMARY KEY)");
    connection.script(&script).await.unwrap();
    let (text, bytes) = ("'); DROP TABLE v; -- \\ \" ? :a $1 é🦀", (0..=255).collect::<Vec<u8>>());
    let full =
        vec![i64::MIN.into(), 1.5.into(), text.into(), bytes.into(), Value::Timestamp(MICROS)];
    let empty = vec![0.into(), Value::Null, "".into(), Vec::new().into(), Value::Null];
    for row in [&full, &empty] {
        let insert = dialect.bind("INSERT INTO v VALUES (?, ?, ?, ?, ?)");
        assert_eq!(connection.execute(&insert, row).await, Ok(1));
    }
    let rows = connection.query("SELECT * FROM v ORDER BY i", &[]).await.unwrap();
    assert_eq!(rows[0].values(), [&full[..4], &[stored_time]].concat());
    assert_eq!(rows[1].values(), empty);
    let sums = connection.query_one("SELECT count(*), sum(i) FROM v", &[]).await.unwrap();
    assert_eq!(sums.values(), [2.into(), i64::MIN.into()]);
    assert_eq!(connection.execute("UPDATE v SET i = i", &[]).await, Ok(2));
    assert_eq!(connection.execute("DELETE FROM v WHERE i = 1", &[]).await, Ok(0));
}

async fn numbers(connection: &mut Connection) -> Vec<i64> {
    let rows = connection.query("SELECT n FROM t ORDER BY n", &[]).await.unwrap();
    rows.iter().map(|row| row.int(0).unwrap()).collect()
}

async fn batches(connection: &mut Connection) {
    let dialect = connection.dialect();
    let insert = |n: i64| Statement::new(dialect.bind("INSERT INTO t VALUES (?)"), vec![n.into()]);
    let find = dialect.bind("SELECT n FROM t WHERE n = ?");
    let guard = |n: i64| Statement::guard(&find, vec![n.into()]);
    let select = Statement::new(&find, vec![1.into()]);
    let outcomes = connection.batch(&[insert(1), guard(1), select]).await.unwrap();
    assert_eq!((outcomes[0].affected, outcomes[1].rows.len(), outcomes[2].rows.len()), (1, 0, 1));
    for (failing, kind) in [(guard(9), ErrorKind::Guard), (insert(1), ErrorKind::Constraint)] {
        let error = connection.batch(&[insert(2), failing, insert(3)]).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert_eq!(numbers(connection).await, [1]);
    }
}

async fn transactions(connection: &mut Connection) {
    if connection.dialect() == Dialect::Turso {
        assert_eq!(connection.begin().await.unwrap_err().kind(), ErrorKind::Unsupported);
        return;
    }
    connection.begin().await.unwrap();
    connection.execute("INSERT INTO t VALUES (2)", &[]).await.unwrap();
    assert_eq!(connection.batch(&[]).await.unwrap_err().kind(), ErrorKind::Invalid);
    connection.rollback().await.unwrap();
    connection.begin().await.unwrap();
    connection.execute("INSERT INTO t VALUES (3)", &[]).await.unwrap();
    connection.execute("INSERT INTO t VALUES (1)", &[]).await.unwrap_err();
    connection.commit().await.unwrap_err();
    connection.begin().await.unwrap();
    connection.execute("INSERT INTO t VALUES (4)", &[]).await.unwrap();
    connection.commit().await.unwrap();
    assert_eq!(numbers(connection).await, [1, 4]);
}

async fn statement_errors(connection: &mut Connection) {
    for (sql, kind) in [
        ("SELECT n FROM missing", ErrorKind::MissingTable),
        ("SELECT missing FROM t", ErrorKind::MissingColumn),
        ("SELEC 1", ErrorKind::Other),
    ] {
        let error = connection.query(sql, &[]).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(!error.is_temporary() && !connection.is_broken());
    }
}

async fn postgres(connection: &mut Connection, database: &Database) {
    let ids = Value::Array(vec![1.into(), Value::Null, 4.into()]);
    let sql = "SELECT count(*), $2::jsonb FROM t WHERE n = ANY($1)";
    let row = connection.query_one(sql, &[ids, "[1,2]".into()]).await.unwrap();
    assert_eq!(row.values(), [2.into(), "[1, 2]".into()]);

    connection.listen("news").await.unwrap();
    assert!(!connection.notified(Duration::ZERO).await);
    let mut other = connect(&database.url()).await.unwrap();
    other.script("NOTIFY news").await.unwrap();
    assert!(connection.notified(Duration::from_secs(30)).await);

    // The first host does not exist.
    let hosts = database.url().replace('@', "@%2Fnonexistent,");
    let url = format!("{hosts}?target_session_attrs=primary&options=-csynchronous_commit%3Doff");
    let error = connect(&url).await.unwrap().check_sync().await.unwrap_err();
    assert!(error.to_string().contains("from the URL's options"), "{error}");
}

async fn logins(server: &DbServer, database: &Database) {
    let is_postgres = server.kind() == Kind::Postgres;
    let (show, socket, sleep) = if is_postgres {
        ("SHOW unix_socket_directories", "host", "SELECT pg_sleep(2)")
    } else {
        ("SELECT @@socket", "socket", "SELECT sleep(2)")
    };
    let path = server.admin(&database.name, show).unwrap();
    let mut local = connect(&format!("{}?{socket}={path}", database.url())).await.unwrap();
    local.set_timeout(Duration::from_millis(50));
    assert_eq!(local.query(sleep, &[]).await.unwrap_err().kind(), ErrorKind::Timeout);
    assert!(local.is_broken());

    // MySQL does not tell a user whether a database exists.
    let missing = if is_postgres { ErrorKind::MissingDatabase } else { ErrorKind::Permission };
    let with_password = |text: &str| Database { password: text.to_owned(), ..database.clone() };
    for (wrong, kind) in [
        (with_password("Wrong-51"), ErrorKind::Authentication),
        (with_password(""), ErrorKind::Authentication),
        (Database { name: "missing".to_owned(), ..database.clone() }, missing),
    ] {
        let error = connect(&wrong.url()).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(wrong.password.is_empty() || !format!("{error:?}").contains(&wrong.password));
    }
}
