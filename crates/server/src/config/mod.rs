//! The configuration: one table of options, whose values come from four sources.
//!
//! 1. `table.rs` has the table. The flags of `courant serve`, the `COURANT_…` variables, the file
//!    keys and `docs/reference/config.md` are all generated from it.
//! 2. [`load`] starts with the defaults and applies the file (`file.rs`, `expand.rs`), the
//!    environment and the flags, in that order. A later source overrides an earlier one.
//! 3. Users and roles are two lists that only a file can contain (`people.rs`). `admin.rs`
//!    adds the built-in roles, and an administrator from the environment. Outboxes are a third
//!    list (`outboxes.rs`). `lists.rs` reads all lists.
//! 4. All errors are collected, and each names the source, the key, the value and what is allowed
//!    (`fault.rs`). Any error makes the whole configuration invalid.
//! 5. `crates/server/src/serve/prepared.rs` derives everything else that startup needs, for
//!    `serve`, SIGHUP and `config check` alike.
//!
//! A file is read only if it is named explicitly. Its size is limited to [`FILE_BYTES_MAX`].

mod admin;
mod anonymous;
mod drill;
mod empty;
mod environment;
mod expand;
pub(crate) mod fault;
mod field;
pub(crate) mod file;
mod flags;
mod jwt;
mod lists;
pub(crate) mod node;
mod options;
mod outboxes;
mod people;
mod settings;
mod table;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) use admin::missing_hash_file;
pub(crate) use drill::outside_effects;
pub(crate) use environment::Environment;
pub(crate) use expand::expanded;
pub(crate) use fault::{Fault, Faults};
pub(crate) use flags::Flags;
pub(crate) use options::{Change, OPTIONS, Row};
pub(crate) use outboxes::Outbox;
pub(crate) use settings::{Address, LogFormat, Settings};

use courant::Access;
use field::Field;
use file::Parsed;
use jwt::JWT;
use node::Node;
use outboxes::OUTBOXES;
use people::{ROLES, USERS};

/// Longest file of a configuration, and longest file that a value may be taken from.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Origin {
    /// It was not set.
    #[display("default")]
    Default,
    /// A file of the configuration.
    #[display("{}", _0.display())]
    File(PathBuf),
    /// A variable of the environment.
    #[display("environment {_0}")]
    Variable(String),
    /// A flag of the command line.
    #[display("flag --{_0}")]
    Flag(String),
    /// An address that follows from the `listen` option.
    #[display("listen")]
    Listen,
}

/// The settings, and where each came from.
#[derive(Clone, Debug, smart_default::SmartDefault)]
pub(crate) struct Config {
    /// The values.
    pub(crate) settings: Settings,
    /// For each row of [`OPTIONS`].
    #[default(vec![Origin::Default; OPTIONS.len()])]
    pub(crate) origins: Vec<Origin>,
    /// The file that was read.
    pub(crate) file: Option<PathBuf>,
    /// Whether the file contains nothing, not even a comment.
    pub(crate) is_file_blank: bool,
    /// The names of the roles in `settings` that are built in.
    pub(crate) built_in_roles: Vec<String>,
    /// The file's references that are empty and have no default, each after its key.
    pub(crate) empty: Vec<(String, String)>,
}

impl Config {
    /// Returns true if the option itself was set.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        !matches!(self.origin(key), Origin::Default | Origin::Listen)
    }

    /// Returns where the option was set.
    pub(crate) fn origin(&self, key: &str) -> &Origin {
        let row = OPTIONS.iter().zip(&self.origins).find(|(option, _)| option.key == key);
        row.map_or(&Origin::Default, |(_, origin)| origin)
    }

    /// Returns a hint if no file was named although the working directory has one.
    pub(crate) fn unused_file_hint(&self) -> Option<String> {
        let mut names = ["toml", "yaml", "yml", "json"].iter().map(|it| format!("courant.{it}"));
        let name = names.find(|name| self.file.is_none() && Path::new(name).is_file())?;
        Some(format!(
            "ignored {name} in the working directory, because no file is read by default. To use \
             it, add --config {name}"
        ))
    }

    /// Validates the users and roles.
    pub(crate) fn access(&self) -> Result<Access, Fault> {
        let path = self.file.clone().unwrap_or_default();
        self.settings.users().map_err(|reason| Fault::in_file(&path, reason))
    }
}

