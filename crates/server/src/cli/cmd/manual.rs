//! `courant completions` and `courant man`: generate shell completions and manual pages for
//! packagers, from the command definitions that the parser uses.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man as Page;

use crate::cli::cmd::{Cli, reference};
use crate::cli::folder_report::{unless_left, write_stdout};

const NAME: &str = "courant";

const COMPLETIONS_HELP: &str = "\
Examples:
  source <(courant completions bash)
  courant completions zsh > ~/.zfunc/_courant
";

const MAN_HELP: &str = "\
Examples:
  courant man | man -l -
  courant man declare queue | man -l -
  courant man --dir /usr/local/share/man/man1
";

/// Print a shell completion script
#[derive(Debug, Args)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct Completions {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Print the manual page of courant or of a command
#[derive(Debug, Args)]
#[command(after_help = MAN_HELP)]
pub(crate) struct Man {
    /// Command name, such as "declare queue"
    command: Vec<String>,

    /// Write the pages of all commands to this directory
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    dir: Option<PathBuf>,

    /// Print the reference for all commands as Markdown
    #[arg(long, conflicts_with_all = ["command", "dir"])]
    markdown: bool,
}

impl Completions {
    /// Prints the script.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), NAME, &mut text);
        unless_left(write_stdout(&text))
    }
}

impl Man {
    /// Checks that the command exists.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        if self.page().is_some() {
            return Ok(());
        }
        let words = self.command.join(" ");
        Err(crate::cli::cmd::usage("man", &format!("unknown command \"courant {words}\"")))
    }

    /// Prints it, or writes them all.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        if self.markdown {
            return unless_left(write_stdout(reference::page().as_bytes()));
        }
        if let Some(directory) = &self.dir {
            return clap_mangen::generate_to(Cli::built(), directory)
                .with_context(|| format!("cannot write to {}", directory.display()));
        }
        let mut text = Vec::new();
        let page = self.page().context("unknown command")?;
        Page::new(page).render(&mut text).context("cannot render the manual page")?;
        unless_left(write_stdout(&text))
    }

    fn page(&self) -> Option<clap::Command> {
        let mut command = Cli::built();
        let mut name = NAME.to_owned();
        for word in &self.command {
            command = command.find_subcommand(word)?.clone();
            name = format!("{name}-{}", command.get_name());
        }
        Some(command.display_name(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page() {
        for words in [&[][..], &["pub"], &["declare", "queue"], &["ls"]] {
            let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            let man = Man { command: words.clone(), dir: None, markdown: false };
            let page = man.page().unwrap();
            let mut text = Vec::new();
            Page::new(page).render(&mut text).unwrap();
            let text = String::from_utf8(text).unwrap();
            let title = [NAME.to_owned()].into_iter().chain(words).collect::<Vec<_>>().join("\\-");
            assert!(text.contains(&title), "{title}: {text}");
            assert!(text.contains("Exit codes"), "{text}");
        }
        assert!(
            Man { command: vec!["nothing".to_owned()], dir: None, markdown: false }
                .check()
                .is_err()
        );
    }

    #[test]
    fn completions_know_the_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), NAME, &mut text);
            let text = String::from_utf8(text).unwrap();
            assert!(text.contains("purge") && text.contains("max-length"), "{shell}");
        }
    }
}
