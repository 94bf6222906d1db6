//! Drivers for SQLite, PostgreSQL, MySQL/MariaDB and Turso/libSQL.
//!
//! The crate has two layers. [`Connection`] is a small asynchronous client with the same interface
//! on all four databases. [`SqlTables`] uses it to keep a broker's write-ahead log (WAL) in tables,
//! which [`schema`] defines.
//!
//! Values reach the database only as parameters. Passwords and tokens appear in no `Display` or
//! `Debug` output and in no error.
//!
//! ```
//! use courant_sql::{Connection, Error, Url};
//!
//! async fn count(url: &str, queue: &str) -> Result<i64, Error> {
//!     let mut connection = Connection::connect(&Url::parse(url)?).await?;
//!     let sql = "SELECT count(*) FROM courant_messages WHERE queue = ?";
//!     let sql = connection.dialect().bind(sql);
//!     connection.query_one(&sql, &[queue.into()]).await?.int(0)
//! }
//! ```

mod advice;
mod connection;
mod dialect;
mod driver;
mod durability;
mod error;
mod options;
mod statement;
mod store;
mod timestamp;
mod url;
mod value;

pub use crate::connection::Connection;
pub use crate::dialect::Dialect;
pub use crate::durability::SYNCHRONOUS_COMMIT;
pub use crate::error::{Error, ErrorKind};
pub use crate::options::ConnectOptions;
pub use crate::statement::{Outcome, Statement};
pub use crate::store::{SCHEMA_VERSION, SqlTables, schema};
pub use crate::url::Url;
pub use crate::value::{Row, Value};
