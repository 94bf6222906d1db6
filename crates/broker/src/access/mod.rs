//! Authentication and authorization: users, their credentials, and roles.
//!
//! An [`Access`] is built and validated from [`AccessOptions`] and is immutable. To change it,
//! replace it with [`Broker::set_access`](crate::Broker::set_access). It maps each credential to
//! its own [`Principal`], so that removing a credential closes the sessions that used it. If there
//! are no users, local clients have all permissions and remote clients have none.
//!
//! `credential.rs` hashes and compares secrets, `source.rs` identifies client addresses,
//! `backoff.rs` throttles guessing, `authenticator.rs` performs logins, and `revocation.rs` applies
//! changed permissions to existing sessions.

mod anonymous;
mod authenticator;
mod backoff;
mod credential;
mod revocation;
mod source;

use backoff::Backoff;
use courant_engine::access::{Origin, Pattern};
use courant_engine::{Grant, Name, NameError, Operation, Operations, Principal};
use credential::{Digest, PasswordCheck};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use thiserror::Error;

pub use anonymous::{Anonymous, InvalidNetwork, ListenerKind, Networks};
pub(crate) use authenticator::Authenticator;
pub use credential::{Credentials, HashError, NewToken, hash_password, new_token};
pub use revocation::Revoked;
pub(crate) use revocation::set;
pub use source::Source;

/// The definition of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserOptions {
    /// A unique name of 1 to 255 bytes, without control characters.
    pub name: String,
    /// An argon2 hash in PHC format, as returned by [`hash_password`], or a Mosquitto hash (`$7$…`
    /// or `$6$…`).
    pub password_hash: Option<String>,
    /// The hexadecimal SHA-256 of each token, as returned by [`new_token`].
    pub token_hashes: Vec<String>,
    /// The names of the roles that grant the user's permissions.
    pub roles: Vec<String>,
}

/// The permissions of a role. Each is a list of name patterns (see [`Pattern`]).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleOptions {
    /// A unique name.
    pub name: String,
    /// The namespace that the role applies to, or `None` for all namespaces.
    pub namespace: Option<String>,
    /// The resources that the role may publish to.
    pub publish: Vec<String>,
    /// The resources that the role may subscribe to, claim from, acknowledge messages of, and
    /// purge.
    pub consume: Vec<String>,
    /// The resources that the role may declare, bind and delete.
    pub configure: Vec<String>,
    /// The resources whose counts and settings the role may read.
    pub inspect: Vec<String>,
}

/// All users and roles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessOptions {
    /// The users. If the list is empty, no credentials are configured.
    pub users: Vec<UserOptions>,
    /// The roles.
    pub roles: Vec<RoleOptions>,
}

/// The reason why a set of users and roles is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AccessError {
    /// A user name is invalid.
    #[error("invalid user name {user:?}: {reason}")]
    UserName {
        /// The invalid name.
        user: String,
        /// The reason why it is invalid.
        reason: NameError,
    },
    /// Two users have the same name.
    #[error("user {user:?} is defined twice")]
    UserTwice {
        /// The duplicate name.
        user: String,
    },
    /// A user has no credentials and could never log in.
    #[error(
        "user {user:?} has neither a password hash nor a token hash. Create one with `courant \
         user hash` or `courant user token`, or remove the user"
    )]
    NoCredential {
        /// The user's name.
        user: String,
    },
    /// A password hash is invalid.
    #[error(
        "invalid password hash for user {user:?}: {reason}. Create one with `courant user hash`"
    )]
    PasswordHash {
        /// The user's name.
        user: String,
        /// The reason why the hash is invalid.
        reason: HashError,
    },
    /// A token hash is invalid.
    #[error(
        "token hash {ordinal} of user {user:?} is not a SHA-256 hash of 64 hexadecimal digits. \
         Create a token and its hash with `courant user token`"
    )]
    TokenHash {
        /// The user's name.
        user: String,
        /// The position of the hash in the user's list, starting at 1.
        ordinal: usize,
    },
    /// The same token hash occurs twice, so the token could identify two users.
    #[error("token hash {ordinal} of user {user:?} is a duplicate. Each token hash must be unique")]
    TokenTwice {
        /// The name of the user who has the second occurrence.
        user: String,
        /// The position of the hash in the user's list, starting at 1.
        ordinal: usize,
    },
    /// A user refers to a role that does not exist.
    #[error("user {user:?} has the role {role:?}, which does not exist")]
    NoSuchRole {
        /// The user's name.
        user: String,
        /// The name of the missing role.
        role: String,
    },
    /// Two roles have the same name.
    #[error("role {role:?} is defined twice")]
    RoleTwice {
        /// The duplicate name.
        role: String,
    },
    /// A role's namespace is not a valid name.
    #[error("invalid namespace {namespace:?} in role {role:?}: {reason}")]
    Namespace {
        /// The role's name.
        role: String,
        /// The invalid namespace.
        namespace: String,
        /// The reason why it is invalid.
        reason: NameError,
    },
    /// A pattern is invalid.
    #[error("invalid {list} pattern {pattern:?} in role {role:?}: {reason}")]
    Pattern {
        /// The role's name.
        role: String,
        /// The permission list that contains the pattern.
        list: &'static str,
        /// The invalid pattern.
        pattern: String,
        /// The reason why it is invalid.
        reason: NameError,
    },
}

