//! Controls the terminal for a full-screen view. Keys are read immediately and without echo, and
//! the terminal is restored afterward.

use std::io::{self, IsTerminal, Read};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

use crate::cli::folder_report::write_stdout;
use crate::cli::table::{cut, terminal_width};

/// The sequences that enter and leave the alternate screen, which has no cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// A screen that is drawn on.
#[derive(Debug)]
pub(super) struct Screen {
    /// The previous terminal settings, or `None` if stdin is not a terminal.
    before: Option<Termios>,
}

impl Screen {
    pub(super) fn open() -> io::Result<Self> {
        let before = if io::stdin().is_terminal() { tcgetattr(io::stdin()).ok() } else { None };
        if let Some(mut keyboard) = before.clone() {
            keyboard.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            // A read returns immediately, even if there is no input.
            keyboard.special_codes[SpecialCodeIndex::VMIN] = 0;
            keyboard.special_codes[SpecialCodeIndex::VTIME] = 0;
            tcsetattr(io::stdin(), OptionalActions::Now, &keyboard)?;
        }
        let screen = Self { before };
        write_stdout(ENTER.as_bytes())?;
        Ok(screen)
    }

    /// Puts a text in the place of the one before, and a line below it; what does not fit is cut
    /// off.
    #[expect(clippy::unused_self, reason = "nothing is drawn without a screen")]
    pub(super) fn draw(&self, text: &str, last: &str) -> io::Result<()> {
        let width = terminal_width().unwrap_or(80);
        let mut page = String::from("\x1b[H");
        for line in text.lines().take(lines().saturating_sub(1)).chain([last]) {
            page.push_str(cut(line, width));
            page.push_str("\x1b[K\r\n");
        }
        // The cursor stays on the last line, or all would move up.
        page.truncate(page.len() - "\r\n".len());
        page.push_str("\x1b[J");
        write_stdout(page.as_bytes())
    }

    /// Returns the next key that was pressed, if any.
    pub(super) fn key(&self) -> Option<u8> {
        self.before.as_ref()?;
        let mut key = [0];
        matches!(io::stdin().read(&mut key), Ok(1)).then_some(key[0])
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = write_stdout(LEAVE.as_bytes());
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Returns the height of the terminal.
pub(super) fn lines() -> usize {
    let lines = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_row));
    if lines == 0 { 24 } else { lines }
}
