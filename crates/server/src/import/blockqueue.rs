//! Converts the YAML configuration of a `BlockQueue` broker. No key is dropped silently.

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::config::file;
use crate::config::node::Node;
use crate::import::listener::AnonymousNetworks;
use crate::import::page::{NO_WORKERS, Page, sqlite_url};
use crate::import::polestar::ImportError;
use crate::quantity::{time, time_text};

const UNUSED: &str = "http.driver does not select this database";

/// The keys of a file with their values. Those that are read are removed.
struct Keys(Vec<(String, String)>);

impl Keys {
    fn take(&mut self, key: &str) -> Option<String> {
        let at = self.0.iter().position(|(name, _)| name.eq_ignore_ascii_case(key))?;
        Some(self.0.remove(at).1.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Adds the keys of a table and of the tables in it, joined with dots.
    fn add(&mut self, prefix: &str, table: Vec<(String, Node)>) {
        for (name, node) in table {
            let key = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
            match node {
                Node::Table(inner) => self.add(&key, inner),
                plain => self.0.push((key, plain.to_text())),
            }
        }
    }
}

/// Returns the configuration as TOML.
pub(crate) fn import(path: &Path, networks: &AnonymousNetworks) -> Result<String, ImportError> {
    let (mut keys, mut page) = (Keys(Vec::new()), Page::new(path, "blockqueue"));
    keys.add("", file::read(path)?.table);
    // Older versions have only SQLite, and no key that selects it.
    let has_sqlite = keys.0.iter().any(|(key, _)| key.eq_ignore_ascii_case("sqlite.db_name"));
    let driver = keys.take("http.driver").or_else(|| has_sqlite.then(|| "sqlite".to_owned()));
    let driver = driver.unwrap_or_default().to_ascii_lowercase();
    database(&driver, &mut keys, &mut page)?;
    for (key, value) in keys.0 {
        let lower = key.to_ascii_lowercase();
        match (lower.as_str(), lower.split('.').next().unwrap_or_default()) {
            ("http.port", _) => page.port("http.port", &value)?,
            ("http.shutdown", _) => {
                let drain =
                    time(&value).ok_or(invalid("http.shutdown", "a duration such as 30s"))?;
                page.set("", "drain", &time_text(drain));
            }
            ("logging.level", _) => page.set("log", "level", &value.to_ascii_lowercase()),
            ("logging.type", _) if value.eq_ignore_ascii_case("json") => {
                page.set("log", "format", "json");
            }
            ("logging.type", _) => page.leave(&key, "the default log format is plain text"),
            (_, "metric") => page.leave(&key, "the HTTP listener always serves /metrics"),
            (_, "etcd") => page.leave(
                &key,
                "there is no separate buffer, and messages are synced before they are confirmed",
            ),
            (_, "job") => page.leave(&key, NO_WORKERS),
            (_, section @ ("sqlite" | "turso" | "pgsql")) if section != driver => {
                page.leave(&key, UNUSED);
            }
            ("sqlite.busy_timeout", _) => {
                page.leave(&key, "the broker retries a busy database for storage.outage_max");
            }
            ("pgsql.timezone", _) => page.leave(&key, "stored times do not depend on a time zone"),
            ("pgsql.max_open_conns" | "pgsql.max_idle_conns", _) => {
                page.leave(&key, "the broker uses a small, fixed number of connections");
            }
            _ => page.leave(&key, "not a BlockQueue key"),
        }
    }
    page.finish(networks, courant_protocols::HttpOptions::default().address.port())
}

/// Sets `storage.url`. A password or token becomes a reference to an environment variable.
fn database(driver: &str, keys: &mut Keys, page: &mut Page) -> Result<(), ImportError> {
    match driver {
        "" => {}
        "sqlite" => {
            let name = keys.take("sqlite.db_name").unwrap_or_else(|| "blockqueue".to_owned());
            page.database(&sqlite_url(&name), None);
        }
        "turso" => {
            let url = keys.take("turso.url").ok_or(invalid("turso.url", "a database URL"))?;
            let (url, query) = url.split_once('?').unwrap_or((&url, ""));
            if !url.contains("://") || url.contains('@') {
                return Err(invalid("turso.url", "a URL such as libsql://HOST?authToken=TOKEN"));
            }
            let token = (!query.is_empty()).then_some(("?authToken=", "TURSO_AUTH_TOKEN", ""));
            page.database(url, token);
        }
        "pgsql" => {
            let mut part = |key, default: &str| keys.take(key).unwrap_or(default.to_owned());
            let user = format!("postgres://{}", encoded(&part("pgsql.username", "postgres")));
            let (host, port) = (part("pgsql.host", "localhost"), part("pgsql.port", "5432"));
            let port: u16 = port.parse().map_err(|_| invalid("pgsql.port", "a port number"))?;
            let host = if host.contains(':') { format!("[{host}]") } else { encoded(&host) };
            let rest = format!("@{host}:{port}/{}", encoded(&part("pgsql.name", "blockqueue")));
            match keys.take("pgsql.password") {
                Some(_) => page.database(&user, Some((":", "DATABASE_PASSWORD", &rest))),
                None => page.database(&format!("{user}{rest}"), None),
            }
        }
        _ => return Err(invalid("http.driver", "sqlite, turso or pgsql")),
    }
    Ok(())
}

fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn invalid(key: &'static str, expected: &'static str) -> ImportError {
    ImportError::Value { key, what: "another value", expected }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::page::imported;

    const DATABASES: &str = "sqlite: {db_name: jobs, busy_timeout: 5000}\n\
        turso: {url: 'libsql://db.example?authToken=s3cret'}\n\
        pgsql: {host: db, username: 'a$ b', password: s3cret, name: jobs, port: 5433}\n";

    #[test]
    fn general_keys_are_translated_or_explained() {
        let yaml = "http: {port: 8080, shutdown: 30s}\nlogging: {level: debug, type: json}\n\
                    etcd: {sync: false}\nmetric: {enable: true}\n";
        let (text, settings) = imported("config.yaml", yaml, import);
        assert_eq!(settings.http_address.unwrap().to_string(), "127.0.0.1:8080");
        assert_eq!(settings.log_level.to_string(), "debug");
        assert_eq!((settings.drain.as_secs(), settings.storage_url.as_str()), (30, ""));
        for part in ["etcd.sync: there is no separate buffer", "metric.enable: the HTTP listener"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn an_older_file_without_a_driver_uses_sqlite() {
        let (text, settings) = imported("config.yaml", "sqlite: {db_name: jobs}\n", import);
        assert_eq!(settings.storage_url, "sqlite:jobs-courant.db", "{text}");
    }

    #[test]
    fn each_driver_becomes_a_url_without_its_secret() {
        for (driver, url) in [
            ("SQLite", "sqlite:jobs-courant.db"),
            ("turso", "libsql://db.example?authToken=token"),
            ("pgsql", "postgres://a%24%20b:password@db:5433/jobs"),
        ] {
            let yaml = format!("http: {{driver: {driver}}}\n{DATABASES}");
            let (text, settings) = imported("config.yaml", &yaml, import);
            assert_eq!(settings.storage_url, url);
            assert!(!text.contains("s3cret") && text.contains(UNUSED), "{text}");
        }
    }
}
