//! Describes one test database, and connects to it.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use courant_sql::{Connection, Row, Url};

use super::Kind;
use crate::server::Launch;

/// An empty database, and a user who has all privileges in it and none elsewhere. To get a wrong
/// URL, change a field of a clone.
#[derive(Clone, Debug)]
pub struct Database {
    /// The product.
    pub kind: Kind,
    /// The name of the database.
    pub name: String,
    /// The name of the user. It is unused unless [`Kind::has_users`].
    pub user: String,
    /// The user's password. For Turso it is the `authToken`, which `tursodb` ignores.
    pub password: String,
    /// The address of the server. It is unused for [`Kind::Sqlite`].
    pub address: SocketAddr,
    /// The database file of [`Kind::Sqlite`] and [`Kind::Turso`].
    pub file: PathBuf,
}

impl Database {
    /// Returns the URL, with the password.
    pub fn url(&self) -> String {
        self.url_via(self.address)
    }

    /// Returns the URL with another address, such as that of a proxy.
    pub fn url_via(&self, address: SocketAddr) -> String {
        let Self { name, user, password, .. } = self;
        match self.kind {
            Kind::Sqlite => format!("sqlite:{}", self.file.display()),
            Kind::Postgres => format!("postgres://{user}:{password}@{address}/{name}"),
            Kind::Mariadb | Kind::Mysql => format!("mysql://{user}:{password}@{address}/{name}"),
            Kind::Turso => format!("http://{address}?authToken={password}"),
        }
    }

    /// Returns the settings for a broker that keeps its WAL in this database.
    pub fn launch(&self) -> Result<Launch> {
        let unused = self.file.with_extension("unused");
        Ok(Launch::new(&unused)?.with("COURANT_STORAGE_URL", &self.url()))
    }

    /// Runs one statement as the database's user, on a new connection.
    pub fn query(&self, sql: &str) -> Result<Vec<Row>> {
        let url = Url::parse(&self.url())?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut connection = Connection::connect(&url).await?;
            let rows = connection.query(sql, &[]).await?;
            connection.close().await;
            Ok(rows)
        })
    }

    /// Clears the owner of a store whose broker was killed, so that the next broker does not wait
    /// for the lease to expire.
    pub fn clear_owner(&self) -> Result<()> {
        self.query("UPDATE courant_owner SET owner = 0").map(drop)
    }
}
