//! `SqlTables` on a server: the storage suite, fencing under a race, privileges and outages.

use std::sync::Arc;
use std::time::Duration;

use courant_e2e::broker::until;
use courant_e2e::client::Client;
use courant_e2e::sql::{Database, DbServer, Kind};
use courant_sql::{SqlTables, Url, schema};
use courant_storage::tables::{Row, Tables, TablesError, suite};

use super::{block_on, connect};

pub(super) fn check(server: &DbServer) {
    let database = server.database().unwrap();
    suite::run_all(&|| {
        empty(&database);
        let database = database.clone();
        Box::new(move || Ok(Arc::new(open(&database)) as Arc<dyn Tables>))
    })
    .unwrap();
    concurrent_starts(&database);
    largest_message(&database);
    if server.kind().has_users() {
        takeover_during_a_commit(&database);
        least_privileges(server);
        changed_password_while_idle(server);
    }
    match server.kind() {
        Kind::Postgres => {
            removal_during_a_dump(&database);
            separate_schemas(&database);
            mistaken_parameters(&database);
            locked_owner_row(&database);
            cost_of_a_direct_commit(server);
            changed_postgres_settings(server);
        }
        Kind::Mariadb | Kind::Mysql => {
            unsafe_mysql_settings(server, &database);
            errors_of_a_proxy(&database);
        }
        Kind::Sqlite | Kind::Turso => {}
    }
    disappearance(server, &database);
}

fn open(database: &Database) -> SqlTables {
    SqlTables::open(&Url::parse(&database.url()).unwrap(), true).unwrap()
}

/// Drops the tables, which is much faster than creating a database.
fn empty(database: &Database) {
    block_on(async {
        let mut connection = connect(&database.url()).await.unwrap();
        let sql = match database.kind {
            Kind::Postgres => "DROP SCHEMA public CASCADE; CREATE SCHEMA public",
            _ => "DROP TABLE IF EXISTS courant_wal; DROP TABLE IF EXISTS courant_owner",
        };
        connection.script(sql).await.unwrap();
        connection.close().await;
    });
}

/// Returns the owner of an empty store at epoch 1, with segment 1.
fn owned(database: &Database) -> SqlTables {
    empty(database);
    own(open(database))
}

fn own(tables: SqlTables) -> SqlTables {
    tables.prepare(true).unwrap();
    tables.take(1, Some((0, 0))).unwrap();
    tables.create(1).unwrap();
    tables
}

fn commit(tables: &SqlTables, number: u32) -> Result<(), TablesError> {
    tables.commit(1, 1, &row().map(|row| Row { number, ..row }))
}

fn row() -> [Row; 1] {
    [Row { number: 0, heads: vec![1], bodies: vec![2] }]
}

#[track_caller]
fn assert_fails(result: Result<(), TablesError>, cause: &str) {
    match result {
        Err(TablesError::Failed(why)) => assert!(why.contains(cause), "{why}"),
        other => panic!("expected an error about {cause:?}, got {other:?}"),
    }
}

fn concurrent_starts(database: &Database) {
    empty(database);
    let start = |id| {
        let tables = open(database);
        tables.prepare(true).unwrap();
        tables.take(id, Some((0, 0))).is_ok()
    };
    std::thread::scope(|scope| {
        let brokers = [1, 2, 3, 4].map(|id| scope.spawn(move || start(id)));
        assert_eq!(brokers.into_iter().map(|it| u8::from(it.join().unwrap())).sum::<u8>(), 1);
    });
}

/// The message is larger than the default packet limit of MariaDB. After the restart, it can come
/// only from the database.
pub(super) fn largest_message(database: &Database) {
    empty(database);
    let mut body = (0..251).collect::<Vec<u8>>().repeat((16 << 20) / 251 + 1);
    body.truncate(16 << 20);
    let broker = database.launch().unwrap().start().unwrap();
    let mut client = Client::connect(broker.address().unwrap()).unwrap();
    client.line("DECLARE queue:large").unwrap();
    client.publish("queue:large", &body).unwrap();
    broker.stop().unwrap();
    let broker = database.launch().unwrap().start().unwrap();
    let messages = Client::connect(broker.address().unwrap()).unwrap().drain("large").unwrap();
    assert!(messages.len() == 1 && messages[0].body[..] == body[..]);
    broker.stop().unwrap();
}

