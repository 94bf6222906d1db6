//! Tests `storage.url` against real database servers: a short fault campaign, and the errors that
//! keep a broker from starting. `cargo xtask sql` runs the campaign at full size.

use std::process::Command;

use courant_e2e::cli::{self, ENDS_WITHIN};
use courant_e2e::client::Client;
use courant_e2e::random::seed;
use courant_e2e::sql::faults::{self, Plan};
use courant_e2e::sql::{Database, DbServer, Kind, Setup};
use courant_e2e::{binary, server::Launch};
use indicatif::ProgressBar;

/// Most of this test is the wait for a lease, so all databases and faults share one run.
#[test]
fn nothing_is_lost_or_duplicated_by_kills_cuts_takeovers_and_outages() {
    let plan = Plan {
        databases: Kind::IN_CI.to_vec(),
        kills: 1,
        owners: 2,
        cuts: 12,
        restarts: 1,
        dumps: 1,
        stores: 2,
        at_once: true,
        any_time: true,
        seed: seed(),
    };
    let figures = faults::run(&plan, &ProgressBar::hidden()).unwrap_or_else(|e| panic!("{e:#}"));
    let mut text = Vec::new();
    figures.show(&mut text).unwrap();
    eprintln!("{}", String::from_utf8_lossy(&text));
    assert!(figures.is_good());
}

/// Verifies that a broker does not start, that its error contains every part of `cause`, and that
/// its most detailed log does not contain the password.
#[track_caller]
fn assert_fails(launch: Launch, password: &str, cause: &[&str]) {
    let broker = launch.with("COURANT_LOG_LEVEL", &"trace").spawn().unwrap();
    let stdout = broker.stdout_line(ENDS_WITHIN).unwrap();
    assert_eq!(stdout, None, "the broker started");
    let exit = broker.wait_exit(ENDS_WITHIN).unwrap();
    assert!(matches!(exit.status.code(), Some(1 | 2)), "{}: {}", exit.status, exit.stderr);
    let error = exit.stderr.lines().rev().take(3).collect::<Vec<_>>().join("\n");
    for part in cause {
        assert!(error.contains(part), "{part:?} is not in: {error}");
    }
    assert!(!exit.stderr.contains(password), "{}", exit.stderr);
}

#[track_caller]
fn assert_rejected(database: &Database, cause: &[&str]) {
    assert_fails(database.launch().unwrap(), &database.password, cause);
}

/// Uses a database, and then breaks it in the ways that all products have in common.
fn check_common_errors(server: &DbServer) {
    let database = server.database().unwrap();
    let launch = || database.launch().unwrap();
    if server.kind() == Kind::Sqlite {
        std::fs::write(&database.file, "").unwrap();
    }
    let unmigrated = launch().with("COURANT_STORAGE_MIGRATE", &false);
    assert_fails(unmigrated, &database.password, &["courant sql schema"]);

    let owner = launch().with("COURANT_LOG_LEVEL", &"trace").start().unwrap();
    let mut client = Client::connect(owner.address().unwrap()).unwrap();
    // Neither a name nor a body can become a part of a statement.
    let (queue, body) = ("x');--", b"'); DROP TABLE courant_owner; -- \\ \0 \xff");
    client.line(&format!("DECLARE queue:{queue}")).unwrap();
    client.publish(&format!("queue:{queue}"), body).unwrap();
    assert_rejected(&database, &["another broker", "standby"]);
    let log = owner.stop().unwrap().stderr;
    assert!(!log.contains(&database.password), "{log}");
    let owner = launch().with("COURANT_STORAGE_MIGRATE", &false).start().unwrap();
    let messages = Client::connect(owner.address().unwrap()).unwrap().drain(queue).unwrap();
    assert_eq!(messages.iter().map(|message| &message.body[..]).collect::<Vec<_>>(), [body]);
    owner.stop().unwrap();

    database.query("UPDATE courant_owner SET version = 999").unwrap();
    assert_rejected(&database, &["999", "newer"]);
    database.query("UPDATE courant_owner SET schema_version = 998").unwrap();
    assert_rejected(&database, &["998", "newer"]);

    check_removal(server);
    if server.kind() != Kind::Sqlite {
        server.kill();
        let impatient = launch().with("COURANT_STORAGE_OUTAGE_MAX", &"1s");
        assert_fails(
            impatient,
            &database.password,
            &["cannot connect", &database.address.to_string()],
        );
    }
}

