//! `courant set`, `pause` and `resume`: change the settings of an existing queue.

use clap::builder::PossibleValue;
use clap::{ArgAction, ArgMatches, Args, Command, FromArgMatches};
use courant::{Policy, PolicyForm, QueuePolicies};
use courant_wire::text::{DestinationKind, request};

use crate::cli::cmd::{policies, print_done, usage};
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::session::Session;
use crate::quantity::{bytes, parse_bytes, parse_ms, time};

/// The value that resets a setting.
const DEFAULT: &str = "default";

const HELP: &str = "\
The queue keeps its messages and its other settings. Write each setting as a flag
or as SETTING=VALUE. The value \"default\" resets a setting. Durations need a unit
(500ms, 30s, 5m, 2h), and sizes can have one (64KiB, 1GiB).

Examples:
  courant set orders --max-attempts 5 --retry-delay 10s --retry-backoff exponential
  courant set orders max-length=default auto-delete=no
";

/// Change the settings of an existing queue
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Set {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Queue setting and its new value
    #[arg(value_name = "SETTING=VALUE", value_parser = parse_change)]
    changes: Vec<Change>,

    #[command(flatten)]
    flags: ChangeFlags,

    #[command(flatten)]
    common: CommonFlags,
}

/// The name of a setting and its new value, in the syntax of DECLARE.
type Change = (&'static str, String);

/// The flags of `declare`. Here they also take the value `default`, and switches take `=no`.
#[derive(Debug, Default)]
struct ChangeFlags(Vec<Change>);

impl Args for ChangeFlags {
    fn augment_args(command: Command) -> Command {
        command.args(policies::flags().map(|flag| {
            let name = flag.get_id().to_string();
            let words = flag.get_possible_values();
            let words: Vec<_> = words.iter().map(PossibleValue::get_name).collect();
            let flag = if flag.get_action().takes_values() {
                if words.is_empty() { flag } else { flag.value_name(words.join("|")) }
            } else {
                let flag = flag.action(ArgAction::Set).value_name("yes|no").num_args(0..=1);
                flag.require_equals(true).default_missing_value("yes")
            };
            flag.value_parser(move |value: &str| parse_change(&format!("{name}={value}")))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ChangeFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = policies::flags().filter_map(|flag| matches.get_one(flag.get_id().as_str()));
        Ok(Self(given.cloned().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn parse_change(typed: &str) -> Result<Change, String> {
    let (name, value) = typed.split_once('=').ok_or(match typed {
        "yes" | "no" | "true" | "false" => "join a switch and its value with =, as in --paused=no",
        _ => "expected SETTING=VALUE, such as max-length=1000",
    })?;
    let name = name.trim().to_lowercase().replace('-', "_");
    let policy = Policy::find(&name)
        .ok_or_else(|| format!("unknown queue setting {name}. See \"courant set --help\""))?;
    let value = value.trim();
    let value = if value == DEFAULT { DEFAULT.to_owned() } else { value_of(policy, value)? };
    if value != DEFAULT {
        let set =
            policy.parse(&value).and_then(|value| policy.set(&mut QueuePolicies::default(), value));
        set.map_err(|_| format!("{name} takes {}", policy.takes))?;
    }
    Ok((policy.name, value))
}

/// Converts the value of a setting from the user's syntax to the broker's.
pub(crate) fn value_of(policy: &Policy, typed: &str) -> Result<String, String> {
    Ok(match policy.form {
        PolicyForm::Milliseconds | PolicyForm::Bytes => quantity_of(policy, typed)?.to_string(),
        PolicyForm::Text => typed.to_owned(),
        PolicyForm::YesNo => match typed.to_lowercase().parse() {
            Ok(is_on) => if is_on { "yes" } else { "no" }.to_owned(),
            Err(_) => typed.to_lowercase(),
        },
        _ => typed.to_lowercase(),
    })
}

/// Parses the duration or size of a queue setting. Zero needs no unit if the setting allows it.
pub(super) fn quantity_of(policy: &Policy, typed: &str) -> Result<u64, String> {
    let (is_zero, parsed) = match policy.form {
        PolicyForm::Bytes => (bytes(typed) == Some(0), parse_bytes(typed)),
        _ => (typed.trim() == "0" || time(typed).is_some_and(|it| it.is_zero()), parse_ms(typed)),
    };
    // A classic queue allows 0 for these. The caller checks the range.
    if is_zero && (policy.range.0 == 0 || ["max_bytes", "message_ttl"].contains(&policy.name)) {
        Ok(0)
    } else {
        parsed
    }
}

/// Pause or resume the deliveries of a queue
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    #[command(flatten)]
    common: CommonFlags,
}

impl Set {
    /// Checks that there is a change, and that no flag repeats a `SETTING=VALUE`.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        if self.changes.is_empty() && self.flags.0.is_empty() {
            return Err(usage("set", "name a setting to change, such as --max-attempts 5"));
        }
        match self.changes.iter().find(|it| self.flags.0.iter().any(|flag| flag.0 == it.0)) {
            Some((name, _)) => Err(usage("set", &format!("the setting {name} is given twice"))),
            None => Ok(()),
        }
    }

    /// Changes the settings.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        self.change("courant set", "changed").await
    }

    async fn change(self, command: &str, done: &str) -> anyhow::Result<()> {
        let write = |out: &mut Vec<u8>| {
            let line =
                request::declare_line(out, DestinationKind::Queue, self.queue.name.as_bytes());
            let line = line.yes_no("change", true);
            let changes = self.changes.iter().chain(&self.flags.0);
            changes.fold(line, |line, (name, value)| line.text(name, value.as_bytes())).end();
        };
        Session::once(&self.common.endpoint, command, write).await?;
        print_done(self.common.json, &[(done, &self.queue.to_string())])
    }
}

impl Pause {
    /// Stops or resumes the deliveries. A paused queue still accepts messages.
    pub(crate) async fn run(self, is_pause: bool) -> anyhow::Result<()> {
        let (command, value, done) = if is_pause {
            ("courant pause", "yes", "paused")
        } else {
            ("courant resume", "no", "resumed")
        };
        let changes = vec![("paused", value.to_owned())];
        let flags = ChangeFlags::default();
        Set { queue: self.queue, changes, flags, common: self.common }.change(command, done).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_people_write_them() {
        for (typed, policy, value) in [
            ("retry-delay=10s", "retry_delay", "10000"),
            ("max_bytes=1MiB", "max_bytes", "1048576"),
            ("Paused=Yes", "paused", "yes"),
            ("paused=False", "paused", "no"),
            ("max-length=default", "max_length", "default"),
            ("dead-letter=queue:Lost", "dead_letter", "queue:Lost"),
        ] {
            assert_eq!(parse_change(typed), Ok((policy, value.to_owned())));
        }
        for typed in ["max-length", "speed=5", "retry-delay=10", "dead-letter=lost", "paused=x"] {
            assert!(parse_change(typed).is_err(), "{typed}");
        }
    }
}
