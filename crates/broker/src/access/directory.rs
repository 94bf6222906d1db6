//! All current users and roles: the configured ones, the stored ones and the built-in roles. A
//! configured name hides a stored one.

use super::credential::{Credentials, Digest, PasswordCheck};
use super::failures::{FailedLogin, FailureKind};
use super::jwt::{Jwt, TokenVerifier, jwt_in};
use super::table::{Role, Table, TokenRecord, User};
use super::{Access, Anonymous, ListenerKind, RoleOptions};
use crate::clock::wall_ms;
use courant_engine::access::Origin;
use courant_engine::{Grant, Principal, Refusal};
use courant_wire::admin::{self as model, Page};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::{Arc, LazyLock, Weak};

/// The credential of a session in which the broker or another node acts for a user.
const DELEGATED: [u8; 32] = [0; 32];
/// The credential of a certificate. Tokens and passwords have digests.
pub(super) const CERTIFICATE: [u8; 32] = [1; 32];

/// The sources of the users and roles that requests cannot change.
pub(crate) const CONFIG_SOURCE: &str = "config";
pub(crate) const BUILT_IN_SOURCE: &str = "built-in";

static BUILT_IN: LazyLock<Table> = LazyLock::new(|| {
    let roles =
        RoleOptions::built_in().into_iter().filter_map(|it| Role::new(it.into_model()).ok());
    let roles = roles.map(|it| (it.definition.name.as_str().into(), it)).collect();
    Table { roles, ..Table::default() }
});

/// The principal of every client while there are no users.
static OPEN: LazyLock<Arc<Principal>> = LazyLock::new(|| {
    Arc::new(Principal { origin: Origin::Anonymous, ..Principal::unrestricted("") })
});

#[derive(Default)]
pub(crate) struct Directory {
    pub(crate) config: Access,
    pub(crate) stored: Table,
    /// The version of the stored users and roles. It is `None` until they have been loaded.
    pub(crate) version: Option<u64>,
    /// Whether stored users are assumed to exist until then.
    pub(super) expects_stored: bool,
    pub(crate) verifier: Option<Arc<dyn TokenVerifier>>,
    /// The verified JWTs by digest, until they expire.
    pub(super) jwts: HashMap<[u8; 32], Arc<Jwt>>,
    /// The keys that have signed them.
    pub(super) jwt_keys: Vec<Weak<dyn Any + Send + Sync>>,
}

impl Directory {
    /// Returns true if local clients need no credentials. Once a user or role has been stored, this
    /// is always false.
    pub(crate) fn is_open(&self) -> bool {
        let has_stored = self.version.map_or(self.expects_stored, |it| it > 0);
        self.config.is_empty() && self.verifier.is_none() && !has_stored
    }

    /// Returns the places to look for a name, in order, each with the name of its source.
    pub(crate) fn tables(&self) -> [(&'static str, &Table); 3] {
        [
            (CONFIG_SOURCE, &self.config.table),
            ("stored", &self.stored),
            (BUILT_IN_SOURCE, &BUILT_IN),
        ]
    }

    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        self.tables().into_iter().find_map(|(_, table)| table.users.get(name))
    }

    /// Returns true if the stored users have been loaded, and no user has this name.
    pub(crate) fn is_removed(&self, name: &str) -> bool {
        self.version > Some(0) && self.user(name).is_none()
    }

    pub(crate) fn role(&self, name: &str) -> Option<&Role> {
        self.tables().into_iter().find_map(|(_, table)| table.roles.get(name))
    }

    /// Returns up to `count` users whose names follow `after`.
    pub(crate) fn users(&self, after: Option<&str>, count: usize) -> Page<model::User> {
        self.page(|it| &it.users, after, count, Self::describe_user)
    }

    /// Returns up to `count` roles whose names follow `after`.
    pub(crate) fn roles(&self, after: Option<&str>, count: usize) -> Page<model::Role> {
        self.page(|it| &it.roles, after, count, Self::describe_role)
    }

