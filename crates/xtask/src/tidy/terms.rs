//! Checks that the manual and the program's messages use the standard terms of STYLE.md.
//!
//! Serialized names keep their old spelling. They are exempt if they are in backticks, are part of
//! a longer identifier or path, or are a string literal of a single word. Any other string that
//! programs parse needs a `// serialized: REASON` comment.

use super::Finding;
use crate::source::SourceFile;

/// Each replacement, and the words that it replaces.
const TERMS: &[(&str, &[&str])] = &[
    ("protocol or listener", &["door", "doors"]),
    ("error", &["refusal", "refusals"]),
    ("directory", &["folder", "folders"]),
    ("repair", &["mend", "mends", "mended", "mending"]),
    ("corruption", &["rot", "rots", "rotted", "rotten"]),
];

/// The crates whose strings users can see.
const SHIPPED: &[&str] =
    &["broker", "client", "engine", "load", "protocols", "server", "storage", "wire"];

/// The directories whose doc comments become help texts or API descriptions.
const DOCUMENTED_FOR_USERS: &[&str] = &["crates/server/src/cli/", "crates/protocols/src/http/"];

/// Checks all documents except the glossary itself, and the strings of the shipped crates.
pub(super) fn check(documents: &[(String, String)], sources: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in documents.iter().filter(|(path, _)| path != "STYLE.md") {
        for (index, line) in text.lines().enumerate() {
            findings.extend(finding(path, index + 1, line));
        }
    }
    for source in sources.iter().filter(|source| SHIPPED.contains(&source.crate_folder())) {
        let has_help = DOCUMENTED_FOR_USERS.iter().any(|start| source.path.starts_with(start));
        for token in source.tokens.iter().filter(|token| !source.in_test(token.line)) {
            let line = source.lines.get(token.line - 1).map_or("", |line| line.trim_start());
            let is_comment = line.starts_with("//");
            // Only a string literal or a doc comment can contain a space.
            let is_prose = token.text.contains(' ') && (has_help || !is_comment);
            if is_prose && !source.has_remark(token.line, "serialized") {
                findings.extend(finding(&source.path, token.line, &token.text));
            }
        }
    }
    findings
}

fn finding(path: &str, line: usize, text: &str) -> Option<Finding> {
    let prose = text.split('`').step_by(2).collect::<Vec<_>>().join(" ").to_lowercase();
    let words = prose.split_whitespace().filter(|word| !word.starts_with(['{', '-']));
    let words: Vec<_> = words.map(|word| word.trim_matches(|c: char| !is_in_name(c))).collect();
    let (old, new) = words.iter().enumerate().find_map(|(at, word)| {
        let is_level = |next: &&str| matches!(*next, "0" | "1" | "2" | "n");
        if *word == "quality" && words.get(at + 1).is_some_and(is_level) {
            return Some((word, "QoS"));
        }
        let word_only = word.strip_suffix("'s").unwrap_or(word);
        TERMS.iter().find(|(_, old)| old.contains(&word_only)).map(|(new, _)| (word, *new))
    })?;
    Some(Finding::new("term", path, line, format!("\"{old}\" is not a standard term: use {new}")))
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '/' | '{' | '}' | '=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_terms_are_found_in_prose_but_not_in_names() {
        let is_found = |text: &str| finding("docs/a.md", 1, text).is_some();
        for old in ["The Door is open.", "(a folder)", "at quality 2,", "the folder's size"] {
            assert!(is_found(old), "{old}");
        }
        let names =
            ["the `door` label", "use --folder", "in {folder}", "data_folder", "door=\"x\""];
        for name in names.into_iter().chain(["quality of service", "we recommend a protocol"]) {
            assert!(!is_found(name), "{name}");
        }
    }

    #[test]
    fn messages_and_help_are_checked_but_not_keys_or_tests() {
        let text = "/// The folder.\nfn a() {\n b(\"door\");\n b(\"no such door\");\n}\n\
                    #[test]\nfn c() { b(\"a door\"); }\n\
                    const D: &str = \"door ready\"; // serialized: parsed\n";
        let lines = |path| -> Vec<_> {
            let source = SourceFile::parse(path, text).unwrap();
            check(&[], &[source]).iter().map(|finding| finding.line).collect()
        };
        assert_eq!(lines("crates/server/src/cli/a.rs"), [1, 4]);
        assert_eq!(lines("crates/engine/src/a.rs"), [4]);
        assert_eq!(lines("crates/e2e/src/a.rs"), [0; 0]);
    }
}
