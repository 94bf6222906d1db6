//! `courant config`: shows the effective values and their sources, and validates a file.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand};
use courant::AccessOptions;
use serde_json::json;

use crate::cli::cmd::import::import_mosquitto;
use crate::cli::folder_report::{plural, print, size, warn};
use crate::cli::table::{Align, Table};
use crate::config::{self, Change, Config, Environment, Flags, OPTIONS, Sources};
use crate::import::{http_brokers, polestar};

const HELP: &str = "\
docs/reference/config.md describes the options and the format of a file.

Exit codes:
  0  done; the configuration is valid
  1  it is not; every fault is on stderr
  2  wrong usage";

/// Show, check or import the configuration of a broker
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Configuration {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the values that `courant serve` would use with these flags, and where each is set
    #[command(after_help = HELP)]
    Show(Show),
    /// Check whether `courant serve --config FILE` would start here, without starting it
    #[command(after_help = HELP)]
    Check(Check),
    /// Convert another broker's configuration; the result is printed
    #[command(subcommand, after_help = HELP)]
    Import(Import),
}

#[derive(Debug, Subcommand)]
enum Import {
    /// Convert the JSON file of a Polestar hub, publisher or consumer
    #[command(after_help = HELP)]
    Polestar(Check),
    /// Convert the YAML file of the broker blockqueue
    #[command(name = "blockqueue", after_help = HELP)]
    BlockQueue(Check),
    /// Convert mosquitto.conf, with the password files and access lists that it names
    #[command(after_help = HELP)]
    Mosquitto(Check),
    /// Convert the `.env` file of a pub-sub
    #[command(after_help = HELP)]
    PubSub(Check),
}

#[derive(Debug, Args)]
struct Show {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, Args)]
struct Check {
    /// A file whose name ends in .toml, .json, .yaml or .yml
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Configuration {
    /// Looks, and prints.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let environment = Environment::read();
        match self.command {
            Command::Show(show) => {
                let sources = Sources { flags: show.flags, environment };
                let config = sources.load().context("invalid configuration")?;
                print(&if show.json { lines(&config) } else { table(&config) })
            }
            Command::Check(check) => {
                let wrong = "invalid configuration";
                let said = format!("{} is valid\n", check.file.display());
                let sources = Sources { flags: Flags::of_file(check.file), environment };
                let config = sources.load().context(wrong)?;
                config.prepare().and_then(|_| config.check_resources()).context(wrong)?;
                if config.is_file_blank {
                    warn("the file is empty, so it sets no options and defines no users");
                }
                print(&said)
            }
            Command::Import(import) => {
                let (file, text) = match import {
                    Import::Polestar(Check { file }) => (file.clone(), polestar::import(&file)),
                    Import::BlockQueue(Check { file }) => {
                        (file.clone(), http_brokers::import_blockqueue(&file))
                    }
                    Import::Mosquitto(Check { file }) => return import_mosquitto(&file),
                    Import::PubSub(Check { file }) => {
                        (file.clone(), http_brokers::import_pub_sub(&file))
                    }
                };
                print(&text.with_context(|| format!("cannot import {}", file.display()))?)
            }
        }
    }
}

/// (key, value, origin) of every option.
fn rows(config: &Config) -> impl Iterator<Item = (&'static config::Row, String, String)> {
    let mut settings = config.settings.clone();
    let rows = OPTIONS.iter().zip(&config.origins);
    rows.map(move |(option, origin)| (option, option.field.text(&mut settings), origin.to_string()))
}

fn lines(config: &Config) -> String {
    let mut settings = config.settings.clone();
    let lines = rows(config).map(|(option, value, origin)| {
        let reload = option.change == Change::Reload;
        let mut row = json!({"key": option.key, "value": value, "from": origin, "reload": reload});
        if let Some(bytes) = option.field.part_bytes(&mut settings) {
            row["bytes"] = json!(bytes);
        }
        row.to_string()
    });
    let AccessOptions { users, roles } = &config.settings.access;
    let users = users.iter().map(|user| {
        let (has_password, tokens) = (user.password_hash.is_some(), user.token_hashes.len());
        json!({"user": user.name, "roles": user.roles, "has_password": has_password,
            "tokens": tokens})
        .to_string()
    });
    let roles = roles.iter().map(|role| {
        json!({"role": role.name, "namespace": role.namespace, "publish": role.publish,
            "consume": role.consume, "configure": role.configure, "inspect": role.inspect})
        .to_string()
    });
    lines.chain(users).chain(roles).map(|line| line + "\n").collect()
}

fn list(name: &str, items: &[String]) -> String {
    if items.is_empty() { format!("{name} none") } else { format!("{name} {}", items.join(", ")) }
}

fn table(config: &Config) -> String {
    let mut settings = config.settings.clone();
    let rows = rows(config).map(|(option, mut value, origin)| {
        if let Some(bytes) = option.field.part_bytes(&mut settings) {
            let _ = write!(value, " ({} here)", size(bytes));
        }
        [option.key.to_owned(), value, origin]
    });
    let mut text = String::new();
    Table::plain(&[Align::Left; 3]).write(&mut text, &rows.collect::<Vec<_>>());
    let AccessOptions { users, roles } = &config.settings.access;
    for user in users {
        let password = if user.password_hash.is_some() { "a password" } else { "no password" };
        let (name, tokens) =
            (&user.name, plural(user.token_hashes.len() as u64, "token", "tokens"));
        let _ = writeln!(text, "user {name}: {}; {password}, {tokens}", list("roles", &user.roles));
    }
    for role in roles {
        let namespace = role.namespace.as_deref().unwrap_or("all");
        let lists = [
            list("publish", &role.publish),
            list("consume", &role.consume),
            list("configure", &role.configure),
            list("inspect", &role.inspect),
        ];
        let _ = writeln!(text, "role {}: namespace {namespace}; {}", role.name, lists.join("; "));
    }
    text
}
