//! The definitions of configured users and roles, and the reasons why they can be invalid.

use super::credential::HashError;
use courant_engine::NameError;
use courant_wire::admin as model;
use thiserror::Error;

/// In the publish list of a role, this permits any value in the AMQP property `user_id`.
pub const IMPERSONATE: &str = "$impersonate";

/// The definition of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserOptions {
    /// A unique name of 1 to 255 bytes, without control characters.
    pub name: String,
    /// An argon2 hash in PHC format, as returned by [`hash_password`](super::hash_password), or
    /// a Mosquitto hash (`$7$…` or `$6$…`).
    pub password_hash: Option<String>,
    /// The hexadecimal SHA-256 of each token, as returned by [`new_token`](super::new_token).
    pub token_hashes: Vec<String>,
    /// The names of the roles that grant the user's permissions.
    pub roles: Vec<String>,
}

/// The permissions of a role. Each is a list of name patterns (see [`Pattern`](crate::Pattern)).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleOptions {
    /// A unique name.
    pub name: String,
    /// The namespace that the role applies to, or `None` for all namespaces.
    pub namespace: Option<String>,
    /// The resources that the role may publish to. See also [`IMPERSONATE`].
    pub publish: Vec<String>,
    /// The resources that the role may subscribe to, claim from, acknowledge messages of, and
    /// purge.
    pub consume: Vec<String>,
    /// The resources that the role may declare, bind and delete.
    pub configure: Vec<String>,
    /// The resources whose counts and settings the role may read.
    pub inspect: Vec<String>,
}

impl RoleOptions {
    /// Returns the roles `admin`, `monitor` and `impersonator`.
    pub fn built_in() -> [Self; 3] {
        let named = |name: &str| Self { name: name.to_owned(), ..Self::default() };
        // `#` permits only inspecting the broker's internal queues.
        let (all, inspect) = (vec!["#".to_owned(), "$mqtt/*.#".to_owned()], vec!["#".to_owned()]);
        let (publish, consume, configure) = (all.clone(), all.clone(), all);
        let admin =
            Self { publish, consume, configure, inspect: inspect.clone(), ..named("admin") };
        let impersonator = Self { publish: vec![IMPERSONATE.to_owned()], ..named("impersonator") };
        [admin, Self { inspect, ..named("monitor") }, impersonator]
    }

    /// Converts the role to the form of the admin API.
    pub fn into_model(mut self) -> model::Role {
        let mut role = model::Role::default();
        role.impersonate = self.publish.extract_if(.., |it| it == IMPERSONATE).count() > 0;
        (role.name, role.namespace, role.inspect) = (self.name, self.namespace, self.inspect);
        (role.publish, role.consume, role.configure) = (self.publish, self.consume, self.configure);
        role
    }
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
