//! The validated settings of an outbox.

use anyhow::{Context, Result, ensure};
use courant::Name;
use courant_sql::{Dialect, Url};

use crate::config::Outbox;

/// The longest name, in bytes. It leaves space for the prefix `outbox/` in `explain`.
const NAME_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(in crate::sql) struct Settings {
    /// Its table is `TABLE` or `SCHEMA.TABLE`, without quotes.
    pub(super) outbox: Outbox,
    pub(super) url: Url,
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
        Ok(Self { outbox: outbox.clone(), url })
    }

    /// Returns the table's name without its schema.
    pub(super) fn bare_table(&self) -> &str {
        self.outbox.table.rsplit('.').next().unwrap_or(&self.outbox.table)
    }
}
