//! Generates `docs/reference/cli.md` from the command definitions that the parser uses.

use std::fmt::Write as _;

use clap::{Arg, Args as _, Command, Id};

use crate::cli::cmd::policies::{self, Policies};
use crate::cli::cmd::{COMMON_EXIT_CODES, Cli, groups};
use crate::cli::endpoint::HEADING;
use crate::config::Flags;

const HEAD: &str = include_str!("reference.md");

/// Returns the page.
pub(super) fn page() -> String {
    let cli = Cli::built();
    let mut page = format!("{HEAD}\n");
    let connection = cli.find_subcommand("ls").into_iter().flat_map(Command::get_arguments);
    options(&mut page, connection.filter(|arg| is_connection(arg)));
    page.push_str("\n## Commands\n");
    for (heading, commands) in groups::of(&cli) {
        let _ = writeln!(page, "\n| {heading} | Description |\n| --- | --- |");
        for command in commands {
            let name = command.get_name();
            let _ = writeln!(page, "| [`{name}`](#courant-{name}) | {} |", about(command));
        }
    }
    let mut notes = Vec::new();
    for command in subcommands(&cli) {
        section(&mut page, command, "courant", &mut notes);
    }
    page
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| it.get_name() != "help" && !it.is_hide_set())
}

fn is_connection(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(HEADING)
}

fn about(command: &Command) -> String {
    prose(&command.get_about().map_or_default(ToString::to_string))
}

/// Appends a command and its subcommands. `notes` has the notes so far with their commands,
/// so that a repeat can be a link.
fn section(page: &mut String, command: &Command, parent: &str, notes: &mut Vec<(String, String)>) {
    let name = format!("{parent} {}", command.get_name());
    let level = if parent.contains(' ') { "###" } else { "##" };
    let _ = write!(page, "\n{level} {name}\n\n{}.", about(command).trim_end_matches('.'));
    for alias in command.get_visible_aliases() {
        let _ = write!(page, " Alias: `{parent} {alias}`.");
    }
    if command.get_arguments().any(is_connection) {
        page.push_str(" Accepts the [connection options](#connection-options).");
    }
    let shared = shared_flags(command, page);
    let _ = writeln!(page, "\n\n```text\n{}\n```", command.clone().render_usage());
    let is_listed = |arg: &&Arg| {
        let is_shared = is_connection(arg) || shared.contains(arg.get_id());
        !is_shared && !arg.is_hide_set() && arg.get_id() != "help"
    };
    if command.get_arguments().any(|arg| is_listed(&arg)) {
        page.push('\n');
        options(page, command.get_arguments().filter(is_listed));
    }
    let note = command.get_after_long_help().or(command.get_after_help());
    let note = note.map_or_default(ToString::to_string).replace(COMMON_EXIT_CODES, "");
    match notes.iter().find(|(known, _)| *known == note) {
        Some((_, first)) if first.split(' ').nth(1) == name.split(' ').nth(1) => {}
        Some((_, first)) => {
            let _ = writeln!(page, "\nSee also [`{first}`](#{}).", first.replace(' ', "-"));
        }
        None if note.trim().is_empty() => {}
        None => {
            let _ = writeln!(page, "\n```text\n{}\n```", note.trim_end());
            notes.push((note, name.clone()));
        }
    }
    for subcommand in subcommands(command) {
        section(page, subcommand, &name, notes);
    }
}

/// Links to the page that lists a group of the command's flags, and returns those flags.
fn shared_flags(command: &Command, page: &mut String) -> Vec<Id> {
    let empty = || Command::new("group");
    let has = |id: &Id| command.get_arguments().any(|arg| arg.get_id() == id);
    for (group, link) in [
        (Flags::augment_args(empty()), "[configuration option](config.md)"),
        (Policies::augment_args(empty()), "[queue setting](queue-settings.md)"),
        (empty().args(policies::flags()), "[queue setting](queue-settings.md)"),
    ] {
        let ids = group.get_arguments().map(Arg::get_id).filter(|id| *id != "config");
        let ids: Vec<Id> = ids.cloned().collect();
        if ids.iter().all(has) {
            let _ = write!(page, " Accepts the flag of each {link}.");
            return ids;
        }
    }
    Vec::new()
}

/// Appends a table of arguments and options.
fn options<'a>(page: &mut String, args: impl Iterator<Item = &'a Arg>) {
    page.push_str("| Option | Description |\n| --- | --- |\n");
    for arg in args {
        let _ = writeln!(page, "| `{}` | {} |", syntax(arg).replace('|', "\\|"), description(arg));
    }
}

fn syntax(arg: &Arg) -> String {
    match arg.get_short() {
        Some(short) if arg.get_long().is_some() => format!("-{short}, {arg}"),
        _ => arg.to_string(),
    }
}

fn description(arg: &Arg) -> String {
    let help = prose(&arg.get_help().map_or_default(ToString::to_string));
    let mut text = format!("{}.", help.trim_end_matches('.'));
    let mut add = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            let _ = write!(text, " {label}: `{}`.", values.join("`, `"));
        }
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        add("Values", values.map(|value| value.get_name().to_owned()).collect());
        add(
            "Default",
            arg.get_default_values().iter().map(|it| it.display().to_string()).collect(),
        );
    }
    let aliases = arg.get_all_aliases().unwrap_or_default();
    add("Alias", aliases.iter().map(|alias| format!("--{alias}")).collect());
    add("Environment", arg.get_env().iter().map(|it| it.display().to_string()).collect());
    text
}

/// Converts help text to one line of Markdown. Code spans stay as they are.
fn prose(help: &str) -> String {
    let (mut text, mut is_code) = (String::new(), false);
    for c in help.chars() {
        is_code ^= c == '`';
        if c == '|' || !is_code && "*<\\".contains(c) {
            text.push('\\');
        }
        text.push(if c == '\n' { ' ' } else { c });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_after_the_connection_options_are_listed() {
        assert!(page().contains("| `--apply-to <"));
    }

    #[test]
    fn the_page_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
        if std::env::var_os("COURANT_WRITE").is_some() {
            std::fs::write(path, page()).expect("docs/reference/cli.md is writable");
        }
        let there = std::fs::read_to_string(path).expect("docs/reference/cli.md exists");
        assert_eq!(there, page(), "run `cargo xtask fix` to regenerate docs/reference/cli.md");
    }
}
