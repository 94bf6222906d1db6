//! Formats the failure of a command as one sentence.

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
