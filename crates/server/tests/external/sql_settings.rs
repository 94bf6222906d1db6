//! A server's setting works, or the broker names the fix.

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::campaign::outbox::App;
use courant_e2e::sql::{Database, DbServer, Kind, Setup};

fn store_in(url: &str) -> Site {
    Site::start(&format!("[storage]\nurl = '{url}'"))
}

#[test]
fn a_name_that_the_encoding_lacks_is_escaped_in_the_summary() {
    let server = DbServer::start(Kind::Postgres).unwrap();
    let database = Database { name: "latin".to_owned(), ..server.database().unwrap() };
    let create = "CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0 OWNER";
    server.admin("postgres", &format!("{create} {}", database.user)).unwrap();
    let mut site = store_in(&database.url());
    site.declare("DECLARE queue:é\nDECLARE queue:я");
    site.restart();
    let mut app = App::new(&database.url()).unwrap();
    until("both queues are listed", || {
        let names = app.rows("SELECT name FROM courant_queues ORDER BY name");
        names.is_ok_and(|names| names == ["%D1%8F", "é"])
    });
}

#[test]
fn a_low_connection_limit_is_reported_at_startup() {
    for (kind, admin, limit) in [
        (Kind::Postgres, "postgres", "CONNECTION LIMIT 3"),
        (Kind::Mariadb, "mysql", "WITH MAX_USER_CONNECTIONS 3"),
    ] {
        let server = DbServer::start(kind).unwrap();
        let database = server.database().unwrap();
        server.admin(admin, &format!("ALTER USER {} {limit}", database.user)).unwrap();
        store_in(&database.url()).await_log(&["connection limit is 3", "needs 6"]);
    }
}

#[test]
fn the_outbox_names_the_binary_log_format_that_it_needs() {
    let setup = Setup::new(Kind::Mariadb).set("log_bin=binlog").set("binlog_format=STATEMENT");
    let server = setup.start().unwrap();
    let url = server.database().unwrap().url();
    App::with_outbox(&url).unwrap().insert("queue:q", &["row"]).unwrap();
    let site = Site::start(&format!("[[outboxes]]\nname = 'a'\nurl = '{url}'\nuser = '{ADMIN}'"));
    site.await_log(&["binlog_format to ROW or MIXED"]);
}
