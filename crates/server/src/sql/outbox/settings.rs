//! The validated settings of an outbox.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use courant::Name;
use courant_sql::{Dialect, Url};

use crate::config::Outbox;

/// The longest name, in bytes. It leaves space for the prefix `outbox/` in `explain`.
const NAME_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(in crate::sql) struct Settings {
    pub(super) name: String,
    pub(super) url: Url,
    /// `TABLE` or `SCHEMA.TABLE`, without quotes.
    pub(super) table: String,
    pub(super) user: Option<String>,
    pub(super) namespace: String,
    pub(super) poll: Duration,
    pub(super) listen: bool,
}

impl Settings {
    pub(in crate::sql) fn new(outbox: &Outbox) -> Result<Self> {
        let name = Name::check(outbox.name.as_bytes())?;
        ensure!(name.len() <= NAME_BYTES_MAX, "its name exceeds {NAME_BYTES_MAX} bytes");
        Name::check(outbox.namespace.as_bytes()).context("invalid namespace")?;
        let url = Url::parse(&outbox.url)?;
        let dialect = url.dialect();
        dialect.quote(&outbox.table)?;
        ensure!(
            !outbox.listen || dialect == Dialect::Postgres,
            "listen requires PostgreSQL, but the database is {dialect}. Remove the key"
        );
        Ok(Self {
            name: name.to_owned(),
            url,
            table: outbox.table.clone(),
            user: outbox.user.clone(),
            namespace: outbox.namespace.clone(),
            poll: outbox.poll,
            listen: outbox.listen,
        })
    }

    /// Returns the table's name without its schema.
    pub(super) fn bare_table(&self) -> &str {
        self.table.rsplit('.').next().unwrap_or(&self.table)
    }
}
