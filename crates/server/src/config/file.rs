//! A file of the configuration: its ending says how it is written.

use std::io::Read;
use std::path::Path;

use super::FILE_BYTES_MAX;
use super::fault::Fault;
use super::node::Node;
use crate::encoding;

/// Lists and tables inside each other, at most.
const DEPTH_MAX: usize = 64;

/// A parsed file.
pub(crate) struct Parsed {
    /// Its keys; what they mean is not asked.
    pub(crate) table: Vec<(String, Node)>,
    /// There is nothing in it, not even a comment.
    pub(crate) is_blank: bool,
}

/// Reads and parses a file.
pub(crate) fn read(path: &Path) -> Result<Parsed, Fault> {
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    let parse = match ending.to_ascii_lowercase().as_str() {
        "toml" => toml,
        "json" => |text: &str| serde_json::from_str(text).map_err(|error| error.to_string()),
        "yaml" | "yml" => yaml,
        _ => return Err(Fault::Extension { path: path.to_owned() }),
    };
    let text = text(path)?;
    let syntax = |reason: String| Fault::Syntax {
        path: path.to_owned(),
        reason: reason.trim_end().to_owned(),
    };
    let table = match parse(&text).map_err(syntax)? {
        Node::Table(table) => table,
        Node::Null => Vec::new(),
        other => {
            return Err(syntax(format!("keys with values are expected, not {}", other.kind())));
        }
    };
    Ok(Parsed { table, is_blank: text.trim().is_empty() })
}

/// Who knows YAML leaves out quotes that TOML needs, and is told of `inf` and `nan` by the parser.
fn toml(text: &str) -> Result<Node, String> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let span = error.span().unwrap_or_default();
        let before = text.get(..span.start).unwrap_or_default().trim_end_matches([' ', '\t']);
        let value = text.get(span).unwrap_or_default().trim();
        let is_bare = before.ends_with('=') && !value.starts_with(['"', '\'', '[', '{']);
        let advice = match value {
            _ if !is_bare || value.is_empty() => return error.to_string(),
            "yes" | "on" => "write true".to_owned(),
            "no" | "off" => "write false".to_owned(),
            value => format!("text, sizes and times need quotes: \"{value}\""),
        };
        format!("{}\n{advice}", error.to_string().trim_end())
    })
}

/// The parser's work grows with the square of the depth, so that is looked at first. Brackets in
/// text count too; nobody opens so many and closes none.
fn yaml(text: &str) -> Result<Node, String> {
    let mut depth = 0_usize;
    for byte in text.bytes() {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(format!("it nests deeper than {DEPTH_MAX} levels (recursion)"));
        }
    }
    yaml_serde::from_str(text).map_err(|error| error.to_string())
}

/// A file as text, at most so long as one may be.
pub(crate) fn text(path: &Path) -> Result<String, Fault> {
    let failed = |reason| Fault::File { path: path.to_owned(), reason };
    let file = std::fs::File::open(path).map_err(failed)?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Fault::TooLong { path: path.to_owned() });
    }
    let text = encoding::text(&bytes);
    text.map(str::to_owned).map_err(|reason| Fault::Encoding { path: path.to_owned(), reason })
}
