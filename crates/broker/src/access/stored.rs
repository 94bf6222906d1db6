//! Brings a copy of the stored users and roles up to date.

use super::authenticator::Affected;
use super::directory::Directory;
use super::table::{Role, Table, User};
use crate::delivery::link::{Link, Reply, Request};
use courant_engine::{Account, Accounts, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::Arc;

/// The prefixes of the keys under which the engine stores users and roles.
pub(crate) const USER: &str = "user:";
pub(crate) const ROLE: &str = "role:";

/// The most bytes of entries in one reply.
pub(crate) const PAGE_BYTES_MAX: usize = 4 << 20;

/// The difference between two versions of the stored users and roles, or of the routing table.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) version: u64,
    /// If this is true, the entries replace the whole copy.
    pub(crate) is_whole: bool,
    pub(crate) entries: Vec<Account>,
}

/// An update whose entries have been parsed, which takes too long to do under a lock.
pub(super) struct Parsed {
    version: u64,
    whole: Option<Table>,
    changes: Vec<Change>,
}

enum Change {
    User(String, Option<User>),
    Role(Arc<str>, Option<Role>),
}

impl Change {
    /// Parses an entry. One that this release cannot read grants nothing.
    fn parse((key, json): Account) -> Option<Self> {
        fn read<T: serde::de::DeserializeOwned>(key: &str, json: Option<&str>) -> Option<T> {
            let log = |_: &_| tracing::error!(key, "ignored a user or role that cannot be read");
            serde_json::from_str(json?).inspect_err(log).ok()
        }
        if let Some(name) = key.strip_prefix(USER) {
            let user = read(&key, json.as_deref()).and_then(|it| User::new(name, it).ok());
            return Some(Self::User(name.to_owned(), user));
        }
        let role = read(&key, json.as_deref()).and_then(|it| Role::new(it).ok());
        Some(Self::Role(key.strip_prefix(ROLE)?.into(), role))
    }

    fn apply(self, table: &mut Table) {
        match self {
            Self::User(name, user) => table.set_user(&name, user),
            Self::Role(name, Some(role)) => drop(table.roles.insert(name, role)),
            Self::Role(name, None) => drop(table.roles.remove(&name)),
        }
    }
}

impl Reply for Update {}

impl Update {
    /// Returns the changes after the version `known`. If they are unknown or have more than
    /// `bytes`, it returns about that many bytes of all entries instead, starting after `key`.
    pub(crate) fn after(accounts: &Accounts, known: Option<u64>, key: &str, bytes: usize) -> Self {
        let size = |(key, value): &Account| key.len() + value.as_deref().map_or(0, str::len);
        let changes = known.and_then(|it| accounts.changed_after(it));
        let changes = changes.filter(|all| all.iter().map(size).sum::<usize>() <= bytes);
        let mut sum = 0;
        let page = accounts.after(key).take_while(|it| {
            sum += size(it);
            sum <= bytes
        });
        let (version, is_whole) = (accounts.version(), changes.is_none());
        Self { version, is_whole, entries: changes.unwrap_or_else(|| page.collect()) }
    }

    /// Fetches the changes after the version `known`, with a request for [`Self::after`].
    pub(crate) async fn fetch(
        link: &Link,
        known: Option<u64>,
        request: fn(Option<u64>, &str) -> Request<Self>,
    ) -> Result<Self, Refusal> {
        let mut update = link.call(request(known, "")).await?;
        // Later pages may be newer than the first. The next update then repeats their changes.
        while let Some((key, _)) = update.entries.last().filter(|_| update.is_whole) {
            let page = link.call(request(None, key)).await?;
            if page.entries.is_empty() {
                break;
            }
            update.entries.extend(page.entries);
        }
        Ok(update)
    }

    pub(super) fn parse(self) -> Parsed {
        let mut changes = self.entries.into_iter().filter_map(Change::parse);
        let mut whole = self.is_whole.then(Table::default);
        if let Some(table) = &mut whole {
            changes.by_ref().for_each(|it| it.apply(table));
        }
        Parsed { version: self.version, whole, changes: changes.collect() }
    }
}

impl Parsed {
    pub(super) fn apply(self, directory: &mut Directory) -> Affected {
        if directory.version >= Some(self.version) {
            return Some(HashSet::new());
        }
        let (was_open, is_whole) = (directory.is_open(), self.whole.is_some());
        let mut users = Some(HashSet::new());
        for change in &self.changes {
            match change {
                Change::User(name, _) => users.iter_mut().for_each(|it| it.extend([name.clone()])),
                // No session can have this role.
                Change::Role(name, _)
                    if directory.jwts.is_empty()
                        && !directory.stored.users_per_role.contains_key(&**name) => {}
                Change::Role(..) => users = None,
            }
        }
        directory.version = Some(self.version);
        if let Some(table) = self.whole {
            directory.stored = table;
        }
        self.changes.into_iter().for_each(|it| it.apply(&mut directory.stored));
        users.filter(|_| !was_open && !is_whole)
    }
}
