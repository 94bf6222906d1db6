//! Normalizes the command line and the environment before they are parsed.
//!
//! - If a command takes a destination, `queue orders` means `queue:orders`. If the type is a
//!   subcommand, `declare queue:orders` means `declare queue orders`.
//! - `declare orders` means `declare queue orders`.
//! - `delete subscriber events billing` means `delete topic:events --subscriber billing`.
//! - An empty environment variable counts as unset, because Compose and Helm pass unset values as
//!   empty strings.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};

use clap::builder::{PossibleValue, Resettable};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, ValueEnum};

use crate::cli::destination::{Destination, KINDS};

const SUBSCRIBER_FLAG: &str = "--subscriber";

/// Makes all subcommands ignore the environment variables that are empty.
pub(super) fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let forget = |arg: Arg| match arg.get_env() {
        Some(name) if is_empty(name) => arg.env(Resettable::Reset),
        _ => arg,
    };
    command.mut_args(forget).mut_subcommands(without_empty_variables)
}

/// Puts the words of a command line, the program's name first, into the form that `command` reads.
pub(super) fn normalize(
    command: &Command,
    words: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut normal: Vec<OsString> = words.next().into_iter().collect();
    // Building all commands would double the time that the program takes to start. The root has
    // no arguments of its own that the named command would inherit.
    let mut command = match words.peek().and_then(|name| command.find_subcommand(name)) {
        Some(named) => Command::new(command.get_name().to_owned()).subcommand(named.clone()),
        None => command.clone(),
    };
    command.build();
    let mut place = Place { command: &command, positional: 0, kind: None, is_subscriber: false };
    let mut has_options = true;
    while let Some(word) = words.next() {
        if has_options && word == "--" {
            has_options = false;
            normal.push(word);
        } else if has_options && let Some(takes_value) = place.option(&word) {
            normal.push(word);
            normal.extend(takes_value.then(|| words.next()).flatten());
        } else {
            place.take(word, &mut normal);
        }
    }
    // The parser reports a type that has no name.
    normal.extend(place.kind);
    normal
}

/// Gives a usage error the usage line of the help, the choices for a missing argument, and a tip.
///
/// The parser's own line lists the options that the environment sets as if they were required.
pub(super) fn clarify(
    mut error: clap::Error,
    mut root: Command,
    words: &[OsString],
) -> clap::Error {
    if error.get(ContextKind::Usage).is_none() {
        return error;
    }
    root.build();
    let mut command = &root;
    for word in words.iter().skip(1) {
        let Some(subcommand) = command.find_subcommand(word) else { break };
        command = subcommand;
    }
    if error.kind() == ErrorKind::MissingRequiredArgument
        && let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg)
        && let Some(arg) = command.get_positionals().find(|arg| missing.contains(&arg.to_string()))
    {
        let values = arg.get_possible_values();
        let names: Vec<_> = values.iter().map(PossibleValue::get_name).collect();
        if !names.is_empty() {
            let tip = format!("{arg} is one of {}", names.join(", "));
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
    }
    super::tips::add(&mut error, command);
    error.insert(ContextKind::Usage, ContextValue::StyledStr(command.clone().render_usage()));
    error
}

/// Returns the word for a value on the command line.
pub(super) fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|it| it.get_name().to_owned())
}

/// How far a command line has been read.
struct Place<'a> {
    command: &'a Command,
    /// How many arguments without a flag came since the last subcommand.
    positional: usize,
    /// The type of a destination whose name is still to be read.
    kind: Option<OsString>,
    /// The name of a subscriber follows that of its topic.
    is_subscriber: bool,
}

