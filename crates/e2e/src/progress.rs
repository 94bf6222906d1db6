//! Shows the progress of a long command on stderr, if stderr is a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A bar of steps, whose number is set when it is known.
pub fn bar(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(0).with_message(what);
    let style = ProgressStyle::with_template("{msg} [{bar:40}] {pos}/{len} {elapsed} (eta {eta})");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
