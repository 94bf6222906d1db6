//! Converts the `.env` file of a pub-sub broker. No variable is dropped silently.

use std::path::Path;

use crate::config::{Fault, file};
use crate::import::listener::AnonymousNetworks;
use crate::import::page::{NO_WORKERS, Page, sqlite_url};
use crate::import::polestar::ImportError;

const DEFAULT_PORT: u16 = 8060;
const DEFAULT_DATABASE: &str = "pub-sub";

const FILLING: &str = "
# SUBSCRIBE on /ws leaves messages in their queue. If nothing else consumes them, the queue
# fills, and /publish then fails. The following policy drops older messages, so narrow its
# pattern if workers consume some of your queues.
";
const POLICY: &str =
    "courant policy set pub-sub '.*' max-length=1000 max-bytes=16MiB overflow=drop-oldest";

/// Returns the configuration as TOML.
pub(crate) fn import(path: &Path, networks: &AnonymousNetworks) -> Result<String, ImportError> {
    let mut page = Page::new(path, "pub-sub");
    for (number, line) in file::lines(path)? {
        // Only a file with settings gets the default, so that an empty one remains an error.
        if page.is_empty() {
            page.database(&sqlite_url(DEFAULT_DATABASE), None);
        }
        let line = line.strip_prefix("export ").unwrap_or(&line);
        let Some((key, value)) = line.split_once('=') else {
            let reason = format!("line {number}: expected NAME=VALUE");
            return Err(Fault::in_file(path, reason).into());
        };
        let (key, value) = (key.trim(), unquoted(value));
        match key.to_ascii_uppercase().as_str() {
            "HTTP_PORT" => page.port("HTTP_PORT", value)?,
            "ALLOWED_HOSTS" => {
                let (hosts, origins) = allowlists(value);
                page.set("http", "hosts", &hosts);
                page.set("http", "origins", &origins);
            }
            "DATABASE_NAME" => {
                page.database(
                    &sqlite_url(if value.is_empty() { DEFAULT_DATABASE } else { value }),
                    None,
                );
            }
            // A new database has no tables, so `false` would keep the broker from starting.
            "DO_MIGRATIONS" if matches!(&*value.to_ascii_lowercase(), "false" | "f" | "0") => {
                page.leave(
                    key,
                    "Courant creates its tables at the first start. Afterward, or if you create \
                     them with `courant sql schema`, you can set storage.migrate = false",
                );
            }
            "DO_MIGRATIONS" => page.set("storage", "migrate", "true"),
            "CHECKPOINT_IN_SECONDS" => {
                page.leave(key, "durable messages are committed before they are confirmed");
            }
            "MAX_WORKERS_ALLOWED_CONCURRENTLY_FOR_REAL_TIME_UPDATES"
            | "WORKERS_ALLOWED_FOR_SYNC" => page.leave(key, NO_WORKERS),
            _ => page.leave(key, "not a pub-sub variable"),
        }
    }
    let limit = networks.instruction("To keep only the newest messages of each queue", POLICY);
    Ok(page.finish(networks, DEFAULT_PORT)? + FILLING + &limit)
}

/// Converts a list of host names or origins into a list of each. A name allows both schemes.
fn allowlists(value: &str) -> (String, String) {
    let (mut hosts, mut origins) = (Vec::new(), Vec::new());
    for entry in value.split(',').map(|it| it.trim().trim_end_matches('/')) {
        let place = entry.split_once("://").map_or(entry, |(_, place)| place);
        let port = place.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        hosts.push(port.map_or(place, |(name, _)| name));
        if matches!(entry, "" | "*") || place != entry {
            origins.push(entry.to_owned());
        } else {
            origins.extend(["http", "https"].map(|scheme| format!("{scheme}://{entry}")));
        }
    }
    (hosts.join(","), origins.join(","))
}

/// Returns a value without its quotes, or without the comment after it.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::page::imported;

    #[test]
    fn carriage_returns_end_lines_and_a_port_is_a_number() {
        let (text, _) = imported(".env", "HTTP_PORT=8060\rALLOWED_HOSTS=a\r", import);
        assert!(text.contains("\"127.0.0.1:8060\"") && text.contains("hosts = \"a\""), "{text}");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "HTTP_PORT=http").unwrap();
        assert!(
            import(file.path(), &AnonymousNetworks::default())
                .unwrap_err()
                .to_string()
                .contains("a port number")
        );
    }

    #[test]
    fn each_allowed_host_is_both_a_host_and_an_origin() {
        let (_, settings) = imported(".env", "ALLOWED_HOSTS=a.test, http://b.test:3000/", import);
        assert_eq!(settings.http_hosts, ["a.test", "b.test"]);
        let origins = ["http://a.test", "https://a.test", "http://b.test:3000"];
        assert_eq!(settings.http_origins, origins);
    }

    #[test]
    fn variables_are_translated_or_explained() {
        let env = "\u{feff}# mine\r\nHTTP_PORT=\"8060\"\r\nexport ALLOWED_HOSTS='*'\r\n\
                   DATABASE_NAME=pub-sub\r\nDO_MIGRATIONS=true # yes\r\nOTHER=\r\n";
        let (text, settings) = imported(".env", env, import);
        assert_eq!(settings.http_address.unwrap().to_string(), "127.0.0.1:8060");
        assert_eq!([settings.http_hosts, settings.http_origins], [["*"], ["*"]]);
        assert_eq!(settings.storage_url, "sqlite:pub-sub-courant.db");
        for part in ["migrate = true", "OTHER: not a pub-sub variable"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
