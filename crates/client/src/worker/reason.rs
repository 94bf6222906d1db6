//! The reason and the details that a worker sends with a nack or a reject.

use std::sync::LazyLock;

use courant_wire::admin::DETAILS_SEPARATOR;
use serde_json::json;

use crate::limits::{REASON_BYTES_MAX, STACK_BYTES_MAX};

/// The name of this host, or an empty string. The standard library has no stable call for it.
static HOST: LazyLock<String> = LazyLock::new(|| {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .or_else(|_| std::env::var("COMPUTERNAME"))
        .or_else(|_| std::env::var("HOSTNAME"))
        .unwrap_or_default();
    prefix(name.trim(), 255).to_owned()
});

/// Describes a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) text: String,
    /// The error and its sources, one on each line. It is empty after a timeout.
    stack: String,
    /// How long the handler ran.
    pub(super) duration_ms: u64,
}

impl Reason {
    pub(super) fn without_stack(text: String) -> Self {
        Self { text, stack: String::new(), duration_ms: 0 }
    }

    /// Takes the messages of an error and its sources, outermost first.
    pub(super) fn of_chain(causes: &[String]) -> Self {
        // JSON needs six bytes for a control character, and the broker drops details above 16 KiB.
        let stack = shortened(causes.join("\nCaused by: "))
            .replace(|it: char| it.is_control() && !matches!(it, '\t' | '\n'), " ");
        Self { text: causes.join(": "), stack, duration_ms: 0 }
    }

    /// Returns the text for a SETTLE frame.
    pub(super) fn encode(&self, with_details: bool) -> String {
        let text = prefix(&self.text, REASON_BYTES_MAX).replace(DETAILS_SEPARATOR, " ");
        if !with_details {
            return text;
        }
        let (stack, host, duration_ms) = (self.stack.as_str(), HOST.as_str(), self.duration_ms);
        let details = json!({ "stack": stack, "host": host, "duration_ms": duration_ms });
        format!("{text}{DETAILS_SEPARATOR}{details}")
    }
}

fn prefix(text: &str, bytes_max: usize) -> &str {
    text.split_at(text.floor_char_boundary(bytes_max)).0
}

/// Cuts the middle of a long stack, which keeps the error's message and its innermost source.
fn shortened(stack: String) -> String {
    if stack.len() <= STACK_BYTES_MAX {
        return stack;
    }
    let half = (STACK_BYTES_MAX - '…'.len_utf8()) / 2;
    let tail = stack.split_at(stack.ceil_char_boundary(stack.len() - half)).1;
    format!("{}…{tail}", prefix(&stack, half))
}

#[cfg(test)]
mod tests {
    use courant_wire::admin::Failure;

    use super::*;

    #[test]
    fn a_long_chain_keeps_its_ends_within_the_limits() {
        let causes = ["cannot\u{1e}ship".to_owned(), "é".repeat(9000), "no stock".to_owned()];
        let reason = Reason::of_chain(&causes);
        let encoded = reason.encode(true);
        let (text, details) = encoded.split_once(DETAILS_SEPARATOR).unwrap();
        assert!(text.starts_with("cannot ship: é") && text.len() <= REASON_BYTES_MAX, "{text}");
        assert_eq!(reason.encode(false), text);
        let stack = Failure::parse(details).unwrap().stack;
        assert!(stack.len() <= STACK_BYTES_MAX && stack.contains("é…é"), "{stack}");
        assert!(stack.starts_with("cannot ship\nCaused by: é"), "{stack}");
        assert!(stack.ends_with("é\nCaused by: no stock"), "{stack}");
    }

    #[test]
    fn control_characters_do_not_exceed_the_limit_of_details() {
        let encoded = Reason::of_chain(&["\0".repeat(9000)]).encode(true);
        assert!(encoded.len() <= 16 << 10, "{}", encoded.len());
    }
}
