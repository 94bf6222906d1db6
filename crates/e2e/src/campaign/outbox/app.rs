//! An application's blocking connection to the database that holds its outbox.

use std::net::SocketAddr;

use anyhow::Result;
use courant_sql::{Connection, Dialect, Error, Url, Value};
use tokio::runtime::{Builder, Runtime};

use crate::cli;

/// A connection that is replaced after an error.
#[derive(Debug)]
pub struct App {
    db: Option<Connection>,
    url: Url,
    runtime: Runtime,
}

impl App {
    /// Prepares a connection without opening it.
    pub fn new(url: &str) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { db: None, url: Url::parse(url)?, runtime })
    }

    /// Connects, and creates the tables that `courant sql schema --outbox --inbox` prints.
    pub fn with_outbox(url: &str) -> Result<Self> {
        let no_broker = SocketAddr::from(([127, 0, 0, 1], 0));
        let schema = cli::run(no_broker, &["sql", "schema", url, "--outbox", "--inbox"])?;
        let mut app = Self::new(url)?;
        app.run(&schema.success()?)?;
        Ok(app)
    }

    /// Returns the dialect of the database.
    pub fn dialect(&self) -> Dialect {
        self.url.dialect()
    }

    /// Runs `work` on the connection. An error closes the connection.
    pub fn with<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Connection) -> Result<T, Error>,
    ) -> Result<T> {
        let Self { db: kept, url, runtime } = self;
        runtime.block_on(async {
            let mut db = match kept.take() {
                Some(db) => db,
                None => Connection::connect(url).await?,
            };
            let result = work(&mut db).await?;
            *kept = Some(db);
            Ok(result)
        })
    }

    /// Runs statements that are separated by semicolons.
    pub fn run(&mut self, sql: &str) -> Result<()> {
        self.with(async |db| db.script(sql).await)
    }

    /// Runs a statement whose placeholders are question marks.
    pub fn execute(&mut self, sql: &str, params: &[Value]) -> Result<()> {
        let sql = self.dialect().bind(sql);
        self.with(async |db| db.execute(&sql, params).await.map(drop))
    }

    /// Inserts one outbox row for each payload, in one statement.
    pub fn insert(&mut self, destination: &str, payloads: &[impl AsRef<str>]) -> Result<()> {
        let rows = vec!["(?, ?)"; payloads.len()].join(", ");
        let params = payloads.iter().flat_map(|it| [destination, it.as_ref()]).map(Value::from);
        let sql = format!("INSERT INTO courant_outbox (destination, payload) VALUES {rows}");
        self.execute(&sql, &params.collect::<Vec<_>>())
    }

    /// Returns each row of a query as its values, separated by `|`.
    pub fn rows(&mut self, sql: &str) -> Result<Vec<String>> {
        let show = |value: &Value| match value {
            Value::Null => "NULL".to_owned(),
            Value::Int(number) | Value::Timestamp(number) => number.to_string(),
            other => String::from_utf8_lossy(other.as_bytes().unwrap_or(b"?")).into_owned(),
        };
        let rows = self.with(async |db| db.query(sql, &[]).await)?;
        Ok(rows
            .iter()
            .map(|row| row.values().iter().map(show).collect::<Vec<_>>().join("|"))
            .collect())
    }

    /// Returns the number of outbox rows without an error, or `None` if the query fails.
    pub fn pending(&mut self) -> Option<i64> {
        let sql = "SELECT count(*) FROM courant_outbox WHERE error IS NULL OR error = ''";
        self.with(async |db| db.query_one(sql, &[]).await?.int(0)).ok()
    }
}
