//! Writes the strings and comments of a generated configuration.

use std::path::Path;

use crate::visible::one_line;

/// Returns the first line of a configuration that is generated from the file of another broker.
pub(super) fn title(path: &Path, broker: &str) -> String {
    let name = one_line(&path.file_name().unwrap_or_default().to_string_lossy());
    format!("# Generated from {name} by `courant config import {broker}`.\n")
}

/// Returns a TOML string in which `${VAR}` is still expanded when the configuration is loaded.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", one_line(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Returns a TOML string that is loaded as exactly `text`.
pub(super) fn literal(text: &str) -> String {
    quoted(&text.replace("${", "$${"))
}

/// Returns a TOML array of [`literal`] strings.
pub(super) fn list(items: &[String]) -> String {
    let items: Vec<_> = items.iter().map(|item| literal(item)).collect();
    format!("[{}]", items.join(", "))
}

/// Returns a block of comments under a heading, or nothing if there are no lines.
pub(super) fn comments(heading: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let lines: Vec<_> = lines.iter().map(|line| format!("#   {}\n", one_line(line))).collect();
    format!("\n# {heading}:\n{}", lines.concat())
}
