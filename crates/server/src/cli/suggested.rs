//! Adapts a command that the broker suggests, which does not know how the user has connected.

use crate::cli::endpoint::Endpoint;
use crate::shell;
use crate::visible::percent_encoded;

/// The flags that point a suggested command at the broker.
#[derive(Debug, Default)]
pub(crate) struct Suggestions {
    all_flags: String,
    address_flags: String,
}

impl Suggestions {
    pub(crate) fn of(endpoint: &Endpoint) -> Self {
        Self { all_flags: endpoint.flags(), address_flags: endpoint.address_flags() }
    }

    /// Returns the command with these flags, and with names escaped as in all other output.
    pub(crate) fn command(&self, suggested: &str) -> String {
        if suggested.is_empty() {
            return String::new();
        }
        // The broker puts unusual names in single quotes, and escapes the quotes in them.
        let parts = suggested.split('\'').enumerate().map(|(index, part)| match index % 2 {
            0 => part.to_owned(),
            _ => shell::word(&part.replace("%27", "'").replace(' ', "%20")),
        });
        let command = percent_encoded(&parts.collect::<String>());
        let has_namespace = command.contains(" --namespace");
        command + if has_namespace { &self.address_flags } else { &self.all_flags }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_the_namespace_is_given_once() {
        let all_flags = " --namespace n --addr h".to_owned();
        let to = Suggestions { all_flags, address_flags: " --addr h".to_owned() };
        assert_eq!(to.command("courant stats"), "courant stats --namespace n --addr h");
        assert_eq!(
            to.command("courant show 'queue:it%27s a%2527' --namespace=n"),
            r"courant show 'queue:it'\''s%20a%2527' --namespace=n --addr h"
        );
    }
}
