//! Converts the configurations of two HTTP brokers, `BlockQueue` (YAML) and pub-sub (`.env`), to a
//! Courant configuration. No key is dropped silently.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use crate::config::node::Node;
use crate::config::{Fault, file};
use crate::import::output::quoted;
use crate::import::polestar::ImportError;
use crate::visible::one_line;

const DATABASE: &str = "messages are stored in the data directory, so no database is needed";
const ENGINE: &str = "Courant has no worker pool to configure";

/// Converts a `BlockQueue` configuration to TOML.
pub(crate) fn import_blockqueue(path: &Path) -> Result<String, ImportError> {
    let mut keys = Vec::new();
    flatten("", file::read(path)?.table, &mut keys);
    let mut page = Page::new(path, "blockqueue");
    for (key, value) in keys {
        match (key.to_ascii_lowercase().as_str(), value.as_str()) {
            ("http.port", port) => page.port("http.port", port)?,
            ("logging.level", level) => page.log.push(("level", level.to_ascii_lowercase())),
            ("logging.type", kind) if kind.eq_ignore_ascii_case("json") => {
                page.log.push(("format", "json".to_owned()));
            }
            ("logging.type", _) => page.leave(&key, "the default log format is plain text"),
            ("http.shutdown", _) => page.leave(
                &key,
                "a shutdown takes at most ten seconds by default. See the drain option",
            ),
            ("http.driver", _) => page.leave(&key, DATABASE),
            (other, _) => {
                let of_storage = ["sqlite.", "turso.", "pgsql.", "etcd.", "metric."];
                let is_known = of_storage.iter().any(|section| other.starts_with(section));
                page.leave(&key, if is_known { DATABASE } else { "not a BlockQueue key" });
            }
        }
    }
    page.finish()
}

/// Converts a pub-sub `.env` file to TOML.
pub(crate) fn import_pub_sub(path: &Path) -> Result<String, ImportError> {
    let mut page = Page::new(path, "pub-sub");
    for (number, line) in file::lines(path)? {
        let line = line.strip_prefix("export ").unwrap_or(&line);
        let Some((key, value)) = line.split_once('=') else {
            let reason = format!("line {number}: expected NAME=VALUE");
            return Err(Fault::Syntax { path: path.to_owned(), reason }.into());
        };
        let (key, value) = (key.trim(), unquoted(value));
        match key.to_ascii_uppercase().as_str() {
            "HTTP_PORT" => page.port("HTTP_PORT", value)?,
            "ALLOWED_HOSTS" => {
                page.http.push(("hosts", value.to_owned()));
                page.http.push(("origins", value.to_owned()));
            }
            "DATABASE_NAME" | "DO_MIGRATIONS" => page.leave(key, DATABASE),
            "CHECKPOINT_IN_SECONDS" => {
                page.leave(key, "durable messages are written to disk before they are confirmed");
            }
            "MAX_WORKERS_ALLOWED_CONCURRENTLY_FOR_REAL_TIME_UPDATES"
            | "WORKERS_ALLOWED_FOR_SYNC" => page.leave(key, ENGINE),
            _ => page.leave(key, "not a pub-sub variable"),
        }
    }
    page.finish()
}

/// Keys of tables in tables, with dots.
fn flatten(prefix: &str, table: Vec<(String, Node)>, keys: &mut Vec<(String, String)>) {
    for (name, node) in table {
        let key = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
        match node {
            Node::Table(inner) => flatten(&key, inner, keys),
            plain => keys.push((key, plain.to_text())),
        }
    }
}

/// A value without its quotes, or without the comment behind it.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    for quote in ['"', '\''] {
        if let Some((inner, _)) = value.strip_prefix(quote).and_then(|rest| rest.split_once(quote))
        {
            return inner;
        }
    }
    value.split_once(" #").map_or(value, |(value, _)| value).trim_end()
}