/// Removes the database of a running broker.
fn check_removal(server: &DbServer) {
    let database = server.database().unwrap();
    let broker = database.launch().unwrap().with("COURANT_STORAGE_OUTAGE_MAX", &"1s");
    let broker = broker.start().unwrap();
    let name = &database.name;
    let (removed, cause) = match server.kind() {
        Kind::Sqlite => (std::fs::remove_file(&database.file).map_err(Into::into), "deleted"),
        Kind::Turso => (database.query("DROP TABLE courant_owner").map(drop), "no such table"),
        Kind::Postgres => {
            (server.admin("postgres", &format!("DROP DATABASE {name} (FORCE)")).map(drop), "exist")
        }
        _ => (server.admin("mysql", &format!("DROP DATABASE {name}")).map(drop), "exist"),
    };
    removed.unwrap();
    let exit = broker.wait_exit(ENDS_WITHIN).unwrap();
    assert_eq!(exit.status.code(), Some(1), "{}", exit.stderr);
    let log = exit.stderr;
    // MySQL reports the missing table, or the missing database if the broker has reconnected.
    let has_cause = log.contains(cause) || log.contains("Unknown database");
    assert!(has_cause && !log.contains(&database.password), "{log}");
}

fn check_login_errors(server: &DbServer, denied: &str) {
    let database = server.database().unwrap();
    let password = "Wrong-pass-51".to_owned();
    assert_rejected(&Database { password, ..database.clone() }, &["password", &database.user]);
    assert_rejected(&Database { name: "missing".to_owned(), ..database.clone() }, &["missing"]);
    let Database { name, user, .. } = &database;
    let revoke = match server.kind() {
        Kind::Postgres => format!("ALTER DATABASE {name} OWNER TO postgres"),
        _ => format!("REVOKE CREATE ON {name}.* FROM {user}"),
    };
    server.admin(name, &revoke).unwrap();
    assert_rejected(&database, &[denied]);
}

#[test]
fn sqlite_errors_name_their_cause() {
    let server = DbServer::start(Kind::Sqlite).unwrap();
    let database = server.database().unwrap();
    std::fs::write(&database.file, "This is not a database. ".repeat(100)).unwrap();
    assert_rejected(&database, &["not a database"]);
    check_common_errors(&server);
}

#[test]
fn postgres_errors_name_their_cause() {
    let server = DbServer::start(Kind::Postgres).unwrap();
    check_login_errors(&server, "permission denied");
    check_common_errors(&server);
    let unsynced = Setup::new(Kind::Postgres).set("fsync=off").start().unwrap();
    assert_rejected(&unsynced.database().unwrap(), &["fsync", "off"]);
}

#[test]
fn mysql_errors_name_their_cause() {
    let kinds = Kind::under_test().into_iter();
    for kind in kinds.filter(|kind| matches!(kind, Kind::Mariadb | Kind::Mysql)) {
        let server = DbServer::start(kind).unwrap();
        check_login_errors(&server, "CREATE command denied");
        let setting = "innodb_flush_log_at_trx_commit";
        server.admin("mysql", &format!("SET GLOBAL {setting} = 2")).unwrap();
        assert_rejected(&server.database().unwrap(), &[setting, "2"]);
        server.admin("mysql", &format!("SET GLOBAL {setting} = 1")).unwrap();
        check_common_errors(&server);
    }
}

#[test]
fn turso_errors_name_their_cause() {
    check_common_errors(&DbServer::start(Kind::Turso).unwrap());
}

#[test]
fn a_wrong_url_is_explained_without_its_password() {
    let directory = tempfile::tempdir().unwrap();
    for (url, cause) in [
        ("oracle://app:Hunter2@127.0.0.1:0/db", "postgres://"),
        ("postgres://app:Hunter2@127.0.0.1:port/db", "port"),
        ("postgres://app:Hunter2@127.0.0.1:0/db?sslmode=sometimes", "sslmode"),
        ("mysql://app:Hunter2@127.0.0.1:0", "database"),
        ("app:Hunter2@127.0.0.1:0/db", "postgres://"),
    ] {
        let launch = Launch::new(directory.path()).unwrap().arguments(&["--storage-url", url]);
        assert_fails(launch, "Hunter2", &[cause]);
    }
}

#[test]
fn the_configuration_is_shown_without_the_password() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("courant.toml");
    for url in [
        "postgres://app:Hunter2@127.0.0.1:0/db",
        "postgres://app@127.0.0.1:0/db?password=Hunter2",
        "mysql://app:Hunter2@127.0.0.1:0/db",
        "http://127.0.0.1:0?authToken=Hunter2",
        "postgres://app:Hunter2@127.0.0.1:port/db",
    ] {
        std::fs::write(&file, format!("[storage]\nurl = \"{url}\"\n")).unwrap();
        let file = file.to_str().unwrap();
        for arguments in [["show", "--config", file], ["show", "--storage-url", url]] {
            let mut command = Command::new(binary::path().unwrap());
            command.arg("config").args(arguments);
            let ended = cli::start_command(command).unwrap().end().unwrap();
            let output = ended.stdout + &ended.stderr;
            assert!(output.contains("url") && !output.contains("Hunter2"), "{output}");
        }
    }
}
