//! The statements of an atomic batch, and their results.

use crate::value::{Row, Value};

/// One statement of a [`Connection::batch`](crate::Connection::batch).
#[derive(Clone, derive_more::Debug)]
#[debug("Statement {{ sql: {sql:?}, .. }}")]
pub struct Statement {
    pub(crate) sql: String,
    pub(crate) params: Vec<Value>,
    pub(crate) is_guard: bool,
}

impl Statement {
    /// Creates a statement with its parameters.
    pub fn new(sql: impl Into<String>, params: Vec<Value>) -> Self {
        Self { sql: sql.into(), params, is_guard: false }
    }

    /// Creates a `SELECT` that must find a row. Otherwise the batch is rolled back and fails with
    /// [`ErrorKind::Guard`](crate::ErrorKind::Guard). Its rows are not returned.
    ///
    /// To keep the row from changing until the commit, end the query with `FOR SHARE` on
    /// PostgreSQL and with `LOCK IN SHARE MODE` on MySQL. A batch on SQLite or Turso holds the
    /// database's only write lock.
    pub fn guard(sql: impl Into<String>, params: Vec<Value>) -> Self {
        Self { sql: sql.into(), params, is_guard: true }
    }
}

/// The result of one statement.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Outcome {
    /// The rows that the statement returned.
    pub rows: Vec<Row>,
    /// The number of rows that an `INSERT`, `UPDATE` or `DELETE` matched.
    pub affected: u64,
}
