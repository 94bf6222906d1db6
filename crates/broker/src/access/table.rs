//! A set of validated users and roles, with an index of their tokens.

use super::credential::{Digest, PasswordCheck};
use super::options::AccessError;
use courant_engine::access::Pattern;
use courant_engine::{Grant, Name, Operation, Operations};
use courant_wire::admin as model;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// A user in the form that `docs/internals/storage-format.md` describes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserRecord {
    pub(crate) password_hash: Option<String>,
    pub(crate) tokens: Vec<TokenRecord>,
    /// The fingerprints of former credentials, oldest first. They are stored among the tokens.
    #[serde(skip)]
    pub(crate) revoked: Box<[String]>,
    pub(crate) roles: Vec<String>,
    pub(crate) disabled: bool,
    pub(crate) tags: Option<Vec<String>>,
    /// The roles that `set_user` has removed, oldest first.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub(crate) revoked_roles: Box<[String]>,
    /// Whether `set_user`, rather than an import, has disabled the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disabled_by_admin: bool,
    /// Distinguishes a new user from one whose tokens an earlier release has revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) created_without_login: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(crate) name: String,
    pub(crate) hash: String,
    pub(crate) expires: Option<u64>,
}

impl TokenRecord {
    /// Returns tokens that are named by their positions, and never expire.
    pub(crate) fn numbered(hashes: impl IntoIterator<Item = String>) -> Vec<Self> {
        let token = |(hash, nth): (_, usize)| Self { name: nth.to_string(), hash, expires: None };
        hashes.into_iter().zip(1..).map(token).collect()
    }

    pub(crate) fn describe(&self) -> model::Token {
        let mut token = model::Token::default();
        (token.name, token.expires) = (self.name.clone(), self.expires);
        token
    }

    /// Returns `None` if the hash is not valid.
    pub(crate) fn digest(&self) -> Option<[u8; 32]> {
        Digest::from_hex(&self.hash).map(|it| it.0)
    }
}

pub(crate) struct User {
    pub(crate) record: UserRecord,
    pub(super) password: Option<PasswordCheck>,
}

impl User {
    /// Validates the name and the hashes.
    pub(crate) fn new(name: &str, mut record: UserRecord) -> Result<Self, AccessError> {
        let user = || name.to_owned();
        Name::check(name.as_bytes())
            .map_err(|reason| AccessError::UserName { user: user(), reason })?;
        let password = record.password_hash.as_deref().map(PasswordCheck::new).transpose();
        let password =
            password.map_err(|reason| AccessError::PasswordHash { user: user(), reason })?;
        if let Some(at) = record.tokens.iter().position(|it| it.digest().is_none()) {
            return Err(AccessError::TokenHash { user: user(), ordinal: at + 1 });
        }
        record.extract_revoked();
        // There can be a million users.
        record.tokens.shrink_to_fit();
        record.roles.shrink_to_fit();
        Ok(Self { record, password })
    }
}

pub(crate) struct Role {
    pub(crate) definition: model::Role,
    pub(super) grants: Arc<[Grant]>,
}

impl Role {
    /// Compiles the patterns.
    pub(crate) fn new(definition: model::Role) -> Result<Self, AccessError> {
        let role = || definition.name.clone();
        let namespace = definition.namespace.as_ref().map(|name| {
            let namespace = name.clone();
            let invalid = |reason| AccessError::Namespace { role: role(), namespace, reason };
            Name::new(name.as_bytes()).map_err(invalid)
        });
        let namespace = namespace.transpose()?;
        let model::Role { publish, consume, configure, inspect, .. } = &definition;
        let mut grants: Vec<Grant> = Vec::new();
        for (operation, texts) in
            Operation::ALL.into_iter().zip([publish, consume, configure, inspect])
        {
            for text in texts {
                let pattern = Pattern::new(text).map_err(|reason| {
                    let (list, pattern) = (operation.as_str(), text.clone());
                    AccessError::Pattern { role: role(), list, pattern, reason }
                })?;
                if let Some(same) = grants.iter_mut().find(|grant| grant.pattern == pattern) {
                    same.operations = same.operations.with(operation);
                } else {
                    let operations = Operations::NONE.with(operation);
                    grants.push(Grant { namespace: namespace.clone(), pattern, operations });
                }
            }
        }
        grants.extend(definition.impersonate.then(|| Grant::impersonation(namespace)));
        Ok(Self { definition, grants: grants.into() })
    }
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) users: BTreeMap<Arc<str>, User>,
    pub(crate) roles: BTreeMap<Arc<str>, Role>,
    /// The user of each token, and its position among that user's tokens.
    pub(super) tokens: HashMap<[u8; 32], (Arc<str>, usize)>,
    /// The number of users that have each role, unless it is zero.
    pub(crate) users_per_role: HashMap<String, usize>,
}

impl Table {
    /// Adds, replaces or removes a user. An unchanged password stays cached.
    pub(super) fn set_user(&mut self, name: &str, user: Option<User>) {
        let (old, name) = (self.users.remove(name), Arc::<str>::from(name));
        for role in old.iter().flat_map(|it| &it.record.roles) {
            let others = self.users_per_role.remove_entry(role).filter(|(_, count)| *count > 1);
            self.users_per_role.extend(others.map(|(role, count)| (role, count - 1)));
        }
        for digest in old.iter().flat_map(|it| &it.record.tokens).filter_map(TokenRecord::digest) {
            // The token may have moved to a user who was updated first.
            if self.tokens.get(&digest).is_some_and(|(owner, _)| *owner == name) {
                self.tokens.remove(&digest);
            }
        }
        let Some(mut user) = user else { return };
        if let Some(old) = old.filter(|old| old.record.password_hash == user.record.password_hash) {
            user.password = old.password;
        }
        let digests = user.record.tokens.iter().filter_map(TokenRecord::digest);
        self.tokens.extend(digests.enumerate().map(|(at, it)| (it, (Arc::clone(&name), at))));
        for role in &user.record.roles {
            *self.users_per_role.entry(role.clone()).or_default() += 1;
        }
        self.users.insert(name, user);
    }

    /// Returns the position of a user's first token that another user has, or that is among the
    /// `seen` ones. It adds the tokens to those.
    pub(crate) fn first_duplicate(
        &self,
        name: &str,
        user: &User,
        seen: &mut HashSet<[u8; 32]>,
    ) -> Option<usize> {
        let mut digests = user.record.tokens.iter().filter_map(TokenRecord::digest);
        digests.position(|it| {
            self.token(&it).is_some_and(|(owner, _)| owner != name) || !seen.insert(it)
        })
    }

    /// Returns a token and the name of its user.
    pub(crate) fn token(&self, digest: &[u8; 32]) -> Option<(&str, &TokenRecord)> {
        let (name, at) = self.tokens.get(digest)?;
        Some((name, self.users.get(name)?.record.tokens.get(*at)?))
    }
}
