//! `courant config`: shows the effective values and their sources, and validates a file.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use courant::AccessOptions;
use courant::access::Networks;
use serde_json::json;

use crate::cli::cmd::import::convert_mosquitto;
use crate::cli::folder_report::{plural, print, size, warn};
use crate::cli::table::{Align, Table};
use crate::config::{self, Change, Config, Environment, Flags, OPTIONS, Sources};
use crate::import::listener::AnonymousNetworks;
use crate::import::{blockqueue, polestar, pub_sub};

const HELP: &str = "\
`courant serve --help` describes every option. The flag --http-idle-timeout, for
example, corresponds to the key idle_timeout in the file's [http] section.

Examples:
  courant config show --config courant.toml
  courant config check courant.toml
  courant config import mosquitto /etc/mosquitto/mosquitto.conf > courant.toml
  courant config import blockqueue config.yaml > courant.toml
  courant config import pub-sub .env > courant.toml

Exit codes:
  0  The configuration is valid
  1  The configuration is invalid. All errors are printed to stderr
  2  Invalid usage";

/// Show, check or import the configuration of a broker
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Configuration {
    /// Print the values that `courant serve` would use with these flags, and their sources
    #[command(after_help = HELP)]
    Show {
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,

        #[command(flatten)]
        flags: Flags,
    },
    /// Check whether `courant serve --config FILE` would start here, without starting it
    #[command(after_help = HELP)]
    Check {
        /// Configuration file (.toml, .json, .yaml or .yml)
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Convert another broker's configuration and print the result
    #[command(subcommand, after_help = HELP)]
    Import(Import),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Import {
    /// Convert the JSON file of a Polestar hub, publisher or consumer
    #[command(after_help = HELP)]
    Polestar(ImportArgs),
    /// Convert the YAML configuration of a blockqueue broker
    #[command(name = "blockqueue", after_help = HELP)]
    BlockQueue(ImportArgs),
    /// Convert mosquitto.conf and its password and ACL files
    #[command(after_help = HELP)]
    Mosquitto(ImportArgs),
    /// Convert the `.env` file of a pub-sub broker
    #[command(after_help = HELP)]
    PubSub(ImportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The other broker's configuration file
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Admit clients from this network without credentials, such as 10.0.0.0/8. Can be repeated
    #[arg(long, value_name = "NETWORK")]
    anonymous: Vec<Networks>,
}

type Convert = fn(&Path, &AnonymousNetworks) -> Result<String, polestar::ImportError>;

impl Configuration {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Show { json, flags } => {
                let sources = Sources { flags, environment: Environment::read() };
                let config = sources.load().context("invalid configuration")?;
                config.unused_file_hint().iter().for_each(|hint| warn(hint));
                print(&if json { lines(&config) } else { table(&config) })
            }
            Self::Check { file } => {
                let wrong = "invalid configuration";
                let said = format!("{} is valid\n", file.display());
                let config = Sources::of_file(Some(file)).load().context(wrong)?;
                config.prepare().and_then(|_| config.check_resources()).context(wrong)?;
                if config.is_file_blank {
                    warn("the file is empty, so it sets no options and defines no users");
                }
                config.empty_references().iter().for_each(|it| warn(&it.to_string()));
                if !config.faults_without_users().is_empty() {
                    warn(
                        "the configuration defines no user, so the broker starts only if it has \
                         stored users. This command does not open the store",
                    );
                }
                print(&said)
            }
            Self::Import(import) => {
                let (args, convert): (_, Convert) = match import {
                    Import::Polestar(args) => (args, polestar::import),
                    Import::BlockQueue(args) => (args, blockqueue::import),
                    Import::Mosquitto(it) => {
                        return print(&convert_mosquitto(&it.file, &it.anonymous, "")?);
                    }
                    Import::PubSub(args) => (args, pub_sub::import),
                };
                let ImportArgs { file, anonymous } = args;
                let text = convert(&file, &AnonymousNetworks::new(&anonymous));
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
        // Scripts select options by `key`, so it keeps the older name.
        let key = option.older_key().unwrap_or(option.key);
        let mut row = json!({"key": key, "name": option.key, "value": value, "from": origin,
            "reload": reload});
        if let Some(bytes) = option.field.part_bytes(&mut settings) {
            row["bytes"] = json!(bytes);
        }
        row
    });
    let AccessOptions { users, roles } = &config.settings.access;
    let users = users.iter().map(|user| {
        let (has_password, tokens) = (user.password_hash.is_some(), user.token_hashes.len());
        json!({"user": user.name, "roles": user.roles, "has_password": has_password,
            "tokens": tokens})
    });
    let roles = roles.iter().map(|role| {
        json!({"role": role.name, "namespace": role.namespace, "publish": role.publish,
            "consume": role.consume, "configure": role.configure, "inspect": role.inspect,
            "built_in": config.built_in_roles.contains(&role.name)})
    });
    let outboxes = config.settings.outboxes.iter().map(|outbox| {
        let [_, rest @ ..] = outbox.shown();
        let mut row = json!({"outbox": outbox.name});
        for (key, value) in rest {
            row[key] = json!(value);
        }
        row
    });
    lines.chain(users).chain(roles).chain(outboxes).map(|line| line.to_string() + "\n").collect()
}

fn list(name: &str, items: &[String]) -> String {
    if items.is_empty() { format!("{name} none") } else { format!("{name} {}", items.join(", ")) }
}

fn table(config: &Config) -> String {
    let mut settings = config.settings.clone();
    let rows = rows(config).map(|(option, mut value, origin)| {
        if let Some(bytes) = option.field.part_bytes(&mut settings) {
            let _ = write!(value, " ({} on this host)", size(bytes));
        }
        [option.key.to_owned(), value, origin]
    });
    let mut text = Table::plain(&[Align::Left; 3]).text(rows);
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
        let (name, lists) = (&role.name, lists.join("; "));
        let mark = if config.built_in_roles.contains(name) { " (built in)" } else { "" };
        let _ = writeln!(text, "role {name}{mark}: namespace {namespace}; {lists}");
    }
    for jwt in &config.settings.jwt {
        let _ = writeln!(text, "jwt {}: audience {}", jwt.issuer, jwt.audience.join(", "));
    }
    for outbox in &config.settings.outboxes {
        let [_, rest @ ..] = outbox.shown();
        let rest = rest.iter().filter(|(_, value)| !value.is_empty());
        let rest: Vec<_> = rest.map(|(key, value)| format!("{key} {value}")).collect();
        let _ = writeln!(text, "outbox {}: {}", outbox.name, rest.join("; "));
    }
    text
}