/// The sources of a configuration, which are the same at startup and on every reload.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    /// The command line.
    pub(crate) flags: Flags,
    /// The environment as it was at the start.
    pub(crate) environment: Environment,
}

impl Sources {
    /// Returns the sources of a broker that is started with no flag except `--config`.
    pub(crate) fn of_file(file: Option<PathBuf>) -> Self {
        Self { flags: Flags { file, ..Flags::default() }, environment: Environment::read() }
    }

    /// The file that is named, if one is.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        self.flags.file.clone().or_else(|| self.environment.path(options::FILE_VARIABLE))
    }

    /// Reads all of them.
    ///
    /// # Errors
    /// Returns every error that was found.
    pub(crate) fn load(&self) -> Result<Config, Faults> {
        let mut load = Load::new(&self.environment);
        if let Some(path) = self.file() {
            load.file(&path);
        }
        load.variables();
        load.flags(&self.flags);
        load.finish()
    }
}

/// Reads one file alone, over the defaults.
#[cfg(test)]
pub(crate) fn check(path: &Path, environment: &Environment) -> Result<Config, Faults> {
    Sources { environment: environment.clone(), ..Sources::of_file(Some(path.to_owned())) }.load()
}

/// A configuration that is being read.
struct Load<'a> {
    environment: &'a Environment,
    config: Config,
    faults: Vec<Fault>,
    /// The keys that the current source has set, as it spells them.
    keys: BTreeSet<String>,
}

impl<'a> Load<'a> {
    fn new(environment: &'a Environment) -> Self {
        Self { environment, config: Config::default(), faults: Vec::new(), keys: BTreeSet::new() }
    }

    fn file(&mut self, path: &Path) {
        self.config.file = Some(path.to_owned());
        match file::read(path) {
            Ok(Parsed { mut table, is_blank }) => {
                self.config.is_file_blank = is_blank;
                let expand::Expansion { errors, empty } = expand::all(&mut table, self.environment);
                self.config.empty = empty;
                self.faults.extend(errors.iter().map(|error| Fault::in_file(path, error)));
                self.table(path, "", &table);
                self.end_source(&path.display().to_string(), str::to_owned);
                // Variables and flags are applied later, so their paths are not affected.
                self.config.settings.resolve_tls_files(path.parent().unwrap_or(Path::new("")));
            }
            Err(fault) => self.faults.push(fault),
        }
        if !self.faults.is_empty() {
            self.faults.splice(..0, file::foreign(path));
        }
    }

    /// Applies every key of a table. `prefix` is the name of its section.
    fn table(&mut self, path: &Path, prefix: &str, table: &[(String, Node)]) {
        for (name, node) in table {
            let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
            let (settings, faults) = (&mut self.config.settings, &mut self.faults);
            let origin = Origin::File(path.to_owned());
            match (options::position(&key), node) {
                _ if key == USERS.name => settings.access.users = USERS.read(node, path, faults),
                _ if key == ROLES.name => settings.access.roles = people::roles(node, path, faults),
                _ if key == JWT.name => settings.jwt = JWT.read(node, path, faults),
                _ if key == OUTBOXES.name => settings.outboxes = OUTBOXES.read(node, path, faults),
                // YAML's way to leave a value out, or all of a section's.
                (Some(_), Node::Null) => {}
                (None, Node::Null) if options::is_section(&key) => {}
                (Some(index), Node::List(words))
                    if matches!(OPTIONS[index].field, Field::List(_) | Field::Secrets(_)) =>
                {
                    let words: Vec<_> = words.iter().map(Node::to_text).collect();
                    self.set(&key, &words.join(","), origin);
                }
                (Some(index), Node::Table(_) | Node::List(_)) => {
                    faults.push(OPTIONS[index].fault(&key, &origin, node.kind()));
                }
                (Some(_), node) => self.set(&key, &node.to_text(), origin),
                (None, Node::Table(inner)) if options::is_section(&key) => {
                    self.table(path, &key, inner);
                }
                (None, _) => {
                    let place = path.display().to_string();
                    faults.push(Fault::unknown(place, &key, options::known_keys()));
                }
            }
        }
    }

