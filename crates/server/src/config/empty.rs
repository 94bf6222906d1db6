//! Finds the empty variables and files that weaken storage or security.
//!
//! Compose and Helm turn a missing value into an empty one. Such a reference stops a new broker. A
//! broker that has a store only warns, because it may have been running with that value.

use super::{Config, Environment, Fault, Origin, options};

/// The keys and lists in which an empty value moves the data or removes a protection.
const GUARDED: &[&str] = &[
    "data",
    "storage.url",
    "cluster.peers",
    "cluster.listen",
    "admin_hash_file",
    "audit.file",
    "http.hosts",
    "proxy.trusted",
    "tls.certificate",
    "tls.key",
    "tls.client_ca_file",
    "tls.client_authorities",
    "outboxes",
    "users",
    "roles",
    "jwt",
];

impl Config {
    /// Returns an error for each empty reference in a guarded key that no other source overrides.
    pub(crate) fn empty_references(&self) -> Vec<Fault> {
        let is_guarded = |key: &str| {
            let key = key.split('[').next().unwrap_or(key);
            let origin = options::position(key).map(|index| &self.origins[index]);
            GUARDED.contains(&key) && matches!(origin, None | Some(Origin::File(_)))
        };
        let fault = |(key, reference): &(String, String)| {
            let reason = match reference.strip_prefix("file:") {
                Some(path) => format!("the file {path} is empty. Fill it, or remove the reference"),
                None => format!(
                    "the variable {reference} is empty. Give it a value, or write \
                     ${{{reference}:-}} if it may be empty"
                ),
            };
            Fault::invalid(key, reason)
        };
        self.empty.iter().filter(|it| is_guarded(&it.0)).map(fault).collect()
    }

    /// Returns the empty `COURANT_…` variables that leave a guarded key at its default.
    pub(crate) fn empty_variables(&self, environment: &Environment) -> Vec<String> {
        let is_default = |key: &&&str| {
            options::position(key).is_some_and(|index| self.origins[index] == Origin::Default)
        };
        let names = GUARDED.iter().filter(is_default).map(|key| options::variable(key));
        let names = names.chain(self.file.is_none().then(|| options::FILE_VARIABLE.to_owned()));
        names.filter(|name| environment.get(name).is_some()).collect()
    }
}
