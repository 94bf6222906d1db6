//! Compiles the regular expressions of policies within a memory limit.
//!
//! The library limits the size of each automaton, but an expression with lookarounds or
//! backreferences has many. The size of a pattern is therefore estimated as the number of automata
//! that it can have, times the lowest limit at which it compiles.

use fancy_regex::{Assertion, Expr, Regex, RegexBuilder};

use crate::access::Pattern;

/// A name that takes more backtracking steps than this does not match.
const BACKTRACKS_MAX: usize = 10_000;
const AUTOMATON_BYTES_MIN: usize = 8 << 10;
const AUTOMATON_BYTES_MAX: usize = 1 << 20;

/// A compiled regular expression. The default matches nothing.
#[derive(Debug, Default)]
pub(crate) struct NamePattern {
    regex: Option<Regex>,
    /// Every matching name begins with this.
    prefix: String,
    /// The estimated size.
    pub(crate) bytes: usize,
}

impl NamePattern {
    pub(crate) fn new(pattern: &str, bytes_max: usize) -> Result<Self, String> {
        // PCRE has more syntax, and its ASCII classes make counted repetitions much smaller. Both
        // are the second choice, so that stored patterns keep their meaning.
        let converted = Expr::parse_tree(pattern).err().map(|_| Pattern::regex_from_pcre(pattern));
        let pattern = converted.as_deref().unwrap_or(pattern);
        let compiled = Self::compile(pattern, bytes_max)
            .or_else(|_| Self::compile(&with_ascii_classes(pattern), bytes_max));
        let invalid = |error| format!("the pattern is not a valid regular expression: {error}");
        compiled.map_err(invalid)?.ok_or_else(|| {
            format!(
                "the pattern does not compile within {} MiB of memory. Use fewer lookarounds, or \
                 ASCII classes such as [a-z0-9_] instead of \\w",
                bytes_max >> 20
            )
        })
    }

    /// Returns `None` if the pattern needs more than `bytes_max`.
    fn compile(pattern: &str, bytes_max: usize) -> Result<Option<Self>, String> {
        let expr = Expr::parse_tree(pattern).map_err(|error| error.to_string())?.expr;
        let automata =
            if expr.has_descendant_or_self(needs_backtracking) { parts(&expr) } else { 1 };
        let (mut builder, mut limit) = (RegexBuilder::new(pattern), AUTOMATON_BYTES_MIN);
        builder.backtrack_limit(BACKTRACKS_MAX);
        // Subroutine calls are expanded, so the program can be longer than the pattern.
        builder.max_prog_size(bytes_max / AUTOMATON_BYTES_MIN);
        while automata.saturating_mul(limit) <= bytes_max {
            match builder.delegate_size_limit(limit).delegate_dfa_size_limit(4 * limit).build() {
                Ok(regex) => {
                    let bytes = automata.saturating_mul(limit);
                    return Ok(Some(Self { regex: Some(regex), prefix: prefix(&expr), bytes }));
                }
                Err(error) if limit == AUTOMATON_BYTES_MAX => return Err(error.to_string()),
                Err(_) => limit *= 2,
            }
        }
        Ok(None)
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        name.starts_with(&self.prefix)
            && self.regex.as_ref().is_some_and(|regex| regex.is_match(name).unwrap_or(false))
    }
}

fn with_ascii_classes(pattern: &str) -> String {
    let convert = |part: &str| {
        part.replace(r"\w", "[0-9A-Za-z_]").replace(r"\W", "[^0-9A-Za-z_]").replace(r"\d", "[0-9]")
    };
    pattern.split(r"\\").map(convert).collect::<Vec<_>>().join(r"\\")
}

fn needs_backtracking(expr: &Expr) -> bool {
    use Expr::{Alt, Any, Concat, Delegate, Empty, Group, Literal, Repeat};
    !(matches!(expr, Empty | Any { .. } | Literal { .. } | Delegate { .. })
        || matches!(expr, Concat(_) | Alt(_) | Group(_) | Repeat { .. })
        || matches!(expr, Expr::Assertion(Assertion::StartText | Assertion::EndText)))
}

/// Counts the parts of an expression that can need an automaton.
fn parts(expr: &Expr) -> usize {
    let own = usize::from(!matches!(expr, Expr::Literal { .. } | Expr::Concat(_)));
    own + expr.children_iter().map(parts).sum::<usize>()
}

fn prefix(expr: &Expr) -> String {
    let Expr::Concat(parts) = expr else { return String::new() };
    let [Expr::Assertion(Assertion::StartText), rest @ ..] = &parts[..] else {
        return String::new();
    };
    let literals = rest.iter().map_while(|part| match part {
        Expr::Literal { val, casei: false } => Some(val.as_str()),
        _ => None,
    });
    literals.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::POLICY_COMPILED_BYTES_MAX;

    #[test]
    fn counted_classes_and_quoted_text_are_read_as_in_pcre() {
        for (pattern, name, other) in [
            (r"^\w{1,32}\.jobs$", "mail.jobs", "é.jobs"),
            (r"^amq\.gen-[\w-]{22}$", "amq.gen-0123456789-0123456789_", "amq.gen-a"),
            (r"^\Qé.b\E", "é.b.c", "éxb"),
            (r"(?<!é).\Q+\E", "ä+", "éx+"),
            (r"^[äö].\w{1,32}$", "äéa", "aéa"),
            (r"^\w{1,16}$", "é", "a.b"),
        ] {
            let compiled = NamePattern::new(pattern, POLICY_COMPILED_BYTES_MAX).unwrap();
            assert!(compiled.matches(name) && !compiled.matches(other), "{pattern}");
        }
    }

    /// A stored pattern is compiled without the limit, and must not get another meaning then.
    #[test]
    fn a_pattern_past_the_limit_is_not_read_as_ascii() {
        let error = NamePattern::new(&r"(?=\w{1,16}a)".repeat(50), POLICY_COMPILED_BYTES_MAX);
        assert!(error.unwrap_err().contains("does not compile within 4 MiB"));
    }

    #[test]
    fn ordinary_patterns_fit_and_match_as_in_the_library() {
        let patterns = r"^ab ^ab* ^ab?c ^a|b (?i)^ab ^a(?i)b ^(ab) b$ ^ab{0}c ^\w+\.\w+$ \bab\b
                         ^(?!amq\.).* ^(?!a\.)(?!.*_error$)\w+\.\w+$";
        for pattern in patterns.split_whitespace() {
            let ours = NamePattern::new(pattern, POLICY_COMPILED_BYTES_MAX).unwrap();
            let theirs = Regex::new(pattern).unwrap();
            for name in ["a", "ab", "ac", "aB", "AB", "b", "cb", "a.b", "amq.b"] {
                assert_eq!(ours.matches(name), theirs.is_match(name).unwrap(), "{pattern} {name}");
            }
        }
    }
}
