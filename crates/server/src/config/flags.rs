//! The flags of `courant serve`, generated from the table of options.

use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::OPTIONS;
use super::field::Field;
use super::options::{self, FILE_VARIABLE, Row};
use super::settings::Settings;

/// The flags on the command line, with their values as text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flags {
    /// The file that was named.
    pub(super) file: Option<PathBuf>,
    /// Each value, with the key that corresponds to its flag.
    pub(super) values: Vec<(&'static str, String)>,
}

const FILE: &str = "config";

/// The options that `-h` lists, with their short descriptions. `--help` lists all options.
const COMMON: [(&str, &str); 11] = [
    ("data", "Data directory"),
    ("listen", "Host for all listeners, such as 0.0.0.0"),
    ("native.address", "Native protocol, for the commands and SDKs"),
    ("http.address", "HTTP API and dashboard, or `off`"),
    ("amqp.address", "AMQP listener, or `off`"),
    ("mqtt.address", "MQTT listener, or `off`"),
    ("tls.certificate", "PEM file with the certificate and its chain"),
    ("tls.key", "PEM file with the private key"),
    ("cluster.peers", "Cluster addresses of all nodes"),
    ("log.level", "Minimum level to log"),
    ("log.format", "`human` or `json`"),
];

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        let file = Arg::new(FILE)
            .long(FILE)
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help(format!(
                "Configuration file (.toml, .json or .yaml). No file is read by default \
                 [env: {FILE_VARIABLE}]"
            ));
        let flags = OPTIONS.iter().flat_map(|option| {
            let older = option.older_key().map(|key| flag(option, key));
            let older = older.map(|older| older.hide(true).conflicts_with(option.key));
            std::iter::once(flag(option, option.key)).chain(older)
        });
        command.arg(file).args(flags)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Returns the flag for one of an option's keys.
fn flag(option: &'static Row, key: &'static str) -> Arg {
    let about = option.about;
    let (default, variable) = (option.default_shown(), options::variable(key));
    // For the other types, the placeholder and the description show what is allowed.
    let allowed = match option.field {
        Field::Bytes(..)
        | Field::Share(..)
        | Field::Count(..)
        | Field::Time(..)
        | Field::Level(_)
        | Field::List(_)
        | Field::Secrets(_) => format!(". Must be {}", option.field.allowed()),
        _ => String::new(),
    };
    let check = move |typed: String| match option.field.set(&mut Settings::default(), &typed) {
        Ok(()) => Ok(typed),
        Err(_) => Err(format!("must be {}", option.field.allowed())),
    };
    let arg = Arg::new(key)
        .long(options::flag(key))
        .value_name(option.field.value_name())
        .value_parser(clap::builder::StringValueParser::new().try_map(check))
        .long_help(format!("{about}{allowed} [default: {default}] [env: {variable}]"));
    let summary = COMMON.iter().find(|(common, _)| *common == key).map(|(_, summary)| summary);
    let arg = match summary {
        Some(summary) if option.default_text().is_empty() => arg.help(*summary),
        Some(summary) => arg.help(format!("{summary} [default: {default}]")),
        None => arg.help(about).hide_short_help(true),
    };
    let arg = match option.field {
        Field::Switch(_) => arg.num_args(0..=1).require_equals(true).default_missing_value("yes"),
        _ => arg,
    };
    let arg = match option.section() {
        section if section.is_empty() || summary.is_some() => arg,
        section => arg.help_heading(format!("Further options in [{section}]")),
    };
    arg.visible_aliases(option.alias)
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.file = matches.get_one::<PathBuf>(FILE).cloned();
        let typed = OPTIONS
            .iter()
            .flat_map(Row::keys)
            .filter_map(|key| matches.get_one::<String>(key).map(|text| (key, text.clone())));
        self.values = typed.collect();
        Ok(())
    }
}
