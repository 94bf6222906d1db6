//! Checks that shipped code has no unwrap, expect or panic outside tests, including in macros.
//!
//! A call that cannot fail needs `// invariant: why`, on the same line or alone on the line above.

use super::Finding;
use crate::source::SourceFile;
use crate::workspace::TOOLS;

const PANICS: &[(&str, &[&str])] = &[
    ("unwrap", &[".", "unwrap", "("]),
    ("unwrap_err", &[".", "unwrap_err", "("]),
    ("expect", &[".", "expect", "("]),
    ("expect_err", &[".", "expect_err", "("]),
    ("panic", &["panic", "!"]),
];

/// Checks every file of the shipped crates.
pub(super) fn check(sources: &[SourceFile]) -> Vec<Finding> {
    let is_shipped = |source: &&SourceFile| {
        source.path.starts_with("crates/")
            && !TOOLS.contains(&source.crate_folder())
            && !source.is_test
    };
    let mut findings = Vec::new();
    for source in sources.iter().filter(is_shipped) {
        for (name, tokens) in PANICS {
            for line in source.find(tokens) {
                if !source.in_test(line) && !source.has_remark(line, "invariant") {
                    let message = format!(
                        "`{name}` outside tests: return an error, or say `// invariant: why it \
                         can't happen` on this line or the one above"
                    );
                    findings.push(Finding::new("panic", &source.path, line, message));
                }
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let source = SourceFile::parse(path, text).unwrap();
        check(&[source]).iter().map(|finding| finding.line).collect()
    }

    const PLAIN: &str = "crates/broker/src/a.rs";

    #[test]
    fn panics_are_red_unless_they_say_why_not() {
        assert_eq!(lines(PLAIN, "fn f() {\n    x.unwrap();\n}"), [2]);
        assert_eq!(lines(PLAIN, "fn f() { x.expect(\"y\"); }"), [1]);
        assert_eq!(lines(PLAIN, "fn f() { m!(panic!(\"y\")); }"), [1]);
        let said = "fn f() {\n    x.expect(\"y\"); // invariant: checked above\n}";
        assert!(lines(PLAIN, said).is_empty());
        let above = "fn f() {\n    // invariant: checked above\n    x.expect(\"y\");\n}";
        assert!(lines(PLAIN, above).is_empty());
        assert!(lines(PLAIN, "#[cfg(test)]\nmod tests { fn f() { x.unwrap(); } }").is_empty());
        assert!(lines("crates/bench/src/a.rs", "fn f() { x.unwrap(); }").is_empty());
    }
}
