//! Quotes the arguments of suggested commands, so that they are safe to paste into a shell.

use std::fmt::Display;
use std::path::Path;

/// Returns `text` as one argument for a POSIX shell.
pub(crate) fn word(text: &(impl Display + ?Sized)) -> String {
    let text = text.to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:%@+,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns a path as one argument for a POSIX shell.
pub(crate) fn path(path: &Path) -> String {
    word(&path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_stay_unquoted() {
        for (text, quoted) in [
            ("queue:a%20b", "queue:a%20b"),
            ("", "''"),
            ("$(x)'", r"'$(x)'\'''"),
            ("[::1]:7530", "'[::1]:7530'"),
        ] {
            assert_eq!(word(text), quoted);
        }
    }
}
