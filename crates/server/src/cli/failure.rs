//! Turns the failure of a command into one sentence and an exit code.

use std::process::ExitCode;

/// A failure that scripts can tell from others by its exit code.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Coded {
    pub(crate) code: u8,
    pub(crate) message: String,
}

/// Returns the exit code for a failure, which is 1 unless the failure is [`Coded`].
pub(crate) fn exit_code(error: &anyhow::Error) -> ExitCode {
    error.downcast_ref::<Coded>().map_or(ExitCode::FAILURE, |coded| ExitCode::from(coded.code))
}

/// The error and its causes, each once: many errors have the sentence of their cause in their own.
pub(crate) fn sentence(error: &anyhow::Error) -> String {
    let mut sentence = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !sentence.contains(&cause) {
            sentence = format!("{sentence}: {cause}");
        }
    }
    sentence
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn each_cause_is_said_once() {
        let error = anyhow!("no such file").context("opening x failed: no such file");
        let error = error.context("cannot inspect x");
        assert_eq!(sentence(&error), "cannot inspect x: opening x failed: no such file");
        assert_eq!(sentence(&anyhow!("alone")), "alone");
    }
}
