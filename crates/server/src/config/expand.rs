//! Expands `${VAR}`, `${VAR:-x}` and `${file:PATH}` in the string values of a configuration file.
//!
//! Expansion happens after parsing, so a value cannot change the meaning of the rest of the file.
//! It is not recursive. An empty variable counts as unset only if there is a default. `$${`
//! produces `${`, and any other `$` is literal.

use std::path::Path;

use super::environment::Environment;
use super::file;
use super::node::Node;
use crate::visible::one_line;

/// The findings of expanding a file.
#[derive(Default)]
pub(super) struct Expansion {
    /// An error for each value that could not be expanded.
    pub(super) errors: Vec<String>,
    /// Each reference that is empty and has no default, after its key.
    pub(super) empty: Vec<(String, String)>,
}

/// Expands every text value of a file's tables.
pub(super) fn all(table: &mut [(String, Node)], environment: &Environment) -> Expansion {
    let mut found = Expansion::default();
    for (name, node) in table {
        inside(node, name, environment, &mut found);
    }
    found
}

fn inside(node: &mut Node, key: &str, environment: &Environment, found: &mut Expansion) {
    match node {
        Node::Text(text) => {
            let on_empty = |it: &str| found.empty.push((key.to_owned(), it.to_owned()));
            match expanded(text, environment, on_empty) {
                Ok(whole) => *text = whole,
                Err(reason) => found.errors.push(one_line(&format!("{key}: {reason}"))),
            }
        }
        Node::List(list) => {
            for (index, node) in list.iter_mut().enumerate() {
                inside(node, &format!("{key}[{index}]"), environment, found);
            }
        }
        Node::Table(table) => {
            for (name, node) in table {
                inside(node, &format!("{key}.{name}"), environment, found);
            }
        }
        Node::Null | Node::Switch(_) | Node::Whole(_) | Node::Real(_) => {}
    }
}

/// Expands one value. The error is a message for the user. `on_empty` gets the text between the
/// braces of each reference that is empty and has no default.
pub(crate) fn expanded(
    text: &str,
    environment: &Environment,
    mut on_empty: impl FnMut(&str),
) -> Result<String, String> {
    let mut whole = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        if let Some(before) = rest[..at].strip_suffix('$') {
            whole.push_str(before);
            whole.push_str("${");
            rest = &rest[at + 2..];
            continue;
        }
        whole.push_str(&rest[..at]);
        let inner = &rest[at + 2..];
        let end = inner.find('}').ok_or("${ has no closing }. For a literal ${, write $${")?;
        let value = one(&inner[..end], environment)?;
        if value.trim().is_empty() && !inner[..end].contains(":-") {
            on_empty(&inner[..end]);
        }
        whole.push_str(&value);
        rest = &inner[end + 1..];
    }
    whole.push_str(rest);
    Ok(whole)
}

/// Expands the text between one pair of braces.
fn one(inner: &str, environment: &Environment) -> Result<String, String> {
    if let Some(path) = inner.strip_prefix("file:") {
        let text = file::text(Path::new(path)).map_err(|fault| fault.to_string())?;
        return Ok(text.strip_suffix('\n').unwrap_or(&text).trim_end_matches('\r').to_owned());
    }
    let (name, instead) = inner.split_once(":-").map_or((inner, None), |it| (it.0, Some(it.1)));
    let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if !is_name {
        // The text is not repeated, because it may be part of a secret.
        return Err(
            "invalid reference: expected ${VAR}, ${VAR:-DEFAULT} or ${file:PATH}. For a literal \
             ${, write $${"
                .to_owned(),
        );
    }
    let value = environment.text(name).map_err(|fault| fault.to_string())?;
    let value = value.filter(|value| !value.is_empty() || instead.is_none());
    let value = value.or(instead).map(str::to_owned);
    value.ok_or_else(|| {
        format!(
            "the variable {name} is not set. Set it, or give it a default with ${{{name}:-DEFAULT}}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(text: &str, environment: &Environment) -> Result<String, String> {
        super::expanded(text, environment, |_| {})
    }

    #[test]
    fn values_are_put_in_once_and_nothing_else_is_touched() {
        let environment =
            Environment::of(&[("A", "one"), ("EMPTY", ""), ("NESTED", "${A}"), ("Q", "\"\n")]);
        for (text, whole) in [
            ("", ""),
            ("plain", "plain"),
            ("$argon2id$v=19$x", "$argon2id$v=19$x"),
            ("${A}", "one"),
            ("<${A}${A}>", "<oneone>"),
            ("${A:-two}", "one"),
            ("${NONE:-two}", "two"),
            ("${NONE:-}", ""),
            ("${NONE:-a:-b}", "a:-b"),
            ("${EMPTY}", ""),
            ("${EMPTY:-two}", "two"),
            ("${NESTED}", "${A}"),
            ("${Q}", "\"\n"),
            ("$${A}", "${A}"),
            ("a$$b$", "a$$b$"),
            ("größe ${A} }", "größe one }"),
        ] {
            assert_eq!(expanded(text, &environment).as_deref(), Ok(whole), "{text}");
        }
    }

    #[test]
    fn what_leads_nowhere_is_named() {
        let environment = Environment::default();
        for (text, part) in [
            ("${NONE}", "NONE is not set"),
            ("${NONE", "has no closing }"),
            ("${}", "invalid reference"),
            ("${1A}", "invalid reference"),
            ("${A B}", "invalid reference"),
            ("${file:/nowhere/at/all}", "/nowhere/at/all"),
        ] {
            let reason = expanded(text, &environment).unwrap_err();
            assert!(reason.contains(part), "{text}: {reason}");
        }
    }

    #[test]
    fn a_file_is_taken_without_its_last_line_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        std::fs::write(&path, "pa\nss\n").unwrap();
        let text = format!("<${{file:{}}}>", path.display());
        assert_eq!(expanded(&text, &Environment::default()).as_deref(), Ok("<pa\nss>"));
    }
}
