//! `courant sql schema`: prints the tables that Courant uses in a database.

use anyhow::Context;
use clap::{Args, Subcommand};
use courant_sql::{Dialect, Url};

use crate::cli::folder_report::print_verbatim;
use crate::sql::schema;

const HELP: &str = "\
Prints CREATE TABLE statements, and does not connect to the database. Without a
flag, they define the tables of storage.url: the write-ahead log and the summary
of queues, exchanges and bindings.

Examples:
  courant sql schema postgres --outbox | psql shop
  courant sql schema sqlite --outbox --inbox | sqlite3 shop.db
  courant sql schema mysql://courant@db.example.com/courant
";

/// Print the definitions of the tables that Courant uses in a SQL database
#[derive(Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Sql {
    /// Print the tables of storage.url, an outbox or an inbox
    #[command(after_help = HELP)]
    Schema(Schema),
}

#[derive(Args)]
pub(crate) struct Schema {
    /// A database URL, or one of sqlite, postgres, mysql, mariadb and turso
    #[arg(value_name = "DATABASE")]
    database: String,

    /// Print the outbox table, and the table that records which broker relays it
    #[arg(long)]
    outbox: bool,

    /// Print the inbox table, in which consumers record the messages that they have processed
    #[arg(long)]
    inbox: bool,
}

impl Sql {
    /// Prints the statements.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let Self::Schema(Schema { database, outbox, inbox }) = self;
        let dialect = dialect(&database)?;
        let tables = [
            (!outbox && !inbox).then(|| schema::storage(dialect)),
            outbox.then(|| schema::outbox(dialect)),
            inbox.then(|| schema::inbox(dialect)),
        ];
        print_verbatim(&tables.into_iter().flatten().collect::<Vec<_>>().join("\n"))
    }
}

fn dialect(database: &str) -> anyhow::Result<Dialect> {
    Ok(match database.trim_end_matches([':', '/']).to_ascii_lowercase().as_str() {
        "sqlite" | "sqlite3" => Dialect::Sqlite,
        "postgres" | "postgresql" => Dialect::Postgres,
        "mysql" | "mariadb" => Dialect::MySql,
        "turso" | "libsql" => Dialect::Turso,
        _ => {
            let url = Url::parse(database);
            url.context("expected sqlite, postgres, mysql, mariadb, turso or a URL")?.dialect()
        }
    })
}
