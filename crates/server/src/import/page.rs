//! The configuration that the imports of `BlockQueue` and pub-sub generate.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use crate::import::listener::AnonymousNetworks;
use crate::import::output::{comments, quoted, title};
use crate::import::polestar::ImportError;

/// The reason for skipping the size of a worker pool.
pub(super) const NO_WORKERS: &str = "Courant has no worker pool to configure";

/// A configuration that is being generated.
pub(super) struct Page {
    title: String,
    port: Option<u16>,
    /// The TOML of each option, by section and name. The top-level section is empty.
    options: BTreeMap<(&'static str, &'static str), String>,
    skipped: Vec<String>,
}

/// Returns the URL of a new SQLite file beside the other broker's.
pub(super) fn sqlite_url(name: &str) -> String {
    let name = name.strip_suffix(".db").unwrap_or(name);
    let name = name.replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    format!("sqlite:{name}-courant.db")
}

impl Page {
    pub(super) fn new(path: &Path, from: &str) -> Self {
        Self { title: title(path, from), port: None, options: BTreeMap::new(), skipped: Vec::new() }
    }

    /// Sets an option. If it is set twice, the last value counts.
    pub(super) fn set(&mut self, section: &'static str, name: &'static str, value: &str) {
        let value = if value == "true" { value.to_owned() } else { quoted(value) };
        self.options.insert((section, name), format!("{name} = {value}\n"));
    }

    pub(super) fn port(&mut self, key: &'static str, port: &str) -> Result<(), ImportError> {
        let invalid =
            |_| ImportError::Value { key, what: "another value", expected: "a port number" };
        self.port = Some(port.trim().parse().map_err(invalid)?);
        Ok(())
    }

    /// Sets `storage.url`. With a `secret`, the URL continues with a separator, the value of an
    /// environment variable, and more text.
    pub(super) fn database(&mut self, url: &str, secret: Option<(&str, &str, &str)>) {
        let mut text =
            "# Courant creates its own tables. It does not import queues or messages.\n".to_owned();
        let mut value = quoted(url);
        if let Some((separator, variable, rest)) = secret {
            let _ = writeln!(text, "# Set the variable {variable} to the percent-encoded secret.");
            value.pop();
            let _ = write!(value, "{separator}${{{variable}}}{}", &quoted(rest)[1..]);
        }
        self.options.insert(("storage", "url"), format!("{text}url = {value}\n"));
    }

    /// Notes a key that is not imported. Its value is left out, because it may be a secret.
    pub(super) fn leave(&mut self, key: &str, reason: &str) {
        self.skipped.push(format!("{key}: {reason}"));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.port.is_none() && self.options.is_empty() && self.skipped.is_empty()
    }

    pub(super) fn finish(
        self,
        networks: &AnonymousNetworks,
        default_port: u16,
    ) -> Result<String, ImportError> {
        if self.is_empty() {
            return Err(ImportError::Empty);
        }
        let Self { title: mut text, port, mut options, skipped } = self;
        let port = port.unwrap_or(default_port).to_string();
        options.insert(("http", "address"), networks.options("", &port));
        let mut current = "";
        for ((section, _), option) in options {
            if std::mem::replace(&mut current, section) != section {
                let _ = write!(text, "\n[{section}]\n");
            }
            text.push_str(&option);
        }
        text.push_str(networks.users());
        Ok(text + &comments("Not imported", &skipped))
    }
}

/// Imports a file, and loads the result.
#[cfg(test)]
pub(super) fn imported(
    name: &str,
    text: &str,
    import: fn(&Path, &AnonymousNetworks) -> Result<String, ImportError>,
) -> (String, crate::config::Settings) {
    let directory = tempfile::tempdir().unwrap();
    let (path, ours) = (directory.path().join(name), directory.path().join("courant.toml"));
    std::fs::write(&path, text).unwrap();
    let text = import(&path, &AnonymousNetworks::default()).unwrap();
    std::fs::write(&ours, &text).unwrap();
    let variables = [("TURSO_AUTH_TOKEN", "token"), ("DATABASE_PASSWORD", "password")];
    let config = crate::config::check(&ours, &crate::config::Environment::of(&variables));
    (text.clone(), config.unwrap_or_else(|faults| panic!("{faults}\n{text}")).settings)
}
