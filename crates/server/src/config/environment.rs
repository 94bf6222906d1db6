//! A copy of the environment variables, taken when a command starts so that other threads do not
//! need to read the process environment.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::Arc;

use courant::access::{HashError, hash_password};
use parking_lot::Mutex;

use super::fault::Fault;
use super::{admin, options};

/// The prefix of Courant's variables.
pub(super) const PREFIX: &str = "COURANT_";

/// Variables with our prefix that are not options of the broker: clients and tests use them.
const OTHERS: &[&str] = &[
    "COURANT_ADDR",
    "COURANT_BIN",
    "COURANT_CA",
    "COURANT_CONFIG",
    "COURANT_FAIL_POINT",
    "COURANT_NAMESPACE",
    "COURANT_PASSWORD",
    "COURANT_SEED",
    "COURANT_TESTING_BIN",
    "COURANT_TLS",
    "COURANT_TOKEN",
    "COURANT_URL",
    "COURANT_USER",
    "COURANT_CLOCK",
    "COURANT_CLOCK_OFFSET_MS",
    "COURANT_CLUSTER_BUG",
    "COURANT_CLUSTER_PROTOCOL",
    "COURANT_WRITE",
];

/// The environment variables.
#[derive(Clone, Default, derive_more::Debug)]
// Leaves out the values, which can include a password.
#[debug("Environment")]
pub(crate) struct Environment {
    variables: BTreeMap<OsString, OsString>,
    /// The results of [`Self::password_hash`], by password.
    hashes: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Environment {
    /// Returns the environment of this process.
    pub(crate) fn read() -> Self {
        Self { variables: std::env::vars_os().collect(), ..Self::default() }
    }

    /// Returns an environment with only these variables.
    #[cfg(test)]
    pub(crate) fn of(variables: &[(&str, &str)]) -> Self {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self { variables, ..Self::default() }
    }

    /// Hashes a password, and returns the same hash for it on every reload. A new salt would look
    /// like a new credential, which closes the user's connections.
    pub(super) fn password_hash(&self, password: &str) -> Result<String, HashError> {
        let mut hashes = self.hashes.lock();
        if let Some(hash) = hashes.get(password) {
            return Ok(hash.clone());
        }
        let hash = hash_password(password)?;
        hashes.insert(password.to_owned(), hash.clone());
        Ok(hash)
    }

    /// The path that an option names.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        let value = self.get(name)?;
        let path = value.to_str().map_or_else(|| value.into(), |text| tidied(text).into());
        Some(path).filter(|path: &PathBuf| !path.as_os_str().is_empty())
    }

    /// The value as it is.
    pub(crate) fn get(&self, name: impl AsRef<OsStr>) -> Option<&OsString> {
        self.variables.get(name.as_ref())
    }

    /// Returns an option's value. An empty one counts as unset, as Compose and Helm produce them.
    pub(super) fn option(&self, name: &str) -> Result<Option<&str>, Fault> {
        Ok(self.text(name)?.map(tidied).filter(|value| !value.is_empty()))
    }

    /// The value as text.
    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Fault> {
        let value = self.get(name).map(|value| value.to_str());
        value.map(|value| value.ok_or_else(|| Fault::NotText(name.to_owned()))).transpose()
    }

    /// Unknown variables with our prefix that look like a typo, each with the one that was probably
    /// meant. They are not faults: others, such as a cluster's service discovery, make
    /// variables with any prefix.
    pub(crate) fn likely_typos(&self) -> Vec<(String, String)> {
        // Without the prefix, which makes all of them alike.
        let known = options::OPTIONS.iter().map(|option| options::variable(option.key));
        let known = known.chain(admin::VARIABLES.map(str::to_owned));
        let known: Vec<_> =
            known.filter_map(|name| Some(name.strip_prefix(PREFIX)?.to_owned())).collect();
        let names = self.variables.keys().filter_map(|name| name.to_str());
        let older = options::OPTIONS.iter().filter_map(options::Row::older_key);
        let older: Vec<_> = older.map(options::variable).collect();
        let names =
            names.filter(|name| !OTHERS.contains(name) && !older.iter().any(|it| it == name));
        let ours = names.filter_map(|name| name.strip_prefix(PREFIX));
        let unknown = ours.filter(|name| !known.iter().any(|known| known == name));
        let with_nearest = unknown.filter_map(|name| {
            let nearest = super::fault::nearest(name, known.iter().map(String::as_str))?;
            Some((format!("{PREFIX}{name}"), format!("{PREFIX}{nearest}")))
        });
        with_nearest.collect()
    }
}

/// Without the white space and the quotes that are left around a value where a container takes its
/// variables from a file.
fn tidied(value: &str) -> &str {
    let value = value.trim();
    let inner = |quote| value.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}
