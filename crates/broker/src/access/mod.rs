//! Authentication and authorization: users, their credentials, and roles.
//!
//! An [`Access`] holds the configured users. It is built and validated from [`AccessOptions`], and
//! is replaced with [`Broker::set_access`](crate::Broker::set_access). Stored users are in the
//! write-ahead log, and are changed with [`Session::execute`](crate::Session::execute). Each
//! credential has its own [`Principal`](crate::Principal), so that removing a credential closes the
//! sessions that used it. If there are no users, local clients have all permissions and remote
//! clients have none.
//!
//! `directory.rs` looks up both kinds of users, and `stored.rs` updates the stored ones.
//! `authenticator.rs` performs logins, for which `credential.rs` hashes and compares secrets,
//! `hashing.rs` queues slow hashes, and `backoff.rs` throttles guessing. `jwt.rs` has the users
//! of identity providers, and `failures.rs` counts failed logins.

mod anonymous;
pub(crate) mod authenticator;
mod backoff;
pub(crate) mod credential;
pub(crate) mod directory;
pub(crate) mod failures;
mod hashing;
mod jwt;
mod options;
mod revoked;
mod source;
pub(crate) mod stored;
pub(crate) mod table;
#[doc(hidden)]
pub mod tags;

use credential::PasswordCheck;
use std::collections::HashSet;
use table::{Role, Table, TokenRecord, User, UserRecord};

pub use anonymous::{Anonymous, InvalidNetwork, ListenerKind, Networks};
pub use credential::{Credentials, HashError, NewToken, hash_password, new_token};
pub use failures::{FailedLogin, FailureKind};
pub use jwt::{Claims, KeyStatus, LoginStatus, Reread, TokenVerifier};
pub use options::{AccessError, AccessOptions, IMPERSONATE, RoleOptions, UserOptions};
pub use source::Source;

/// The effect of a change of users and roles on existing sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Revoked {
    /// The number of sessions whose permissions changed.
    pub changed: usize,
    /// The number of sessions that were closed.
    pub closed: usize,
}

/// A validated, immutable set of users and their permissions.
#[derive(Default, derive_more::Debug)]
#[debug("Access {{ users: {:?}, .. }}", table.users.keys())]
pub struct Access {
    pub(crate) table: Table,
    /// The hash that a password is checked against if the user does not exist.
    nobody: PasswordCheck,
    anonymous: Vec<Anonymous>,
    takes_certificates: bool,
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
    /// user of such clients needs no credential, and can be a stored user.
    pub fn with_logins(
        options: AccessOptions,
        takes_certificates: bool,
        anonymous: &[Anonymous],
    ) -> Result<Self, AccessError> {
        let anonymous = anonymous.to_vec();
        let mut access = Self { anonymous, takes_certificates, ..Self::default() };
        for options in options.roles {
            let role = options.name.clone();
            let compiled = Role::new(options.into_model())?;
            if access.table.roles.insert(role.as_str().into(), compiled).is_some() {
                return Err(AccessError::RoleTwice { role });
            }
        }
        options.users.into_iter().try_for_each(|user| access.add(user))?;
        // Make a login for an unknown user as slow as one for a real user.
        let first = access.table.users.values().find_map(|user| user.password.clone());
        Ok(Self { nobody: first.unwrap_or(access.nobody), ..access })
    }

    fn add(&mut self, options: UserOptions) -> Result<(), AccessError> {
        let UserOptions { name: user, password_hash, token_hashes, roles } = options;
        let needs_secret =
            !self.takes_certificates && self.anonymous.iter().all(|it| it.user != user);
        let tokens = TokenRecord::numbered(token_hashes);
        let new =
            User::new(&user, UserRecord { password_hash, tokens, roles, ..UserRecord::default() })?;
        let UserRecord { tokens, roles, .. } = &new.record;
        if self.table.users.contains_key(&*user) {
            return Err(AccessError::UserTwice { user });
        }
        if needs_secret && new.password.is_none() && tokens.is_empty() {
            return Err(AccessError::NoCredential { user });
        }
        if let Some(role) = roles.iter().find(|it| !self.table.roles.contains_key(it.as_str())) {
            return Err(AccessError::NoSuchRole { user, role: role.clone() });
        }
        if let Some(at) = self.table.first_duplicate(&user, &new, &mut HashSet::new()) {
            return Err(AccessError::TokenTwice { user, ordinal: at + 1 });
        }
        self.table.set_user(&user, Some(new));
        Ok(())
    }

    /// Returns true if no users are configured.
    pub fn is_empty(&self) -> bool {
        self.table.users.is_empty()
    }
}
