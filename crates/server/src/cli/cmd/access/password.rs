//! Reads a password from stdin.

use std::io::{self, BufRead, IsTerminal, Write};

use anyhow::{Context, bail, ensure};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::encoding;

/// The longest line that is read from stdin.
const LINE_BYTES_MAX: usize = 4096;

/// The first line of stdin, without its end. A terminal does not show what is typed.
pub(super) fn read_password() -> anyhow::Result<String> {
    let stdin = io::stdin();
    let silence = if stdin.is_terminal() { Some(Silence::begin()?) } else { None };
    let interrupt = silence.as_ref().map(Silence::interrupt);
    if silence.is_some() {
        let _ = write!(io::stderr(), "password: ");
    }
    let line = read_line(stdin.lock(), interrupt);
    if silence.is_some() {
        // The line end that was typed was not shown either.
        let _ = writeln!(io::stderr());
    }
    drop(silence);
    let line = line.context("cannot read the password")?;
    if line.last().is_some_and(|last| Some(*last) == interrupt) {
        bail!("interrupted");
    }
    ensure!(line.len() <= LINE_BYTES_MAX, "the password is longer than {LINE_BYTES_MAX} bytes");
    let password = encoding::text(&line).context("cannot read the password")?;
    let password = password.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        bail!("the password is empty. Type it at the prompt, or pipe it to stdin");
    }
    Ok(password.to_owned())
}

/// Reads up to and including a line feed or `end`.
fn read_line(input: impl BufRead, end: Option<u8>) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    for byte in input.bytes().take(LINE_BYTES_MAX + 1) {
        let byte = byte?;
        line.push(byte);
        if byte == b'\n' || Some(byte) == end {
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
