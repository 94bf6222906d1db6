//! Shows the progress of long file operations on stderr, if it is a terminal.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A progress bar with bytes, rate and remaining time. It disappears when it is dropped.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Creates a bar, which stays hidden if stderr is not a terminal.
    pub(crate) fn new() -> Self {
        Self::with(
            "{percent:>3} %  {wide_bar}  {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
        )
    }

    /// Creates a bar for work that is not measured in bytes.
    pub(crate) fn counting() -> Self {
        Self::with("{percent:>3} %  {wide_bar}  {eta} left")
    }

    /// Creates a bar from an indicatif template.
    pub(crate) fn with(line: &str) -> Self {
        let style = ProgressStyle::with_template(line).unwrap_or(ProgressStyle::default_bar());
        Self(ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear))
    }

    /// Updates the completed and total bytes.
    pub(crate) fn show(&self, done: u64, of: u64) {
        self.0.update(|state| {
            state.set_len(of);
            state.set_pos(done);
        });
    }
}