    fn page<T, M>(
        &self,
        entries: fn(&Table) -> &BTreeMap<Arc<str>, T>,
        after: Option<&str>,
        count: usize,
        describe: fn(&Self, &str) -> Option<M>,
    ) -> Page<M> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let parts = self.tables().map(|(_, it)| entries(it).range::<str, _>(range));
        let names = parts.into_iter().flat_map(|it| it.take(count.saturating_add(1)));
        let names: BTreeSet<&str> = names.map(|(name, _)| &**name).collect();
        let last = names.iter().nth(count - 1).filter(|_| names.len() > count);
        let items = names.iter().take(count).filter_map(|name| describe(self, name)).collect();
        Page { items, next: last.map(ToString::to_string) }
    }

    pub(crate) fn describe_user(&self, name: &str) -> Option<model::User> {
        let (source, table) = self.tables().into_iter().find(|it| it.1.users.contains_key(name))?;
        let (record, mut user) = (&table.users[name].record, model::User::default());
        (user.name, user.source) = (name.to_owned(), source.to_owned());
        (user.roles, user.tags) = (record.roles.clone(), record.tags.clone());
        (user.disabled, user.has_password) = (record.disabled, record.password_hash.is_some());
        user.tokens = record.tokens.iter().map(TokenRecord::describe).collect();
        let rules = self.config.anonymous.iter().filter(|it| it.user == name);
        user.anonymous_on = rules.map(|it| it.listener.as_str().to_owned()).collect();
        Some(user)
    }

    pub(crate) fn describe_role(&self, name: &str) -> Option<model::Role> {
        let (source, table) = self.tables().into_iter().find(|it| it.1.roles.contains_key(name))?;
        let mut role = table.roles[name].definition.clone();
        // The server copies the built-in roles that configured users have into the configuration.
        let is_built_in = BUILT_IN.roles.get(name).is_some_and(|it| it.definition == role);
        if is_built_in { BUILT_IN_SOURCE } else { source }.clone_into(&mut role.source);
        Some(role)
    }

    fn enabled(&self, name: &str) -> Option<&User> {
        self.user(name).filter(|user| !user.record.disabled)
    }

    /// Returns a token and the name of its user, even if it has expired.
    pub(crate) fn token(&self, digest: &[u8; 32]) -> Option<(&str, &TokenRecord)> {
        let is_visible = |(name, _): &(&str, _)| !self.config.table.users.contains_key(*name);
        self.config.table.token(digest).or_else(|| self.stored.token(digest).filter(is_visible))
    }

    pub(crate) fn password(&self, user: &str) -> Option<PasswordCheck> {
        self.enabled(user)?.password.clone()
    }

    /// Returns the principal of a user, if the credential is valid for that user.
    pub(super) fn admit(&self, name: &str, credential: [u8; 32]) -> Option<Arc<Principal>> {
        let user = self.enabled(name)?;
        let is_valid = match self.token(&credential) {
            Some((owner, token)) => owner == name && token.expires.is_none_or(|it| it > wall_ms()),
            None if credential == CERTIFICATE => self.config.takes_certificates,
            None => {
                let is_its_rule = |it: &Anonymous| it.user == name && admits(it, credential);
                credential == DELEGATED
                    || user.password.as_ref().is_some_and(|it| it.id() == credential)
                    || self.config.anonymous.iter().any(is_its_rule)
            }
        };
        let (name, origin) = (name.to_owned(), Origin::Credential(credential));
        is_valid
            .then(|| Arc::new(Principal { name, grants: self.grants(&user.record.roles), origin }))
    }

    /// Finds out why a local user's login has failed. It omits a name that no user has, because
    /// clients send secrets there by mistake.
    pub(super) fn diagnose(&self, credentials: &Credentials<'_>, refusal: Refusal) -> FailedLogin {
        let (name, secret) = match *credentials {
            Credentials::Password { user, password } => (Some(user), Some(password)),
            Credentials::Token(token) => (None, Some(token)),
            Credentials::Certificate(user) => (Some(user), None),
            Credentials::None => (None, None),
        };
        let owner = secret.and_then(|it| Some(self.token(&Digest::of(it.as_bytes()).0)?.0));
        let name = name.or(owner).filter(|it| self.user(it).is_some());
        let wrong = |reason: &str| FailedLogin::new(FailureKind::BadCredentials, reason);
        let mut failed = match name {
            _ if refusal != Refusal::BadCredentials => refusal.into(),
            _ if secret == Some("") => wrong("the password or token is empty"),
            Some(name) if self.enabled(name).is_none() => {
                FailedLogin::new(FailureKind::DisabledUser, "the user is disabled")
            }
            Some(_) if owner == name => {
                FailedLogin::new(FailureKind::ExpiredToken, "the token has expired")
            }
            _ if owner.is_some() => wrong("the token belongs to another user"),
            _ if secret.and_then(jwt_in).is_some() => wrong("a JWT requires a [[jwt]] entry"),
            Some(_) => refusal.into(),
            None => wrong("no user has this name or token"),
        };
        failed.user = name.map(str::to_owned);
        failed
    }

    /// Returns the principal of a verified JWT, unless it is invalid by now or names a local user.
    pub(super) fn admit_jwt(&self, digest: [u8; 32]) -> Option<Arc<Principal>> {
        let is_usable = |it: &&Arc<Jwt>| it.is_valid() && self.user(&it.claims.user).is_none();
        let jwt = self.jwts.get(&digest).filter(is_usable)?;
        let grants = self.grants(&jwt.claims.roles).iter().chain(&jwt.grants).cloned().collect();
        let name = jwt.claims.user.clone();
        Some(Arc::new(Principal { name, grants, origin: Origin::Jwt(Some(digest)) }))
    }

    /// Removes expired JWTs, and those whose key is gone. Returns the users of all these tokens.
    pub(super) fn forget_tokens(
        &mut self,
        expired: impl Iterator<Item = [u8; 32]>,
        has_lost_key: bool,
    ) -> HashSet<String> {
        let mut users = HashSet::new();
        for digest in expired {
            users.extend(self.token(&digest).map(|(user, _)| user.to_owned()));
            users.extend(self.jwts.remove(&digest).map(|it| it.claims.user.clone()));
        }
        if has_lost_key {
            self.jwt_keys.retain(|it| it.strong_count() > 0);
            let invalid = self.jwts.extract_if(|_, it| !it.is_valid());
            users.extend(invalid.map(|it| it.1.claims.user.clone()));
        }
        users
    }

    pub(super) fn grants(&self, roles: &[String]) -> Arc<[Grant]> {
        let of_roles: Vec<_> = roles.iter().filter_map(|it| Some(&self.role(it)?.grants)).collect();
        match of_roles[..] {
            [one] => Arc::clone(one),
            _ => of_roles.into_iter().flat_map(|it| it.iter().cloned()).collect(),
        }
    }

    pub(crate) fn open_principal(&self) -> Option<Arc<Principal>> {
        self.is_open().then(|| Arc::clone(&OPEN))
    }

    /// Returns the listener's anonymous user, if it admits clients from `source`.
    pub(crate) fn anonymous_user(
        &self,
        listener: ListenerKind,
        source: IpAddr,
    ) -> Option<Arc<Principal>> {
        let rules = self.config.anonymous.iter();
        let mut rules = rules.filter(|it| it.listener == listener && it.networks.contains(source));
        rules.find_map(|rule| self.admit(&rule.user, anonymous_credential(listener, source)))
    }

    /// Returns a principal that outlasts any change of the user's credentials. Without users, it is
    /// the unrestricted one.
    pub(crate) fn principal(&self, user: &str) -> Option<Arc<Principal>> {
        self.open_principal().or_else(|| self.admit(user, DELEGATED))
    }

    /// Describes how a user has logged in, for the audit log.
    pub(crate) fn credential(&self, principal: &Principal) -> String {
        let credential = match principal.origin {
            Origin::Credential(credential) => credential,
            Origin::Jwt(_) => return "jwt".to_owned(),
            Origin::Process | Origin::Anonymous => DELEGATED,
        };
        match self.token(&credential) {
            Some((_, token)) => return format!("token:{}", token.name),
            None if credential == CERTIFICATE => "certificate",
            None if self.password(&principal.name).is_some_and(|it| it.id() == credential) => {
                "password"
            }
            None => "none",
        }
        .to_owned()
    }

    /// Returns the current version of a principal, or `None` if its credential is no longer valid.
    pub(crate) fn current(&self, principal: &Arc<Principal>) -> Option<Arc<Principal>> {
        match principal.origin {
            Origin::Process | Origin::Jwt(None) => Some(Arc::clone(principal)),
            Origin::Jwt(Some(digest)) => {
                self.admit_jwt(digest).filter(|it| it.name == principal.name)
            }
            Origin::Anonymous => self.open_principal(),
            Origin::Credential(credential) => self.admit(&principal.name, credential),
        }
    }
}

/// Returns the credential of an anonymous client. It has the listener and the address, so that a
/// session lasts for as long as a rule admits them.
fn anonymous_credential(listener: ListenerKind, source: IpAddr) -> [u8; 32] {
    let mut credential = Digest::of_parts(&[b"anonymous", listener.as_str().as_bytes()]).0;
    let address = match source {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    credential[16..].copy_from_slice(&address.octets());
    credential
}

fn admits(rule: &Anonymous, credential: [u8; 32]) -> bool {
    let source = IpAddr::from(credential.last_chunk::<16>().copied().unwrap_or_default());
    rule.networks.contains(source) && anonymous_credential(rule.listener, source) == credential
}
