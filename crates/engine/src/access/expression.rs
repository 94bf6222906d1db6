//! The regular expression of a `$regex:` pattern.

use std::sync::Arc;

use fancy_regex::{BytesMode, Regex, RegexBuilder};

/// The prefix of a pattern that is a regular expression.
pub(super) const PREFIX: &str = "$regex:";
/// A name that needs more backtracking steps than this does not match.
const BACKTRACKS_MAX: usize = 100_000;

/// An expression that is searched for in the bytes of a name, as in `RabbitMQ`.
#[derive(Debug, Clone)]
pub(super) struct Expression(Arc<Regex>);

impl Expression {
    /// Returns `None` if `pattern` lacks the prefix.
    pub(super) fn parse(pattern: &str) -> Option<Result<Self, String>> {
        let mut builder = RegexBuilder::new(pattern.strip_prefix(PREFIX)?);
        let built = builder.bytes_mode(BytesMode::Ascii).backtrack_limit(BACKTRACKS_MAX).build();
        Some(built.map(|regex| Self(Arc::new(regex))).map_err(|error| error.to_string()))
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        !name.starts_with('$') && self.0.is_match(name.as_bytes()).unwrap_or(false)
    }

    pub(super) fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Expression {}

// A panic can affect only the caches of a regex, and `Pattern` has to keep these traits.
impl std::panic::UnwindSafe for Expression {}
impl std::panic::RefUnwindSafe for Expression {}
