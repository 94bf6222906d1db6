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

/// Rewrites the syntax of PCRE that the library lacks, or reads in another way.
pub(super) fn from_pcre(mut rest: &str) -> String {
    // `class` is the position in `out` at which the members of an open class start.
    let (mut out, mut class) = (String::new(), None);
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\\' if rest.starts_with(r"\Q") => rest.find(r"\E").map_or(rest.len(), |at| at + 2),
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            '[' if class.is_none() => 1 + usize::from(rest.starts_with("[^")),
            '[' if rest.starts_with("[:") => rest.find(":]").map_or(1, |at| at + 2),
            _ => first.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(length);
        let starts_no_range = class == Some(out.len())
            || [r"\w", r"\d", r"\s", ":]", "-"].iter().any(|it| out.ends_with(it))
                && !out.ends_with(r"\-");
        match token {
            _ if token.starts_with(r"\Q") => {
                out.push_str(&fancy_regex::escape(token[2..].trim_end_matches(r"\E")));
            }
            r"\<" | r"\>" => out.push_str(&token[1..]),
            r"\h" => out.push_str(r"[\t ]"),
            r"\H" => out.push_str(r"[^\t ]"),
            "[" | "&" | "~" if class.is_some() => out.extend(['\\', first]),
            "-" if class.is_some() && starts_no_range => out.push_str(r"\-"),
            _ => out.push_str(token),
        }
        class = match token {
            "[" | "[^" => class.or(Some(out.len())),
            "]" => class.filter(|start| start + 1 == out.len()),
            _ => class,
        };
    }
    out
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
