//! Formats a broker error for users: its number, name, message and suggested fix.
//!
//! The broker suggests fixes as text protocol commands, which this module translates to `courant`
//! commands.

use std::fmt;

use courant_client::Refusal;

use crate::cli::destination::{Escaped, KINDS};
use crate::shell;

/// An error that the broker returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    refusal: Refusal,
    /// Whether the failed command has a `--declare` flag.
    has_declare: bool,
    /// The flags to append to a suggested command.
    flags: String,
}

impl Refused {
    /// Returns the error of a command that has no `--declare` flag.
    pub(crate) fn of(refusal: Refusal) -> Self {
        Self { refusal, has_declare: false, flags: String::new() }
    }

    /// Returns the error of `courant pub` or `courant sub`.
    pub(crate) fn with_declare(refusal: Refusal) -> Self {
        Self { refusal, has_declare: true, flags: String::new() }
    }

    /// Points the suggested command at the broker and namespace that `flags` name.
    pub(crate) fn on(self, flags: &str) -> Self {
        Self { flags: flags.to_owned(), ..self }
    }

    /// Returns the number of the error.
    pub(crate) fn number(&self) -> u16 {
        self.refusal.number
    }

    /// Returns the message up to its suggested command, and the equivalent `courant` command.
    fn missing(&self) -> Option<(&str, String)> {
        let (wrong, command) = self.refusal.sentence.split_once(": DECLARE ")?;
        let (kind, name) = command.split_once(':')?;
        let command = match self.refusal.name.as_str() {
            "no-such-subscriber" => "courant declare subscriber TOPIC NAME".to_owned(),
            _ if KINDS.contains(&kind) => {
                format!("courant declare {}", shell::word(&format!("{kind}:{}", Escaped(name))))
            }
            _ => return None,
        };
        let flag = if self.has_declare && kind != "exchange" { ", or add --declare" } else { "" };
        Some((wrong, format!("{command}{}{flag}", self.flags)))
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Refusal { number, name, sentence, .. } = &self.refusal;
        write!(formatter, "error {number} {name}: ")?;
        match self.missing() {
            Some((wrong, command)) => write!(formatter, "{wrong}: {command}"),
            None => formatter.write_str(sentence),
        }
    }
}

impl std::error::Error for Refused {}

#[cfg(test)]
mod tests {
    use courant_client::Retry;

    use super::*;

    fn refusal(number: u16, name: &str, sentence: &str) -> Refusal {
        let (name, sentence) = (name.to_owned(), sentence.to_owned());
        Refusal { number, name, sentence, retry: Retry::Changed }
    }

    #[test]
    fn what_is_missing_can_be_declared_by_what_is_shown() {
        let sentence = "queue a b does not exist; declare it first: DECLARE queue:a b";
        let missing = refusal(201, "no-such-queue", sentence);
        let shown = "error 201 no-such-queue: queue a b does not exist; declare it first: \
                     courant declare queue:a%20b";
        assert_eq!(Refused::of(missing.clone()).to_string(), shown);
        let with_flag = format!("{shown}, or add --declare");
        assert_eq!(Refused::with_declare(missing).to_string(), with_flag);
    }

    #[test]
    fn any_other_refusal_is_as_it_is() {
        assert_eq!(
            Refused::with_declare(refusal(700, "log-poisoned", "the log is closed")).to_string(),
            "error 700 log-poisoned: the log is closed"
        );
    }
}