/// The configuration that is being generated.
struct Page {
    text: String,
    http: Vec<(&'static str, String)>,
    log: Vec<(&'static str, String)>,
    left: String,
}

impl Page {
    fn new(path: &Path, from: &str) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let text =
            format!("# Generated from {} by `courant config import {from}`.\n", one_line(&name));
        Self { text, http: Vec::new(), log: Vec::new(), left: String::new() }
    }

    fn port(&mut self, key: &'static str, port: &str) -> Result<(), ImportError> {
        let invalid =
            |_| ImportError::Value { key, what: "another value", expected: "a port number" };
        let port: u16 = port.trim().parse().map_err(invalid)?;
        self.http.push(("address", format!("127.0.0.1:{port}")));
        Ok(())
    }

    /// Notes a key that is not imported. Its value is left out, because it may be a secret.
    fn leave(&mut self, key: &str, reason: &str) {
        let _ = writeln!(self.left, "#   {}: {reason}", one_line(key));
    }

    fn finish(self) -> Result<String, ImportError> {
        let Self { mut text, http, log, left } = self;
        if http.is_empty() && log.is_empty() && left.is_empty() {
            return Err(ImportError::Empty);
        }
        for (section, options) in [("http", http), ("log", log)] {
            if options.is_empty() {
                continue;
            }
            let _ = write!(text, "\n[{section}]\n");
            if section == "http" {
                text.push_str(
                    "# To accept remote clients, define a user and change this address.\n",
                );
            }
            // If a variable is set twice, its last value counts.
            for (name, value) in options.into_iter().collect::<BTreeMap<_, _>>() {
                let _ = writeln!(text, "{name} = {}", quoted(&value));
            }
        }
        if !left.is_empty() {
            let _ = write!(text, "\n# Not imported:\n{left}");
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Environment, check};

    /// What a text becomes, and that we can read it.
    fn imported(
        name: &str,
        text: &str,
        import: fn(&Path) -> Result<String, ImportError>,
    ) -> (String, crate::config::Config) {
        let folder = tempfile::tempdir().unwrap();
        let (path, ours) = (folder.path().join(name), folder.path().join("courant.toml"));
        std::fs::write(&path, text).unwrap();
        let text = import(&path).unwrap();
        std::fs::write(&ours, &text).unwrap();
        let config = check(&ours, &Environment::default());
        (text.clone(), config.unwrap_or_else(|faults| panic!("{faults}\n{text}")))
    }

    #[test]
    fn blockqueue() {
        let yaml = "http:\n  port: 8080\n  shutdown: \"30s\"\n  driver: sqlite\nlogging:\n  \
                    level: \"debug\"\n  type:  \"json\"\nsqlite:\n  db_name: \"blockqueue\"\n";
        let (text, config) = imported("config.yaml", yaml, import_blockqueue);
        let address = config.settings.http_address.map(|address| address.to_string());
        assert_eq!(address.as_deref(), Some("127.0.0.1:8080"));
        assert_eq!(config.settings.log_level.to_string(), "debug");
        for part in ["http.shutdown: a shutdown", "sqlite.db_name: messages are"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn secrets_are_not_copied() {
        let (text, _) =
            imported("c.yaml", "turso:\n  url: x?authToken=s3cret\n", import_blockqueue);
        assert!(text.contains("turso.url") && !text.contains("s3cret"), "{text}");
    }

    #[test]
    fn carriage_returns_end_lines_and_a_port_is_a_number() {
        let (text, _) = imported(".env", "HTTP_PORT=8060\rALLOWED_HOSTS=a\r", import_pub_sub);
        assert!(text.contains("\"127.0.0.1:8060\"") && text.contains("hosts = \"a\""), "{text}");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "HTTP_PORT=http").unwrap();
        assert!(import_pub_sub(file.path()).unwrap_err().to_string().contains("a port number"));
    }

    #[test]
    fn pub_sub() {
        let env = "\u{feff}# mine\r\nHTTP_PORT=\"8060\"\r\nexport ALLOWED_HOSTS='*'\r\n\
                   DO_MIGRATIONS=true # yes\r\nOTHER=\r\n";
        let (text, config) = imported(".env", env, import_pub_sub);
        let address = config.settings.http_address.map(|address| address.to_string());
        assert_eq!(address.as_deref(), Some("127.0.0.1:8060"));
        assert_eq!(
            (config.settings.http_hosts, config.settings.http_origins),
            (vec!["*".to_owned()], vec!["*".to_owned()])
        );
        for part in ["DO_MIGRATIONS: messages are", "OTHER: not a pub-sub variable"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
