//! Tests the drivers and `SqlTables` against real database servers. A server takes seconds to
//! start, so each test runs all checks of one product.

mod connection;
mod store;
mod tls;

use courant_e2e::sql::{DbServer, Kind};
use courant_sql::{Connection, Error, Url};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

async fn connect(url: &str) -> Result<Connection, Error> {
    Connection::connect(&Url::parse(url).unwrap()).await
}

fn check(kind: Kind) {
    let certificates = tls::Certificates::new();
    let server = certificates.setup(kind).start().unwrap();
    block_on(connection::check(&server));
    block_on(tls::check(&server, &certificates));
    store::check(&server);
}

#[test]
fn sqlite() {
    let server = DbServer::start(Kind::Sqlite).unwrap();
    block_on(connection::check(&server));
    // `cargo test -p courant-sql` has the other tests of the store.
    store::largest_message(&server.database().unwrap());
}

#[test]
fn postgres() {
    check(Kind::Postgres);
}

#[test]
fn mariadb_and_mysql() {
    let kinds = Kind::under_test().into_iter();
    kinds.filter(|kind| matches!(kind, Kind::Mariadb | Kind::Mysql)).for_each(check);
}

#[test]
fn turso() {
    check(Kind::Turso);
}