/// A validated, immutable set of users and their permissions.
#[derive(Debug)]
pub struct Access {
    users: BTreeMap<String, User>,
    /// Digests of all tokens.
    tokens: Vec<(Digest, Arc<Principal>)>,
    /// The hash that a password is checked against if the user does not exist.
    nobody: PasswordCheck,
    /// The principal of every client while there are no users.
    unrestricted: Arc<Principal>,
    /// The anonymous users of the listeners.
    anonymous_users: Vec<(Anonymous, Arc<Principal>)>,
    takes_certificates: bool,
    /// The failed logins for these users. They are discarded when the users are replaced.
    backoff: Mutex<Backoff>,
}

#[derive(Debug)]
struct User {
    password: Option<(PasswordCheck, Arc<Principal>)>,
    /// The principal for a certificate login, if certificates are accepted.
    certified: Option<Arc<Principal>>,
    roles: Vec<String>,
}

impl Default for Access {
    fn default() -> Self {
        let unrestricted = Principal { origin: Origin::Anonymous, ..Principal::unrestricted("") };
        Self {
            users: BTreeMap::new(),
            tokens: Vec::new(),
            nobody: PasswordCheck::of_nobody(),
            unrestricted: Arc::new(unrestricted),
            anonymous_users: Vec::new(),
            takes_certificates: false,
            backoff: Mutex::default(),
        }
    }
}

impl Access {
    /// Validates users and roles.
    pub fn new(options: AccessOptions) -> Result<Self, AccessError> {
        Self::with_logins(options, false, &[])
    }

    /// Like `new`, but also accepts client certificates. Every user can log in with one and needs
    /// no other credential.
    pub fn with_certificates(options: AccessOptions) -> Result<Self, AccessError> {
        Self::with_logins(options, true, &[])
    }

    /// Like `new`, but can also accept client certificates, and clients without credentials. The
    /// user of such clients needs no credential.
    pub fn with_logins(
        options: AccessOptions,
        takes_certificates: bool,
        anonymous: &[Anonymous],
    ) -> Result<Self, AccessError> {
        Self { takes_certificates, ..Self::default() }.with(options, anonymous)
    }

    fn with(
        mut self,
        options: AccessOptions,
        anonymous: &[Anonymous],
    ) -> Result<Self, AccessError> {
        let mut roles = BTreeMap::new();
        for role in options.roles {
            let grants = grants(&role)?;
            if roles.insert(role.name.clone(), grants).is_some() {
                return Err(AccessError::RoleTwice { role: role.name });
            }
        }
        for user in options.users {
            self.add(user, &roles, anonymous)?;
        }
        // Make a login for an unknown user as slow as one for a real user.
        let first = self.users.values().find_map(|user| user.password.as_ref());
        if let Some((check, _)) = first {
            self.nobody = check.clone();
        }
        Ok(self)
    }