impl Place<'_> {
    /// Returns true if the option `word` has its value in the next word; `None` if it is no option.
    fn option(&self, word: &OsStr) -> Option<bool> {
        let text = word.to_string_lossy();
        let takes_value =
            |arg: &Arg| arg.get_num_args().is_some_and(|count| count.min_values() > 0);
        if let Some(name) = text.strip_prefix("--") {
            let is_named = |arg: &&Arg| {
                let aliases = arg.get_all_aliases().unwrap_or_default();
                arg.get_long() == Some(name) || aliases.contains(&name)
            };
            return Some(self.command.get_arguments().find(is_named).is_some_and(takes_value));
        }
        let mut letters = text.strip_prefix('-')?.chars();
        let short =
            |letter| self.command.get_arguments().find(|arg| arg.get_short() == Some(letter));
        // The first that takes a value ends the word: `-n3` or `-n 3`. No letter of ours: `-5`.
        let mut arg = short(letters.next()?)?;
        while !takes_value(arg) {
            let Some(letter) = letters.next() else { return Some(false) };
            arg = short(letter)?;
        }
        Some(letters.next().is_none())
    }

    /// Takes a word that is not an option.
    fn take(&mut self, word: OsString, normal: &mut Vec<OsString>) {
        let text = word.to_string_lossy().into_owned();
        if self.positional == 0 && self.kind.is_none() {
            let (name, rest) = match text.split_once(':') {
                Some((kind, name)) if KINDS.contains(&kind) => (kind, Some(name)),
                _ => (text.as_str(), None),
            };
            if let Some(command) = self.command.find_subcommand(name) {
                self.command = command;
                normal.push(name.into());
                if let Some(rest) = rest {
                    self.positional = 1;
                    normal.push(rest.into());
                }
                return;
            }
            if let Some(queue) = self.command.find_subcommand("queue")
                && !text.contains(':')
                && !text.starts_with('-')
            {
                self.command = queue;
                normal.push("queue".into());
            }
        }
        if self.is_subscriber && self.positional == 1 {
            self.is_subscriber = false;
            normal.extend([SUBSCRIBER_FLAG.into(), word]);
        } else if let Some(mut kind) = self.kind.take() {
            self.positional += 1;
            let is_whole = text.split_once(':').is_some_and(|(other, _)| kind == other);
            if is_whole {
                kind = word;
            } else {
                kind.push(":");
                kind.push(word);
            }
            normal.push(kind);
        } else if self.takes_destination() && KINDS.contains(&text.as_str()) {
            self.kind = Some(word);
        } else if text == "subscriber" && self.option(SUBSCRIBER_FLAG.as_ref()) == Some(true) {
            (self.kind, self.is_subscriber) = (Some("topic".into()), true);
        } else {
            self.positional += 1;
            normal.push(word);
        }
    }

    fn takes_destination(&self) -> bool {
        let arg = self.command.get_positionals().nth(self.positional);
        arg.is_some_and(|arg| arg.get_value_parser().type_id() == TypeId::of::<Destination>())
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn normal(line: &str) -> String {
        let words = line.split(' ').map(OsString::from);
        let words = normalize(&crate::cli::cmd::Cli::command(), words);
        let words: Vec<&str> = words.iter().map(|word| word.to_str().unwrap()).collect();
        words.join(" ")
    }

    #[test]
    fn a_destination_may_be_two_words() {
        for (typed, read) in [
            ("courant pub queue orders body", "courant pub queue:orders body"),
            ("courant pub queue:orders queue", "courant pub queue:orders queue"),
            ("courant pub topic t queue q", "courant pub topic:t queue q"),
            ("courant pub queue --declare orders -5", "courant pub --declare queue:orders -5"),
            ("courant pub exchange x -k queue body", "courant pub exchange:x -k queue body"),
            ("courant sub queue orders -n 3", "courant sub queue:orders -n 3"),
            ("courant sub -n3 queue orders", "courant sub -n3 queue:orders"),
            ("courant get --count 3 queue orders", "courant get --count 3 queue:orders"),
            ("courant get --count=3 queue queue:a", "courant get --count=3 queue:a"),
            ("courant bind exchange x queue q", "courant bind exchange:x queue:q"),
            ("courant unbind topic:x queue q", "courant unbind topic:x queue:q"),
            ("courant ls bindings queue orders", "courant ls bindings queue:orders"),
            ("courant delete queue -- -x", "courant delete -- queue:-x"),
            ("courant delete subscriber t s", "courant delete topic:t --subscriber s"),
            ("courant delete subscriber topic:t s", "courant delete topic:t --subscriber s"),
            ("courant show queue", "courant show queue"),
            ("courant stats --watch 3", "courant stats --watch 3"),
        ] {
            assert_eq!(normal(typed), read, "{typed}");
        }
    }

    #[test]
    fn a_kind_that_is_a_subcommand_may_have_a_colon() {
        for (typed, read) in [
            ("courant declare queue:a%20b", "courant declare queue a%20b"),
            ("courant declare queue queue:a", "courant declare queue queue:a"),
            ("courant declare exchange:x --kind topic", "courant declare exchange x --kind topic"),
            ("courant declare namespace:n --json", "courant declare namespace n --json"),
            ("courant declare subscriber topic:t s", "courant declare subscriber topic:t s"),
            ("courant declare orders --json", "courant declare queue orders --json"),
            ("courant queue:a", "courant queue:a"),
        ] {
            assert_eq!(normal(typed), read, "{typed}");
        }
    }
}
