//! The flags for queue settings, one per row of the broker's table.

use std::time::Duration;

use clap::builder::PossibleValue;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use courant::{POLICIES, Policy, PolicyForm, PolicyValue, QueuePolicies};
use courant_wire::admin::Settings;
use courant_wire::text::Line;

use crate::cli::cmd::set::quantity_of;
use crate::quantity::time_text;

/// The flag for `durable:no`. Queues are durable by default.
const TRANSIENT: &str = "transient";

/// The settings that the user specified, with their values in protocol syntax.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies(Vec<(&'static str, String)>);

impl Policies {
    /// Returns true if each value is valid for its setting.
    pub(super) fn are_valid(&self) -> bool {
        let mut all = QueuePolicies::default();
        // The ranges of some settings depend on the type, which is among the last.
        self.0.iter().rev().all(|(name, value)| {
            let setting = Policy::find(name);
            setting.is_some_and(|it| it.parse(value).and_then(|to| it.set(&mut all, to)).is_ok())
        })
    }

    /// Returns them for an administrative request, which also accepts every value as text.
    pub(super) fn settings(&self) -> Settings {
        self.0.iter().map(|(name, value)| ((*name).to_owned(), value.as_str().into())).collect()
    }

    /// Adds them to a DECLARE.
    pub(super) fn write<'o>(&self, line: Line<'o>) -> Line<'o> {
        self.0.iter().fold(line, |line, (name, value)| line.text(name, value.as_bytes()))
    }
}

/// Returns the settings that a command can set. An exclusive queue would end with the command.
fn settable() -> impl Iterator<Item = &'static Policy> {
    POLICIES.iter().filter(|policy| !matches!(policy.name, "durable" | "exclusive"))
}

fn flag(policy: &'static Policy) -> Arg {
    let usual = policy.usual().map(|value| match (policy.form, &value) {
        (PolicyForm::Milliseconds, PolicyValue::Number(ms)) => {
            time_text(Duration::from_millis(*ms))
        }
        _ => policy.text(&value),
    });
    let help = match usual.filter(|_| policy.form != PolicyForm::YesNo) {
        Some(usual) => format!("{} [default: {usual}]", policy.about),
        None => policy.about.to_owned(),
    };
    let arg = Arg::new(policy.name).long(policy.name.replace('_', "-")).help(help);
    let (min, max) = policy.range;
    let quantity = move |typed: &str| quantity_of(policy, typed);
    match policy.form {
        PolicyForm::YesNo => arg.action(ArgAction::SetTrue),
        PolicyForm::Count => arg.value_name("N").value_parser(value_parser!(u64).range(min..=max)),
        PolicyForm::Bytes => arg.value_name("SIZE").value_parser(quantity),
        PolicyForm::Milliseconds => arg.value_name("DURATION").value_parser(quantity),
        PolicyForm::Text => arg.value_name("TEXT"),
        PolicyForm::Word(words) => {
            let words = words.iter().map(|(word, about)| PossibleValue::new(*word).help(*about));
            let name = policy.name.to_uppercase();
            arg.value_name(name).value_parser(words.collect::<Vec<_>>())
        }
    }
}

/// Returns the flags of all settings.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    settable().map(flag)
}

impl Args for Policies {
    fn augment_args(command: Command) -> Command {
        let transient = Arg::new(TRANSIENT)
            .long(TRANSIENT)
            .help("Keep the queue in memory only. It is lost when the broker stops")
            .action(ArgAction::SetTrue);
        command.arg(transient).args(flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Policies {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        let mut given = Vec::new();
        if is_given(TRANSIENT) {
            given.push(("durable", "no".to_owned()));
        }
        for policy in settable().filter(|policy| is_given(policy.name)) {
            let value = match policy.form {
                PolicyForm::YesNo => Some("yes".to_owned()),
                PolicyForm::Word(_) | PolicyForm::Text => {
                    matches.get_one::<String>(policy.name).cloned()
                }
                _ => matches.get_one::<u64>(policy.name).map(u64::to_string),
            };
            given.extend(value.map(|value| (policy.name, value)));
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
