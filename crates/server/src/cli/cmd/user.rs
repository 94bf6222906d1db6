//! `courant user`: generates credentials for a configuration file. It stores nothing.

use std::io::{self, BufRead, IsTerminal, Write};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use courant::access::{hash_password, new_token};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::encoding;

const HELP: &str = "\
These commands only print credentials. To add a user, put the hash in the
configuration file and send SIGHUP to the broker:

  [[users]]
  name = \"ann\"
  password_hash = \"HASH\"
  roles = [\"admin\"]

The roles admin (full access) and monitor (read-only) are built in.

Examples:
  courant user hash
  printf '%s' \"$PASSWORD\" | courant user hash
  courant user token

Exit codes:
  0  Success
  1  The command failed. The error is printed to stderr
  2  Invalid usage";

/// The longest line that is read from stdin.
const LINE_BYTES_MAX: usize = 4096;

/// Hash a password or create a token for the configuration file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct User {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Read a password from the first line of stdin and print its hash
    #[command(after_help = HELP)]
    Hash,
    /// Print a new token for a client, and its hash for the configuration
    #[command(after_help = HELP)]
    Token,
}

impl User {
    /// Prints it.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let text = match self.what {
            What::Hash => format!("{}\n", hash_password(&read_password()?)?),
            What::Token => {
                let made = new_token()?;
                format!("token: {}\nhash:  {}\n", made.token, made.hash)
            }
        };
        io::stdout().lock().write_all(text.as_bytes()).context("cannot write to stdout")
    }
}

/// The first line of stdin, without its end. A terminal does not show what is typed.
fn read_password() -> anyhow::Result<String> {
    let stdin = io::stdin();
    let silence = if stdin.is_terminal() { Some(Silence::begin()?) } else { None };
    let interrupt = silence.as_ref().map(Silence::interrupt);
    if silence.is_some() {
        let _ = write!(io::stderr(), "password: ");
    }
    let line = read_line(&mut stdin.lock(), interrupt);
    if silence.is_some() {
        // The line end that was typed was not shown either.
        let _ = writeln!(io::stderr());
    }
    drop(silence);
    let line = line.context("cannot read the password")?;
    if line.last().is_some_and(|last| Some(*last) == interrupt) {
        bail!("interrupted");
    }
    if line.len() > LINE_BYTES_MAX {
        bail!("the password is longer than {LINE_BYTES_MAX} bytes");
    }
    let password = encoding::text(&line).context("cannot read the password")?;
    let password = password.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        bail!("the password is empty. Type it at the prompt, or pipe it to stdin");
    }
    Ok(password.to_owned())
}

/// Reads up to and including a line feed or `end`.
fn read_line(input: &mut impl BufRead, end: Option<u8>) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.len() <= LINE_BYTES_MAX {
        let come = input.fill_buf()?;
        let is_end = |byte: &u8| *byte == b'\n' || Some(*byte) == end;
        let found = come.iter().position(is_end);
        let count = found.map_or(come.len(), |at| at + 1);
        line.extend_from_slice(&come[..count]);
        let is_over = found.is_some() || count == 0;
        input.consume(count);
        if is_over {
            break;
        }
    }
    Ok(line)
}

/// A terminal that does not show what is typed, until this is dropped. No key sends a signal
/// meanwhile, which would end the process and leave the terminal so: the one that interrupts
/// (Ctrl-C) ends the line instead, and is its last byte.
struct Silence(Termios);

impl Silence {
    fn begin() -> anyhow::Result<Self> {
        let cannot = "cannot turn off the terminal's echo. Pipe the password to stdin instead";
        let before = tcgetattr(io::stdin()).context(cannot)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        silent.special_codes[SpecialCodeIndex::VEOL] =
            before.special_codes[SpecialCodeIndex::VINTR];
        tcsetattr(io::stdin(), OptionalActions::Flush, &silent).context(cannot)?;
        Ok(Self(before))
    }

    /// Returns the terminal's interrupt character.
    fn interrupt(&self) -> u8 {
        self.0.special_codes[SpecialCodeIndex::VINTR]
    }
}

impl Drop for Silence {
    fn drop(&mut self) {
        // Nothing else can be done about a terminal that is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
