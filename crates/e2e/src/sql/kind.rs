//! The database products that the tests run against.

use std::fmt;

use clap::ValueEnum;

use crate::random::soak_seed;

/// A database product.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// A file, without a server.
    Sqlite,
    /// Debian's `postgresql` package.
    Postgres,
    /// Debian's `mariadb-server-core` package.
    Mariadb,
    /// The `mysql-server` package of conda-forge.
    Mysql,
    /// `tursodb` from the npm package `turso`.
    Turso,
}

impl Kind {
    /// The products that CI installs.
    pub const IN_CI: [Self; 4] = [Self::Sqlite, Self::Postgres, Self::Mariadb, Self::Turso];

    /// Returns [`Self::IN_CI`], and also [`Self::Mysql`] in a soak run on a machine that has it.
    pub fn under_test() -> Vec<Self> {
        let mut kinds = Self::installed();
        kinds.retain(|kind| *kind != Self::Mysql || soak_seed().is_some());
        kinds
    }

    /// Returns [`Self::IN_CI`], and also [`Self::Mysql`] if it is installed.
    pub fn installed() -> Vec<Self> {
        let mysql = super::programs::server(Self::Mysql).is_ok().then_some(Self::Mysql);
        Self::IN_CI.into_iter().chain(mysql).collect()
    }

    /// Returns true for the products that have users and passwords.
    pub fn has_users(self) -> bool {
        matches!(self, Self::Postgres | Self::Mariadb | Self::Mysql)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "PostgreSQL",
            Self::Mariadb => "MariaDB",
            Self::Mysql => "MySQL",
            Self::Turso => "Turso",
        })
    }
}