/// A commit that does not lock the owner row would miss a takeover that has yet to commit.
fn takeover_during_a_commit(database: &Database) {
    let tables = Arc::new(owned(database));
    let waiting = match database.kind {
        Kind::Postgres => "SELECT 1 FROM pg_locks WHERE NOT granted",
        _ => "SELECT 1 FROM information_schema.processlist WHERE info LIKE '%SHARE MODE'",
    };
    let committed = block_on(async {
        let mut rival = connect(&database.url()).await.unwrap();
        let mut observer = connect(&database.url()).await.unwrap();
        rival.begin().await.unwrap();
        rival.script("UPDATE courant_owner SET owner = 2, epoch = 2").await.unwrap();
        let tables = Arc::clone(&tables);
        let commit = std::thread::spawn(move || tables.commit(1, 1, &row()));
        // The commit's own time limit ends this loop.
        while !commit.is_finished() && observer.query(waiting, &[]).await.unwrap().is_empty() {}
        rival.commit().await.unwrap();
        commit.join().unwrap()
    });
    assert_eq!(committed, Err(TablesError::Fenced));
    assert_eq!(tables.read(1, 0..=0), Ok(Vec::new()));
}

/// An administrator creates the tables, and the broker gets the documented privileges one by one.
fn least_privileges(server: &DbServer) {
    let database = server.database().unwrap();
    let Database { name, user, .. } = &database;
    let (revoke, grants) = match server.kind() {
        Kind::Postgres => (
            format!("ALTER DATABASE {name} OWNER TO postgres"),
            [
                ("permission denied for table courant_owner", "SELECT, UPDATE ON courant_owner"),
                ("GRANT CREATE ON SCHEMA public TO", "CREATE ON SCHEMA public"),
            ],
        ),
        _ => (
            format!("REVOKE ALL ON {name}.* FROM {user}; GRANT SELECT ON {name}.* TO {user}"),
            [
                ("UPDATE command denied", "SELECT, UPDATE ON courant_owner"),
                ("INSERT command denied", "SELECT, INSERT, DELETE ON courant_wal"),
            ],
        ),
    };
    server.admin(name, &revoke).unwrap();
    assert_fails(open(&database).prepare(true), "courant sql schema");
    server.admin(name, &schema(Url::parse(&database.url()).unwrap().dialect())).unwrap();
    for (cause, grant) in grants {
        assert_fails(open(&database).prepare(false), cause);
        assert_fails(open(&database).prepare(false), &format!("GRANT {grant} TO"));
        server.admin(name, &format!("GRANT {grant} TO {user}")).unwrap();
    }
    let tables = open(&database);
    tables.prepare(false).unwrap();
    tables.take(1, Some((0, 0))).unwrap();
    tables.keep(1, 2, b"state").unwrap();
    tables.create(1).unwrap();
    tables.commit(1, 1, &row()).unwrap();
    assert_eq!(tables.read(1, 0..=0).unwrap(), row());
    tables.remove(1).unwrap();
    if server.kind() == Kind::Postgres {
        server.admin(name, "CREATE TABLE courant_wal_7 ()").unwrap();
        assert_fails(tables.prepare(false), "belong to postgres");
    }
}

fn removal_during_a_dump(database: &Database) {
    let tables = owned(database);
    block_on(async {
        let mut dump = connect(&database.url()).await.unwrap();
        dump.script("BEGIN; LOCK courant_wal_1 IN ACCESS SHARE MODE").await.unwrap();
        assert!(matches!(tables.remove(1), Err(TablesError::Unavailable(_))));
        tables.create(1).unwrap();
        tables.commit(1, 1, &row()).unwrap();
        dump.script("COMMIT").await.unwrap();
    });
    tables.remove(1).unwrap();
}

fn separate_schemas(database: &Database) {
    let public = owned(database);
    database.query("CREATE SCHEMA \"Other one\"").unwrap();
    let url = Url::parse(&format!("{}?search_path=%22Other%20one%22", database.url())).unwrap();
    let other = SqlTables::open(&url, true).unwrap();
    other.prepare(true).unwrap();
    other.take(2, Some((0, 0))).unwrap();
    other.create(1).unwrap();
    other.commit(1, 1, &row()).unwrap();
    assert_eq!(other.read(1, 0..=0).unwrap(), row());
    assert_eq!(public.read(1, 0..=0), Ok(Vec::new()));
}

fn mistaken_parameters(database: &Database) {
    for (parameter, cause) in [
        ("search_path=Up", "schema Up in search_path does not exist"),
        ("options=-csearch_path%3Dnone", "CREATE SCHEMA"),
        ("sslrootcert=/missing/ca.pem", "Check the path"),
    ] {
        let url = Url::parse(&format!("{}?{parameter}", database.url())).unwrap();
        assert_fails(SqlTables::open(&url, true).unwrap().prepare(true), cause);
    }
}

/// This waits for a lock timeout, so it runs only at full size.
fn locked_owner_row(database: &Database) {
    if courant_e2e::random::soak_seed().is_none() {
        return;
    }
    let tables = owned(database);
    block_on(async {
        let mut other = connect(&database.url()).await.unwrap();
        other.script("BEGIN; LOCK courant_owner").await.unwrap();
        let error = tables.renew(1).unwrap_err().to_string();
        assert!(error.contains("cannot lock table courant_owner"), "{error}");
    });
}

