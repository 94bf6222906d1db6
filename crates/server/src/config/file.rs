//! Reads a configuration file. Its extension determines the format.

use std::io::Read;
use std::path::Path;

use super::fault::Fault;
use super::field::Field;
use super::node::Node;
use super::{FILE_BYTES_MAX, OPTIONS};
use crate::encoding::{self, NotUtf8};

/// Lists and tables inside each other, at most.
const DEPTH_MAX: usize = 64;

/// A parsed file.
pub(crate) struct Parsed {
    /// The keys and their values, not yet interpreted.
    pub(crate) table: Vec<(String, Node)>,
    /// Whether the file contains nothing, not even a comment.
    pub(crate) is_blank: bool,
}

/// Reads and parses a file.
pub(crate) fn read(path: &Path) -> Result<Parsed, Fault> {
    read_with(path, json)
}

/// Reads and parses a file, with another parser for JSON.
pub(crate) fn read_with(
    path: &Path,
    json: fn(&str) -> Result<Node, String>,
) -> Result<Parsed, Fault> {
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    let parse = match ending.to_ascii_lowercase().as_str() {
        "toml" => toml,
        "json" => json,
        "yaml" | "yml" => yaml,
        _ => {
            let reason = "the file name must end in .toml, .json, .yaml or .yml";
            return Err(Fault::in_file(path, reason));
        }
    };
    let text = text(path)?;
    let syntax = |reason: String| Fault::in_file(path, encoding::with_hint(&reason, &text));
    let table = match parse(&text).map_err(syntax)? {
        Node::Table(table) => table,
        Node::Null => Vec::new(),
        other => {
            return Err(syntax(format!("expected keys with values, but found {}", other.kind())));
        }
    };
    Ok(Parsed { table, is_blank: text.trim().is_empty() })
}

/// Names the command that imports a file, if the file seems to belong to another broker.
pub(super) fn foreign(path: &Path) -> Option<Fault> {
    // A pipe could block if it is opened again.
    let text = path.is_file().then(|| text(path))?.ok()?.to_ascii_lowercase();
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let has_line =
        |starts: &[&str]| text.lines().any(|line| starts.iter().any(|it| line.starts_with(it)));
    let (broker, command) = if has(&["\"rabbit_version\"", "\"vhosts\":"]) {
        ("RabbitMQ", "import rabbitmq")
    } else if has(&["\"ip\":", "\"hubaddress\":", "\"hub_address\":"]) {
        ("Polestar", "config import polestar")
    } else if has_line(&["sqlite:", "pgsql:", "turso:"]) {
        ("BlockQueue", "config import blockqueue")
    } else if has_line(&["http_port=", "database_name=", "do_migrations=", "allowed_hosts="]) {
        ("pub-sub", "config import pub-sub")
    } else if has_line(&["listener ", "allow_anonymous ", "persistence "]) && !has(&[" = "]) {
        ("Mosquitto", "config import mosquitto")
    } else {
        return None;
    };
    Some(Fault::Foreign { path: path.to_owned(), broker, command })
}

/// Parses JSON.
pub(crate) fn json(text: &str) -> Result<Node, String> {
    serde_json::from_str(text).map_err(|error| error.to_string())
}

/// Parses TOML. An error gives the position but not the line, which may contain a secret.
fn toml(text: &str) -> Result<Node, String> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let span = error.span().unwrap_or_default();
        let before = text.get(..span.start).unwrap_or_default();
        let line = before.rsplit('\n').next().unwrap_or_default();
        let (number, column) = (before.matches('\n').count() + 1, line.chars().count() + 1);
        let error = format!("line {number}, column {column}: {}", error.message().trim_end());
        // People who know YAML leave out the quotes that TOML needs.
        let value = text.get(span).unwrap_or_default().trim();
        let is_bare = line.trim_end().ends_with('=') && !value.starts_with(['"', '\'', '[', '{']);
        let advice = match value {
            _ if !is_bare || value.is_empty() => return error,
            "yes" | "on" => "write true".to_owned(),
            "no" | "off" => "write false".to_owned(),
            _ if !is_public_assignment(line) => "strings need quotes".to_owned(),
            value => format!("strings, sizes and durations need quotes: \"{value}\""),
        };
        format!("{error}\n{advice}")
    })
}

/// Returns true if `line` starts the assignment of an option that is never a secret.
fn is_public_assignment(line: &str) -> bool {
    let name = line.trim_end().trim_end_matches('=').rsplit('.').next().unwrap_or_default().trim();
    let is_secret = |field| matches!(field, Field::Url(_) | Field::Secrets(_));
    let is_named = |key: &str| key.rsplit('.').next() == Some(name);
    OPTIONS.iter().any(|it| it.keys().any(is_named) && !is_secret(it.field))
}

/// Parses YAML. The parser's time is quadratic in the depth, so the depth is checked first.
/// Brackets in strings count too, but no real file leaves that many open.
fn yaml(text: &str) -> Result<Node, String> {
    let mut depth = 0_usize;
    for byte in text.bytes() {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(format!(
                "recursion limit exceeded: values are nested more than {DEPTH_MAX} levels deep"
            ));
        }
    }
    yaml_serde::from_str(text).map_err(|error| {
        match text.lines().position(|line| line.trim_start_matches(' ').starts_with('\t')) {
            Some(index) => {
                format!("{error}\nhint: indent line {} with spaces, not tabs", index + 1)
            }
            None => error.to_string(),
        }
    })
}

/// Reads a file as text, up to the size limit.
pub(crate) fn text(path: &Path) -> Result<String, Fault> {
    let text = encoding::text(&bytes(path)?).map(str::to_owned);
    text.map_err(|reason| Fault::in_file(path, reason))
}

/// Returns the trimmed lines of a file with their numbers, without blank lines and `#` comments.
/// Lines can end in LF, CRLF or CR, and comments need not be UTF-8.
pub(crate) fn lines(path: &Path) -> Result<Vec<(usize, String)>, Fault> {
    let failed = |reason| Fault::in_file(path, reason);
    let bytes = bytes(path)?;
    if encoding::text(&bytes) == Err(NotUtf8::Utf16) {
        return Err(failed(NotUtf8::Utf16));
    }
    let all = encoding::without_mark(&bytes).split(|byte| *byte == b'\n');
    let all = all.flat_map(|it| it.strip_suffix(b"\r").unwrap_or(it).split(|byte| *byte == b'\r'));
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(all) {
        let text = String::from_utf8_lossy(line);
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        std::str::from_utf8(line).map_err(|_| failed(NotUtf8::Line(number)))?;
        lines.push((number, text.to_owned()));
    }
    Ok(lines)
}

fn bytes(path: &Path) -> Result<Vec<u8>, Fault> {
    let failed = |reason| Fault::File { path: path.to_owned(), reason };
    let file = std::fs::File::open(path).map_err(failed)?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Fault::TooLong { path: path.to_owned() });
    }
    Ok(bytes)
}
