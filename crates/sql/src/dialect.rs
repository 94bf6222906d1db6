//! The supported databases, and the differences in their placeholders and identifiers.

use std::fmt::Write;

use crate::error::{Error, ErrorKind};

/// The longest identifier, in bytes. PostgreSQL silently truncates longer ones.
const IDENTIFIER_MAX: usize = 63;

/// A database and its variant of SQL. It displays as the product name, such as `PostgreSQL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::Display)]
pub enum Dialect {
    /// SQLite, in a local file.
    #[display("SQLite")]
    Sqlite,
    /// PostgreSQL.
    #[display("PostgreSQL")]
    Postgres,
    /// MySQL or MariaDB.
    #[display("MySQL")]
    MySql,
    /// Turso or libSQL, over HTTP. Its SQL is that of SQLite.
    Turso,
}

impl Dialect {
    /// Replaces each `?` outside quotes with this dialect's placeholder.
    pub fn bind(self, sql: &str) -> String {
        if self != Self::Postgres {
            return sql.to_owned();
        }
        let mut bound = String::with_capacity(sql.len() + 16);
        let mut open_quote = None;
        let mut number = 0_usize;
        for character in sql.chars() {
            match (open_quote, character) {
                (None, '?') => {
                    number += 1;
                    let _ = write!(bound, "${number}");
                    continue;
                }
                (None, '\'' | '"') => open_quote = Some(character),
                (Some(quote), _) if quote == character => open_quote = None,
                _ => {}
            }
            bound.push(character);
        }
        bound
    }

    /// Validates and quotes an identifier, such as `outbox` or `app.outbox`. Each part consists of
    /// ASCII letters, digits and underscores, and does not start with a digit.
    pub fn quote(self, name: &str) -> Result<String, Error> {
        let is_valid = |part: &str| {
            part.len() <= IDENTIFIER_MAX
                && part.bytes().next().is_some_and(|first| !first.is_ascii_digit())
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        if name.split('.').count() > 2 || !name.split('.').all(is_valid) {
            let message = format!(
                "{name:?} is not a valid table name. Use TABLE or SCHEMA.TABLE, each with up to \
                 {IDENTIFIER_MAX} ASCII letters, digits and underscores and no leading digit"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let quote = if self == Self::MySql { '`' } else { '"' };
        let parts: Vec<_> = name.split('.').map(|part| format!("{quote}{part}{quote}")).collect();
        Ok(parts.join("."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_numbered_outside_quotes() {
        let sql = r#"SELECT ?, 'it''s ?', "a?" WHERE b = ?"#;
        assert_eq!(Dialect::Postgres.bind(sql), r#"SELECT $1, 'it''s ?', "a?" WHERE b = $2"#);
        assert_eq!(Dialect::MySql.bind(sql), sql);
    }

    #[test]
    fn only_plain_identifiers_are_quoted() {
        assert_eq!(Dialect::Postgres.quote("app.Outbox_1").unwrap(), r#""app"."Outbox_1""#);
        assert_eq!(Dialect::MySql.quote("outbox").unwrap(), "`outbox`");
        for name in ["", "1a", "a.b.c", "a.", "a b", "a\"", "a`", "a;", "é", &"a".repeat(64)] {
            assert_eq!(Dialect::Sqlite.quote(name).unwrap_err().kind(), ErrorKind::Invalid);
        }
    }
}