    fn add(
        &mut self,
        options: UserOptions,
        roles: &BTreeMap<String, Vec<Grant>>,
        anonymous: &[Anonymous],
    ) -> Result<(), AccessError> {
        let UserOptions { name: user, password_hash, token_hashes, roles: names } = options;
        if let Err(reason) = Name::check(user.as_bytes()) {
            return Err(AccessError::UserName { user, reason });
        }
        if self.users.contains_key(&user) {
            return Err(AccessError::UserTwice { user });
        }
        let anonymous: Vec<_> = anonymous.iter().filter(|it| it.user == user).collect();
        let has_secret = password_hash.is_some() || !token_hashes.is_empty();
        if !has_secret && !self.takes_certificates && anonymous.is_empty() {
            return Err(AccessError::NoCredential { user });
        }
        let mut grants = Vec::new();
        for role in &names {
            match roles.get(role) {
                Some(of_role) => grants.extend_from_slice(of_role),
                None => {
                    return Err(AccessError::NoSuchRole { user, role: role.clone() });
                }
            }
        }
        let grants: Arc<[Grant]> = grants.into();
        let principal = |credential: Digest| {
            let (name, grants) = (user.clone(), Arc::clone(&grants));
            Arc::new(Principal { name, grants, origin: Origin::Credential(credential.0) })
        };
        let password = match password_hash {
            None => None,
            Some(hash) => {
                let digest = Digest::of_parts(&[b"password", hash.as_bytes()]);
                match PasswordCheck::new(&hash) {
                    Ok(check) => Some((check, principal(digest))),
                    Err(reason) => return Err(AccessError::PasswordHash { user, reason }),
                }
            }
        };
        for (i, hash) in token_hashes.iter().enumerate() {
            let ordinal = i + 1;
            let Some(digest) = Digest::from_hex(hash) else {
                return Err(AccessError::TokenHash { user, ordinal });
            };
            if self.tokens.iter().any(|(there, _)| *there == digest) {
                return Err(AccessError::TokenTwice { user, ordinal });
            }
            let principal = principal(Digest::of_parts(&[b"token", &digest.0]));
            self.tokens.push((digest, principal));
        }
        for rule in anonymous {
            // The networks are part of the credential, so changing them closes its sessions.
            let (listener, networks) = (rule.listener.name(), rule.networks.list().join(","));
            let digest =
                Digest::of_parts(&[b"anonymous", listener.as_bytes(), networks.as_bytes()]);
            self.anonymous_users.push((rule.clone(), principal(digest)));
        }
        let certified = self.takes_certificates.then(|| principal(Digest::of(b"certificate")));
        self.users.insert(user, User { password, certified, roles: names });
        Ok(())
    }

    /// Returns true if no credentials are configured.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// The names of all users, and of their roles.
    pub(crate) fn users(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.users.iter().map(|(name, user)| (name, &user.roles))
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the listener's anonymous user, if it admits clients from `source`.
    pub(crate) fn anonymous_user(
        &self,
        listener: ListenerKind,
        source: IpAddr,
    ) -> Option<Arc<Principal>> {
        let admits = |it: &Anonymous| it.listener == listener && it.networks.contains(source);
        self.anonymous_users.iter().find(|it| admits(&it.0)).map(|it| Arc::clone(&it.1))
    }

    /// Returns a user's principal for any credential. Without users, it is the unrestricted one.
    pub(crate) fn principal(&self, user: &str) -> Option<Arc<Principal>> {
        if self.is_empty() {
            return Some(Arc::clone(&self.unrestricted));
        }
        let there = self.users.get(user)?;
        let by_password = there.password.iter().map(|(_, principal)| principal);
        let by_token = self.tokens.iter().map(|(_, principal)| principal);
        let all = by_password.chain(&there.certified).chain(by_token);
        all.chain(self.anonymous_users.iter().map(|it| &it.1))
            .find(|principal| principal.name == user)
            .cloned()
    }

    /// Returns the current version of a principal, or `None` if its credential is no longer valid.
    pub(crate) fn current(&self, principal: &Arc<Principal>) -> Option<Arc<Principal>> {
        match principal.origin {
            Origin::Process => Some(Arc::clone(principal)),
            Origin::Anonymous => self.is_empty().then(|| Arc::clone(&self.unrestricted)),
            Origin::Credential(_) => {
                let user = self.users.get(&principal.name)?;
                let by_password = user.password.iter().map(|(_, principal)| principal);
                let by_token = self.tokens.iter().map(|(_, principal)| principal);
                let is_it = |other: &&Arc<Principal>| {
                    other.origin == principal.origin && other.name == principal.name
                };
                let all = by_password.chain(by_token).chain(&user.certified);
                all.chain(self.anonymous_users.iter().map(|it| &it.1)).find(is_it).cloned()
            }
        }
    }
}

/// Converts a role into grants.
fn grants(role: &RoleOptions) -> Result<Vec<Grant>, AccessError> {
    let namespace = match &role.namespace {
        None => None,
        Some(name) => Some(Name::new(name.as_bytes()).map_err(|reason| {
            let (role, namespace) = (role.name.clone(), name.clone());
            AccessError::Namespace { role, namespace, reason }
        })?),
    };
    let lists = [
        ("publish", Operation::Publish, &role.publish),
        ("consume", Operation::Consume, &role.consume),
        ("configure", Operation::Configure, &role.configure),
        ("inspect", Operation::Inspect, &role.inspect),
    ];
    let mut grants: Vec<Grant> = Vec::new();
    for (list, operation, patterns) in lists {
        for text in patterns {
            let pattern = Pattern::new(text).map_err(|reason| {
                let (role, pattern) = (role.name.clone(), text.clone());
                AccessError::Pattern { role, list, pattern, reason }
            })?;
            if let Some(same) = grants.iter_mut().find(|grant| grant.pattern == pattern) {
                same.operations = same.operations.with(operation);
            } else {
                let operations = Operations::NONE.with(operation);
                grants.push(Grant { namespace: namespace.clone(), pattern, operations });
            }
        }
    }
    Ok(grants)
}