fn changed_password_while_idle(server: &DbServer) {
    let database = server.database().unwrap();
    let mut tables = own(open(&database));
    commit(&tables, 0).unwrap();
    let word = if server.kind() == Kind::Postgres { "PASSWORD" } else { "IDENTIFIED BY" };
    server.admin(&database.name, &format!("ALTER USER {} {word} 'new'", database.user)).unwrap();
    tables.set_idle_max(Duration::ZERO);
    commit(&tables, 1).unwrap();
    // This call needs a new connection.
    assert!(matches!(tables.heads(1, 0..=1), Err(TablesError::Unavailable(_))));
}

/// The server logs the duration of each step of each statement.
fn cost_of_a_direct_commit(server: &DbServer) {
    for mode in ["disable", "require"] {
        let database = server.database().unwrap();
        let logs = format!("ALTER ROLE {} SET log_min_duration_statement = 0", database.user);
        server.admin("postgres", &logs).unwrap();
        let url = Url::parse(&format!("{}?sslmode={mode}", database.url())).unwrap();
        let tables = own(SqlTables::open(&url, true).unwrap());
        commit(&tables, 0).unwrap();
        let start = server.log().len();
        commit(&tables, 1).unwrap();
        let log = server.log().split_off(start);
        let steps = log.split(" ms  ").skip(1).filter_map(|rest| rest.split(' ').next());
        assert_eq!(steps.collect::<Vec<_>>(), ["bind", "execute"], "{log}");
    }
}

fn changed_postgres_settings(server: &DbServer) {
    let database = server.database().unwrap();
    let admin = |sql: &str| server.admin(&database.name, sql).unwrap();
    admin(&format!("ALTER ROLE {} SET statement_timeout = '1min'", database.user));
    let tables = own(open(&database));
    admin(
        "ALTER TABLE courant_wal_1 ADD settings text DEFAULT \
         current_setting('synchronous_commit') || ' ' || current_setting('statement_timeout')",
    );
    for (number, value) in (0..).zip(["off", "on"]) {
        admin(&format!("ALTER SYSTEM SET synchronous_commit = {value}"));
        admin("SELECT pg_reload_conf()");
        until("the server has reloaded", || admin("SHOW synchronous_commit") == value);
        commit(&tables, number).unwrap();
    }
    assert_eq!(admin("SELECT DISTINCT settings FROM courant_wal_1"), "on 0");
}

fn errors_of_a_proxy(database: &Database) {
    for code in [2013, 9001] {
        let sql = format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {code}");
        let result = block_on(async { connect(&database.url()).await.unwrap().script(&sql).await });
        assert!(result.unwrap_err().is_temporary());
    }
}

fn unsafe_mysql_settings(server: &DbServer, database: &Database) {
    drop(owned(database));
    let mut settings = vec![("innodb_flush_log_at_trx_commit", 2), ("max_allowed_packet", 1 << 20)];
    // Only MySQL has a binary log by default.
    settings.extend((server.kind() == Kind::Mysql).then_some(("sync_binlog", 0)));
    for (setting, wrong) in settings {
        server.admin("mysql", &format!("SET GLOBAL {setting} = {wrong}")).unwrap();
        assert_fails(open(database).prepare(true), &format!("{setting} = {wrong}"));
        server.admin("mysql", &format!("SET GLOBAL {setting} = DEFAULT")).unwrap();
    }
    database.query("ALTER TABLE courant_wal ENGINE = MyISAM").unwrap();
    assert_fails(open(database).prepare(true), "ENGINE = InnoDB");
}

fn disappearance(server: &DbServer, database: &Database) {
    let tables = owned(database);
    let name = &database.name;
    if server.kind() == Kind::Postgres {
        server.admin("postgres", &format!("DROP DATABASE {name} (FORCE)")).unwrap();
    } else if server.kind().has_users() {
        server.admin("mysql", &format!("DROP DATABASE {name}")).unwrap();
    } else {
        empty(database);
    }
    // The first call may only find that its connection is closed.
    let mut result = Ok(());
    until("the commit fails permanently", || {
        result = tables.commit(1, 1, &row());
        !matches!(result, Err(TablesError::Unavailable(_)))
    });
    assert_fails(result, if server.kind().has_users() { "CREATE DATABASE" } else { "was dropped" });
    server.kill();
    for _ in 0..2 {
        let Err(TablesError::Unavailable(why)) = tables.renew(1) else { panic!("no outage") };
        assert!(why.contains(&database.address.to_string()), "{why}");
        assert!(!why.contains(&database.password), "{why}");
    }
}