    fn variables(&mut self) {
        for key in OPTIONS.iter().flat_map(Row::keys) {
            let name = options::variable(key);
            match self.environment.option(&name) {
                Ok(Some(text)) => self.set(key, text, Origin::Variable(name)),
                Ok(None) => {}
                Err(fault) => self.faults.push(fault),
            }
        }
        self.end_source("environment", options::variable);
    }

    fn flags(&mut self, flags: &Flags) {
        for (key, text) in &flags.values {
            self.set(key, text, Origin::Flag(options::flag(key)));
        }
    }

    /// Sets the option with this key or older key.
    fn set(&mut self, key: &str, text: &str, origin: Origin) {
        let Some(index) = options::position(key) else { return };
        let option = &OPTIONS[index];
        self.keys.insert(key.to_owned());
        if option.field.set(&mut self.config.settings, text).is_ok() {
            self.config.origins[index] = origin;
        } else {
            self.faults.push(option.fault(key, &origin, text));
        }
    }

    /// Reports the options that the source has set under both names. `spell` returns the source's
    /// name for a key.
    fn end_source(&mut self, place: &str, spell: fn(&str) -> String) {
        let keys = std::mem::take(&mut self.keys);
        for option in OPTIONS.iter().filter(|option| keys.contains(option.key)) {
            if let Some(older) = option.older_key().filter(|older| keys.contains(*older)) {
                let (name, older) = (spell(option.key), spell(older));
                self.faults.push(Fault::BothNames { place: place.to_owned(), name, older });
            }
        }
    }

    /// Moves the listeners that have no address of their own to the host in `listen`, or by
    /// default to both loopback addresses.
    fn listen(&mut self) {
        let has_host = self.config.is_set("listen");
        let Config { settings, origins, .. } = &mut self.config;
        let host = settings.listen.clone();
        for (key, address) in settings.addresses_mut() {
            let index = options::position(key).filter(|index| origins[*index] == Origin::Default);
            let Some(index) = index else { continue };
            if !has_host {
                *address = Address::loopbacks(address.first);
                continue;
            }
            let Some(moved) = Address::resolve(&format!("{host}:{}", address.first.port())) else {
                self.faults.push(Fault::invalid("listen", "cannot resolve the host"));
                return;
            };
            (*address, origins[index]) = (moved, Origin::Listen);
        }
        settings.admit_both_loopbacks();
    }

    fn finish(mut self) -> Result<Config, Faults> {
        self.listen();
        self.faults.extend(self.config.settings.conflict());
        if names_database(&self.config.settings.data) {
            let reason = "must be a directory, but looks like a database URL. For a database, set \
                          storage.url. If this is a path, start it with ./";
            self.faults.push(Fault::invalid("data", reason));
        }
        let has_store = self.config.settings.has_store();
        let Settings { access, admin_hash_file, .. } = &mut self.config.settings;
        match admin::complete(access, self.environment, admin_hash_file.as_deref(), has_store) {
            Ok(roles) => self.config.built_in_roles = roles,
            Err(fault) => self.faults.push(fault),
        }
        if self.faults.is_empty()
            && let Err(fault) = self.config.access()
        {
            self.faults.push(fault);
        }
        if self.faults.is_empty() {
            return Ok(self.config);
        }
        // These may be the cause of the other errors.
        self.faults.extend(self.config.empty_references());
        Err(Faults(self.faults))
    }
}

/// Returns whether a path does not exist and is a database URL or a connection string. It may then
/// contain a password, so it must not be printed or created.
pub(crate) fn names_database(path: &Path) -> bool {
    courant_sql::Url::is_connection_string(&path.to_string_lossy()) && !path.exists()
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
